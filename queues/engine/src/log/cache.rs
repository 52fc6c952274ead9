//! Records in memory, and the reads that fetch the others.
//!
//! Half of the budget is for batches that were just written, and half for records that were read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use queue_types::QueueId;

use super::format;
use crate::clock::{NEVER, RETRY_MS};
use crate::state::entry::Body;
use crate::{BadRecord, Batch, Read};

/// An idle store gives its cache back after this time.
const KEEP_MS: u64 = 5000;
const READS_MAX: usize = 8;
const READ_BYTES: usize = 1 << 20;
/// How many separate places of the log one read covers.
const READ_PLACES: usize = 16;
/// Offsets this close count as one place.
const NEARBY: u64 = 64;
/// The memory that indexes a cached record or batch.
const INDEX_BYTES: usize = 96;
/// Fetched records share buffers of about this size. A delivery that waits for a slow socket keeps its buffer alive.
const BUFFER_BYTES: usize = 16 << 10;
/// A record counts as unreadable after this many failed reads in a row.
const UNREADABLE_AFTER: u8 = 4;
/// Failures are forgotten after this long without one.
const FORGET_FAILURES_MS: u64 = 30_000;

#[derive(Debug)]
struct Written {
    batch: Batch,
    places: Vec<Range<usize>>,
    at: u64,
}

impl Written {
    fn memory(&self) -> usize {
        self.batch.bytes.len() + size_of_val(&self.places[..]) + INDEX_BYTES
    }
}

/// The records of one read.
#[derive(Debug)]
struct Fetched {
    offsets: Vec<u64>,
    memory: usize,
    /// Set by the first poll after the read.
    at: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub(crate) budget: usize,
    /// Queues whose record has arrived. No fetched record is evicted before they have run, so each makes progress.
    pub(crate) woken: VecDeque<QueueId>,
    /// Grows whenever asking again for a record may have another result.
    pub(crate) arrivals: u64,
    written: VecDeque<Written>,
    written_from: u64,
    written_memory: usize,
    records: BTreeMap<u64, Bytes>,
    fetched: VecDeque<Fetched>,
    fetched_memory: usize,
    /// The records that are queued, being read or have just failed, with their expected memory.
    asked: BTreeMap<u64, usize>,
    asked_memory: usize,
    queued: VecDeque<u64>,
    reading: BTreeMap<u64, Vec<u64>>,
    next_read: u64,
    failed: Vec<u64>,
    retry_at: Option<u64>,
    /// How often the reads of a record have failed. It is read alone and only when needed, so that damage affects no other record.
    failures: BTreeMap<u64, u8>,
    /// When to clear them. Set by the first poll after a failure.
    forget_at: Option<u64>,
    waiters: BTreeSet<(u64, QueueId)>,
}

impl Cache {
    pub(crate) fn new(end: u64, budget: usize) -> Self {
        Self { budget, written_from: end, ..Self::default() }
    }

    pub(crate) fn memory(&self) -> usize {
        self.written_memory + self.fetched_memory
    }

    pub(crate) fn asked(&self) -> impl Iterator<Item = Body> {
        self.asked
            .iter()
            .map(|(&offset, &bytes)| Body { offset, bytes: u32::try_from(bytes).unwrap_or(u32::MAX) })
    }

    /// Whether a record that this queue waits for could not be read.
    pub(crate) fn has_failed(&self, queue: QueueId) -> bool {
        self.failed.iter().any(|&offset| self.is_awaited(offset, queue))
    }

    pub(crate) fn is_unreadable(&self, offset: u64) -> bool {
        self.failures.get(&offset).is_some_and(|&count| count >= UNREADABLE_AFTER)
    }

    pub(crate) fn is_asked(&self, offset: u64) -> bool {
        self.asked.contains_key(&offset)
    }

    pub(crate) fn is_awaited(&self, offset: u64, queue: QueueId) -> bool {
        self.waiters.contains(&(offset, queue))
    }

