//! Replicas on their way to another log directory of their broker (KIP-113): one at a time on each shard, copied as by a follower.
//!
//! | step | a start that finds it cut off here |
//! |---|---|
//! | both directories get a note that only the metadata tells which copy counts | removes the notes |
//! | the copy catches up and is made durable; the partition is closed; the rest, the start and the view are copied and made durable | deletes the copy |
//! | the metadata names the other directory, in a new epoch | deletes the original |
//! | the copy is served, the original deleted, the notes removed | removes the notes |
//!
//! A move and a change of the same log (`log_changes`) exclude each other, because both create and delete its directories. While a move runs,
//! the log is neither opened nor replaced. The move ends if its source is due for replacement, and then queues the change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use model::PartitionEpoch;
use model::{DirectoryId, LeaderEpoch, PartitionId, TopicPartition};
use replication::AttachAt;
use replication::lane::{LogExtent, PartitionKey};
use replication::link::Alteration;
use runtime::sync::Semaphore;
use runtime::{Clock, Disk, Effects};
use storage::{AppendError, Log, LogDir, LogManager, ReadError};

use super::feed::{first_batch_start, read_batches};
use super::replica_manager::without_upkeep;
use super::{Partition, ReplicaManager, Throttle};
use crate::metadata::TopicImage;
use crate::mutant::{Mutant, planted};

/// What is copied at a time.
const PIECE_BYTES: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(20);
/// How often a closed partition checks whether the metadata has its move.
const RECORD_PAUSE: Duration = Duration::from_millis(1);
const NOTE_ENDING: &str = ".moving";
/// How long a leader waits for pending acknowledgements before its last step. The move goes on after that, so that it ends under any load.
const ACKS_TIME_MAX: Duration = Duration::from_secs(1);

/// What a move asks for the appends to its partition.
pub(crate) enum AppendFlow {
    Hold,
    Resume,
}

/// The moves of one shard.
pub(super) struct Moves {
    wanted: RefCell<BTreeMap<PartitionKey, DirectoryId>>,
    pub(super) turn: Semaphore,
    /// The partition whose turn it is.
    pub(super) current: Cell<Option<PartitionKey>>,
    /// `current` moves between shards, not between directories.
    pub(super) is_handover: Cell<bool>,
}

impl Default for Moves {
    fn default() -> Self {
        Self {
            wanted: RefCell::default(),
            turn: Semaphore::new(1),
            current: Cell::new(None),
            is_handover: Cell::new(false),
        }
    }
}

impl Moves {
    /// Whether a move is working on the directories of this partition.
    pub(super) fn is_running(&self, key: PartitionKey) -> bool {
        self.current.get() == Some(key)
    }
}

/// The partition is offline while the records that arrived during the last sync are copied. A slower sync than this is repeated first.
const QUICK_SYNC: Duration = Duration::from_secs(1);

/// The most syncs before the partition goes offline, so that a move ends under any load.
const SYNCS_MAX: u32 = 8;

/// The file which says that what a directory has of a partition may be the lesser of two copies.
#[must_use]
pub fn move_note(dir: &LogDir, key: PartitionKey) -> PathBuf {
    dir.path().join(format!("{}-{}{NOTE_ENDING}", key.topic, key.partition))
}

fn noted_in(name: &str) -> Option<PartitionKey> {
    let (topic, partition) = name.strip_suffix(NOTE_ENDING)?.rsplit_once('-')?;
    Some(PartitionKey { topic: topic.parse().ok()?, partition: PartitionId(partition.parse().ok()?) })
}

impl<E: Effects> ReplicaManager<E> {
    /// Have a replica go to a directory; its own ends a move. `ask` takes an alteration to the controller.
    pub fn move_replica(
        self: &Rc<Self>,
        key: PartitionKey,
        to: DirectoryId,
        ask: impl AsyncFn(Alteration) + 'static,
    ) {
        self.move_replica_holding(key, to, ask, async |_| true);
    }

