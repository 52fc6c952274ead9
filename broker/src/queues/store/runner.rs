//! The task that drives one store's machine. Each turn takes the frames that have arrived, polls the machine once and appends its batches.
//! It does not wait for their commit, so commits overlap.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use queue_engine::{Config, Output, Read, Store};
use queue_types::{BlockReason, Catalog, QueueId, Sender, StoreId, ToStore};
use runtime::{Clock, Effects, Monotonic, yield_now};

use super::disk_space::{blocks_publishers, watch_followers};
use super::handle::Handle;
use super::scratch_log::ScratchLog;
use super::shared_log::SharedLog;
use super::{Stores, now, supervisor, topic_transfers, warn_limited};
use crate::mutant::probe::probe;
use crate::queues::pipes::{self, Link, LinkEvent};
use crate::queues::routes::{GuardedCatalog, Verdicts};
use crate::queues::{gateway, losses, topology, wall_clock};
use crate::shard::services::ShardServices;

/// Bytes of frames that one turn takes.
const TURN_BYTES: usize = 1 << 20;

/// The pause before a store that has failed is loaded again.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// A local store that has been idle for this long frees the memory and files of its finished messages.
const LOCAL_REST_MS: u64 = 1_000;

/// Closed queues whose removal is in progress. The machine asks again for the others.
const REMOVALS_MAX: usize = 4_096;

/// Where a store's batches go.
#[derive(Clone)]
pub(super) enum StoreLog<E: Effects> {
    Shared(Rc<SharedLog<E>>),
    Local(Rc<ScratchLog<E>>),
}

struct Runner<E: Effects> {
    shard: Rc<ShardServices<E>>,
    stores: Rc<Stores>,
    handle: Rc<Handle>,
    log: StoreLog<E>,
    /// To the stores that this one transfers messages to.
    links: Rc<RefCell<BTreeMap<StoreId, Link>>>,
    removals: Rc<RefCell<BTreeSet<QueueId>>>,
}

/// Load a store and run it until it resigns or fails. The supervisor starts it again if this shard still leads it.
pub(super) async fn run<E: Effects>(
    shard: Rc<ShardServices<E>>,
    stores: Rc<Stores>,
    handle: Rc<Handle>,
    log: StoreLog<E>,
) {
    let runner = Runner { shard, stores, handle, log, links: Rc::default(), removals: Rc::default() };
    let failure = runner.serve().await.err().filter(|_| runner.is_wanted());
    let Runner { shard, stores, handle, log, links, .. } = runner;
    handle.end();
    drop(links);
    pipes::store_stopped(&shard, handle.id);
    if let Some(error) = failure {
        stores.reloads.update(|count| count + 1);
        warn_limited(&shard, &log.name(), "a queue store has failed, and its queues are unavailable", &error);
        shard.effects.clock().sleep(RELOAD_PAUSE).await;
    }
    stores.handles.borrow_mut().remove(&handle.id);
    if let StoreLog::Local(log) = log {
        log.remove().await;
    }
}

impl<E: Effects> StoreLog<E> {
    fn name(&self) -> String {
        match self {
            Self::Shared(log) => log.partition.name.to_string(),
            Self::Local(_) => "exclusive queues".to_owned(),
        }
    }

    fn committed(&self) -> u64 {
        match self {
            Self::Shared(log) => log.committed(),
            Self::Local(log) => log.end.get(),
        }
    }

    async fn changed(&self) {
        match self {
            Self::Shared(log) => drop(log.changes.next().await),
            Self::Local(_) => pending().await,
        }
    }
}

impl<E: Effects> Runner<E> {
    fn is_wanted(&self) -> bool {
        let is_deposed = matches!(&self.log, StoreLog::Shared(log) if !log.is_led());
        !is_deposed && !self.handle.has_ended.get() && self.shard.takes_appends()
    }

    fn block_reason(&self) -> Option<BlockReason> {
        match &self.log {
            StoreLog::Shared(log) if log.partition.is_under_min_isr() => Some(BlockReason::Replicas),
            StoreLog::Shared(log) => {
                blocks_publishers(log, &self.handle, self.stores.backlog_bytes()).then_some(BlockReason::Disk)
            }
            StoreLog::Local(log) => log.is_full().then_some(BlockReason::Disk),
        }
    }

