//! A producer as Kafka's own: it sends up to five requests at a time, sends again what was not answered or refused for a
//! while, and never knows what became of the last request of a connection that ended.

use std::collections::VecDeque;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use model::{
    Compression, Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence, Uuid,
};
use net::protocol::ErrorCode;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use runtime::{Clock, Effects};

use super::{Client, Topic, is_retriable, name_of};
use crate::cluster::oracle::{Asked, BatchId, PartitionKey};
use crate::cluster::plan::RECREATED;

/// What a producer does.
#[derive(Debug, Clone)]
pub(crate) struct ProducerPlan {
    pub(crate) topic: &'static str,
    pub(crate) partitions: Vec<i32>,
    /// 0, 1 or -1 for all.
    pub(crate) acks: i16,
    pub(crate) idempotent: bool,
    /// Requests under way at a time.
    pub(crate) window: usize,
    pub(crate) codec: Compression,
    /// The largest batch, before it is packed.
    pub(crate) bytes_max: usize,
    /// How many of 256 batches may be that large; the others are small.
    pub(crate) large: u8,
    /// The longest time between two turns.
    pub(crate) pause_ms: u64,
}

/// A producer at work.
pub(crate) struct Producer {
    client: Client,
    number: u32,
    plan: ProducerPlan,
    identity: (ProducerId, ProducerEpoch),
    batches: u32,
    queues: Vec<Queue>,
}

/// What is on its way to one partition, in order.
#[derive(Default)]
struct Queue {
    partition: i32,
    /// Of the topic that it belongs to.
    topic_id: Uuid,
    sequence: i32,
    waiting: VecDeque<Batch>,
}

impl Queue {
    /// Nothing of it has been sent.
    fn start_over(&mut self) {
        self.sequence = 0;
        self.waiting.clear();
    }
}

struct Batch {
    id: BatchId,
    bytes: Bytes,
    was_sent: bool,
}

/// A batch under way: its queue, its place there, and what was known of its partition.
struct Flying {
    queue: usize,
    place: usize,
    asked: Asked,
}

impl Producer {
    pub(crate) fn new(client: Client, number: u32, plan: ProducerPlan) -> Self {
        let new_queue = |partition: &i32| Queue { partition: *partition, ..Queue::default() };
        let queues = plan.partitions.iter().map(new_queue).collect();
        let identity = (ProducerId::NONE, ProducerEpoch::NONE);
        Self { client, number, plan, identity, batches: 0, queues }
    }

    /// Produce until faults are over, then once more, and end when all is acknowledged.
    pub(crate) async fn run(mut self) {
        while !self.client.stage.is_healed() {
            self.take_turn(true).await;
            self.client.pause(self.plan.pause_ms).await;
        }
        self.take_turn(true).await;
        let began = self.client.now();
        while self.queues.iter().any(|queue| !queue.waiting.is_empty()) {
            if self.client.now() - began > LAST_NS_MAX {
                let what = format!("{} still waits for acknowledgements", self.client.name);
                return self.client.stage.oracle.broke("progress", what);
            }
            self.take_turn(false).await;
            self.client.pause(100).await;
        }
    }

    /// Send what is due, with new batches if there is room for them, and wait for the answers. `None` if that was cut off.
    async fn take_turn(&mut self, with_new: bool) -> Option<()> {
        if self.plan.idempotent && self.identity.0 == ProducerId::NONE {
            self.identify().await?;
        }
        let topic = self.client.topic(self.plan.topic).await?;
        self.note_topic(&topic);
        if with_new {
            self.fill();
        }
        // One broker at a time: the leader of the first partition that has something to send.
        let leader = self.queues.iter().filter(|queue| !queue.waiting.is_empty());
        let leader = leader.filter_map(|queue| topic.leaders.get(&queue.partition)).next();
        let Some(leader) = leader.copied() else {
            self.client.forget_topic(self.plan.topic);
            return None;
        };
        // After a failure a queue goes on with one batch at a time, as Kafka's producer does, so that nothing overtakes it.
        let depth = |queue: &Queue| match queue.waiting.front() {
            Some(batch) if batch.was_sent => 1,
            _ => queue.waiting.len(),
        };
        let to_leader: Vec<(usize, usize)> = (0..self.queues.len())
            .filter(|queue| topic.leaders.get(&self.queues[*queue].partition) == Some(&leader))
            .map(|queue| (queue, depth(&self.queues[queue])))
            .collect();
        let mut requests = Vec::new();
        for place in 0..self.plan.window {
            let flying = self.send(leader, &topic, &to_leader, place).await;
            match flying {
                Some(flying) if flying.is_empty() => break,
                Some(flying) => requests.push(flying),
                None => break,
            }
        }
        if self.plan.acks == 0 {
            self.queues.iter_mut().for_each(|queue| queue.waiting.retain(|batch| !batch.was_sent));
            return Some(());
        }
        let mut answers: Vec<Vec<Option<i16>>> =
            self.queues.iter().map(|queue| vec![None; queue.waiting.len()]).collect();
        let began = self.client.now();
        for flying in requests {
            let patience = Duration::from_millis(TIMEOUT_MS.unsigned_abs().into());
            let version = self.version();
            let Some(response) = self.client.receive::<ProduceResponse>(leader, version, patience).await
            else {
                break;
            };
            self.note_response(&topic, &response, &flying, &mut answers);
            let timed_out = Some(ErrorCode::RequestTimedOut.code());
            if answers.iter().flatten().any(|code| *code == timed_out) && self.client.stage.was_calm(began) {
                let what = format!("{} gets no acknowledgement in time", self.client.name);
                self.client.stage.oracle.broke("progress", what);
            }
        }
        self.settle(&answers);
        Some(())
    }

