//! Proves that partitions are on the shards that the settings choose, and that all that was acknowledged comes with them, whether the
//! broker before was stopped or lost its power.

use std::rc::Rc;
use std::time::Duration;

use broker::mesh::placement::Placement;
use model::PartitionId;
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::power_cut::{Acked, PARTITIONS, check, write_for_ever};
use crate::records::create_topic;

const SHARDS: usize = 3;

/// The partition that the settings want on a shard that is not there.
const MISPLACED: i32 = PARTITIONS - 1;

/// The shard that each start chooses for a partition: always another one.
fn chosen(start: usize, partition: i32) -> usize {
    if partition == MISPLACED { SHARDS } else { (start + usize::from(partition == 0)) % SHARDS }
}

/// Whether each shard hosts a partition.
async fn hosts(broker: &Broker, partition: PartitionId) -> (Vec<bool>, usize) {
    let topic_id = broker.shard.image().topic("t").expect("it was created").id;
    let is_here = move |shard: Rc<broker::shard::services::ShardServices<_>>| {
        std::future::ready(shard.replicas.hosted(topic_id, partition).is_some())
    };
    (broker.shard.call_all(is_here).await, Placement::new(SHARDS).owner(topic_id, partition))
}

#[test]
fn partitions_go_to_chosen_shards_with_all_that_was_acknowledged() {
    for seed in 120..128 {
        in_world(seed, async |world| {
            let acked = Acked::default();
            for start in 0..7 {
                let pairs = (0..PARTITIONS).map(|index| format!("t-{index}:{}", chosen(start, index)));
                let pairs: Vec<String> = pairs.collect();
                let settings = [("millrace.partition.shards", &*pairs.join(","))];
                let broker = Broker::start(world.node("broker"), SHARDS, &settings).await;
                let clients = world.node("client");
                let mut client = Client::connect(&clients, broker.address).await;
                if start == 0 {
                    create_topic(&mut client, "t", PARTITIONS).await;
                }
                for index in 0..PARTITIONS {
                    let (hosts, otherwise) = hosts(&broker, PartitionId(index)).await;
                    // A partition that has just been created has not moved yet, and one pinned to a missing shard never does.
                    let is_chosen = start > 0 && index != MISPLACED;
                    let expected = if is_chosen { chosen(start, index) } else { otherwise };
                    let found: Vec<usize> = (0..SHARDS).filter(|shard| hosts[*shard]).collect();
                    assert_eq!(found, [expected], "start {start}, partition {index}");
                }
                check(&mut client, &acked).await;
                client.end();
                for id in 0..3 {
                    let client = Client::connect(&clients, broker.address).await;
                    clients.spawn(write_for_ever(client, id, Rc::clone(&acked)));
                }
                let clock = world.clock();
                clock.sleep_until(clock.now() + Duration::from_micros(500 + clients.random() % 20_000)).await;
                if start % 2 == 0 {
                    world.crash("broker");
                } else {
                    broker.stop().await;
                }
            }
            assert!(!acked.borrow().is_empty(), "seed {seed} wrote nothing");
        });
    }
}
