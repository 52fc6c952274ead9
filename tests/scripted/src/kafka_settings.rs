//! Proves that Kafka's own cluster settings form one cluster with Kafka's roles, and that a directory which ran alone with them still starts.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use broker::metadata::{QuorumMember, Snapshot, VoterRecords};
use futures_util::future::join_all;
use model::{LeaderEpoch, NodeId, Uuid};
use net::protocol::ErrorCode;
use net::protocol::add_raft_voter::AddRaftVoterRequest;
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::describe_cluster::DescribeClusterRequest;
use net::protocol::metadata::MetadataRequest;
use runtime::sim::{OpKind, SimWorld};
use runtime::{Clock, Effects};

use crate::departures::voters;
use crate::elections::client_of;
use crate::harness::{Broker, Client, in_world};
use crate::log_lines::{listen, logged};
use crate::metadata::topics;
use crate::quorum::pause;
use crate::records::{create_topic, produce};

const COMBINED: &str = "broker,controller";
const CONTROLLER_PORT: u16 = 9093;

/// A setting that names the controllers.
type Quorum = (&'static str, String);

pub(crate) fn name(id: i32) -> String {
    format!("node-{id}")
}

fn controller_address(world: &SimWorld, id: i32) -> SocketAddr {
    SocketAddr::new(world.node(&name(id)).net().ip(), CONTROLLER_PORT)
}

pub(crate) fn static_voters(world: &SimWorld, ids: &[i32]) -> Quorum {
    let voters: Vec<_> = ids.iter().map(|id| format!("{id}@{}", controller_address(world, *id))).collect();
    ("controller.quorum.voters", voters.join(","))
}

fn bootstrap_servers(world: &SimWorld, ids: &[i32]) -> Quorum {
    let servers: Vec<_> = ids.iter().map(|id| controller_address(world, *id).to_string()).collect();
    ("controller.quorum.bootstrap.servers", servers.join(","))
}

/// Start a node with the file that Kafka would have for these roles; `more` overrides it.
pub(crate) async fn try_start(
    world: &SimWorld,
    (id, roles): (i32, &str),
    quorum: &Quorum,
    more: &[(&str, &str)],
) -> anyhow::Result<Broker> {
    let listeners = match roles {
        "broker" => "PLAINTEXT://:9092",
        "controller" => "CONTROLLER://:9093",
        _ => "PLAINTEXT://:9092,CONTROLLER://:9093",
    };
    let node_id = id.to_string();
    let file = [
        ("process.roles", roles),
        ("node.id", &node_id),
        (quorum.0, &quorum.1),
        ("listeners", listeners),
        ("controller.listener.names", "CONTROLLER"),
        ("inter.broker.listener.name", "PLAINTEXT"),
    ];
    let settings = [&file[..], more].concat();
    Box::pin(Broker::start_or_why(world.node(&name(id)), 1, &settings, usize::MAX)).await
}

/// Start the nodes together, and give their cluster time to settle.
pub(crate) async fn start_all(world: &SimWorld, nodes: &[(i32, &str)], quorum: &Quorum) -> Vec<Broker> {
    let started = join_all(nodes.iter().map(|node| try_start(world, *node, quorum, &[]))).await;
    pause(world, 5_000).await;
    started.into_iter().map(Result::unwrap).collect()
}

fn assert_one_cluster(nodes: &[Broker]) {
    let clusters: BTreeSet<_> = nodes.iter().map(|node| &node.shard.identity.cluster_id).collect();
    assert_eq!(clusters.len(), 1, "{clusters:?}");
}

async fn create_replicated(client: &mut Client, name: &str, replication_factor: i16) -> i16 {
    let topics =
        [CreatableTopic { name, num_partitions: 6, replication_factor, ..CreatableTopic::default() }];
    let request = CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 10_000, validate_only: false };
    client.call(7, &request).await.unwrap().topics[0].error_code
}

#[test]
fn three_combined_nodes_form_one_cluster_without_warnings() {
    listen();
    for (seed, order) in (2300..).zip([[1, 2, 3], [3, 2, 1], [2, 3, 1]]) {
        for list in [static_voters, bootstrap_servers] {
            in_world(seed, async |world| {
                logged("");
                // Each file lists the controllers in an order of its own.
                let lists = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|ids| list(&world, &ids));
                let starts =
                    order.iter().zip(&lists).map(|(id, list)| try_start(&world, (*id, COMBINED), list, &[]));
                let nodes: Vec<_> = join_all(starts).await.into_iter().map(Result::unwrap).collect();
                pause(&world, 15_000).await;
                assert_one_cluster(&nodes);
                assert_eq!(voters(&nodes[0]), BTreeSet::from([1, 2, 3]));
                assert_eq!(create_replicated(&mut client_of(&world, &nodes[1]).await, "t", 3).await, 0);
                assert_eq!(logged("WARN"), [""; 0]);
            });
        }
    }
}

