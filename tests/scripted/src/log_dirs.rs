//! Proves that a broker with several log directories serves what is in those that work, and that the metadata says where
//! each partition is.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use net::protocol::ErrorCode;
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResult};
use net::protocol::describe_producers::{DescribeProducersRequest, TopicRequest};
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use runtime::{Clock, Disk, Effects};

use crate::codes::{KAFKA_STORAGE_ERROR, LEADER_NOT_AVAILABLE};
use crate::harness::{Broker, Client, in_world};
use crate::metadata::delete;
use crate::offline_partitions::{Said, told};
use crate::records::{create_topic, fetch, produce, values};

const TWO: &[(&str, &str)] = &[("log.dirs", "/a,/b")];

async fn start(world: &SimWorld, settings: &[(&str, &str)]) -> (Broker, Client) {
    let broker = Broker::start(world.node("broker"), 2, settings).await;
    let client = Client::connect(&world.node("client"), broker.address).await;
    (broker, client)
}

async fn stop(world: &SimWorld, broker: Broker) {
    broker.stop().await;
    world.kill("broker");
}

async fn described(client: &mut Client) -> Vec<DescribeLogDirsResult> {
    client.call(4, &DescribeLogDirsRequest::default()).await.expect("an answer").results
}

/// The partitions of topic "t" that are told of each directory, with the directory's error.
async fn by_directory(client: &mut Client) -> BTreeMap<String, (i16, Vec<i32>)> {
    let partitions = |dir: &DescribeLogDirsResult| {
        let topics = dir.topics.iter().filter(|topic| topic.name == "t");
        topics.flat_map(|topic| &topic.partitions).map(|partition| partition.partition_index).collect()
    };
    let dirs = described(client).await;
    dirs.iter().map(|dir| (dir.log_dir.clone(), (dir.error_code, partitions(dir)))).collect()
}

fn whole() -> Said {
    (0, 1, vec![1], vec![])
}

/// Nobody leads it.
fn offline() -> Said {
    (LEADER_NOT_AVAILABLE, -1, vec![], vec![1])
}

/// It can be read.
fn read_only() -> Said {
    (0, 1, vec![], vec![1])
}

async fn read(client: &mut Client, partition: i32) -> Vec<String> {
    let response = fetch(client, "t", &[(partition, 0)], 1, Duration::ZERO).await.expect("an answer");
    values(&response).remove(0).1.into_iter().map(|(_, value)| value).collect()
}

