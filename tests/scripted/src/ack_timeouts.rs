//! Proves that a produce request whose acknowledgement takes longer than its client allows is answered in time, whichever
//! partitions it waits for, and however often.

use std::time::Duration;

use futures_util::future::{join, join_all};
use model::{Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use runtime::sim::{Fault, FaultKind, OpKind};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produce, produced};

#[test]
fn acknowledgements_that_take_too_long_are_told_in_time() {
    in_world(128, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let clients = world.node("client");
        let mut client = Client::connect(&clients, broker.address).await;
        create_topic(&mut client, "t", 3).await;
        assert_eq!(produce(&mut client, "t", &[0, 1, 2], -1, "v").await, Some(vec![(0, 0); 3]));
        let slow = FaultKind::Slow(Duration::from_secs(10));
        for operation in [OpKind::Write, OpKind::Sync] {
            world.disk("broker").inject(Fault::new(operation, slow).on("/t-"));
            world.disk("broker").inject(Fault::new(operation, slow).on("journal"));
        }
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"slow")).build();
        for (round, acks) in [(1, -1), (2, 1), (3, -1)] {
            let data = [0, 1, 2].map(|index| PartitionProduceData { index, records: Some(&batch) });
            let topics =
                [TopicProduceData { name: "t", partition_data: data[..].into(), ..Default::default() }];
            let request = ProduceRequest {
                transactional_id: None,
                acks,
                timeout_ms: 500,
                topic_data: topics[..].into(),
            };
            let before = clients.clock().now();
            client.send(9, &request).await.expect("sent");
            let answers = produced(&mut client).await.expect("an answer");
            let took = clients.clock().now().since(before);
            let late = (ErrorCode::RequestTimedOut.code(), -1);
            assert_eq!(answers, [late; 3], "round {round}");
            assert!((500..1000).contains(&took.as_millis()), "round {round}: {took:?}");
        }
        world.disk("broker").clear_faults();
        broker.stop().await;
    });
}

#[test]
fn the_wait_for_memory_is_no_wait_for_acknowledgements() {
    in_world(133, async |world| {
        // Half of it is for what is appended.
        let settings = [("millrace.memory.per.shard.bytes", "16777216")];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let clients = world.node("client");
        let mut client = Client::connect(&clients, broker.address).await;
        create_topic(&mut client, "t", 12).await;
        create_topic(&mut client, "small", 1).await;
        for (path, millis) in [("/t-", 3_000), ("/small-", 400), ("journal", 400)] {
            let slow = FaultKind::Slow(Duration::from_millis(millis));
            world.disk("broker").inject(Fault::new(OpKind::Write, slow).on(path));
        }
        let mut others = Vec::new();
        for _ in 0..12 {
            others.push(Client::connect(&clients, broker.address).await);
        }
        let value = "x".repeat(900_000);
        let fill = others.iter_mut().zip(0..).map(|(other, partition)| {
            let value = &value;
            async move { produce(other, "t", &[partition], -1, value).await }
        });
        let small = async {
            clients.clock().sleep_until(clients.clock().now() + Duration::from_millis(500)).await;
            let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"small")).build();
            let data = [PartitionProduceData { index: 0, records: Some(&batch) }];
            let topics =
                [TopicProduceData { name: "small", partition_data: data[..].into(), ..Default::default() }];
            let request = ProduceRequest {
                transactional_id: None,
                acks: -1,
                timeout_ms: 1_000,
                topic_data: topics[..].into(),
            };
            let began = clients.clock().now();
            client.send(9, &request).await.expect("sent");
            assert_eq!(produced(&mut client).await, Some(vec![(0, 0)]));
            let took = clients.clock().now().since(began);
            assert!(took > Duration::from_millis(1_500), "it had to wait for memory: {took:?}");
        };
        join(join_all(fill), small).await;
        broker.stop().await;
    });
}
