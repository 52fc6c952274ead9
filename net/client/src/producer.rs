//! Writes records to one topic, idempotently and with `acks=all`.

use std::collections::BTreeMap;
use std::slice;
use std::time::SystemTime;

use model::{Offset, RecordBatch, RecordBatchBuilder, Sequence};
use net::protocol::ErrorCode;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};

use crate::brokers::{Brokers, TIMEOUT_MS, Target, only, unix_ms};
use crate::{Error, Result, check};

/// The largest batch of several records, unless the topic allows less. It also limits the batches of one request together.
const BATCH_BYTES_MAX: usize = 1_000_000;

/// The indexes of the records that each partition still has to get. No queue is empty.
type Queues = BTreeMap<i32, Vec<usize>>;

/// The first `count` records of a partition's queue, encoded.
struct Batch {
    partition: i32,
    /// The index of its first record.
    first: usize,
    count: usize,
    bytes: Vec<u8>,
}

/// A record to write.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRecord<'a> {
    /// The key, which chooses the partition.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// Names and values of the headers.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

impl NewRecord<'_> {
    /// An upper bound of the bytes that the record adds to a batch: a length or a delta takes at most five.
    fn size_max(&self) -> usize {
        let length = |bytes: Option<&[u8]>| 5 + bytes.map_or(0, <[u8]>::len);
        let headers: usize = self.headers.iter().map(|(name, value)| 5 + name.len() + length(*value)).sum();
        17 + length(self.key) + length(self.value) + headers
    }

    fn add_to(&self, batch: RecordBatchBuilder, timestamp: i64) -> RecordBatchBuilder {
        batch.record_with_headers(timestamp, self.key, self.value, self.headers)
    }
}

/// A record to write that owns its bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnedRecord {
    /// The key, which chooses the partition.
    pub key: Option<Vec<u8>>,
    /// The value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Names and values of the headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    /// The headers as [`NewRecord`] takes them.
    pub fn borrowed_headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (&**name, value.as_deref()))
    }
}

impl From<&model::Record<'_>> for OwnedRecord {
    fn from(record: &model::Record<'_>) -> Self {
        let headers = record.headers.iter().map(|it| (it.key.to_owned(), it.value.map(Vec::from))).collect();
        Self { key: record.key.map(Vec::from), value: record.value.map(Vec::from), headers }
    }
}

/// Where [`Producer::send`] stopped. Records are named by their index in its argument.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stopped {
    /// The record that failed, or the first of the batch that failed.
    pub failed: usize,
    /// All records before this one are written. Later ones may be written too, in other partitions.
    pub first_unwritten: usize,
    /// Why.
    pub cause: Error,
}

/// A producer for one topic.
#[derive(Debug)]
pub struct Producer<'a> {
    topic: &'a str,
    partitions: Vec<i32>,
    identity: model::Producer,
    /// The topic's `max.message.bytes`, if its settings can be read.
    message_bytes_max: Option<usize>,
    is_compacted: bool,
    batch_bytes_max: usize,
    /// Records that were assigned to a partition so far.
    assigned: usize,
    written: BTreeMap<i32, u64>,
    /// The partition and first offset of the last batch that was written.
    last_batch: (i32, i64),
}

