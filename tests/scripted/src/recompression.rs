//! Proves that a batch which a topic packs anew is judged by itself, and by how it was sent.

use std::io::Write;

use model::{Compression, Offset, RecordBatch, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};

use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

/// A batch of one record with so many zeros.
fn zipped(bytes: usize) -> Vec<u8> {
    let plain = RecordBatchBuilder::new(Offset(0)).attributes(Compression::Gzip.bits());
    let plain = plain.record(1, None, Some(&vec![0; bytes])).build();
    let (header, records) = plain.split_at(RecordBatch::HEADER_SIZE);
    let mut encoder = flate2::write::GzEncoder::new(header.to_vec(), flate2::Compression::fast());
    encoder.write_all(records).expect("it is memory");
    let mut batch = encoder.finish().expect("it is memory");
    let length = i32::try_from(batch.len() - RecordBatch::LOG_OVERHEAD).expect("it is small");
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&batch[RecordBatch::CRC_START..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// The codes for one request with this batch for so many partitions.
async fn codes(client: &mut Client, batch: &[u8], partitions: i32) -> Vec<i16> {
    let data =
        Vec::from_iter((0..partitions).map(|index| PartitionProduceData { index, records: Some(batch) }));
    let topics = [TopicProduceData { name: "t", partition_data: data[..].into(), ..Default::default() }];
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 60_000,
        topic_data: topics[..].into(),
    };
    let answer = client.call(9, &request).await.expect("an answer");
    answer.responses[0].partition_responses.iter().map(|it| it.error_code).collect()
}

#[test]
fn what_only_its_neighbours_leave_no_room_for_may_come_again() {
    in_world(141, async |world| {
        let settings = [
            ("compression.type", "uncompressed"),
            ("message.max.bytes", "12000000"),
            ("max.decompressed.message.bytes", "10000100"),
            ("millrace.memory.per.shard.bytes", "1073741824"),
        ];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 7).await;
        let again = ErrorCode::KafkaStorageError.code();
        assert_eq!(codes(&mut client, &zipped(10_000_000), 7).await, [0, 0, 0, 0, 0, 0, again]);
        assert_eq!(codes(&mut client, &zipped(11_000_000), 1).await, [ErrorCode::InvalidRecord.code()]);
        broker.stop().await;
    });
}