#[test]
fn controllers_vote_and_brokers_host_partitions() {
    const NODES: [(i32, &str); 5] =
        [(1, "broker"), (2, "broker"), (11, "controller"), (12, "controller"), (13, "controller")];
    listen();
    for list in [static_voters, bootstrap_servers] {
        in_world(2310, async |world| {
            logged("");
            let quorum = list(&world, &[11, 12, 13]);
            let nodes = start_all(&world, &NODES, &quorum).await;
            assert_one_cluster(&nodes);
            assert_eq!(voters(&nodes[0]), BTreeSet::from([11, 12, 13]));
            let mut client = client_of(&world, &nodes[0]).await;
            let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
            let described = client.call(2, &request).await.unwrap().brokers;
            assert_eq!(
                Vec::from_iter(described.iter().map(|it| (it.broker_id, it.is_fenced))),
                [(1, false), (2, false)]
            );
            assert_eq!(
                create_replicated(&mut client, "t", 3).await,
                ErrorCode::InvalidReplicationFactor.code()
            );
            assert_eq!(create_replicated(&mut client, "t", 2).await, 0);
            let metadata =
                client.call(12, &MetadataRequest { topics: None, ..Default::default() }).await.unwrap();
            assert_eq!(Vec::from_iter(metadata.brokers.iter().map(|it| it.node_id)), [1, 2]);
            let partitions = &metadata.topics[0].partitions;
            let hosts: BTreeSet<_> = partitions.iter().flat_map(|it| it.replica_nodes.clone()).collect();
            assert_eq!(hosts, BTreeSet::from([1, 2]));
            assert_eq!(logged("WARN"), [""; 0]);
            let mut astray = Client::connect(&world.node("client"), controller_address(&world, 11)).await;
            assert!(astray.call(12, &MetadataRequest::default()).await.is_none(), "it serves no clients");

            // The first controller is the active one. It fails, and comes back with an empty disk.
            world.kill(&name(11));
            pause(&world, 10_000).await;
            let led = partitions.iter().find(|it| it.leader_id == 1).unwrap().partition_index;
            assert_eq!(produce(&mut client, "t", &[led], -1, "x").await, Some(vec![(0, 0)]));
            create_topic(&mut client, "without-11", 1).await;
            let replaced = try_start(&world, NODES[2], &quorum, &[("log.dirs", "/new")]).await.unwrap();
            pause(&world, 10_000).await;
            assert_eq!(voters(&replaced), BTreeSet::from([11, 12, 13]));

            NODES.iter().for_each(|(id, _)| world.kill(&name(*id)));
            let nodes = start_all(&world, &[NODES[0], NODES[1], NODES[3], NODES[4]], &quorum).await;
            let mut client = client_of(&world, &nodes[1]).await;
            create_topic(&mut client, "restarted", 1).await;
            assert_eq!(topics(&mut client).await.len(), 3);
        });
    }
}

#[test]
fn a_broker_only_node_never_votes() {
    for roles in [COMBINED, "controller"] {
        in_world(2320, async |world| {
            let (quorum, all) = (bootstrap_servers(&world, &[9]), [(1, "broker"), (2, "broker"), (9, roles)]);
            let nodes = start_all(&world, &all, &quorum).await;
            pause(&world, 10_000).await;
            assert_one_cluster(&nodes);
            assert_eq!(voters(&nodes[0]), BTreeSet::from([9]));
            let voter_directory_id = nodes[0].shard.identity.directory;
            let add = AddRaftVoterRequest {
                timeout_ms: 5_000,
                voter_id: 1,
                voter_directory_id,
                ..Default::default()
            };
            let mut client = client_of(&world, &nodes[1]).await;
            let refusal = client.call(1, &add).await.unwrap().error_message.unwrap_or_default();
            assert!(refusal.contains("process.roles"), "{refusal}");
            world.kill(&name(9));
            start_all(&world, &all[2..], &quorum).await;
            assert_eq!(create_replicated(&mut client, "t", 2).await, 0);
        });
    }
}

/// Write what `kafka-storage.sh format` writes, with these initial voters.
fn format(world: &SimWorld, id: i32, initial_voters: &[i32]) {
    let directory = |id: i32| Uuid([u8::try_from(id).unwrap(); 16]);
    let member = |id: &i32| QuorumMember { node_id: NodeId(*id), directory: directory(*id), endpoint: None };
    let mut snapshot = Snapshot::default();
    if !initial_voters.is_empty() {
        snapshot.voters = VoterRecords::of(&Vec::from_iter(initial_voters.iter().map(member)), &[]).unwrap();
    }
    let meta = format!("cluster.id=formatted\ndirectory.id={}\nnode.id={id}\nversion=1\n", directory(id));
    let disk = world.disk(&name(id));
    disk.set_content("/data/meta.properties", meta.into_bytes());
    let path = "/data/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    disk.set_content(path, snapshot.encode(LeaderEpoch(0), 0).unwrap());
}

