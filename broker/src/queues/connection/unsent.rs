//! Totals the output that the connections of a shard have not sent yet.

use std::cell::Cell;

use runtime::Effects;
use runtime::sync::Semaphore;

use super::Status;
use crate::shard::services::ShardServices;

/// Less than this is not worth a file.
pub(super) const SPOOLED_BYTES_MIN: usize = 16 << 10;
/// How many connections of a shard write a file at once. Each has a copy of its content meanwhile.
const WRITES_MAX: usize = 4;
/// Direct replies are dropped while the files of a shard hold this much.
const REPLY_FILE_BYTES_MAX: usize = 4 << 30;

pub(crate) struct Unsent {
    /// The bytes in memory, and the number of connections that have any.
    bytes: Cell<usize>,
    holders: Cell<usize>,
    /// The bytes in files.
    pub(super) file_bytes: Cell<usize>,
    pub(super) writes: Semaphore,
}

impl Default for Unsent {
    fn default() -> Self {
        let writes = Semaphore::new(WRITES_MAX);
        Self { bytes: Cell::new(0), holders: Cell::new(0), file_bytes: Cell::new(0), writes }
    }
}

/// The memory that the plan has for unsent output.
fn limit<E: Effects>(shard: &ShardServices<E>) -> usize {
    shard.config().memory_per_shard_bytes() / 4
}

impl Unsent {
    /// Set the share of a connection, from all that its protocol counts as unsent.
    pub(crate) fn set(&self, status: &Status, unsent_bytes: usize) {
        let new = unsent_bytes.saturating_sub(status.spooling().map_or(0, |it| it.freed_bytes.get()));
        let old = status.unsent_bytes.replace(new);
        self.bytes.update(|bytes| bytes + new - old);
        self.holders.update(|holders| holders + usize::from(new > 0) - usize::from(old > 0));
    }

    /// Whether a connection's output should move to files. One with less than half of the average would free little.
    pub(super) fn must_free<E: Effects>(&self, shard: &ShardServices<E>, status: &Status) -> bool {
        let (share, total) = (status.unsent_bytes.get(), self.bytes.get());
        share >= SPOOLED_BYTES_MIN
            && share.saturating_mul(2 * self.holders.get()) >= total
            && total > limit(shard) / 2
    }

    /// Whether the publishers of direct replies should wait until output has been sent or moved to files.
    pub(crate) fn is_full<E: Effects>(&self, shard: &ShardServices<E>) -> bool {
        self.bytes.get() > limit(shard)
    }

    /// Whether a connection for which `waiting_bytes` of direct replies are in memory can take another.
    pub(crate) fn takes_reply<E: Effects>(&self, shard: &ShardServices<E>, waiting_bytes: usize) -> bool {
        let has_memory = waiting_bytes < SPOOLED_BYTES_MIN || self.bytes.get() < 2 * limit(shard);
        has_memory && (waiting_bytes == 0 || self.file_bytes.get() < REPLY_FILE_BYTES_MAX)
    }

    pub(crate) const fn file_bytes(&self) -> usize {
        self.file_bytes.get()
    }
}
