//! Reads and acquires records for a ShareFetch: at one owner after the other, since all have one count of records; while none has any, it waits at all.

use std::cell::Cell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use model::{ErrorCode, Offset, RecordBatch, batches};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};
use storage::{AbortedTxn, ReadError, ReadLimits};

use super::sharer::{Entered, Sharer, led};
use super::shares::{Fed, Owner, PendingTake};
use crate::coordination::shares::{Acquired, Lock, SharePartition, ShareWindow};
use crate::listeners::session::Session;
use crate::partitions::brokers::PATIENCE;
use crate::partitions::errors::read_error_code;
use crate::partitions::read::partitions::with_aborted;
use crate::partitions::read::{Part, read_charged};
use crate::partitions::response_records::{RecordSource, ResponseRecords};
use crate::replicas::fetch_waits::ConnectionKey;
use crate::replicas::{FetchWait, Partition};
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

/// How soon a fetch tries again where a coordinator or memory was not to be had.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How soon it looks again while a store is catching up.
const STORE_PAUSE: Duration = Duration::from_millis(1);
/// A read is twice as large as what was acquired last, and at least this.
const READ_BYTES_MIN: usize = 64 << 10;

/// One ShareFetch on its way from owner to owner.
pub(crate) struct Acquisition {
    pub(crate) sharer: Sharer,
    pub(crate) records_left: usize,
    pub(crate) bytes_left: usize,
    /// While this is set, visits acquire nothing, and only count down the bytes that are missing from `fetch.min.bytes`.
    pub(crate) bytes_missing: Option<usize>,
    /// The last batch is acquired whole, even if that makes too many records (KIP-1206).
    pub(crate) whole_batches: bool,
    /// When to look again if nothing happens; at first the end of the client's patience.
    pub(crate) wake_at: Monotonic,
    pub(crate) found: Vec<(PartitionKey, Result<Delivered, ErrorCode>)>,
}

/// Batches, and the offsets among them that are the member's.
pub(crate) type Delivered = (Vec<ResponseRecords>, Acquired);

impl Acquisition {
    /// Go through `keys` in this order, again and again until something is found or the time is up.
    pub(crate) async fn run<E: Effects>(
        mut self,
        shard: &Rc<ShardServices<E>>,
        session: &Session,
        keys: &[PartitionKey],
    ) -> Self {
        let (who, deadline) = ((shard.index, session.connection_id), self.wake_at);
        let mut owners: Vec<(usize, Vec<PartitionKey>)> = Vec::new();
        for (owner, key) in keys.iter().map(|key| (shard.owner(key.topic, key.partition), *key)) {
            match owners.iter_mut().find(|(known, _)| *known == owner) {
                Some((_, keys)) => keys.push(key),
                None => owners.push((owner, vec![key])),
            }
        }
        let forget = async || {
            for (owner, _) in &owners {
                shard.tell(*owner, move |shard| shard.replicas.fetch_waits.forget(who)).await;
            }
        };
        let min_bytes = self.bytes_missing;
        loop {
            self.bytes_missing = min_bytes;
            loop {
                for (owner, keys) in owners.clone() {
                    self = shard.call(owner, move |shard| Box::pin(self.visit(shard, who, keys))).await;
                }
                let must_respond = !self.found.is_empty() || shard.effects.clock().now() >= deadline;
                if self.bytes_missing.take_if(|missing| *missing == 0 || must_respond).is_none() {
                    break;
                }
                self.found.clear();
            }
            if !self.found.is_empty()
                || owners.is_empty()
                || shard.effects.clock().now() >= deadline
                || shard.stopping()
            {
                break;
            }
            let (wake_at, is_first) = (std::mem::replace(&mut self.wake_at, deadline), Cell::new(true));
            let mut waits = pin!(join_all(owners.iter().map(async |(owner, _)| {
                shard.call(*owner, move |shard| wait(shard, who, wake_at)).await;
                if is_first.replace(false) {
                    forget().await;
                }
            })));
            if let Either::Right(_) = select(&mut waits, pin!(session.end_begun())).await {
                forget().await;
                waits.await;
            }
            if session.is_ending() {
                break;
            }
        }
        forget().await;
        self
    }