    /// Get a producer id.
    async fn identify(&mut self) -> Option<()> {
        let broker = self.client.any_broker();
        let response = self.client.call(broker, 4, &InitProducerIdRequest::default()).await?;
        if response.error_code != 0 {
            return None;
        }
        self.identity = (ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch));
        Some(())
    }

    /// What was meant for a topic that is gone is given up: it may be there or not.
    fn note_topic(&mut self, topic: &Topic) {
        for queue in self.queues.iter_mut().filter(|queue| queue.topic_id != topic.id) {
            queue.topic_id = topic.id;
            queue.start_over();
        }
    }

    fn fill(&mut self) {
        for queue in 0..self.queues.len() {
            while self.queues[queue].waiting.len() < self.plan.window && self.client.rng.u8(..) < 180 {
                self.batches += 1;
                let id = BatchId { writer: self.number, number: self.batches };
                let bytes = self.new_batch(queue);
                self.queues[queue].waiting.push_back(Batch { id, bytes, was_sent: false });
            }
        }
    }

    fn new_batch(&mut self, queue: usize) -> Bytes {
        let rng = &mut self.client.rng;
        let bytes_max =
            if rng.u8(..) < self.plan.large { self.plan.bytes_max } else { self.plan.bytes_max.min(2_000) };
        let size = rng.usize(1..=bytes_max);
        let records = rng.usize(1..=40.min(size));
        let now_ms = self.client.effects.clock().unix_ms();
        let mut builder = RecordBatchBuilder::new(Offset(0));
        let queue = &mut self.queues[queue];
        if self.plan.idempotent {
            builder = builder.producer(self.identity.0, self.identity.1, Sequence(queue.sequence));
        }
        for record in 0..records {
            let name = format!("{} {} {record}", self.number, self.batches);
            let mut value = name.clone().into_bytes();
            value.resize(value.len().max(size / records), rng.u8(b'a'..=b'z'));
            builder = builder.record(now_ms, Some(name.as_bytes()), Some(&value));
        }
        queue.sequence += i32::try_from(records).expect("few");
        packed(self.plan.codec, builder.build())
    }

    /// Send the batches at one place of the queues, as far as those go; yield which.
    async fn send(
        &mut self,
        leader: SocketAddr,
        topic: &Topic,
        queues: &[(usize, usize)],
        place: usize,
    ) -> Option<Vec<Flying>> {
        let asked = |queue: usize| self.client.stage.oracle.asking(topic.key(self.queues[queue].partition));
        let due = queues.iter().filter(|(_, depth)| place < *depth);
        let flying: Vec<Flying> =
            due.map(|(queue, _)| Flying { queue: *queue, place, asked: asked(*queue) }).collect();
        if flying.is_empty() {
            return Some(flying);
        }
        let (version, acks) = (self.version(), self.plan.acks);
        let parts: Vec<(i32, Bytes)> = flying
            .iter()
            .map(|it| {
                let queue = &mut self.queues[it.queue];
                let batch = &mut queue.waiting[place];
                batch.was_sent = true;
                self.client.stage.oracle.batches.sending(batch.id, self.plan.idempotent, &batch.bytes);
                (queue.partition, batch.bytes.clone())
            })
            .collect();
        self.client.stage.oracle.tell(|| {
            let parts: Vec<String> = flying.iter().map(|it| self.name_of(it)).collect();
            format!("{} produces {} to {}", self.client.name, parts.join(", "), self.plan.topic)
        });
        let data: Vec<PartitionProduceData<'_>> = parts
            .iter()
            .map(|(index, batch)| PartitionProduceData { index: *index, records: Some(batch) })
            .collect();
        let by_id = version >= VERSION_TOPIC_IDS;
        let topics = [TopicProduceData {
            name: if by_id { "" } else { self.plan.topic },
            topic_id: if by_id { topic.id } else { Uuid::ZERO },
            partition_data: data[..].into(),
        }];
        let topic_data = topics[..].into();
        let request = ProduceRequest { transactional_id: None, acks, timeout_ms: TIMEOUT_MS, topic_data };
        self.client.send(leader, version, &request, acks != 0).await?;
        Some(flying)
    }

    fn name_of(&self, flying: &Flying) -> String {
        let queue = &self.queues[flying.queue];
        format!("batch {} ({})", queue.waiting[flying.place].id.number, queue.partition)
    }

    /// Topics that are deleted and made again are told apart by their ids.
    fn version(&self) -> i16 {
        if self.plan.topic == RECREATED { VERSION_TOPIC_IDS } else { VERSION_NAMES }
    }

    /// Note what was answered to each batch of a request.
    fn note_response(
        &self,
        topic: &Topic,
        response: &ProduceResponse,
        flying: &[Flying],
        answers: &mut [Vec<Option<i16>>],
    ) {
        let parts: Vec<&PartitionProduceResponse> =
            response.responses.iter().flat_map(|topic| &topic.partition_responses).collect();
        let stage = &self.client.stage;
        if parts.len() != flying.len() {
            stage.oracle.broke("replies", format!("{} partitions for {}", parts.len(), flying.len()));
        }
        for it in flying {
            let queue = &self.queues[it.queue];
            let Some(part) = parts.iter().find(|part| part.index == queue.partition) else { continue };
            answers[it.queue][it.place] = Some(part.error_code);
            stage.oracle.tell(|| {
                let name = name_of(part.error_code);
                format!("{} is told {name} at {} of {}", self.client.name, part.base_offset, self.name_of(it))
            });
            // What only the leader has may go with it.
            let is_kept = self.plan.acks == -1 || stage.has_one_replica(self.plan.topic, queue.partition);
            if part.error_code == 0 && is_kept {
                let (key, batch) = (topic.key(queue.partition), &queue.waiting[it.place]);
                stage.oracle.acknowledged(key, it.asked, part.base_offset, &batch.bytes);
            }
        }
    }

    /// Take what was acknowledged out of the queues; what is left is sent again.
    fn settle(&mut self, answers: &[Vec<Option<i16>>]) {
        let mut starts_over = false;
        let mut looks_again = false;
        for (queue, answers) in self.queues.iter_mut().zip(answers) {
            let mut all_before = true;
            for code in answers.iter().flatten().filter(|code| **code != 0) {
                looks_again = true;
                let is_known = is_retriable(*code);
                // A batch may come before one that was refused for a while.
                let is_early = *code == ErrorCode::OutOfOrderSequenceNumber.code()
                    && !std::mem::replace(&mut all_before, false);
                all_before = false;
                if !is_known && !is_early {
                    starts_over = true;
                }
            }
            let mut answers = answers.iter();
            queue.waiting.retain(|_| answers.next() != Some(&Some(0)));
        }
        if looks_again {
            self.client.forget_topic(self.plan.topic);
        }
        if starts_over {
            self.start_over();
        }
    }

    /// The broker has refused what a producer may expect it to take.
    fn start_over(&mut self) {
        let lost = self.queues.iter().any(|queue| {
            let key = PartitionKey { topic_id: queue.topic_id, partition: queue.partition };
            self.client.stage.oracle.has_lost(key)
        });
        if !lost {
            let what =
                format!("{} is refused for good what it sends to {}", self.client.name, self.plan.topic);
            self.client.stage.oracle.broke("producers", what);
        }
        self.identity = (ProducerId::NONE, ProducerEpoch::NONE);
        self.queues.iter_mut().for_each(Queue::start_over);
    }
}

