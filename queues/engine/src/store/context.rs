//! Everything in a store but its queues, so that one queue can be borrowed next to it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use queue_types::{
    BlockReason, Catalog, FromStore, GatewayId, Message, Peeked, PipeId, QueueId, Sender, StoreId,
    TableVersion, WallTime,
};

use super::mqtt::MqttLeader;
use super::numbering::Agreement;
use crate::clock::{Clock, NEVER, RETRY_MS, Stamp};
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::state::fifo::PAGE_SPAN;
use crate::state::pipes::{PipeChange, Session};
use crate::state::timers::TimerChange;
use crate::state::transfers::TransferChange;
use crate::state::{Common, Effect};
use crate::{Config, Live, Notice, Now, Output};

/// Stopping is better than committing an effect that no successor could replay.
pub(super) const FITS: &str = "the leader derives its effects from its state";

/// Output that waits for a commit.
#[derive(Debug)]
pub(super) enum Held {
    Events(Sender, Vec<FromStore>),
    Remove(QueueId),
    EndedSession(QueueId),
    Live(Live),
    ToSubscribers(GatewayId, (TableVersion, Message)),
    Peeked(u64, Vec<Peeked>),
    Notice(Notice),
}

/// How much of the memory budget is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pressure {
    Low,
    /// Over half: tails are paged early, and prefetch is capped.
    High,
    /// All of it: publishers are blocked, and consumers get one message at a time.
    Full,
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) clock: Clock,
    pub(super) now: Stamp,
    pub(super) wall: WallTime,
    pub(super) wake_at: u64,
    /// The newest routing table that this leader has used.
    pub(super) table: TableVersion,
    pub(super) log: Log,
    pub(super) common: Common,
    pub(super) mqtt: MqttLeader,
    /// Each item with the offset that must be committed first.
    pub(super) held: VecDeque<(u64, Held)>,
    /// Those whose causes are committed.
    pub(super) notices: Vec<Notice>,
    pub(super) agreements: BTreeMap<StoreId, Agreement>,
    pub(super) runnable: VecDeque<QueueId>,
    pub(super) alarms: BTreeSet<(u64, QueueId)>,
    /// Queues whose outbox waits for other transfers to finish, or for disk space.
    pub(super) stalled: BTreeSet<QueueId>,
    /// The one that ran first when they were last released.
    first_released: QueueId,
    /// Queues with dead letters that the next routing table may have a target for.
    pub(super) unrouted: BTreeSet<QueueId>,
    /// The last [`Catalog::rights_version`].
    pub(super) rights: u64,
    /// Grows when all queues must check their consumers and open entries.
    pub(super) pipe_epoch: u64,
    /// Counts effects and other units of work.
    pub(super) work: usize,
    /// The bytes that outboxes have copied on a full disk since the last mark.
    pub(super) copied_bytes: u64,
    pub(super) feed_routed: u64,
    pub(super) feed_dropped: u64,
    pub(super) queue_memory: usize,
    /// The part of it that share-partitions take.
    pub(super) share_memory: usize,
    /// The number of pages in the queues of MQTT sessions.
    pub(super) session_pages: usize,
    common_memory: usize,
    pub(super) pressure: Pressure,
    pub(super) blocked_by_runner: Option<BlockReason>,
    /// What the gateways were last told.
    pub(super) blocked: Option<BlockReason>,
}

impl Context {
    pub(super) fn new(mut config: Config, log: Log, mut common: Common, now: Now) -> Self {
        config.page_entries = config.page_entries.clamp(1, PAGE_SPAN);
        config.work_per_poll = config.work_per_poll.max(1);
        config.transfers_max = config.transfers_max.max(1);
        config.window_bytes = config.window_bytes.max(1);
        let clock = Clock::after(log.header.stamp, now);
        let now = clock.read(now);
        for pipe in common.pipes.open.values_mut() {
            pipe.session.applied = pipe.last;
            pipe.session.heard_at = now.time;
        }
        Self {
            mqtt: MqttLeader::new(&config, now),
            config,
            clock,
            now,
            wall: WallTime::new(now.wall_ms),
            wake_at: 0,
            table: log.header.table,
            log,
            common,
            held: VecDeque::new(),
            notices: Vec::new(),
            agreements: BTreeMap::new(),
            runnable: VecDeque::new(),
            alarms: BTreeSet::new(),
            stalled: BTreeSet::new(),
            first_released: QueueId(0),
            unrouted: BTreeSet::new(),
            rights: 0,
            pipe_epoch: 1,
            work: 0,
            copied_bytes: 0,
            feed_routed: 0,
            feed_dropped: 0,
            queue_memory: 0,
            share_memory: 0,
            session_pages: 0,
            common_memory: 0,
            pressure: Pressure::Low,
            blocked_by_runner: None,
            blocked: None,
        }
    }

    pub(super) fn set_time(&mut self, now: Now) {
        let now = self.clock.read(now);
        // A store with gateways polls more often than this. So it was paused itself, and their silence means nothing.
        if now.time > self.now.time.saturating_add(self.config.silence_ms / 2) {
            self.common.pipes.open.values_mut().for_each(|pipe| pipe.session.heard_at = now.time);
        }
        self.now = Stamp { time: now.time.max(self.now.time), ..now };
        self.wall.unix_ms = now.wall_ms;
    }

    /// Whether `time` has come. If not, the store polls again then.
    pub(super) fn is_due(&mut self, time: u64) -> bool {
        if time > self.now.time {
            self.wake(time);
        }
        time <= self.now.time
    }

    pub(super) fn wake(&mut self, time: u64) {
        self.wake_at = self.wake_at.min(time);
    }

