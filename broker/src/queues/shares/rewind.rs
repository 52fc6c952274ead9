//! Moves a share group back after an unclean election, so that it does not skip the new records at offsets that it had finished.

use std::rc::Rc;

use model::Offset;
use replication::link::{ShareState, ShareWrite};
use runtime::Effects;

use crate::coordination::shares::{SharePartition, StoreMark};
use crate::queues::losses;
use crate::queues::sharer::send_write;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// Shorten the coordinator's state to the records that survived, if it was last written before the election. `None` if that has to be repeated.
///
/// The coordinator does not return the leader epoch of that write, but refuses a lower one. So this writes in the epoch before the election,
/// which also leaves the state recognizable if the broker fails halfway. `first` is the state of a group that is new to the partition.
pub(in crate::queues) async fn rewind_coordinator<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (group_id, partition): (&str, &Partition<E>),
    shared: &SharePartition,
    first: &ShareState,
) -> Option<()> {
    let before_loss = losses::epoch_before_loss(partition).filter(|_| shard.image().supports_bridges());
    let Some(leader_epoch) = before_loss else { return Some(()) };
    let write = |sequence, state| {
        let (group_id, key, holder) = (group_id.to_owned(), partition.key(), !shared.holder);
        ShareWrite { group_id, key, leader_epoch, holder, sequence, state }
    };
    // A refusal means that a leader has written since the election.
    let Ok(stored) = send_write(shard, write(0, first.clone())).await? else { return Some(()) };
    let end = losses::end_of_epoch(partition, leader_epoch);
    let Some(state) = shortened(&stored, end) else { return Some(()) };
    if losses::is_hidden(partition, end) {
        return None;
    }
    send_write(shard, write(1, state)).await?.ok()?;
    losses::report(
        shard,
        &partition.name,
        &format_args!("share group {group_id:?} continues at offset {end} or earlier"),
    );
    Some(())
}

/// The state without the offsets from `end` on, if it has any. A start offset that a group has just got, or that an operator has set, stays.
fn shortened(state: &ShareState, end: Offset) -> Option<ShareState> {
    let (mark, window) = StoreMark::split(&state.deliveries);
    let kept = usize::try_from(end.0.saturating_sub(state.start.0)).unwrap_or(0);
    if mark == Some(StoreMark::NEW) || (state.start <= end && window.len() <= kept) {
        return None;
    }
    let window = window.get(..kept).unwrap_or_default();
    let deliveries =
        mark.map_or_else(|| window.to_owned(), |mark| StoreMark { finished: 0, ..mark }.join(window));
    Some(ShareState { start: state.start.min(end), deliveries })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_offsets_that_were_lost_are_forgotten() {
        let state = |(start, deliveries): (i64, &str)| ShareState {
            start: Offset(start),
            deliveries: deliveries.into(),
        };
        for (stored, expected) in [
            ((3, "12"), None),
            ((5, ""), None),
            ((3, "1234"), Some((3, "12"))),
            ((9, "1"), Some((5, ""))),
            ((9, "a+4:"), Some((5, "a+0:"))),
            ((9, "0+0:"), None),
        ] {
            assert_eq!(shortened(&state(stored), Offset(5)), expected.map(state), "{stored:?}");
        }
    }
}
