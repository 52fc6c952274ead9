//! Frees a half of the journal by writing its data to the segments.

use std::rc::Rc;
use std::time::Duration;

use runtime::Effects;
use runtime::sync::Semaphore;

use super::{Journal, Phase};
use crate::commit::commit_loop::start_flush;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::shard::StorageShard;

/// Segments that are written at the same time to empty a half.
const FLUSHES_MAX: usize = 8;

/// A half is emptied in one round of writes for each part of this size. Entries wait behind each round, so small rounds keep them fast.
const FLUSH_ROUND_BYTES: u64 = 1 << 20;

/// A half that has filled slowly is emptied in more rounds: one for each such period that it has lasted.
const FLUSH_ROUND_PERIOD: Duration = Duration::from_millis(10);

/// In how many rounds of writes a half is emptied.
pub(super) fn flush_rounds(half_bytes: u64, lasted: Duration) -> usize {
    let rounds =
        u128::from(half_bytes / FLUSH_ROUND_BYTES).max(lasted.as_nanos() / FLUSH_ROUND_PERIOD.as_nanos());
    usize::try_from(rounds).unwrap_or(usize::MAX).max(1)
}

/// Have the segments of all logs written that a half is kept for, while `generation` fills the other one.
pub(super) async fn empty_half<E: Effects>(
    shard: Rc<StorageShard<E>>,
    half: usize,
    generation: u64,
    rounds: usize,
) {
    let logs: Vec<Rc<Log<E>>> = {
        let logs = shard.logs.borrow();
        logs.values().filter(|log| log.commit.half() == Some(half)).cloned().collect()
    };
    let slots = Semaphore::new(logs.len().div_ceil(rounds).clamp(1, FLUSHES_MAX));
    for log in logs {
        let slot = slots.acquire(1).await;
        if log.commit.half() != Some(half) {
            continue;
        }
        shard.spawn(async move {
            // If that fails, the log or the directory has failed and has said so.
            if planted(Mutant::FreesHalfEarly) || log.written_to(log.durable_end()).await.is_ok() {
                log.shard.journal.move_claim(&log, half, generation);
            }
            drop(slot);
        });
    }
}

/// Have the segments written of all logs that the journal is kept for: only then does their memory become free.
pub(crate) fn empty<E: Effects>(shard: &StorageShard<E>) {
    if shard.journal.users.iter().all(|users| users.get() == 0) {
        return;
    }
    for log in shard.logs.borrow().values().filter(|log| log.commit.half().is_some()) {
        start_flush(log);
    }
}

impl<E: Effects> Journal<E> {
    /// The log's segment now has its data from `half`. If the log still holds that half for newer entries, hold theirs instead.
    fn move_claim(&self, log: &Log<E>, half: usize, generation: u64) {
        // In a later generation, `half` may have new entries of the log.
        let is_current =
            matches!(&*self.phase.borrow(), Phase::Ready(area) if area.next.generation == generation);
        if is_current && log.commit.move_half(half, 1 - half) {
            self.users[half].update(|users| users - 1);
            self.users[1 - half].update(|users| users + 1);
        }
    }
}
