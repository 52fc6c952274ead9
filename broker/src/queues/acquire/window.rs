//! Acquires records of a share-partition whose state is a window (ADR 0008).

use std::ops::Range;
use std::time::Duration;

use model::{Offset, batches};
use runtime::{Clock, Effects, Monotonic};
use storage::{AbortedTxn, ReadError, ReadLimits};

use super::{Acquisition, RETRY_PAUSE, in_memory, is_void, within};
use crate::coordination::shares::{Acquired, Lock, SharePartition, ShareWindow};
use crate::partitions::read::records::{ReadRequest, read_records};
use crate::queues::sharer::Sharer;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// A read is twice as large as what was acquired last, and at least this.
const READ_BYTES_MIN: usize = 64 << 10;

impl Acquisition {
    /// From the first available offset to the readable end, unless that is empty. The fetch also looks again when a lock expires.
    pub(super) fn look_at_window<E: Effects>(
        &mut self,
        partition: &Partition<E>,
        shared: &SharePartition,
    ) -> Option<Range<Offset>> {
        if let Some(ms) = shared.with_window(|window| window.next_expiry_ms())? {
            self.wake_by(Monotonic(0) + Duration::from_millis(ms));
        }
        let end = if self.sharer.committed_only {
            partition.last_stable_offset()
        } else {
            partition.high_watermark()
        };
        let from = shared.with_window(|window| window.next_available(self.sharer.limits))??;
        (from < end).then_some(from..end)
    }

    pub(super) async fn read_window<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        partition: &Partition<E>,
        shared: &SharePartition,
    ) -> Result<(), ReadError> {
        let (Sharer { limits, committed_only, .. }, now) =
            (&self.sharer.clone(), shard.effects.clock().now());
        let Some(Range { start: from, end }) = self.look_at_window(partition, shared) else { return Ok(()) };
        self.wake_by(now + RETRY_PAUSE);
        // A window that is begun goes on in any case: only that frees its memory.
        let is_begun = shared.with_window(|window| window.bytes()) > Some(0);
        if !is_begun
            && !shard.coordinators.group_memory.has_room(0, ShareWindow::bytes_of(limits.in_flight as usize))
        {
            return Ok(());
        }
        let (min_one, max_bytes) =
            (!self.has_records, self.bytes_left.min(READ_BYTES_MIN.max(2 * shared.last_bytes.get())));
        let wanted = ReadRequest {
            from,
            limits: ReadLimits { max_bytes, min_one, up_to: end },
            committed_only: *committed_only,
            takes_file_ranges: false,
        };
        let (found, aborted) = read_records(shard, partition, wanted, self.patience(now)).await?;
        let pieces = in_memory(found.parts);
        let lock = self.sharer.lock(shard);
        let (span, acquired) = shared
            .with_window(|window| self.acquire(window, lock, (from, &pieces.concat()), &aborted))
            .unwrap_or_default();
        if !acquired.is_empty() {
            shared.last_bytes.set(span.len());
            self.deliver(shard, partition.key(), vec![within(&pieces, span)], acquired);
        } else if shared.with_window(|window| window.next_available(*limits)).flatten() != Some(from) {
            // It was nothing to deliver, or another was quicker.
            self.wake_by(now);
        }
        Ok(())
    }

    /// Acquire among the batches that a read `from` an offset has given; yield which of their bytes the member needs.
    fn acquire(
        &mut self,
        window: &mut ShareWindow,
        lock: Lock,
        (mut from, read): (Offset, &[u8]),
        aborted: &[AbortedTxn],
    ) -> (Range<usize>, Acquired) {
        let (limits, mut acquired, mut span, mut position) = (self.sharer.limits, Acquired::new(), 0..0, 0);
        for batch in batches(read).map_while(Result::ok) {
            let offsets = batch.base_offset().0..batch.next_offset().0;
            let count_max = if self.whole_batches { usize::MAX } else { self.records_left };
            window.skip(from.0..offsets.start, limits);
            if is_void(&batch, aborted) {
                window.skip(offsets, limits);
            } else if let taken @ 1.. = window.acquire(offsets, (lock, count_max), limits, &mut acquired) {
                self.records_left = self.records_left.saturating_sub(taken);
                span = if span.is_empty() { position } else { span.start }..position + batch.size();
            }
            (from, position) = (batch.next_offset(), position + batch.size());
            if self.records_left == 0 {
                break;
            }
        }
        (span, acquired)
    }
}
