//! Random walks of two stores and two gateways with tiny limits, lost leaders, broken links, failed reads and sweeps.
//!
//! `QUEUE_WALKS` sets the number of walks, and `QUEUE_SEED` the first seed. A store is polled only after an input or at its deadline,
//! so a missed wake-up leaves messages behind and fails the walk.

use std::collections::{BTreeMap, VecDeque};
use std::panic::catch_unwind;

use fastrand::Rng;
use queue_types::*;

use super::fixtures::{Topology, from_env, plain, with_dead_letters};
use super::node::Node;
use super::oracle::{DEAD, HIDDEN, Oracle, QUORUM, REJECTING};
use super::walk_clients::{Client, LAST_PERMANENT, World};
use crate::{Config, Mutant, Now, TopicAppend, TopicResult, plant};

const STEPS: usize = 1500;

struct Replica {
    node: Node,
    /// Its table, which may be stale.
    topology: Topology,
    has_input: bool,
    /// Answers on their way to the other store.
    answers: VecDeque<FromStore>,
}

struct Walk {
    world: World,
    wall_offset_ms: i64,
    stores: [Replica; 2],
    clients: Vec<Client>,
    /// The topic's batches, by producer id and sequence.
    appends: BTreeMap<Vec<u8>, TopicAppend>,
    is_calm: bool,
}

fn topology() -> Topology {
    // The oracle allows no loss, and other limited queues drop dead letters while their exchange is missing.
    let limited = |max, overflow| {
        let mut settings = QueueSettings { max_length: Some(max), overflow, ..with_dead_letters() };
        settings.dead_letter.as_mut().unwrap().at_least_once = true;
        settings
    };
    let retry = Some(Retry { on_failed: true, on_returned: false, min_ms: 100, max_ms: 150 });
    let quorum = QueueSettings { kind: QueueKind::Quorum, max_priority: 31, ..with_dead_letters() };
    let mut topology = Topology::default();
    topology.declare(0, QueueSettings { delivery_limit: Some(1), retry, ..quorum.clone() });
    topology.declare(1, limited(3, Overflow::RejectPublish));
    topology.declare(0, limited(4, Overflow::RejectPublishDlx));
    topology.declare(0, QueueSettings { kind: QueueKind::Hidden, ..plain() });
    topology.declare(0, plain());
    topology.declare(1, limited(5, Overflow::RejectPublish));
    topology.declare(1, limited(7, Overflow::DropHead));
    let single = QueueSettings { message_ttl_ms: Some(2000), single_active_consumer: true, ..quorum };
    assert_eq!(topology.declare(1, single), LAST_PERMANENT);
    topology.bind(&HIDDEN.0.to_string(), &[QUORUM, REJECTING], None);
    topology
}

