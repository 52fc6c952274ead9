//! The leader of a store: it turns commands and time into effects.

mod backlog;
mod checkpoint;
mod commands;
mod context;
mod dispatch;
mod enqueue;
mod expiry;
mod feed;
mod frames;
mod holdings;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod mark;
mod mqtt;
mod numbering;
mod outbox;
mod peek;
mod resume;
mod schedule;
mod sending;
mod share;
mod sources;
mod timers;
mod visit;

use bytes::Bytes;
use queue_types::{
    BlockReason, Catalog, GatewayId, QueueId, QueueInfo, QueueStats, Sender, StoreId, WallTime,
};

use self::context::Context;
pub use self::holdings::{Holding, HoldingOwner};
pub use self::mqtt::MqttStats;
use crate::clock::{NEVER, Stamp};
use crate::log::Log;
use crate::log::format::{Anchors, Header};
use crate::loss_mutant;
use crate::state::queue::Queue;
use crate::state::{Common, Effect, Queues};
use crate::{BadRecord, Config, Notice, Now, Output, StoreStats};

/// The state machine of one store. Call [`Store::poll`] after any input, after a change of the routing table, and at [`Store::deadline`].
#[derive(Debug)]
pub struct Store {
    queues: Queues,
    sources: sources::Sources,
    cx: Context,
    scan: schedule::Scan,
    checkpoints: checkpoint::Checkpoints,
    peeks: Vec<peek::Peek>,
    /// When to read ahead for the timers again.
    timers_read_at: u64,
}

impl Store {
    /// An empty store whose first record gets `next_offset`.
    #[must_use]
    pub fn new(config: Config, next_offset: u64, now: Now) -> Self {
        let header = Header {
            anchors: Anchors { replay_from: next_offset, live: None },
            stamp: Stamp { time: 0, wall_ms: now.wall_us.div_euclid(1000) },
            ..Header::default()
        };
        let log = Log::new(header, next_offset, config.cache_bytes);
        Self::lead(config, log, Queues::new(), Common::default(), now)
    }

    pub(crate) fn lead(config: Config, log: Log, queues: Queues, common: Common, now: Now) -> Self {
        let cx = Context::new(config, log, common, now);
        let (scan, checkpoints) = Default::default();
        Self {
            sources: sources::Sources::new(&queues),
            queues,
            cx,
            scan,
            checkpoints,
            peeks: Vec::new(),
            timers_read_at: 0,
        }
    }

    /// Do a bounded amount of work, close the open batch, and append to `out` what the runner has to do.
    pub fn poll(&mut self, now: Now, catalog: &dyn Catalog, out: &mut Output) {
        self.cx.set_time(now);
        self.cx.wake_at = NEVER;
        self.cx.log.cache.retry(self.cx.now.time);
        self.cx.close_silent_pipes();
        if self.cx.accept_table(catalog) {
            self.run_parked(catalog);
            self.fire_timers(catalog);
            self.run_mqtt(catalog);
            self.scan_queues(catalog);
            self.run_queues(catalog);
            self.watch_timers();
        }
        self.run_peeks();
        self.cx.send_transfers(out);
        self.cx.watch_wall_clock();
        self.run_checkpoint();
        self.cx.finish_poll(out);
    }

