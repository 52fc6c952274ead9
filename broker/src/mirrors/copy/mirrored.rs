//! A mirrored partition that this shard leads: its appends, its log start, and its report.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use model::{EndMarker, LeaderEpoch, Offset, Producer, RecordBatch, Uuid};
use runtime::{Clock, Effects, Monotonic, yield_now};
use serde::{Deserialize, Serialize};
use storage::{AppendError, AppendLine, AppendOrigin, ReadLimits};

use super::cursor::{Cursor, Fault, Fingerprint, Rules};
use super::fetch::FetchedPartition;
use crate::metadata::mirrors::{Mirror, MirrorState};
use crate::mirrors::describe;
use crate::mutant::links::{Mutant, planted};
use crate::replicas::Partition;
use crate::replicas::writer::Writer;
use crate::shard::services::ShardServices;

/// Bytes that are appended before the shard's other tasks get a turn.
const PIECE_BYTES: usize = 128 << 10;
/// A partition is not fetched while about this much is uncommitted, so that its followers stay in sync.
const UNCOMMITTED_BYTES_MAX: usize = 8 << 20;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// What a leader reports of a partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) topic: [u8; 16],
    pub(crate) partition: i32,
    pub(crate) epoch: i32,
    /// The high watermark.
    pub(crate) committed: i64,
    pub(crate) source_end: Option<i64>,
    pub(crate) lag_ms: i64,
    pub(crate) is_compared: bool,
    pub(crate) has_open_transaction: bool,
    /// The log takes no more batches, and every replica in the ISR ends at `committed`.
    pub(crate) is_sealed: bool,
    pub(crate) aborted: usize,
    pub(crate) error: Option<String>,
    pub(crate) must_stop: bool,
    /// The source has lately applied a quota.
    pub(crate) is_throttled: bool,
    pub(crate) missed: Option<Range<i64>>,
}

/// Lasts for one leader epoch.
pub(super) struct Mirrored<E: Effects> {
    pub(super) partition: Rc<Partition<E>>,
    epoch: LeaderEpoch,
    pub(super) source_id: Uuid,
    state: RefCell<MirrorState>,
    rules: Cell<Rules>,
    pub(super) cursor: RefCell<Cursor>,
    /// The source's leader epoch, while a lane fetches the partition.
    pub(super) source_epoch: Cell<Option<i32>>,
    fault: RefCell<Option<Fault>>,
    backoff: Cell<Duration>,
    retry_at: Cell<Monotonic>,
    /// The bytes that were appended after an offset.
    uncommitted: Cell<(Offset, usize)>,
    is_trimming: Cell<bool>,
    missed: RefCell<Option<Range<i64>>>,
    aborted: Cell<usize>,
    pub(super) throttled_until: Cell<Monotonic>,
}

impl<E: Effects> Mirrored<E> {
    pub(super) fn new(partition: Rc<Partition<E>>, mirror: &Mirror) -> Rc<Self> {
        Rc::new(Self {
            epoch: partition.leader_epoch(),
            partition,
            source_id: Uuid(mirror.source_id),
            state: RefCell::new(mirror.state.clone()),
            rules: Cell::default(),
            cursor: RefCell::default(),
            source_epoch: Cell::new(None),
            fault: RefCell::default(),
            backoff: Cell::new(BACKOFF_MIN),
            retry_at: Cell::new(Monotonic(0)),
            uncommitted: Cell::default(),
            is_trimming: Cell::new(false),
            missed: RefCell::default(),
            aborted: Cell::new(0),
            throttled_until: Cell::new(Monotonic(0)),
        })
    }

    pub(super) fn update(&self, mirror: &Mirror, tombstone_ms: Option<i64>) {
        self.state.replace(mirror.state.clone());
        self.rules.set(Rules {
            is_adopting: mirror.state == MirrorState::Adopting,
            since_ms: mirror.since_ms,
            tombstone_ms,
        });
    }

    pub(super) fn is_current(&self) -> bool {
        let partition = &self.partition;
        partition.check_leads(self.epoch).is_ok()
            && partition.leads()
            && !partition.is_being_cut()
            && partition.writer.get() != Writer::Clients
    }

    pub(super) fn wants_fetching(&self) -> bool {
        let is_wanted = if self.rules.get().is_adopting {
            !self.cursor.borrow().is_compared
        } else {
            self.partition.writer.get() == Writer::Link
        };
        is_wanted && self.is_current() && !matches!(*self.fault.borrow(), Some(Fault::Stop(_)))
    }

