//! Draining brokers and cordoned log directories get no new replicas; a draining broker also leads as little as it can.

use model::NodeId;
use net::protocol::ErrorCode;
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::describe_log_dirs::DescribeLogDirsRequest;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::unregister_broker::UnregisterBrokerRequest;

use super::{PREFERRED, create, describe, elect, set_on};
use crate::elections::{client_of, cluster_with, record};
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::{create_on, reassign};

const DRAINING: &str = "millrace.broker.draining";
const CORDONED: &str = "cordoned.log.dirs";

fn replicas_on(broker: &Broker, node: i32) -> usize {
    broker.shard.image().partitions_on(NodeId(node)).count()
}

/// Whether each log directory is cordoned, and how many replicas it holds.
async fn log_dirs(client: &mut Client) -> Vec<(bool, usize)> {
    let request = DescribeLogDirsRequest { topics: None };
    let results = client.call(5, &request).await.unwrap().results;
    results
        .iter()
        .map(|dir| (dir.is_cordoned, dir.topics.iter().map(|it| it.partitions.len()).sum()))
        .collect()
}

#[test]
fn a_draining_broker_stays_in_sync_and_leads_only_what_no_other_can() {
    in_world(2340, async |world| {
        let mut brokers = cluster_with(&world, &[3, 2, 1]).await;
        let client = &mut client_of(&world, &brokers[0]).await;
        create_on(client, "single", &[3]).await;
        create_on(client, "second", &[2, 3, 1]).await;
        set_on(client, "3", DRAINING, "true").await;
        pause(&world, 1_000).await;
        assert_eq!((record(&brokers[0]).leader, record(&brokers[0]).isr.len()), (NodeId(2), 3));
        assert_eq!(describe(client, "single").await.leader_id, 3);
        assert_eq!(elect(client, PREFERRED).await, ErrorCode::PreferredLeaderNotAvailable);
        brokers.remove(2).stop().await;
        world.kill(NAMES[2]);
        Broker::start(world.node(NAMES[2]), 1, &[]).await;
        pause(&world, 14_000).await;
        assert_eq!((record(&brokers[0]).leader, record(&brokers[0]).isr.len()), (NodeId(2), 3));
        let epoch = describe(client, "second").await.leader_epoch;
        world.kill(NAMES[1]);
        pause(&world, 1_500).await;
        let second = describe(client, "second").await;
        assert_eq!((second.leader_id, second.leader_epoch), (1, epoch + 1), "the failover passes it over");
        set_on(client, "3", DRAINING, "false").await;
        assert_eq!(elect(client, PREFERRED).await, ErrorCode::None);
    });
}

#[test]
fn a_draining_or_cordoned_broker_gets_no_new_replicas() {
    for (name, on, off) in [(DRAINING, "true", "false"), (CORDONED, "*", ""), (CORDONED, "/data", "")] {
        in_world(2341, async |world| {
            let brokers = cluster_with(&world, &[1, 2]).await;
            let client = &mut client_of(&world, &brokers[1]).await;
            let epoch = brokers[0].shard.image().broker(NodeId(3)).unwrap().epoch;
            set_on(client, "3", name, on).await;
            pause(&world, 500).await;
            assert_eq!(create(client, "default", -1).await, Ok(2));
            assert_eq!(create(client, "three", 3).await, Err(ErrorCode::InvalidReplicationFactor));
            assert_eq!(
                reassign(client, "t", Some(&[1, 3])).await,
                Some(ErrorCode::InvalidReplicaAssignment.code())
            );
            client.call(3, &FindCoordinatorRequest { key: "group", ..Default::default() }).await.unwrap();
            assert!(brokers[1].shard.image().topic("__consumer_offsets").is_some());
            assert_eq!(replicas_on(&brokers[1], 3), 0, "{name}={on}");
            set_on(client, "3", name, off).await;
            pause(&world, 500).await;
            assert_eq!(create(client, "three", 3).await, Ok(3));
            assert_eq!(brokers[0].shard.image().broker(NodeId(3)).unwrap().epoch, epoch);
        });
    }
}

#[test]
fn the_draining_state_goes_with_the_registration() {
    in_world(2342, async |world| {
        let brokers = cluster(&world).await;
        let client = &mut client_of(&world, &brokers[0]).await;
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        set_on(client, "3", DRAINING, "true").await;
        assert_eq!(client.call(0, &UnregisterBrokerRequest { broker_id: 3 }).await.unwrap().error_code, 0);
        assert!(!brokers[0].shard.image().broker_configs(Some(NodeId(3))).contains_key(DRAINING));
    });
}

#[test]
fn a_cordoned_log_directory_takes_no_replicas() {
    in_world(2343, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[("log.dirs", "/a,/b"), (CORDONED, "/a")]).await;
        pause(&world, 100).await;
        let client = &mut client_of(&world, &broker).await;
        assert_eq!(create(client, "t", -1).await, Ok(1));
        assert_eq!(log_dirs(client).await, [(true, 0), (false, 6)]);
        let topics = [AlterReplicaLogDirTopic { name: "t", partitions: [0][..].into() }];
        let dirs = [AlterReplicaLogDir { path: "/a", topics: topics[..].into() }];
        let moved = client.call(2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() }).await.unwrap();
        assert_eq!(moved.results[0].partitions[0].error_code, ErrorCode::InvalidReplicaAssignment.code());
        set_on(client, "1", CORDONED, "").await;
        pause(&world, 100).await;
        assert_eq!(create(client, "u", -1).await, Ok(1));
        assert_eq!(log_dirs(client).await, [(false, 6), (false, 6)]);
    });
}