    async fn load(&self) -> anyhow::Result<()> {
        let mut config = Config::new(self.handle.id);
        config.checkpoint_bytes = self.shard.config().queue_checkpoint_bytes();
        (config.memory_bytes, config.cache_bytes) = supervisor::memory_budget(&self.shard.config());
        if let Some(probe) = probe() {
            probe.configure(&mut config);
        }
        let mut machine = match &self.log {
            StoreLog::Local(log) => {
                // So that the batches of short queues die before they are due for a file.
                config.checkpoint_bytes = config.checkpoint_bytes.min(log.bytes_max as u64 / 4);
                config.rest_ms = LOCAL_REST_MS;
                Store::new(config, 0, now(&self.shard.effects))
            }
            StoreLog::Shared(log) => {
                while self.is_wanted() && !log.can_load() {
                    self.wait(None).await;
                }
                if !self.is_wanted() {
                    return Ok(());
                }
                self.shard.effects.spawn(watch_followers(
                    Rc::clone(&self.shard),
                    Rc::clone(&self.handle),
                    Rc::clone(log),
                ));
                let loaded = log.load(&self.shard, config).await;
                self.stores.note_load(&self.shard, (self.handle.id, &log.partition), loaded.as_ref().err());
                loaded?
            }
        };
        // A leader that was deposed during the load may already have its successor's batches, which the machine lacks.
        if !self.is_wanted() {
            return Ok(());
        }
        if let Some(probe) = probe() {
            probe.loaded((self.shard.identity.node_id, self.handle.id), &machine, self.log.committed());
        }
        if matches!(&self.log, StoreLog::Shared(log) if log.partition.is_first_after_loss()) {
            machine.records_lost();
        }
        supervisor::limit_backlogs(&self.shard.config(), &mut machine);
        self.handle.machine.replace(Some(machine));
        self.stores.has_loaded.set(true);
        supervisor::fence(&self.shard, &self.handle);
        Ok(())
    }

    async fn serve(&self) -> anyhow::Result<()> {
        Box::pin(self.load()).await?;
        let (view, mut out) = (topology::view(&self.shard), Output::default());
        while self.is_wanted() {
            // The machine routes dead letters and applies policies, which it must not do by a stale table.
            let Some(table) = view.routable(&self.shard) else {
                self.wait(None).await;
                continue;
            };
            let ((now, wall), committed, blocked) =
                (wall_clock::read(&self.shard), self.log.committed(), self.block_reason());
            let guarded = Verdicts::new(&self.shard, &table).map(GuardedCatalog);
            let catalog = guarded.as_ref().map_or(&*table as &dyn Catalog, |it| it);
            let (at, mut may_append) = ((self.shard.identity.node_id, self.handle.id), true);
            let deadline = self.handle.machine.borrow_mut().as_mut().and_then(|machine| {
                if let Some(probe) = probe() {
                    probe.before_poll(at, machine, committed);
                }
                machine.committed(committed);
                machine.set_blocked(blocked);
                machine.set_wall_time(wall);
                for (from, frame) in self.handle.inbox.borrow_mut().take(TURN_BYTES) {
                    machine.receive(from, frame, now, catalog);
                }
                machine.poll(now, catalog, &mut out);
                may_append = probe().is_none_or(|it| it.after_poll(at, machine, catalog, &mut out));
                machine.deadline()
            });
            drop(guarded);
            drop(table);
            self.dispatch(&mut out);
            match &self.log {
                StoreLog::Local(log) => log.append(&mut out.batches).await,
                StoreLog::Shared(log) => {
                    // The machine has just copied a large message, and the log copies it again.
                    if out.batches.iter().any(|batch| batch.bytes.len() > 2 * TURN_BYTES) {
                        yield_now().await;
                    }
                    log.append(&out.batches, || self.is_wanted()).await?;
                    out.batches.clear();
                    // The append is a change too, but needs no turn. The checks below see all others.
                    log.changes.take();
                }
            }
            anyhow::ensure!(may_append, "simulated failure of an append");
            let has_news =
                self.log.committed() != committed || self.block_reason() != blocked || !self.is_wanted();
            if has_news
                || !self.handle.inbox.borrow().is_empty()
                || deadline.is_some_and(|at| at <= now.monotonic_us)
            {
                yield_now().await;
            } else {
                self.wait(deadline).await;
            }
        }
        Ok(())
    }

