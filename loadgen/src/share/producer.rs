//! Produces numbered records to the partitions in turn, one request at a time.

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use super::Options;
use crate::clock::Nanos;
use crate::control::{Control, check, text};
use crate::messaging::Stamp;

const MILLISECOND: Nanos = 1_000_000;

pub(super) struct Producer<'a> {
    control: Control,
    options: &'a Options,
    topic: TopicName,
    /// The next to get a batch comes first.
    partitions: Vec<i32>,
    value: Vec<u8>,
    /// How many records were produced.
    pub(super) count: u64,
}

impl<'a> Producer<'a> {
    pub(super) fn new(mut control: Control, options: &'a Options) -> Result<Self> {
        let topic = options.schedule_topic.as_ref().unwrap_or(&options.topic);
        let partitions = (0..control.wait_for_leaders(topic)?.partitions.len().try_into()?).collect();
        let value = (0..options.size).map(|_| fastrand::u8(..)).collect();
        Ok(Self { control, options, topic: TopicName(text(topic)), partitions, value, count: 0 })
    }

    /// Produce a record for each intended time, but at most one batch for each partition.
    pub(super) fn send(&mut self, mut times: impl Iterator<Item = Nanos>) -> Result<()> {
        let mut topic = TopicProduceData::default().with_name(self.topic.clone());
        while topic.partition_data.len() < self.partitions.len() {
            let indexes = 0..self.options.batch.get().try_into()?;
            let records: Vec<_> =
                indexes.zip(&mut times).map(|(index, time)| self.record(index, time)).collect();
            if records.is_empty() {
                break;
            }
            let mut batch = BytesMut::new();
            let format = RecordEncodeOptions { version: 2, compression: Compression::None };
            RecordBatchEncoder::encode(&mut batch, &records, &format)?;
            let partition = PartitionProduceData::default().with_index(self.partitions[0]);
            topic.partition_data.push(partition.with_records(Some(batch.freeze())));
            self.partitions.rotate_left(1);
        }
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
        let responses = self.control.call(9, &request)?.responses;
        responses
            .iter()
            .flat_map(|it| &it.partition_responses)
            .try_for_each(|it| check(it.error_code, "Produce"))
    }

    fn record(&mut self, index: i32, time: Nanos) -> Record {
        self.count += 1;
        let delay_ms = fastrand::u32(self.options.delay_ms / 2..=self.options.delay_ms);
        // A delay counts from the record's timestamp, which has whole milliseconds.
        let timestamp = time / MILLISECOND;
        let due = if delay_ms == 0 { time } else { (timestamp + u64::from(delay_ms)) * MILLISECOND };
        Stamp { number: self.count, due }.write(&mut self.value);
        let header = || (StrBytes::from_static_str("millrace-delay-ms"), Some(delay_ms.to_string().into()));
        Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset: index.into(),
            // The encoder starts a new batch unless sequences rise with offsets. The first, -1, means none.
            sequence: index - 1,
            timestamp: timestamp.cast_signed(),
            key: None,
            value: Some(Bytes::copy_from_slice(&self.value)),
            headers: (delay_ms > 0).then(header).into_iter().collect(),
        }
    }
}
