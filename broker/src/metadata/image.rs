//! The immutable picture of the metadata that every shard holds. Images share what is the same in them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use model::{DirectoryId, NodeId, PartitionId, RecordBatch, TopicId};
use net::protocol::ErrorCode;
use net::protocol::records::MetadataRecord as Wire;
use replication::lane::PartitionKey;
use rpds::{HashTrieMapSync, RedBlackTreeMapSync, VectorSync};
use runtime::hash::MapSeed;

use super::access::{AccessChange, AccessImage};
use super::alike_names::AlikeNames;
use super::broker::BrokerImage;
use super::carried::CarriedRecords;
use super::client_quotas::ClientQuotas;
use super::error::ControllerError;
use super::features::{Feature, MILLRACE_VERSION, QUEUES_LEVEL};
use super::mirrors::Mirror;
use super::partition::PartitionImage;
use super::queue_topics::{QUEUE_TOPIC, is_queue_topic};
use super::records::{self, LogRecord, MetadataRecord};
use super::removed_topics::RemovedTopics;
use super::replica_counts::ReplicaCounts;
use super::topic_name::is_internal;
use crate::config::mirrors::MIRROR;
use crate::config::{BrokerConfig, GroupSettings, Scope, Settings};

/// One topic as the metadata has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// The name.
    pub name: Arc<str>,
    /// The identity.
    pub id: TopicId,
    /// Whether the broker itself writes it.
    pub internal: bool,
    /// The partitions, by index.
    pub partitions: VectorSync<PartitionImage>,
    /// The configs set on the topic itself.
    pub configs: BTreeMap<String, String>,
}

impl TopicImage {
    /// The partition of that index.
    #[must_use]
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionImage> {
        usize::try_from(partition.0).ok().and_then(|index| self.partitions.get(index))
    }

    /// Whether there is a partition of that number; does not look at it.
    #[must_use]
    pub fn has_partition(&self, partition: PartitionId) -> bool {
        usize::try_from(partition.0).is_ok_and(|index| index < self.partitions.len())
    }

    /// About what it takes in memory.
    fn bytes(&self) -> usize {
        let partitions: usize = self.partitions.iter().map(PartitionImage::bytes).sum();
        TOPIC_BYTES + self.name.len() + partitions + configs_bytes(&self.configs)
    }

    /// The indexes of all partitions.
    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> {
        (0..i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)).map(PartitionId)
    }
}

/// All metadata at one moment. Lives on every shard, as one shared snapshot.
///
/// Invariant: names and ids lead to the same topics; a topic has partitions, and is not one that was removed; the replicas
/// of a partition are distinct, and those in sync, with the leader, are among them; each replica is counted where it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataImage {
    topics: RedBlackTreeMapSync<Arc<str>, Arc<TopicImage>>,
    names: HashTrieMapSync<TopicId, Arc<str>, MapSeed>,
    alike: AlikeNames,
    /// The decoded [`MIRROR`] setting of each topic that has one.
    pub(super) mirrors: RedBlackTreeMapSync<Arc<str>, Mirror>,
    pub(super) pointers: RedBlackTreeMapSync<tiering::Directory, tiering::Pointer>,
    pub(super) restore: Option<Arc<super::backup::Restore>>,
    removed: RemovedTopics,
    replica_counts: ReplicaCounts,
    brokers: RedBlackTreeMapSync<NodeId, Arc<BrokerImage>>,
    broker_configs: BTreeMap<Option<NodeId>, Arc<BTreeMap<String, String>>>,
    named_configs: RedBlackTreeMapSync<(Scope, String), Settings>,
    client_quotas: Arc<ClientQuotas>,
    features: Arc<BTreeMap<String, i16>>,
    next_producer_id: i64,
    pub(super) carried: CarriedRecords,
    access: AccessImage,
    bytes: usize,
}

/// What a topic takes in all collections of an image, without its name, partitions and configs.
const TOPIC_BYTES: usize = 600;

/// A setting without its name and value.
const CONFIG_BYTES: usize = 100;