impl<'a> Producer<'a> {
    /// A producer for all partitions of a topic, or for `only` one.
    ///
    /// # Errors
    /// There is no such topic or partition, or as [`Brokers::ask`].
    pub fn new(brokers: &mut Brokers<'_>, topic: &'a str, only: Option<i32>) -> Result<Self> {
        let partitions = brokers.chosen(topic, only)?;
        let led =
            partitions.iter().find(|partition| brokers.is_led(topic, **partition)).unwrap_or(&partitions[0]);
        let (identity, settings) = brokers.ask(Target::Leader(topic, *led), |client| {
            let told =
                client.call(4, &InitProducerIdRequest { transactional_id: None, ..Default::default() })?;
            check(told.error_code, None)?;
            // ACLs may allow writing but not reading settings; then the broker's refusals take their place.
            let settings = crate::topics::visible_settings(client, topic)?.unwrap_or_default();
            Ok((model::Producer::new(told.producer_id, told.producer_epoch), settings))
        })?;
        let setting = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
        let message_bytes_max = setting("max.message.bytes").and_then(|value| value.parse().ok());
        Ok(Self {
            topic,
            partitions,
            identity,
            message_bytes_max,
            is_compacted: setting("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            batch_bytes_max: message_bytes_max.unwrap_or(usize::MAX).min(BATCH_BYTES_MAX),
            assigned: 0,
            written: BTreeMap::new(),
            last_batch: (-1, -1),
        })
    }

    /// How many records each partition has acknowledged.
    #[must_use]
    pub fn written(&self) -> &BTreeMap<i32, u64> {
        &self.written
    }

    /// Write records and wait until they are acknowledged. Keys choose partitions as in the Java client; records without
    /// a key go to each partition in turn.
    ///
    /// # Errors
    /// A record cannot be written; do not use the producer after that. If the topic's settings forbid the record, exactly
    /// the records before it are written.
    pub fn send(&mut self, brokers: &mut Brokers<'_>, records: &[NewRecord<'_>]) -> Result<(), Box<Stopped>> {
        let invalid =
            records.iter().enumerate().find_map(|(at, record)| Some((at, self.validate(record).err()?)));
        let valid = invalid.as_ref().map_or(records.len(), |(at, _)| *at);
        let mut queues = Queues::new();
        for (at, record) in records[..valid].iter().enumerate() {
            let hash = |key| (murmur2::murmur2(key, murmur2::KAFKA_SEED) & 0x7fff_ffff) as usize;
            let lot = record.key.map_or(self.assigned, hash);
            queues.entry(self.partitions[lot % self.partitions.len()]).or_default().push(at);
            self.assigned = self.assigned.wrapping_add(1);
        }
        // One timestamp for all, so that the order in which partitions are written does not show in it.
        let now = unix_ms(SystemTime::now());
        while !queues.is_empty() {
            let batches = self.next_batches(brokers, records, &queues, now);
            if let Err((failed, cause)) = self.write(brokers, &batches, &mut queues) {
                let first_unwritten = queues.values().map(|queue| queue[0]).fold(failed, usize::min);
                return Err(Box::new(Stopped { failed, first_unwritten, cause }));
            }
        }
        invalid.map_or(Ok(()), |(failed, cause)| {
            Err(Box::new(Stopped { failed, first_unwritten: failed, cause }))
        })
    }

