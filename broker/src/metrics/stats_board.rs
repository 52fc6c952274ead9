//! Where shards leave their statistics for the admin threads.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::time::Instant;

use super::health::Assessment;
use super::links::LinkStats;
use super::queues::QueueMetrics;
use super::rabbitmq;
use super::shard_stats::{ShardExtras, ShardStats, StatsSource};
use crate::metadata::AccessImage;

/// One slot per shard. A shard publishes a copy now and then and never waits: it skips its turn while an admin thread
/// reads the slot.
#[derive(Debug)]
pub struct StatsBoard {
    slots: Vec<Mutex<ShardStats>>,
    extras: Vec<Mutex<ShardExtras>>,
    queues: Vec<Mutex<Option<QueueMetrics>>>,
    balancer: Mutex<Option<Arc<balancer::Status>>>,
    links: Mutex<Vec<LinkStats>>,
    /// Locked only to copy the pointer.
    assessment: Mutex<Option<(Arc<Assessment>, Instant)>>,
    rabbitmq: Mutex<Option<Arc<rabbitmq::Node>>>,
    scrapes: AtomicU64,
    /// Locked only to copy a few pointers.
    access: Mutex<KnownAccess>,
}

/// The users and ACLs that decide who may read the statistics.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownAccess {
    pub(super) image: AccessImage,
    /// Whether the node has caught up with the changes that it missed while it was down.
    pub(super) is_current: bool,
}

impl StatsBoard {
    /// A board for this many shards.
    #[must_use]
    pub fn new(shards: usize) -> StatsBoard {
        let slot = |shard| Mutex::new(ShardStats { shard, ..ShardStats::default() });
        let extras = (0..shards).map(|_| Mutex::default()).collect();
        let queues = (0..shards).map(|_| Mutex::default()).collect();
        StatsBoard {
            slots: (0..shards).map(slot).collect(),
            extras,
            queues,
            balancer: Mutex::default(),
            links: Mutex::default(),
            assessment: Mutex::default(),
            rabbitmq: Mutex::default(),
            scrapes: AtomicU64::new(0),
            access: Mutex::default(),
        }
    }

    /// Replace the users and ACLs.
    pub(crate) fn publish_access(&self, image: AccessImage, is_current: bool) {
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = KnownAccess { image, is_current };
    }

    pub(super) fn access(&self) -> KnownAccess {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replace a shard's further statistics, unless they are being read.
    pub(crate) fn publish_extras(&self, shard: usize, extras: ShardExtras) {
        if let Some(Ok(mut slot)) = self.extras.get(shard).map(Mutex::try_lock) {
            *slot = extras;
        }
    }

    /// Replace a shard's statistics of queues, unless they are being read.
    pub(crate) fn publish_queues(&self, shard: usize, metrics: QueueMetrics) {
        if let Some(Ok(mut slot)) = self.queues.get(shard).map(Mutex::try_lock) {
            *slot = Some(metrics);
        }
    }

    pub(super) fn queues(&self) -> Vec<QueueMetrics> {
        self.queues
            .iter()
            .filter_map(|slot| slot.lock().unwrap_or_else(PoisonError::into_inner).clone())
            .collect()
    }

    /// Replace the figures of the links, unless they are being read.
    pub(crate) fn publish_links(&self, links: Vec<LinkStats>) {
        if let Ok(mut slot) = self.links.try_lock() {
            *slot = links;
        }
    }

    pub(super) fn links(&self) -> Vec<LinkStats> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replace what RabbitMQ's metrics say about the node, unless it is being read. `None` turns them off.
    pub(crate) fn publish_rabbitmq(&self, node: Option<rabbitmq::Node>) {
        if let Ok(mut slot) = self.rabbitmq.try_lock() {
            *slot = node.map(Arc::new);
        }
    }

    pub(super) fn rabbitmq(&self) -> Option<Arc<rabbitmq::Node>> {
        self.rabbitmq.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replace the balancer's status, unless it is being read.
    pub(crate) fn publish_balancer(&self, status: Option<Arc<balancer::Status>>) {
        if let Ok(mut slot) = self.balancer.try_lock() {
            *slot = status;
        }
    }

    pub(super) fn balancer(&self) -> Option<Arc<balancer::Status>> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replace the node's list of problems.
    #[expect(
        clippy::disallowed_methods,
        reason = "the admin port's threads read the age, and have no shard's clock"
    )]
    pub(crate) fn publish_assessment(&self, assessment: Assessment) {
        *self.assessment.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Arc::new(assessment), Instant::now()));
    }

    pub(super) fn assessment(&self) -> Option<Arc<Assessment>> {
        let (assessment, made) = self.assessment.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        Some(assessment.aged(made.elapsed()))
    }

    pub(super) fn note_scrape(&self) {
        self.scrapes.fetch_add(1, Ordering::Relaxed);
    }

    /// How often /metrics has been requested.
    pub(crate) fn scrapes(&self) -> u64 {
        self.scrapes.load(Ordering::Relaxed)
    }

    /// Replace what shard `stats.shard` published before. Say whether it did; a shard that is not on the board, or whose
    /// slot is being read, is skipped.
    pub fn publish(&self, stats: ShardStats) -> bool {
        let Some(slot) = self.slots.get(stats.shard) else { return false };
        let mut slot = match slot.try_lock() {
            Ok(slot) => slot,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        *slot = stats;
        true
    }
}

impl StatsSource for StatsBoard {
    fn snapshot(&self) -> Vec<ShardStats> {
        let read = |slot: &Mutex<ShardStats>| slot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.slots.iter().map(read).collect()
    }

    fn extras(&self) -> Vec<ShardExtras> {
        self.extras.iter().map(|slot| *slot.lock().unwrap_or_else(PoisonError::into_inner)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_publication_counts() {
        let board = StatsBoard::new(2);
        let stats = |shard, connections| ShardStats { shard, connections, ..ShardStats::default() };
        assert!(board.publish(stats(1, 3)));
        assert!(board.publish(stats(1, 4)));
        assert!(!board.publish(stats(2, 5)));
        let seen: Vec<_> = board.snapshot().iter().map(|stats| (stats.shard, stats.connections)).collect();
        assert_eq!(seen, [(0, 0), (1, 4)]);
    }

    #[test]
    fn a_shard_does_not_wait_for_a_reader() {
        let board = StatsBoard::new(1);
        let reader = board.slots[0].lock().unwrap();
        assert!(!board.publish(ShardStats::default()));
        drop(reader);
        assert!(board.publish(ShardStats::default()));
    }
}
