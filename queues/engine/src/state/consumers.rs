//! The consumers of a queue, and whose turn it is.

use std::cmp::Reverse;
use std::collections::VecDeque;

use queue_types::{ConsumerId, PipeId, QueueKind, QueueSettings};
use serde::{Deserialize, Serialize};

use super::sorted_map::SortedMap;

pub(crate) type ConsumerKey = (PipeId, ConsumerId);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Consumer {
    pub(crate) prefetch: u32,
    priority: i32,
    pub(super) exclusive: bool,
    /// Its place in the order of attachment.
    rank: u64,
    /// The number of its last delivery.
    pub(super) delivered: u64,
    pub(crate) unacked: u32,
    #[serde(skip)]
    pub(super) has_turn: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Consumers {
    pub(super) all: SortedMap<ConsumerKey, Box<Consumer>>,
    attached: u64,
    last_served: Option<ConsumerKey>,
    /// The consumers that may have credit, by descending priority.
    #[serde(skip)]
    pub(super) turns: VecDeque<(i32, ConsumerKey)>,
    /// The single active consumer, once it has been looked for.
    #[serde(skip)]
    pub(super) active: Option<ConsumerKey>,
}

impl Consumers {
    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.all.len()).unwrap_or(u32::MAX)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = ConsumerKey> {
        self.all.iter().map(|(key, _)| *key)
    }

    pub(crate) fn contains(&self, key: ConsumerKey) -> bool {
        self.all.contains_key(&key)
    }

    /// The number of a consumer's last delivery.
    pub(crate) fn delivered(&self, key: ConsumerKey) -> Option<u64> {
        self.all.get(&key).map(|consumer| consumer.delivered)
    }

    pub(crate) fn prefetch(&self, key: ConsumerKey) -> Option<u32> {
        self.all.get(&key).map(|consumer| consumer.prefetch)
    }

    pub(crate) fn has_exclusive(&self) -> bool {
        self.all.iter().next().is_some_and(|(_, only)| only.exclusive)
    }

    /// Whether it had consumers and all have left.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.attached > 0 && self.count() == 0
    }

    pub(super) fn attach(&mut self, key: ConsumerKey, prefetch: u32, priority: i32, exclusive: bool) {
        self.attached = self.attached.wrapping_add(1);
        let consumer = Consumer { prefetch, priority, exclusive, rank: self.attached, ..Consumer::default() };
        self.active.take_if(|active| self.all.get(active).is_none_or(|active| active.priority < priority));
        self.all.insert(key, Box::new(consumer));
        self.turns.reserve_exact(self.turns.is_empty().into());
        self.update(key, |_| ());
    }

    pub(super) fn detach(&mut self, key: ConsumerKey) {
        self.all.remove(&key);
        self.forget_detached();
    }

    pub(super) fn detach_all(&mut self, pipe: PipeId) {
        self.all.retain(|key| key.0 != pipe);
        self.forget_detached();
    }

    fn forget_detached(&mut self) {
        self.active.take_if(|active| !self.all.contains_key(active));
        if self.turns.len() > 2 * self.all.len() {
            self.turns.retain(|(_, key)| self.all.contains_key(key));
            self.turns.shrink_to_fit();
        }
        self.all.shrink();
    }

    /// Change a consumer in a way that may give it credit.
    pub(crate) fn update(&mut self, key: ConsumerKey, change: impl FnOnce(&mut Consumer)) {
        let Some(consumer) = self.all.get_mut(&key) else { return };
        change(consumer);
        if !std::mem::replace(&mut consumer.has_turn, true) {
            let turn = (consumer.priority, key);
            self.add_turn(turn);
        }
    }

    /// Give every consumer a turn.
    pub(crate) fn wake_all(&mut self) {
        for (&key, consumer) in self.all.iter_mut().filter(|(_, consumer)| !consumer.has_turn) {
            consumer.has_turn = true;
            self.turns.push_back((consumer.priority, key));
        }
        self.turns.make_contiguous().sort_by_key(|turn| Reverse(turn.0));
    }

    fn add_turn(&mut self, turn: (i32, ConsumerKey)) {
        if self.turns.back().is_none_or(|last| last.0 >= turn.0) {
            self.turns.push_back(turn);
        } else {
            self.turns.insert(self.turns.partition_point(|other| other.0 >= turn.0), turn);
        }
    }

    /// Count a delivery, and return its number.
    pub(super) fn serve(&mut self, key: ConsumerKey) -> Option<u64> {
        if let Some(turn) = self.turns.pop_front_if(|turn| turn.1 == key) {
            self.add_turn(turn);
        }
        self.last_served = Some(key);
        let consumer = self.all.get_mut(&key)?;
        consumer.unacked = consumer.unacked.checked_add(1)?;
        consumer.delivered = consumer.delivered.checked_add(1)?;
        Some(consumer.delivered)
    }

    /// The consumer that gets the next entry, and the number of that delivery.
    pub(crate) fn next(
        &mut self,
        settings: &QueueSettings,
        has_credit: impl Fn(ConsumerKey, &Consumer) -> bool,
    ) -> Option<(ConsumerKey, u64)> {
        if settings.single_active_consumer {
            let key = self.single_active(settings.kind)?;
            let consumer = self.all.get(&key)?;
            return has_credit(key, consumer).then_some((key, consumer.delivered + 1));
        }
        while let Some(&(_, key)) = self.turns.front() {
            if let Some(consumer) = self.all.get_mut(&key) {
                if has_credit(key, consumer) {
                    return Some((key, consumer.delivered + 1));
                }
                consumer.has_turn = false;
            }
            self.turns.pop_front();
        }
        None
    }

    /// The oldest consumer. In a quorum queue, one with a higher priority takes over once its predecessor has settled everything.
    fn single_active(&mut self, kind: QueueKind) -> Option<ConsumerKey> {
        if self.active.is_none() {
            let order =
                |of: &Consumer| (Reverse((kind == QueueKind::Quorum).then_some(of.priority)), of.rank);
            self.active = self.all.iter().min_by_key(|(_, consumer)| order(consumer)).map(|(key, _)| *key);
        }
        let predecessor =
            self.last_served.filter(|&key| Some(key) != self.active).and_then(|key| self.all.get(&key));
        self.active.filter(|_| predecessor.is_none_or(|consumer| consumer.unacked == 0))
    }

    pub(super) fn memory(&self) -> usize {
        self.all.memory()
            + self.all.len() * size_of::<Consumer>()
            + self.turns.capacity() * size_of::<(i32, ConsumerKey)>()
    }
}
