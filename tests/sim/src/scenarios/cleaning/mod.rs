//! One compacted log against a model ([`history`]): transactions that interleave, tombstones that expire, cleanings with little
//! memory, cuts above the high watermark, DeleteRecords, changes of settings and leaders, stops, kills, and power cuts at any operation.

mod history;
mod reading;

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use model::{EndMarker, Offset, Producer, ProducerEpoch, RecordBatchBuilder, Uuid};
use runtime::sim::{OpKind, SimEffects, SimWorld};
use runtime::{Clock, Effects};
use storage::{
    AppendOrigin, CompactionConfig, CutCommitted, LogConfig, LogDir, LogDirOptions, LogManager,
    LogManagerOptions, SealedRead,
};

use self::history::{DELETE_RETENTION_MS, History};
use self::reading::Reading;
use super::Outcome;
use crate::invariants::Broken;
use crate::server::{DATA_DIR, NODE, SimLog, partition};

const LIVES: u8 = 5;
const KEYS: u8 = 30;
/// The ids below this have transactions; this one is idempotent only.
const TRANSACTORS: i64 = 3;
/// Has an epoch for each transaction (KIP-890).
const BUMPING: i64 = 0;
/// Times that something is written and [`DELETE_RETENTION_MS`] pass, until a log has to be rid of all that expires.
const LAST_ROUNDS_MAX: u8 = 100;

/// The log lives several times; in the end it has to be rid of all that does not count.
pub(super) fn run(seed: u64) -> Outcome {
    let (world, mut rng) = (SimWorld::new(seed), Rng::with_seed(seed));
    let mut history = History::new(rng.choice([0, 0, 2_000]).expect("there are some"));
    for number in 0..=LIVES {
        let (node, stop) = (world.node(NODE), rng.u8(..4));
        if stop == 0 && number < LIVES {
            let kind = [OpKind::Any, OpKind::Meta][rng.usize(..2)];
            world.disk(NODE).crash_at(kind, rng.u64(1..300));
        }
        let lived = world.run_on(&node, async {
            let mut life = Life::begin(&node, &mut history, &mut rng).await?;
            if number == LIVES {
                return life.drain().await;
            }
            for _ in 0..life.rng.u8(..60) {
                life.step().await?;
            }
            life.end(stop == 1).await
        });
        lived.transpose().map_err(|broken| (format!("life {number}"), broken))?;
        if stop == 2 { world.kill(NODE) } else { world.crash(NODE) }
    }
    world.end();
    Ok(())
}

/// The log between a start and a stop.
struct Life<'a> {
    effects: &'a SimEffects,
    manager: Rc<LogManager<SimEffects>>,
    log: Rc<SimLog>,
    history: &'a mut History,
    rng: &'a mut Rng,
}

impl<'a> Life<'a> {
    async fn begin(
        effects: &'a SimEffects,
        history: &'a mut History,
        rng: &'a mut Rng,
    ) -> Result<Self, Broken> {
        let refused = |error: storage::StorageError| Broken::Refused(error.to_string());
        let unlocked = LogDirOptions { lock: None, ..LogDirOptions::default() };
        let dir = LogDir::open(effects, Path::new(DATA_DIR), unlocked).await.map_err(refused)?;
        dir.partitions(effects).await.map_err(refused)?;
        let manager = LogManager::open(effects.clone(), dir, options(rng)).await.map_err(refused)?;
        let log =
            manager.open_log(partition(0), Uuid([1; 16]), config(history, rng)).await.map_err(refused)?;
        if let Some(error) = log.offline() {
            return Err(Broken::Offline(error.to_string()));
        }
        history.cut(log.log_end_offset())?;
        let mut life = Self { effects, manager, log, history, rng };
        life.commit().await?;
        life.check().await?;
        Ok(life)
    }

    async fn step(&mut self) -> Result<(), Broken> {
        match self.rng.u8(..40) {
            0..24 => self.write()?,
            24..28 => self.watch().await?,
            28 => self.log.set_config(config(self.history, self.rng)),
            29 => self.undo().await?,
            30 if self.rng.u8(..4) == 0 => {
                let to = self.rng.i64(self.log.log_start_offset().0..=self.log.high_watermark().0);
                self.log.advance_log_start(Offset(to)).await.map_err(stuck)?;
            }
            31 => self.history.leader_epoch.0 += 1,
            _ => drop(self.check().await?),
        }
        self.commit().await
    }

    /// Read again and again while time passes: else nobody would know how long a tombstone has stayed.
    async fn watch(&mut self) -> Result<(), Broken> {
        for _ in 0..self.rng.u8(1..6) {
            self.pause(DELETE_RETENTION_MS / 2).await;
            self.check().await?;
        }
        Ok(())
    }

    /// Append records of somebody, or the end of a transaction.
    fn write(&mut self) -> Result<(), Broken> {
        let id = self.rng.i64(0..TRANSACTORS + 2);
        let (producer, sequence) = self.history.next_of(id);
        if id < TRANSACTORS && self.rng.u8(..3) == 0 {
            let commits = self.rng.bool();
            return self.end_transaction(producer, commits);
        }
        let mut builder = match id {
            ..TRANSACTORS => producer.batch().producer(producer.id, producer.epoch, sequence),
            TRANSACTORS => {
                RecordBatchBuilder::new(Offset::ZERO).producer(producer.id, producer.epoch, sequence)
            }
            _ => RecordBatchBuilder::new(Offset::ZERO),
        };
        // Some have more keys than a cleaning has room for.
        let (count, repeats) = if self.rng.u8(..10) == 0 { (40, 1) } else { (self.rng.u8(1..5), 6) };
        for _ in 0..count {
            let key = self.rng.u8(..KEYS).to_string();
            let value = (self.rng.u8(..3) > 0).then(|| self.rng.u32(..).to_string().repeat(repeats));
            builder =
                builder.record(self.now_ms(), Some(key.as_bytes()), value.as_deref().map(str::as_bytes));
        }
        self.append(&builder.build(), AppendOrigin::Client)
    }