pub(super) fn tiny_config(store: u16, rng: &mut Rng) -> Config {
    Config {
        cache_bytes: rng.choice([0, 4000, 100_000]).unwrap(),
        checkpoint_bytes: rng.u64(200..4000),
        rest_ms: rng.choice([1, 50, 3000]).unwrap(),
        window_bytes: rng.u64(1000..3000),
        batch_bytes: rng.usize(1..200),
        page_entries: rng.usize(1..12),
        heap_entries: rng.usize(1..8),
        work_per_poll: rng.choice([1, 4, 16, 500]).unwrap(),
        transfers_max: rng.choice([1, 3, 2048]).unwrap(),
        ..Config::new(StoreId::Shared(store))
    }
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut world = World {
            rng: Rng::with_seed(seed),
            now_ms: 0,
            topology: topology(),
            oracle: Oracle::default(),
            last_id: 0,
        };
        let stores = [0, 1].map(|store| Replica {
            node: Node::new(tiny_config(store, &mut world.rng), Now::default()),
            topology: topology(),
            has_input: true,
            answers: VecDeque::new(),
        });
        let client =
            |(node, store)| Client::new(GatewayId { node, incarnation: 0, shard: 0 }, store, &mut world);
        let clients = [(0, 0), (0, 1), (1, 0), (1, 1)].map(client).into();
        Self { world, wall_offset_ms: 0, stores, clients, appends: BTreeMap::new(), is_calm: false }
    }

    fn now(&self) -> Now {
        Now {
            monotonic_us: self.world.now_ms * 1000,
            wall_us: (self.world.now_ms.cast_signed() + self.wall_offset_ms) * 1000,
        }
    }

    fn fails(&mut self, one_in: u8) -> bool {
        !self.is_calm && self.world.rng.u8(..one_in) == 0
    }

    fn input(&mut self, store: usize) -> &mut Node {
        self.stores[store].has_input = true;
        &mut self.stores[store].node
    }

    fn send(&mut self, store: usize, from: Sender, frame: ToStore) {
        let (now, replica) = (self.now(), &mut self.stores[store]);
        replica.node.store.receive(from, frame, now, &replica.topology);
        replica.has_input = true;
    }

    /// Returns whether the store had a reason to be polled.
    fn poll(&mut self, store: usize) -> bool {
        let (now, replica) = (self.now(), &mut self.stores[store]);
        if !std::mem::take(&mut replica.has_input) && !replica.node.is_due(now) {
            return false;
        }
        replica.node.poll(now, &replica.topology);
        replica.node.out.remove.drain(..).for_each(|queue| self.world.topology.remove(queue));
        for (to, events) in std::mem::take(&mut replica.node.out.events) {
            for event in events {
                let is_lost = self.fails(40);
                let is_target = |it: &&mut Client| it.store == store && to == Sender::Gateway(it.gateway);
                match self.clients.iter_mut().find(is_target) {
                    Some(client) if is_lost || client.is_broken => client.is_broken = true,
                    Some(client) => client.receive(event, &mut self.world),
                    None if !is_lost && matches!(to, Sender::Store(_)) => {
                        self.stores[store].answers.push_back(event)
                    }
                    None => {}
                }
            }
        }
        true
    }

    fn send_frames(&mut self, index: usize, limit: usize) {
        let client = &mut self.clients[index];
        if client.pipe.is_closed() {
            client.restart(&mut self.world);
        }
        if !client.is_broken {
            client.frames.extend(client.pipe.take_frames(self.world.now_ms));
        }
        let (store, from) = (client.store, Sender::Gateway(client.gateway));
        for frame in client.frames.drain(..limit.min(client.frames.len())).collect::<Vec<_>>() {
            self.send(store, from, frame);
        }
    }

    fn serve_reads(&mut self, store: usize) {
        for read in std::mem::take(&mut self.stores[store].node.out.reads) {
            let limit = self.world.rng.usize(1..20);
            if self.fails(8) {
                self.stores[store].node.out.reads.push(read);
            } else if self.fails(50) {
                self.input(store).store.read_failed(read.id);
            } else {
                self.input(store).read(&read, limit);
            }
        }
    }

    fn serve_transfers(&mut self, store: usize) {
        let id = self.stores[store].node.config.id;
        for (_, frame) in std::mem::take(&mut self.stores[store].node.out.to_stores) {
            if !self.fails(10) {
                self.send(1 - store, Sender::Store(id), frame);
            }
        }
        while let Some(answer) = self.stores[store].answers.pop_front() {
            self.input(1 - store).store.receive_answer(id, answer);
        }
        if let Some(append) = self.stores[store].node.out.to_topics.pop() {
            let result = self.append(&append);
            if self.fails(12) {
                return self.lose_leader(store);
            }
            let result = if self.fails(10) { TopicResult::Failed } else { result };
            self.input(store).store.topic_done(&append.topic, result);
        }
    }

    /// A topic with idempotent producers.
    fn append(&mut self, append: &TopicAppend) -> TopicResult {
        let Some(&state) = append.producer.first_chunk() else {
            return TopicResult::Prepared { producer: self.world.rng.u64(..1 << 63).to_le_bytes().into() };
        };
        match self.appends.insert(append.producer.clone(), append.clone()) {
            Some(earlier) => assert!(earlier == *append, "a repeated append differs"),
            None => append.messages.iter().for_each(|message| self.world.oracle.appended(message)),
        }
        TopicResult::Appended {
            producer: (u64::from_le_bytes(state) + 1).to_le_bytes().into(),
            refused: Vec::new(),
        }
    }

    fn commit(&mut self, store: usize, batches: usize) {
        self.stores[store].has_input |= self.stores[store].node.commit(batches);
    }

    fn update_table(&mut self, store: usize) {
        if self.stores[store].topology.version() != self.world.topology.version() {
            self.stores[store].topology = self.world.topology.clone();
            self.stores[store].has_input = true;
        }
    }

    fn lose_leader(&mut self, store: usize) {
        self.poll(store);
        let (now, node) = (self.now(), &mut self.stores[store].node);
        node.check_replay(now);
        node.commit(self.world.rng.usize(..=node.log.range(node.committed + 1..).count()));
        node.fail_over(now);
        if self.fails(3) {
            self.stores[store].topology = topology();
        }
        for client in self.clients.iter_mut().filter(|client| client.store == store) {
            client.is_broken = true;
            client.frames.clear();
        }
    }

    fn rare_event(&mut self, store: usize, client: usize, closes_pipes: bool) {
        let gateway = self.clients[client].gateway;
        match self.world.rng.u8(..12) {
            0 if closes_pipes => self.input(store).store.fence(&|it| it == gateway),
            1 if closes_pipes => {
                // With a new incarnation, only silence closes the old pipe.
                self.clients[client].gateway.incarnation += self.world.rng.u64(..2);
                self.clients[client].restart(&mut self.world);
            }
            2 => {
                self.wall_offset_ms += 3_600_000;
                for store in 0..2 {
                    self.stores[store].has_input = true;
                    self.poll(store);
                    self.commit(store, usize::MAX);
                }
            }
            3 => drop(self.world.topology.declare(self.world.rng.u16(..2), with_dead_letters())),
            4..7 => self.world.topology.bind("dead", &DEAD, Some("topic")),
            7 => self.input(store).store.peek(0, DEAD[store], 10),
            8 => self.input(store).store.set_blocked(Some(BlockReason::Disk)),
            9 => {
                let memory = self.world.rng.usize(4000..20_000);
                self.input(store).store.set_memory(memory, 2000);
            }
            _ => self.unblock(store),
        }
    }

    fn unblock(&mut self, store: usize) {
        let node = self.input(store);
        node.store.set_blocked(None);
        node.store.set_memory(node.config.memory_bytes, node.config.cache_bytes);
    }

    fn step(&mut self, closes_pipes: bool) {
        let rng = &mut self.world.rng;
        let (store, client, few) = (rng.usize(..2), rng.usize(..4), rng.usize(1..30));
        match rng.u8(..130) {
            0..22 => self.clients[client].act(&mut self.world),
            22..42 => self.send_frames(client, few.div_ceil(8)),
            42..72 => (0..few.div_ceil(10)).for_each(|_| _ = self.poll(store)),
            72..84 => self.commit(store, few),
            84..98 => self.serve_reads(store),
            98..106 => self.serve_transfers(store),
            106..114 => self.clients[client].reconnect(),
            114..120 => self.world.now_ms += rng.u64(..250),
            120..126 => self.update_table(store),
            126 => self.lose_leader(store),
            _ => self.rare_event(store, client, closes_pipes),
        }
        self.check_invariants();
    }

    fn check_invariants(&self) {
        self.stores.iter().for_each(|replica| replica.node.store.check_invariants().unwrap());
        self.clients.iter().for_each(|client| client.pipe.check_invariants().unwrap());
    }

    /// Run without faults until nothing is left to do at this time.
    fn settle(&mut self) {
        for _ in 0..20_000 {
            for client in 0..4 {
                self.clients[client].reconnect();
                self.clients[client].drain(&mut self.world);
                self.send_frames(client, usize::MAX);
            }
            for store in 0..2 {
                self.update_table(store);
                self.commit(store, usize::MAX);
                self.serve_reads(store);
                self.serve_transfers(store);
            }
            self.check_invariants();
            if !(self.poll(0) | self.poll(1)) {
                return;
            }
        }
        panic!("the stores never become idle");
    }

    fn finish(&mut self) {
        self.is_calm = true;
        self.world.topology.bind("dead", &DEAD, Some("topic"));
        (0..2).for_each(|store| self.unblock(store));
        let (mut ends, mut idle_seconds) = ([0; 2], 0);
        while idle_seconds < 14 {
            self.settle();
            let earlier = std::mem::replace(&mut ends, [0, 1].map(|store| self.stores[store].node.end()));
            idle_seconds = if earlier == ends { idle_seconds + 1 } else { 0 };
            self.world.now_ms += 1000;
            assert!(self.world.now_ms < 300_000, "an idle store keeps writing");
        }
        for Replica { node, .. } in &self.stores {
            for (id, it) in node.store.all_queue_stats(QueueId(0)) {
                assert!(self.world.topology.queues.contains_key(&id), "deleted {id:?} has state");
                let left = [it.ready, it.ready_bytes, it.unacked, it.unacked_bytes, it.delayed, it.outbox];
                assert_eq!(left, [0; 6], "{id:?} is not drained");
            }
            node.check_replay(self.now());
            let stats = node.store.stats();
            assert_eq!((stats.live_bytes, stats.cache_bytes), (0, 0), "space was not returned");
            assert!(node.log_bytes() as u64 <= 1000 * (stats.queues + 1), "the log has not shrunk");
        }
        self.clients.iter().for_each(|client| client.check_end(&self.world));
        self.world.oracle.check_end();
    }
}

