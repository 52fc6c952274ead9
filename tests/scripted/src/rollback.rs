//! Proves that a cluster keeps what it has acknowledged when directories are restored from older copies or the metadata log is
//! damaged, and that it recovers with no operator.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use model::{NodeId, Offset, PartitionId, RecordBatch, RecordBatchBuilder};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use runtime::sim::SimWorld;
use runtime::{Clock, Effects};

use crate::elections::set;
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, pause};
use crate::records::{create_topic, produced, send_produce};

const DIRS: [&str; 2] = ["/data", "/meta"];
const METADATA_LOG: &str = "/meta/__cluster_metadata-0";
const SETTINGS: [(&str, &str); 2] =
    [("metadata.log.dir", "/meta"), ("initial.broker.registration.timeout.ms", "3000")];
/// The voters have stored a later generation by then.
const NOTICED_MS: u64 = 2_600;

type Files = Vec<(PathBuf, Vec<u8>)>;

/// Three voters with the topic `t`, which has one partition and three replicas.
struct Cluster {
    world: SimWorld,
    brokers: [Option<Broker>; 3],
    acknowledged: Vec<String>,
}

impl Cluster {
    async fn new(world: &SimWorld) -> Self {
        let first = Broker::start(world.node(NAMES[0]), 1, &SETTINGS).await;
        let second = Broker::join_with(world.node(NAMES[1]), 1, &SETTINGS, first.address).await;
        let third = Broker::join_with(world.node(NAMES[2]), 1, &SETTINGS, first.address).await;
        let brokers = [first, second, third].map(Some);
        let mut cluster = Self { world: world.clone(), brokers, acknowledged: Vec::new() };
        pause(world, 2_000).await;
        let topics = [CreatableTopic {
            name: "t",
            num_partitions: 1,
            replication_factor: 3,
            ..CreatableTopic::default()
        }];
        let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
        assert_eq!(cluster.client(0).await.call(7, &request).await.unwrap().topics[0].error_code, 0);
        cluster.write().await;
        cluster
    }

    fn broker(&self, node: usize) -> &Broker {
        self.brokers[node].as_ref().unwrap()
    }

    async fn client(&self, node: usize) -> Client {
        Client::connect(&self.world.node("client"), self.broker(node).address).await
    }

    /// Have one more record acknowledged by whichever broker leads.
    async fn write(&mut self) {
        let value = self.acknowledged.len().to_string();
        let (now_ms, bytes) = (self.world.node("client").clock().unix_ms(), Some(value.as_bytes()));
        let batch = RecordBatchBuilder::new(Offset(0)).record(now_ms, bytes, bytes).build();
        for node in (0..3).cycle().take(300).filter(|node| self.brokers[*node].is_some()) {
            let mut client = self.client(node).await;
            send_produce(&mut client, "t", &[0], -1, &batch).await;
            let code = produced(&mut client).await.unwrap()[0].0;
            client.end();
            if code == 0 {
                self.acknowledged.push(value);
                return pause(&self.world, 200).await;
            }
            pause(&self.world, 100).await;
        }
        panic!("record {value} is not acknowledged");
    }

    async fn start(&mut self, node: usize) {
        self.brokers[node] = Some(Box::pin(Broker::start(self.world.node(NAMES[node]), 1, &SETTINGS)).await);
    }

    async fn stop(&mut self, node: usize) {
        let (clock, stopped) = (self.world.clock(), pin!(self.brokers[node].take().unwrap().stop()));
        clock.finish_by(clock.now() + Duration::from_secs(30), stopped).await.unwrap();
        self.world.kill(NAMES[node]);
    }

