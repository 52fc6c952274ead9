//! **Invariants** of a store's leader, checked after its polls:
//!
//! - replay gives the leader's state, both from the batches as it writes them and from the log that its successor loads;
//! - its counters and indexes agree with its contents ([`Store::check_invariants`]);
//! - it reads no record that a committed live set lets the replicas remove;
//! - it transfers no message that is not committed;
//! - its cache stays within the budget, and so does its state unless publishers are blocked.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use broker::Probe;
use model::{NodeId, RecordBatch};
use queue_engine::{BadRecord, Batch, Config, Live, Loader, Now, Output, Read, Store, anchors};
use queue_types::{Catalog, Command, QueueId, Sender, StoreId, ToStore};
use runtime::Clock;

use super::faults::{Faults, Limits};
use super::layout::QUEUES;
use super::report;
use crate::cluster::oracle::Broken;
use crate::cluster::plan::{Plan, Workload};
use crate::cluster::stage::Stage;

/// A larger state is too expensive to encode after every write.
const CHECKSUMMED_BYTES_MAX: u64 = 64 << 10;
/// The batches between two replays, at least.
const REPLAY_INTERVAL: usize = 8;
/// The polls between two checks of a store's structure, at least. A wrong counter stays wrong, so a later check finds it too.
const STRUCTURE_INTERVAL: u64 = 16;
/// The interval grows by one poll for this much state, which bounds the cost per poll.
const STRUCTURE_BYTES_PER_POLL: u64 = 4 << 10;

/// What is known of all stores.
pub(crate) struct Stores {
    pub(super) faults: Faults,
    limits: Option<Limits>,
    /// The budgets that stores start with, for their state and their cache.
    budgets: (usize, usize),
    leaders: BTreeMap<(NodeId, StoreId), Leader>,
    shared: BTreeMap<StoreId, History>,
    /// Whether the last readers empty a queue.
    is_drained: BTreeMap<QueueId, bool>,
    are_all_drained: bool,
}

/// One store on one broker, since it was last loaded.
#[derive(Default)]
struct Leader {
    /// Its batches from the newest checkpoint on.
    batches: VecDeque<Batch>,
    unreplayed: usize,
    polls_until_check: u64,
    /// Those that it has committed.
    live_sets: Vec<Live>,
    held_reads: Vec<Read>,
    refused: u64,
}

/// What the leaders of a shared store have written. Some of it may never have been committed.
#[derive(Default)]
struct History {
    /// The checksums of the state after each batch, by end offset. They are unknown in the middle of a poll.
    states: BTreeMap<u64, Vec<Option<u32>>>,
    /// With their offsets.
    live_sets: Vec<(u64, Live)>,
    committed: u64,
    /// The messages that the last readers have yet to settle.
    backlog: u64,
}

impl Probe for Stage {
    fn configure(&self, config: &mut Config) {
        let mut stores = self.stores.borrow_mut();
        if let Some(limits) = stores.limits {
            limits.apply(config);
        }
        stores.budgets = (config.memory_bytes, config.cache_bytes);
    }

    fn loaded(&self, at: (NodeId, StoreId), machine: &Store, end: u64) {
        self.oracle.tell(|| format!("{at:?} has loaded its log up to {end}"));
        let mut stores = self.stores.borrow_mut();
        stores.leaders.insert(at, Leader::default());
        if let Some(states) = stores.shared.get(&at.1).and_then(|it| it.states.get(&end)) {
            self.ledger.borrow_mut().clocks.store_loaded(at.0);
            if !states.contains(&None) && !states.contains(&Some(checksum(machine))) {
                self.oracle.broke("replay", format!("{at:?} has a state at {end} that no leader had"));
            }
        }
    }

    fn before_poll(&self, (node, store): (NodeId, StoreId), machine: &mut Store, committed: u64) {
        let mut stores = self.stores.borrow_mut();
        if stores.limits.is_some() || stores.faults.memory_bytes.contains_key(&node) {
            machine.set_memory(stores.memory_bytes(node), stores.budgets.1);
        }
        stores.shared.entry(store).and_modify(|it| it.committed = it.committed.max(committed));
    }

