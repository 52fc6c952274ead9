//! A message's place in a queue.

use queue_types::{DeathReason, Delivery, EntryId, Message};
use serde::{Deserialize, Serialize};

use crate::clock::NEVER;
use crate::log::PAGE_BYTES;
use crate::log::format::RECORD_OVERHEAD;

/// One of a queue's FIFOs. Those up to 255 hold the ready entries of that priority.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FifoId(pub(crate) u16);

impl FifoId {
    /// Entries that have to be routed elsewhere.
    pub(crate) const OUTBOX: Self = Self(256);
    /// Dead letters that wait for an exchange or a binding.
    pub(crate) const UNROUTED: Self = Self(257);
    /// Transferred or delayed entries that wait for space in this queue.
    pub(crate) const INBOX: Self = Self(258);
    const SHIFT: u32 = 48;

    pub(crate) const fn of(entry: u64) -> Self {
        Self((entry >> Self::SHIFT) as u16)
    }

    pub(crate) const fn is_ready(self) -> bool {
        self.0 < Self::OUTBOX.0
    }

    pub(crate) const fn entry_id(self, sequence: u64) -> u64 {
        (self.0 as u64) << Self::SHIFT | sequence & ((1 << Self::SHIFT) - 1)
    }
}

/// A record in the log, and the length of its value.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Body {
    pub(crate) offset: u64,
    pub(crate) bytes: u32,
}

impl Body {
    pub(crate) const fn page(offset: u64) -> Self {
        Self { offset, bytes: PAGE_BYTES }
    }

    /// About how much of the log it takes.
    pub(crate) fn stored(self) -> u64 {
        u64::from(self.bytes) + u64::from(RECORD_OVERHEAD)
    }
}

/// A time or a duration that is usually [`NEVER`], which is stored in one byte.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Expiry(u64);

impl Expiry {
    pub(crate) const fn new(ms: u64) -> Self {
        Self(ms.wrapping_sub(NEVER))
    }

    pub(crate) const fn get(self) -> u64 {
        self.0.wrapping_add(NEVER)
    }
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Its FIFO and its sequence number there.
    pub(crate) id: u64,
    pub(crate) offset: u64,
    /// The size of the encoded message.
    pub(crate) bytes: u32,
    /// The size of the payload, which length limits count.
    pub(crate) payload: u32,
    /// When it expires. Until it first becomes ready, this is its TTL.
    pub(crate) expiry: Expiry,
    pub(crate) failures: u32,
    pub(crate) redelivered: bool,
    pub(crate) priority: u8,
    /// Whether its message had died before it came to this queue.
    pub(crate) is_dead_letter: bool,
    /// Why it is in the outbox, unless its delay has passed.
    pub(crate) death: Option<DeathReason>,
}

impl Entry {
    pub(crate) const fn body(&self) -> Body {
        Body { offset: self.offset, bytes: self.bytes }
    }

    pub(crate) const fn delivery(&self, message: Message) -> Delivery {
        Delivery { entry: EntryId(self.id), redelivered: self.redelivered, failures: self.failures, message }
    }
}

/// The sums over a set of entries. They wrap, so that a damaged record causes no panic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) count: u64,
    pub(crate) payload: u64,
    pub(crate) stored: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, entry: &Entry) {
        self.count = self.count.wrapping_add(1);
        self.payload = self.payload.wrapping_add(entry.payload.into());
        self.stored = self.stored.wrapping_add(entry.body().stored());
    }

    pub(crate) fn subtract(&mut self, entry: &Entry) {
        self.count = self.count.wrapping_sub(1);
        self.payload = self.payload.wrapping_sub(entry.payload.into());
        self.stored = self.stored.wrapping_sub(entry.body().stored());
    }
}
