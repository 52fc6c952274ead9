//! A partition that this shard hosts: its log, its replica and everybody who waits for either.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use model::{LeaderEpoch, NodeId, Offset, PartitionEpoch, TopicId, TopicPartition};
use replication::lane::{Led, LogExtent, PartitionKey, Watermarks};
use replication::link::Alteration;
use replication::{
    Acks, Action, Input, LagLimits, Millis, PartitionRecord, PartitionReplica, RecoveryReport, ReplicaConfig,
    ReplicationError, Role,
};
use runtime::{Clock, Effects, Monotonic};
use storage::{
    AppendError, AppendOrigin, Log, LogEvent, LogSubscriber, ReadError, StorageError, TruncateError,
};

use super::acks::{AckWait, AckWaiters};
use super::census::Counted;
use super::fetch_waits::{FetchWait, FetchWaiters};
use super::lease::NewerEpoch;
use super::load::Traffic;
use super::marks::Mark;
use super::offline_partitions::{OfflinePartition, OfflinePartitions};
use super::repairs::is_damage;
use super::replica_state::{RecoveredLog, ReplicaState, Stepped, Transition};
use super::replica_tasks::{Cut, ReplicaTasks};
use super::tier::Tier;
use super::transactions::Tickets;
use super::writer::Writer;
use super::{Changes, CurrentLeader, LeadershipSubscriber, PartitionError};
use crate::mutant::{Mutant, planted};

/// One partition. Lives on the shard that owns it.
pub struct Partition<E: Effects> {
    /// The name.
    pub name: TopicPartition,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The records.
    pub log: Rc<Log<E>>,
    /// Bytes that clients have produced since they were last taken. Who publishes them keeps the totals, which so outlive a log
    /// that is opened again.
    pub produced_bytes: Cell<u64>,
    /// Those of its shard.
    pub effects: E,
    state: RefCell<ReplicaState>,
    acks: AckWaiters,
    fetches: FetchWaiters,
    /// The shard looks for requests whose time is up.
    pub(super) is_awaited: Cell<bool>,
    /// Who was told that this node leads, and hears when what its own log tells ends that.
    told: RefCell<Option<Rc<dyn LeadershipSubscriber<E>>>>,
    offline: Arc<OfflinePartitions>,
    this: Weak<Self>,
    pub(super) tasks: Rc<ReplicaTasks<E>>,
    /// Who copies records from or to other brokers, and is told of whatever changes; nobody where there is no other replica.
    watchers: RefCell<Vec<Weak<Changes>>>,
    /// It is among those that are reviewed.
    is_restless: Cell<bool>,
    pub(super) counted: Counted,
    /// See [`Partition::note_work`].
    pub(super) work: Cell<u64>,
    pub(crate) traffic: Traffic,
    pub(crate) writer: Cell<Writer>,
    pub(crate) tier: Tier,
    pub(super) mark: Cell<Option<Mark>>,
    /// It takes no role until its log is loaded from a recovery point.
    pub(super) is_unloaded: Cell<bool>,
    /// Where the logs of followers begin, as they have said.
    follower_starts: RefCell<BTreeMap<NodeId, Offset>>,
    /// The leader's log start when this replica last attached to it.
    pub(crate) leader_log_start: Cell<Offset>,
    /// It does not step down again before this.
    stays_until: Cell<Monotonic>,
    newer_epoch: RefCell<NewerEpoch>,
    pub(super) tickets: RefCell<Tickets>,
    /// While a replica is out of sync; on followers too, since it may catch up from any of them.
    tombstone_hold: Cell<Option<storage::TombstoneHold>>,
}

/// How long a leader stays that has stepped down for a full disk before: those of the others may be full, too.
const STEP_DOWN_PAUSE: Duration = Duration::from_secs(5);

/// How often a waiter checks whether a truncation has ended.
const CUT_PAUSE: Duration = Duration::from_millis(10);

