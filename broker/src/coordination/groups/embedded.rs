//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use std::collections::BTreeSet;

use bytes::Bytes;
use net::protocol::records::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use net::protocol::records::consumer_protocol_subscription::ConsumerProtocolSubscription;
use net::protocol::{Message, Reader, VersionedData};
use replication::lane::PartitionKey;

use super::api::{Assignment, Protocol, by_topic, keys_of};
use super::member::Member;
use crate::metadata::MetadataImage;

/// The limit for all protocols of a member. Its record in a consumer group repeats the topic names, and must fit into a batch.
const PROTOCOLS_BYTES_MAX: usize = 384 << 10;

/// What a classic consumer sends when it joins.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) topics: BTreeSet<String>,
    /// The partitions that it keeps while it rejoins. An eager assignor keeps none.
    pub(super) owned: Assignment,
    pub(super) rack_id: Option<String>,
}

impl Subscription {
    /// Decode the preferred protocol. `None` if it is malformed, or the protocols are too large.
    pub(super) fn of(protocols: &[Protocol], image: &MetadataImage) -> Option<Self> {
        let preferred = protocols.first().filter(|_| Member::bytes_with(protocols) <= PROTOCOLS_BYTES_MAX)?;
        let decoded: ConsumerProtocolSubscription = decode(&preferred.metadata)?;
        Some(Self {
            topics: decoded.topics.into_iter().collect(),
            owned: existing(decoded.owned_partitions.into_iter().map(|it| (it.topic, it.partitions)), image),
            rack_id: decoded.rack_id.filter(|rack| !rack.is_empty()),
        })
    }
}

impl Member {
    /// Whether its assignment lacks partitions that it owned when it joined. They get a new owner only after it rejoins.
    pub(super) fn has_to_revoke(&self, image: &MetadataImage) -> bool {
        let both = Subscription::of(&self.protocols, image).zip(decode_assignment(&self.assignment, image));
        both.is_some_and(|(subscription, assigned)| !subscription.owned.is_subset(&assigned.partitions))
    }
}

/// What the group's leader has assigned to a member.
#[derive(Debug, Default)]
pub(super) struct Assigned {
    pub(super) partitions: Assignment,
    pub(super) has_user_data: bool,
}

/// `None` if the assignment is malformed. A member that has no assignment yet has no bytes.
pub(super) fn decode_assignment(bytes: &[u8], image: &MetadataImage) -> Option<Assigned> {
    if bytes.is_empty() {
        return Some(Assigned::default());
    }
    let decoded: ConsumerProtocolAssignment = decode(bytes)?;
    Some(Assigned {
        partitions: existing(
            decoded.assigned_partitions.into_iter().map(|it| (it.topic, it.partitions)),
            image,
        ),
        has_user_data: decoded.user_data.is_some_and(|data| !data.is_empty()),
    })
}

/// Encode an assignment in the version of the member's subscription. Clients reject topics that they have not subscribed to, so
/// these are left out.
pub(super) fn encode_assignment<'a>(
    keys: impl IntoIterator<Item = &'a PartitionKey>,
    protocols: &[Protocol],
    is_subscribed: impl Fn(&str) -> bool,
    image: &MetadataImage,
) -> Bytes {
    let topics = by_topic(keys).filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(id).filter(|topic| is_subscribed(&topic.name))?;
        Some(TopicPartition { topic: topic.name.to_string(), partitions })
    });
    let version = protocols.first().and_then(|it| split_version::<ConsumerProtocolAssignment>(&it.metadata));
    ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None }
        .encode(version.map_or(0, |(version, _)| version))
        .expect("all versions have the same fields, and topic names are short")
}

/// Later versions only append fields, so they are read as the latest known one.
fn split_version<M: Message>(bytes: &[u8]) -> Option<(i16, &[u8])> {
    let (version, body) = bytes.split_first_chunk()?;
    let version = i16::from_be_bytes(*version);
    (version >= 0).then_some((version.min(M::MAX_VERSION), body))
}

fn decode<M: VersionedData>(bytes: &[u8]) -> Option<M> {
    let (version, body) = split_version::<M>(bytes)?;
    Reader::new(body, version, false).get().ok()
}

fn existing(topics: impl Iterator<Item = (String, Vec<i32>)>, image: &MetadataImage) -> Assignment {
    let known = topics.filter_map(|(name, partitions)| Some((image.topic(&name)?, partitions)));
    known
        .flat_map(|(topic, partitions)| {
            keys_of(topic.id, partitions).filter(move |key| topic.has_partition(key.partition))
        })
        .collect()
}