#[test]
fn partitions_go_where_fewest_are_and_stay_there() {
    in_world(300, async |world| {
        // One directory at first, as before there were several.
        let (broker, mut client) = start(&world, &[("log.dirs", "/a")]).await;
        create_topic(&mut client, "t", 2).await;
        assert_eq!(produce(&mut client, "t", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
        assert_eq!(by_directory(&mut client).await, [("/a".to_owned(), (0, vec![0, 1]))].into());
        stop(&world, broker).await;
        let (broker, mut client) = start(&world, TWO).await;
        create_topic(&mut client, "u", 2).await;
        create_topic(&mut client, "v", 2).await;
        let dirs = described(&mut client).await;
        let topics = |dir: &DescribeLogDirsResult| {
            dir.topics.iter().map(|topic| (topic.name.clone(), topic.partitions.len())).collect::<Vec<_>>()
        };
        let pair = |name: &str, count| (name.to_owned(), count);
        assert_eq!(topics(&dirs[0]), [pair("t", 2), pair("v", 1)]);
        assert_eq!(topics(&dirs[1]), [pair("u", 2), pair("v", 1)]);
        assert!(dirs.iter().all(|dir| dir.total_bytes > 0 && dir.usable_bytes > 0));
        stop(&world, broker).await;
        let (broker, mut client) = start(&world, TWO).await;
        assert_eq!(described(&mut client).await.iter().map(topics).collect::<Vec<_>>()[1], topics(&dirs[1]));
        assert_eq!(read(&mut client, 1).await, ["v"]);
        stop(&world, broker).await;
    });
}

#[test]
fn a_replica_that_moves_is_told_in_both_directories_until_it_has_arrived() {
    in_world(310, async |world| {
        let (broker, mut client) = start(
            &world,
            &[
                TWO[0],
                ("replica.alter.log.dirs.io.max.bytes.per.second", "1000000"),
                ("log.retention.ms", "-1"),
            ],
        )
        .await;
        create_topic(&mut client, "t", 1).await;
        let value = "v".repeat(900_000);
        for _ in 0..5 {
            produce(&mut client, "t", &[0], -1, &value).await.expect("an answer");
        }
        for (path, name, code) in [
            ("/c", "t", ErrorCode::LogDirNotFound),
            ("/b", "u", ErrorCode::UnknownTopicOrPartition),
            ("/b", "t", ErrorCode::None),
        ] {
            let topics = [AlterReplicaLogDirTopic { name, partitions: [0][..].into() }];
            let dirs = [AlterReplicaLogDir { path, topics: topics[..].into() }];
            let answer = client
                .call(2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() })
                .await
                .expect("an answer");
            assert_eq!(answer.results[0].partitions[0].error_code, code.code(), "{path} {name}");
        }
        for (wait_ms, are_future) in [(300, [vec![false], vec![true]]), (60_000, [vec![], vec![false]])] {
            world.clock().sleep(Duration::from_millis(wait_ms)).await;
            let of = |dir: &DescribeLogDirsResult| {
                Vec::from_iter(dir.topics.iter().flat_map(|it| &it.partitions).map(|it| it.is_future_key))
            };
            assert_eq!(Vec::from_iter(described(&mut client).await.iter().map(of)), are_future);
        }
        assert!(read(&mut client, 0).await[0] == value);
        stop(&world, broker).await;
    });
}

#[test]
fn a_move_to_a_slow_disk_keeps_the_partition_offline_only_briefly() {
    in_world(319, async |world| {
        let settings = [TWO[0], ("log.segment.bytes", "1048576"), ("log.retention.ms", "-1")];
        let (broker, mut client) = start(&world, &settings).await;
        create_topic(&mut client, "t", 1).await;
        let slow = Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_millis(50)));
        world.disk("broker").inject(slow.on("/b/t-0/"));
        // Each record fills a segment. The second ten arrive while the copies of the first ten are sealed.
        let value = "v".repeat(600_000);
        for count in 0..20 {
            if count == 10 {
                let topics = [AlterReplicaLogDirTopic { name: "t", partitions: [0][..].into() }];
                let dirs = [AlterReplicaLogDir { path: "/b", topics: topics[..].into() }];
                client
                    .call(2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() })
                    .await
                    .expect("an answer");
                world.clock().sleep(Duration::from_secs(2)).await;
            }
            produce(&mut client, "t", &[0], -1, &value).await.expect("an answer");
        }
        let topics = [TopicRequest { name: "t", partition_indexes: [0][..].into() }];
        let mut offline_ms = 0;
        for _ in 0..400 {
            world.clock().sleep(Duration::from_millis(100)).await;
            let answer = client.call(0, &DescribeProducersRequest { topics: topics[..].into() }).await;
            if answer.expect("an answer").topics[0].partitions[0].error_code != 0 {
                offline_ms += 100;
            }
        }
        assert!(offline_ms < 2_000, "{offline_ms} ms");
        assert!(described(&mut client).await[0].topics.is_empty(), "the move is complete");
        stop(&world, broker).await;
    });
}

/// What each partition has acknowledged, and whether anything was refused.
#[derive(Default)]
struct Written {
    acked: BTreeMap<(i32, i64), String>,
    refused: usize,
}

async fn write_for_ever(world: SimWorld, mut client: Client, id: usize, written: Rc<RefCell<Written>>) {
    let clock = world.clock();
    for n in 0.. {
        let value = format!("{id}-{n}");
        let Some(answers) = produce(&mut client, "t", &[0, 1, 2, 3], -1, &value).await else { return };
        let is_refused = answers.iter().any(|(error, _)| *error != 0);
        for (partition, (_, offset)) in (0..).zip(answers).filter(|(_, (error, _))| *error == 0) {
            let before = written.borrow_mut().acked.insert((partition, offset), value.clone());
            assert_eq!(before, None, "offset {offset} of partition {partition} was given twice");
        }
        if is_refused {
            written.borrow_mut().refused += 1;
            clock.sleep_until(clock.now() + Duration::from_millis(10)).await;
        }
    }
}

