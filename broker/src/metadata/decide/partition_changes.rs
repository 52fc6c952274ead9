//! Changes of what is on record about partitions because of their brokers. What a record becomes `replication` decides.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, PartitionId, TopicId};
use replication::{AckRule, BrokerState, Brokers, Durability, PartitionRecord, ReplicaConfig};

use super::super::image::{MetadataImage, TopicImage};
use super::super::partition::PartitionImage;
use super::super::records::MetadataRecord;
use super::Facts;
use super::draining::is_draining;
use super::majority::Copies;
use crate::config::BrokerConfig;

/// Partitions that one batch changes: others go on between two. What is about a broker itself comes behind the last of its
/// partitions, so that whoever asks again until that is there has them all.
pub const CHANGED_AT_ONCE: usize = 1_000;

/// The partitions that a decision changes.
pub(super) struct PartitionChanges<'a> {
    /// With the brokers as they will be.
    image: &'a MetadataImage,
    config: &'a BrokerConfig,
    /// For topics that say nothing else.
    usual: Copies,
    records: Vec<MetadataRecord>,
}

impl<'a> PartitionChanges<'a> {
    /// None yet. `image` has the brokers as they will be.
    pub(super) fn new(image: &'a MetadataImage, facts: &'a Facts) -> Self {
        let usual = Copies::new(image, &facts.config, &BTreeMap::new());
        Self { image, config: &facts.config, usual, records: Vec::new() }
    }

    /// Change one partition, if `decide` changes its record.
    pub(super) fn change<T>(
        &mut self,
        topic: &TopicImage,
        id: PartitionId,
        before: &PartitionImage,
        decide: impl FnOnce(&mut PartitionRecord, &Brokers, ReplicaConfig) -> T,
    ) -> T {
        let brokers = self.brokers_of(before);
        let mut record = before.record();
        let outcome = decide(&mut record, &brokers, self.config_of(topic, before.factor()));
        if record.partition_epoch.0 != before.partition_epoch {
            self.put(topic, id, before, before.factor(), record);
        }
        outcome
    }

    /// What the last change has made of a partition, if it was one of this partition.
    pub(super) fn latest(&self, topic: TopicId, partition: PartitionId) -> Option<&PartitionImage> {
        match self.records.last()? {
            MetadataRecord::Partition { topic_id, partition: id, image }
                if (*topic_id, *id) == (topic, partition) =>
            {
                Some(image)
            }
            _ => None,
        }
    }

    /// Have a partition go to other replicas, as `after` says, in whose order they are from now on.
    pub(super) fn reassign(
        &mut self,
        topic: &TopicImage,
        id: PartitionId,
        before: &PartitionImage,
        after: &PartitionImage,
    ) {
        self.put(topic, id, after, before.factor(), after.record());
    }

    /// Put a changed partition on record. A reassignment goes on as far as it can, and settings that ask for many copies count for as
    /// many replicas as there are then; there were `factor`.
    fn put(
        &mut self,
        topic: &TopicImage,
        id: PartitionId,
        before: &PartitionImage,
        mut factor: usize,
        mut record: PartitionRecord,
    ) {
        let (brokers, rule) = (self.brokers_of(before), before.record().durable.rule());
        loop {
            if record.factor() != factor {
                factor = record.factor();
                record.configure(self.config_of(topic, factor));
            }
            if !record.moves.is_empty() || record.compares_logs() {
                record.go_on(&brokers, self.config_of(topic, factor));
            }
            if record.factor() == factor {
                break;
            }
        }
        if record.compares_logs() {
            if record.durable.rule() != rule {
                prefer_first_successor(self.image, &mut record, &before.replicas, &brokers);
            }
        } else if record.leader_epoch != before.leader_epoch && record.leader != Some(before.leader) {
            prefer_first(self.image, &mut record, &before.replicas, &brokers);
        }
        let image = before.with_record(&record);
        self.records.push(MetadataRecord::Partition { topic_id: topic.id, partition: id, image });
    }

    /// Change the partitions of these brokers that others have, too, as many as one batch takes. What only one broker has keeps its
    /// leader and its epoch, whatever becomes of that: nobody else could lead it. So a restart costs nothing for it.
    pub(super) fn change_all_on(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        mut decide: impl FnMut(&mut PartitionRecord, &Brokers, ReplicaConfig),
    ) {
        let mut seen: BTreeSet<(TopicId, PartitionId)> = BTreeSet::new();
        let image = self.image;
        for node in nodes {
            for (topic, id, partition) in image.partitions_on(node) {
                if self.is_full() {
                    return;
                }
                if partition.replicas.len() > 1 && seen.insert((topic.id, id)) {
                    self.change(topic, id, partition, &mut decide);
                }
            }
        }
    }