    pub(super) fn add_written(&mut self, batch: &Batch, places: Vec<Range<usize>>, at: u64, is_cold: bool) {
        if places.is_empty() {
            return;
        }
        // The cached batches must have no gaps.
        if is_cold && self.written.is_empty() {
            self.written_from = batch.end;
        } else {
            let written = Written { batch: batch.clone(), places, at };
            self.written_memory += written.memory();
            self.written.push_back(written);
        }
    }

    pub(super) fn get(&mut self, body: Body, waiter: Option<QueueId>) -> Option<Bytes> {
        if body.offset >= self.written_from {
            let index = self.written.partition_point(|written| written.batch.end <= body.offset);
            let Written { batch, places, .. } = self.written.get(index)?;
            let place = places.get(usize::try_from(body.offset.checked_sub(batch.base)?).ok()?)?;
            return Some(batch.bytes.slice(place.clone()));
        }
        let record = self.records.get(&body.offset).cloned();
        if record.is_none() {
            self.ask(body);
            self.waiters.extend(waiter.map(|queue| (body.offset, queue)));
        }
        record
    }

    /// Read records that will be needed soon, as far as the budget allows. Returns how many it looked at.
    pub(crate) fn read_ahead(&mut self, bodies: impl Iterator<Item = Body>) -> usize {
        let (mut count, mut memory) = (0, 0);
        for body in bodies {
            memory += body.bytes as usize + INDEX_BYTES;
            if memory > self.budget / 8 || self.asked_memory > self.budget / 4 {
                break;
            }
            if body.offset < self.written_from
                && !self.records.contains_key(&body.offset)
                && !self.failures.contains_key(&body.offset)
            {
                self.ask(body);
            }
            count += 1;
        }
        count
    }

    fn ask(&mut self, body: Body) {
        self.asked.entry(body.offset).or_insert_with(|| {
            let memory = body.bytes as usize + INDEX_BYTES;
            self.queued.push_back(body.offset);
            self.asked_memory += memory;
            memory
        });
    }

    fn finish(&mut self, offset: u64) {
        self.arrivals += 1;
        self.asked_memory -= self.asked.remove(&offset).unwrap_or(0);
        let waiters = (offset, QueueId(0))..=(offset, QueueId(u64::MAX));
        self.woken.extend(self.waiters.extract_if(waiters, |_| true).map(|(_, queue)| queue));
    }

    pub(crate) fn read_done(&mut self, id: u64, batches: &[Bytes]) -> Result<(), BadRecord> {
        let Some(wanted) = self.reading.remove(&id) else { return Ok(()) };
        let found = find(&wanted, batches).inspect_err(|_| self.fail(&wanted))?;
        let memory = found.iter().map(|(_, value)| value.len() + INDEX_BYTES).sum();
        let mut buffer = Bytes::new();
        for (index, &(offset, value)) in found.iter().enumerate() {
            if buffer.is_empty() {
                buffer = copy_first(&found[index..]);
            }
            self.records.insert(offset, buffer.split_to(value.len()));
            self.failures.remove(&offset);
            self.finish(offset);
        }
        for offset in wanted.into_iter().rev().filter(|offset| self.asked.contains_key(offset)) {
            self.queued.push_front(offset);
        }
        self.fetched_memory += memory;
        let offsets = found.iter().map(|(offset, _)| *offset).collect();
        self.fetched.push_back(Fetched { offsets, memory, at: None });
        Ok(())
    }

    pub(crate) fn read_failed(&mut self, id: u64) {
        if let Some(wanted) = self.reading.remove(&id) {
            self.fail(&wanted);
        }
    }

    /// Only a record that has failed alone has to wait before it is read again.
    fn fail(&mut self, wanted: &[u64]) {
        self.forget_at = None;
        for &offset in wanted {
            let count = self.failures.entry(offset).or_default();
            *count = count.saturating_add(1);
            if wanted.len() == 1 {
                self.failed.push(offset);
            } else {
                self.finish(offset);
            }
        }
    }