impl MetadataImage {
    /// The level of a feature that the cluster goes by.
    #[must_use]
    pub fn level_of(&self, feature: &Feature) -> i16 {
        let level = self.recorded_level(feature.name).unwrap_or_else(|| self.default_level(feature));
        let has_queues = feature.name == MILLRACE_VERSION && self.queue_topic(QUEUE_TOPIC).is_some();
        if has_queues { level.max(QUEUES_LEVEL) } else { level }
    }

    pub(super) fn recorded_level(&self, feature: &str) -> Option<i16> {
        self.features.get(feature).copied()
    }

    /// The levels that are on record, that of the metadata first: by it Apache Kafka knows how to read on.
    pub(super) fn feature_records(&self) -> Vec<MetadataRecord> {
        let mut levels: Vec<_> = self.features.iter().collect();
        levels.sort_by_key(|(name, _)| *name != "metadata.version");
        levels
            .into_iter()
            .map(|(name, level)| MetadataRecord::Feature { name: name.clone(), level: *level })
            .collect()
    }

    /// All topics, in order of name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    /// The partition of that topic id and index.
    #[must_use]
    pub fn partition(&self, key: PartitionKey) -> Option<&PartitionImage> {
        self.topic_by_id(key.topic)?.partition(key.partition)
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// The topics from that name on, in order of name.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.range::<str, _>((Bound::Included(name), Bound::Unbounded)).map(|(_, topic)| topic)
    }