impl<E: Effects> Partition<E> {
    /// Host a replica with what is in `log`, as the controller's record has it, and listen to the log from now on.
    ///
    /// # Panics
    /// If the log is durable beyond its end.
    pub(super) fn host(
        effects: E,
        node: NodeId,
        log: Rc<Log<E>>,
        is_sole: bool,
        config: ReplicaConfig,
        offline: Arc<OfflinePartitions>,
        tasks: Rc<ReplicaTasks<E>>,
    ) -> Rc<Self> {
        let (log_end, durable_end) = (log.log_end_offset(), log.durable_end());
        // Where there is no other copy, all that is durable counts as acknowledged.
        let high_watermark = if is_sole { durable_end } else { log.high_watermark().min(log_end) };
        let recovered = RecoveredLog { log_end, durable_end, high_watermark, view: log.view() };
        let partition = Rc::new_cyclic(|this| Self {
            name: log.topic_partition().clone(),
            topic_id: log.topic_id(),
            log: Rc::clone(&log),
            produced_bytes: Cell::new(0),
            effects,
            state: RefCell::new(ReplicaState::recovered(node, recovered, config)),
            acks: AckWaiters::default(),
            fetches: FetchWaiters::default(),
            is_awaited: Cell::new(false),
            told: RefCell::default(),
            offline,
            this: Weak::clone(this),
            tasks,
            watchers: RefCell::default(),
            is_restless: Cell::new(false),
            counted: Counted::default(),
            work: Cell::new(0),
            traffic: Traffic::default(),
            writer: Cell::new(Writer::Clients),
            tier: Tier::default(),
            mark: Cell::new(None),
            is_unloaded: Cell::new(false),
            newer_epoch: RefCell::default(),
            tickets: RefCell::default(),
            tombstone_hold: Cell::default(),
            follower_starts: RefCell::default(),
            leader_log_start: Cell::new(Offset::ZERO),
            stays_until: Cell::new(Monotonic(0)),
        });
        log.subscribe(&partition);
        partition
    }

    /// Take over the first record.
    pub(super) fn begin(&self, record: PartitionRecord, config: ReplicaConfig) {
        self.apply_record(record, config);
        self.log.update_high_watermark(self.high_watermark());
    }

    /// Take over the controller's record of an image.
    pub(super) fn apply_record(&self, record: PartitionRecord, config: ReplicaConfig) -> Transition {
        let now = self.now();
        self.log.set_has_replicas(record.replicas.len() > 1);
        self.tombstone_hold
            .set((record.isr.len() < record.replicas.len()).then(|| self.log.hold_tombstones()));
        let stepped = self.state.borrow_mut().apply_record(record, config, now);
        let transition = stepped.transition;
        self.follow_up(stepped);
        transition
    }

    /// Whether a record of this age, with these settings, would change nothing.
    pub(super) fn is_current(&self, partition_epoch: PartitionEpoch, config: ReplicaConfig) -> bool {
        self.state.borrow().is_current(partition_epoch, config)
    }

    /// Append what this broker writes itself, decided in `epoch` at the wall-clock time `now_ms`; yield the offset behind it.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn append(
        &self,
        batch: &[u8],
        origin: AppendOrigin,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, AppendError> {
        let appended = self.log.append(batch, origin, epoch, now_ms)?;
        self.traffic.note_written(batch.len());
        self.appended();
        if self.log.reserve_left().is_some() {
            self.step_down();
        }
        Ok(appended.last_offset.plus(1))
    }

    /// Tell the replica that the log has grown.
    #[inline]
    pub fn appended(&self) {
        if let Some(mark) = self.mark.get().filter(Mark::is_open)
            && self.close_mark(mark)
        {
            self.state.borrow_mut().hold();
            self.tasks.held.borrow_mut().extend(self.this.upgrade());
        }
        self.step(Input::Appended { log_end: self.log.log_end_offset() });
    }

    /// Acknowledge the records that were held for the instant of a recovery point.
    pub(super) fn release(&self) {
        let stepped = self.state.borrow_mut().release();
        self.follow_up(stepped);
    }