    fn after_poll(
        &self,
        at: (NodeId, StoreId),
        machine: &Store,
        catalog: &dyn Catalog,
        out: &mut Output,
    ) -> bool {
        let stores = &mut *self.stores.borrow_mut();
        let check = |invariant, checked: Result<(), String>| {
            report(self, checked.map_err(|what| Broken { invariant, what: format!("{at:?} {what}") }));
        };
        if machine.deadline().is_none_or(|due| due > self.world.clock().now().0 / 1_000) {
            check("memory", stores.check_memory(at.0, machine));
        }
        check("structure", stores.leaders.entry(at).or_default().check_structure(machine));
        if matches!(at.1, StoreId::Local(_)) {
            return true;
        }
        if self.is_healed() {
            stores.count_backlog(at.1, machine, catalog);
            stores.faults.links.heal();
        }
        stores.faults.links.drop_events(at, out, self.world.clock().now().as_millis());
        let leader = stores.leaders.entry(at).or_default();
        check("records are kept", leader.check_reads(out));
        if stores.faults.without_reads.contains(&at.0) {
            leader.held_reads.append(&mut out.reads);
        } else {
            out.reads.append(&mut leader.held_reads);
        }
        if out.batches.is_empty() {
            return true;
        }
        check("commit comes first", check_transfers(out));
        check("replay", leader.check_replay(at.1, machine, &out.batches).map_err(|error| error.0.to_owned()));
        stores.shared.entry(at.1).or_default().add(machine, &out.batches);
        let refused = machine.all_queue_stats(QueueId(0)).map(|(_, it)| it.refused).sum();
        let has_refused = std::mem::replace(&mut leader.refused, refused) < refused;
        let Some(kept) = stores.faults.failing_append(at, out, has_refused).filter(|_| !self.is_healed())
        else {
            return true;
        };
        self.oracle.tell(|| format!("{at:?} appends {kept} of {} batches and fails", out.batches.len()));
        out.batches.truncate(kept);
        false
    }

    fn allows_link(&self, at: (NodeId, StoreId), from: Sender) -> bool {
        self.stores.borrow_mut().faults.links.allows_link((at, from), self.world.clock().now().as_millis())
    }

    fn allows_frames(&self, at: (NodeId, StoreId), from: Sender, frames: &[ToStore]) -> bool {
        let now_ms = self.world.clock().now().as_millis();
        let is_allowed = self.stores.borrow_mut().faults.links.allows_frames((at, from), frames, now_ms);
        if !is_allowed {
            self.oracle.tell(|| format!("the link from {from:?} to {at:?} breaks"));
        }
        is_allowed
    }

    fn loses_topology(&self, node: NodeId) -> bool {
        self.stores.borrow().faults.without_topology.contains(&node)
    }
}

impl Stores {
    pub(crate) fn new(plan: &Plan) -> Self {
        let (budgets, leaders, shared, is_drained) = Default::default();
        Self {
            faults: Faults::new(plan.world_seed),
            limits: plan.store_limits,
            budgets,
            leaders,
            shared,
            is_drained,
            are_all_drained: plan.workload == Workload::Bridges,
        }
    }

    /// Whether a committed live set frees all these records. The caller knows the log to be committed up to `committed`.
    pub(super) fn are_dead(&self, store: StoreId, offsets: &Range<u64>, committed: u64) -> bool {
        self.shared.get(&store).is_some_and(|history| {
            let committed = committed.max(history.committed);
            history
                .live_sets
                .iter()
                .rev()
                .any(|(at, live)| *at < committed && live.count_in(offsets.clone()) == 0)
        })
    }

    /// No message is left for the last readers, not even one that is delayed, unconfirmed or between two stores.
    pub(super) fn check_empty(&self) -> Result<(), Broken> {
        self.shared.iter().find(|(_, it)| it.backlog > 0).map_or(Ok(()), |(store, it)| {
            Err(Broken {
                invariant: "all is delivered",
                what: format!("{store:?} has {} messages", it.backlog),
            })
        })
    }

