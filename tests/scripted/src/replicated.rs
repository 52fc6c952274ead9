//! Three whole brokers with replicas of one partition, and a controller made of its pure functions, which lives in the test.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::lanes::{Registered, follow};
use broker::metadata::{BrokerImage, Endpoint, MetadataDelta, MetadataRecord, PartitionImage};
use broker::node::shard::Shard;
use broker::replicas::ControllerRequests;
use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use replication::lane::PartitionKey;
use replication::link::Alteration;
use replication::{
    BrokerState, Brokers, Durability, IsrProposal, LagLimits, PartitionRecord, RecoveryReport, ReplicaConfig,
    Settle,
};
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client};

pub(crate) const TOPIC: Uuid = Uuid([7; 16]);
pub(crate) const NODES: std::ops::RangeInclusive<i32> = 1..=3;

pub(crate) fn name(node: i32) -> String {
    format!("b{node}")
}

enum Request {
    Isr(IsrProposal),
    Settle(Settle),
}

type Requests = Arc<Mutex<VecDeque<(NodeId, Request)>>>;

/// How one broker reaches the controller.
struct ToController(NodeId, Requests);

impl ControllerRequests for ToController {
    fn alter(&self, _: PartitionKey, alteration: Alteration) {
        let request = match alteration {
            Alteration::Isr { proposal } => Request::Isr(proposal),
            Alteration::Settle { settle } => Request::Settle(settle),
            other => panic!("nothing happens to disks here: {other:?}"),
        };
        self.1.lock().unwrap().push_back((self.0, request));
    }
}

/// What a replica has.
pub(crate) struct Copied {
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
    pub(crate) bytes: Vec<u8>,
}

impl fmt::Debug for Copied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}, committed to {}", self.log_start, end(&self.bytes), self.high_watermark)
    }
}

pub(crate) struct Cluster {
    pub(crate) world: SimWorld,
    pub(crate) record: PartitionRecord,
    pub(crate) running: BTreeMap<i32, Broker>,
    registered: Brokers,
    addresses: BTreeMap<i32, SocketAddr>,
    requests: Requests,
    config: ReplicaConfig,
    shards: usize,
    has_rack_readers: bool,
}

impl Cluster {
    /// Three brokers with so many shards each, and the topic "t" with one partition that node 1 leads.
    pub(crate) async fn start(world: SimWorld, shards: usize) -> Self {
        Self::start_with(world, shards, 1).await
    }

    /// The same with this `min.insync.replicas`.
    pub(crate) async fn start_with(world: SimWorld, shards: usize, min_insync_replicas: usize) -> Self {
        let config = ReplicaConfig::new(min_insync_replicas, Durability::default());
        Self::start_selecting(world, shards, config, true).await
    }

    /// The same, with or without a `replica.selector.class` that sends consumers to followers.
    pub(crate) async fn start_selecting(
        world: SimWorld,
        shards: usize,
        config: ReplicaConfig,
        has_rack_readers: bool,
    ) -> Self {
        let mut cluster = Self {
            world,
            record: PartitionRecord::new(BTreeMap::new(), NodeId(1), config),
            running: BTreeMap::new(),
            registered: Brokers::new(),
            addresses: BTreeMap::new(),
            requests: Requests::default(),
            config,
            shards,
            has_rack_readers,
        };
        for node in NODES {
            cluster.start_broker(node).await;
        }
        let directories = cluster.running.iter().map(|(node, broker)| (NodeId(*node), directory(broker)));
        cluster.record = PartitionRecord::new(directories.collect(), NodeId(1), config);
        cluster.publish().await;
        cluster
    }

