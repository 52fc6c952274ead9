//! A Kafka producer of records with delay, TTL and priority headers. A transactional one aborts one batch in three.

use model::{Offset, Producer, RecordBatchBuilder, Sequence};
use net::protocol::ErrorCode;
use net::protocol::end_txn::EndTxnRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use runtime::{Clock, Effects};

use super::layout::partitions_of;
use super::traffic::{self, Fate};
use super::{BURST_MAX, REST_MS, Source};
use crate::cluster::clients::{Client, ENDS_LIFE, Target, name_of};
use crate::cluster::queues::rest;

struct Writer {
    topic: &'static str,
    partition: i32,
    transactional_id: Option<&'static str>,
    producer: Producer,
    sequence: i32,
}

/// Write to one partition until the faults are over or the producer is fenced.
pub(super) async fn produce(client: &mut Client, topic: &'static str, transactional: bool) -> Option<()> {
    let Err(code) = write_bursts(client, topic, transactional.then_some(topic)).await else {
        return Some(());
    };
    if !(transactional && ENDS_LIFE.map(ErrorCode::code).contains(&code)) {
        client.stage.oracle.broke("replies", format!("{} is refused with {}", client.name, name_of(code)));
    }
    None
}

async fn write_bursts(
    client: &mut Client,
    topic: &'static str,
    transactional_id: Option<&'static str>,
) -> Result<(), i16> {
    let (partition, key) = (client.rng.i32(0..partitions_of(topic)), traffic::new_key(client));
    let request =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
    let target = transactional_id.map_or(Target::Leader(topic, partition), Target::Transaction);
    let response = client.insist(target, 5, &request, |it| it.error_code).await?;
    let producer = Producer::new(response.producer_id, response.producer_epoch);
    let mut writer = Writer { topic, partition, transactional_id, producer, sequence: 0 };
    loop {
        let numbers = writer.write(client, key).await?;
        if writer.end_transaction(client, &numbers).await? {
            numbers.into_iter().for_each(|number| traffic::confirm(client, number));
        }
        rest(client, REST_MS).await;
        if client.stage.is_healed() {
            return Ok(());
        }
    }
}

impl Writer {
    async fn write(&mut self, client: &mut Client, key: u32) -> Result<Vec<usize>, i16> {
        let Self { topic, partition, transactional_id, producer, sequence } = *self;
        let transactional = transactional_id.is_some();
        let (batch, fate) = if transactional {
            (producer.batch(), Fate::Withheld)
        } else {
            (RecordBatchBuilder::new(Offset(0)), Fate::Unknown)
        };
        let (mut batch, mut numbers) =
            (batch.producer(producer.id, producer.epoch, Sequence(sequence)), Vec::new());
        for _ in 0..client.rng.u16(1..=2 * BURST_MAX) {
            let message =
                traffic::draw(client, Source::Kafka { topic, transactional }, key, |it| it.fate = fate);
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
        client.insist(leader, 12, &request, |it| it.responses[0].partition_responses[0].error_code).await?;
        Ok(numbers)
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
