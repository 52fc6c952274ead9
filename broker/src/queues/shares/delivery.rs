//! Locks records in the store, and reads their batches for a fetch.

use queue_types::{ShareOp, ShareRecords, ShareReply, ShareTake};
use runtime::sync::oneshot;
use runtime::{Clock, Effects, Monotonic};
use storage::{AbortedTxn, ReadError, ReadLimits};

use super::owner::Owner;
use super::runs::saturated;
use super::selection::{Selection, expired, overlapping};
use super::{signed, unsigned};
use crate::coordination::shares::{Acquired, Acquirer};
use crate::partitions::brokers::PATIENCE;
use crate::partitions::read::records::{ReadRequest, read_records};
use crate::queues::acquire::{RETRY_PAUSE, in_memory};
use crate::queues::wall_clock;
use crate::replicas::Partition;
use crate::shard::memory::Patience;

const READ_BYTES_MIN: usize = 4 << 10;

/// What a fetch may still acquire.
#[derive(Clone, Copy)]
pub(crate) struct Wanted {
    pub(crate) member: Acquirer,
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    /// The last batch may exceed `records`.
    pub(crate) whole_batches: bool,
}

/// A take that the store has not answered yet.
pub(crate) struct PendingTake {
    /// How many records it asks for, and about their size.
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    member: Acquirer,
    deadline: Monotonic,
    reply: oneshot::Receiver<ShareReply>,
}

/// What a take gives its member.
#[derive(Default)]
pub(crate) struct Taken {
    /// Each part is contiguous in the log.
    pub(crate) parts: Vec<Vec<bytes::Bytes>>,
    pub(crate) acquired: Acquired,
    /// The store had records, but none could be read.
    pub(crate) is_starved: bool,
}

impl<E: Effects> Owner<E> {
    fn takeable(&self, wanted: u64) -> u64 {
        let ledger = self.ledger.borrow();
        let lacks_priorities = self.options.borrow().has_headers && ledger.cursor < self.backlog_end.get();
        if lacks_priorities { 0 } else { ledger.takeable(wanted) }
    }

    /// About how many bytes wait for a fetch. Records of unknown size count as enough for any.
    pub(crate) fn available_bytes(&self, partition: &Partition<E>) -> usize {
        let ledger = self.ledger.borrow();
        let unfed = self.readable_end(partition).saturating_sub(ledger.cursor);
        match self.takeable(u64::MAX) {
            0 => 0,
            ready => ledger.bytes_of(ready.saturating_add(unfed)).unwrap_or(usize::MAX),
        }
    }

    /// Ask for records, unless the store has none to give.
    pub(crate) fn take(&self, wanted: Wanted) -> Option<PendingTake> {
        let Wanted { member, records, bytes, whole_batches: whole_runs } = wanted;
        let max_records = Some(saturated(self.takeable(records as u64))).filter(|count| *count > 0)?;
        let max_bytes = saturated(bytes as u64);
        let take =
            ShareTake { member: member.0, max_records, max_bytes, whole_runs, isolates_last_attempt: true };
        let bytes = self.ledger.borrow().bytes_of(max_records.into()).unwrap_or(0).min(bytes);
        let (deadline, reply) = (self.now() + PATIENCE, self.send(ShareOp::Take(take)));
        Some(PendingTake { records: max_records as usize, bytes, member, deadline, reply })
    }

    /// Wait for a take and read its records. Those beyond the limit go back to the store, and their delivery does not count.
    pub(crate) async fn collect(&self, take: PendingTake, limit: (usize, bool)) -> Result<Taken, ReadError> {
        let clock = self.shard.effects.clock();
        let Some(Ok(ShareReply::Taken(taken))) = clock.finish_by(take.deadline, take.reply).await else {
            return Ok(Taken::default());
        };
        let Some(first) = taken.first().map(|it| it.offsets.start) else { return Ok(Taken::default()) };
        self.forget_timed_out(take.member, &taken);
        let mut selection = Selection::default();
        // The records may have been fed or imported under another isolation level.
        let committed_only = self.options.borrow().committed_only;
        let read = self.read(&taken, limit, committed_only, &mut selection).await;
        // A feed or a take may have been slow. Redriven records have no size, and no TTL either.
        let mut overdue = Vec::new();
        if self.options.borrow().has_headers {
            let (fed, now) = (
                Vec::from_iter(taken.iter().filter(|it| it.bytes > 0).cloned()),
                wall_clock::now(&self.shard),
            );
            match self.decode(selection.batches.clone(), move |batches| expired(batches, &fed, &now)).await {
                Some(found) => overdue = found,
                None => selection = Selection::default(),
            }
        }
        let (acquired, ranges) = selection.divide(&taken, &overdue);
        if !ranges.is_empty() {
            self.post(ShareOp::Settle { member: take.member.0, ranges });
        }
        if acquired.is_empty() {
            read?;
        }
        Ok(Taken { is_starved: selection.until <= first, parts: selection.parts, acquired })
    }

    /// Read batches into memory. With `committed_only`, it also returns the aborted transactions among them.
    pub(super) async fn read_log(
        &self,
        partition: &Partition<E>,
        (from, limits): (u64, ReadLimits),
        committed_only: bool,
        patience: Patience,
    ) -> Result<(Vec<bytes::Bytes>, Vec<AbortedTxn>), ReadError> {
        let wanted = ReadRequest { from: signed(from), limits, committed_only, takes_file_ranges: false };
        let (found, aborted) = read_records(&self.shard, partition, wanted, patience).await?;
        Ok((in_memory(found.parts), aborted))
    }

    /// Read the batches of ascending ranges, as far as the limit and memory allow.
    pub(super) async fn read(
        &self,
        wanted: &[ShareRecords],
        (max_bytes, min_one): (usize, bool),
        committed_only: bool,
        into: &mut Selection,
    ) -> Result<(), ReadError> {
        let Some(partition) = self.partition() else { return Ok(()) };
        loop {
            into.until = into.until.max(unsigned(partition.log_start()));
            let Some(next) = overlapping(wanted, into.until..u64::MAX) else { return Ok(()) };
            let (from, is_first) = (into.until.max(next.offsets.start), min_one && into.bytes == 0);
            let left = max_bytes.saturating_sub(into.bytes);
            let end =
                if committed_only { partition.last_stable_offset() } else { partition.high_watermark() };
            if (left == 0 && !is_first) || from >= unsigned(end) {
                return Ok(());
            }
            let read_bytes = READ_BYTES_MIN.max(next.bytes as usize).min(left.max(1));
            let patience = if is_first { Patience::Until(self.now() + RETRY_PAUSE) } else { Patience::None };
            into.until = from;
            let limits = ReadLimits { max_bytes: read_bytes, min_one: true, up_to: end };
            let kept = self.recent.borrow_mut().get(&(from..next.offsets.end), committed_only);
            let (pieces, aborted) = match kept {
                Some(kept) => kept,
                None => self.read_log(&partition, (from, limits), committed_only, patience).await?,
            };
            let fits = into.add(&pieces, wanted, &aborted, (max_bytes, min_one));
            if !fits || into.until == from {
                return Ok(());
            }
        }
    }
}
