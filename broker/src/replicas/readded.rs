//! Replicas that were removed from a partition and added again before their log was deleted.
//!
//! The leader keeps tombstones and transaction markers only for replicas that are assigned. An old log would therefore keep records
//! whose tombstone or abort marker it never receives, so it is discarded and copied again.
//!
//! A broker that was down, or that received a metadata snapshot, has not seen the removal. It relies on two facts: a replica stays
//! in `adding` until it has joined the ISR, and a removal raises the leader epoch.

use std::rc::Rc;

use model::{DirectoryId, LeaderEpoch, NodeId, Offset};
use replication::PartitionRecord;
use runtime::Effects;

use super::{Partition, ReplicaManager};
use crate::metadata::PartitionImage;

/// Starting a removal, finishing it and adding the replica again each raise the partition epoch.
const READD_PARTITION_EPOCHS_MIN: i32 = 3;

/// What a local log shows of its history.
#[derive(Debug, Clone, Copy)]
struct LocalLog {
    node: NodeId,
    directory: DirectoryId,
    end: Offset,
    /// The last epoch whose start it reached; [`LeaderEpoch::NONE`] for a copy that never caught up.
    view: LeaderEpoch,
    /// The epoch of its last record.
    latest_epoch: LeaderEpoch,
    is_compacted: bool,
}

impl<E: Effects> ReplicaManager<E> {
    /// Mark the log for replacement if it may date from an earlier assignment. Return whether it awaits replacement: until then it
    /// takes no role. The caller queues a log change for the partition.
    pub(super) fn discard_if_outdated(&self, partition: &Rc<Partition<E>>, image: &PartitionImage) -> bool {
        if self.log_changes.is_replaced(partition.key()) {
            return true;
        }
        self.distrust_after_unclean_election(partition, image);
        let was_spared = self.log_changes.spared.borrow_mut().remove(&partition.key());
        let log = &partition.log;
        if image.moves.is_none() || log.offline().is_some() {
            return false;
        }
        let compacts = self
            .image()
            .topic_by_id(partition.topic_id)
            .is_some_and(|it| self.topic_config(it).cleanup_compact);
        let local = LocalLog {
            node: self.node,
            directory: log.log_dir().directory_id(),
            end: log.log_end_offset(),
            view: log.view(),
            latest_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
            is_compacted: compacts || log.has_gaps(),
        };
        let is_outdated = partition.look_at_replica(|replica| {
            let applied = Some(replica.record()).filter(|record| !was_spared && !record.replicas.is_empty());
            may_be_outdated(local, applied, &image.record())
        });
        if is_outdated && image.leader == PartitionImage::NO_LEADER {
            // It may be the last copy, which an unclean election needs. It is judged again when there is a leader.
            self.log_changes.spared.borrow_mut().insert(partition.key());
            return false;
        }
        if is_outdated {
            self.log_changes.mark_replaced(partition.key());
            if partition.leads() {
                self.close(partition);
            }
        }
        is_outdated
    }
}

/// Whether a log may have missed a removal. `applied` is the last record that its replica took in this process.
fn may_be_outdated(log: LocalLog, applied: Option<&PartitionRecord>, record: &PartitionRecord) -> bool {
    let is_needed = record.isr.contains(&log.node)
        || record.elr.contains(&log.node)
        || record.durable.among.contains(&log.directory);
    if is_needed || log.end == Offset::ZERO || !record.moves.adding.contains(&log.node) {
        return false;
    }
    if let Some(applied) = applied {
        if !applied.replicas.contains_key(&log.node) {
            return true;
        }
        let changes = record.partition_epoch.0 - applied.partition_epoch.0;
        if applied.leader_epoch == record.leader_epoch || changes < READD_PARTITION_EPOCHS_MIN {
            return false;
        }
    }
    // A partial copy of an uncompacted log is a prefix of the leader's log in any case, so an interrupted move keeps its progress.
    let is_prefix = log.view == LeaderEpoch::NONE && !log.is_compacted;
    log.view.max(log.latest_epoch) < record.leader_epoch && !is_prefix
}

#[cfg(test)]
mod tests {
    use model::{PartitionEpoch, Uuid};
    use replication::ReplicaConfig;

    use super::*;

    const HERE: NodeId = NodeId(3);

    /// Replicas 1 and 2 are in sync; 3 is being added if `is_assigned`.
    fn record(leader_epoch: i32, partition_epoch: i32, is_assigned: bool) -> PartitionRecord {
        let replicas = |last: u8| (1..=last).map(|id| (NodeId(id.into()), Uuid([id; 16]))).collect();
        let mut record = PartitionRecord::new(replicas(2), NodeId(1), ReplicaConfig::default());
        if is_assigned {
            record.reassign(&replicas(3));
        }
        let (leader_epoch, partition_epoch) = (LeaderEpoch(leader_epoch), PartitionEpoch(partition_epoch));
        PartitionRecord { leader_epoch, partition_epoch, ..record }
    }

    fn log(view: i32, latest_epoch: i32, is_compacted: bool) -> LocalLog {
        let (view, latest_epoch) = (LeaderEpoch(view), LeaderEpoch(latest_epoch));
        LocalLog { node: HERE, directory: Uuid([3; 16]), end: Offset(7), view, latest_epoch, is_compacted }
    }

    #[test]
    fn a_log_is_discarded_unless_it_provably_missed_nothing() {
        let now = record(5, 20, true);
        for (case, log, applied, is_outdated) in [
            ("restart, in sync before the removal", log(4, 4, false), None, true),
            ("restart, caught up in this epoch", log(5, 2, true), None, false),
            ("restart, partial copy", log(-1, 2, false), None, false),
            ("restart, partial copy of a compacted log", log(-1, 2, true), None, true),
            ("empty log", LocalLog { end: Offset::ZERO, ..log(4, -1, true) }, None, false),
            ("removal seen", log(-1, 2, false), Some(record(5, 19, false)), true),
            ("removal hidden in a snapshot", log(4, 4, true), Some(record(4, 17, true)), true),
            ("election during the move", log(4, 4, true), Some(record(4, 18, true)), false),
            ("ISR changes during the move", log(-1, 2, true), Some(record(5, 10, true)), false),
        ] {
            assert_eq!(may_be_outdated(log, applied.as_ref(), &now), is_outdated, "{case}");
        }
    }

    #[test]
    fn a_log_that_may_hold_acknowledged_records_is_kept() {
        let changes: [fn(&mut PartitionRecord) -> bool; 4] = [
            |record| record.isr.insert(HERE),
            |record| record.elr.insert(HERE),
            |record| record.durable.among.insert(Uuid([3; 16])),
            |record| record.moves.adding.remove(&HERE),
        ];
        for change in changes {
            let mut now = record(5, 20, true);
            assert!(change(&mut now));
            assert!(!may_be_outdated(log(4, 4, true), None, &now), "{now:?}");
        }
    }
}
