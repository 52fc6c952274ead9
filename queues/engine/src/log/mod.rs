//! A store's log: its format, the batch being written, cached records, and the live set.

pub(crate) mod cache;
pub(crate) mod format;
pub(crate) mod live;

use bytes::Bytes;
use queue_types::{Message, QueueId};
use serde::de::DeserializeOwned;

use self::cache::Cache;
use self::format::Header;
use crate::Batch;
use crate::clock::Stamp;
use crate::state::Effect;
use crate::state::entry::Body;

/// The assumed size of a page record that has not been read.
pub(crate) const PAGE_BYTES: u32 = 12 << 10;

/// The leader's view of its log.
#[derive(Debug)]
pub(crate) struct Log {
    /// The header of the next batch, with the stamp of the last one.
    pub(crate) header: Header,
    pub(crate) committed: u64,
    /// Bytes since the last checkpoint.
    pub(crate) since_checkpoint: u64,
    pub(crate) closed: Vec<Batch>,
    pub(crate) cache: Cache,
    base: u64,
    records: Vec<Bytes>,
    record_bytes: usize,
    cold_records: usize,
    effects: Vec<u8>,
}

impl Log {
    pub(crate) fn new(header: Header, end: u64, cache_bytes: usize) -> Self {
        Self {
            header,
            committed: end,
            since_checkpoint: 0,
            closed: Vec::new(),
            cache: Cache::new(end, cache_bytes),
            base: end,
            records: Vec::new(),
            record_bytes: 0,
            cold_records: 0,
            effects: Vec::new(),
        }
    }

    /// The offset that must be committed for everything so far to be durable.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.records.len() as u64 + u64::from(self.open_bytes() > 0)
    }

    /// The same including the next effect, which may be the first content of a batch.
    pub(crate) fn end_after_effect(&self) -> u64 {
        self.base + self.records.len() as u64 + 1
    }

    pub(crate) fn open_bytes(&self) -> usize {
        self.record_bytes + self.effects.len()
    }

    /// Add a record to the open batch, and return its offset.
    pub(crate) fn add_record(&mut self, value: Bytes) -> u64 {
        self.record_bytes += value.len() + format::RECORD_OVERHEAD as usize;
        self.records.push(value);
        self.base + self.records.len() as u64 - 1
    }

    pub(crate) fn add_body(&mut self, message: &Message) -> Body {
        let bytes = u32::try_from(message.as_bytes().len()).unwrap_or(u32::MAX);
        Body { offset: self.add_record(message.as_bytes().clone()), bytes }
    }

    /// Add a body that is unlikely to be read soon, and so is not worth caching.
    pub(crate) fn add_cold_body(&mut self, message: &Message) -> Body {
        self.cold_records += 1;
        self.add_body(message)
    }

    #[inline]
    pub(crate) fn add_effect(&mut self, effect: &Effect<'_>) {
        let before = self.effects.len();
        format::put(effect, &mut self.effects);
        // A checkpoint must not be the reason for the next one.
        if !matches!(effect, Effect::Begin(_) | Effect::Snapshot(..) | Effect::End) {
            self.add_garbage((self.effects.len() - before) as u64);
        }
    }

    pub(crate) fn add_garbage(&mut self, bytes: u64) {
        self.header.garbage = self.header.garbage.saturating_add(bytes);
    }

    /// Close the open batch, if it has anything.
    pub(crate) fn close(&mut self, now: Stamp) {
        if self.open_bytes() == 0 {
            return;
        }
        let end = self.end();
        self.header.stamp = now;
        self.header.log_bytes = self.header.log_bytes.saturating_add(self.open_bytes() as u64);
        let (bytes, places) = format::build(self.base, &self.records, &self.header, &self.effects);
        self.since_checkpoint += bytes.len() as u64;
        let batch = Batch { base: self.base, end, bytes };
        let is_cold = std::mem::take(&mut self.cold_records) == places.len();
        self.cache.add_written(&batch, places, now.time, is_cold);
        self.closed.push(batch);
        self.base = end;
        self.record_bytes = 0;
        self.records.clear();
        self.records.shrink_to(1024);
        self.effects.clear();
        self.effects.shrink_to(64 << 10);
    }

    /// A record, if it is in memory. Otherwise it is read, and then `waiter` is woken.
    fn record(&mut self, body: Body, waiter: Option<QueueId>) -> Option<Bytes> {
        match body.offset.checked_sub(self.base) {
            Some(index) => self.records.get(usize::try_from(index).ok()?).cloned(),
            None => self.cache.get(body, waiter),
        }
    }

    pub(crate) fn message(&mut self, body: Body, waiter: Option<QueueId>) -> Option<Message> {
        self.record(body, waiter)?.try_into().ok()
    }

    pub(crate) fn page<T: DeserializeOwned>(
        &mut self,
        offset: u64,
        waiter: Option<QueueId>,
    ) -> Option<Vec<T>> {
        format::decode(&self.record(Body::page(offset), waiter)?).ok()
    }
}