    /// As [`ReplicaManager::move_replica`]. A leader calls `gate` before and after the last step, so that its producers get no errors.
    /// `gate` returns false if it cannot hold them back yet.
    pub(crate) fn move_replica_holding(
        self: &Rc<Self>,
        key: PartitionKey,
        to: DirectoryId,
        ask: impl AsyncFn(Alteration) + 'static,
        gate: impl AsyncFn(AppendFlow) -> bool + 'static,
    ) {
        if self.moves.wanted.borrow_mut().insert(key, to).is_some() {
            return;
        }
        let replicas = Rc::clone(self);
        self.effects.spawn(async move {
            let (_turn, mut tried) = (replicas.moves.turn.acquire(1).await, None);
            while let Some(to) = replicas.wanted_in(key).filter(|to| tried.replace(*to) != Some(*to)) {
                if let Some(partition) = replicas.hosted(key.topic, key.partition).filter(|it| it.log.log_dir().directory_id() != to) {
                    replicas.moves.current.set(Some(key));
                    match replicas.carry_out(&partition, to, &ask, &gate).await {
                        Ok(()) => tracing::info!(partition = %partition.name, "replica moved to another log directory"),
                        Err(error) => tracing::warn!(partition = %partition.name, %error, "cannot move the replica to another log directory"),
                    }
                    replicas.tidy(key, &partition.name).await;
                }
            }
            replicas.moves.wanted.borrow_mut().remove(&key);
        });
    }

    /// The directory that a replica is on its way to, and what is there so far.
    #[must_use]
    pub fn future_of(&self, partition: &Partition<E>) -> Option<(DirectoryId, Option<Rc<Log<E>>>)> {
        let to =
            self.wanted_in(partition.key()).filter(|to| *to != partition.log.log_dir().directory_id())?;
        Some((to, self.logs.manager(to).ok()?.log(&partition.name)))
    }

    /// Complete when no move has anything on disk of a replica that is none any more: the next log of that name may be due.
    pub(super) async fn futile_move_ended(&self) {
        while self.moves.current.get().is_some_and(|key| !self.is_replica(key)) {
            self.effects.clock().sleep(PAUSE).await;
        }
    }

    fn is_replica(&self, key: PartitionKey) -> bool {
        self.image().partition(key).is_some_and(|it| it.replicas.contains(&self.node))
    }

    fn wanted_in(&self, key: PartitionKey) -> Option<DirectoryId> {
        self.moves
            .wanted
            .borrow()
            .get(&key)
            .copied()
            .filter(|_| !self.is_stopping() && !self.may_lag() && self.is_replica(key))
    }

    async fn carry_out(
        self: &Rc<Self>,
        partition: &Rc<Partition<E>>,
        to: DirectoryId,
        ask: &impl AsyncFn(Alteration),
        gate: &impl AsyncFn(AppendFlow) -> bool,
    ) -> anyhow::Result<()> {
        let (key, manager, source) = (partition.key(), self.logs.manager(to)?, &partition.log);
        let topic = self.image().topic_by_id(key.topic).cloned().context("the topic was deleted")?;
        let _hold = source.hold_tombstones();
        self.check_source(partition)?;
        for dir in [manager.dir(), source.log_dir()] {
            self.effects.disk().write_file(&move_note(dir, key), Vec::new()).await?;
        }
        let name_lock = self.logs.dirs().lock_name(&self.effects, &partition.name).await;
        self.check_source(partition)?;
        manager.delete_unopened(&partition.name, key.topic, |_| true).await?;
        let copy = manager
            .open_log(partition.name.clone(), key.topic, without_upkeep((*source.config()).clone()))
            .await?;
        drop(name_lock);
        ensure!(copy.topic_id() == key.topic, "the topic was deleted and created again");
        let (mut is_synced, mut syncs) = (false, 0);
        loop {
            let (disk, left) = (manager.stats(), source.size_bytes().saturating_sub(copy.size_bytes()));
            ensure!(
                disk.disk_available_bytes > disk.disk_reserve_bytes.saturating_add(left),
                "the destination directory has too little free space"
            );
            let end = source.log_end_offset();
            let bytes = self.copy_piece(partition, manager, &copy).await?;
            self.check_wanted(partition, to)?;
            if copy.log_end_offset() >= end && !partition.is_being_cut() {
                if is_synced {
                    break;
                }
                // While clients are served: they wait only for what comes meanwhile.
                let began = self.effects.clock().now();
                copy.flush().await?;
                copy.checkpoint().await?;
                syncs += 1;
                is_synced = self.effects.clock().now().since(began) < QUICK_SYNC || syncs == SYNCS_MAX;
            }
            let clock = self.effects.clock();
            let next = clock.now() + if bytes == 0 { PAUSE } else { self.charge(Throttle::Move, bytes) };
            while clock.now() < next && self.wanted_in(key) == Some(to) {
                clock.sleep_until(next.min(clock.now() + PAUSE)).await;
            }
        }
        if !partition.leads() {
            return self.switch_to(copy, partition, &topic, ask).await;
        }
        while !gate(AppendFlow::Hold).await {
            self.effects.clock().sleep(RECORD_PAUSE).await;
            self.check_wanted(partition, to)?;
        }
        // A producer whose batch is appended but not acknowledged would send it again.
        let (clock, began) = (self.effects.clock(), self.effects.clock().now());
        while partition.has_waiting_producers()
            && clock.now().since(began) < ACKS_TIME_MAX
            && !planted(Mutant::HandsOverUnacknowledged)
        {
            clock.sleep(RECORD_PAUSE).await;
        }
        let switched = self.switch_to(copy, partition, &topic, ask).await;
        gate(AppendFlow::Resume).await;
        switched
    }

