//! What happens to logs beside appends and reads: sealing, checkpoints, retention, compaction, removal of files, cuts at
//! their end.

pub(crate) mod clean;
mod clean_pieces;
pub(crate) mod closing;
mod log_start;
pub(crate) mod maintenance;
pub(crate) mod offload;
mod pins;
pub(crate) mod producer_expiry;
mod release;
pub(crate) mod removal;
pub(crate) mod replace;
pub(crate) mod retention;
pub(crate) mod space;
mod sweep;
mod trim;
pub(crate) mod truncate;
pub(crate) mod unused_reads;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use runtime::{Clock, Effects, yield_now};

use crate::shard::StorageShard;
use crate::{Log, LogManagerOptions};

/// Logs that are looked at between two yields: there may be very many.
const VISITED_AT_ONCE: usize = 256;

/// Do `work` to all logs of the shard, one after the other, every `pause_ms` until it closes. Another pause counts at once.
async fn every<E: Effects>(
    shard: Rc<StorageShard<E>>,
    pause_ms: impl Fn(&LogManagerOptions) -> u64,
    work: impl AsyncFn(&Rc<Log<E>>),
) {
    every_pass(shard, pause_ms, async |_, logs| visit(logs, &work).await).await;
}

/// As [`every`], for work that takes all logs at once.
async fn every_pass<E: Effects>(
    shard: Rc<StorageShard<E>>,
    pause_ms: impl Fn(&LogManagerOptions) -> u64,
    work: impl AsyncFn(&StorageShard<E>, &[Rc<Log<E>>]),
) {
    // Keeps only a weak hold while it sleeps: the pause may be longer than the shard lives.
    let (clock, changed) = (shard.effects.clock().clone(), Rc::clone(&shard.options_changed));
    let weak = Rc::downgrade(&shard);
    drop(shard);
    let mut ended = clock.now();
    loop {
        let Some(shard) = weak.upgrade().filter(|shard| !shard.closing.get()) else { return };
        let due = ended + Duration::from_millis(pause_ms(&shard.options()).max(1));
        if clock.now() < due {
            drop(shard);
            select(pin!(clock.sleep_until(due)), pin!(changed.notified())).await;
            continue;
        }
        let logs: Vec<Rc<Log<E>>> = shard.logs.borrow().values().cloned().collect();
        work(&shard, &logs).await;
        ended = clock.now();
    }
}

/// Do `work` to each item in turn, and let other tasks run in between.
async fn visit<T>(items: &[T], mut work: impl AsyncFnMut(&T)) {
    for some in items.chunks(VISITED_AT_ONCE) {
        for item in some {
            work(item).await;
        }
        yield_now().await;
    }
}
