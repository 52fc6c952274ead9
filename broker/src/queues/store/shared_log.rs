//! The partition of a shared store, in one leader epoch.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use model::{LeaderEpoch, Offset};
use queue_engine::{Batch, Config, Loader, Store, anchors};
use runtime::sync::Notify;
use runtime::{Clock, Effects};
use storage::{AppendError, Log, LogManager, ReadError, ReadLimits, StorageError};

use super::{READ_BYTES_MAX, now};
use crate::queues::wall_clock;
use crate::replicas::{Changes, Partition};
use crate::shard::services::ShardServices;

/// An append or read that finds no memory is retried at this interval, this many times.
const MEMORY_PAUSE: Duration = Duration::from_millis(2);
const MEMORY_TRIES: usize = 2_500;

/// [`SharedLog::grown`] is notified after this many bytes.
const GROWTH_BYTES: usize = 2 << 20;

pub(super) struct SharedLog<E: Effects> {
    pub(super) partition: Rc<Partition<E>>,
    pub(super) manager: Rc<LogManager<E>>,
    pub(super) epoch: LeaderEpoch,
    /// Signals commits and changes of the replica's role.
    pub(super) changes: Rc<Changes>,
    /// Bytes appended since the followers' disks were last checked.
    pub(super) unchecked_bytes: Cell<usize>,
    pub(super) grown: Notify,
}

impl<E: Effects> SharedLog<E> {
    pub(super) fn new(partition: Rc<Partition<E>>, manager: Rc<LogManager<E>>) -> Self {
        let (changes, epoch) = (Rc::default(), partition.leader_epoch());
        partition.watch(&changes);
        Self { partition, manager, epoch, changes, unchecked_bytes: Cell::new(0), grown: Notify::new() }
    }

    pub(super) fn is_led(&self) -> bool {
        self.partition.check_leads(self.epoch).is_ok() && self.partition.is_usable()
    }

    pub(super) fn committed(&self) -> u64 {
        self.partition.high_watermark().0.cast_unsigned()
    }

    /// Whether everything that earlier leaders wrote is committed.
    pub(super) fn can_load(&self) -> bool {
        !self.partition.is_being_cut()
            && self.partition.high_watermark() >= self.partition.log.log_end_offset()
    }

    /// Replay the log from its last checkpoint.
    pub(super) async fn load(&self, shard: &ShardServices<E>, config: Config) -> anyhow::Result<Store> {
        let (log, effects) = (&self.partition.log, &self.partition.effects);
        let end = log.log_end_offset();
        if end == log.log_start_offset() {
            return Ok(Store::new(config, end.0.cast_unsigned(), now(effects)));
        }
        let note = |error: &ReadError| self.partition.note_failed_read(error);
        let last = batch_at(log, end.plus(-1)).await.inspect_err(note)?;
        let from = Offset(anchors(&last).context("cannot read the last batch")?.replay_from.cast_signed());
        drop(last);
        ensure!(from >= log.log_start_offset(), "the checkpoint at offset {from} has been deleted");
        let (mut loader, mut outcome) = (Loader::new(config), Ok(()));
        let replay = log.replay(from, |batch| {
            if outcome.is_ok() {
                outcome = loader
                    .replay(batch.bytes())
                    .with_context(|| format!("at offset {}", batch.base_offset()));
            }
        });
        replay.await.inspect_err(note)?;
        outcome?;
        let (now, wall) = wall_clock::read(shard);
        let now = loader.without_steps(now, &wall);
        Ok(loader.finish(now)?)
    }

    /// Append batches as memory allows, without waiting for their commit.
    pub(super) async fn append(
        &self,
        mut batches: &[Batch],
        is_wanted: impl Fn() -> bool,
    ) -> anyhow::Result<()> {
        let (clock, mut tries) = (self.partition.effects.clock(), 0);
        while !batches.is_empty() {
            let sizes = || batches.iter().map(|batch| batch.bytes.len());
            let mut turn = self.manager.append_turn(self.manager.append_line(sizes())).await;
            let admitted = &batches[..turn.admitted(sizes()).await];
            ensure!(is_wanted(), "the store has resigned");
            let (now_ms, before) = (clock.unix_ms(), batches.len());
            let outcome = admitted.iter().try_for_each(|batch| {
                self.partition.log.append_trusted(&batch.bytes, self.epoch, now_ms)?;
                self.partition.traffic.note_written(batch.bytes.len());
                self.unchecked_bytes.update(|bytes| bytes + batch.bytes.len());
                batches = &batches[1..];
                Ok(())
            });
            if batches.len() < before {
                self.partition.appended();
            }
            drop(turn);
            match outcome {
                Err(AppendError::OverBudget) if tries < MEMORY_TRIES => {
                    tries += 1;
                    clock.sleep(MEMORY_PAUSE).await;
                }
                outcome => outcome?,
            }
        }
        if self.unchecked_bytes.get() >= GROWTH_BYTES {
            self.grown.notify_one();
        }
        Ok(())
    }

    /// The batches that hold the first of these offsets.
    pub(super) async fn read(&self, offsets: Vec<u64>) -> Result<Vec<Bytes>, ReadError> {
        let offsets: Vec<_> = offsets.into_iter().map(|offset| Offset(offset.cast_signed())).collect();
        for _ in 0..MEMORY_TRIES {
            match self.partition.log.read_scattered(&offsets, READ_BYTES_MAX as u64).await {
                Err(ReadError::Storage(StorageError::OverBudget)) if self.is_led() => {}
                read => return read.inspect_err(|error| self.partition.note_failed_read(error)),
            }
            self.partition.effects.clock().sleep(MEMORY_PAUSE).await;
        }
        Err(ReadError::Storage(StorageError::OverBudget))
    }
}

/// The batch that holds `offset`.
pub(super) async fn batch_at<E: Effects>(log: &Log<E>, offset: Offset) -> Result<Bytes, ReadError> {
    log.read_bytes(offset, ReadLimits { max_bytes: 1, min_one: true, up_to: log.log_end_offset() }).await
}
