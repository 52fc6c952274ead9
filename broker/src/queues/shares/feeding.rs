//! Tells the store which offsets have records: a little ahead of the fetches, or up to the log end where headers apply.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use queue_types::ShareOp;
use runtime::sync::Semaphore;
use runtime::{Clock, Effects, yield_now};
use storage::{ReadError, ReadLimits};

use super::owner::Owner;
use super::recent::Read;
use super::runs::{feed_of, is_cheap, needs_records, parsed, split_batches};
use super::{partition_key, signed, unsigned};
use crate::queues::acquire::RETRY_PAUSE;
use crate::queues::wall_clock;
use crate::replicas::{FetchWait, Partition};
use crate::shard::memory::Patience;

const READ_BYTES: usize = 256 << 10;
/// The most reads for one fetch, and the most unanswered feeds.
const FEEDS_MAX: usize = 8;
/// The longest that a read is kept for takes.
const KEPT_FOR: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why feeding has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fed {
    /// The store has all records, or enough.
    Enough,
    /// There is more, after the store's next answer, which wakes the waiting fetches.
    Partly,
    /// Memory is short, or the store has refused a feed.
    Paused,
}

/// Limits the memory for decompression on a shard.
struct Decoders(Semaphore);

impl<E: Effects> Owner<E> {
    pub(super) fn readable_end(&self, partition: &Partition<E>) -> u64 {
        let committed_only = self.options.borrow().committed_only;
        unsigned(if committed_only { partition.last_stable_offset() } else { partition.high_watermark() })
    }

    /// Report a new log start offset.
    pub(super) fn trim(&self, partition: &Partition<E>) {
        let start = unsigned(partition.log_start());
        if start > self.ledger.borrow().trimmed.max(self.ledger.borrow().status.start) {
            self.post(ShareOp::Trim(start));
        }
    }

    /// Stop holding fetches back for the priorities of the backlog.
    fn end_backlog(&self) {
        if self.backlog_end.take() > 0 {
            self.shared.waiters.wake();
        }
    }

    /// Feed until `wanted` records are ready. It does not wait for the store.
    pub(crate) async fn feed(
        &self,
        partition: &Partition<E>,
        wanted: usize,
        patience: Patience,
    ) -> Result<Fed, ReadError> {
        let _turn = self.feeding.acquire(1).await;
        for _ in 0..FEEDS_MAX {
            // The next owner would take a cursor beyond the records of this leader epoch for a loss.
            if partition.leader_epoch() != self.shared.leader_epoch {
                return Ok(Fed::Paused);
            }
            self.trim(partition);
            let end = self.readable_end(partition);
            let from = {
                let ledger = self.ledger.borrow();
                let has_enough = ledger.ready() >= ledger.max_locks.min(wanted as u64);
                if ledger.cursor >= end || (has_enough && !self.options.borrow().has_headers) {
                    return Ok(Fed::Enough);
                } else if ledger.feeds_in_flight >= FEEDS_MAX {
                    break;
                }
                ledger.cursor
            };
            let is_paused = self.now() < self.feeds_from.get() || self.shared.is_fenced.get();
            if is_paused || !Box::pin(self.feed_once(partition, (from, end), patience)).await? {
                return Ok(Fed::Paused);
            }
        }
        self.is_catching_up.set(true);
        Ok(Fed::Partly)
    }

    /// Returns whether it has fed anything.
    async fn feed_once(
        &self,
        partition: &Partition<E>,
        (from, end): (u64, u64),
        patience: Patience,
    ) -> Result<bool, ReadError> {
        let shard = &*self.shard;
        let (committed_only, has_headers) =
            (self.options.borrow().committed_only, self.options.borrow().has_headers);
        let max_bytes = READ_BYTES.min(shard.fetch_memory.allowance_bytes());
        let limits = ReadLimits { max_bytes, min_one: true, up_to: signed(end) };
        let (pieces, aborted) = self.read_log(partition, (from, limits), committed_only, patience).await?;
        let (batches, now) = (split_batches(&pieces), has_headers.then(|| wall_clock::now(shard)));
        // With headers, feeds run far ahead of takes. Kept reads count as fetch memory, and must leave most of it free.
        let has_memory = shard.fetch_memory.used_bytes() <= 2 * shard.fetch_memory.allowance_bytes();
        if !has_headers && has_memory && !self.shared.is_fenced.get() {
            let read = Read::new((from, committed_only), (pieces.clone(), aborted.clone()), &batches);
            self.recent.borrow_mut().keep(read);
            self.has_recent.notify_one();
        }
        let (began, describe) =
            (self.now(), move |batches: &[Bytes]| feed_of(batches, from, &aborted, now.as_ref()));
        let feed = if parsed(&batches).any(|batch| needs_records(&batch, has_headers)) {
            self.decode(batches, describe).await
        } else {
            Some(describe(&batches))
        };
        let Some(mut feed) = feed.filter(|feed| feed.to > from && self.ledger.borrow().cursor == from) else {
            return Ok(false);
        };
        let elapsed_ms = crate::config::millis(self.now().since(began));
        feed.runs.iter_mut().for_each(|run| run.delay_ms = run.delay_ms.saturating_sub(elapsed_ms));
        self.post(ShareOp::Feed(feed));
        Ok(true)
    }

    /// Free the memory of kept reads.
    pub(super) async fn drop_recent_reads(&self) {
        loop {
            self.has_recent.notified().await;
            self.shard.effects.clock().sleep(KEPT_FOR).await;
            self.recent.take();
        }
    }

    /// Run a job that visits records, on a worker thread unless it is cheap.
    pub(super) async fn decode<T: Send + 'static>(
        &self,
        batches: Vec<Bytes>,
        job: impl FnOnce(&[Bytes]) -> T + Send + 'static,
    ) -> Option<T> {
        if is_cheap(&batches) {
            return Some(job(&batches));
        }
        let decoders = self.shard.extension(|| Decoders(Semaphore::new(2)));
        let _turn = decoders.0.acquire(1).await;
        self.shard.effects.compute(move || job(&batches)).await.ok()
    }

    /// Where headers apply, feed records as they arrive, so that their timers run without a fetch.
    pub(super) async fn follow_log(&self) {
        let (key, clock) = (partition_key(&self.key), self.shard.effects.clock());
        loop {
            while !self.options.borrow().has_headers || self.ledger.borrow().feeds_in_flight >= FEEDS_MAX {
                self.changed.notified().await;
            }
            let wait = Rc::new(FetchWait::default());
            self.shard.replicas.register_fetch(key.topic, key.partition, &wait);
            let fed = match self.partition() {
                Some(partition) => self.feed(&partition, 0, Patience::Until(self.now() + RETRY_PAUSE)).await,
                None => Ok(Fed::Paused),
            };
            match fed {
                Ok(Fed::Enough) => {
                    self.end_backlog();
                    clock.finish_by(self.now() + POLL_INTERVAL, pin!(wait.woken())).await;
                }
                Ok(Fed::Partly) => yield_now().await,
                Ok(Fed::Paused) => clock.sleep(RETRY_PAUSE).await,
                // Fetches get the records before the damage, and then report it.
                Err(_) => {
                    self.end_backlog();
                    clock.sleep(POLL_INTERVAL).await;
                }
            }
        }
    }
}