    fn cut_power(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.brokers[*node] = None;
            self.world.crash(NAMES[*node]);
        }
    }

    /// A snapshot of a running broker, or a copy of one that is stopped for it.
    async fn copy(&mut self, node: usize, is_stopped: bool) -> [Files; 2] {
        if is_stopped {
            self.stop(node).await;
        }
        let copy = DIRS.map(|dir| self.world.disk(NAMES[node]).copy(dir));
        if is_stopped {
            self.start(node).await;
            self.check().await;
        }
        copy
    }

    fn restore(&self, node: usize, copy: &[Files]) {
        DIRS.iter().zip(copy).for_each(|(dir, files)| self.world.disk(NAMES[node]).restore(dir, files));
    }

    fn has_file(&self, node: usize, part: &str) -> bool {
        self.world.disk(NAMES[node]).files().iter().any(|path| path.to_string_lossy().contains(part))
    }

    fn has_controller(&self) -> bool {
        self.brokers.iter().flatten().any(|broker| broker.shard.controller.as_ref().unwrap().leads())
    }

    /// Wait until all three replicas are in sync, and check that each has exactly the acknowledged records.
    async fn check(&self) {
        let is_in_sync = |broker: &Broker| {
            let image = broker.shard.image();
            let replica = image.topic("t").and_then(|it| broker.shard.replicas.hosted(it.id, PartitionId(0)));
            replica.is_some_and(|it| it.look_at_replica(|it| it.record().isr.len() == 3))
        };
        for attempt in 0.. {
            if self.brokers.iter().flatten().all(is_in_sync) {
                break;
            }
            assert!(attempt < 200, "{:?}", self.broker(0).shard.image().topic("t"));
            pause(&self.world, 100).await;
        }
        pause(&self.world, 500).await;
        for node in 0..3 {
            let shard = &self.broker(node).shard;
            let replica =
                shard.replicas.hosted(shard.image().topic("t").unwrap().id, PartitionId(0)).unwrap();
            let mut read = Vec::new();
            let add = |batch: RecordBatch<'_>| {
                read.extend(
                    batch.iter().map(|it| String::from_utf8_lossy(it.unwrap().value.unwrap()).into_owned()),
                );
            };
            replica.log.replay(Offset::ZERO, add).await.unwrap();
            assert_eq!(replica.high_watermark(), replica.log.log_end_offset(), "on node {node}");
            assert_eq!(read, self.acknowledged, "on node {node}");
        }
    }
}

/// The third broker knows of a later generation of the first, but lacks the last record and the last metadata.
#[test]
fn a_restored_broker_and_one_that_lags_wait_for_the_intact_one() {
    for (is_stopped, restored) in [(true, 2), (false, 2), (false, 1)] {
        in_world(4500, async |world| {
            let mut cluster = Cluster::new(&world).await;
            let copy = cluster.copy(0, is_stopped).await;
            cluster.write().await;
            pause(&world, NOTICED_MS).await;
            cluster.stop(2).await;
            cluster.write().await;
            cluster.cut_power(&[0, 1]);
            cluster.restore(0, &copy[..restored]);
            cluster.start(0).await;
            cluster.start(2).await;
            pause(&world, 5_000).await;
            assert_eq!(cluster.has_controller(), restored == 1, "only an intact metadata log votes");
            cluster.start(1).await;
            cluster.check().await;

            // It counts again.
            cluster.cut_power(&[1]);
            cluster.write().await;
        });
    }
}

#[test]
fn a_restored_compacted_log_is_copied_again_while_the_cluster_runs() {
    in_world(4501, async |world| {
        let mut cluster = Cluster::new(&world).await;
        set(&mut cluster.client(0).await, Some("t"), "cleanup.policy", "compact").await;
        pause(&world, 200).await;
        create_topic(&mut cluster.client(0).await, "unreplicated", 6).await;
        let mut copy = cluster.copy(1, false).await;
        copy[0].push(("/data/t-0/from-the-copy".into(), Vec::new()));
        set(&mut cluster.client(0).await, Some("t"), "retention.ms", "-1").await;
        cluster.write().await;
        pause(&world, NOTICED_MS).await;
        cluster.cut_power(&[1]);
        cluster.restore(1, &copy);
        cluster.start(1).await;
        cluster.check().await;
        assert!(!cluster.has_file(1, "t-0/from-the-copy"));
        let image = cluster.broker(1).shard.image();
        assert_eq!(image, cluster.broker(0).shard.image());
        for (topic, _, partition) in image.partitions_on(NodeId(2)) {
            assert_eq!(partition.unclean_epoch.0 > 0, partition.replicas.len() == 1, "{}", topic.name);
        }
        assert!(image.partitions_on(NodeId(2)).count() > 1, "it has the only replica of some topic");
    });
}

#[test]
fn a_cluster_returns_from_copies_taken_one_after_another() {
    for is_stopped in [true, false] {
        in_world(4502, async |world| {
            let mut cluster = Cluster::new(&world).await;
            let mut copies = Vec::new();
            for node in 0..3 {
                copies.push(cluster.copy(node, is_stopped).await);
                cluster.write().await;
                pause(&world, NOTICED_MS).await;
            }
            cluster.cut_power(&[0, 1, 2]);
            for (node, copy) in copies.iter().enumerate() {
                cluster.restore(node, copy);
                cluster.start(node).await;
                pause(&world, 2_000).await;
            }
            // The last copy has all records but the one after it.
            cluster.acknowledged.pop();
            cluster.check().await;
            cluster.write().await;
        });
    }
}

