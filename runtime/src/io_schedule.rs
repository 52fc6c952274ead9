//! Decides when a device may begin I/O that no acknowledgement waits for (docs/internals/adr/0010-io-scheduler.md). Pure: requests, completions
//! and time go in, grants come out.
//!
//! A device serves requests roughly in order of arrival, so a commit waits for whatever is ahead of it. Commits are never queued here. While
//! there are any, the other classes share a small window of work in flight, by weighted fair queueing.
//!
//! Invariants: a class with waiting requests and nothing in flight gets a grant within [`WAIT_MAX`]; requests of one class are granted in order;
//! without commits nothing waits.

use std::collections::VecDeque;
use std::time::Duration;

use crate::buffer::PAGE_SIZE;
use crate::time::Monotonic;

/// What an operation is for. Writes and syncs without a class are commits, which go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoClass {
    /// A consumer's read near the end of a log.
    TailRead,
    /// A read for a follower near the end of a log.
    Replication,
    /// A read of older data for a follower, or for a move between directories.
    CatchUp,
    /// A consumer's read of older data, and any large read without a class.
    ColdRead,
    /// Indexes, snapshots and other files that shorten the next start.
    Checkpoint,
    /// Reads and writes of the log cleaner.
    Compaction,
    /// Freeing the blocks of deleted files.
    Deletion,
    /// Reads of the scrubber.
    Scrub,
}

const CLASSES: usize = 8;

impl IoClass {
    /// Its share of the window, relative to the other classes that have work.
    const fn weight(self) -> u64 {
        match self {
            Self::TailRead | Self::Replication => 16,
            Self::CatchUp | Self::Checkpoint => 4,
            Self::ColdRead => 2,
            Self::Compaction | Self::Deletion | Self::Scrub => 1,
        }
    }

    /// Whether it moves enough data to use up a rate-limited device, and can wait.
    pub(crate) const fn has_budget(self) -> bool {
        matches!(self, Self::CatchUp | Self::ColdRead | Self::Compaction | Self::Scrub)
    }

    /// Whether it may begin while a commit is in flight, instead of when one ends.
    const fn is_urgent(self) -> bool {
        matches!(self, Self::TailRead | Self::Replication)
    }
}

/// The smallest window, and the size into which large operations are split while commits are small.
pub(crate) const PIECE_BYTES: u64 = 128 << 10;

/// What an operation counts as at least. Reads up to this size are not worth scheduling.
pub(crate) const OPERATION_BYTES: u64 = 32 << 10;

/// How long a class waits at most while it has nothing in flight.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(20);

const WINDOW_BYTES_MAX: u64 = 32 * PIECE_BYTES;

/// One in so many reads tries whether the device can serve two at a time. On a device that cannot, this delays about 0.4 % of the commits.
const PROBE_EVERY: u64 = 512;

/// The first try comes after so many reads that had the device to themselves.
const FIRST_PROBE: u64 = 16;

/// How often the window starts again at its smallest, to measure a read that has the device to itself.
const REMEASURE: Duration = Duration::from_secs(2);

/// What the device is doing for acknowledgements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commits {
    /// There have been none lately.
    Idle,
    /// Recent ones had this many bytes in flight together.
    Recent {
        bytes: u64,
        /// None is in flight, or one has just ended.
        is_gap: bool,
    },
}

impl Commits {
    /// The most bytes of one operation. Large commits take long themselves, so others may be as large; that keeps their share of a saturated device.
    pub(crate) const fn piece_bytes(self) -> u64 {
        match self {
            Self::Idle => u64::MAX,
            Self::Recent { bytes, .. } if bytes > PIECE_BYTES => bytes - bytes % PAGE_SIZE as u64,
            Self::Recent { .. } => PIECE_BYTES,
        }
    }
}

/// An operation that wants the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) id: u64,
    pub(crate) class: IoClass,
    pub(crate) bytes: u64,
    pub(crate) is_read: bool,
}

/// The permission for one operation; it goes back to [`Schedule::finish`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) request: Request,
    at: Monotonic,
    is_alone: bool,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Request>,
    /// Bytes granted, divided by the weight.
    served: u64,
    in_flight_bytes: u64,
    /// Since when its first request has been first.
    since: Monotonic,
}

/// The queues of one device.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    queues: [Queue; CLASSES],
    /// `served` of the last grant. A class that was idle goes on from here, so it cannot save up.
    served: u64,
    in_flight_bytes: u64,
    window: Window,
    /// The budget of the classes that have one, and until when it is spent.
    pub(crate) bytes_per_s: Option<u64>,
    spent_until: Monotonic,
}

impl Schedule {
    pub(crate) fn enqueue(&mut self, request: Request, now: Monotonic) {
        let queue = &mut self.queues[request.class as usize];
        if queue.waiting.is_empty() {
            queue.since = now;
            if !planted(Bug::SavesUp) {
                queue.served = queue.served.max(self.served);
            }
        }
        queue.waiting.push_back(request);
    }

    /// Withdraw a request that has not been granted.
    pub(crate) fn cancel(&mut self, request: Request) {
        self.queues[request.class as usize].waiting.retain(|other| other.id != request.id);
    }