#[test]
fn a_disk_that_fails_while_clients_write_takes_its_partitions_only() {
    for seed in 310..318 {
        in_world(seed, async |world| {
            let (broker, mut client) = start(&world, TWO).await;
            create_topic(&mut client, "t", 4).await;
            let lost = by_directory(&mut client).await["/b"].1.clone();
            assert_eq!(lost.len(), 2);
            let (clients, written) = (world.node("client"), Rc::new(RefCell::new(Written::default())));
            for id in 0..3 {
                let client = Client::connect(&clients, broker.address).await;
                clients.spawn(write_for_ever(world.clone(), client, id, Rc::clone(&written)));
            }
            let clock = world.clock();
            let wait = async |ms| clock.sleep_until(clock.now() + Duration::from_millis(ms)).await;
            wait(20).await;
            let op = if seed % 2 == 0 { OpKind::Write } else { OpKind::Any };
            world.disk("broker").inject(Fault::new(op, FaultKind::Eio).on("/b/"));
            wait(500).await;
            let expected: Vec<_> = (0..4)
                .map(|partition| if lost.contains(&partition) { read_only() } else { whole() })
                .collect();
            assert_eq!(told(&mut client, "t").await, expected, "seed {seed}");
            assert!(written.borrow().refused > 0);
            let before = written.borrow().acked.len();
            wait(100).await;
            assert!(written.borrow().acked.len() > before, "the others go on");
            assert_eq!(by_directory(&mut client).await["/b"].0, 56, "KAFKA_STORAGE_ERROR");
            // New partitions go elsewhere.
            create_topic(&mut client, "u", 2).await;
            assert_eq!(produce(&mut client, "u", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
            world.crash("broker");
            world.disk("broker").clear_faults();
            let (_broker, mut client) = start(&world, TWO).await;
            assert_eq!(told(&mut client, "t").await, vec![whole(); 4]);
            for partition in 0..4 {
                let found = read(&mut client, partition).await;
                let written = written.borrow();
                for ((_, offset), value) in written.acked.range((partition, 0)..(partition + 1, 0)) {
                    let found = usize::try_from(*offset).ok().and_then(|offset| found.get(offset));
                    assert_eq!(found, Some(value), "seed {seed}: partition {partition} offset {offset}");
                }
            }
        });
    }
}

#[test]
fn a_directory_that_cannot_be_opened_takes_its_partitions_only_and_none_is_made_anew() {
    in_world(330, async |world| {
        let (broker, mut client) = start(&world, TWO).await;
        create_topic(&mut client, "t", 2).await;
        create_topic(&mut client, "gone", 2).await;
        assert_eq!(produce(&mut client, "t", &[0, 1], -1, "old").await, Some(vec![(0, 0), (0, 0)]));
        stop(&world, broker).await;
        world.disk("broker").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("/b"));
        let (broker, mut client) = start(&world, TWO).await;
        assert_eq!(told(&mut client, "t").await, [whole(), offline()]);
        assert_eq!(
            produce(&mut client, "t", &[0, 1], -1, "new").await,
            Some(vec![(0, 1), (KAFKA_STORAGE_ERROR, -1)])
        );
        let reason = broker.shard.replicas.offline().some(1).remove(0).reason;
        assert!(reason.contains("could not be opened at the start"), "{reason}");
        let dirs = by_directory(&mut client).await;
        assert_eq!(dirs, [("/a".to_owned(), (0, vec![0])), ("/b".to_owned(), (56, vec![]))].into());
        // A topic can be deleted all the same, and its name be used again.
        delete(&mut client, "gone").await;
        create_topic(&mut client, "gone", 2).await;
        assert_eq!(produce(&mut client, "gone", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
        stop(&world, broker).await;
        world.disk("broker").clear_faults();
        let (broker, mut client) = start(&world, TWO).await;
        assert_eq!(told(&mut client, "t").await, [whole(), whole()]);
        assert_eq!(
            told(&mut client, "gone").await,
            [whole(), whole()],
            "what is left of the former one is not in the way"
        );
        assert_eq!(
            (read(&mut client, 0).await.len(), read(&mut client, 1).await),
            (2, vec!["old".to_owned()])
        );
        stop(&world, broker).await;
    });
}

#[test]
fn a_replica_in_no_directory_of_the_settings_waits_for_it() {
    in_world(331, async |world| {
        let (broker, mut client) = start(&world, TWO).await;
        create_topic(&mut client, "t", 2).await;
        assert_eq!(produce(&mut client, "t", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
        stop(&world, broker).await;
        let (broker, mut client) = start(&world, &[("log.dirs", "/a")]).await;
        assert_eq!(told(&mut client, "t").await, [whole(), offline()]);
        stop(&world, broker).await;
        // Its owner moves it, and later to a third one.
        for (from, to, dirs) in [("/b", "/a", "/a"), ("/a", "/c", "/a,/c")] {
            let (broker, _) = start(&world, &[("log.dirs", dirs)]).await;
            stop(&world, broker).await;
            let node = world.node("broker");
            let path = |dir: &str| Path::new(dir).join("t-1");
            node.disk().rename(&path(from), &path(to)).await.expect("moved");
            world.kill("broker");
            for _ in 0..2 {
                let (broker, mut client) = start(&world, &[("log.dirs", dirs)]).await;
                assert_eq!(told(&mut client, "t").await, [whole(), whole()], "{dirs}");
                assert_eq!(by_directory(&mut client).await[to].1.last(), Some(&1));
                assert_eq!(read(&mut client, 1).await, ["v"]);
                stop(&world, broker).await;
            }
        }
        let (broker, mut client) = start(&world, &[("log.dirs", "/a,/c")]).await;
        delete(&mut client, "t").await;
        create_topic(&mut client, "t", 4).await;
        assert_eq!(told(&mut client, "t").await, vec![whole(); 4], "no checkpoint knows of it any more");
        stop(&world, broker).await;
    });
}

#[test]
fn a_partition_in_two_directories_is_offline_and_nothing_is_deleted() {
    in_world(332, async |world| {
        let (broker, mut client) = start(&world, TWO).await;
        create_topic(&mut client, "t", 2).await;
        assert_eq!(produce(&mut client, "t", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
        stop(&world, broker).await;
        let disk = world.disk("broker");
        let copied: Vec<_> = disk.files().into_iter().filter(|file| file.starts_with("/a/t-0")).collect();
        for file in &copied {
            let copy = Path::new("/b").join(file.strip_prefix("/a").expect("it is there"));
            disk.set_content(copy, disk.read(file).expect("it is there"));
        }
        let (broker, mut client) = start(&world, TWO).await;
        assert_eq!(told(&mut client, "t").await, [offline(), whole()]);
        let reason = broker.shard.replicas.offline().some(1).remove(0).reason;
        assert!(reason.contains("/a/t-0") && reason.contains("/b/t-0"), "{reason}");
        stop(&world, broker).await;
        assert!(
            copied.iter().all(|file| disk.read(file).is_some())
                && disk.read("/b/t-0/partition.metadata").is_some()
        );
        let node = world.node("broker");
        node.disk().remove_dir_all(Path::new("/b/t-0")).await.expect("removed");
        world.kill("broker");
        let (broker, mut client) = start(&world, TWO).await;
        assert_eq!(read(&mut client, 0).await, ["v"]);
        stop(&world, broker).await;
    });
}

#[test]
fn without_the_metadata_nothing_can_be_written() {
    in_world(333, async |world| {
        let settings = &[("log.dirs", "/a,/b"), ("metadata.log.dir", "/m")];
        let (broker, mut client) = start(&world, settings).await;
        create_topic(&mut client, "t", 2).await;
        assert_eq!(described(&mut client).await.len(), 2, "the metadata's own directory takes no partitions");
        assert_eq!(produce(&mut client, "t", &[0, 1], -1, "v").await, Some(vec![(0, 0), (0, 0)]));
        world.disk("broker").inject(Fault::new(OpKind::Write, FaultKind::Eio).on("/m/"));
        let mut other = Client::connect(&world.node("client"), broker.address).await;
        let topics = [net::protocol::create_topics::CreatableTopic {
            name: "u",
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let request = net::protocol::create_topics::CreateTopicsRequest {
            topics: (&topics[..]).into(),
            timeout_ms: 1_000,
            validate_only: false,
        };
        assert_ne!(other.call(7, &request).await.expect("an answer").topics[0].error_code, 0);
        assert_eq!(told(&mut client, "t").await, vec![read_only(); 2]);
        let refused = produce(&mut client, "t", &[0, 1], -1, "v").await;
        assert_eq!(refused, Some(vec![(KAFKA_STORAGE_ERROR, -1); 2]));
        assert_eq!(read(&mut client, 1).await, ["v"]);
        world.crash("broker");
        world.disk("broker").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("/m"));
        assert!(Broker::try_start(world.node("broker"), 1, settings, usize::MAX).await.is_none());
    });
}

#[test]
fn new_partitions_go_elsewhere_once_a_disk_takes_none() {
    in_world(334, async |world| {
        let (broker, mut client) = start(&world, TWO).await;
        create_topic(&mut client, "t", 1).await;
        world.disk("broker").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("/b"));
        create_topic(&mut client, "u", 1).await;
        assert_eq!(told(&mut client, "u").await, [offline()], "nobody knew");
        create_topic(&mut client, "v", 3).await;
        assert_eq!(told(&mut client, "v").await, vec![whole(); 3]);
        stop(&world, broker).await;
    });
}