    #[inline]
    fn step(&self, input: Input) {
        let now = self.now();
        let stepped = self.state.borrow_mut().step(input, now);
        self.follow_up_progress(stepped);
    }

    /// As [`Partition::follow_up`], for what may end a leadership without an image.
    fn follow_up_progress(&self, stepped: Stepped) {
        let is_deposed = stepped.transition == Transition::Deposed;
        self.follow_up(stepped);
        if is_deposed && let Some(subscriber) = self.told.take() {
            subscriber.deposed(self);
        }
    }

    /// Tell `subscriber` that this node leads.
    pub(super) fn tell_elected(self: &Rc<Self>, subscriber: Rc<dyn LeadershipSubscriber<E>>) {
        self.told.replace(Some(Rc::clone(&subscriber)));
        subscriber.elected(self);
    }

    pub(super) fn now(&self) -> Millis {
        Millis(self.effects.clock().recently().as_millis())
    }

    /// Carry out what a step decided.
    fn follow_up(&self, stepped: Stepped) {
        if stepped.transition != Transition::None {
            self.fence();
        }
        for action in stepped.actions {
            match action {
                Action::HighWatermarkAdvanced(high_watermark) => {
                    self.log.update_high_watermark(high_watermark);
                    self.acks.release(Acks::All, high_watermark);
                    self.fetches.wake();
                }
                Action::LeaderAckAdvanced(offset) => self.acks.release(Acks::Leader, offset),
                Action::WriteView(_)
                | Action::Truncate(_)
                | Action::Reset(_)
                | Action::AlterIsr(_)
                | Action::Settle(_) => self.have_done(action),
            }
        }
        self.tell_watchers();
        self.tasks.census.note_change(self);
        if !self.is_restless.get() && self.has_other_replicas() {
            self.is_restless.set(true);
            self.tasks.restless.borrow_mut().insert(self.key());
        }
    }

    /// Ask for the ISR that followers deserve, if this node leads; say whether time alone will not change that.
    pub(super) fn review(&self, limits: LagLimits, is_strict: bool, fenced: &BTreeSet<NodeId>) -> bool {
        if self.leads() {
            if !is_strict {
                self.state.borrow_mut().keep_needed_members();
            }
            let fenced = self.look_at_replica(|it| {
                it.record().replicas.keys().copied().filter(|node| fenced.contains(node)).collect()
            });
            let _nobody_may_join = self.hear(Input::ReviewIsr { limits, fenced });
        }
        let is_at_rest = self.look_at_replica(|replica| replica.is_at_rest(fenced));
        self.is_restless.set(!is_at_rest);
        is_at_rest
    }

