//! What a world is made of beside its tasks: the generator, the time, the events to come, nodes,
//! operations under way, connections. Shared by all handles behind one lock that nobody ever waits for.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use super::agenda::{Agenda, Event};
use super::disk_model::DiskModel;
use super::fault::{FaultKind, Latency};
use super::net_model::NetModel;
use super::node_clock::NodeClock;
use super::op::{Answer, Pending};
use super::slab::{Key, Slab};
use super::trace::{Note, NotedPath, Recorder};

/// The state, shared. Tasks run without the lock.
#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<State>>);

impl Shared {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State::new(seed))))
    }

    #[inline]
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // A panic while the lock was held is a failed test; its other handles may still be dropped.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One life of a node: from its start to its crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Boot {
    pub(super) node: usize,
    pub(super) life: u64,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) life: u64,
    pub(super) alive: bool,
    /// Its kernel is there to answer, whether or not the process is.
    pub(super) has_power: bool,
    pub(super) clock: NodeClock,
    pub(super) disk: DiskModel,
}

/// A disk operation, from its submission until its future has the answer.
struct Operation {
    /// Until the disk has done it.
    flying: Option<Pending>,
    fault: Option<FaultKind>,
    answer: Option<Answer>,
    waker: Option<Waker>,
    /// Somebody waits for the answer.
    wanted: bool,
}

struct Timer {
    /// Whose clock it goes by; none: the world's.
    node: Option<usize>,
    waker: Waker,
}

pub(super) struct State {
    pub(super) rng: fastrand::Rng,
    pub(super) now_ns: u64,
    /// Virtual time that one run may take.
    pub(super) time_max_ns: u64,
    /// What a job that computes takes.
    pub(super) compute_time: Latency,
    pub(super) nodes: Vec<Node>,
    numbers: BTreeMap<String, usize>,
    pub(super) net: NetModel,
    pub(super) trace: Recorder,
    agenda: Agenda,
    operations: Slab<Operation>,
    timers: Slab<Timer>,
    /// A node has stopped since somebody last asked.
    has_stopped: bool,
}

