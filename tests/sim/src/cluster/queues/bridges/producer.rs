//! A Kafka producer of records with delay, TTL and priority headers. A transactional one aborts one batch in three.
//! It cancels some records of the schedule topic.

use model::{Offset, Producer, RecordBatchBuilder, Sequence};
use net::protocol::ErrorCode;
use net::protocol::end_txn::EndTxnRequest;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use runtime::{Clock, Effects};

use super::layout::partitions_of;
use super::traffic::{self, Fate, Message};
use super::{BURST_MAX, REST_MS, SCHEDULE, Source};
use crate::cluster::clients::{Client, ENDS_LIFE, Target, name_of};
use crate::cluster::queues::rest;

/// The config resource for the scheduled records of a partition, and the operation that cancels one.
const SCHEDULED_RESOURCE: i8 = 101;
const DELETE: i8 = 1;

struct Writer {
    key: u32,
    topic: &'static str,
    partition: i32,
    transactional_id: Option<&'static str>,
    producer: Producer,
    sequence: i32,
}

/// Write to one partition until the faults are over or the producer is fenced.
pub(super) async fn produce(client: &mut Client, topic: &'static str, transactional: bool) -> Option<()> {
    let losses = traffic::losses(client);
    let Err(code) = write_bursts(client, topic, transactional.then_some(topic)).await else {
        return Some(());
    };
    let is_gap = code == ErrorCode::OutOfOrderSequenceNumber.code() && traffic::losses(client) > losses;
    if !(is_gap || (transactional && ENDS_LIFE.map(ErrorCode::code).contains(&code))) {
        client.stage.oracle.broke("replies", format!("{} is refused with {}", client.name, name_of(code)));
    }
    None
}

/// Write one record without delay or TTL, and return its partition.
pub(super) async fn produce_one(client: &mut Client, topic: &'static str) -> Option<i32> {
    let mut writer = Writer::new(client, topic, None).await.ok()?;
    let (_, numbers) = writer.write(client, 1, |it| (it.delay_ms, it.ttl_ms) = (0, None)).await.ok()?;
    traffic::confirm(client, numbers[0]);
    Some(writer.partition)
}

async fn write_bursts(
    client: &mut Client,
    topic: &'static str,
    transactional_id: Option<&'static str>,
) -> Result<(), i16> {
    let mut writer = Writer::new(client, topic, transactional_id).await?;
    loop {
        let count = client.rng.u16(1..=2 * BURST_MAX);
        let (base_offset, numbers) = writer.write(client, count, |_| ()).await?;
        if writer.end_transaction(client, &numbers).await? {
            numbers.iter().for_each(|number| traffic::confirm(client, *number));
            if topic == SCHEDULE && client.rng.bool() {
                writer.cancel(client, base_offset, numbers[0]).await;
            }
        }
        rest(client, REST_MS).await;
        if client.stage.is_healed() {
            return Ok(());
        }
    }
}

impl Writer {
    async fn new(
        client: &mut Client,
        topic: &'static str,
        transactional_id: Option<&'static str>,
    ) -> Result<Self, i16> {
        let (partition, key) = (client.rng.i32(0..partitions_of(topic)), traffic::new_key(client));
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
        let target = transactional_id.map_or(Target::Leader(topic, partition), Target::Transaction);
        let response = client.insist(target, 5, &request, |it| it.error_code).await?;
        let producer = Producer::new(response.producer_id, response.producer_epoch);
        Ok(Self { key, topic, partition, transactional_id, producer, sequence: 0 })
    }

    /// Returns the base offset of the batch, and the numbers of its messages.
    async fn write(
        &mut self,
        client: &mut Client,
        count: u16,
        adapt: fn(&mut Message),
    ) -> Result<(i64, Vec<usize>), i16> {
        let Self { key, topic, partition, transactional_id, producer, sequence } = *self;
        let transactional = transactional_id.is_some();
        let (batch, fate) = if transactional {
            (producer.batch(), Fate::Withheld)
        } else {
            (RecordBatchBuilder::new(Offset(0)), Fate::Unknown)
        };
        let (mut batch, mut numbers) =
            (batch.producer(producer.id, producer.epoch, Sequence(sequence)), Vec::new());
        for _ in 0..count {
            let message = traffic::draw(client, Source::Kafka { topic, transactional }, key, |it| {
                it.fate = fate;
                adapt(it);
            });
            let (headers, key, now_ms) =
                (message.headers(), message.routing_key(), client.effects.clock().unix_ms());
            let headers: Vec<_> =
                headers.iter().map(|(name, value)| (*name, Some(value.as_bytes()))).collect();
            batch = batch.record_with_headers(now_ms, Some(key.as_bytes()), Some(&message.body()), &headers);
            numbers.push(message.number);
        }
        self.sequence += batch.count();
        let batch = batch.build();
        let data = [PartitionProduceData { index: partition, records: Some(&batch) }];
        let topics =
            [TopicProduceData { name: topic, partition_data: data[..].into(), ..Default::default() }];
        let request =
            ProduceRequest { transactional_id, acks: -1, timeout_ms: 2_000, topic_data: topics[..].into() };
        let leader = Target::Leader(topic, partition);
        let response = client
            .insist(leader, 12, &request, |it| it.responses[0].partition_responses[0].error_code)
            .await?;
        Ok((response.responses[0].partition_responses[0].base_offset, numbers))
    }

    /// Try once to cancel a scheduled record. The response says whether it was still waiting.
    async fn cancel(&self, client: &mut Client, offset: i64, number: usize) -> Option<()> {
        let (partition, offset) = (format!("{}:{}", self.topic, self.partition), offset.to_string());
        let configs = [AlterableConfig { name: &offset, config_operation: DELETE, value: None }];
        let resources = [AlterConfigsResource {
            resource_type: SCHEDULED_RESOURCE,
            resource_name: &partition,
            configs: configs[..].into(),
        }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        traffic::update(client, number, |it| it.fate = Fate::Unknown);
        let broker = client.any_broker();
        let response =
            client.call(broker, 1, &request).await?.responses.pop().filter(|it| it.error_code == 0)?;
        client
            .stage
            .oracle
            .tell(|| format!("{} cancels {number}: {:?}", client.name, response.error_message));
        match response.error_message.as_deref() {
            Some("0") => traffic::confirm(client, number),
            Some("1") => traffic::update(client, number, |it| it.fate = Fate::Withheld),
            other => panic!("cancelling one record returns {other:?}"),
        }
        Some(())
    }

    /// Whether the records are committed.
    async fn end_transaction(&mut self, client: &mut Client, numbers: &[usize]) -> Result<bool, i16> {
        let Some(transactional_id) = self.transactional_id else { return Ok(true) };
        rest(client, REST_MS / 10).await;
        let committed = client.rng.u8(0..3) > 0;
        if committed {
            numbers.iter().for_each(|number| traffic::update(client, *number, |it| it.fate = Fate::Unknown));
        }
        let (producer_id, producer_epoch) = (self.producer.id.0, self.producer.epoch.0);
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let response =
            client.insist(Target::Transaction(transactional_id), 5, &request, |it| it.error_code).await?;
        (self.producer, self.sequence) = (Producer::new(response.producer_id, response.producer_epoch), 0);
        Ok(committed)
    }
}
