//! Whether a follower copies records while its disk has less free space than `millrace.disk.reserve.bytes`.
//!
//! | The partition | The follower copies while this much of the reserve is free |
//! |---|---|
//! | has `min.insync.replicas` without it | All. Below that, it leaves the ISR. |
//! | needs it, and is a user's | Seven eighths, so that records in flight and transaction markers commit. |
//! | needs it, and is internal | A sixteenth, or 64 MiB if that is less, because draining a queue takes replicated writes. |

use runtime::Effects;

use crate::metadata::{is_internal, is_queue_topic};
use crate::mutant::{Mutant, planted};
use crate::replicas::Partition;

/// Left for the metadata log, however small the reserve is.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Enough for the metadata log, however large the reserve is.
const FREE_BYTES_AMPLE: u64 = 64 << 20;

/// Whether this replica's disk can take the leader's records.
#[inline]
pub(super) fn has_space<E: Effects>(partition: &Partition<E>) -> bool {
    let Some(left) = partition.log.reserve_left() else { return true };
    if planted(Mutant::ReplicatesIntoReserve) {
        return true;
    }
    let is_needed = partition.look_at_replica(|replica| {
        let others = replica.record().isr.iter().filter(|node| **node != replica.node());
        others.count() < replica.config().min_insync_replicas()
    });
    let topic = &partition.name.topic;
    is_needed && may_use_reserve(left, is_internal(topic) || is_queue_topic(topic, partition.topic_id))
}

fn may_use_reserve((free, reserve): (u64, u64), is_internal: bool) -> bool {
    let floor = if is_internal { (reserve / 16).min(FREE_BYTES_AMPLE) } else { reserve - reserve / 8 };
    free > floor.max(FREE_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_internal_topics_use_most_of_the_reserve() {
        for (free_mib, reserve_mib, by_users, by_internal) in [
            (57, 64, true, true),
            (56, 64, false, true),
            (5, 64, false, true),
            (4, 64, false, false),
            (65, 1 << 30, false, true),
            (1, 0, false, false),
        ] {
            let may = |is_internal| may_use_reserve((free_mib << 20, reserve_mib << 20), is_internal);
            assert_eq!((may(false), may(true)), (by_users, by_internal), "{free_mib} of {reserve_mib} MiB");
        }
    }
}