    /// The topic of that name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    /// The topic of that id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.names.get(&id).and_then(|name| self.topics.get(name))
    }

    /// A topic whose name differs from this one in dots and underscores only.
    #[must_use]
    pub fn topic_alike(&self, name: &str) -> Option<&Arc<str>> {
        self.alike.other_than(name)
    }

    /// Whether the log says that this topic was removed. Only the last ones are known.
    #[must_use]
    pub fn was_removed(&self, id: TopicId) -> bool {
        self.removed.contains(id)
    }

    /// The topics that were removed last, the oldest first.
    pub(super) fn removed_topics(&self) -> impl Iterator<Item = TopicId> {
        self.removed.by_age()
    }

    /// What goes into a snapshot as it stands in the log.
    pub(super) fn carried_records(&self) -> impl Iterator<Item = &Bytes> {
        self.carried.values()
    }

    /// Whether Apache Kafka has written to the log.
    #[must_use]
    pub fn is_of_kafka(&self) -> bool {
        self.features.contains_key("metadata.version") || self.carried.has_kafkas()
    }

    /// Dynamic configs of a broker, or of all brokers (`None`).
    #[must_use]
    pub fn broker_configs(&self, node: Option<NodeId>) -> BTreeMap<String, String> {
        self.broker_configs.get(&node).map(|configs| BTreeMap::clone(configs)).unwrap_or_default()
    }

    /// One of them.
    pub(crate) fn broker_config(&self, node: Option<NodeId>, key: &str) -> Option<&str> {
        self.broker_configs.get(&node)?.get(key).map(String::as_str)
    }

    /// Whether a broker has registered without the log directory that holds its replica of a partition.
    pub(crate) fn is_replica_lost(&self, partition: &PartitionImage, node: NodeId) -> bool {
        self.broker(node).is_some_and(|broker| !broker.has(partition.directory(node)))
    }

    /// Brokers with dynamic configs, present or past; `None` means all.
    pub fn configured_brokers(&self) -> impl Iterator<Item = Option<NodeId>> {
        self.broker_configs.keys().copied()
    }

    /// The groups or subscriptions that have settings, with these.
    pub fn all_named_configs(&self, scope: Scope) -> impl Iterator<Item = (&String, &Settings)> {
        let from = self.named_configs.range((scope, String::new())..);
        from.map_while(move |((of, name), configs)| (*of == scope).then_some((name, configs)))
    }

    /// Those of one of them.
    #[must_use]
    pub fn named_configs(&self, resource: &(Scope, String)) -> Settings {
        self.named_configs.get(resource).cloned().unwrap_or_default()
    }

    /// The settings that count for a group.
    #[must_use]
    pub fn group_settings<'a>(&self, broker: &'a BrokerConfig, group: &str) -> GroupSettings<'a> {
        GroupSettings { broker, own: self.named_configs(&(Scope::Group, group.to_owned())) }
    }

    /// What clients may use. Images share them until one changes.
    #[must_use]
    pub const fn client_quotas(&self) -> &Arc<ClientQuotas> {
        &self.client_quotas
    }

    /// The first producer id that no block has taken.
    #[must_use]
    pub const fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// About what it takes in memory, but for the removed topics, which are few.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Partitions of all topics together.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topics.values().map(|topic| topic.partitions.len()).sum()
    }

    /// How many replicas are in a log directory.
    #[must_use]
    pub fn replicas_in(&self, directory: DirectoryId) -> usize {
        self.replica_counts.in_directory(directory)
    }

    /// All log directories that have replicas.
    pub fn directories(&self) -> impl Iterator<Item = DirectoryId> {
        self.replica_counts.directories()
    }

    /// The registered brokers, in order of id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// The registration of a broker.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// The partitions of which a broker has a replica. Looks only at the topics that it has some of.
    pub fn partitions_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&Arc<TopicImage>, PartitionId, &PartitionImage)> {
        let topics = self.replica_counts.topics_on(node).filter_map(|id| self.topic_by_id(id));
        let partitions = topics.flat_map(|topic| {
            topic.partition_ids().zip(&topic.partitions).map(move |(id, partition)| (topic, id, partition))
        });
        partitions.filter(move |(_, _, partition)| partition.replicas.contains(&node))
    }

    /// The image after these records.
    #[must_use]
    pub fn with(&self, records: &[MetadataRecord]) -> Self {
        let mut builder = ImageBuilder::from_image(self);
        for record in records {
            builder.apply(record);
        }
        builder.build()
    }

    /// Whether `metadata.version` has the records of delegation tokens, which came with Kafka's 3.6-IV2.
    pub(crate) fn supports_tokens(&self) -> bool {
        self.features.get("metadata.version").is_none_or(|level| *level >= 14)
    }

    /// The ACLs, the SCRAM users and the delegation tokens.
    pub(crate) const fn access(&self) -> &AccessImage {
        &self.access
    }

    /// The image after these changes, and their records.
    pub(crate) fn with_access(
        mut self,
        changes: Vec<AccessChange>,
    ) -> Result<(Self, Vec<Bytes>), ControllerError> {
        let mut values = Vec::with_capacity(changes.len());
        for record in changes.into_iter().map(AccessChange::into_record) {
            let value = record
                .encode(0)
                .map_err(|error| ControllerError::new(ErrorCode::InvalidRequest, error.to_string()))?;
            self.carry(record, &value);
            values.push(value);
        }
        Ok((self, values))
    }

    /// Apply a record that stands in the log as `value`, and is kept in that form.
    fn carry(&mut self, record: Wire, value: &[u8]) {
        if let Some(change) = AccessChange::of(&record) {
            self.access.apply(change);
        }
        self.index_pointer(&record);
        self.index_restore(&record);
        let (more, less) = self.carried.apply(record, value);
        self.bytes = self.bytes + more - less;
    }

    /// Check the invariant, for tests: it looks at everything.
    ///
    /// # Panics
    /// It does not hold.
    pub fn check_invariants(&self) {
        assert_eq!(self.names.size(), self.topics.size(), "an id for each name");
        self.alike.check_invariants(self.topics.keys());
        self.removed.check_invariants();
        for (name, topic) in &self.topics {
            assert_eq!(name, &topic.name, "a topic under another name");
            assert_eq!(self.names.get(&topic.id), Some(name), "the id leads elsewhere");
            assert!(!self.was_removed(topic.id), "{name} was removed");
            assert_eq!(topic.internal, is_internal(name) || topic.is_for_queues(), "{name}");
            assert_eq!(self.mirrors.get(name), topic.mirror().as_ref(), "{name}");
            assert!(!topic.partitions.is_empty(), "{name} has no partitions");
            topic.partitions.iter().for_each(PartitionImage::check_invariants);
        }
        let mut counted = ReplicaCounts::default();
        for topic in self.topics.values() {
            topic.partitions.iter().for_each(|partition| counted.add(topic.id, partition));
        }
        assert_eq!(self.replica_counts, counted, "replicas where they are");
        assert!(self.brokers.iter().all(|(id, broker)| *id == broker.id), "a broker under another id");
        assert!(self.next_producer_id >= 0);
        let configs = self.broker_configs.values().map(|configs| configs_bytes(configs)).sum::<usize>();
        let brokers = self.brokers().map(|broker| broker.bytes()).sum::<usize>();
        let named = self
            .named_configs
            .iter()
            .map(|((_, name), configs)| name.len() + configs_bytes(configs))
            .sum::<usize>();
        let others = configs + named + self.client_quotas.bytes() + self.carried.bytes() + brokers;
        assert_eq!(self.bytes, others + self.topics().map(|topic| topic.bytes()).sum::<usize>());
    }
}

