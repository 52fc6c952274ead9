//! What a command makes of the metadata: records to propose, or a refusal. Pure functions of the image and the
//! command; ids come in as arguments, and nothing here knows of a clock, a log or a shard.

pub(crate) mod access;
mod alter_client_quotas;
mod alter_partitions;
pub(crate) mod backup;
mod broker_roles;
#[cfg(test)]
mod brokers_test;
mod configs;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod deliveries;
mod draining;
mod elect_leaders;
mod internal_replicas;
mod majority;
pub(crate) mod mirrors;
mod partition_changes;
mod placement;
mod preferred_leaders;
mod producer_ids;
#[cfg(test)]
mod properties_test;
pub(crate) mod queue_topics;
mod reassign_replicas;
mod recover_partitions;
mod register_broker;
pub(crate) mod restore;
#[cfg(test)]
mod test_image;
pub(crate) mod tiers;
pub(crate) mod tokens;
mod update_features;

use std::sync::Arc;

use model::Offset;
use net::protocol::ErrorCode;

pub use alter_client_quotas::AlterClientQuotas;
pub use alter_partitions::AlterPartitions;
pub use broker_roles::{ChangeRoles, RoleChange, is_to_be_replaced};
pub use configs::{AlterBrokerConfigs, AlterNamedConfigs, AlterTopicConfigs, ConfigChange, FollowSettings};
pub use create_partitions::CreatePartitions;
pub use create_topics::{CreatedTopic, NewTopic, TopicAssignment, TopicCreation, check_total};
pub use delete_topics::DeleteTopics;
pub(crate) use draining::{DrainLeaderships, is_draining};
pub use elect_leaders::{ElectLeaders, Election};
pub use internal_replicas::{RaiseInternalReplicas, internal_replicas};
pub use partition_changes::CHANGED_AT_ONCE;
pub use placement::{DirectoryChoice, OwnDirectories};
pub use preferred_leaders::LeadPreferred;
pub(crate) use preferred_leaders::{FollowLeaderRacks, leader_rack};
pub(crate) use producer_ids::AllocateProducerIdsAt;
pub use producer_ids::{AllocateProducerIds, PRODUCER_ID_BLOCK};
pub use reassign_replicas::{ReassignReplicas, Reassignment};
pub use recover_partitions::RecoverPartitions;
pub use register_broker::{RegisterBroker, ServeAlone, UnregisterBroker};
pub use update_features::{FeatureUpdate, UpdateFeatures};

use super::error::ControllerError;
use super::image::{MetadataImage, TopicImage};
use super::records::MetadataRecord;
use crate::config::BrokerConfig;

/// What decisions go by besides the image.
#[derive(Debug, Clone)]
pub struct Facts {
    /// Where the next record will stand in the metadata log.
    pub next_offset: Offset,
    /// The broker that this is.
    pub here: OwnDirectories,
    /// The broker's settings, with the dynamic ones of the image.
    pub config: Arc<BrokerConfig>,
}

/// One change of the metadata that somebody asks for.
pub trait Command {
    /// What the client is told when the records are committed.
    type Outcome;

    /// Whether it is about who leads and follows. That counts as soon as it is published, and never waits for logs that other changes
    /// have created or deleted.
    const IS_URGENT: bool = false;

    /// Decide on the image that has all changes before this one.
    ///
    /// # Errors
    /// The command does not fit the image.
    fn decide(self, image: &MetadataImage, facts: &Facts)
    -> Result<Decision<Self::Outcome>, ControllerError>;
}

/// The records that a command asks for.
#[derive(Debug)]
pub struct Decision<T> {
    /// What to propose, as one change.
    pub records: Vec<MetadataRecord>,
    /// What the client is told when they are committed.
    pub outcome: T,
}

/// The records and the entries of one change, and its outcome.
pub(crate) type Changes<T> = Result<(Vec<MetadataRecord>, Vec<super::AccessChange>, T), ControllerError>;

/// Partitions that one topic may have.
pub const PARTITIONS_MAX: usize = 100_000;

/// Partitions that one request may create (Kafka's limit).
pub(crate) const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// The topic that a command is about.
fn required_topic<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Arc<TopicImage>, ControllerError> {
    image.topic(name).ok_or_else(|| {
        let message = format!("The topic '{name}' does not exist.");
        ControllerError::new(ErrorCode::UnknownTopicOrPartition, message)
    })
}