    /// The next operation that may begin. Call this until it returns `None`: after each other call, when a commit ends, and at least every
    /// [`WAIT_MAX`] while anything waits.
    pub(crate) fn grant(&mut self, commits: Commits, now: Monotonic) -> Option<Grant> {
        let window = self.window.bytes().max(commits.piece_bytes());
        let fits = self.in_flight_bytes < window || planted(Bug::IgnoresWindow);
        // These may wait long for a helper thread or the file system, without using the device.
        let slow_bytes =
            [IoClass::Checkpoint, IoClass::Deletion].map(|class| self.queues[class as usize].in_flight_bytes);
        let urgent_fits = fits || self.in_flight_bytes - slow_bytes.iter().sum::<u64>() < window;
        let is_gap = !matches!(commits, Commits::Recent { is_gap: false, .. }) || self.window.is_open();
        // The budget is spent ahead of time, up to the next call that is certain to come.
        let is_spent =
            commits != Commits::Idle && self.spent_until > now + WAIT_MAX / 2 && !planted(Bug::IgnoresBudget);
        let may_begin = |queue: &&mut Queue| {
            let is_starved =
                queue.in_flight_bytes == 0 && now.since(queue.since) >= WAIT_MAX && !planted(Bug::Starves);
            queue.waiting.front().is_some_and(|first| {
                let is_affordable = !(is_spent && first.class.has_budget());
                is_starved
                    || if first.class.is_urgent() { urgent_fits } else { fits && is_gap && is_affordable }
            })
        };
        let queue = self.queues.iter_mut().filter(may_begin).min_by_key(|queue| queue.served)?;
        let request = queue.waiting.pop_front()?;
        let (cost, is_alone) = (cost(request), self.in_flight_bytes == 0);
        self.served = self.served.max(queue.served);
        queue.served += cost / if planted(Bug::IgnoresWeights) { 1 } else { request.class.weight() };
        (queue.in_flight_bytes, queue.since) = (queue.in_flight_bytes + cost, now);
        self.in_flight_bytes += cost;
        if let Some(rate) = self.bytes_per_s.filter(|_| request.class.has_budget()) {
            let time = Duration::from_micros(cost.saturating_mul(1_000_000) / rate.max(1));
            self.spent_until = self.spent_until.clamp(now, now + WAIT_MAX) + time.min(5 * WAIT_MAX);
        }
        Some(Grant { request, at: now, is_alone })
    }

    pub(crate) fn finish(&mut self, grant: &Grant, now: Monotonic) {
        self.queues[grant.request.class as usize].in_flight_bytes -= cost(grant.request);
        self.in_flight_bytes -= cost(grant.request);
        if grant.request.is_read && grant.request.bytes == PIECE_BYTES {
            self.window.note_read(now.since(grant.at), grant.is_alone, now);
        }
    }
}

fn cost(request: Request) -> u64 {
    request.bytes.max(OPERATION_BYTES)
}

/// How much may be in flight. It grows while reads that overlap take little longer than one alone: the device then serves them in
/// parallel, and would serve a commit beside them too.
#[derive(Debug, Default)]
struct Window {
    /// Beyond [`PIECE_BYTES`].
    extra_bytes: u64,
    /// The average time of a read that had the device to itself.
    alone: Duration,
    remeasure_at: Monotonic,
}

impl Window {
    /// In whole pieces.
    const fn bytes(&self) -> u64 {
        PIECE_BYTES + self.extra_bytes - self.extra_bytes % PIECE_BYTES
    }

    /// Whether overlapping reads have been shown not to delay each other.
    const fn is_open(&self) -> bool {
        self.extra_bytes >= 2 * PIECE_BYTES
    }

    fn note_read(&mut self, took: Duration, was_alone: bool, now: Monotonic) {
        if now >= self.remeasure_at {
            self.extra_bytes = PIECE_BYTES - FIRST_PROBE * (PIECE_BYTES / PROBE_EVERY);
            self.remeasure_at = now + REMEASURE;
        }
        if was_alone {
            // One slow read must not make the overlapping ones look fast.
            self.alone =
                if self.alone.is_zero() { took } else { (self.alone * 7 + took.min(self.alone * 2)) / 8 };
            if self.extra_bytes < PIECE_BYTES && !planted(Bug::NeverGrows) {
                self.extra_bytes += PIECE_BYTES / PROBE_EVERY;
            }
        } else if took <= self.alone + self.alone / 4 || planted(Bug::NeverShrinks) {
            if self.extra_bytes >= PIECE_BYTES {
                self.extra_bytes = (self.extra_bytes + PIECE_BYTES / 8).min(WINDOW_BYTES_MAX - PIECE_BYTES);
            }
        } else {
            self.extra_bytes = self.extra_bytes.saturating_sub(PIECE_BYTES);
        }
    }
}

/// Bugs that the simulation plants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    IgnoresBudget,
    IgnoresWindow,
    IgnoresWeights,
    SavesUp,
    Starves,
    NeverGrows,
    NeverShrinks,
}

#[cfg(not(test))]
const fn planted(_: Bug) -> bool {
    false
}

#[cfg(test)]
use tests::planted;

#[cfg(test)]
#[path = "io_schedule_test.rs"]
mod tests;
