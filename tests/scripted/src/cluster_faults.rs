//! Proves that a cluster keeps what it has acknowledged, whatever becomes of its brokers and of the network between them: each seed is
//! another life of three brokers.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use runtime::sim::SimWorld;
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::reassignment::reassign;
use crate::records::{fetch, produce, values};

/// Lives of a cluster in a run of the tests; `CLUSTER_SEEDS=0..1000` runs others.
const SEEDS: std::ops::Range<u64> = 0..6;

const NAMES: [&str; 3] = ["one", "two", "three"];
const STEPS: u64 = 60;

struct Cluster {
    world: SimWorld,
    running: BTreeMap<&'static str, Broker>,
    /// What was acknowledged, by offset.
    acknowledged: BTreeMap<i64, String>,
}

impl Cluster {
    async fn start(world: &SimWorld) -> Self {
        let first = Broker::start(world.node(NAMES[0]), 2, &[]).await;
        let address = first.address;
        let mut running = BTreeMap::from([(NAMES[0], first)]);
        for name in &NAMES[1..] {
            running.insert(name, Broker::join(world.node(name), 2, address).await);
        }
        let cluster = Self { world: world.clone(), running, acknowledged: BTreeMap::new() };
        cluster.pass(3_000).await;
        let topics = [CreatableTopic {
            name: "t",
            num_partitions: 1,
            replication_factor: 3,
            ..CreatableTopic::default()
        }];
        let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
        let mut client = Client::connect(&world.node("client"), address).await;
        assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
        cluster
    }

    async fn pass(&self, ms: u64) {
        let clock = self.world.node("client").clock().clone();
        clock.sleep_until(clock.now() + Duration::from_millis(ms)).await;
    }

    fn lot(&self, count: usize) -> usize {
        usize::try_from(self.world.node("client").random() % count as u64).unwrap()
    }

    /// Have something go wrong, or come back.
    async fn fault(&mut self) {
        let name = NAMES[self.lot(3)];
        match (self.lot(12), self.running.contains_key(name)) {
            (0 | 1, true) => {
                self.running.remove(name);
                self.world.kill(name);
            }
            (2, true) => {
                self.running.remove(name);
                self.world.crash(name);
            }
            (3, _) => {
                // All lose power at once, and have it again.
                self.running.clear();
                NAMES.iter().for_each(|name| self.world.crash(name));
                for name in NAMES {
                    self.start_broker(name).await;
                }
            }
            (4, _) => {
                let other = NAMES[self.lot(3)];
                self.world.partition(name, other);
                self.world.partition(other, name);
            }
            (5 | 6, _) => self.world.heal(),
            (7 | 8, true) => self.reassign(name).await,
            (_, false) => self.start_broker(name).await,
            _ => {}
        }
    }

    /// Have the partition go to any brokers, in any order, or cancel that.
    async fn reassign(&self, asked: &str) {
        let mut replicas = vec![1, 2, 3];
        replicas.rotate_left(self.lot(3));
        replicas.truncate(1 + self.lot(3));
        let replicas = (self.lot(5) > 0).then_some(replicas);
        let effects = self.world.node("client");
        let address = self.running[asked].address;
        let asked = pin!(async {
            let mut client = Client::connect(&effects, address).await;
            reassign(&mut client, "t", replicas.as_deref()).await
        });
        // Whatever comes of it: there may be no active controller.
        let _outcome = effects.clock().finish_by(effects.clock().now() + Duration::from_secs(1), asked).await;
    }

    async fn start_broker(&mut self, name: &'static str) {
        if !self.running.contains_key(name) {
            // The records say that they are of 1970.
            let broker = Broker::start(self.world.node(name), 2, &[("log.retention.ms", "-1")]).await;
            self.running.insert(name, broker);
        }
    }

    /// Send a record to one broker after the other, of which one may lead.
    async fn produce(&mut self, step: u64) {
        let addresses: Vec<SocketAddr> = self.running.values().map(|broker| broker.address).collect();
        for (place, address) in addresses.into_iter().enumerate() {
            self.produce_at(address, &format!("{step} {place}")).await;
        }
    }

    async fn produce_at(&mut self, address: SocketAddr, value: &str) {
        let effects = self.world.node("client");
        let answer = pin!(async {
            let mut client = Client::connect(&effects, address).await;
            produce(&mut client, "t", &[0], -1, value).await
        });
        let clock = effects.clock();
        let waited = pin!(clock.sleep_until(clock.now() + Duration::from_secs(1)));
        if let Either::Left((Some(answer), _)) = select(answer, waited).await
            && let [(0, offset)] = answer[..]
        {
            let before = self.acknowledged.insert(offset, value.to_owned());
            assert_eq!(before, None, "offset {offset} was given twice");
        }
    }

    /// Everything that was acknowledged is where it was said to be, on whichever broker leads.
    async fn check(&mut self) {
        self.world.heal();
        for name in NAMES {
            self.start_broker(name).await;
        }
        self.pass(20_000).await;
        for broker in self.running.values() {
            let mut client = Client::connect(&self.world.node("client"), broker.address).await;
            let Some(found) = read_all(&mut client).await else { continue };
            for (offset, value) in &self.acknowledged {
                assert_eq!(found.get(offset), Some(value), "at offset {offset}, of {}", found.len());
            }
            return;
        }
        let images = self.running.values().map(|broker| broker.shard.image());
        let partitions: Vec<_> =
            images.map(|image| image.topic("t").unwrap().partitions.get(0).cloned()).collect();
        panic!("nobody leads: {partitions:?}");
    }
}

/// The values of the partition by their offsets, if this broker leads.
async fn read_all(client: &mut Client) -> Option<BTreeMap<i64, String>> {
    let mut found: BTreeMap<i64, String> = BTreeMap::new();
    loop {
        let next = found.last_key_value().map_or(0, |(last, _)| last + 1);
        let response = fetch(client, "t", &[(0, next)], 1, Duration::ZERO).await.unwrap();
        if response.responses[0].partitions[0].error_code != 0 {
            return None;
        }
        let more = values(&response).remove(0).1;
        if more.is_empty() {
            return Some(found);
        }
        found.extend(more);
    }
}

#[test]
fn what_was_acknowledged_stays_whatever_happens() {
    let seeds = std::env::var("CLUSTER_SEEDS").ok().map_or(SEEDS, |seeds| {
        let (from, to) = seeds.split_once("..").unwrap();
        from.parse().unwrap()..to.parse().unwrap()
    });
    let mut acknowledged = 0;
    for seed in seeds {
        println!("seed {seed}");
        acknowledged += in_world(0xc1_0000 + seed, async |world| {
            let mut cluster = Cluster::start(&world).await;
            for step in 0..STEPS {
                if cluster.lot(5) == 0 {
                    cluster.fault().await;
                }
                cluster.produce(step).await;
                let ms = cluster.lot(400) as u64;
                cluster.pass(ms).await;
            }
            cluster.check().await;
            cluster.acknowledged.len()
        });
    }
    assert!(acknowledged > 20, "hardly anything was acknowledged: {acknowledged}");
}