    /// The last step: close the partition, complete the copy, and serve that.
    async fn switch_to(
        self: &Rc<Self>,
        copy: Rc<Log<E>>,
        partition: &Rc<Partition<E>>,
        topic: &Arc<TopicImage>,
        ask: &impl AsyncFn(Alteration),
    ) -> anyhow::Result<()> {
        let (key, to, source) = (partition.key(), copy.log_dir().directory_id(), &partition.log);
        let manager = self.logs.manager(to)?;
        self.check_wanted(partition, to)?;
        ensure!(!partition.is_being_cut(), "the log is being truncated; request the move again");
        self.set_hosted(key.topic, key.partition, None);
        self.close(partition);
        let finished = self.finish_copy(partition, manager, &copy).await;
        let directory = if finished.is_ok() { to } else { source.log_dir().directory_id() };
        self.put_on_record(key, directory, partition.leader_epoch(), ask).await?;
        self.host(
            topic,
            key.partition,
            if finished.is_ok() && self.counts_on(key, to) { copy } else { Rc::clone(source) },
        );
        finished
    }

    fn check_wanted(&self, source: &Partition<E>, to: DirectoryId) -> anyhow::Result<()> {
        ensure!(
            self.wanted_in(source.key()) == Some(to) && source.is_usable(),
            "the move was cancelled, or the replica is offline or removed"
        );
        self.check_source(source)
    }

    /// Refuse to copy an outdated log. If it is misplaced, the destination may hold the log that the metadata names.
    fn check_source(&self, source: &Partition<E>) -> anyhow::Result<()> {
        ensure!(
            !self.is_misplaced(source) && !self.log_changes.is_replaced(source.key()),
            "the log is outdated; request the move again when the replica is in sync"
        );
        Ok(())
    }

    /// Take one step towards the same records; yield how many bytes were copied.
    async fn copy_piece(
        &self,
        partition: &Partition<E>,
        manager: &LogManager<E>,
        copy: &Rc<Log<E>>,
    ) -> anyhow::Result<usize> {
        let (source, end) = (&partition.log, copy.log_end_offset());
        let first =
            if end < source.log_start_offset() { first_batch_start(partition).await } else { Ok(None) };
        let first = match first {
            Err(error) if error.is_passing() || matches!(error, ReadError::OffsetOutOfRange { .. }) => {
                return Ok(0);
            }
            first => first?,
        };
        let read = read_batches(source, end.max(source.log_start_offset()), PIECE_BYTES).await;
        // Behind the read: the source may have been cut meanwhile.
        let start = first.unwrap_or(source.log_start_offset()).min(source.log_start_offset());
        match (LogExtent { start, ..partition.extent() }.attach_at(&extent_of(copy)), read) {
            (AttachAt::LogStart(start), _) => copy.reset_to(start, storage::CutCommitted::Allow).await?,
            (AttachAt::End(common), _) if common < end => {
                copy.truncate_to(common, storage::CutCommitted::Allow).await?;
            }
            (_, Err(error)) if error.is_passing() || matches!(error, ReadError::OffsetOutOfRange { .. }) => {}
            (_, Ok(parts)) if parts.is_empty() => {}
            (_, read) => {
                let batches = read?.concat();
                if source.has_gaps() {
                    copy.allow_gaps().await?;
                }
                manager.admitted(batches.len()).await;
                return match copy.append_as_follower(
                    &batches,
                    LeaderEpoch(i32::MAX),
                    self.effects.clock().unix_ms(),
                ) {
                    Ok(_) | Err(AppendError::OverBudget) => Ok(batches.len()),
                    Err(error) => Err(error.into()),
                };
            }
        }
        Ok(0)
    }

