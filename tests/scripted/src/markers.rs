//! Proves what random runs hardly meet: markers and records that overtake each other, and a marker on a disk that takes its time.

use std::time::Duration;

use broker::Mutant;
use broker::replicas::Verified;
use model::{EndMarker, PartitionId, Producer, ProducerEpoch, ProducerId, Ticket};
use net::protocol::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use net::protocol::end_txn::EndTxnRequest;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

const PRODUCER: Producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(0) };

#[test]
fn each_rule_for_markers_holds_unless_its_bug_is_planted() {
    let mutants = [Mutant::AnswersMarkerEarly, Mutant::AppendsBehindMarker, Mutant::MarksLate].map(Some);
    for planted in mutants.into_iter().chain([None]) {
        broker::plant(planted);
        in_world(91, async |world| {
            let (node, broker) = (world.node("client"), Broker::start(world.node("broker"), 1, &[]).await);
            let mut client = Client::connect(&node, broker.address).await;
            create_topic(&mut client, "t", 1).await;
            let topic = broker.shard.image().topic("t").expect("created").id;
            let partition = broker.shard.replicas.hosted(topic, PartitionId(0)).expect("open");

            // An operator's, with an epoch that no coordinator has: it fences none.
            world.disk("broker").stall(Duration::from_millis(100));
            let topics = [WritableTxnMarkerTopic { name: "t", partition_indexes: [0][..].into() }];
            let markers = [WritableTxnMarker {
                producer_id: 7,
                coordinator_epoch: 1000,
                topics: topics[..].into(),
                ..Default::default()
            }];
            let answer = client
                .call(1, &WriteTxnMarkersRequest { markers: markers[..].into() })
                .await
                .expect("an answer");
            assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, 0);
            let is_early = partition.log.durable_end() < partition.log.log_end_offset();

            let ticket = |number| Ticket { coordinator_epoch: 0, number };
            let (leader_epoch, asked_at) = (partition.leader_epoch(), broker.shard.effects.clock().now());
            let admits = |number| {
                partition.admit(PRODUCER, Verified { ticket: ticket(number), leader_epoch, asked_at })
            };
            let marker = EndMarker { producer: PRODUCER, commits: false, coordinator_epoch: 0 };
            let mark = || partition.append_marker(marker, Some(ticket(2))).expect("not fenced");
            let (end, admits_overtaken) = (mark(), admits(1));
            assert!(admits(3), "the next transaction");
            assert_eq!([is_early, admits_overtaken, mark() > end], mutants.map(|it| it == planted));
        });
    }
}

#[test]
fn no_limit_for_batches_counts_for_the_records_of_a_transaction() {
    in_world(92, async |world| {
        let settings = [("message.max.bytes", "200"), ("transaction.state.log.num.partitions", "1")];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 50).await;
        client
            .call(3, &FindCoordinatorRequest { key: "x", key_type: 1, ..Default::default() })
            .await
            .expect("an answer");
        world.clock().sleep(Duration::from_secs(1)).await;
        let init = InitProducerIdRequest {
            transactional_id: Some("x"),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let told = client.call(4, &init).await.expect("an answer");
        let (producer_id, producer_epoch, all) =
            (told.producer_id, told.producer_epoch, Vec::from_iter(0..50));
        let topics = [AddPartitionsToTxnTopic { name: "t", partitions: all[..].into() }];
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "x",
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: topics[..].into(),
            ..Default::default()
        };
        let added = client.call(3, &add).await.expect("an answer");
        assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
        let end = EndTxnRequest { transactional_id: "x", producer_id, producer_epoch, committed: true };
        assert_eq!(client.call(5, &end).await.expect("an answer").error_code, 0);
    });
}