    /// Acquire what there is on this shard, and have the connection woken when there may be more.
    async fn visit<E: Effects>(
        mut self,
        shard: Rc<ShardServices<E>>,
        who: ConnectionKey,
        keys: Vec<PartitionKey>,
    ) -> Self {
        shard.replicas.opened(keys.iter().map(|key| (key.topic, key.partition))).await;
        let wait = Rc::new(FetchWait::default());
        shard.replicas.fetch_waits.insert(who, Rc::clone(&wait), None);
        let (began, mut takes) = (shard.effects.clock().now(), Vec::new());
        for key in keys {
            // A slow coordinator would take as long for each of the others.
            if self.records_left == 0
                || self.bytes_left == 0
                || self.bytes_missing == Some(0)
                || shard.effects.clock().now() > began + PATIENCE / 4
            {
                self.wake_by(began);
                break;
            }
            shard.replicas.register_fetch(key.topic, key.partition, &wait);
            let partition = match led(&shard, key) {
                Ok(partition) => partition,
                Err(code) => {
                    self.found.push((key, Err(code)));
                    continue;
                }
            };
            let visited = match self.sharer.enter(&shard, &partition).await {
                Some(Entered::Store(owner)) => {
                    owner.shared.waiters.add(&wait);
                    let asked = self.ask(&owner, &partition, began).await;
                    asked.map(|take| takes.extend(take.map(|take| (owner, key, take))))
                }
                Some(Entered::Window(shared)) => {
                    shared.waiters.add(&wait);
                    let read = Box::pin(self.read(&shard, &partition, &shared)).await;
                    if let Some(ms) = shared.with_window(|window| window.next_expiry_ms()).flatten() {
                        self.wake_by(Monotonic(0) + Duration::from_millis(ms));
                    }
                    read
                }
                None => {
                    self.wake_by(began + RETRY_PAUSE);
                    continue;
                }
            };
            visited.unwrap_or_else(|error| self.fail(&shard, key, &error));
        }
        self.collect(&shard, takes).await;
        self
    }

    /// Feed the store and ask it for records. Their expected number and size are reserved until they are collected.
    async fn ask<E: Effects>(
        &mut self,
        owner: &Owner<E>,
        partition: &Partition<E>,
        now: Monotonic,
    ) -> Result<Option<PendingTake>, ReadError> {
        let patience = if self.has_records() { Patience::None } else { Patience::Until(now + RETRY_PAUSE) };
        let fed = owner.feed(partition, self.records_left, patience).await;
        match fed {
            Ok(Fed::Partly) => self.wake_by(now + STORE_PAUSE),
            Ok(Fed::Paused) => self.wake_by(now + RETRY_PAUSE),
            Ok(Fed::Enough) | Err(_) => {}
        }
        if let Some(missing) = &mut self.bytes_missing {
            *missing = missing.saturating_sub(owner.available_bytes(partition));
        } else if let Some(take) =
            owner.take(self.sharer.id, (self.records_left, self.bytes_left), self.whole_batches)
        {
            self.records_left -= take.records;
            self.bytes_left -= take.bytes;
            return Ok(Some(take));
        }
        fed.map(|_| None)
    }