    /// Make the copy of a closed partition all that it is, on stable storage.
    async fn finish_copy(
        &self,
        partition: &Partition<E>,
        manager: &LogManager<E>,
        copy: &Rc<Log<E>>,
    ) -> anyhow::Result<()> {
        let source = &partition.log;
        while self.copy_piece(partition, manager, copy).await? > 0 {}
        ensure!(
            copy.log_end_offset() == source.log_end_offset(),
            "the log changed during the last step of the move; request the move again"
        );
        copy.update_high_watermark(source.high_watermark());
        copy.flush().await?;
        copy.adopt_producers(source).await?;
        copy.advance_log_start(source.log_start_offset()).await?;
        Ok(manager.write_views([(&**copy, source.view())]).await?)
    }

    /// Complete when the replica is in `directory` in a later epoch, or is none any more.
    pub(super) async fn put_on_record(
        &self,
        key: PartitionKey,
        directory: DirectoryId,
        closed_in: LeaderEpoch,
        ask: &impl AsyncFn(Alteration),
    ) -> anyhow::Result<()> {
        let pending = || {
            let image = self.image();
            let record = image.partition(key).filter(|it| it.replicas.contains(&self.node))?;
            (record.leader_epoch <= closed_in || record.directory(self.node) != directory)
                .then_some(PartitionEpoch(record.partition_epoch))
        };
        while let Some(partition_epoch) = pending() {
            ensure!(!self.is_stopping(), "the broker is shutting down");
            ask(Alteration::Move { partition_epoch, directory }).await;
            let clock = self.effects.clock();
            let ask_again = clock.now() + PAUSE;
            while pending().is_some() && clock.now() < ask_again {
                clock.sleep(RECORD_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Whether the metadata has a replica in this directory, or acknowledged records may be only there.
    pub(super) fn counts_on(&self, key: PartitionKey, directory: DirectoryId) -> bool {
        self.image().partition(key).is_some_and(|it| {
            it.directory(self.node) == directory || it.record().durable.among.contains(&directory)
        })
    }

    /// Whether the metadata has the replica in another working directory than the open log is in: that was opened by an older image.
    pub(super) fn is_misplaced(&self, partition: &Partition<E>) -> bool {
        let mut others = self
            .logs
            .dirs()
            .working()
            .map(|dir| dir.directory_id())
            .filter(|other| *other != partition.log.log_dir().directory_id());
        others.any(|other| {
            self.image().partition(partition.key()).is_some_and(|it| it.directory(self.node) == other)
        })
    }

    /// Remove what moves of an earlier life have left. The image has to know all of that life.
    pub async fn tidy_moves(self: Rc<Self>) {
        let _turn = self.moves.turn.acquire(1).await;
        for manager in self.logs.all().iter().filter(|_| self.logs.dirs().are_several()) {
            let entries = self.effects.disk().list_dir(manager.dir().path()).await.unwrap_or_default();
            for key in entries
                .iter()
                .filter_map(|entry| noted_in(&entry.name))
                .filter(|key| (self.owns)(key.topic, key.partition))
            {
                if let Some(topic) = self.image().topic_by_id(key.topic) {
                    self.tidy(key, &TopicPartition::new(topic.name.clone(), key.partition)).await;
                }
            }
        }
    }

    /// Delete the copies that do not count, and the notes. What stays the next start finds.
    async fn tidy(self: &Rc<Self>, key: PartitionKey, name: &TopicPartition) {
        self.moves.current.set(Some(key));
        for manager in self.logs.all().iter().take_while(|_| !self.is_stopping() && !self.may_lag()) {
            let (directory, note) = (manager.dir().directory_id(), move_note(manager.dir(), key));
            if self.effects.disk().read_file(&note, 0).await.is_err() {
                continue;
            }
            let name_lock = self.logs.dirs().lock_name(&self.effects, name).await;
            let is_served = self
                .hosted(key.topic, key.partition)
                .is_some_and(|it| it.log.log_dir().directory_id() == directory);
            let deleted = match manager.log(name) {
                _ if is_served || self.counts_on(key, directory) => Ok(()),
                Some(log) if log.topic_id() == key.topic => manager.delete_log(name).await,
                _ => manager.delete_unopened(name, key.topic, |_| true).await,
            };
            drop(name_lock);
            if deleted.is_ok() {
                let _harmless = self.effects.disk().remove_file(&note).await;
            }
        }
        self.moves.current.set(None);
        drop(self.add_log_changes(vec![(key.topic, key.partition)]));
    }
}

/// What a log has.
pub(super) fn extent_of<E: Effects>(log: &Log<E>) -> LogExtent {
    LogExtent { start: log.log_start_offset(), end: log.log_end_offset(), epochs: log.epochs() }
}