    /// Whether the log is all that it was, and takes more. Else no other replica may go by it.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.state.borrow().can_follow()
            && matches!(self.log.offline(), None | Some(StorageError::Truncating))
    }

    /// Leave the ISR, and so give up any leadership, if the other replicas are enough: this one's disk is full.
    pub fn step_down(&self) {
        let now = self.effects.clock().now();
        let is_spare = self.look_at_replica(|it| it.record().isr.len() > it.config().min_insync_replicas());
        if is_spare && self.is_in_sync() && now >= self.stays_until.get() {
            self.stays_until.set(now + STEP_DOWN_PAUSE);
            self.tasks.alter(self.key(), Alteration::Withdraw { leader_epoch: self.leader_epoch() });
        }
    }

    /// Have another replica lead if a read has failed for a lasting reason. If the log knows the damage, its repair decides that.
    pub fn note_failed_read(&self, error: &ReadError) {
        let is_of_files =
            matches!(error, ReadError::Corrupt(_) | ReadError::Storage(StorageError::Io { .. }));
        if is_of_files && !error.is_passing() && self.log.damage().is_none() {
            self.make_way(1);
        }
    }

    /// Leave the ISR, and so the leadership, if it has `others_min` other members.
    pub(crate) fn make_way(&self, others_min: usize) {
        let now = self.effects.clock().now();
        if now >= self.stays_until.get() && self.look_at_replica(|it| it.isr().len() > others_min) {
            self.stays_until.set(now + STEP_DOWN_PAUSE);
            self.tasks.alter(self.key(), Alteration::Withdraw { leader_epoch: self.leader_epoch() });
        }
    }

    /// Note where the log of a follower begins.
    pub fn note_follower_start(&self, node: NodeId, log_start: Offset) {
        self.follower_starts.borrow_mut().insert(node, log_start);
    }

    /// The lowest offset that a replica in sync still has (KIP-107).
    #[must_use]
    pub fn low_watermark(&self) -> Offset {
        let starts = self.follower_starts.borrow();
        self.look_at_replica(|replica| {
            let followers = replica.isr().iter().filter(|node| **node != replica.node());
            followers
                .map(|node| starts.get(node).copied().unwrap_or(Offset::ZERO))
                .fold(self.log.log_start_offset(), Offset::min)
        })
    }

    /// Whether this replica is in the ISR.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.look_at_replica(|replica| replica.record().isr.contains(&replica.node()))
    }

    /// Hand on what takes time. Only partitions with other replicas want it.
    fn have_done(&self, action: Action) {
        let Some(this) = self.this.upgrade() else { return };
        match action {
            Action::WriteView(view) => self.tasks.write_view(this, view),
            Action::Truncate(end) => self.tasks.cut(this, Cut::To(end)),
            Action::Reset(start) => self.tasks.cut(this, Cut::Reset(start)),
            Action::AlterIsr(proposal) => self.tasks.alter(self.key(), Alteration::Isr { proposal }),
            Action::Settle(settle) => self.tasks.alter(self.key(), Alteration::Settle { settle }),
            Action::HighWatermarkAdvanced(_) | Action::LeaderAckAdvanced(_) => {}
        }
    }

    /// The view that was asked for is on disk.
    pub(super) fn view_written(&self, view: LeaderEpoch) {
        self.step(Input::ViewWritten { view });
    }

    /// The cut that was asked for is durable, or will never be.
    pub(super) fn log_cut(&self, outcome: Result<Offset, TruncateError>) {
        match outcome {
            Ok(log_end) => {
                if self.leads() {
                    // Elected meanwhile: what was noted of the epoch has been cut off, too.
                    self.log.assign_epoch(self.leader_epoch());
                }
                self.step(Input::Truncated { log_end });
                self.step(Input::Durable { durable_end: self.log.durable_end() });
            }
            Err(TruncateError::Storage(StorageError::Closed)) => {}
            Err(TruncateError::Storage(error)) => self.log_failed(&error),
            // The replica knows both, and asks for neither.
            Err(error) => {
                tracing::error!(partition = %self.name, %error, "the log cannot be truncated");
                let log_end = self.log.log_end_offset();
                let stepped =
                    self.state.borrow_mut().contradicted(ReplicationError::NotAskedToCut { log_end });
                self.follow_up_progress(stepped);
            }
        }
    }

    /// Have everybody who waits look for the leader, and what is appended from now on be of the new epoch.
    fn fence(&self) {
        let state = self.state.borrow();
        let (fence, contradiction) = (state.fence(), state.contradiction());
        let epoch = state.leads().then(|| state.epoch());
        drop(state);
        if let Some(epoch) = epoch {
            self.log.assign_epoch(epoch);
        }
        if let Some(error) = contradiction {
            let (name, reason) = (self.name.clone(), PartitionError::from(error).to_string());
            tracing::error!(partition = %name, reason, "partition is offline");
            self.offline.note(self.topic_id, OfflinePartition { name, is_readable: false, reason });
        }
        // Markers may be cut off before this node leads again.
        self.tickets.take();
        self.mark.set(None);
        self.acks.fail(&fence);
        self.fetches.wake();
    }

    /// What it is called between brokers.
    #[must_use]
    pub const fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic_id, partition: self.name.partition }
    }

    /// Look at what the durability rule has of it.
    pub fn look_at_replica<T>(&self, look: impl FnOnce(&PartitionReplica) -> T) -> T {
        look(self.state.borrow().replica())
    }

    /// The log's extent, for a leader to compare. See [`PartitionReplica::offer_log`].
    pub(crate) fn offer_log(&self) -> LogExtent {
        let log = self.extent();
        self.state.borrow_mut().offer_log(&log);
        log
    }

    /// See [`PartitionReplica::distrust_log`].
    pub(super) fn distrust_log(&self) {
        self.state.borrow_mut().distrust_log();
    }

    /// Whether other brokers have replicas.
    pub(super) fn has_other_replicas(&self) -> bool {
        self.state.borrow().replica().record().replicas.len() > 1
    }

    /// Whether a broker has a replica.
    pub(super) fn has_replica_on(&self, node: NodeId) -> bool {
        self.state.borrow().replica().record().replicas.contains_key(&node)
    }

    /// Take in what another replica says of itself or of this one, or [`Input::ReviewIsr`].
    ///
    /// # Errors
    /// [`ReplicationError`] if it comes too late or cannot be; nothing has changed.
    pub fn hear(&self, input: Input) -> Result<(), ReplicationError> {
        let now = self.now();
        let stepped = self.state.borrow_mut().hear(input, now)?;
        self.follow_up_progress(stepped);
        Ok(())
    }

    /// Whom this replica follows, and in which epoch, if anybody.
    #[must_use]
    pub fn followed(&self) -> Option<(NodeId, LeaderEpoch)> {
        let state = self.state.borrow();
        match state.replica().role() {
            Role::Follower { leader } | Role::Reconciling { leader: Some(leader) }
                if self.is_usable() && state.replica().is_replica() =>
            {
                Some((leader, state.epoch()))
            }
            _ => None,
        }
    }

    /// Whether the log is being cut: it has to know where it ends before it is compared with another.
    #[must_use]
    pub fn is_being_cut(&self) -> bool {
        self.state.borrow().replica().cutting().is_some()
    }

    /// Complete when no truncation is under way, or the log has failed.
    pub(crate) async fn until_uncut(&self) {
        while self.is_being_cut() && self.is_usable() {
            self.effects.clock().sleep(CUT_PAUSE).await;
        }
    }

    /// How far a follower tells its leader to be: the end of its log, and of what is on stable storage. Nothing before its log
    /// agrees with the leader's.
    #[must_use]
    pub fn follower_progress(&self) -> Option<(Offset, Option<Offset>)> {
        let state = self.state.borrow();
        let replica = state.replica();
        let follows = matches!(replica.role(), Role::Follower { .. }) && state.can_follow();
        follows.then(|| (replica.log_end(), replica.reported_durable_end()))
    }

    /// What this replica says to the controller while nobody leads and no replica is known to have everything.
    #[must_use]
    pub fn recovery_report(&self) -> Option<RecoveryReport> {
        let state = self.state.borrow();
        let report = state.replica().recovery_report().filter(|_| self.is_usable())?;
        let log_end = self.log.salvaged_from().map_or(report.log_end, |from| from.min(report.log_end));
        Some(RecoveryReport { log_end, ..report })
    }

    /// What the log has, for a comparison with another.
    #[must_use]
    pub fn extent(&self) -> LogExtent {
        super::moves::extent_of(&self.log)
    }

    /// How far the log is committed, and deleted.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        Watermarks { high_watermark: self.high_watermark(), log_start: self.log.log_start_offset() }
    }

    /// What followers have to know of the partition, if this node leads it.
    #[must_use]
    pub fn led(&self) -> Option<Led> {
        let (epoch, epoch_start) = {
            let state = self.state.borrow();
            let leads = state.leads() && self.is_usable() && state.replica().cutting().is_none();
            (state.epoch(), state.replica().epoch_start().filter(|_| leads)?)
        };
        Some(Led { epoch, epoch_start, log: self.extent(), watermarks: self.watermarks() })
    }

    /// Have `changes` told of everything that is new, until it is dropped.
    pub fn watch(&self, changes: &Rc<Changes>) {
        let mut watchers = self.watchers.borrow_mut();
        if !watchers.iter().any(|known| std::ptr::eq(known.as_ptr(), Rc::as_ptr(changes))) {
            watchers.push(Rc::downgrade(changes));
        }
    }

    fn tell_watchers(&self) {
        if self.watchers.borrow().is_empty() {
            return;
        }
        self.watchers.borrow_mut().retain(|watcher| {
            let watcher = watcher.upgrade();
            watcher.inspect(|changes| changes.note(self.key())).is_some()
        });
    }

    /// Check that this node leads, for somebody who knows of the leader epoch `known` ([`LeaderEpoch::NONE`] if of none).
    ///
    /// # Errors
    /// [`PartitionError`] if the partition cannot be read, the epoch is another one (KIP-320), or another node leads.
    pub fn check_leads(&self, known: LeaderEpoch) -> Result<(), PartitionError> {
        self.state.borrow().check_leads(known)
    }

    /// Check the epoch of a record that a client has. If it is newer than this replica's, another broker may lead by now.
    ///
    /// # Errors
    /// [`PartitionError::UnknownEpoch`] while the metadata of that epoch may still arrive.
    pub(crate) fn check_record_epoch(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let own = self.leader_epoch();
        let is_awaited = epoch > own
            && self.has_other_replicas()
            && self.newer_epoch.borrow_mut().is_awaited(own, self.effects.clock().now());
        if is_awaited { Err(PartitionError::UnknownEpoch(self.current_leader())) } else { Ok(()) }
    }

    /// Check that consumers may read here, whoever leads (KIP-392).
    ///
    /// # Errors
    /// As [`Partition::check_leads`], if this node has no replica.
    pub(super) fn check_has_replica(&self, known: LeaderEpoch) -> Result<(), PartitionError> {
        self.state.borrow().check_has_replica(known)
    }

    /// Who of `near` a consumer that is at `offset` should read from instead, if this node leads.
    #[must_use]
    pub fn preferred_reader(&self, near: &[NodeId], offset: Offset) -> Option<NodeId> {
        self.look_at_replica(|replica| replica.preferred_reader(near, offset))
    }

    /// Whether this node leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.state.borrow().leads()
    }

    /// Whether fewer replicas are in sync than `min.insync.replicas` asks for, so that nothing is acknowledged to acks=all.
    #[must_use]
    pub fn is_under_min_isr(&self) -> bool {
        self.state.borrow().replica().is_under_min_isr()
    }

    /// Who leads.
    #[must_use]
    pub fn current_leader(&self) -> CurrentLeader {
        self.state.borrow().current_leader()
    }

    /// What this replica was told that cannot be, if that is why it is offline.
    pub(super) fn contradiction(&self) -> Option<PartitionError> {
        self.state.borrow().contradiction().map(PartitionError::from)
    }

    /// The offset up to which consumers see records.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().high_watermark()
    }

    /// The high watermark that clients are told. `None` while a new leader does not know yet how far the one before it had come:
    /// its own may lag, and for clients it never falls (KIP-207).
    #[must_use]
    pub fn known_high_watermark(&self) -> Option<Offset> {
        let state = self.state.borrow();
        let high_watermark = state.high_watermark();
        let lags = state.replica().epoch_start().is_some_and(|start| start > high_watermark);
        (!lags).then_some(high_watermark)
    }

    /// The offset up to which `read_committed` consumers see records.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        if planted(Mutant::ReadsBeyondStable) {
            return self.high_watermark();
        }
        self.log.last_stable_offset().min(self.high_watermark())
    }

    /// The leader epoch.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.borrow().epoch()
    }

    /// Check that the end of the log is known. Behind damage there are records that were acknowledged, so a client
    /// must not take the first bad one for the end: it would start over, or skip what a repair brings back.
    ///
    /// # Errors
    /// [`PartitionError::Storage`] if the log is damaged.
    pub fn check_end_known(&self) -> Result<(), PartitionError> {
        match self.log.offline() {
            Some(error @ StorageError::Corrupt { .. }) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Answer `slot` of `wait` when everything below `offset` is acknowledged as `acks` asks. Return whether that is
    /// yet to come.
    #[inline]
    pub(super) fn wait_for_acks(&self, acks: Acks, offset: Offset, slot: usize, wait: &Rc<AckWait>) -> bool {
        let state = self.state.borrow();
        if state.acked_offset(acks) >= offset {
            return false;
        }
        if let Err(error) = state.check_acknowledges() {
            wait.fail(slot, error);
            return false;
        }
        self.acks.add(acks, offset, slot, wait);
        true
    }

    /// Complete when everything below `offset` is below the high watermark.
    ///
    /// # Errors
    /// [`PartitionError`] if that will not happen, or not while this node leads.
    pub async fn committed(&self, offset: Offset) -> Result<(), PartitionError> {
        let wait = AckWait::new();
        self.wait_for_acks(Acks::All, offset, 0, &wait);
        wait.wait().await.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Whether a request waits for an acknowledgement.
    pub(super) fn has_waiting_producers(&self) -> bool {
        !self.acks.is_empty()
    }

    /// Answer the requests whose time is up, and producers that wait in vain.
    pub(super) fn expire(&self, now: Monotonic, may_be_deposed: bool) {
        // Coordinators wait for ever.
        let any_time = Monotonic(u64::MAX - 1);
        if self.is_under_min_isr() {
            self.acks.expire(Acks::All, any_time, &PartitionError::NotEnoughReplicas);
        }
        let (until, error) = if may_be_deposed {
            (any_time, PartitionError::NotLeader(self.current_leader()))
        } else {
            (now, PartitionError::TimedOut)
        };
        [Acks::Leader, Acks::All].into_iter().for_each(|acks| self.acks.expire(acks, until, &error));
    }

    /// Wake `wait` when there may be more to read. It is forgotten when dropped.
    pub(super) fn register_fetch(&self, wait: &Rc<FetchWait>) {
        self.fetches.add(wait);
    }

    /// Have the fetches that wait read again.
    pub(super) fn wake_fetches(&self) {
        self.fetches.wake();
    }

    /// The topic is gone: tells everybody.
    pub(super) fn close(&self) {
        let stepped = self.state.borrow_mut().gone();
        self.follow_up(stepped);
    }

    /// Why nothing more is acknowledged, if the log is the reason.
    pub(super) fn failure(&self) -> Option<StorageError> {
        match self.state.borrow().check_acknowledges() {
            Err(PartitionError::Storage(error)) => Some(error),
            _ => None,
        }
    }

    pub(super) fn log_failed(&self, error: &StorageError) {
        if is_damage(error) {
            self.damaged();
        }
        tracing::error!(partition = %self.name, %error, "the log has failed and accepts no more writes");
        let stepped = self.state.borrow_mut().log_failed(error.clone());
        self.follow_up(stepped);
    }
}

impl<E: Effects> LogSubscriber for Partition<E> {
    #[inline]
    fn notify(&self, event: LogEvent<'_>) {
        match event {
            // It may be of what is cut off; the end of the cut says where the log stands.
            LogEvent::DurableEndAdvanced(_) if self.is_being_cut() => {}
            LogEvent::DurableEndAdvanced(durable_end) => self.step(Input::Durable { durable_end }),
            LogEvent::Failed(error) => self.log_failed(error),
            LogEvent::LogStartAdvanced(start) => {
                self.mark_start(start);
                self.tasks.census.note_change(self);
                self.tell_watchers();
            }
        }
    }

    fn resized(&self) {
        self.tasks.census.note_change(self);
    }

    fn damaged(&self) {
        self.tasks.damaged.note(self.key());
    }
}
