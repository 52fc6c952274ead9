//! Direct delivery: a group that has caught up gets new records without waiting for a commit of their locks.
//!
//! The store knows no record from the cursor on, so it cannot give one to another member. If the leader fails before the store has the
//! locks, the effect is that of any leader change: the records are delivered again, and the attempt does not count.
//!
//! A replaced leader must not deliver a record whose acknowledgement its successor confirmed before the fetch arrived. See [`Owner::current_at`].

use std::pin::pin;
use std::time::Duration;

use queue_types::{ShareOp, ShareRecords, ShareRun};
use runtime::{Clock, Effects, Monotonic};
use storage::ReadLimits;

use super::delivery::{Taken, Wanted};
use super::owner::Owner;
use super::runs::{feed_of, needs_records, parsed, split_batches, truncate};
use super::selection::Selection;
use super::{signed, unsigned};
use crate::replicas::Partition;
use crate::shard::memory::Patience;

const READ_BYTES_MAX: usize = 2 << 20;
/// How long the locks wait for another operation to share a commit with. That is usually their acknowledgement.
const LINGER: Duration = Duration::from_millis(10);

impl<E: Effects> Owner<E> {
    /// The number of new offsets, if a fetch that arrived at this time can expect to get them directly.
    pub(crate) fn direct_count(&self, partition: &Partition<E>, arrived: Monotonic) -> Option<usize> {
        let cursor = self.ledger.borrow().cursor;
        if cursor >= unsigned(partition.log.log_end_offset()) {
            self.current_at.set(self.now());
        }
        let count = self.readable_end(partition).saturating_sub(cursor);
        let is_current_soon = self.current_at.get() >= arrived || self.last_unanswered() >= Some(arrived);
        count.try_into().ok().filter(|count| *count > 0 && is_current_soon && self.may_skip_store())
    }

    /// Whether the next records to deliver are those at the cursor, with nothing for the store to decide.
    fn may_skip_store(&self) -> bool {
        let options = self.options.borrow();
        !options.has_headers
            && options.settings.delivery_limit > 1
            && !self.shared.is_fenced.get()
            && self.ledger.borrow().is_drained()
    }

    /// Read and lock the records at the cursor. After `None` the store has to be asked, which also handles errors and short memory.
    ///
    /// It first waits for the fetch's acknowledgements, as the response must anyway, and so includes the records that arrive meanwhile.
    pub(crate) async fn take_directly(
        &self,
        wanted: Wanted,
        min_one: bool,
        (arrived, deadline): (Monotonic, Monotonic),
    ) -> Option<Taken> {
        while self.current_at.get() < arrived {
            self.last_unanswered()?;
            self.shard.effects.clock().finish_by(deadline, pin!(self.changed.notified())).await?;
        }
        let _turn = self.feeding.acquire(1).await;
        let partition = self.partition()?;
        self.trim(&partition);
        let (from, end) = (self.ledger.borrow().cursor, self.readable_end(&partition));
        if from >= end || wanted.records == 0 || wanted.bytes == 0 {
            return None;
        }
        let limits = ReadLimits { max_bytes: wanted.bytes.min(READ_BYTES_MAX), min_one, up_to: signed(end) };
        let committed_only = self.options.borrow().committed_only;
        let (pieces, aborted) =
            self.read_log(&partition, (from, limits), committed_only, Patience::None).await.ok()?;
        let batches = split_batches(&pieces);
        if !self.may_skip_store()
            || self.ledger.borrow().cursor != from
            || parsed(&batches).any(|batch| needs_records(&batch, false))
        {
            return None;
        }
        let mut feed = feed_of(&batches, from, &aborted, None);
        truncate(&mut feed, (wanted.records as u64, wanted.whole_batches), self.ledger.borrow().free_locks());
        if feed.runs.is_empty() {
            return None;
        }
        let records = |run: &ShareRun| ShareRecords {
            offsets: run.first..run.first + u64::from(run.count),
            deliveries: 1,
            bytes: run.bytes,
        };
        let (locked, mut selection) = (Vec::from_iter(feed.runs.iter().map(records)), Selection::default());
        selection.add(&pieces, &locked, &aborted, (usize::MAX, true));
        self.forget_timed_out(wanted.member, &locked);
        self.defer(ShareOp::FeedLocked { member: wanted.member.0, feed });
        Some(Taken { acquired: selection.divide(&locked, &[]).0, parts: selection.parts, is_starved: false })
    }

    /// Send the locks that no other operation has taken along.
    pub(super) async fn send_lingering(&self) {
        loop {
            match self.deferred_since().map(|since| since + LINGER) {
                None => self.has_deferred.notified().await,
                Some(due) if due <= self.now() => self.send_deferred(),
                Some(due) => self.shard.effects.clock().sleep(due.since(self.now())).await,
            }
        }
    }
}
