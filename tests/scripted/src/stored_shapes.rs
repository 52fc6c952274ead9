//! Proves that consumers get no empty batches from a compacted log, on any read path, and that a new replica knows the producers of
//! batches that were deleted before it was added.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::ops::Range;
use std::time::Duration;

use model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence};
use net::protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::share_fetch::{self, ShareFetchRequest};
use net::protocol::share_group_heartbeat::ShareGroupHeartbeatRequest;
use net::protocol::{Records, RecordsPart};
use runtime::Clock;
use runtime::sim::SimWorld;

use crate::harness::{Broker, Client, in_world};
use crate::quorum::{cluster, pause};
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::{produced, send_produce};

const WAIT: Duration = Duration::from_millis(500);
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

fn builder(offset: i64) -> RecordBatchBuilder {
    RecordBatchBuilder::new(Offset(offset)).leader_epoch(LeaderEpoch(0))
}

fn record(offset: i64, value_bytes: usize) -> Vec<u8> {
    builder(offset)
        .record(1, Some(offset.to_string().as_bytes()), Some(&vec![7; value_bytes]))
        .build()
        .to_vec()
}

/// The batch that the cleaner stores in place of removed offsets.
fn gap(offsets: Range<i64>) -> Vec<u8> {
    storage::fill_gaps(&record(offsets.end, 1), Offset(offsets.start))[..RecordBatch::HEADER_SIZE].to_vec()
}

/// A transaction of one record at `offset`, and its abort marker.
fn aborted(offset: i64) -> Vec<u8> {
    let of = |offset, attributes, sequence| {
        builder(offset).attributes(attributes).producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence))
    };
    let data = of(offset, TRANSACTIONAL, 0).record(1, Some(b"k"), Some(b"v"));
    let marker = of(offset + 1, TRANSACTIONAL | CONTROL, -1).record(1, Some(&[0; 4]), Some(&[0; 6]));
    [data.build(), marker.build()].concat()
}

/// A broker whose compacted topic `t` has these segments, as an earlier run of the cleaner has left them.
async fn start(world: &SimWorld, sealed: &str, segments: &[Vec<u8>]) -> (Broker, Client) {
    let settings = [
        ("log.cleaner.enable", "false"),
        ("millrace.fetch.sealed", sealed),
        ("offsets.topic.num.partitions", "1"),
    ];
    let broker = Broker::start(world.node("broker"), 2, &settings).await;
    let configs = [CreatableTopicConfig { name: "cleanup.policy", value: Some("compact") }];
    let topics = [CreatableTopic {
        name: "t",
        num_partitions: 1,
        replication_factor: 1,
        configs: configs[..].into(),
        ..CreatableTopic::default()
    }];
    let request = CreateTopicsRequest { topics: topics[..].into(), ..CreateTopicsRequest::default() };
    let mut client = Client::connect(&world.node("client"), broker.address).await;
    assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
    broker.stop().await;
    for segment in segments {
        let base = RecordBatch::parse(segment).unwrap().base_offset().0;
        world.disk("broker").set_content(format!("/data/t-0/{base:020}.log"), segment.clone());
    }
    let broker = Broker::start(world.node("broker"), 2, &settings).await;
    // Time to seal the segments.
    pause(world, 5_000).await;
    let client = Client::connect(&world.node("client"), broker.address).await;
    (broker, client)
}

async fn send_fetch(client: &mut Client, fetch_offset: i64, isolation_level: i8) {
    let partitions = [FetchPartition {
        current_leader_epoch: -1,
        fetch_offset,
        last_fetched_epoch: -1,
        partition_max_bytes: 4 << 20,
        ..FetchPartition::default()
    }];
    let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..FetchTopic::default() }];
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::try_from(WAIT.as_millis()).unwrap(),
        min_bytes: 1,
        max_bytes: 4 << 20,
        session_epoch: -1,
        isolation_level,
        topics: topics[..].into(),
        ..FetchRequest::default()
    };
    client.send(12, &request).await.unwrap();
}

/// The base offset and record count of each batch in the next fetch response.
async fn fetched(client: &mut Client) -> Vec<(i64, i32)> {
    let response: FetchResponse = client.response(12).await.expect("a whole response");
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.records.iter().flat_map(batches_of).collect()
}

fn batches_of(records: &Records) -> Vec<(i64, i32)> {
    let batches = records.parts().iter().flat_map(|part| {
        let RecordsPart::Memory(bytes) = part else { unreachable!("decoded from a frame") };
        model::batches(bytes).map(Result::unwrap).inspect(|batch| batch.verify_crc().unwrap())
    });
    batches.map(|batch| (batch.base_offset().0, batch.record_count())).collect()
}

/// Empty batches at the start and the end of segments, in a row, and as a whole segment.
fn cleaned_segments() -> [Vec<u8>; 4] {
    [
        [gap(0..3), record(3, 9), gap(4..5), gap(5..7), record(7, 9), gap(8..10)].concat(),
        [gap(10..15), gap(15..20)].concat(),
        [gap(20..22), record(22, 9), gap(23..25)].concat(),
        [gap(25..27), gap(27..30)].concat(),
    ]
}

