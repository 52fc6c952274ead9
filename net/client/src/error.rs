//! Why a request failed, in words for an operator.

use net::protocol::ErrorCode;

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An address, a connection setting or a record cannot be used as given.
    #[error("{0}")]
    Invalid(String),
    /// No address leads to a broker. Holds each address with its reason.
    #[error("cannot connect to {0}")]
    Unreachable(String),
    /// The connection ended or timed out during a request, which may have taken effect.
    #[error("{address} {problem}")]
    Connection {
        /// The broker.
        address: String,
        /// What it did.
        problem: String,
    },
    /// The broker does not support the request, or its response cannot be read.
    #[error("{0}")]
    Protocol(String),
    /// The broker responded with an error code.
    #[error("{} ({})", explain(*code, message.as_deref()), name_of(*code))]
    Refused {
        /// Kafka's error code.
        code: i16,
        /// The broker's own message.
        message: Option<String>,
    },
    /// The cluster has no topic of this name.
    #[error("there is no topic {0}")]
    UnknownTopic(String),
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}: its partitions are 0 to {last}")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The partition that was asked for.
        partition: i32,
        /// The topic's last partition.
        last: i32,
    },
    /// The cluster has no group of this name.
    #[error("there is no group {0}")]
    UnknownGroup(String),
    /// The broker with this id is not among those that serve clients.
    #[error("broker {0} is down")]
    BrokerDown(i32),
    /// The metadata quorum has no leader, so the request was not sent.
    #[error(
        "the cluster has no active controller: start the missing voters, which `millrace cluster quorum` lists"
    )]
    NoController,
    /// No running broker leads the partition.
    #[error("partition {topic}-{partition} has no leader{}", list_causes(down, offline))]
    NoLeader {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// Replicas on brokers that are down.
        down: Vec<i32>,
        /// Replicas that are offline on running brokers.
        offline: Vec<i32>,
        /// Whether another replica is left that an election could choose.
        has_candidate: bool,
    },
    /// A retriable error has lasted.
    #[error("{target} is unavailable: {cause}")]
    Unavailable {
        /// The partition, coordinator or broker.
        target: String,
        /// The most recent error.
        cause: Box<Error>,
    },
}

impl Error {
    /// Whether the broker responded with this code.
    #[must_use]
    pub fn is(&self, expected: ErrorCode) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == expected.code())
    }

    /// Whether the request may succeed with fresh metadata and a new connection.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Connection { .. } | Self::NoLeader { .. } => true,
            // A broker's metadata can lag behind the creation of a topic or partition.
            Self::UnknownTopic(_) | Self::UnknownPartition { .. } => true,
            Self::Refused { code, .. } => ErrorCode::try_from(*code).is_ok_and(ErrorCode::is_retriable),
            _ => false,
        }
    }

    /// Whether the error will last until an operator acts, provided that the metadata is current.
    pub(crate) fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::UnknownTopic(_)
                | Self::UnknownPartition { .. }
                | Self::NoLeader { has_candidate: false, .. }
        )
    }
}

/// Kafka's name of an error.
#[must_use]
pub fn name_of(code: i16) -> String {
    ErrorCode::try_from(code).map_or_else(|_| code.to_string(), |code| code.name().to_owned())
}

/// Turn an error code of a response into a result.
///
/// # Errors
/// The code is not 0.
pub fn check(code: i16, message: Option<&str>) -> Result<()> {
    match code {
        0 => Ok(()),
        _ => {
            Err(Error::Refused { code, message: message.filter(|text| !text.is_empty()).map(str::to_owned) })
        }
    }
}

/// The broker's message, or what the code means where responses carry none.
fn explain(code: i16, message: Option<&str>) -> &str {
    use ErrorCode as Code;
    if let Some(message) = message {
        return message.trim_end_matches('.');
    }
    match Code::try_from(code).unwrap_or(Code::None) {
        Code::NonEmptyGroup | Code::UnknownMemberId | Code::IllegalGeneration | Code::RebalanceInProgress => {
            "the group has active members: stop them first"
        }
        Code::GroupIdNotFound => "the group does not exist or is not a consumer group",
        Code::InvalidGroupId => "the group id is not valid",
        Code::CoordinatorNotAvailable | Code::NotCoordinator => {
            "no broker is ready to coordinate; check that every partition of __consumer_offsets has a leader"
        }
        Code::CoordinatorLoadInProgress => "the coordinator is still loading its state",
        Code::InvalidCommitOffsetSize => "the coordinator has no space for more offsets",
        Code::UnknownTopicOrPartition | Code::UnknownTopicId => "the topic or partition does not exist",
        Code::TopicAlreadyExists => "the topic already exists",
        Code::TopicDeletionDisabled => "topic deletion is disabled by delete.topic.enable",
        Code::InvalidTopicException => "the topic's name is not valid, or the topic is internal",
        Code::LeaderNotAvailable => "the partition has no leader",
        Code::NotLeaderOrFollower | Code::FencedLeaderEpoch | Code::UnknownLeaderEpoch => {
            "the broker does not lead the partition, has lost contact with its cluster, or cannot read these records now; see `millrace cluster`"
        }
        Code::OffsetNotAvailable => "the new leader's high watermark has not caught up yet",
        Code::NotEnoughReplicas | Code::NotEnoughReplicasAfterAppend => {
            "fewer replicas are in sync than min.insync.replicas or durability=majority-fsync requires"
        }
        Code::KafkaStorageError => "the broker's disk is full or has failed, or the log is damaged",
        Code::OffsetOutOfRange => "the offset is outside the log; its records may have been deleted",
        Code::MessageTooLarge => "the record is larger than the topic's max.message.bytes",
        Code::RecordListTooLarge => "the record is larger than the topic's segment.bytes",
        Code::InvalidRecord => "the topic does not accept the record",
        Code::InvalidTimestamp => "the record's timestamp is too far from the broker's clock",
        Code::CorruptMessage => "the records are corrupt",
        Code::PolicyViolation => "the topic's cleanup.policy or a limit of the broker forbids it",
        Code::NotController => "the cluster has no active controller",
        Code::RequestTimedOut => "the request timed out in the broker and may still take effect",
        Code::ThrottlingQuotaExceeded => "the client is over its quota",
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed => "the cluster's ACLs do not allow it",
        Code::UnknownServerError => "the broker hit an unexpected error; see its log",
        _ => "the broker refused the request",
    }
}

fn list_causes(down: &[i32], offline: &[i32]) -> String {
    let ids = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let down = match down {
        [] => None,
        [id] => Some(format!("broker {id} is down")),
        _ => Some(format!("brokers {} are down", ids(down))),
    };
    let offline = match offline {
        [] => None,
        [id] => Some(format!("its replica on broker {id} is offline or lost")),
        _ => Some(format!("its replicas on brokers {} are offline or lost", ids(offline))),
    };
    let causes: Vec<String> = down.into_iter().chain(offline).collect();
    if causes.is_empty() { String::new() } else { format!(": {}", causes.join(", and ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_cause_and_kafkas_code() {
        for (code, message, expected) in [
            (68, None, "the group has active members: stop them first (NON_EMPTY_GROUP)"),
            (
                19,
                Some(""),
                "fewer replicas are in sync than min.insync.replicas or durability=majority-fsync requires (NOT_ENOUGH_REPLICAS)",
            ),
            (36, Some("Topic 't' already exists."), "Topic 't' already exists (TOPIC_ALREADY_EXISTS)"),
            (9999, None, "the broker refused the request (9999)"),
        ] {
            assert_eq!(check(code, message).unwrap_err().to_string(), expected);
        }
    }
}