/// Applies metadata records to an image, in the order of the log.
#[derive(Debug, Default)]
pub struct ImageBuilder {
    image: MetadataImage,
    /// The image before the transaction that is under way (KIP-868): Apache Kafka has large changes in several batches.
    before_transaction: Option<MetadataImage>,
}

impl ImageBuilder {
    /// Go on from `image`.
    #[must_use]
    pub fn from_image(image: &MetadataImage) -> Self {
        Self { image: image.clone(), before_transaction: None }
    }

    /// The image with everything applied, but for a transaction that has not ended.
    #[must_use]
    pub fn build(self) -> MetadataImage {
        self.before_transaction.unwrap_or(self.image)
    }

    /// Whether a transaction has not ended: what is appended now would be of it.
    #[must_use]
    pub const fn is_in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    /// Apply every record of a batch of the metadata log, up to one that cannot be read; yield the changes.
    ///
    /// # Errors
    /// A record that cannot be read.
    pub fn apply_batch(&mut self, batch: &RecordBatch<'_>) -> anyhow::Result<Vec<MetadataRecord>> {
        let mut changes = Vec::new();
        let mut note = |image: &mut Self, record| {
            image.apply(&record);
            changes.push(record);
        };
        records::decode_batch(batch, |record, value| match record {
            LogRecord::Change(record) => note(self, record),
            LogRecord::PartitionChange(change) => {
                let (topic_id, partition) = (change.topic_id, PartitionId(change.partition_id));
                let before = self.image.topic_by_id(topic_id).and_then(|topic| topic.partition(partition));
                if let Some(image) = before.map(|before| before.changed(change)) {
                    note(self, MetadataRecord::Partition { topic_id, partition, image });
                }
            }
            LogRecord::RegistrationChange(change) => {
                let before = self.image.broker(change.id()).cloned();
                if let Some(after) = before.and_then(|before| change.apply(&before)) {
                    note(self, MetadataRecord::Broker(Arc::new(after)));
                }
            }
            LogRecord::Other(Wire::BeginTransaction(_)) => self.before_transaction = Some(self.image.clone()),
            LogRecord::Other(Wire::EndTransaction(_)) => self.before_transaction = None,
            LogRecord::Other(Wire::AbortTransaction(_)) => {
                self.image = self.before_transaction.take().unwrap_or_else(|| self.image.clone());
            }
            LogRecord::Other(record) => self.image.carry(record, value),
        })?;
        Ok(changes)
    }

    /// Note a topic that was removed before what the records tell.
    pub(super) fn note_removed(&mut self, id: TopicId) {
        self.image.removed.insert(id);
    }

