//! Returns disk space on every replica, by the newest live set that is committed and on the replica's own disk.
//!
//! A follower that has stopped copying for lack of space uses its leader's live set instead. It cannot be elected before it has that one too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{Offset, RecordBatch};
use queue_engine::{Live, anchors};
use runtime::{Clock, Effects, Monotonic};
use storage::{LiveRecords, Log, ReadError, StorageError};

use super::calls::{self, Question};
use super::creation::{count, partition_key};
use super::shared_log::batch_at;
use super::{Stores, warn_limited};
use crate::mutant::{Mutant, planted};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

const INTERVAL: Duration = Duration::from_millis(250);

/// A log that has not grown for this long gets a thorough sweep.
const IDLE_AFTER: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How far one replica has been swept.
#[derive(Default)]
struct Progress {
    /// The committed end of the log, and when it was first seen.
    end: Option<(Offset, Monotonic)>,
    /// The offset of the newest live set below that end.
    live: Option<u64>,
    /// The live set of the last sweep, whether that was thorough, and whether the log was idle. Only then were all its segments committed.
    swept: Option<(u64, bool, bool)>,
    retry_at: Option<Monotonic>,
    /// When the leader may next be asked for its live set.
    ask_at: Monotonic,
}

/// Sweep this shard's replicas, one at a time, until the stores stop.
pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, stores: Rc<Stores>) {
    let (clock, mut all) = (shard.effects.clock(), BTreeMap::<u16, Progress>::new());
    while !stores.has_stopped(&shard) {
        for number in 0..count(&shard.image()) {
            let key = partition_key(&shard.image(), number);
            let partition = key.and_then(|key| shard.replicas.hosted(key.topic, key.partition));
            let Some(partition) = partition.filter(|it| it.log.offline().is_none()) else {
                all.remove(&number);
                continue;
            };
            let progress = all.entry(number).or_default();
            if progress.retry_at > Some(clock.now()) {
                continue;
            }
            let is_short = shard.replicas.manager_of(&partition).is_some_and(|it| it.is_short_after(0));
            let own = progress.advance(&partition, is_short).await;
            if let Err(error) = own.and(progress.follow_leader(&shard, &partition).await) {
                progress.retry_at = Some(clock.now() + RETRY_PAUSE);
                if !matches!(error.downcast_ref(), Some(StorageError::Replaced))
                    && partition.log.offline().is_none()
                {
                    warn_limited(
                        &shard,
                        &partition.name,
                        "cannot free the disk space of finished messages",
                        &error,
                    );
                }
            }
        }
        clock.sleep(INTERVAL).await;
    }
}

impl Progress {
    async fn advance<E: Effects>(&mut self, partition: &Partition<E>, is_short: bool) -> anyhow::Result<()> {
        let (log, now) = (&partition.log, partition.effects.clock().now());
        let end = match planted(Mutant::SweepsUncommitted) {
            true => log.log_end_offset(),
            false => partition.high_watermark().min(log.durable_end()),
        };
        if self.end.is_none_or(|(known, _)| known != end) {
            let last = unswept_batch(log, end.plus(-1)).await?;
            self.live = last.map(|batch| anchors(&batch)).transpose()?.and_then(|anchors| anchors.live);
            self.end = Some((end, now));
        }
        let Some(offset) = self.live else { return Ok(()) };
        let is_idle = self.end.is_some_and(|(_, since)| now.since(since) >= IDLE_AFTER);
        let thorough = is_short || is_idle;
        if self.swept.is_some_and(|done| done.0 == offset && done >= (offset, thorough, is_idle)) {
            return Ok(());
        }
        if !log.may_sweep_for(Offset(offset.cast_signed())) {
            return Ok(());
        }
        if let Some(batch) = unswept_batch(log, Offset(offset.cast_signed())).await? {
            sweep(partition, batch, thorough).await?;
        }
        self.swept = Some((offset, thorough, is_idle));
        Ok(())
    }

    /// Sweep a replica that is out of sync on a full disk by its leader's live set.
    async fn follow_leader<E: Effects>(
        &mut self,
        shard: &Rc<ShardServices<E>>,
        partition: &Partition<E>,
    ) -> anyhow::Result<()> {
        let now = shard.effects.clock().now();
        let is_due = partition.log.reserve_left().is_some() && !partition.is_in_sync() && now >= self.ask_at;
        let Some((leader, _)) = partition.followed().filter(|_| is_due) else { return Ok(()) };
        self.ask_at = now + RETRY_PAUSE;
        match calls::ask(shard, leader, Question::LiveSet, partition.name.partition).await {
            Some(batch) if !batch.is_empty() => sweep(partition, batch, true).await,
            _ => Ok(()),
        }
    }
}

async fn sweep<E: Effects>(partition: &Partition<E>, batch: Bytes, thorough: bool) -> anyhow::Result<()> {
    let live = partition.effects.compute(move || Live::decode(&batch)).await??;
    Ok(partition.log.sweep(Arc::new(LiveSet(live)), thorough).await?)
}

/// The batch with the newest live set that is committed and on this replica's disk.
pub(super) async fn newest_live_set<E: Effects>(partition: &Partition<E>) -> Option<Bytes> {
    let (log, end) = (&partition.log, partition.high_watermark().min(partition.log.durable_end()));
    let last = unswept_batch(log, end.plus(-1)).await.ok()??;
    let batch = unswept_batch(log, Offset(anchors(&last).ok()?.live?.cast_signed())).await.ok()??;
    // A copy, so that a slow link does not hold a buffer of the pool.
    Some(Bytes::copy_from_slice(&batch))
}

/// The batch that holds `offset`, if it has all its records. A follower that catches up may have only what its leader's sweep has left.
async fn unswept_batch<E: Effects>(log: &Log<E>, offset: Offset) -> Result<Option<Bytes>, ReadError> {
    let is_whole = |batch: RecordBatch<'_>| batch.record_count() > batch.last_offset_delta();
    match batch_at(log, offset).await {
        Err(ReadError::OffsetOutOfRange { .. }) => Ok(None),
        read => Ok(Some(read?).filter(|bytes| RecordBatch::parse(bytes).is_ok_and(is_whole))),
    }
}

struct LiveSet(Live);

impl LiveRecords for LiveSet {
    fn below(&self) -> Offset {
        Offset(self.0.below().cast_signed())
    }

    fn contains(&self, offset: Offset) -> bool {
        self.0.contains(offset.0.cast_unsigned())
    }

    fn count_in(&self, offsets: Range<Offset>) -> u64 {
        self.0.count_in(offsets.start.0.cast_unsigned()..offsets.end.0.cast_unsigned())
    }

    fn bytes_in(&self, offsets: Range<Offset>) -> u64 {
        self.0.bytes_in(offsets.start.0.cast_unsigned()..offsets.end.0.cast_unsigned())
    }
}