    /// When to poll again, on the monotonic clock. A time that has passed means that there is more work.
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        (self.cx.wake_at != NEVER).then(|| self.cx.clock.monotonic_us(self.cx.wake_at))
    }

    /// The log is committed up to `end`.
    pub fn committed(&mut self, end: u64) {
        self.cx.log.committed = self.cx.log.committed.max(end);
    }

    /// The result of a [`crate::Read`]. Each item is one or more whole batches. Records that are not among them are requested again.
    ///
    /// # Errors
    /// If the batches are invalid or have none of the records. The read then counts as failed.
    pub fn read_done(&mut self, id: u64, batches: &[Bytes]) -> Result<(), BadRecord> {
        self.cx.log.cache.read_done(id, batches)
    }

    /// A read has failed. Its records are requested again, one at a time.
    pub fn read_failed(&mut self, id: u64) {
        self.cx.log.cache.read_failed(id);
    }

    /// Block or unblock publishers for a reason outside the store.
    pub fn set_blocked(&mut self, reason: Option<BlockReason>) {
        self.cx.blocked_by_runner = reason;
    }

    /// The senders of the open pipes.
    pub fn senders(&self) -> impl Iterator<Item = Sender> {
        self.cx.common.pipes.open.values().map(|pipe| pipe.sender)
    }

    /// Tell the store of the steps of the wall clock, so that they shorten no TTL.
    pub fn set_wall_time(&mut self, time: WallTime) {
        self.cx.wall = time;
    }

    /// Change the memory limits.
    pub fn set_memory(&mut self, memory_bytes: usize, cache_bytes: usize) {
        self.cx.config.memory_bytes = memory_bytes;
        self.cx.log.cache.budget = cache_bytes;
    }

    /// Close the pipes of gateways that are gone, and drop the transfers to their local stores.
    pub fn fence(&mut self, is_gone: &dyn Fn(GatewayId) -> bool) {
        let gone = self.cx.common.pipes.select(|pipe| match pipe.sender {
            Sender::Gateway(gateway) | Sender::Store(StoreId::Local(gateway)) => is_gone(gateway),
            Sender::Store(StoreId::Shared(_)) => false,
        });
        gone.into_iter().for_each(|pipe| self.cx.close_pipe(pipe));
        self.drop_transfers_to(is_gone);
        self.cx.end_agreements(is_gone);
    }

    /// Forget what gateways and MQTT clients may have changed in records that the log has lost. Call it before any other input.
    ///
    /// It writes one batch, so a log that has a batch of a later leader epoch than the loss does not need it again.
    pub fn records_lost(&mut self) {
        self.close_gateway_pipes();
        self.cx.release_all_packet_ids();
        self.cx.log.add_effect(&Effect::Clock);
        self.cx.notify(Notice::RecordsLost);
    }

    /// Their consumers, delivery numbers and entry ids no longer match those of the gateways.
    fn close_gateway_pipes(&mut self) {
        if loss_mutant::planted(loss_mutant::Mutant::KeepsLostPipes) {
            return;
        }
        for pipe in self.cx.common.pipes.select(|pipe| matches!(pipe.sender, Sender::Gateway(_))) {
            self.cx.close_pipe(pipe);
        }
    }

    /// The losses since the last call. Call it after each poll.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.cx.notices)
    }

    /// Start the expiry of a queue that may never get a command.
    pub fn watch(&mut self, queue: QueueId, catalog: &dyn Catalog) {
        let expires = |info: QueueInfo| info.settings.expires_ms.is_some();
        if !self.queues.contains_key(&queue) && catalog.queue(queue).is_some_and(expires) {
            self.scan.watched.insert(queue);
        }
    }

    /// The size and counters of a queue, unless it was never used.
    #[must_use]
    pub fn queue_stats(&self, queue: QueueId) -> Option<QueueStats> {
        self.queues.get(&queue).map(|state| self.stats_of(queue, state))
    }

    /// The same for all queues from this id on, ascending.
    pub fn all_queue_stats(&self, from: QueueId) -> impl Iterator<Item = (QueueId, QueueStats)> {
        self.queues
            .range(from..)
            .filter(|(_, queue)| queue.source.is_none())
            .map(|(&id, queue)| (id, self.stats_of(id, queue)))
    }

    fn stats_of(&self, id: QueueId, queue: &Queue) -> QueueStats {
        let mut stats = queue.stats();
        stats.outbox += self.cx.common.transfers.by_source.get(&id).unwrap_or(&0);
        stats
    }

    /// The store's size at the last poll.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        StoreStats {
            queues: (self.queues.len() - self.sources.ids.len()) as u64,
            pipes: self.cx.common.pipes.open.len() as u64,
            memory_bytes: self.cx.memory() as u64,
            cache_bytes: self.cx.log.cache.memory() as u64,
            live_bytes: self.checkpoints.live_bytes,
            checkpoints: self.checkpoints.count,
            transfers: self.cx.common.transfers.by_source.values().sum(),
            feed_routed: self.cx.feed_routed,
            feed_dropped: self.cx.feed_dropped,
            blocked: self.cx.blocked,
        }
    }

    #[cfg(test)]
    pub(crate) fn transfers_in_memory(&self) -> usize {
        self.cx.common.transfers.to.values().map(|to| to.transfers.len()).sum()
    }

    /// The encoded logged state, which replay must reproduce.
    #[cfg(any(test, feature = "mutants"))]
    #[must_use]
    pub fn logged_state(&self) -> Bytes {
        let sources: Vec<_> = self.queues.values().map(|queue| &queue.source).collect();
        crate::log::format::encode(&(&self.queues, sources, &self.cx.common, &self.cx.common.mqtt))
    }
}