    pub(super) fn poll_again(&mut self) {
        self.wake_at = 0;
    }

    /// Whether the table is new enough that a queue which it lacks has been deleted.
    pub(super) fn accept_table(&mut self, catalog: &dyn Catalog) -> bool {
        let is_current = catalog.version() >= self.table || planted(Mutant::DropsByStaleTable);
        if is_current {
            (self.table, self.rights) = (catalog.version(), catalog.rights_version());
        }
        is_current
    }

    /// The session of an open pipe.
    pub(super) fn session(&mut self, pipe: PipeId) -> &mut Session {
        &mut self.common.pipes.open.get_mut(&pipe).expect("the caller has checked the pipe").session
    }

    pub(super) fn change_pipes(&mut self, change: &PipeChange) {
        self.common.pipes.apply(change).expect(FITS);
        self.log.add_effect(&Effect::Pipes(Cow::Borrowed(change)));
    }

    pub(super) fn change_timers(&mut self, change: &TimerChange) {
        self.common.timers.apply(change).expect(FITS);
        self.log.add_effect(&Effect::Timers(Cow::Borrowed(change)));
    }

    pub(super) fn change_transfers(&mut self, change: &TransferChange) {
        self.log.add_garbage(self.common.transfers.apply(change).expect(FITS));
        self.log.add_effect(&Effect::Transfers(Cow::Borrowed(change)));
    }

    pub(super) fn is_batch_full(&self) -> bool {
        self.log.open_bytes() >= self.config.batch_bytes
    }

    /// A batch may end here.
    pub(super) fn end_step(&mut self) {
        if self.is_batch_full() {
            self.log.close(self.now);
        }
    }

    pub(super) fn hold(&mut self, item: Held) {
        self.held.push_back((self.log.end(), item));
    }

    pub(super) fn notify(&mut self, notice: Notice) {
        self.hold(Held::Notice(notice));
    }

    /// The first queue to run may take all that has become free, so they take turns.
    pub(super) fn release_stalled(&mut self) {
        let mut stalled = Vec::from_iter(std::mem::take(&mut self.stalled));
        let served = stalled.partition_point(|&id| id <= self.first_released);
        stalled.rotate_left(served);
        self.first_released = stalled.first().copied().unwrap_or(self.first_released);
        self.runnable.extend(stalled);
        self.poll_again();
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.blocked_by_runner == Some(BlockReason::Disk)
    }

    pub(super) const fn memory(&self) -> usize {
        self.queue_memory + self.common_memory
    }

    /// Log a step of the wall clock while anything waits for a time, or a successor would take the step for downtime.
    pub(super) fn watch_wall_clock(&mut self) {
        if self.common.timers.first().is_some()
            || !self.alarms.is_empty()
            || self.common.mqtt.next_deadline() != NEVER
        {
            if self.now.has_stepped_since(self.log.header.stamp) {
                self.log.add_effect(&Effect::Clock);
            }
            self.wake((self.now.time + 1).next_multiple_of(RETRY_MS));
        }
    }

    pub(super) fn update_pressure(&mut self) {
        // A level ends a sixteenth of the budget below its start.
        let reaches = |level: Pressure, sixteenths: usize| {
            self.memory() > self.config.memory_bytes / 16 * (sixteenths - usize::from(self.pressure >= level))
        };
        let levels = [(Pressure::Full, 16), (Pressure::High, 8)];
        let pressure =
            levels.into_iter().find(|&(level, at)| reaches(level, at)).map_or(Pressure::Low, |it| it.0);
        if pressure != self.pressure {
            self.pipe_epoch += u64::from(pressure < self.pressure);
            self.pressure = pressure;
            self.poll_again();
        }
    }

    fn update_blocked(&mut self) {
        let blocked =
            self.blocked_by_runner.or((self.pressure == Pressure::Full).then_some(BlockReason::Memory));
        if std::mem::replace(&mut self.blocked, blocked) != blocked {
            self.release_stalled();
            for pipe in self.common.pipes.open.values_mut() {
                pipe.session.send(FromStore::Blocked(blocked));
            }
        }
    }

    pub(super) fn finish_poll(&mut self, out: &mut Output) {
        self.common_memory = self.common.timers.memory() + self.common.transfers.memory();
        self.update_pressure();
        self.update_blocked();
        self.log.close(self.now);
        out.batches.append(&mut self.log.closed);
        for pipe in self.common.pipes.open.values_mut().filter(|pipe| !pipe.session.events.is_empty()) {
            let events = std::mem::take(&mut pipe.session.events);
            self.held.push_back((self.log.end(), Held::Events(pipe.sender, events)));
        }
        let committed = self.log.committed;
        let is_early = |item: &Held| match item {
            Held::Live(_) => planted(Mutant::LiveBeforeCommit),
            _ => planted(Mutant::DeliversBeforeCommit),
        };
        while let Some((_, item)) = self.held.pop_front_if(|(end, item)| *end <= committed || is_early(item))
        {
            match item {
                Held::Events(sender, events) => out.events.push((sender, events)),
                Held::ToSubscribers(gateway, message) => out.to_subscribers.push((gateway, message)),
                Held::EndedSession(session) => out.ended_sessions.push(session),
                Held::Remove(queue) => out.remove.push(queue),
                Held::Live(live) => out.live = Some(live),
                Held::Peeked(token, found) => out.peeked.push((token, found)),
                Held::Notice(notice) => self.notices.push(notice),
            }
        }
        let next = self.log.cache.poll(self.now.time, committed, &mut out.reads);
        self.wake(next);
    }
}
