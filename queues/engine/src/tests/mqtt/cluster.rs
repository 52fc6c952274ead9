//! Two stores and three gateways, which a test moves step by step or runs until they are idle.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use queue_types::mqtt::{Connect, home_of, store_of};
use queue_types::*;

use crate::pipe::{Output, Pipe};
use crate::tests::node::Node;
use crate::{Config, Now};

pub(super) const STORES: usize = 2;
pub(super) const GATEWAYS: usize = 3;

/// A routing table in which some sessions and one gateway subscribe to everything.
#[derive(Debug, Default)]
pub(super) struct Table {
    version: u64,
    pub(super) sessions: BTreeSet<QueueId>,
}

impl Table {
    pub(super) fn subscribe(&mut self, session: QueueId) {
        self.version += u64::from(self.sessions.insert(session));
    }
}

impl Catalog for Table {
    fn version(&self) -> TableVersion {
        TableVersion(self.version)
    }

    fn queue(&self, _: QueueId) -> Option<QueueInfo> {
        None
    }

    fn route(&self, _: &str, _: &Message, _: Option<&str>, targets: &mut Vec<Target>) -> bool {
        targets.extend(self.sessions.iter().map(|&id| Target::Queue(QueueRef { store: home_of(id), id })));
        targets.push(Target::Subscribers(gateway_id(0)));
        true
    }

    fn next_session(&self, from: QueueId) -> Option<QueueId> {
        self.sessions.range(from..).next().copied()
    }

    fn find(&self, _: &str, _: &str) -> Option<Target> {
        None
    }
}

pub(super) fn gateway_id(index: usize) -> GatewayId {
    GatewayId { node: 1, incarnation: 1, shard: index.try_into().unwrap() }
}

fn store_id(index: usize) -> StoreId {
    StoreId::Shared(index.try_into().unwrap())
}

pub(super) fn store_for(name: &str) -> usize {
    usize::from(store_of(name.as_bytes(), 2) != store_id(0))
}

pub(super) fn numbered(topic: &str, number: u64, retain: bool, ttl_ms: Option<u64>) -> Message {
    let envelope = MqttEnvelope { topic: topic.as_bytes(), qos: 2, retain, ttl_ms, ..Default::default() };
    Message::from_mqtt(&envelope, &number.to_le_bytes())
}

/// Resumes a session that never expires.
pub(super) fn connect(client_id: &str) -> Connect {
    Connect {
        client_id: client_id.into(),
        user: "alice".into(),
        clean_start: false,
        expiry_s: u32::MAX,
        will: None,
        consumer: ConsumerId(0),
        prefetch: u16::MAX,
        stores: 2,
    }
}

/// Limits under which almost everything is paged, checkpointed, marked and read from the log.
pub(super) const fn tiny(id: StoreId) -> Config {
    Config {
        cache_bytes: 0,
        checkpoint_bytes: 500,
        rest_ms: 300,
        batch_bytes: 60,
        page_entries: 2,
        heap_entries: 3,
        work_per_poll: 6,
        transfers_max: 2,
        ..Config::new(id)
    }
}

struct Link<T> {
    pipe: Pipe<T>,
    events: VecDeque<FromStore>,
}

impl<T> Link<T> {
    fn new(attempt: u64) -> Self {
        let mut pipe = Pipe::new(attempt, 1 << 20);
        pipe.connected();
        Self { pipe, events: VecDeque::new() }
    }
}

pub(super) struct Cluster<T> {
    pub(super) nodes: [Node; STORES],
    pub(super) table: Table,
    pub(super) now_ms: u64,
    /// What the pipes have reported.
    pub(super) outputs: Vec<Output<T>>,
    /// What the stores have routed to the subscribing gateway.
    pub(super) routed: Vec<Message>,
    pub(super) loses_transfers: bool,
    pub(super) fails_reads: bool,
    /// The most bytes that one poll has written.
    pub(super) peak_bytes: usize,
    links: [[Link<T>; STORES]; GATEWAYS],
    attempts: u64,
}

impl<T> Cluster<T> {
    pub(super) fn new(config: impl Fn(StoreId) -> Config) -> Self {
        let node =
            |index| Node::new(Config { silence_ms: 1 << 40, ..config(store_id(index)) }, Now::default());
        Self {
            nodes: [0, 1].map(node),
            table: Table::default(),
            now_ms: 0,
            outputs: Vec::new(),
            routed: Vec::new(),
            loses_transfers: false,
            fails_reads: false,
            peak_bytes: 0,
            links: std::array::from_fn(|_| [Link::new(1), Link::new(1)]),
            attempts: 1,
        }
    }

    const fn now(&self) -> Now {
        Now { monotonic_us: self.now_ms * 1000, wall_us: self.now_ms.cast_signed() * 1000 }
    }