    /// Start a broker, and register it if it was there before.
    pub(crate) async fn start_broker(&mut self, node: i32) {
        let effects = self.world.node(&name(node));
        if !self.addresses.contains_key(&node) {
            // All are of one cluster.
            let meta = format!("version=1\ncluster.id=test\nnode.id={node}\n");
            self.world.disk(&name(node)).set_content("/data/meta.properties", meta.into_bytes());
        }
        let (id, min) = (node.to_string(), self.config.min_insync_replicas().to_string());
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        let selector =
            if self.has_rack_readers { selector } else { "org.apache.kafka.common.replica.LeaderSelector" };
        let durability = match self.config.durability {
            Durability::QuorumFsync => "quorum-fsync",
            Durability::AllFsync => "all-fsync",
            Durability::Kafka => "kafka",
        };
        let settings = [
            ("node.id", &id[..]),
            ("min.insync.replicas", &min),
            ("replica.selector.class", selector),
            ("durability", durability),
        ];
        let broker = Broker::start(effects.clone(), self.shards, &settings).await;
        // Its own controller has nothing more to say then.
        let clock = self.world.clock();
        clock.sleep_until(clock.now() + Duration::from_millis(100)).await;
        let epoch = self.registered.values().map(|broker| broker.epoch.0).max().unwrap_or(0) + 1;
        let epoch = BrokerEpoch(epoch);
        self.registered.insert(NodeId(node), BrokerState { epoch, is_fenced: false });
        self.addresses.insert(node, broker.address);
        let requests = Arc::clone(&self.requests);
        broker
            .node
            .call_all(move |shard| async move {
                let (replicas, identity) = (&shard.services.replicas, Arc::clone(&shard.services.identity));
                let dial = Registered::new(Rc::clone(replicas), identity);
                shard.services.effects.spawn(follow(Rc::clone(replicas), Rc::new(dial)));
                replicas.ask(Rc::new(ToController(NodeId(node), requests)));
                replicas.effects().spawn(Rc::clone(replicas).review(LagLimits::of(2_000)));
            })
            .await;
        if !self.record.replicas.is_empty() {
            let (directory, brokers) = (directory(&broker), &self.registered);
            self.record.register(NodeId(node), directory, false, brokers, self.config);
            self.record.unfence(&self.registered, self.config);
        }
        self.running.insert(node, broker);
        self.publish().await;
    }

    /// End a broker: its disk keeps what it has synced (`cut`), or all that it has written. It is fenced at once.
    pub(crate) async fn kill(&mut self, node: i32, cut: bool) {
        self.running.remove(&node);
        if cut {
            self.world.crash(&name(node))
        } else {
            self.world.kill(&name(node))
        }
        if let Some(broker) = self.registered.get_mut(&NodeId(node)) {
            broker.is_fenced = true;
        }
        self.record.fence(NodeId(node), &self.registered, self.config);
        self.publish().await;
    }

    /// Have another member of the ISR lead, if it may.
    pub(crate) async fn move_leader(&mut self, to: i32) {
        if self.record.move_leader(NodeId(to), &self.registered).is_ok() {
            self.publish().await;
        }
    }

    /// Send the newest image to all that run. Nobody waits for logs to follow.
    pub(crate) async fn publish(&self) {
        if self.record.replicas.is_empty() {
            return;
        }
        for node in self.running.keys() {
            self.publish_to(*node).await;
        }
    }

    pub(crate) async fn publish_to(&self, node: i32) {
        let image = PartitionImage {
            unclean_epoch: self.record.unclean_epoch,
            replicas: Vec::new(),
            directories: Vec::new(),
            isr: Vec::new(),
            elr: Vec::new(),
            leader: PartitionImage::NO_LEADER,
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: -1,
            durable: None,
            moves: None,
        };
        let image = image.with_record(&self.record);
        let broker = &self.running[&node];
        let before = broker.shard.image();
        let topic = MetadataRecord::Topic { name: "t".into(), id: TOPIC };
        let topic = before.topic("t").is_none().then_some(topic);
        let partition = MetadataRecord::Partition { topic_id: TOPIC, partition: PartitionId(0), image };
        let brokers = self.registered.iter().map(|(id, state)| self.registration(*id, *state));
        let records: Vec<_> = brokers.chain(topic).chain([partition]).collect();
        let (delta, image) = (MetadataDelta::of(&before, &records), Arc::new(before.with(&records)));
        let apply = move |shard: Rc<Shard<SimEffects>>| async move {
            drop(shard.services.apply_image(image, &delta));
        };
        broker.node.call_all(apply).await;
    }

    fn registration(&self, id: NodeId, state: BrokerState) -> MetadataRecord {
        let address = self.addresses[&id.0];
        let (host, port) = (address.ip().to_string(), address.port());
        let endpoint = Endpoint { listener: "PLAINTEXT".into(), host, port, security_protocol: 0 };
        let BrokerState { epoch, is_fenced, .. } = state;
        let endpoints = vec![endpoint];
        MetadataRecord::Broker(Arc::new(BrokerImage {
            id,
            epoch,
            endpoints,
            is_fenced,
            rack: Some(format!("r{id}")),
            directories: self.running.get(&id.0).map(directory).into_iter().collect(),
            ..BrokerImage::default()
        }))
    }