    fn count_backlog(&mut self, store: StoreId, machine: &Store, catalog: &dyn Catalog) {
        let drained = machine.all_queue_stats(QueueId(0)).filter(|&(id, _)| {
            let look_up = || catalog.queue(id).is_some_and(|it| QUEUES.contains(&&*it.name));
            self.are_all_drained || *self.is_drained.entry(id).or_insert_with(look_up)
        });
        let queued: u64 = drained.map(|(_, it)| it.ready + it.unacked + it.delayed + it.outbox).sum();
        let unfinished: u64 = machine.shares(None).iter().map(|(_, it)| it.unfinished).sum();
        self.shared.entry(store).or_default().backlog = queued + unfinished;
    }

    fn memory_bytes(&self, node: NodeId) -> usize {
        self.faults.memory_bytes.get(&node).copied().unwrap_or(self.budgets.0)
    }

    fn check_memory(&self, node: NodeId, machine: &Store) -> Result<(), String> {
        let (stats, state, cache) = (machine.stats(), self.memory_bytes(node), self.budgets.1);
        if stats.cache_bytes > cache as u64 || (stats.memory_bytes > state as u64 && stats.blocked.is_none())
        {
            return Err(format!("may use {state} bytes for state and {cache} for its cache: {stats:?}"));
        }
        Ok(())
    }
}

impl Leader {
    /// The first poll after a load is always checked.
    fn check_structure(&mut self, machine: &Store) -> Result<(), String> {
        if self.polls_until_check > 0 {
            self.polls_until_check -= 1;
            return Ok(());
        }
        self.polls_until_check = STRUCTURE_INTERVAL + machine.stats().memory_bytes / STRUCTURE_BYTES_PER_POLL;
        machine.check_invariants()
    }

    fn check_reads(&mut self, out: &Output) -> Result<(), String> {
        self.live_sets.extend(out.live.clone());
        for &offset in out.reads.iter().flat_map(|read| &read.offsets) {
            if let Some(live) = self.live_sets.iter().find(|live| !live.contains(offset)) {
                return Err(format!("reads {offset}, which the mark at {} has freed", live.below()));
            }
        }
        Ok(())
    }

    fn check_replay(&mut self, store: StoreId, machine: &Store, new: &[Batch]) -> Result<(), BadRecord> {
        self.batches.extend(new.iter().cloned());
        self.unreplayed += new.len();
        let is_due = self.unreplayed >= REPLAY_INTERVAL + self.batches.len() / 2;
        let Some(last) = new.last().filter(|_| is_due) else { return Ok(()) };
        let from = anchors(&last.bytes)?.replay_from;
        self.unreplayed = 0;
        self.batches.retain(|batch| batch.base >= from);
        if self.batches.front().is_none_or(|first| first.base != from) {
            // The checkpoint is that of an earlier leader.
            return Ok(());
        }
        let mut loader = Loader::new(Config::new(store));
        self.batches.iter().try_for_each(|batch| loader.replay(&batch.bytes))?;
        let is_same = loader.finish(Now::default())?.logged_state() == machine.logged_state();
        if is_same { Ok(()) } else { Err(BadRecord("has another state than its batches give")) }
    }
}

impl History {
    fn add(&mut self, machine: &Store, batches: &[Batch]) {
        let mut state = (machine.stats().memory_bytes <= CHECKSUMMED_BYTES_MAX).then(|| checksum(machine));
        for batch in batches.iter().rev() {
            self.states.entry(batch.end).or_default().push(state.take());
            self.live_sets.extend(Live::decode(&batch.bytes).ok().map(|live| (batch.base, live)));
        }
    }
}

fn checksum(machine: &Store) -> u32 {
    crc32c::crc32c(&machine.logged_state())
}

/// A message is written with its new headers in the batch of its transfer, so it cannot be sent in the same poll.
fn check_transfers(out: &Output) -> Result<(), String> {
    for (to, frame) in &out.to_stores {
        let ToStore::Commands { commands, .. } = frame else { continue };
        let Some(Command::Publish { message, .. }) = commands.last() else { continue };
        let sent: &[u8] = message.as_bytes();
        let mut batches = out.batches.iter().filter_map(|batch| RecordBatch::parse(&batch.bytes).ok());
        if batches.any(|batch| batch.iter().flatten().any(|record| record.value == Some(sent))) {
            return Err(format!("sends {to:?} a message that is not appended yet"));
        }
    }
    Ok(())
}
