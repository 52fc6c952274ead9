//! Limits the delivered bytes that wait in a gateway for slow sockets.
//!
//! A fixed total would let consumers that do not read starve the others. So all windows of a pipe shrink as its total grows, and none closes.

use std::collections::BTreeMap;

use queue_types::ConsumerId;

/// No window shrinks below this size.
pub(crate) const WINDOW_BYTES_MIN: u64 = 16 << 10;

/// The windows of one pipe's consumers. In each method, `full` is the size of a window that has not shrunk.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    pub(super) unsent: BTreeMap<ConsumerId, u64>,
    /// A consumer adds at most a full window to this, so that one large message does not slow down the others.
    pub(super) total: u64,
}

impl Windows {
    /// Whether the consumer may get another message. Windows halve for each full window in the total.
    pub(crate) fn is_open(&self, consumer: ConsumerId, full: u64) -> bool {
        let size = || (full >> (self.total / full).min(63)).max(WINDOW_BYTES_MIN.min(full));
        self.total < full || self.unsent.get(&consumer).is_none_or(|&unsent| unsent < size())
    }

    pub(crate) fn fill(&mut self, consumer: ConsumerId, bytes: u32, full: u64) {
        let unsent = self.unsent.entry(consumer).or_default();
        self.total += full.saturating_sub(*unsent).min(bytes.into());
        *unsent += u64::from(bytes);
    }

    pub(crate) fn drain(&mut self, consumer: ConsumerId, bytes: u64, full: u64) {
        let Some(unsent) = self.unsent.get_mut(&consumer) else { return };
        let left = unsent.saturating_sub(bytes);
        self.total -= std::mem::replace(unsent, left).min(full) - left.min(full);
        if left == 0 {
            self.unsent.remove(&consumer);
        }
    }

    pub(crate) fn remove(&mut self, consumer: ConsumerId, full: u64) {
        self.drain(consumer, u64::MAX, full);
    }
}