    /// Have a broker lead what it alone has, and nobody leads: Apache Kafka leaves it like that when it stops.
    pub(super) fn lead_alone(&mut self, node: NodeId) {
        let image = self.image;
        let is_alone = |partition: &PartitionImage| {
            partition.replicas.len() == 1 && partition.leader == PartitionImage::NO_LEADER
        };
        for (topic, id, partition) in image.partitions_on(node).filter(|(_, _, it)| is_alone(it)) {
            if self.is_full() {
                return;
            }
            self.change(topic, id, partition, |record, brokers, config| {
                // Nobody else could be, whatever is on record.
                if record.isr.is_empty() {
                    record.elr.insert(node);
                }
                record.unfence(brokers, config);
            });
        }
    }

    /// Have the partitions of a topic follow its settings: fewer copies count from now on, before a leader hears of it; more when it has
    /// seen to them.
    pub(super) fn configure(&mut self, topic: &TopicImage) {
        let partitions = topic.partition_ids().zip(&topic.partitions);
        for (id, partition) in partitions.filter(|(_, partition)| partition.replicas.len() > 1) {
            // What a partition says without such records holds for all others.
            let config = self.config_of(topic, partition.replicas.len());
            let is_usual = config.durability != Durability::Kafka && !config.is_by_majority();
            if partition.durable.is_none() && partition.elr.is_empty() && is_usual {
                continue;
            }
            self.change(topic, id, partition, |record, _, config| {
                let mut configured = record.clone();
                configured.configure(config);
                if configured.durable != record.durable || configured.elr != record.elr {
                    *record = configured;
                }
            });
        }
    }

    /// Whether there is more than one batch takes.
    pub(super) fn is_full(&self) -> bool {
        self.records.len() > CHANGED_AT_ONCE
    }

    /// All records, however many.
    pub(super) fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    /// The records of one batch, and whether that is all. What is about the brokers themselves comes with the last.
    pub(super) fn into_batch(mut self, last: Vec<MetadataRecord>) -> (Vec<MetadataRecord>, bool) {
        let is_all = !self.is_full();
        self.records.truncate(CHANGED_AT_ONCE);
        if is_all {
            self.records.extend(last);
        }
        (self.records, is_all)
    }

    /// The brokers that have replicas of it.
    fn brokers_of(&self, partition: &PartitionImage) -> Brokers {
        let registered = partition.replicas.iter().filter_map(|id| self.image.broker(*id));
        let state = |epoch, is_active: bool| BrokerState { epoch, is_fenced: !is_active };
        registered.map(|broker| (broker.id, state(broker.epoch, broker.is_active()))).collect()
    }

    fn config_of(&self, topic: &TopicImage, replicas: usize) -> ReplicaConfig {
        if has_own(topic) {
            return Copies::new(self.image, self.config, &topic.configs).of_replicas(replicas);
        }
        self.usual.of_replicas(replicas)
    }
}

/// Settings that say how many copies an acknowledgement takes.
pub(super) const COPIES_SETTINGS: [&str; 2] = ["min.insync.replicas", "durability"];

/// Whether a topic has such a setting of its own.
pub(super) fn has_own(topic: &TopicImage) -> bool {
    COPIES_SETTINGS.iter().any(|key| topic.configs.contains_key(*key))
}

/// Have the first replica lead that may: of those in sync one is as good as the other, but clients and operators expect this one.
/// The epoch is new, so nobody has led in it. Draining brokers come last.
fn prefer_first(image: &MetadataImage, record: &mut PartitionRecord, replicas: &[NodeId], brokers: &Brokers) {
    let may_lead = |node: &&NodeId| {
        record.isr.contains(node) && brokers.get(node).is_some_and(|broker| !broker.is_fenced)
    };
    if record.leader.is_some()
        && let Some(first) = replicas.iter().filter(may_lead).min_by_key(|node| is_draining(image, **node))
    {
        record.leader = Some(*first);
    }
}

/// The same for the successor of a leader that stops or is being removed.
fn prefer_first_successor(
    image: &MetadataImage,
    record: &mut PartitionRecord,
    replicas: &[NodeId],
    brokers: &Brokers,
) {
    let stays = |node: &NodeId| {
        brokers.get(node).is_some_and(|broker| !broker.is_fenced) && !record.moves.removing.contains(node)
    };
    let candidates = replicas.iter().copied().filter(|node| record.isr.contains(node) && stays(node));
    if let (AckRule::HandOver(_), Some(leader)) = (record.durable.rule(), record.leader)
        && !stays(&leader)
        && let Some(first) = candidates.min_by_key(|node| is_draining(image, *node))
    {
        record.durable = record.durable.with_rule(AckRule::HandOver(first));
    }
}