#[test]
fn directories_that_kafka_has_formatted_form_one_cluster() {
    for initial_voters in [&[][..], &[1, 2, 3], &[2]] {
        in_world(2360, async |world| {
            let quorum = bootstrap_servers(&world, &[1, 2, 3]);
            for id in 1..=3 {
                format(&world, id, if initial_voters.contains(&id) { initial_voters } else { &[] });
            }
            // A standalone controller does not wait for the others.
            let (first, rest): (Vec<_>, Vec<_>) =
                [1, 2, 3].map(|id| (id, COMBINED)).into_iter().partition(|(id, _)| initial_voters == [*id]);
            let mut nodes = start_all(&world, &first, &quorum).await;
            nodes.extend(start_all(&world, &rest, &quorum).await);
            assert_eq!(nodes[0].shard.identity.cluster_id, "formatted");
            assert_eq!(voters(&nodes[0]), BTreeSet::from([1, 2, 3]), "{initial_voters:?}");
        });
    }
}

#[test]
fn five_listed_controllers_all_vote() {
    in_world(2330, async |world| {
        let ids = [1, 2, 3, 4, 5];
        let nodes = start_all(&world, &ids.map(|id| (id, "controller")), &static_voters(&world, &ids)).await;
        assert_eq!(voters(&nodes[0]), BTreeSet::from(ids));
    });
}

#[test]
fn a_directory_that_ran_alone_still_starts_with_a_warning() {
    listen();
    for (roles, listed, expected) in [
        (COMBINED, [1, 2, 3], "keeps running alone"),
        ("broker", [3, 4, 5], "keeps running alone"),
        (COMBINED, [3, 4, 5], "node.id 2 is not in controller.quorum.voters"),
    ] {
        in_world(2340, async |world| {
            let before = Broker::start(world.node(&name(2)), 1, &[("node.id", "2")]).await;
            create_topic(&mut client_of(&world, &before).await, "kept", 1).await;
            world.kill(&name(2));
            logged("");
            let after = try_start(&world, (2, roles), &static_voters(&world, &listed), &[]).await.unwrap();
            let warnings = logged("WARN").concat();
            assert!(warnings.contains(expected), "{warnings}");
            let produced = produce(&mut client_of(&world, &after).await, "kept", &[0], -1, "x").await;
            assert_eq!(produced, Some(vec![(0, 0)]));
        });
    }
}

#[test]
fn a_new_node_with_wrong_settings_is_refused() {
    in_world(2350, async |world| {
        let (one, three) = (static_voters(&world, &[1]), static_voters(&world, &[1, 5, 6]));
        let first = try_start(&world, (1, COMBINED), &one, &[("millrace.cluster.id", "ours")]).await.unwrap();
        assert_eq!(first.shard.identity.cluster_id, "ours");
        let copied = static_voters(&world, &[5, 6]);
        for (node, quorum, setting, expected) in [
            ((2, "broker"), &one, ("millrace.cluster.id", "other"), "it belongs to cluster ours"),
            ((4, COMBINED), &three, ("node.id", "4"), "node.id 4 is not in controller.quorum.voters"),
            ((6, COMBINED), &copied, ("node.id", "5"), "node.id is 5, but this node listens on"),
        ] {
            let refusal = try_start(&world, node, quorum, &[setting]).await.err().unwrap().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
        assert!(first.shard.controller.as_ref().unwrap().is_alone());
    });
}

/// Its metadata log exists before the snapshot is stored. That must not pass for the log of a node that ran alone.
#[test]
fn a_join_that_is_cut_off_starts_no_second_cluster() {
    for at in 1.. {
        let world = SimWorld::new(at);
        let quorum = static_voters(&world, &[1]);
        let first = world.block_on(try_start(&world, (1, "controller"), &quorum, &[])).unwrap();
        let node = world.node(&name(2));
        world.disk(&name(2)).crash_on("__cluster_metadata", OpKind::Any, at);
        let joining = try_start(&world, (2, "broker"), &quorum, &[]);
        if world.run_on(&node, joining).is_some() {
            assert!(at > 1, "the metadata log is written");
            return world.end();
        }
        world.block_on(async {
            let second = try_start(&world, (2, "broker"), &quorum, &[]).await.unwrap();
            assert_eq!(second.shard.identity.cluster_id, first.shard.identity.cluster_id);
            assert_eq!(voters(&second), BTreeSet::from([1]), "cut at {at}");
        });
        world.end();
    }
}

#[test]
fn a_controller_behind_a_shared_name_creates_no_cluster() {
    listen();
    in_world(2390, async |world| {
        for host in ["controllers", "node-1"] {
            world.set_host(host, &[controller_address(&world, 1).ip()], Duration::ZERO);
        }
        let quorum = ("controller.quorum.bootstrap.servers", format!("controllers:{CONTROLLER_PORT}"));
        let advertised = [("advertised.listeners", "PLAINTEXT://node-1:9092,CONTROLLER://node-1:9093")];
        let (clock, start) =
            (world.clock(), Box::pin(try_start(&world, (1, COMBINED), &quorum, &advertised)));
        assert!(clock.finish_by(clock.now() + Duration::from_secs(30), start).await.is_none());
        assert!(!logged("list each controller by its advertised address").is_empty());
    });
}