impl State {
    fn new(seed: u64) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
            // Not zero, so that code which takes 0 for "never" shows.
            now_ns: 1_000_000_000,
            time_max_ns: 3_600_000_000_000,
            compute_time: Latency { min: Duration::ZERO, max: Duration::from_millis(10) },
            nodes: Vec::new(),
            numbers: BTreeMap::new(),
            net: NetModel::default(),
            trace: Recorder::default(),
            agenda: Agenda::default(),
            operations: Slab::default(),
            timers: Slab::default(),
            has_stopped: false,
        }
    }

    /// The running life of the node called `name`; starts the node if it is down or new.
    pub(super) fn boot(&mut self, name: &str) -> Boot {
        let number = self.node_index(name);
        let node = &mut self.nodes[number];
        if !node.alive {
            (node.alive, node.has_power) = (true, true);
            node.life += 1;
            node.disk.forget_unnamed();
            node.disk.crash_at = None;
            let life = node.life;
            self.note(Note::Starts { node: number, life });
        }
        Boot { node: number, life: self.nodes[number].life }
    }

    pub(super) fn node_index(&mut self, name: &str) -> usize {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        self.nodes.push(Node::default());
        self.numbers.insert(name.to_owned(), self.nodes.len() - 1);
        self.nodes.len() - 1
    }

    pub(super) fn is_alive(&self, boot: Boot) -> bool {
        self.nodes[boot.node].alive && self.nodes[boot.node].life == boot.life
    }

    pub(super) fn note(&mut self, note: Note) {
        self.trace.note(self.now_ns, note);
    }

    pub(super) fn random(&mut self) -> u64 {
        let bits = self.rng.u64(..);
        self.note(Note::Draws { bits });
        bits
    }

    /// End a node's life: with the power, or only its process.
    pub(super) fn stop(&mut self, node: usize, power_cut: bool) {
        if !self.nodes[node].alive {
            return;
        }
        self.note(Note::Stops { node, how: if power_cut { "loses power" } else { "is killed" } });
        (self.nodes[node].alive, self.nodes[node].has_power) = (false, !power_cut);
        self.has_stopped = true;
        let of_node = |it: &Operation| it.flying.as_ref().is_some_and(|pending| pending.boot.node == node);
        let cut_off = self.operations.keys_where(of_node);
        let mut flying: Vec<Pending> =
            cut_off.into_iter().filter_map(|key| self.operations.remove(key)?.flying).collect();
        flying.retain(|pending| pending.op.changes());
        let disk = &mut self.nodes[node].disk;
        // The kernel closes what the process had open.
        disk.opened = Arc::default();
        if power_cut {
            disk.power_cut(flying, &mut self.rng);
        } else {
            disk.process_killed(flying, &mut self.rng);
        }
        self.net_node_stopped(node, power_cut);
    }

    /// Whether a node has stopped since the last call: its tasks have to go.
    pub(super) fn take_stopped(&mut self) -> bool {
        std::mem::take(&mut self.has_stopped)
    }

    /// Hand an operation to a node's disk; `None` if the node is down, then nothing will ever answer.
    pub(super) fn submit(&mut self, pending: Pending) -> Option<Key> {
        if !self.is_alive(pending.boot) {
            return None;
        }
        let node = pending.boot.node;
        let disk = &mut self.nodes[node].disk;
        let fault = disk.fault(pending.op.kind(), &pending.path, &mut self.rng);
        let mut latency = disk.latency.draw(&mut self.rng);
        if let Some(bucket) = &mut disk.token_bucket {
            latency += bucket.charge(&pending.op, self.now_ns);
        }
        if let Some(FaultKind::Slow(extra)) = fault {
            latency = latency.saturating_add(u64::try_from(extra.as_nanos()).unwrap_or(u64::MAX));
        }
        let (path, op) = (NotedPath(Arc::clone(&pending.path)), pending.op.outline());
        self.note(Note::Asks { node, path, op });
        let operation = Operation { flying: Some(pending), fault, answer: None, waker: None, wanted: true };
        let key = self.operations.insert(operation);
        self.at(self.now_ns.saturating_add(latency), Event::Disk(key));
        Some(key)
    }

    /// The answer to an operation, or a promise to wake.
    pub(super) fn poll_operation(&mut self, key: Key, on: &Waker) -> Option<Answer> {
        let operation = self.operations.get_mut(key)?;
        if operation.answer.is_none() {
            operation.waker = Some(on.clone());
            return None;
        }
        self.operations.remove(key)?.answer
    }

    /// Nobody waits for an operation any more; it goes on.
    pub(super) fn abandon_operation(&mut self, key: Key) {
        let Some(operation) = self.operations.get_mut(key) else { return };
        (operation.wanted, operation.waker) = (false, None);
        if operation.flying.is_none() {
            self.operations.remove(key);
        }
    }

    /// What the clock of a node shows, or that of the world.
    pub(super) fn clock(&self, node: Option<usize>) -> u64 {
        node.map_or(self.now_ns, |node| self.nodes[node].clock.shows(self.now_ns))
    }

    /// Set a timer for when that clock shows `deadline_ns`, or renew its waker.
    pub(super) fn set_timer(
        &mut self,
        timer: &mut Option<Key>,
        node: Option<usize>,
        deadline_ns: u64,
        on: &Waker,
    ) {
        if let Some(timer) = timer.and_then(|key| self.timers.get_mut(key)) {
            timer.waker.clone_from(on);
            return;
        }
        let moment = node.map_or(deadline_ns, |node| self.nodes[node].clock.moment(deadline_ns));
        let key = self.timers.insert(Timer { node, waker: on.clone() });
        *timer = Some(key);
        self.note(Note::Sleeps { until_ns: moment });
        self.at(moment, Event::Timer(key));
    }

    pub(super) fn clear_timer(&mut self, timer: Key) {
        if self.timers.remove(timer).is_some() {
            let timers = &self.timers;
            self.agenda.call_off(|event| match event {
                Event::Timer(key) => timers.get(key).is_some(),
                _ => true,
            });
        }
    }

    /// Change the speed of a node's clocks. Whoever sleeps by them looks at them again.
    pub(super) fn set_clock_drift(&mut self, node: usize, gains: i64) {
        self.nodes[node].clock.set_drift(self.now_ns, gains);
        for key in self.timers.keys_where(|timer| timer.node == Some(node)) {
            if let Some(timer) = self.timers.remove(key) {
                timer.waker.wake();
            }
        }
    }

    /// Let the next event happen; false if there is none.
    pub(super) fn step(&mut self) -> bool {
        while let Some((time_ns, event)) = self.agenda.next() {
            if let Event::Timer(key) = event
                && self.timers.get(key).is_none()
            {
                // Called off.
                continue;
            }
            self.now_ns = self.now_ns.max(time_ns);
            match event {
                Event::Timer(key) => self.timers.remove(key).into_iter().for_each(|timer| timer.waker.wake()),
                Event::Disk(key) => self.complete(key),
                Event::Deliver { connection, end } => self.net_deliver(connection, end),
                Event::Retry { connection, end } => self.net_retry(connection, end),
            }
            return true;
        }
        false
    }

    fn complete(&mut self, key: Key) {
        // Operations of a stopped node were taken away with it.
        let Some(operation) = self.operations.get_mut(key) else { return };
        let Some(mut pending) = operation.flying.take() else { return };
        let node = pending.boot.node;
        let disk = &mut self.nodes[node].disk;
        if let Some(limit) = &mut disk.rate_limit
            && disk.stalled_until_ns <= self.now_ns
            && let Err(renewal_ns) = limit.charge(self.now_ns)
        {
            disk.stalled_until_ns = renewal_ns;
        }
        if disk.stalled_until_ns > self.now_ns {
            operation.flying = Some(pending);
            let time_ns = disk.stalled_until_ns.saturating_add(disk.latency.draw(&mut self.rng));
            self.at(time_ns, Event::Disk(key));
            return;
        }
        if pending.op.changes() && disk.count_change(pending.op.kind(), &pending.path) {
            match disk.tear(pending) {
                Some(pending) => operation.flying = Some(pending),
                None => drop(self.operations.remove(key)),
            }
            self.stop(node, true);
            return;
        }
        let fault = operation.fault;
        let (path, op, content) =
            (NotedPath(Arc::clone(&pending.path)), pending.op.outline(), pending.op.digest());
        let answer = disk.complete(pending, fault, &mut self.rng);
        let error = answer.error().map(ToString::to_string);
        let waker = operation.waker.take();
        if operation.wanted {
            operation.answer = Some(answer);
        } else {
            self.operations.remove(key);
        }
        self.note(Note::Answers { node, path, op, content, error });
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Let something happen at a moment, in any order with the others of that moment.
    pub(super) fn at(&mut self, time_ns: u64, event: Event) {
        let place = self.rng.u32(..);
        self.agenda.add(time_ns, place, event);
    }
}
