//! Reads and acquires records for a ShareFetch: at one owner after the other, since all have one count of records; while none has any, it waits at all.

mod stores;
mod window;

use std::cell::Cell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use model::{ErrorCode, RecordBatch};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};
use storage::{AbortedTxn, ReadError};

use super::sharer::{Entered, Sharer, led};
use crate::coordination::shares::Acquired;
use crate::listeners::session::Session;
use crate::partitions::brokers::PATIENCE;
use crate::partitions::errors::read_error_code;
use crate::partitions::read::Part;
use crate::partitions::response_records::{RecordSource, ResponseRecords};
use crate::replicas::fetch_waits::ConnectionKey;
use crate::replicas::{FetchWait, Partition};
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

/// How soon a fetch tries again where a coordinator or memory was not to be had.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One ShareFetch on its way from owner to owner.
pub(crate) struct Acquisition {
    pub(crate) sharer: Sharer,
    pub(crate) records_left: usize,
    pub(crate) bytes_left: usize,
    /// When the broker began to handle the request, before its acknowledgements.
    pub(crate) arrived: Monotonic,
    /// The last batch is acquired whole, even if that makes too many records (KIP-1206).
    pub(crate) whole_batches: bool,
    /// When to look again if nothing happens; at first the end of the client's patience.
    pub(crate) wake_at: Monotonic,
    pub(crate) found: Vec<(PartitionKey, Result<Delivered, ErrorCode>)>,
    /// Whether `found` has more than errors.
    pub(crate) has_records: bool,
}

/// Batches, and the offsets among them that are the member's.
pub(crate) type Delivered = (Vec<ResponseRecords>, Acquired);

impl Acquisition {
    /// Go through `keys` in this order, again and again until something is found or the time is up.
    /// Until then, nothing is acquired while fewer than `min_bytes` are available.
    pub(crate) async fn run<E: Effects>(
        mut self,
        shard: &Rc<ShardServices<E>>,
        session: &Session,
        keys: &[PartitionKey],
        min_bytes: usize,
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
        loop {
            let is_last = shard.effects.clock().now() >= deadline;
            let mut missing = if min_bytes > 1 && !is_last { min_bytes } else { 0 };
            for (owner, keys) in &owners {
                if missing > 0 {
                    let keys = keys.clone();
                    (self, missing) = shard
                        .call(*owner, move |shard| Box::pin(self.measure(shard, who, keys, missing)))
                        .await;
                }
            }
            if missing == 0 {
                for (owner, keys) in owners.clone() {
                    self = shard.call(owner, move |shard| Box::pin(self.visit(shard, who, keys))).await;
                }
                if !self.found.is_empty() || shard.effects.clock().now() >= deadline {
                    break;
                }
            }
            if owners.is_empty() || shard.stopping() {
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

    /// Subtract what is available on this shard from the `missing` bytes. An error makes them 0, so that a visit reports it.
    async fn measure<E: Effects>(
        mut self,
        shard: Rc<ShardServices<E>>,
        who: ConnectionKey,
        keys: Vec<PartitionKey>,
        mut missing: usize,
    ) -> (Self, usize) {
        let pass = Pass::begin(&shard, who, &keys).await;
        for key in keys {
            if missing == 0 || pass.is_overdue(&shard) {
                self.wake_by(pass.began);
                break;
            }
            let Ok(partition) = pass.watch(&shard, key) else { return (self, 0) };
            missing = match self.enter(&shard, &partition, &pass).await {
                Some(Entered::Store(owner)) => {
                    let fed = self.feed(&owner, &partition, pass.began).await;
                    fed.map_or(0, |()| missing.saturating_sub(owner.available_bytes(&partition)))
                }
                // A window does not know the size of its records.
                Some(Entered::Window(shared)) => {
                    self.look_at_window(&partition, &shared).map_or(missing, |_| 0)
                }
                None => missing,
            };
        }
        (self, missing)
    }

    /// Acquire what there is on this shard.
    async fn visit<E: Effects>(
        mut self,
        shard: Rc<ShardServices<E>>,
        who: ConnectionKey,
        keys: Vec<PartitionKey>,
    ) -> Self {
        let (pass, mut claims) = (Pass::begin(&shard, who, &keys).await, Vec::new());
        for key in keys {
            if !self.has_room() || pass.is_overdue(&shard) {
                self.wake_by(pass.began);
                break;
            }
            let partition = match pass.watch(&shard, key) {
                Ok(partition) => partition,
                Err(code) => {
                    self.found.push((key, Err(code)));
                    continue;
                }
            };
            match self.enter(&shard, &partition, &pass).await {
                Some(Entered::Store(owner)) => {
                    claims.extend(self.claim(&shard, (owner, partition), pass.began).await)
                }
                Some(Entered::Window(shared)) => {
                    let read = Box::pin(self.read_window(&shard, &partition, &shared)).await;
                    read.unwrap_or_else(|error| self.fail(&shard, key, &error));
                }
                None => {}
            }
        }
        self.collect(&shard, claims, pass.began).await;
        self
    }

    /// The group's state in a partition. The fetch is woken when records return there, or soon if the state is unavailable.
    async fn enter<E: Effects>(
        &mut self,
        shard: &Rc<ShardServices<E>>,
        partition: &Partition<E>,
        pass: &Pass,
    ) -> Option<Entered<E>> {
        let entered = self.sharer.enter(shard, partition).await;
        match &entered {
            Some(Entered::Store(owner)) => owner.shared.waiters.add(&pass.wait),
            Some(Entered::Window(shared)) => shared.waiters.add(&pass.wait),
            None => self.wake_by(pass.began + RETRY_PAUSE),
        }
        entered
    }

    const fn has_room(&self) -> bool {
        self.records_left > 0 && self.bytes_left > 0
    }

    /// Only a fetch that has no records yet waits for memory.
    fn patience(&self, now: Monotonic) -> Patience {
        if self.has_records { Patience::None } else { Patience::Until(now + RETRY_PAUSE) }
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
        self.has_records = true;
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
}

/// One pass of a fetch over the partitions of a shard.
struct Pass {
    began: Monotonic,
    /// Woken when one of them may have more records.
    wait: Rc<FetchWait>,
}

impl Pass {
    async fn begin<E: Effects>(shard: &ShardServices<E>, who: ConnectionKey, keys: &[PartitionKey]) -> Self {
        shard.replicas.opened(keys.iter().map(|key| (key.topic, key.partition))).await;
        let wait = Rc::new(FetchWait::default());
        shard.replicas.fetch_waits.insert(who, Rc::clone(&wait), None);
        Self { began: shard.effects.clock().now(), wait }
    }

    /// A slow coordinator would take as long for each further partition.
    fn is_overdue<E: Effects>(&self, shard: &ShardServices<E>) -> bool {
        shard.effects.clock().now() > self.began + PATIENCE / 4
    }

    fn watch<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        key: PartitionKey,
    ) -> Result<Rc<Partition<E>>, ErrorCode> {
        shard.replicas.register_fetch(key.topic, key.partition, &self.wait);
        led(shard, key)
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