/// Two copies are given the current generation, as if they were too recent to be noticed.
#[test]
fn an_intact_follower_replaces_a_leader_that_went_back_unnoticed() {
    for is_overwritten in [false, true] {
        in_world(4503, async |world| {
            let mut cluster = Cluster::new(&world).await;
            let copies = [(0, cluster.copy(0, false).await), (2, cluster.copy(2, false).await)];
            cluster.write().await;
            pause(&world, 1_000).await;
            cluster.stop(1).await;
            pause(&world, 1_000).await;
            cluster.cut_power(&[0, 2]);
            for (node, [mut data, _]) in copies {
                data.retain(|(path, _)| !path.ends_with("generation"));
                data.push((
                    "/data/generation".into(),
                    world.disk(NAMES[node]).read("/data/generation").unwrap(),
                ));
                cluster.restore(node, &[data]);
                cluster.start(node).await;
            }
            pause(&world, 5_000).await;
            let image = cluster.broker(0).shard.image();
            assert_ne!(image.topic("t").unwrap().partition(PartitionId(0)).unwrap().leader, NodeId(-1));
            if is_overwritten {
                cluster.acknowledged.pop();
                cluster.write().await;
            }
            cluster.start(1).await;
            cluster.check().await;
            assert_eq!(cluster.has_file(1, "-stray/"), is_overwritten);
        });
    }
}

#[test]
fn without_the_newest_copy_a_cluster_starts_once_the_generations_are_removed() {
    in_world(4504, async |world| {
        let mut cluster = Cluster::new(&world).await;
        // With a minimum of 1, the missing broker may have acknowledged records alone, and the partition waits for it.
        set(&mut cluster.client(0).await, Some("t"), "min.insync.replicas", "2").await;
        let copy = cluster.copy(0, true).await;
        cluster.cut_power(&[0, 1, 2]);
        cluster.restore(0, &copy);
        for node in [0, 1] {
            for dir in DIRS {
                let mut files = world.disk(NAMES[node]).copy(dir);
                files.retain(|(path, _)| !path.ends_with("generation"));
                world.disk(NAMES[node]).restore(dir, &files);
            }
            cluster.start(node).await;
        }
        cluster.write().await;
    });
}

fn damage_metadata(cluster: &Cluster, node: usize, ending: &str) {
    let disk = cluster.world.disk(NAMES[node]);
    let mut files = disk.copy(METADATA_LOG);
    files.retain(|_| !ending.is_empty());
    for (_, content) in files.iter_mut().filter(|(path, _)| path.to_string_lossy().ends_with(ending)) {
        content.iter_mut().step_by(50).for_each(|byte| *byte ^= 0x40);
    }
    disk.restore(METADATA_LOG, &files);
}

#[test]
fn damaged_metadata_is_fetched_again_and_the_damaged_files_are_kept() {
    in_world(4505, async |world| {
        let mut cluster = Cluster::new(&world).await;
        // The empty ending stands for the loss of all files.
        for (node, ending, kept) in [
            (0, ".log", "-stray/"),
            (1, ".checkpoint", "-stray/"),
            (2, "quorum-state", "quorum-state.damaged"),
            (0, "", "-stray/"),
        ] {
            cluster.stop(node).await;
            damage_metadata(&cluster, node, ending);
            cluster.start(node).await;
            cluster.write().await;
            cluster.check().await;
            assert!(cluster.has_file(node, kept), "{ending}");
        }
    });
}

#[test]
fn damaged_metadata_is_fetched_again_although_the_generation_file_is_lost_too() {
    in_world(4507, async |world| {
        let mut cluster = Cluster::new(&world).await;
        for (node, is_missing) in [(0, false), (1, true)] {
            cluster.stop(node).await;
            damage_metadata(&cluster, node, ".log");
            let disk = world.disk(NAMES[node]);
            assert!(disk.corrupt("/meta/generation", 20));
            if is_missing {
                let mut files = disk.copy("/meta");
                files.retain(|(path, _)| !path.ends_with("generation"));
                disk.restore("/meta", &files);
            }
            cluster.start(node).await;
            cluster.write().await;
            cluster.check().await;
            assert!(cluster.has_file(node, "-stray/"));
        }
    });
}

#[test]
fn one_intact_metadata_log_is_enough_and_nothing_is_changed_without_it() {
    in_world(4506, async |world| {
        let mut cluster = Cluster::new(&world).await;
        pause(&world, 1_000).await;
        cluster.cut_power(&[0, 1, 2]);
        damage_metadata(&cluster, 0, "");
        damage_metadata(&cluster, 1, ".checkpoint");
        let refused =
            Broker::start_or_why(world.node(NAMES[1]), 1, &SETTINGS, usize::MAX).await.err().unwrap();
        assert!(refused.to_string().contains("no other node sent an intact one"), "{refused:#}");
        assert!(!cluster.has_file(1, "-stray/"));
        world.kill(NAMES[1]);
        for node in [2, 1, 0] {
            cluster.start(node).await;
        }
        cluster.check().await;
    });
}