    /// After a pause, forget the failed reads. Whatever still needs their records asks again.
    pub(crate) fn retry(&mut self, now: u64) {
        if !self.failures.is_empty() && *self.forget_at.get_or_insert(now + FORGET_FAILURES_MS) <= now {
            self.failures.clear();
        }
        if !self.failed.is_empty() && *self.retry_at.get_or_insert(now + RETRY_MS) <= now {
            self.retry_at = None;
            for offset in std::mem::take(&mut self.failed) {
                self.finish(offset);
            }
        }
    }

    /// Evict records and start reads. Returns when to call it again.
    pub(crate) fn poll(&mut self, now: u64, committed: u64, reads: &mut Vec<Read>) -> u64 {
        let is_over = |memory: usize, at: u64| memory > self.budget / 2 || at + KEEP_MS <= now;
        while let Some(old) = self.written.pop_front_if(|old| is_over(self.written_memory, old.at)) {
            self.written_memory -= old.memory();
            self.written_from = old.batch.end;
        }
        if !self.woken.is_empty() {
            return now;
        }
        for new in self.fetched.iter_mut().rev().take_while(|fetched| fetched.at.is_none()) {
            new.at = Some(now);
        }
        while let Some(old) =
            self.fetched.pop_front_if(|old| is_over(self.fetched_memory, old.at.unwrap_or(now)))
        {
            self.fetched_memory -= old.memory;
            for offset in old.offsets {
                self.records.remove(&offset);
            }
        }
        while self.reading.len() < READS_MAX && self.queued.front().is_some_and(|&next| next < committed) {
            reads.push(self.start_read(committed));
        }
        if self.written.is_empty() {
            self.written.shrink_to_fit();
        }
        let oldest = [self.written.front().map(|old| old.at), self.fetched.front().and_then(|old| old.at)];
        // Waking late lets one poll evict many batches.
        oldest.into_iter().flatten().map(|at| at + 2 * KEEP_MS).chain(self.retry_at).min().unwrap_or(NEVER)
    }

    fn start_read(&mut self, committed: u64) -> Read {
        let (mut offsets, mut bytes, mut places) = (Vec::<u64>::new(), 0, 0);
        let may_share = |offset: &u64| !self.failures.contains_key(offset);
        while bytes < READ_BYTES
            && places < READ_PLACES
            && let Some(offset) = self.queued.pop_front_if(|next| {
                *next < committed && offsets.first().is_none_or(|first| may_share(first) && may_share(next))
            })
        {
            bytes += self.asked.get(&offset).unwrap_or(&0);
            places += usize::from(offsets.last().is_none_or(|last| last.abs_diff(offset) > NEARBY));
            offsets.push(offset);
        }
        offsets.sort_unstable();
        self.next_read += 1;
        self.reading.insert(self.next_read, offsets.clone());
        Read { id: self.next_read, offsets }
    }
}

/// The values of as many records as fit into a buffer, and at least one.
fn copy_first(records: &[(u64, &[u8])]) -> Bytes {
    let (mut values, mut bytes) = (Vec::new(), 0);
    for &(_, value) in records {
        bytes += value.len();
        if bytes > BUFFER_BYTES && !values.is_empty() {
            break;
        }
        values.push(value);
    }
    values.concat().into()
}

/// The records of `batches` whose offsets are in the ascending list `wanted`.
fn find<'a>(wanted: &[u64], batches: &'a [Bytes]) -> Result<Vec<(u64, &'a [u8])>, BadRecord> {
    let mut found = Vec::with_capacity(wanted.len());
    for batch in batches.iter().flat_map(|bytes| format::batches(bytes)) {
        let batch = batch?;
        let offsets = format::offsets(&batch);
        let position = |limit: u64| wanted.partition_point(|&offset| offset < limit);
        let mut inside = wanted[position(offsets.start)..position(offsets.end)].iter().peekable();
        let mut records = format::records(&batch);
        while inside.peek().is_some()
            && let Some((offset, value)) = records.next().transpose()?
        {
            while inside.next_if(|&&next| next < offset).is_some() {}
            found.extend(inside.next_if_eq(&&offset).map(|_| (offset, value)));
        }
    }
    if found.is_empty() { Err(BadRecord("a needed record is missing")) } else { Ok(found) }
}
