//! What a shard counts of replication, and how its partitions stand.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use model::{NodeId, Offset};
use replication::Role;
use runtime::{Clock, Effects};

use super::partition::Partition;
use super::replica_state::Transition;
use crate::logging::LineLimit;
use crate::metrics::{FollowerStats, ReplicationStats};

/// Counters of one shard.
#[derive(Default)]
pub struct ReplicaStats {
    isr_shrinks: Cell<u64>,
    isr_expands: Cell<u64>,
    elections: Cell<u64>,
    /// Lanes on which partitions of this shard follow: those that are down, and those that are up.
    lanes: [Cell<u64>; 2],
    /// For users' topics, and for internal ones.
    isr_lines: [IsrLines; 2],
}

/// One slow broker changes the ISR of thousands of partitions, so only some changes are logged.
struct IsrLines(LineLimit);

impl Default for IsrLines {
    fn default() -> Self {
        Self(LineLimit::new(10, Duration::from_secs(10)))
    }
}

impl ReplicaStats {
    /// Note whether a lane was there and is; `None` while nothing follows on it.
    pub fn note_lane(&self, was_up: Option<bool>, is_up: Option<bool>) {
        was_up.inspect(|state| self.lanes[usize::from(*state)].update(|count| count - 1));
        is_up.inspect(|state| self.lanes[usize::from(*state)].update(|count| count + 1));
    }

    /// Count what an image has changed of a partition that had these replicas in sync.
    pub(super) fn count<E: Effects>(
        &self,
        partition: &Partition<E>,
        isr_before: &BTreeSet<NodeId>,
        transition: Transition,
    ) {
        if !partition.leads() || !partition.has_other_replicas() {
            return;
        }
        let add_if = |counter: &Cell<u64>, has_come: bool| counter.set(counter.get() + u64::from(has_come));
        partition.look_at_replica(|replica| {
            add_if(&self.isr_shrinks, !isr_before.is_subset(replica.isr()));
            add_if(&self.isr_expands, !replica.isr().is_subset(isr_before));
            let lines = &self.isr_lines[usize::from(partition.name.topic.starts_with("__"))].0;
            if replica.isr() != isr_before
                && let Some(left_out) = lines.next(partition.effects.clock().now())
            {
                let [from, to] =
                    [isr_before, replica.isr()].map(|isr| Vec::from_iter(isr.iter().map(|it| it.0)));
                if replica.is_under_min_isr() {
                    tracing::warn!(partition = %partition.name, ?from, ?to, left_out, "ISR changed, and is too small for acks=all");
                } else {
                    tracing::info!(partition = %partition.name, ?from, ?to, left_out, "ISR changed");
                }
            }
        });
        add_if(&self.elections, transition == Transition::Elected);
    }

    /// What was counted so far. How the partitions stand is still to be added, see [`Partition::add_standing`].
    #[must_use]
    pub fn counted(&self) -> ReplicationStats {
        let lanes = |state: bool| self.lanes[usize::from(state)].get();
        ReplicationStats {
            isr_shrinks: self.isr_shrinks.get(),
            isr_expands: self.isr_expands.get(),
            elections: self.elections.get(),
            lanes_up: lanes(true),
            lanes_down: lanes(false),
            ..ReplicationStats::default()
        }
    }
}

impl<E: Effects> Partition<E> {
    /// Add how this partition and its followers are.
    pub fn add_standing(&self, stats: &mut ReplicationStats) {
        let now = self.now();
        self.look_at_replica(|replica| {
            let record = replica.record();
            // Whoever is being added has yet to copy everything.
            let is_missing =
                |node: &NodeId| !record.isr.contains(node) && !record.moves.adding.contains(node);
            if replica.role() != Role::Leader {
                stats.out_of_sync += u64::from(replica.is_replica() && is_missing(&replica.node()));
                return;
            }
            stats.led += 1;
            stats.under_replicated += u64::from(record.replicas.keys().any(is_missing));
            stats.under_min_isr += u64::from(replica.is_under_min_isr());
            for (node, lag) in replica.follower_lags(now) {
                let lacks = self.lacking(lag.log_end, Duration::from_millis(lag.behind_ms));
                stats.followers.entry(node.0).or_default().add(lacks);
            }
        });
    }

    /// What a follower lacks whose log ends there: everything if it is not known where.
    fn lacking(&self, log_end: Option<Offset>, behind: Duration) -> FollowerStats {
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        let offsets = |from: Offset| u64::try_from(end.0 - from.0).unwrap_or(0);
        let records = offsets(log_end.unwrap_or(start).max(start));
        // As large as the others of this log.
        let bytes =
            u128::from(self.log.size_bytes()) * u128::from(records) / u128::from(offsets(start).max(1));
        FollowerStats { records, bytes: u64::try_from(bytes).unwrap_or(u64::MAX), behind }
    }
}
