//! Writes the journal's data to the segments, at the pace at which new data arrives. A burst of such writes would use up a rate-limited
//! device's budget, and acknowledgements would wait for the next period.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use model::Offset;
use runtime::Effects;

use super::sequencer::{Turn, WHOLE};
use crate::commit::commit_loop::start_flush;
use crate::device::Device;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::segment::tail::to_u64;
use crate::shard::StorageShard;

/// Segments that a shard writes at the same time to empty a half.
const FLUSHES_MAX: usize = 16;

/// A write into new blocks also commits the file system's journal. So there are about this many rounds of writes a second, each of which shares a commit.
const ROUNDS_PER_S: u64 = 100;

/// A half is emptied in at least so many rounds.
const ROUNDS_MIN: u64 = 16;

/// The older half is to be free so long before the newer one is full, which covers a period of Linux's I/O throttle.
const RESERVE_MS: u64 = 100;

/// The bounds on that reserve, as a share of a half. The larger it is, the more the segments' writes exceed the rate of appends until then.
const RESERVE_PERCENT: [u64; 2] = [5, 20];

/// The bounds on the unflushed bytes at which a segment is written.
const FLUSH_BYTES: [u64; 2] = [128 << 10, 512 << 10];

/// A journal is too small if a half has at least so many logs, and emptying it takes at least so many writes a second or saturates the device.
const CROWDED_LOGS: u64 = 64;
const CROWDED_WRITES_PER_S: u64 = 200;

/// The bytes that a journal's shards have written to segments ahead of the pace.
#[derive(Debug, Default)]
pub(super) struct FlushDebt(AtomicU64);

impl FlushDebt {
    pub(super) fn note_journaled(&self, bytes: u64) {
        // Flushes may run a quarter faster than appends, so they catch up.
        let repay = |debt: u64| (debt > 0).then(|| debt.saturating_sub(bytes + bytes / 4));
        let _had_none = self.0.try_update(Relaxed, Relaxed, repay);
    }

    pub(super) fn note_flush(&self, bytes: u64) {
        self.0.fetch_add(bytes, Relaxed);
        self.0.fetch_min(4 * FLUSH_BYTES[1], Relaxed);
    }

    /// Whether a segment that lacks so many bytes is to be written now.
    pub(super) fn is_due(&self, unflushed: u64, appended_per_s: u64) -> bool {
        let wanted = (appended_per_s / ROUNDS_PER_S).clamp(FLUSH_BYTES[0], FLUSH_BYTES[1]);
        unflushed >= 3 * wanted || (unflushed >= wanted && self.0.load(Relaxed) == 0)
    }
}

/// The logs of one shard that the older half of a journal is kept for.
pub(super) struct Emptying<E: Effects> {
    /// Numbered through all journals of the shard.
    pub(super) half: usize,
    /// Each with the end of its data in that half.
    logs: VecDeque<(Weak<Log<E>>, Offset)>,
    count: u64,
    round: u64,
    turn: Turn,
    /// The logs that should have been started by now.
    due: u64,
    /// Each write in flight has a clone.
    token: Rc<()>,
}

impl<E: Effects> Emptying<E> {
    pub(super) fn new(shard: &StorageShard<E>, half: usize, turn: Turn) -> Self {
        let logs = shard.logs.borrow();
        let users = logs.values().filter(|log| log.commit.half() == Some(half));
        let logs: VecDeque<_> = users.map(|log| (Rc::downgrade(log), log.durable_end())).collect();
        let (count, rounds) = (to_u64(logs.len()), times(turn.lasted, ROUNDS_PER_S).max(ROUNDS_MIN));
        let round = (count * to_u64(turn.holders)).div_ceil(rounds).min(count).clamp(1, to_u64(FLUSHES_MAX));
        Self { half, logs, count, round, turn, due: 0, token: Rc::new(()) }
    }

    /// Whether a larger journal would save many writes, if the other shards have as many logs.
    pub(super) fn is_crowded(&self, device: &Device) -> bool {
        let logs = self.count * to_u64(self.turn.holders);
        logs >= CROWDED_LOGS
            && (logs >= times(self.turn.lasted, CROWDED_WRITES_PER_S) || device.is_saturated())
    }

    /// Whether it has several times the logs that make a journal crowded.
    pub(super) fn is_overcrowded(&self) -> bool {
        self.count * to_u64(self.turn.holders) >= 4 * CROWDED_LOGS
    }

    /// Note how full the newer half is.
    pub(super) fn note_filled(&mut self, filled: u64) {
        let reserve = 100 * RESERVE_MS / times(self.turn.lasted, 1_000).max(1);
        let deadline_percent = 100 - reserve.clamp(RESERVE_PERCENT[0], RESERVE_PERCENT[1]);
        let rounds = self.count.div_ceil(self.round) * filled * 100 / deadline_percent;
        self.due = self.due.max((rounds + WHOLE - self.turn.phase) / WHOLE * self.round);
    }

    /// Start the writes that are due.
    pub(super) fn proceed(&mut self, shard: &Rc<StorageShard<E>>) {
        while Rc::strong_count(&self.token) <= FLUSHES_MAX && self.count - to_u64(self.logs.len()) < self.due
        {
            let Some((log, end)) = self.logs.pop_front() else { return };
            if let Some(log) = log.upgrade().filter(|log| log.commit.half() == Some(self.half)) {
                shard.spawn(write_out(log, end, self.half, Rc::clone(&self.token)));
            }
        }
    }
}

/// How often something happens in `time` at this rate.
fn times(time: Duration, per_s: u64) -> u64 {
    u64::try_from(time.as_millis() * u128::from(per_s) / 1_000).unwrap_or(u64::MAX)
}

async fn write_out<E: Effects>(log: Rc<Log<E>>, end: Offset, half: usize, token: Rc<()>) {
    // If that fails, the log or the directory has failed and has said so.
    let is_written =
        planted(Mutant::FreesHalfEarly) || log.written_to(end.min(log.durable_end())).await.is_ok();
    let journal = &log.shard.journal;
    let mut emptying = journal.seats[half / 2].emptying.borrow_mut();
    // Once this emptying has ended, the half may have new entries of the log.
    let Some(emptying) = emptying.as_mut().filter(|it| Rc::ptr_eq(&it.token, &token)) else { return };
    // If the log still holds the half for newer entries, it holds theirs instead.
    if is_written && log.commit.move_half(half, half ^ 1) {
        journal.users[half ^ 1].update(|users| users + 1);
        journal.drop_user(half);
    }
    drop(token);
    emptying.proceed(&log.shard);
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
