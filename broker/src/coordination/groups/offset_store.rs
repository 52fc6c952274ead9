//! Committed offsets of all groups of a coordinator, with the changes that are not durable yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use model::{EndMarker, ProducerId, Ticket, Uuid};

use super::group_memory::{GroupMemory, MemoryShare};
use crate::coordination::runner::AppendToken;
use crate::mutant::{Mutant, planted};

/// An offset that a group committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CommittedOffset {
    /// The next record to consume.
    pub(super) offset: i64,
    /// -1 if unknown.
    pub(super) leader_epoch: i32,
    pub(super) metadata: String,
    pub(super) commit_timestamp_ms: i64,
    /// Only from clients that set a retention time.
    pub(super) expire_timestamp_ms: Option<i64>,
    /// Zero if the client named the topic only.
    pub(super) topic_id: Uuid,
}

impl CommittedOffset {
    /// Whether it was committed in that topic, as far as both ids are known.
    pub(super) fn is_in(&self, topic_id: Uuid) -> bool {
        topic_id.is_zero() || self.topic_id.is_zero() || self.topic_id == topic_id
    }
}

/// An offset that counts if its transaction is committed, unless a later record of the log counts by then: compaction keeps that one.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) producer: ProducerId,
    pub(super) ticket: Ticket,
    pub(super) append: AppendToken,
    pub(super) committed: CommittedOffset,
}

/// The offset of one partition: the durable one, and those that follow as their records become durable.
#[derive(Debug, Default)]
struct Slot {
    durable: Option<CommittedOffset>,
    /// In append order; `None` is a deletion.
    staged: VecDeque<(AppendToken, Option<CommittedOffset>)>,
    /// In append order, all behind the durable one.
    pending: Vec<Pending>,
}

impl Slot {
    /// What holds when everything staged becomes durable, and all transactions are committed.
    fn latest(&self) -> Option<&CommittedOffset> {
        if let Some(last) = self
            .pending
            .last()
            .filter(|last| self.staged.back().is_none_or(|(staged, _)| *staged < last.append))
        {
            return Some(&last.committed);
        }
        self.staged.back().map_or(self.durable.as_ref(), |(_, value)| value.as_ref())
    }

    fn is_empty(&self) -> bool {
        self.durable.is_none() && self.staged.is_empty() && self.pending.is_empty()
    }

    /// About what it takes in memory.
    fn bytes(&self) -> usize {
        let staged = self.staged.iter().filter_map(|(_, value)| value.as_ref());
        self.durable
            .iter()
            .chain(staged)
            .chain(self.pending.iter().map(|it| &it.committed))
            .map(|value| OFFSET_BYTES + value.metadata.len())
            .sum()
    }
}

type Partitions = BTreeMap<i32, Slot>;
type Topics = BTreeMap<String, Partitions>;

/// Offsets by group, topic and partition.
///
/// Invariant: no slot, topic or group is kept that has neither a durable nor a staged value.
#[derive(Debug)]
pub(super) struct OffsetStore {
    groups: BTreeMap<String, Topics>,
    /// Where each producer may have something pending.
    open: BTreeMap<ProducerId, BTreeMap<(String, String), BTreeSet<i32>>>,
    memory: MemoryShare,
}

impl OffsetStore {
    /// No offsets yet; what they take counts for `memory`.
    pub(super) fn new(memory: &GroupMemory) -> Self {
        let mut store =
            Self { groups: BTreeMap::new(), open: BTreeMap::new(), memory: MemoryShare::lasting() };
        store.memory.count_for(memory);
        store
    }

    /// Set or delete an offset whose record is durable, as replay does.
    pub(super) fn replay(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        value: Option<CommittedOffset>,
    ) {
        self.change((group, topic, partition), |slot| (slot.durable, slot.pending) = (value, Vec::new()));
    }

    /// Note an offset of a transaction.
    pub(super) fn add_pending(&mut self, key: (&str, &str, i32), pending: Pending) {
        self.note_open(pending.producer, key);
        self.change(key, |slot| slot.pending.push(pending));
    }