#[test]
fn a_fetch_gets_records_and_an_empty_batch_only_at_the_end_of_the_log() {
    for sealed in ["direct", "sendfile"] {
        in_world(1, async |world| {
            let (_broker, mut client) = start(&world, sealed, &cleaned_segments()).await;
            for (offset, isolation_level) in (0..30).flat_map(|offset| [(offset, 0), (offset, 1)]) {
                let expected: &[(i64, i32)] = match offset {
                    0..=3 => &[(3, 1), (7, 1)],
                    4..=7 => &[(7, 1)],
                    8..=22 => &[(22, 1)],
                    _ => &[(27, 0)],
                };
                let began = world.clock().now();
                send_fetch(&mut client, offset, isolation_level).await;
                assert_eq!(fetched(&mut client).await, expected, "{sealed}, offset {offset}");
                let has_waited = world.clock().now().since(began) >= WAIT;
                assert_eq!(has_waited, offset > 22, "a client that cannot advance must not spin: {offset}");
            }
        });
    }
}

/// A `read_committed` read ends after the last abort of a segment, which may be followed by empty batches only.
#[test]
fn read_committed_reads_on_past_a_segment_without_further_records() {
    in_world(2, async |world| {
        let segments =
            [[aborted(0), gap(2..5)].concat(), [gap(5..8), aborted(8), gap(10..12)].concat(), record(12, 9)];
        let (_broker, mut client) = start(&world, "direct", &segments).await;
        for (offset, expected) in [(0, &[(0, 1), (1, 1)][..]), (2, &[(8, 1), (9, 1)]), (10, &[(12, 1)])] {
            send_fetch(&mut client, offset, 1).await;
            assert_eq!(fetched(&mut client).await, expected, "offset {offset}");
        }
    });
}

#[test]
fn a_response_that_is_read_again_for_a_slow_client_has_the_same_batches() {
    in_world(3, async |world| {
        let pair = |number: i64| [gap(3 * number..3 * number + 2), record(3 * number + 2, 50_000)].concat();
        let segments = [(0..60).flat_map(pair).collect(), record(180, 9)];
        let (broker, mut client) = start(&world, "direct", &segments).await;
        send_fetch(&mut client, 0, 0).await;
        let at_once = fetched(&mut client).await;
        assert_eq!(at_once, Vec::from_iter((0..60).map(|number| (3 * number + 2, 1))));
        send_fetch(&mut client, 0, 0).await;
        pause(&world, 5_000).await;
        let used =
            broker.node.call_all(|shard| async move { shard.services.fetch_memory.used_bytes() }).await;
        assert_eq!(used, [0, 0], "the unsent records have left memory");
        assert_eq!(fetched(&mut client).await, at_once);
    });
}

#[test]
fn a_share_consumer_gets_every_record_and_no_empty_batch() {
    in_world(4, async |world| {
        let (broker, mut client) = start(&world, "direct", &cleaned_segments()).await;
        client.call(2, &FindCoordinatorRequest { key: "g", ..Default::default() }).await;
        let partitions = [AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
        let topics =
            [AlterShareGroupOffsetsRequestTopic { topic_name: "t", partitions: partitions[..].into() }];
        let reset = AlterShareGroupOffsetsRequest { group_id: "g", topics: topics[..].into() };
        assert_eq!(client.call(0, &reset).await.unwrap().error_code, 0);
        let join = ShareGroupHeartbeatRequest {
            group_id: "g",
            member_id: "m",
            member_epoch: 0,
            rack_id: None,
            subscribed_topic_names: Some(["t"][..].into()),
        };
        assert_eq!(client.call(1, &join).await.unwrap().error_code, 0);
        let topic_id = broker.shard.image().topic("t").unwrap().id;
        let partitions = [share_fetch::FetchPartition::default()];
        let topics = [share_fetch::FetchTopic { topic_id, partitions: partitions[..].into() }];
        let mut batches = Vec::new();
        for share_session_epoch in 0..4 {
            let request = ShareFetchRequest {
                group_id: Some("g"),
                member_id: Some("m"),
                share_session_epoch,
                max_wait_ms: 500,
                max_records: 10,
                topics: topics[..].into(),
                ..Default::default()
            };
            let response = client.call(2, &request).await.unwrap();
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            batches.extend(partitions.flat_map(|partition| batches_of(&partition.records)));
        }
        assert_eq!(batches, [(3, 1), (7, 1), (22, 1)]);
    });
}

#[test]
fn a_new_replica_recognises_a_retry_of_a_deleted_batch() {
    // With a log start of 3 the new replica has no record to copy.
    for log_start in [2, 3] {
        in_world(5, async |world| {
            let brokers = cluster(&world).await;
            let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
            create_on(&mut client, "t", &[1]).await;
            pause(&world, 500).await;
            let write = async |client: &mut Client, producer, sequence| {
                let batch = builder(0).producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
                send_produce(client, "t", &[0], -1, &batch.record(1, None, Some(b"v")).build())
                    .await
                    .unwrap();
                produced(client).await.unwrap()
            };
            let writes = [(7, 0, 0), (8, 0, 1), (8, 1, 2)];
            for (producer, sequence, offset) in writes {
                assert_eq!(write(&mut client, producer, sequence).await, [(0, offset)]);
            }
            let partitions = [DeleteRecordsPartition { partition_index: 0, offset: log_start }];
            let topics = [DeleteRecordsTopic { name: "t", partitions: partitions[..].into() }];
            let delete = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: 5_000 };
            assert_eq!(client.call(2, &delete).await.unwrap().topics[0].partitions[0].error_code, 0);
            assert_eq!(reassign(&mut client, "t", Some(&[2])).await, Some(0));
            until_moved(&world, &brokers[1], &[2]).await;
            pause(&world, 500).await;
            let mut client = Client::connect(&world.node("client"), brokers[1].address).await;
            for (producer, sequence, offset) in writes.into_iter().chain([(7, 1, 3)]) {
                assert_eq!(write(&mut client, producer, sequence).await, [(0, offset)], "start {log_start}");
            }
        });
    }
}