    /// Apply one record. A record that refers to a topic which is not there is skipped, as in
    /// a log whose topic was removed later.
    pub fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { name, id } => {
                let name: Arc<str> = Arc::from(name.as_str());
                self.image.bytes += TOPIC_BYTES + name.len();
                let internal = is_internal(&name) || is_queue_topic(&name, *id);
                let topic = TopicImage {
                    name: Arc::clone(&name),
                    id: *id,
                    internal,
                    partitions: VectorSync::new_sync(),
                    configs: BTreeMap::new(),
                };
                self.image.names.insert_mut(*id, Arc::clone(&name));
                self.image.alike.insert(&name);
                self.image.topics.insert_mut(name, Arc::new(topic));
            }
            MetadataRecord::Partition { topic_id, partition, image } => {
                self.set_partition(*topic_id, *partition, image);
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                if let Some(name) = self.image.names.get(topic_id).cloned() {
                    self.image.names.remove_mut(topic_id);
                    if let Some(topic) = self.image.topics.get(&name).cloned() {
                        self.image.bytes -= topic.bytes();
                        let counts = &mut self.image.replica_counts;
                        topic.partitions.iter().for_each(|gone| counts.remove(topic.id, gone));
                    }
                    self.image.topics.remove_mut(&name);
                    self.image.alike.remove(&name);
                    self.image.mirrors.remove_mut(&name);
                }
                self.image.removed.insert(*topic_id);
            }
            MetadataRecord::Broker(broker) => {
                let before = self.image.broker(broker.id).map_or(0, |before| before.bytes());
                self.image.bytes = self.image.bytes + broker.bytes() - before;
                self.image.brokers.insert_mut(broker.id, Arc::clone(broker));
            }
            MetadataRecord::RemoveBroker { id, epoch } => {
                if let Some(broker) = self.image.broker(*id).filter(|broker| broker.epoch == *epoch) {
                    self.image.bytes -= broker.bytes();
                    self.image.brokers.remove_mut(id);
                }
            }
            MetadataRecord::TopicConfig { topic, key, value } => {
                self.set_topic_config(topic, key, value.as_deref())
            }
            MetadataRecord::BrokerConfig { node, key, value } => {
                let configs = self.image.broker_configs.entry(*node).or_default();
                set(Arc::make_mut(configs), &mut self.image.bytes, key, value.as_deref());
            }
            MetadataRecord::NamedConfig { resource, key, value } => {
                self.set_named_config(resource, key, value.as_deref())
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                let quotas = Arc::make_mut(&mut self.image.client_quotas);
                let before = quotas.bytes_of(entity);
                quotas.set(entity, key, *value);
                self.image.bytes = self.image.bytes - before + quotas.bytes_of(entity);
            }
            MetadataRecord::Feature { name, level } => {
                Arc::make_mut(&mut self.image.features).insert(name.clone(), *level);
            }
            MetadataRecord::ProducerIds { next } => {
                self.image.next_producer_id = self.image.next_producer_id.max(*next);
            }
        }
    }

    fn set_topic_config(&mut self, topic: &str, key: &str, value: Option<&str>) {
        let Some(topic) = self.image.topics.get_mut(topic) else { return };
        set(&mut Arc::make_mut(topic).configs, &mut self.image.bytes, key, value);
        if key == MIRROR {
            self.image.mirrors.remove_mut(&topic.name);
            if let Some(mirror) = topic.mirror() {
                self.image.mirrors.insert_mut(Arc::clone(&topic.name), mirror);
            }
        }
    }

    fn set_named_config(&mut self, resource: &(Scope, String), key: &str, value: Option<&str>) {
        let mut configs = self.image.named_configs(resource);
        if self.image.named_configs.remove_mut(resource) {
            self.image.bytes -= resource.1.len();
        }
        set(&mut configs, &mut self.image.bytes, key, value);
        if !configs.is_empty() {
            self.image.bytes += resource.1.len();
            self.image.named_configs.insert_mut(resource.clone(), configs);
        }
    }

    fn set_partition(&mut self, topic_id: TopicId, partition: PartitionId, image: &PartitionImage) {
        let Some(topic) = self.topic_by_id(topic_id) else { return };
        let Ok(index) = usize::try_from(partition.0) else { return };
        let before = topic.partitions.get(index).cloned();
        // Partitions are written in order; one with a gap before it would be a damaged log.
        let is_there = if index == topic.partitions.len() {
            topic.partitions.push_back_mut(image.clone());
            true
        } else {
            topic.partitions.set_mut(index, image.clone())
        };
        if !is_there {
            return;
        }
        self.image.bytes =
            self.image.bytes + image.bytes() - before.as_ref().map_or(0, PartitionImage::bytes);
        // Most changes leave the replicas where they are.
        if before
            .as_ref()
            .is_none_or(|it| it.replicas != image.replicas || it.directories != image.directories)
        {
            before.inspect(|before| self.image.replica_counts.remove(topic_id, before));
            self.image.replica_counts.add(topic_id, image);
        }
    }

    fn topic_by_id(&mut self, id: TopicId) -> Option<&mut TopicImage> {
        let name = self.image.names.get(&id)?;
        self.image.topics.get_mut(name).map(Arc::make_mut)
    }
}