    fn note_open(&mut self, producer: ProducerId, (group, topic, partition): (&str, &str, i32)) {
        let topics = self.open.entry(producer).or_default();
        topics.entry((group.to_owned(), topic.to_owned())).or_default().insert(partition);
    }

    /// Forget where an append has failed that had a producer's only pending offset there.
    fn forget_open(
        &mut self,
        (group, topic, partition): (&str, &str, i32),
        failed: AppendToken,
    ) -> Option<()> {
        let pending = &self.slot(group, topic, partition)?.pending;
        let producer = pending.iter().find(|it| it.append == failed)?.producer;
        if pending.iter().all(|it| it.producer != producer || it.append == failed) {
            let (topics, key) = (self.open.get_mut(&producer)?, (group.to_owned(), topic.to_owned()));
            let partitions = topics.get_mut(&key)?;
            partitions.remove(&partition);
            if partitions.is_empty() {
                topics.remove(&key);
            }
        }
        Some(())
    }

    /// Have the offsets count, or go, that a producer has written before `ticket`.
    pub(super) fn end_transaction(&mut self, marker: EndMarker, ticket: Option<Ticket>) {
        let (producer, commits) =
            (marker.producer.id, marker.commits || planted(Mutant::KeepsAbortedOffsets));
        let ends = |it: &Pending| it.producer == producer && ticket.is_none_or(|ticket| it.ticket < ticket);
        let open = self.open.remove(&producer).unwrap_or_default();
        for key in open.iter().flat_map(|((group, topic), all)| {
            all.iter().map(|partition| (group.as_str(), topic.as_str(), *partition))
        }) {
            let mut has_later = false;
            self.change(key, |slot| {
                let last = slot.pending.iter().rposition(ends).filter(|_| commits);
                if let Some(last) = last.and_then(|last| slot.pending.drain(..=last).next_back()) {
                    slot.staged.retain(|(staged, _)| *staged > last.append);
                    slot.durable = Some(last.committed);
                }
                slot.pending.retain(|it| !ends(it));
                has_later = slot.pending.iter().any(|it| it.producer == producer);
            });
            if has_later {
                self.note_open(producer, key);
            }
        }
    }

    /// What holds when all that is under way has become durable.
    pub(super) fn latest(&self, (group, topic, partition): (&str, &str, i32)) -> Option<&CommittedOffset> {
        self.slot(group, topic, partition)?.latest()
    }