fn passes(seed: u64) -> bool {
    catch_unwind(|| {
        let mut walk = Walk::new(seed);
        (0..STEPS).for_each(|_| walk.step(seed.is_multiple_of(2)));
        walk.finish();
    })
    .is_ok()
}

#[test]
fn walks_keep_the_invariants() {
    let first = from_env("QUEUE_SEED", 0);
    let failed: Vec<u64> =
        (first..first + from_env("QUEUE_WALKS", 40)).filter(|&seed| !passes(seed)).take(10).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn walks_catch_each_planted_bug() {
    for mutant in [
        Mutant::DeliversBeforeCommit,
        Mutant::NoDedup,
        Mutant::ForgetsRefusal,
        Mutant::SeesUnansweredTransfers,
        Mutant::AppendsBeforeCommit,
        Mutant::TransfersBeforeCommit,
        Mutant::MarksInSlices,
        Mutant::LiveBeforeCommit,
        Mutant::TimersNotMarked,
        Mutant::PagesNotMarked,
        Mutant::SplitsTransfer,
        Mutant::ReopensClosedPipe,
        Mutant::DropsByStaleTable,
        Mutant::SplitsStep,
        Mutant::TimersOnWallClock,
    ] {
        plant(Some(mutant));
        let seed = (0..500).find(|&seed| !passes(seed));
        plant(None);
        println!("{mutant:?} is caught by seed {seed:?}");
        assert!(seed.is_some_and(passes), "{mutant:?} is not caught");
    }
}