    /// Write one record, and return its partition and offset. Without a key, it goes to a partition that has a leader.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn send_one(mut self, brokers: &mut Brokers<'_>, record: &OwnedRecord) -> Result<(i32, i64)> {
        self.assigned = self.partitions.iter().position(|it| brokers.is_led(self.topic, *it)).unwrap_or(0);
        let headers = &Vec::from_iter(record.borrowed_headers());
        let record = NewRecord { key: record.key.as_deref(), value: record.value.as_deref(), headers };
        self.send(brokers, &[record]).map_err(|stopped| stopped.cause)?;
        Ok(self.last_batch)
    }

    fn validate(&self, record: &NewRecord<'_>) -> Result<()> {
        let topic = self.topic;
        if self.is_compacted && record.key.is_none() {
            return Err(Error::Invalid(format!(
                "the record has no key, which the compacted topic {topic} requires"
            )));
        }
        if let Some(max) =
            self.message_bytes_max.filter(|max| RecordBatch::HEADER_SIZE + record.size_max() > *max)
            && let size = record.add_to(RecordBatchBuilder::new(Offset::ZERO), 0).size()
            && size > max
        {
            return Err(Error::Invalid(format!(
                "the record takes {size} bytes with its batch header, and max.message.bytes of topic {topic} is {max}"
            )));
        }
        Ok(())
    }

    /// The next batch of the first partition, and of as many others with the same leader as fit into one request.
    fn next_batches(
        &self,
        brokers: &Brokers<'_>,
        records: &[NewRecord<'_>],
        queues: &Queues,
        now: i64,
    ) -> Vec<Batch> {
        let leader_of = |partition: i32| brokers.leader(self.topic, partition).ok();
        let leader = queues.keys().next().and_then(|first| leader_of(*first));
        let (mut batches, mut size) = (Vec::new(), 0);
        for (&partition, queue) in queues.iter().filter(|(partition, _)| leader_of(**partition) == leader) {
            let batch = self.batch(partition, records, queue, now);
            size += batch.bytes.len();
            if !batches.is_empty() && (leader.is_none() || size > BATCH_BYTES_MAX) {
                break;
            }
            batches.push(batch);
        }
        batches
    }

    fn batch(&self, partition: i32, records: &[NewRecord<'_>], queue: &[usize], now: i64) -> Batch {
        let written = self.written.get(&partition).copied().unwrap_or(0);
        // Sequence numbers wrap to 0 after the largest 32-bit integer.
        let sequence = Sequence(i32::try_from(written % (1 << 31)).unwrap_or(0));
        let mut count = 0;
        let mut batch =
            RecordBatchBuilder::new(Offset::ZERO).producer(self.identity.id, self.identity.epoch, sequence);
        for record in queue.iter().map(|at| &records[*at]) {
            if count > 0 && batch.size() + record.size_max() > self.batch_bytes_max {
                break;
            }
            (batch, count) = (record.add_to(batch, now), count + 1);
        }
        Batch { partition, first: queue[0], count, bytes: batch.build().into() }
    }

    /// Write batches, and take the acknowledged records out of `queues`. A batch that is refused for its size or content
    /// stays there and is halved, until it passes or the one record that fails is found.
    fn write(
        &mut self,
        brokers: &mut Brokers<'_>,
        batches: &[Batch],
        queues: &mut Queues,
    ) -> Result<(), (usize, Error)> {
        use ErrorCode::{InvalidRecord, MessageTooLarge, RecordListTooLarge};
        let outcomes = self.produce(brokers, batches).map_err(|error| (batches[0].first, error))?;
        let (mut in_doubt, mut refused) = (Vec::new(), Vec::new());
        for (batch, outcome) in batches.iter().zip(outcomes) {
            match outcome {
                Ok(offset) => {
                    self.last_batch = (batch.partition, offset);
                    *self.written.entry(batch.partition).or_default() += batch.count as u64;
                    queues.entry(batch.partition).or_default().drain(..batch.count);
                }
                Err(error) if error.is_retriable() => in_doubt.push(batch),
                Err(error)
                    if batch.count > 1
                        && [MessageTooLarge, RecordListTooLarge, InvalidRecord]
                            .into_iter()
                            .any(|code| error.is(code)) =>
                {
                    self.batch_bytes_max = self.batch_bytes_max.min(batch.bytes.len() / 2);
                }
                Err(error) => refused.push((batch.first, error)),
            }
        }
        queues.retain(|_, queue| !queue.is_empty());
        // Each may have another leader by now. It is sent unchanged, so that a broker that has it recognizes it.
        for batch in in_doubt {
            self.write(brokers, slice::from_ref(batch), queues)?;
        }
        refused.into_iter().min_by_key(|(first, _)| *first).map_or(Ok(()), Err)
    }

    /// The first offset or the error of each batch. The request is repeated while all of them fail with retriable errors.
    fn produce(&self, brokers: &mut Brokers<'_>, batches: &[Batch]) -> Result<Vec<Result<i64>>> {
        let data = Vec::from_iter(
            batches.iter().map(|it| PartitionProduceData { index: it.partition, records: Some(&it.bytes) }),
        );
        let topics =
            [TopicProduceData { name: self.topic, partition_data: data[..].into(), ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: topics[..].into(),
        };
        brokers.ask(Target::Leader(self.topic, batches[0].partition), |client| {
            let responses = only(client.call(9, &request)?.responses)?.partition_responses;
            let by_partition: BTreeMap<_, _> = responses.iter().map(|it| (it.index, it)).collect();
            let outcome = |batch: &Batch| {
                let response = by_partition.get(&batch.partition).ok_or_else(|| {
                    Error::Protocol(format!("the broker's response lacks partition {}", batch.partition))
                })?;
                let of_record =
                    response.record_errors.iter().find_map(|it| it.batch_index_error_message.as_deref());
                check(response.error_code, of_record.or(response.error_message.as_deref()))
                    .map(|()| response.base_offset)
            };
            let outcomes = Vec::from_iter(batches.iter().map(outcome));
            if outcomes.iter().all(|it| it.as_ref().is_err_and(Error::is_retriable)) {
                outcomes[0].clone()?;
            }
            Ok(outcomes)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use net::protocol::describe_configs::{DescribeConfigsResponse, DescribeConfigsResult};
    use net::protocol::init_producer_id::InitProducerIdResponse;
    use net::protocol::metadata::MetadataResponsePartition;
    use net::protocol::produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
    use net::protocol::{ApiKey, Request};

    use super::*;
    use crate::mock_broker::{self, frame};

    /// A batch as the mock broker got it: its partition, and the sequence number and value of each record.
    type Received = (i32, Vec<(i32, Vec<u8>)>);

    /// A broker that hides the topic's settings. `decide` gets each batch's partition and size, and returns its error code.
    /// The channel gets the accepted batches of each request.
    fn broker(
        partitions: i32,
        mut decide: impl FnMut(i32, usize) -> ErrorCode + Send + 'static,
    ) -> (String, mpsc::Receiver<Vec<Received>>) {
        let (sender, requests) = mpsc::channel();
        let address = mock_broker::start(move |request| {
            Some(match request.api {
                ApiKey::Metadata => {
                    let partition = |partition_index| MetadataResponsePartition {
                        partition_index,
                        leader_id: 1,
                        ..Default::default()
                    };
                    mock_broker::metadata(request, (0..partitions).map(partition).collect())
                }
                ApiKey::InitProducerId => frame(request, &InitProducerIdResponse::default()),
                ApiKey::DescribeConfigs => {
                    let error_code = ErrorCode::TopicAuthorizationFailed.code();
                    let results = vec![DescribeConfigsResult { error_code, ..Default::default() }];
                    frame(request, &DescribeConfigsResponse { results, ..Default::default() })
                }
                _ => {
                    let produce =
                        <ProduceRequest<'_> as Request<'_>>::decode(request.version, &request.body).unwrap();
                    let (mut accepted, mut partition_responses) = (Vec::new(), Vec::new());
                    for data in produce.topic_data.iter().next()?.partition_data.iter() {
                        let (index, bytes) = (data.index, data.records?);
                        let (batch, code) = (RecordBatch::parse(bytes).unwrap(), decide(index, bytes.len()));
                        if code == ErrorCode::None {
                            let values = batch.iter().map(|it| it.unwrap().value.unwrap().to_vec());
                            accepted.push((index, (batch.base_sequence().0..).zip(values).collect()));
                        }
                        // Kafka does not keep the order of the request.
                        partition_responses.insert(
                            0,
                            PartitionProduceResponse { index, error_code: code.code(), ..Default::default() },
                        );
                    }
                    sender.send(accepted).unwrap();
                    let responses = vec![TopicProduceResponse { partition_responses, ..Default::default() }];
                    frame(request, &ProduceResponse { responses, ..Default::default() })
                }
            })
        });
        (address, requests)
    }

    /// The outcome of a send, and the count of written records for each partition.
    type Sent = (Result<(), Box<Stopped>>, Vec<(i32, u64)>);

    fn send(address: &String, values: &[Vec<u8>]) -> Sent {
        let brokers = &mut Brokers::connect(address).unwrap();
        let mut producer = Producer::new(brokers, "t", None).unwrap();
        let records: Vec<_> =
            values.iter().map(|value| NewRecord { value: Some(value), ..Default::default() }).collect();
        (producer.send(brokers, &records), Vec::from_iter(producer.written().clone()))
    }

    fn partitions_by_request(requests: &mpsc::Receiver<Vec<Received>>) -> Vec<Vec<i32>> {
        requests.try_iter().map(|batches| batches.iter().map(|it| it.0).collect()).collect()
    }

    #[test]
    fn refused_batches_are_split_until_the_record_that_fails_is_found() {
        let (address, requests) =
            broker(1, |_, size| if size > 200 { ErrorCode::MessageTooLarge } else { ErrorCode::None });
        let values: Vec<Vec<u8>> = (0..60).map(|at| vec![at; if at == 41 { 500 } else { 10 }]).collect();
        let (outcome, written) = send(&address, &values);
        let stopped = outcome.unwrap_err();
        assert_eq!((stopped.failed, stopped.first_unwritten, written), (41, 41, vec![(0, 41)]));
        assert!(stopped.cause.is(ErrorCode::MessageTooLarge), "{stopped:?}");
        let accepted = requests.try_iter().flatten().flat_map(|(_, records)| records);
        assert_eq!(Vec::from_iter(accepted), Vec::from_iter((0..41).zip(values)));
    }

    #[test]
    fn a_leaders_partitions_share_requests_of_bounded_size() {
        let (address, requests) = broker(200, |_, _| ErrorCode::None);
        send(&address, &vec![vec![7; 10]; 4000]).0.unwrap();
        assert_eq!(partitions_by_request(&requests), [Vec::from_iter(0..200)]);
        send(&address, &vec![vec![7; 400_000]; 5]).0.unwrap();
        assert_eq!(partitions_by_request(&requests), [&[0, 1][..], &[2, 3], &[4]]);
    }

    #[test]
    fn a_failed_batch_is_repeated_or_reported_without_affecting_the_others() {
        let mut timeouts = 0..2;
        let (address, requests) = broker(4, move |partition, _| match partition {
            1 => ErrorCode::PolicyViolation,
            2 if timeouts.next().is_some() => ErrorCode::RequestTimedOut,
            _ => ErrorCode::None,
        });
        let (outcome, written) = send(&address, &vec![vec![7]; 8]);
        let stopped = outcome.unwrap_err();
        assert_eq!((stopped.failed, stopped.first_unwritten, written), (1, 1, vec![(0, 2), (2, 2), (3, 2)]));
        assert!(stopped.cause.is(ErrorCode::PolicyViolation), "{stopped:?}");
        assert_eq!(partitions_by_request(&requests), [&[0, 3][..], &[], &[2]]);
    }
}
