//! The world that a test holds: it starts and stops nodes, lets time pass, and looks behind the scenes.

use std::cell::Cell;
use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use super::clock::SimClock;
use super::connection_view::ConnectionView;
use super::disk_view::DiskView;
use super::effects::SimEffects;
use super::executor::{Executor, MAIN};
use super::fault::Latency;
use super::state::{Boot, Shared};
use super::trace::{Note, Site, Trace};
use crate::effects::Clock;
use crate::hash::MapSeeds;

/// A world of nodes, all of it derived from one seed. Clones are the same world.
#[derive(Clone)]
pub struct SimWorld {
    seed: u64,
    pub(super) shared: Shared,
    pub(super) executor: Rc<Executor>,
    /// The seeds of the maps that its tasks will make.
    map_seeds: Rc<Cell<Option<MapSeeds>>>,
}

impl SimWorld {
    /// An empty world. Hash maps that the thread makes between its runs follow from the seed as well.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        MapSeeds::replace(Some(MapSeeds::repeatable(!seed)));
        Self {
            seed,
            shared: Shared::new(seed),
            executor: Rc::new(Executor::new()),
            map_seeds: Rc::new(Cell::new(Some(MapSeeds::repeatable(seed)))),
        }
    }

    /// The seed that this world came from.
    #[must_use]
    pub const fn seed(&self) -> u64 {
        self.seed
    }

    /// The effects of the node called `name`: its first shard's. Starts the node if it is new or down; its disk
    /// is as the last life left it.
    #[must_use]
    pub fn node(&self, name: &str) -> SimEffects {
        let boot = self.shared.lock().boot(name);
        SimEffects::new(self.clone(), boot)
    }

    /// Whether the node is up.
    #[must_use]
    pub fn is_up(&self, name: &str) -> bool {
        let mut state = self.shared.lock();
        let node = state.node_index(name);
        state.nodes[node].alive
    }

    /// Cut a node's power: its tasks are gone; of its unsynced sectors and names, each survives or not.
    pub fn crash(&self, name: &str) {
        self.stop(name, true);
    }

    /// Kill a node's process: its tasks are gone; what the kernel was handed survives.
    pub fn kill(&self, name: &str) {
        self.stop(name, false);
    }

    /// Run the world until `future` is ready.
    ///
    /// # Panics
    /// If nothing can ever wake it, after too much virtual time ([`SimWorld::set_time_max`]), or after a million polls
    /// in one moment; the message has the seed and the last effects.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.run(None, future).unwrap_or_else(|| unreachable!("only a run on a node can be cut off"))
    }

    /// As [`SimWorld::block_on`], for a future that is part of a node: `None` if the node stops before it is ready.
    pub fn run_on<F: Future>(&self, node: &SimEffects, future: F) -> Option<F::Output> {
        self.run(Some(node.boot()), future)
    }

    /// Run the world until `future` is ready; another name of [`SimWorld::block_on`].
    pub fn run_until<F: Future>(&self, future: F) -> F::Output {
        self.block_on(future)
    }

    /// Let time pass.
    pub fn run_for(&self, time: Duration) {
        let clock = self.clock();
        self.block_on(clock.sleep_until(clock.now() + time));
    }

    /// A clock that belongs to no node.
    #[must_use]
    pub fn clock(&self) -> SimClock {
        SimClock::new(self.shared.clone(), None)
    }

    /// Move a node's wall clock by so many milliseconds; its monotonic clock does not notice.
    pub fn jump_wall_clock(&self, name: &str, by_ms: i64) {
        let mut state = self.shared.lock();
        let node = state.node_index(name);
        state.nodes[node].clock.wall_offset_ms += by_ms;
    }

    /// Let a node's clocks gain so many microseconds in every second from now on, or lose them.
    ///
    /// # Panics
    /// If they would stand still or go back.
    pub fn set_clock_drift(&self, name: &str, gains_us: i64) {
        let mut state = self.shared.lock();
        let node = state.node_index(name);
        state.set_clock_drift(node, gains_us);
    }

    /// Let a node's process stand still, as SIGSTOP does, until [`SimWorld::resume`]. Its kernel goes on: bytes and
    /// connections arrive, disk operations complete, time passes. What the test itself runs for the node is not held up.
    pub fn suspend(&self, name: &str) {
        if let Some(boot) = self.running(name) {
            self.executor.suspend(boot);
        }
    }

    /// Let a process that stands still go on.
    pub fn resume(&self, name: &str) {
        if let Some(boot) = self.running(name) {
            self.executor.resume(boot);
        }
    }

    fn running(&self, name: &str) -> Option<Boot> {
        let mut state = self.shared.lock();
        let node = state.node_index(name);
        state.nodes[node].alive.then(|| Boot { node, life: state.nodes[node].life })
    }

    /// Stop everything sent from node `from` to node `to`; it arrives after [`SimWorld::heal`].
    pub fn partition(&self, from: &str, to: &str) {
        let mut state = self.shared.lock();
        let link = (state.node_index(from), state.node_index(to));
        state.net.blocked.insert(link);
    }

    /// End all partitions.
    pub fn heal(&self) {
        self.shared.lock().net_heal();
    }

    /// Reset all connections between two nodes.
    pub fn reset_connections(&self, a: &str, b: &str) {
        let mut state = self.shared.lock();
        let nodes = (state.node_index(a), state.node_index(b));
        for connection in state.net_between(nodes.0, nodes.1) {
            state.net_reset(connection);
        }
    }

    /// The connections between two nodes, each to be disturbed by itself.
    #[must_use]
    pub fn connections(&self, a: &str, b: &str) -> Vec<ConnectionView> {
        let mut state = self.shared.lock();
        let nodes = (state.node_index(a), state.node_index(b));
        let found = state.net_between(nodes.0, nodes.1);
        found.into_iter().map(|connection| ConnectionView::new(self.shared.clone(), connection)).collect()
    }

    /// The virtual time that one run may take; an hour unless set.
    pub fn set_time_max(&self, time: Duration) {
        self.shared.lock().time_max_ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    }

    /// How long a packet takes, uniform between the two.
    pub fn set_net_delay(&self, delay: Latency) {
        self.shared.lock().net.delay = delay;
    }

    /// Delay the packets from node `from` to node `to` by so much more.
    pub fn set_distance(&self, from: &str, to: &str, delay: Duration) {
        let mut state = self.shared.lock();
        let link = (state.node_index(from), state.node_index(to));
        state.net.distances.insert(link, u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Let a packet take as long as `delay` says with the chance `probability`, 0 to 1.
    pub fn set_net_spikes(&self, probability: f64, delay: Latency) {
        self.shared.lock().net.spikes = (probability, delay);
    }

    /// Let `host` resolve to these addresses, or fail if there are none, in a lookup that `takes` so long.
    pub fn set_host(&self, host: &str, addresses: &[IpAddr], takes: Duration) {
        self.shared.lock().net.hosts.insert(host.to_owned(), (addresses.to_vec(), takes));
    }

    /// How long a job that computes takes ([`crate::Effects::compute`]); up to 10 ms unless set.
    pub fn set_compute_time(&self, time: Latency) {
        self.shared.lock().compute_time = time;
    }

    /// What has happened so far.
    #[must_use]
    pub fn trace(&self) -> Trace {
        self.shared.lock().trace.trace()
    }

    /// Keep so many of the last effects in words from now on, and what each task does among them: to find where two runs
    /// of a seed part ([`Trace::first_difference`]).
    pub fn keep_trace(&self, lines: usize) {
        self.shared.lock().trace.keep(lines);
    }

    /// A node's disk, from behind.
    #[must_use]
    pub fn disk(&self, name: &str) -> DiskView {
        let node = self.shared.lock().node_index(name);
        DiskView::new(self.shared.clone(), node)
    }

    /// Drop all tasks. Tasks hold their world, so a world whose tasks never end leaks without this.
    pub fn end(&self) {
        self.executor.drop_all();
    }

    fn stop(&self, name: &str, power_cut: bool) {
        {
            let mut state = self.shared.lock();
            let node = state.node_index(name);
            state.stop(node, power_cut);
        }
        self.drop_dead();
    }

    pub(super) fn spawn<F: Future<Output = ()> + 'static>(&self, boot: Boot, task: F) {
        let task = self.executor.spawn(boot, task);
        let site = Site(std::any::type_name::<F>());
        self.shared.lock().note(Note::Spawns { node: boot.node, task, site });
    }

    /// Drop the tasks of nodes that have stopped, if any has.
    fn drop_dead(&self) {
        if self.shared.lock().take_stopped() {
            self.executor.drop_dead(|boot| self.shared.lock().is_alive(boot));
        }
    }

    fn run<F: Future>(&self, owner: Option<Boot>, future: F) -> Option<F::Output> {
        let _seeds = MapSeedsInPlace::new(&self.map_seeds);
        let mut future = pin!(future);
        let main = self.executor.main_waker();
        let start = self.shared.lock().now_ns;
        let is_cut_off = || owner.is_some_and(|boot| !self.shared.lock().is_alive(boot));
        let mut polls = 0u64;
        loop {
            while let Some(id) = self.executor.next() {
                if is_cut_off() {
                    return None;
                }
                if id != MAIN {
                    self.shared.lock().note(Note::Runs { task: id });
                    self.executor.poll(id);
                } else if let Poll::Ready(output) = main.poll(future.as_mut()) {
                    return Some(output);
                }
                polls += 1;
                assert!(polls < POLLS_MAX, "{}", self.report("tasks run on without waiting"));
            }
            polls = 0;
            let (moved, time_left) = {
                let mut state = self.shared.lock();
                (state.step(), state.now_ns - start < state.time_max_ns)
            };
            self.drop_dead();
            if is_cut_off() {
                return None;
            }
            assert!(moved, "{}", self.report("everything waits and nothing is to come"));
            assert!(time_left, "{}", self.report("too much time has passed"));
        }
    }

    fn report(&self, what: &str) -> String {
        format!("seed {}: {what}; {}", self.seed, self.trace())
    }
}

/// While it lives, the thread's hash maps take their seeds from a world.
struct MapSeedsInPlace<'a> {
    world: &'a Cell<Option<MapSeeds>>,
    before: Option<MapSeeds>,
}

impl<'a> MapSeedsInPlace<'a> {
    fn new(world: &'a Cell<Option<MapSeeds>>) -> Self {
        Self { world, before: MapSeeds::replace(world.get()) }
    }
}

impl Drop for MapSeedsInPlace<'_> {
    fn drop(&mut self) {
        self.world.set(MapSeeds::replace(self.before));
    }
}

/// Polls without an event between them.
const POLLS_MAX: u64 = 1_000_000;