    /// Whether an open transaction may change an offset.
    pub(super) fn has_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.slot(group, topic, partition).is_some_and(|slot| !slot.pending.is_empty())
    }

    fn slot(&self, group: &str, topic: &str, partition: i32) -> Option<&Slot> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    /// Note a change whose record is being written.
    pub(super) fn stage(
        &mut self,
        (group, topic, partition): (&str, &str, i32),
        token: AppendToken,
        value: Option<CommittedOffset>,
    ) {
        self.change((group, topic, partition), |slot| slot.staged.push_back((token, value)));
    }

    /// Make a staged change durable, or drop it.
    pub(super) fn settle(
        &mut self,
        (group, topic, partition): (&str, &str, i32),
        token: AppendToken,
        durable: bool,
    ) {
        if !durable {
            self.forget_open((group, topic, partition), token);
        }
        self.change((group, topic, partition), |slot| {
            while let Some(at) = slot.staged.iter().position(|(staged, _)| *staged == token) {
                if let Some((_, value)) = slot.staged.remove(at)
                    && durable
                {
                    slot.durable = value;
                    slot.pending.retain(|it| it.append > token);
                }
            }
            // One takes the place of those before it in its transaction.
            let own = slot.pending.iter().find(|it| it.append == token).map(|it| it.producer);
            slot.pending.retain(|it| {
                if durable { Some(it.producer) != own || it.append >= token } else { it.append != token }
            });
        });
    }

    /// The durable offset, unless it was committed in another topic of that name. Ids that are not known match any.
    pub(super) fn durable(
        &self,
        group: &str,
        (topic, topic_id): (&str, Uuid),
        partition: i32,
    ) -> Option<&CommittedOffset> {
        let durable = self.slot(group, topic, partition)?.durable.as_ref()?;
        durable.is_in(topic_id).then_some(durable)
    }

    /// All durable offsets of a group.
    pub(super) fn durable_of(&self, group: &str) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.slots(group)
            .filter_map(|(topic, partition, slot)| Some((topic, partition, slot.durable.as_ref()?)))
    }

    /// All offsets of a group that hold once everything staged is durable.
    pub(super) fn latest_of(&self, group: &str) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.slots(group).filter_map(|(topic, partition, slot)| Some((topic, partition, slot.latest()?)))
    }

    /// The groups from `first` on, in order.
    pub(super) fn groups_from(&self, first: &str) -> impl Iterator<Item = &str> {
        let groups = self.groups.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        groups.map(|(group, _)| group.as_str())
    }

    /// Every offset of a group behind `after`, in order; `None` for those that a change which is under way deletes.
    pub(super) fn latest_behind<'a>(
        &'a self,
        group: &str,
        after: Option<(&'a str, i32)>,
    ) -> impl Iterator<Item = (&'a str, i32, Option<&'a CommittedOffset>)> {
        let first = after.map_or(Bound::Unbounded, |(topic, _)| Bound::Included(topic));
        let topics = self.groups.get(group).map(|topics| topics.range::<str, _>((first, Bound::Unbounded)));
        let slots = topics.into_iter().flatten().flat_map(move |(topic, slots)| {
            let behind = match after {
                Some((last, partition)) if last == topic => Bound::Excluded(partition),
                _ => Bound::Unbounded,
            };
            slots.range((behind, Bound::Unbounded)).map(move |(id, slot)| (topic.as_str(), *id, slot))
        });
        slots.map(|(topic, partition, slot)| (topic, partition, slot.latest()))
    }

    /// Whether an offset holds once everything staged is durable.
    pub(super) fn has_latest(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.slot(group, topic, partition).is_some_and(|slot| slot.latest().is_some())
    }

    /// The last append that a group's offsets wait for.
    pub(super) fn last_staged(&self, group: &str) -> Option<AppendToken> {
        self.slots(group).filter_map(|(_, _, slot)| slot.staged.back()).map(|(token, _)| *token).max()
    }

    /// Drop everything that is not durable.
    pub(super) fn clear(&mut self) {
        self.groups.clear();
        self.open.clear();
        self.memory.set(0);
    }

    /// Panic when what is counted is not what there is. For tests and simulation.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let topics = self.groups.values().flatten();
        let bytes = topics.map(|(topic, slots)| {
            assert!(slots.values().all(|slot| !slot.is_empty()), "{topic}");
            TOPIC_BYTES + topic.len() + slots.values().map(Slot::bytes).sum::<usize>()
        });
        assert_eq!(bytes.sum::<usize>(), self.memory.bytes());
    }

    fn slots(&self, group: &str) -> impl Iterator<Item = (&str, i32, &Slot)> {
        let topics = self.groups.get(group).into_iter().flatten();
        topics.flat_map(|(topic, slots)| slots.iter().map(move |(id, slot)| (topic.as_str(), *id, slot)))
    }

    /// Change a slot, which comes into being with its first value and goes with the last.
    fn change(&mut self, (group, topic, partition): (&str, &str, i32), change: impl FnOnce(&mut Slot)) {
        let mut bytes = self.memory.bytes();
        if !self.groups.contains_key(group) {
            self.groups.insert(group.to_owned(), Topics::new());
        }
        let Some(topics) = self.groups.get_mut(group) else { return };
        if !topics.contains_key(topic) {
            topics.insert(topic.to_owned(), Partitions::new());
            bytes += TOPIC_BYTES + topic.len();
        }
        let Some(slots) = topics.get_mut(topic) else { return };
        let slot = slots.entry(partition).or_default();
        bytes -= slot.bytes();
        change(slot);
        bytes += slot.bytes();
        if slot.is_empty() {
            slots.remove(&partition);
        }
        if slots.is_empty() {
            topics.remove(topic);
            bytes -= TOPIC_BYTES + topic.len();
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
        self.memory.set(bytes);
    }
}

/// What a group has of a topic with few partitions, without their metadata: half-empty nodes of two trees.
const TOPIC_BYTES: usize = 1_500;

/// An offset, in a tree of many.
pub(super) const OFFSET_BYTES: usize = 180;