    pub(super) fn needs_lane(&self, now: Monotonic) -> bool {
        self.source_epoch.get().is_none() && now >= self.retry_at.get() && self.wants_fetching()
    }

    pub(super) fn has_failed_repeatedly(&self) -> bool {
        self.backoff.get() > 4 * BACKOFF_MIN
    }

    /// Whether the replicas have to catch up before more is fetched.
    pub(super) fn is_held(&self) -> bool {
        if self.partition.high_watermark() >= self.uncommitted.get().0 {
            self.uncommitted.set((self.partition.log.log_end_offset(), 0));
        }
        self.uncommitted.get().1 > UNCOMMITTED_BYTES_MAX
    }

    /// Leave the lane, and try again after a pause.
    pub(super) fn fail(&self, fault: Fault) {
        tracing::debug!(partition = %self.partition.name, ?fault, "cannot mirror the partition");
        self.cursor.borrow_mut().is_compared = false;
        self.source_epoch.set(None);
        self.fault.replace(Some(fault));
        let backoff = self.backoff.replace((self.backoff.get() * 2).min(BACKOFF_MAX));
        self.retry_at.set(self.partition.effects.clock().now() + backoff);
    }

    /// Set the cursor to the end of the log.
    pub(super) async fn rewind(&self) -> Result<(), Fault> {
        let (log, end) = (&self.partition.log, self.partition.log.log_end_offset());
        let mut last = None;
        if log.log_start_offset() < end {
            let bytes = log
                .read_bytes(end.plus(-1), ReadLimits { max_bytes: 1, min_one: true, up_to: end })
                .await
                .map_err(retry)?;
            last = RecordBatch::parse(&bytes).ok().as_ref().map(Fingerprint::of);
        }
        self.cursor.borrow_mut().restart(end, last);
        Ok(())
    }

    /// Append what a fetch has returned.
    pub(super) async fn take(
        &self,
        shard: &ShardServices<E>,
        fetched: FetchedPartition<'_>,
    ) -> Result<(), Fault> {
        let (log, now_ms) = (&self.partition.log, shard.effects.clock().unix_ms());
        let plan = self.cursor.borrow_mut().accept(
            fetched.start..fetched.high_watermark,
            fetched.records,
            self.rules.get(),
            now_ms,
        )?;
        if plan.is_compacted {
            Box::pin(log.allow_gaps()).await.map_err(retry)?;
        }
        if let Some(offset) = plan.skip_to {
            self.skip_to(shard, offset, now_ms)?;
        }
        let mut rest = plan.batches;
        while !rest.is_empty() {
            let manager =
                shard.replicas.manager_of(&self.partition).ok_or_else(|| retry("the log is closed"))?;
            let ends = model::batches(rest).map_while(Result::ok).scan(0, |end, batch| {
                (*end < PIECE_BYTES).then(|| {
                    *end += batch.size();
                    *end
                })
            });
            let piece;
            (piece, rest) = rest.split_at(ends.last().unwrap_or(rest.len()));
            let mut turn = manager.append_turn(AppendLine::Long).await;
            turn.admitted([piece.len()]).await;
            self.write(shard, || log.append_mirrored(piece, self.epoch, now_ms))?;
            drop(turn);
            self.partition.note_work(piece.len());
            self.partition.traffic.note_written(piece.len());
            self.uncommitted.update(|(offset, bytes)| (offset, bytes + piece.len()));
            yield_now().await;
        }
        if self.cursor.borrow().is_compared {
            self.fault.take();
            self.backoff.set(BACKOFF_MIN);
        }
        Ok(())
    }

    fn write(
        &self,
        shard: &ShardServices<E>,
        append: impl FnOnce() -> Result<(), AppendError>,
    ) -> Result<(), Fault> {
        if !self.is_current()
            || self.partition.writer.get() != Writer::Link
            || !shard.takes_appends()
            || shard.replicas.may_be_deposed(&self.partition)
        {
            return Err(retry("this broker no longer copies the partition"));
        }
        let (end, appended) = (self.partition.log.log_end_offset(), append());
        if self.partition.log.log_end_offset() > end {
            self.partition.appended();
        }
        if let Err(AppendError::DiskFull { .. }) = appended {
            self.partition.step_down();
        }
        appended.map_err(|error| retry(format_args!("a batch cannot be stored: {error}")))
    }