    pub(super) fn push(
        &mut self,
        (gateway, store): (usize, usize),
        client: u64,
        command: Command,
        token: Option<T>,
    ) {
        let link = &mut self.links[gateway][store];
        if link.pipe.is_closed() {
            self.attempts += 1;
            *link = Link::new(self.attempts);
        }
        link.pipe.push(client, self.table.version(), command, token);
    }

    /// Move up to `limit` events to a gateway, and its frames to the store. Returns whether there were any.
    pub(super) fn exchange(&mut self, gateway: usize, store: usize, limit: usize) -> bool {
        let (now, Link { pipe, events }) = (self.now(), &mut self.links[gateway][store]);
        if pipe.is_closed() {
            return false;
        }
        let mut has_moved = !events.is_empty();
        events.drain(..limit.min(events.len())).for_each(|event| pipe.receive(event));
        for output in pipe.take_outputs() {
            if let Output::Deliver(_, (_, consumer), delivery) = &output {
                pipe.drained(*consumer, delivery.message.as_bytes().len() as u64);
            }
            self.outputs.push(output);
        }
        for frame in pipe.take_frames(self.now_ms) {
            self.nodes[store].store.receive(Sender::Gateway(gateway_id(gateway)), frame, now, &self.table);
            has_moved = true;
        }
        has_moved
    }

    pub(super) fn check_invariants(&self) {
        self.nodes.iter().for_each(|node| node.store.check_invariants().unwrap());
        self.links.iter().flatten().for_each(|link| link.pipe.check_invariants().unwrap());
    }

    /// Poll a store and carry out its output, but commit nothing. Returns whether it is busy.
    pub(super) fn poll(&mut self, store: usize) -> bool {
        let now = self.now();
        self.peak_bytes = self.peak_bytes.max(self.nodes[store].poll(now, &self.table));
        let out = mem::take(&mut self.nodes[store].out);
        let is_busy = out.events.len() + out.to_stores.len() + out.reads.len() + out.ended_sessions.len() > 0;
        assert_eq!(out.remove, [], "the topology has no MQTT queues");
        let other = &mut self.nodes[1 - store].store;
        for (to, events) in out.events {
            match to {
                Sender::Gateway(id) => self.links[usize::from(id.shard)][store].events.extend(events),
                Sender::Store(_) => {
                    events.into_iter().for_each(|it| other.receive_answer(store_id(store), it))
                }
            }
        }
        for (_, frame) in out.to_stores.into_iter().filter(|_| !self.loses_transfers) {
            other.receive(Sender::Store(store_id(store)), frame, now, &self.table);
        }
        for read in out.reads {
            if self.fails_reads {
                self.nodes[store].store.read_failed(read.id);
            } else {
                self.nodes[store].read(&read, usize::MAX);
            }
        }
        for session in out.ended_sessions {
            self.table.version += u64::from(self.table.sessions.remove(&session));
        }
        self.routed.extend(out.to_subscribers.into_iter().map(|(_, (_, message))| message));
        is_busy || self.nodes[store].is_due(now)
    }

    /// Run until nothing is left to do at this time.
    pub(super) fn run(&mut self) {
        for _ in 0..100_000 {
            let mut is_busy = false;
            for store in 0..STORES {
                (0..GATEWAYS).for_each(|gateway| is_busy |= self.exchange(gateway, store, usize::MAX));
                is_busy |= self.poll(store);
                is_busy |= self.nodes[store].commit(usize::MAX);
            }
            if !is_busy {
                return;
            }
        }
        panic!("the stores never become idle");
    }

    /// Let time pass, and run at each deadline of a store.
    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while let Some(at) = self.nodes.iter().filter_map(|node| node.store.deadline()).min()
            && at <= end * 1000
        {
            self.now_ms = self.now_ms.max(at.div_ceil(1000));
            self.run();
        }
        self.now_ms = end;
    }

    pub(super) fn break_link(&mut self, gateway: usize, store: usize) {
        let link = &mut self.links[gateway][store];
        link.events.clear();
        link.pipe.connected();
    }

    pub(super) fn fail_over(&mut self, store: usize) {
        let now = self.now();
        self.poll(store);
        self.nodes[store].check_replay(now);
        self.nodes[store].fail_over(now);
        self.nodes[1 - store].store.link_reset(store_id(store));
        (0..GATEWAYS).for_each(|gateway| self.break_link(gateway, store));
    }

    /// An unclean election, after which the store's log ends at `end`.
    pub(super) fn go_back(&mut self, store: usize, end: u64) {
        let now = self.now();
        self.nodes[store].go_back(end, now);
        self.nodes[store].store.records_lost();
        (0..GATEWAYS).for_each(|gateway| self.break_link(gateway, store));
        self.run();
    }

    /// Replace a gateway's pipes. A store closes the old one when the new one opens.
    pub(super) fn crash(&mut self, gateway: usize) {
        self.attempts += 1;
        for store in 0..STORES {
            self.links[gateway][store] = Link::new(self.attempts);
            self.push((gateway, store), u64::MAX, Command::Count { queue: QueueId(0), touch: false }, None);
        }
    }
}