    /// Wait for an input, a change of the log, or the deadline.
    async fn wait(&self, deadline_us: Option<u64>) {
        let changed = pin!(self.log.changed());
        let woken = select(self.handle.wake.notified(), changed);
        match deadline_us {
            Some(at) => {
                drop(self.shard.effects.clock().finish_by(Monotonic(at.saturating_mul(1_000)), woken).await)
            }
            None => drop(woken.await),
        }
    }

    /// Carry out everything that the machine asks for, except its appends.
    fn dispatch(&self, out: &mut Output) {
        let notices = self.handle.machine.borrow_mut().as_mut().map(Store::take_notices);
        for notice in notices.unwrap_or_default() {
            let store = if let StoreLog::Shared(log) = &self.log { Some(&log.partition.name) } else { None };
            losses::report_notice(&self.shard, store, notice);
        }
        for (to, events) in out.events.drain(..) {
            pipes::emit(&self.shard, self.handle.id, to, events);
        }
        out.to_stores.drain(..).for_each(|(to, frame)| self.transfer(to, frame));
        out.reads.drain(..).for_each(|read| self.read(read));
        out.remove.drain(..).for_each(|queue| self.remove(queue));
        for (to, message) in out.to_subscribers.drain(..) {
            gateway::send_live(&self.shard, to, message);
        }
        if !out.ended_sessions.is_empty() {
            let (shard, sessions) = (Rc::clone(&self.shard), std::mem::take(&mut out.ended_sessions));
            self.shard.effects.spawn(async move {
                let _asked_again = topology::end_sessions(&shard, sessions).await;
            });
        }
        for append in out.to_topics.drain(..) {
            let (shard, handle) = (Rc::clone(&self.shard), Rc::clone(&self.handle));
            self.shard.effects.spawn(async move {
                let result = topic_transfers::append(&shard, &append).await;
                handle.input(|machine| machine.topic_done(&append.topic, result));
            });
        }
        for (token, messages) in out.peeked.drain(..) {
            let _abandoned = self.handle.peeks.borrow_mut().remove(&token).map(|reply| reply.send(messages));
        }
        if let (Some(live), StoreLog::Local(log)) = (out.live.take(), &self.log) {
            log.sweep(&live);
        }
    }

    fn transfer(&self, to: StoreId, frame: ToStore) {
        self.links.borrow_mut().entry(to).or_insert_with(|| self.open_link(to)).send(vec![frame]);
    }

    fn open_link(&self, to: StoreId) -> Link {
        let (handle, links) = (Rc::clone(&self.handle), Rc::downgrade(&self.links));
        let epoch = if let StoreLog::Shared(log) = &self.log { log.epoch.0 } else { 0 };
        Link::open(&self.shard, Sender::Store(handle.id), epoch, to, move |event| {
            if let (LinkEvent::Gone, Some(links)) = (&event, links.upgrade()) {
                links.borrow_mut().remove(&to);
            }
            handle.input(|machine| match event {
                LinkEvent::Connected => machine.link_reset(to),
                LinkEvent::Events(events) => {
                    events.into_iter().for_each(|event| machine.receive_answer(to, event))
                }
                LinkEvent::Gone => machine.fence(&|gateway| to == StoreId::Local(gateway)),
                LinkEvent::Broken => {}
            });
        })
    }

    fn read(&self, Read { id, offsets }: Read) {
        let (shard, handle, log) = (Rc::clone(&self.shard), Rc::clone(&self.handle), self.log.clone());
        self.shard.effects.spawn(async move {
            let batches = match &log {
                StoreLog::Shared(log) => log.read(offsets).await.map_err(anyhow::Error::from),
                StoreLog::Local(log) => log.read(offsets).await,
            };
            handle.input(|machine| {
                if let Err(error) = batches.and_then(|batches| Ok(machine.read_done(id, &batches)?)) {
                    machine.read_failed(id);
                    handle.failed_read.replace(Some((shard.effects.clock().now(), format!("{error:#}"))));
                    warn_limited(&shard, &log.name(), "cannot read queued messages", &error);
                }
            });
        });
    }

    /// Remove a closed queue from the topology.
    fn remove(&self, queue: QueueId) {
        if self.removals.borrow().len() >= REMOVALS_MAX || !self.removals.borrow_mut().insert(queue) {
            return;
        }
        let (shard, removals) = (Rc::clone(&self.shard), Rc::clone(&self.removals));
        self.shard.effects.spawn(async move {
            let _asked_again = topology::remove_closed(&shard, queue).await;
            removals.borrow_mut().remove(&queue);
        });
    }
}