/// The same batch with its records packed by a codec.
fn packed(codec: Compression, batch: Bytes) -> Bytes {
    let (header, plain) = batch.split_at(RecordBatch::HEADER_SIZE);
    let records = match codec {
        Compression::None => return batch,
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(plain).expect(IN_MEMORY);
            encoder.finish().expect(IN_MEMORY)
        }
        Compression::Snappy => snap::raw::Encoder::new().compress_vec(plain).expect(IN_MEMORY),
        Compression::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(plain).expect(IN_MEMORY);
            encoder.finish().expect(IN_MEMORY)
        }
        Compression::Zstd => zstd::encode_all(plain, 1).expect(IN_MEMORY),
    };
    let mut packed = [header, &records].concat();
    packed[21..23].copy_from_slice(&codec.bits().to_be_bytes());
    let length = i32::try_from(packed.len() - RecordBatch::LOG_OVERHEAD).expect("small");
    packed[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&packed[RecordBatch::CRC_START..]);
    packed[17..21].copy_from_slice(&crc.to_be_bytes());
    packed.into()
}

const IN_MEMORY: &str = "writing to memory cannot fail";
/// How long a producer may need for its last batches once faults are over. It does not wait for others, as members of groups do.
const LAST_NS_MAX: u64 = 120_000_000_000;
/// How long the broker may take for an acknowledgement.
const TIMEOUT_MS: i32 = 4_000;
/// The first version that names topics by their ids, and the last that does not.
const VERSION_TOPIC_IDS: i16 = 13;
const VERSION_NAMES: i16 = 12;
