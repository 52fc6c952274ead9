//! A move between log directories does not interfere with the replacement of the same log.

use std::time::Duration;

use model::NodeId;
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::describe_log_dirs::DescribeLogDirsRequest;
use runtime::sim::{Fault, FaultKind, OpKind};

use crate::elections::{client_of, extent, record, write};
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, pause};
use crate::reassignment::create_on;

const TWO_DIRECTORIES: &[(&str, &str)] = &[("log.dirs", "/a,/b")];

async fn request_move(client: &mut Client, path: &str) {
    let topics = [AlterReplicaLogDirTopic { name: "t", partitions: [0][..].into() }];
    let dirs = [AlterReplicaLogDir { path, topics: topics[..].into() }];
    client.call(2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() }).await.unwrap();
}

/// The broker crashes after the controller has recorded a move, but before the broker has stored that record. So it restarts with the
/// original, while the copy is the log that counts. A repeated request must not delete the copy to make space for a new one.
#[test]
fn a_repeated_move_keeps_the_copy_that_the_metadata_names() {
    for seed in 2340..2344 {
        in_world(seed, async |world| {
            let first = Broker::start(world.node(NAMES[0]), 1, &[]).await;
            let _second = Broker::join(world.node(NAMES[1]), 1, first.address).await;
            let third = Broker::join_with(world.node(NAMES[2]), 1, TWO_DIRECTORIES, first.address).await;
            pause(&world, 3_000).await;
            let admin = &mut client_of(&world, &first).await;
            create_on(admin, "t", &[1, 2, 3]).await;
            pause(&world, 500).await;
            assert_eq!(write(&world, &first, -1).await, (0, 0));
            let client = &mut client_of(&world, &third).await;
            request_move(client, "/a").await;
            pause(&world, 2_000).await;

            let disk = world.disk(NAMES[2]);
            let slow = |ms| Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_millis(ms)));
            let original = record(&first).directory(NodeId(3));
            disk.inject(slow(1_000).on("__cluster_metadata"));
            request_move(client, "/b").await;
            while record(&first).directory(NodeId(3)) == original {
                pause(&world, 1).await;
            }
            world.crash(NAMES[2]);
            disk.clear_faults();
            disk.set_content("/b/t-0/witness", b"the same directory".to_vec());

            // The replacement has to wait until this topic's log is created.
            create_on(admin, "u", &[1, 2, 3]).await;
            disk.inject(slow(100).on("/u-0"));
            let third = Broker::start(world.node(NAMES[2]), 1, TWO_DIRECTORIES).await;
            let client = &mut client_of(&world, &third).await;
            for _ in 0..500 {
                request_move(client, "/b").await;
                pause(&world, 10).await;
            }
            let dirs = client.call(4, &DescribeLogDirsRequest::default()).await.unwrap().results;
            assert!(dirs.iter().all(|dir| dir.error_code == 0), "{dirs:?}");
            assert!(disk.read("/b/t-0/witness").is_some(), "the copy was deleted");
            assert_eq!(extent(&third).await, (0, 1));
        });
    }
}
