//! Consumer groups (KIP-848) and share groups (KIP-932): their heartbeats, and how they are described.

use std::collections::{BTreeMap, BTreeSet};

use model::{PartitionId, TopicId};
use replication::lane::PartitionKey;

/// The protocols in which the coordinator assigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GroupKind {
    /// A partition has one member at a time.
    #[default]
    Consumer,
    /// Members may have the same partition.
    Share,
}

impl GroupKind {
    /// Kafka's name of the type of the group, of its protocol, and the first word of its settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// The partitions of a member.
pub type Assignment = BTreeSet<PartitionKey>;

/// Partitions as requests and records list them.
pub fn by_topic<'a>(
    keys: impl IntoIterator<Item = &'a PartitionKey>,
) -> impl Iterator<Item = (TopicId, Vec<i32>)> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for key in keys {
        topics.entry(key.topic).or_default().push(key.partition.0);
    }
    topics.into_iter()
}

/// The way back, for one topic.
pub fn keys_of(
    topic: TopicId,
    partitions: impl IntoIterator<Item = i32>,
) -> impl Iterator<Item = PartitionKey> {
    partitions.into_iter().map(move |id| PartitionKey { topic, partition: PartitionId(id) })
}

/// What a member says of itself. What a heartbeat leaves out stays as it was.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberProfile {
    /// Its static identity.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// From its request header.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// How long it may take to give up partitions.
    pub rebalance_timeout_ms: Option<u32>,
    /// The topics that it wants by name.
    pub topics: Option<BTreeSet<String>>,
    /// A regular expression for further ones; empty for none.
    pub pattern: Option<String>,
    /// The assignor that it prefers.
    pub assignor: Option<String>,
}

/// A name in a set, without its characters.
pub(in crate::coordination::groups) const NAME_BYTES: usize = 50;

impl MemberProfile {
    /// About what its texts take in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let texts =
            [&self.instance_id, &self.rack_id, &self.pattern].into_iter().flatten().chain([&self.client_id]);
        texts.chain(self.topics.iter().flatten()).map(|text| NAME_BYTES + text.len()).sum()
    }
}

/// ConsumerGroupHeartbeat or ShareGroupHeartbeat.
#[derive(Debug, Clone, Default)]
pub struct MemberHeartbeat {
    /// Which of the two.
    pub kind: GroupKind,
    /// The group.
    pub group_id: String,
    /// Not empty.
    pub member_id: String,
    /// The member's, or one of the constants below.
    pub epoch: i32,
    /// What has changed of it.
    pub profile: MemberProfile,
    /// The partitions that it has, if that has changed.
    pub owned: Option<Assignment>,
}

impl MemberHeartbeat {
    /// The epoch of a member that joins.
    pub const JOIN: i32 = 0;
    /// Of one that leaves.
    pub const LEAVE: i32 = -1;
    /// Of a static one that will be back: its partitions wait until its session ends.
    pub const LEAVE_FOR_NOW: i32 = -2;
}

/// The reply to a [`MemberHeartbeat`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberUpdate {
    /// The member's from now on.
    pub epoch: i32,
    /// When its next heartbeat is due.
    pub interval_ms: i32,
    /// Its partitions, if it may not know them.
    pub assignment: Option<Assignment>,
}

/// A group as ConsumerGroupDescribe and ShareGroupDescribe tell it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupSummary {
    /// Kafka's name of the state.
    pub state: &'static str,
    /// Rises when members, subscriptions or their topics change.
    pub epoch: i32,
    /// The epoch for which the targets were computed.
    pub assignment_epoch: i32,
    /// By what.
    pub assignor: &'static str,
    /// Its members.
    pub members: Vec<MemberSummary>,
}

/// A member of a [`GroupSummary`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSummary {
    /// Its id.
    pub id: String,
    /// Its epoch.
    pub epoch: i32,
    /// What it has said.
    pub profile: MemberProfile,
    /// What it has.
    pub assigned: Assignment,
    /// What it is to have.
    pub target: Assignment,
}