    /// Let so much time pass, while the controller does what leaders ask of it.
    pub(crate) async fn pass(&mut self, time: Duration) {
        let clock = self.world.clock();
        let end = clock.now() + time;
        while clock.now() < end {
            clock.sleep_until(end.min(clock.now() + Duration::from_millis(10))).await;
            let requests = std::mem::take(&mut *self.requests.lock().unwrap());
            let before = self.record.partition_epoch;
            for (from, request) in requests {
                let outcome = match request {
                    Request::Isr(isr) => self.record.alter_isr(from, &isr, &self.registered, self.config),
                    Request::Settle(settle) => self.record.settle(from, settle),
                };
                outcome.unwrap_or_else(|error| println!("refused: {error}"));
            }
            if self.record.leader.is_none() {
                let reports = self.reports().await;
                self.record.recover(&reports, self.config);
            }
            self.record.check_invariants();
            if self.record.partition_epoch != before {
                self.publish().await;
            }
        }
    }

    /// What the replicas say when nobody leads.
    async fn reports(&self) -> Vec<RecoveryReport> {
        let mut reports = Vec::new();
        for broker in self.running.values() {
            let report = |shard: Rc<Shard<SimEffects>>| async move {
                shard.services.replicas.hosted(TOPIC, PartitionId(0))?.recovery_report()
            };
            reports.extend(broker.node.call_all(report).await.into_iter().flatten());
        }
        reports
    }

    /// Wait until all replicas are in sync, and everything is committed everywhere.
    pub(crate) async fn heal(&mut self) {
        let mut all = Vec::new();
        for _ in 0..400 {
            self.pass(Duration::from_millis(50)).await;
            all.clear();
            for node in self.running.keys() {
                all.extend(self.copied(*node).await);
            }
            let is_whole = |copied: &Copied| copied.high_watermark == end(&copied.bytes);
            if self.record.isr.len() == 3 && all.len() == 3 && all.iter().all(is_whole) {
                let is_same = |copied: &Copied| copied.bytes == all[0].bytes;
                assert!(all.iter().all(is_same), "the replicas differ: {all:?}");
                return;
            }
        }
        panic!("the replicas do not agree: {all:?}, {:?}", self.record);
    }

    pub(crate) fn leader(&self) -> Option<i32> {
        self.record.leader.map(|leader| leader.0)
    }

    pub(crate) async fn client(&self, node: i32) -> Client {
        Client::connect(&self.world.node("client"), self.running[&node].address).await
    }

    /// Delete records of the partition where `node` leads it.
    pub(crate) async fn delete_below(&self, node: i32, offset: i64) {
        let delete = move |shard: Rc<Shard<SimEffects>>| async move {
            let partition = shard.services.replicas.hosted(TOPIC, PartitionId(0))?;
            partition.log.advance_log_start(Offset(offset)).await.ok()
        };
        let deleted = self.running[&node].node.call_all(delete).await;
        assert!(deleted.into_iter().flatten().eq([Offset(offset)]));
    }

    /// What a broker has of the partition, if its log is open.
    pub(crate) async fn copied(&self, node: i32) -> Option<Copied> {
        let read = |shard: Rc<Shard<SimEffects>>| async move {
            let partition = shard.services.replicas.hosted(TOPIC, PartitionId(0))?;
            let (log, mut bytes) = (&partition.log, Vec::new());
            let mut next = log.log_start_offset();
            while next < log.log_end_offset() {
                let read = log.read(next, 1 << 20, true, log.log_end_offset()).await.ok()?;
                read.in_memory().for_each(|part| bytes.extend_from_slice(&part));
                next = Offset(end(&bytes));
            }
            let (high_watermark, log_start) = (partition.high_watermark().0, log.log_start_offset().0);
            Some(Copied { high_watermark, log_start, bytes })
        };
        self.running[&node].node.call_all(read).await.into_iter().flatten().next()
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.record.leader_epoch
    }
}

fn directory(broker: &Broker) -> Uuid {
    broker.shard.logs.dirs().metadata().directory_id()
}

/// One past the last record.
pub(crate) fn end(batches: &[u8]) -> i64 {
    model::batches(batches).map_while(Result::ok).last().map_or(0, |batch| batch.next_offset().0)
}

/// The values in order.
pub(crate) fn values(batches: &[u8]) -> Vec<String> {
    let records = model::batches(batches).map_while(Result::ok).flat_map(|batch| {
        let values = batch.iter().map(|record| record.unwrap().value.unwrap_or_default().to_vec());
        values.collect::<Vec<_>>()
    });
    records.map(|value| String::from_utf8(value).unwrap()).collect()
}