    /// Wait for takes, which commit together, and read their records.
    async fn collect<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        takes: Vec<(Rc<Owner<E>>, PartitionKey, PendingTake)>,
    ) {
        for (.., take) in &takes {
            self.records_left += take.records;
            self.bytes_left += take.bytes;
        }
        for (owner, key, take) in takes {
            match Box::pin(owner.collect(take, (self.bytes_left, !self.has_records()))).await {
                Ok(taken) if taken.acquired.is_empty() => {
                    self.wake_by(shard.effects.clock().now() + STORE_PAUSE);
                    // The return of the records wakes this fetch at once.
                    if taken.is_starved && !self.has_records() {
                        shard.effects.clock().sleep(RETRY_PAUSE / 10).await;
                    }
                }
                Ok(taken) => {
                    let count = taken.acquired.iter().map(|(offsets, _)| offsets.clone().count()).sum();
                    self.records_left = self.records_left.saturating_sub(count);
                    self.deliver(shard, key, taken.parts, taken.acquired);
                }
                Err(error) => self.fail(shard, key, &error),
            }
        }
    }

    fn has_records(&self) -> bool {
        self.found.iter().any(|(_, found)| found.is_ok())
    }

    fn deliver<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        key: PartitionKey,
        parts: Vec<Vec<Bytes>>,
        acquired: Acquired,
    ) {
        let source = RecordSource {
            owner: shard.index,
            topic_id: key.topic,
            partition: key.partition,
            memory: shard.fetch_memory.watch(),
        };
        self.bytes_left = self.bytes_left.saturating_sub(parts.iter().flatten().map(Bytes::len).sum());
        let records = parts.into_iter().map(|pieces| ResponseRecords { pieces, source: source.clone() });
        self.found.push((key, Ok((records.collect(), acquired))));
    }

    fn fail<E: Effects>(&mut self, shard: &ShardServices<E>, key: PartitionKey, error: &ReadError) {
        let partition =
            shard.replicas.hosted(key.topic, key.partition).inspect(|it| it.note_failed_read(error));
        match read_error_code(error) {
            _ if partition.is_none_or(|it| it.log.was_released()) => {
                self.found.push((key, Err(ErrorCode::NotLeaderOrFollower)))
            }
            // The log start has moved meanwhile.
            ErrorCode::OffsetOutOfRange => self.wake_by(shard.effects.clock().now() + RETRY_PAUSE),
            code => self.found.push((key, Err(code))),
        }
    }

    fn wake_by(&mut self, time: Monotonic) {
        self.wake_at = self.wake_at.min(time);
    }

    async fn read<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        partition: &Partition<E>,
        shared: &SharePartition,
    ) -> Result<(), ReadError> {
        let (Sharer { limits, committed_only, .. }, log, now) =
            (&self.sharer.clone(), &partition.log, shard.effects.clock().now());
        let end = if *committed_only { partition.last_stable_offset() } else { partition.high_watermark() };
        let next = || shared.with_window(|window| window.next_available(*limits)).flatten();
        let Some(from) = next().filter(|from| *from < end) else { return Ok(()) };
        if let Some(missing) = &mut self.bytes_missing {
            // A window does not know the size of its records.
            *missing = 0;
            return Ok(());
        }
        self.wake_by(now + RETRY_PAUSE);
        // A window that is begun goes on in any case: only that frees its memory.
        let is_begun = shared.with_window(|window| window.bytes()) > Some(0);
        if !is_begun
            && !shard.coordinators.group_memory.has_room(0, ShareWindow::bytes_of(limits.in_flight as usize))
        {
            return Ok(());
        }
        let (min_one, max_bytes) =
            (!self.has_records(), self.bytes_left.min(READ_BYTES_MIN.max(2 * shared.last_bytes.get())));
        let patience = if min_one { Patience::Until(now + RETRY_PAUSE) } else { Patience::None };
        let read = async |up_to| {
            read_charged(shard, log, from, ReadLimits { max_bytes, min_one, up_to }, false, patience).await
        };
        let (found, aborted) = if *committed_only {
            Box::pin(with_aborted(log, from, end, read)).await?
        } else {
            (read(end).await?, Vec::new())
        };
        let pieces = in_memory(found.parts);
        let lock = self.sharer.lock(shard);
        let (span, acquired) = shared
            .with_window(|window| self.acquire(window, lock, (from, &pieces.concat()), &aborted))
            .unwrap_or_default();
        if !acquired.is_empty() {
            shared.last_bytes.set(span.len());
            self.deliver(shard, partition.key(), vec![within(&pieces, span)], acquired);
        } else if next() != Some(from) {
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

async fn wait<E: Effects>(shard: Rc<ShardServices<E>>, who: ConnectionKey, until: Monotonic) {
    runtime::yield_now().await;
    if let Some(wait) = shard.replicas.fetch_waits.get(who) {
        shard.effects.clock().finish_by(until, pin!(wait.woken())).await;
    }
}

/// Whether a batch has nothing for consumers.
pub(super) fn is_void(batch: &RecordBatch<'_>, aborted: &[AbortedTxn]) -> bool {
    let is_of = |it: &AbortedTxn| {
        it.producer_id == batch.producer_id()
            && (it.first_offset..it.last_offset).contains(&batch.base_offset())
    };
    batch.is_control() || batch.record_count() == 0 || (batch.is_transactional() && aborted.iter().any(is_of))
}

/// The bytes of a read without file ranges.
pub(super) fn in_memory<E: Effects>(parts: Vec<Part<E>>) -> Vec<Bytes> {
    parts
        .into_iter()
        .filter_map(|part| if let Part::Memory(bytes) = part { Some(bytes) } else { None })
        .collect()
}

/// A range of the bytes that lie in `pieces`.
pub(super) fn within(pieces: &[Bytes], span: Range<usize>) -> Vec<Bytes> {
    let mut position = 0;
    let cut = pieces.iter().map(|piece| {
        let [from, to] = [span.start, span.end].map(|at| at.saturating_sub(position).min(piece.len()));
        position += piece.len();
        piece.slice(from..to)
    });
    cut.filter(|piece| !piece.is_empty()).collect()
}