    fn end_transaction(&mut self, mut producer: Producer, commits: bool) -> Result<(), Broken> {
        producer.epoch = ProducerEpoch(producer.epoch.0 + i16::from(producer.id.0 == BUMPING));
        let marker = EndMarker { producer, commits, coordinator_epoch: 0 };
        self.append(&marker.to_batch(self.now_ms()), AppendOrigin::Coordinator)
    }

    fn append(&mut self, batch: &[u8], origin: AppendOrigin) -> Result<(), Broken> {
        let appended =
            self.log.append(batch, origin, self.history.leader_epoch, self.now_ms()).map_err(stuck)?;
        self.history.append(appended.first_offset, batch)
    }

    /// Move the high watermark to the end.
    async fn commit(&mut self) -> Result<(), Broken> {
        self.log.flush().await.map_err(stuck)?;
        self.history.commit();
        self.log.update_high_watermark(self.log.durable_end());
        Ok(())
    }

    /// Write segments that the next leader does not have: what they outdate has to stay.
    async fn undo(&mut self) -> Result<(), Broken> {
        for _ in 0..self.rng.u8(1..20) {
            self.write()?;
        }
        self.pause(DELETE_RETENTION_MS).await;
        let end =
            self.log.truncate_to(self.log.high_watermark(), CutCommitted::Refuse).await.map_err(stuck)?;
        self.history.cut(end)
    }

    async fn check(&mut self) -> Result<Reading, Broken> {
        self.log.check_invariants();
        let stats = self.manager.stats();
        if stats.logs_uncleanable + stats.reads_corrupt > 0 {
            return Err(Broken::Unreadable(format!("{stats:?}")));
        }
        let reading = Reading::of(&self.log, self.effects, self.rng.usize(1..3_000)).await?;
        self.history.judge(&reading).map(|()| reading)
    }

    /// End all transactions, and write on until nothing before that is left but the newest values.
    async fn drain(&mut self) -> Result<(), Broken> {
        self.log.set_config(LogConfig { compact: true, segment_ms: 500, ..config(self.history, self.rng) });
        for id in 0..TRANSACTORS {
            // A marker stays as long as the last batch of its producer does: that is to be one that counts.
            let (producer, sequence) = self.history.next_of(id);
            let batch = producer.batch().producer(producer.id, producer.epoch, sequence);
            self.append(&last_record(batch, self.now_ms()), AppendOrigin::Client)?;
            self.end_transaction(producer, true)?;
        }
        let (end, mut left) = (self.log.log_end_offset(), None);
        for _ in 0..LAST_ROUNDS_MAX {
            self.append(
                &last_record(RecordBatchBuilder::new(Offset::ZERO), self.now_ms()),
                AppendOrigin::Client,
            )?;
            self.commit().await?;
            self.effects.clock().sleep(Duration::from_millis(DELETE_RETENTION_MS)).await;
            let reading = self.check().await?;
            left = reading
                .first_expiring()
                .into_iter()
                .chain([reading.first_dirty])
                .min()
                .filter(|at| *at < end);
            if left.is_none() {
                return Ok(());
            }
        }
        let start = self.log.log_start_offset();
        Err(Broken::Stuck(format!("what stands at {left:?} is never cleaned, in a log from {start} on")))
    }

    async fn end(&self, cleanly: bool) -> Result<(), Broken> {
        if cleanly {
            self.manager.close().await.map_err(stuck)?;
            Arc::clone(self.manager.dir()).mark_clean(self.effects).await.map_err(stuck)?;
        }
        Ok(())
    }

    async fn pause(&mut self, ms_max: u64) {
        self.effects.clock().sleep(Duration::from_micros(self.rng.u64(..ms_max * 1_000))).await;
    }

    fn now_ms(&self) -> i64 {
        self.effects.clock().unix_ms()
    }
}

fn last_record(batch: RecordBatchBuilder, now_ms: i64) -> Bytes {
    batch.record(now_ms, Some(b"last"), Some(b"")).build()
}

fn stuck(error: impl ToString) -> Broken {
    Broken::Stuck(error.to_string())
}

fn config(history: &History, rng: &mut Rng) -> LogConfig {
    LogConfig {
        segment_bytes: rng.u64(1_200..4_000),
        segment_ms: if rng.bool() { 5_000 } else { u64::MAX },
        index_interval_bytes: rng.u64(0..500),
        file_delete_delay_ms: rng.u64(0..2_000),
        retention_ms: None,
        compact: rng.u8(..6) > 0,
        compaction: CompactionConfig {
            dirty_ratio_min_ppm: 0,
            lag_min_ms: history.lag_min_ms,
            lag_max_ms: None,
            delete_retention_ms: DELETE_RETENTION_MS,
        },
        ..LogConfig::default()
    }
}

fn options(rng: &mut Rng) -> LogManagerOptions {
    let mut options = LogManagerOptions {
        journal_bytes: 128 << 10,
        sealed_read: SealedRead::Direct,
        ..LogManagerOptions::default()
    };
    options.cleaner.check_ms = rng.u64(100..2_000);
    options.cleaner.keys_bytes_max = [24 * 24, 1 << 20][rng.usize(..2)];
    options
}