    /// Pass over records that the source has deleted. Markers may be among them, so open transactions are aborted: their records are deleted too.
    fn skip_to(&self, shard: &ShardServices<E>, offset: Offset, now_ms: i64) -> Result<(), Fault> {
        let (end, aborts) = (self.partition.log.log_end_offset(), self.aborts());
        if i64::try_from(aborts.len()).is_ok_and(|count| end.plus(count) > offset) {
            return Err(Fault::Stop(format!(
                "the source deleted offset {end} before it was copied, while transactions were open"
            )));
        }
        self.write(shard, || {
            aborts.iter().try_for_each(|marker| self.append_marker(marker))?;
            self.partition.log.skip_to(offset, self.epoch, now_ms)
        })?;
        if end > Offset::ZERO {
            self.missed.replace(Some(end.0..offset.0));
        }
        Ok(())
    }

    /// The markers that would abort the open transactions.
    fn aborts(&self) -> Vec<EndMarker> {
        let open = self
            .partition
            .log
            .active_producers(usize::MAX)
            .into_iter()
            .filter(|it| it.transaction_start.is_some());
        open.map(|it| EndMarker {
            producer: Producer { id: it.id, epoch: it.epoch },
            commits: false,
            coordinator_epoch: it.coordinator_epoch.max(0),
        })
        .collect()
    }

    fn append_marker(&self, marker: &EndMarker) -> Result<(), AppendError> {
        let now_ms = self.partition.effects.clock().unix_ms();
        self.partition
            .append(&marker.to_batch(now_ms), AppendOrigin::Coordinator, self.epoch, now_ms)
            .map(drop)
    }

    /// Move the log start to the source's, as far as the log is committed.
    pub(super) fn follow_log_start(self: &Rc<Self>) {
        let start = self.cursor.borrow().source_start.min(self.partition.high_watermark());
        let may_delete = self.cursor.borrow().is_compared && self.partition.writer.get() == Writer::Link;
        if may_delete && start > self.partition.log_start() && !self.is_trimming.replace(true) {
            let this = Rc::clone(self);
            self.partition.effects.spawn(async move {
                if this.partition.trim(start).await.is_ok() {
                    let _logged_and_retried = this.partition.log.advance_log_start(start).await;
                }
                this.is_trimming.set(false);
            });
        }
    }

    /// Abort the open transactions, and return whether every replica that could lead ends where this log does.
    fn seal(&self) -> bool {
        for marker in self.aborts() {
            if planted(Mutant::LeavesTransactionsOpen) {
                break;
            }
            if let Err(error) = self.append_marker(&marker) {
                self.fault.replace(Some(retry(error)));
                return false;
            }
            self.aborted.update(|count| count + 1);
        }
        let end = self.partition.log.log_end_offset();
        // A follower that has not reported in this epoch may still have a longer log.
        let is_everywhere = self.partition.look_at_replica(|replica| {
            let mut followers = replica.isr().iter().filter(|node| **node != replica.node());
            followers.all(|node| {
                replica.progress(*node).is_some_and(|it| it.log_end == end && it.durable_end.is_some())
            })
        });
        is_everywhere && !self.partition.is_under_min_isr() && self.partition.high_watermark() == end
    }

    pub(super) fn progress(&self, now_ms: i64) -> Progress {
        let is_sealed = matches!(*self.state.borrow(), MirrorState::Sealing { .. }) && self.seal();
        let (cursor, committed, fault) =
            (self.cursor.borrow(), self.partition.high_watermark(), self.fault.borrow().clone());
        let must_stop = matches!(fault, Some(Fault::Stop(_)));
        let lacks_replicas =
            self.partition.is_under_min_isr().then(|| "too few replicas are in sync here".to_owned());
        Progress {
            topic: self.partition.topic_id.0,
            partition: self.partition.name.partition.0,
            epoch: self.epoch.0,
            committed: committed.0,
            source_end: cursor.source_end.map(|end| end.0).filter(|_| !must_stop),
            lag_ms: now_ms
                .saturating_sub(cursor.complete_until_ms(now_ms).unwrap_or(self.rules.get().since_ms))
                .max(0),
            is_compared: cursor.is_compared,
            has_open_transaction: self.partition.last_stable_offset() < committed,
            is_sealed,
            aborted: self.aborted.get(),
            is_throttled: self.partition.effects.clock().now() < self.throttled_until.get(),
            must_stop,
            error: fault.map(|(Fault::Retry(text) | Fault::Stop(text))| text).or(lacks_replicas),
            missed: self.missed.borrow().clone(),
        }
    }
}

pub(super) fn retry(error: impl std::fmt::Display) -> Fault {
    Fault::Retry(describe(&error))
}