/// Set or remove a setting; `bytes` are those of the image.
fn set(configs: &mut BTreeMap<String, String>, bytes: &mut usize, key: &str, value: Option<&str>) {
    let before = match value {
        Some(value) => {
            *bytes += config_bytes(key, value);
            configs.insert(key.to_owned(), value.to_owned())
        }
        None => configs.remove(key),
    };
    *bytes -= before.map_or(0, |before| config_bytes(key, &before));
}

const fn config_bytes(key: &str, value: &str) -> usize {
    CONFIG_BYTES + key.len() + value.len()
}

fn configs_bytes(configs: &BTreeMap<String, String>) -> usize {
    configs.iter().map(|(key, value)| config_bytes(key, value)).sum()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use model::{LeaderEpoch, Uuid};

    use super::*;

    fn id(topic: u32) -> TopicId {
        Uuid(u128::from(topic).to_be_bytes())
    }

    fn partition(topic: u32, leader_epoch: i32) -> MetadataRecord {
        let image = PartitionImage { leader_epoch: LeaderEpoch(leader_epoch), ..PartitionImage::sample() };
        MetadataRecord::Partition { topic_id: id(topic), partition: PartitionId(0), image }
    }

    fn image_of(topics: u32) -> MetadataImage {
        let records = (0..topics).flat_map(|topic| {
            [MetadataRecord::Topic { name: format!("topic_{topic}"), id: id(topic) }, partition(topic, 0)]
        });
        MetadataImage::default().with(&records.collect::<Vec<_>>())
    }

    /// The least time that a change of one partition takes.
    #[expect(clippy::disallowed_methods, reason = "measures the real time")]
    fn time_of_a_change(image: &MetadataImage) -> Duration {
        let change = |epoch| {
            let began = Instant::now();
            let changed = image.with(&[partition(7, epoch)]);
            (began.elapsed(), changed)
        };
        let times = (0..200).map(change).map(|(time, changed)| {
            assert_eq!(changed.topics.size(), image.topics.size());
            time
        });
        times.min().unwrap_or_default()
    }

    #[test]
    fn a_change_costs_about_as_much_among_many_topics_as_among_few() {
        let (few, many) = (image_of(100), image_of(10_000));
        let (few, many) = (time_of_a_change(&few), time_of_a_change(&many));
        assert!(many < few * 10, "100 topics: {few:?}, 10,000 topics: {many:?}");
    }

    #[test]
    fn an_image_stays_as_it_was() {
        let before = image_of(10);
        let after = before.with(&[partition(7, 5), MetadataRecord::RemoveTopic { topic_id: id(3) }]);
        before.check_invariants();
        after.check_invariants();
        assert_eq!(before, image_of(10));
        assert_eq!(after.topics().count(), 9);
        assert_eq!(after.topics_from("topic_4").next().map(|topic| topic.id), Some(id(4)));
        let untouched = |image: &MetadataImage| image.topic_by_id(id(5)).map(Arc::as_ptr);
        assert_eq!(untouched(&before), untouched(&after), "shared");
    }
}
