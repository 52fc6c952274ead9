//! Proves that DescribeProducers tells what partitions remember of their producers, and no more than there is room for, and
//! that batches of a new producer do not overtake the first one.

use std::time::Duration;

use model::{Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use net::protocol::ErrorCode;
use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::describe_producers::{DescribeProducersRequest, TopicRequest};
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind};

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produced, send_produce};

fn batch_of(producer: i64, sequence: i32) -> Vec<u8> {
    let builder = RecordBatchBuilder::new(Offset(0)).record(1_000 + i64::from(sequence), None, Some(b"v"));
    builder.producer(ProducerId(producer), ProducerEpoch(3), Sequence(sequence)).build().to_vec()
}

/// The answer to one batch for partition 0 of `t`.
async fn code_of(client: &mut Client, batch: &[u8]) -> i16 {
    send_produce(client, "t", &[0], -1, batch).await.expect("is sent");
    produced(client).await.expect("an answer")[0].0
}

/// Produce batches of a producer to partition 0 of `t`, one by one.
async fn write(client: &mut Client, producer: i64, sequences: std::ops::Range<i32>) {
    for sequence in sequences {
        assert_eq!(code_of(client, &batch_of(producer, sequence)).await, 0);
    }
}

/// Error code and number of producers of each partition.
async fn told(client: &mut Client, topic: &str, partitions: &[i32]) -> Vec<(i16, usize)> {
    let topics = [TopicRequest { name: topic, partition_indexes: partitions.into() }];
    let request = DescribeProducersRequest { topics: topics[..].into() };
    let response = client.call(0, &request).await.expect("an answer");
    let partitions = response.topics[0].partitions.iter();
    partitions.map(|it| (it.error_code, it.active_producers.len())).collect()
}

#[test]
fn producers_are_told_with_their_last_batch() {
    in_world(98, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 2).await;
        write(&mut client, 11, 0..3).await;
        write(&mut client, 7, 0..1).await;
        let topics = [TopicRequest { name: "t", partition_indexes: [0, 1][..].into() }];
        let request = DescribeProducersRequest { topics: topics[..].into() };
        let response = client.call(0, &request).await.expect("an answer");
        let partitions = &response.topics[0].partitions;
        let producers = partitions[0].active_producers.iter();
        let producers: Vec<_> = producers
            .map(|it| (it.producer_id, it.producer_epoch, it.last_sequence, it.last_timestamp))
            .collect();
        assert_eq!(producers, [(7, 3, 0, 1_000), (11, 3, 2, 1_002)]);
        let first = &partitions[0].active_producers[0];
        assert_eq!((first.coordinator_epoch, first.current_txn_start_offset), (-1, -1));
        assert!(partitions[1].active_producers.is_empty());

        let unknown = (ErrorCode::UnknownTopicOrPartition.code(), 0);
        assert_eq!(told(&mut client, "t", &[0, 2]).await, [(0, 2), unknown]);
        assert_eq!(told(&mut client, "gone", &[0]).await, [unknown]);
        let invalid = (ErrorCode::InvalidTopicException.code(), 0);
        assert_eq!(told(&mut client, "no/name", &[0, 1]).await, [invalid, invalid]);
        broker.stop().await;
    });
}

#[test]
fn an_answer_has_room_for_so_many() {
    // 4 MiB of memory: room for what is built of 8,192 producers at most.
    in_world(99, async |world| {
        let settings =
            [("millrace.memory.per.shard.bytes", "16777216"), ("socket.request.max.bytes", "1048576")];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 1).await;
        for producer in 0..100 {
            write(&mut client, producer, 0..1).await;
        }
        let room = broker.shard.request_memory.building_bytes_max() / 128;
        let found = told(&mut client, "t", &[0; 1_000]).await;
        let whole = found.iter().take_while(|it| **it == (0, 100)).count();
        assert_eq!(whole, room / 100, "of {room}");
        assert_eq!(found[whole..].to_vec(), vec![(ErrorCode::PolicyViolation.code(), 0); 1_000 - whole]);
        broker.stop().await;
    });
}

/// A log that does not know a producer takes any sequence: then what was refused before could never follow.
#[test]
fn what_was_sent_behind_a_refused_first_batch_waits_for_it() {
    in_world(100, async |world| {
        let out_of_order = ErrorCode::OutOfOrderSequenceNumber.code();
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let disk = world.disk("broker");
        disk.inject(Fault::new(OpKind::Write, FaultKind::NoSpace).on("/t-0/"));
        create_topic(&mut client, "t", 1).await;
        assert_eq!(code_of(&mut client, &batch_of(7, 0)).await, ErrorCode::KafkaStorageError.code());
        disk.clear_faults();
        let clock = world.clock();
        clock.sleep_until(clock.now() + Duration::from_secs(20)).await;
        assert_eq!(code_of(&mut client, &batch_of(7, 1)).await, out_of_order);
        write(&mut client, 7, 0..2).await;

        let half = vec![7; 600_000];
        let large =
            RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&half)).record(1, None, Some(&half));
        let large = large.producer(ProducerId(8), ProducerEpoch(3), Sequence(0)).build();
        assert_eq!(code_of(&mut client, &large).await, ErrorCode::MessageTooLarge.code());
        assert_eq!(code_of(&mut client, &batch_of(8, 2)).await, ErrorCode::NotEnoughReplicas.code());
        // The client sends it in two parts.
        write(&mut client, 8, 0..3).await;
        broker.stop().await;
    });
}

#[test]
fn only_librdkafka_gets_time_to_fill_a_gap() {
    in_world(102, async |world| {
        let (retry, gap) = (ErrorCode::NotEnoughReplicas.code(), ErrorCode::OutOfOrderSequenceNumber.code());
        let (broker, clock) = (Broker::start(world.node("broker"), 2, &[]).await, world.clock());
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 1).await;
        for (producer, name, at_first) in
            [(1, "apache-kafka-java", gap), (2, "librdkafka", retry), (3, "confluent-kafka-go", retry)]
        {
            let hello = ApiVersionsRequest {
                client_software_name: name,
                client_software_version: "1",
                ..Default::default()
            };
            client.call(3, &hello).await.expect("an answer");
            write(&mut client, producer, 0..1).await;
            assert_eq!(code_of(&mut client, &batch_of(producer, 2)).await, at_first, "{name}");
            write(&mut client, producer, 1..3).await;
            // The next gap gets its own time, which retries do not extend.
            for expected in [at_first, at_first, gap, gap] {
                clock.sleep_until(clock.now() + Duration::from_millis(1_500)).await;
                assert_eq!(code_of(&mut client, &batch_of(producer, 4)).await, expected, "{name}");
            }
        }
        broker.stop().await;
    });
}

#[test]
fn no_batch_overtakes_one_that_came_before_its_topic() {
    in_world(101, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        assert_eq!(code_of(&mut client, &batch_of(7, 0)).await, ErrorCode::UnknownTopicOrPartition.code());
        create_topic(&mut client, "t", 1).await;
        assert_eq!(code_of(&mut client, &batch_of(7, 1)).await, ErrorCode::NotEnoughReplicas.code());
        write(&mut client, 8, 0..1).await;
        write(&mut client, 7, 0..2).await;
        broker.stop().await;
    });
}
