//! A producer with transactions that reads, writes and counts in each, and does all that such producers do wrong: it dawdles beyond its
//! timeout, dies, shares its id with another, and has writes on their way when it aborts.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use model::{Producer, Sequence};
use net::protocol::ErrorCode;
use net::protocol::add_offsets_to_txn::AddOffsetsToTxnRequest;
use net::protocol::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use net::protocol::end_txn::EndTxnRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use net::protocol::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use runtime::{Clock, Effects};

use super::ledger::{self, LEDGER, LEDGER_PARTITIONS, SHARED_KEY};
use super::{Client, Target, name_of};
use crate::cluster::oracle::Promise;

/// How it behaves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TransactorPlan {
    pub(crate) id: &'static str,
    /// It speaks `transaction.version` 2.
    pub(crate) bumps: bool,
    pub(crate) timeout_ms: u16,
    pub(crate) pause_ms: u64,
}

/// What a producer may be told whose transaction has timed out, or that has a successor.
pub(crate) const ENDS_LIFE: [ErrorCode; 4] = [
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];
const NOBODY: Producer = Producer::new(-1, -1);

pub(crate) struct Transactor {
    client: Client,
    plan: TransactorPlan,
    producer: Producer,
    sequences: BTreeMap<i32, i32>,
    positions: BTreeMap<i32, i64>,
}

impl Transactor {
    pub(crate) const fn new(client: Client, plan: TransactorPlan) -> Self {
        Self { client, plan, producer: NOBODY, sequences: BTreeMap::new(), positions: BTreeMap::new() }
    }

    /// Live one life after the other until faults are over. The last transaction may be left open.
    pub(crate) async fn run(mut self) {
        while !self.client.stage.is_healed() {
            if let Err(code) = self.live().await {
                let (what, oracle) = (
                    format!("{} as {:?}: {}", self.client.name, self.producer, name_of(code)),
                    &self.client.stage.oracle,
                );
                oracle.tell(|| what.clone());
                if !ENDS_LIFE.map(ErrorCode::code).contains(&code) {
                    oracle.broke("transactions", what);
                }
                self.client.pause(500).await;
            }
        }
    }

    async fn live(&mut self) -> Result<(), i16> {
        let (id, former) = (self.plan.id, if self.client.rng.bool() { self.producer } else { NOBODY });
        let request = InitProducerIdRequest {
            transactional_id: Some(id),
            transaction_timeout_ms: self.plan.timeout_ms.into(),
            producer_id: former.id.0,
            producer_epoch: former.epoch.0,
            ..Default::default()
        };
        let told = self.client.insist(Target::Transaction(id), 5, &request, |it| it.error_code).await?;
        (self.producer, self.sequences) =
            (Producer::new(told.producer_id, told.producer_epoch), BTreeMap::new());
        self.client.stage.oracle.history.borrow_mut().initialised(id, self.producer);
        while !self.client.stage.is_healed() {
            let attempt = self.work().await?;
            match self.client.rng.u8(0..12) {
                0 => break,
                // No later life ends this transaction, so only its timeout can.
                2..7 if self.client.stage.is_healed() => break,
                1 => return self.abort_beside_write(attempt).await,
                fate => self.end(attempt, fate > 4).await?,
            }
            self.pause().await;
        }
        Ok(())
    }

    /// Do all of a transaction but its end; yield its number.
    async fn work(&mut self) -> Result<usize, i16> {
        let (partition, mut read) = (self.client.rng.i32(0..LEDGER_PARTITIONS), BTreeSet::new());
        let position = self.positions.entry(partition).or_default();
        if self.client.rng.bool()
            && let Some((piece, _)) = ledger::read(&mut self.client, partition, *position).await
        {
            *position = if self.client.rng.u8(0..8) == 0 {
                self.client.rng.i64(0..=*position)
            } else {
                piece.offsets.end
            };
            read.extend(piece.writes.into_values());
        }
        let count = ledger::count(&mut self.client, self.plan.id).await?;
        let attempt = self.client.stage.oracle.history.borrow_mut().begin(self.plan.id, count, read);
        for _ in 0..self.client.rng.u8(1..4) {
            let partition = self.client.rng.i32(0..LEDGER_PARTITIONS);
            self.add(partition).await?;
            self.write(attempt, partition).await?;
            self.pause().await;
        }
        self.count_to(count + 1).await?;
        self.pause().await;
        Ok(attempt)
    }

    async fn pause(&mut self) {
        let ms_max = match self.client.rng.u8(0..40) {
            0 => 1_000,
            1..20 => self.plan.pause_ms,
            _ => 0,
        };
        self.client.pause(ms_max).await;
    }

    async fn add(&mut self, partition: i32) -> Result<(), i16> {
        if self.plan.bumps {
            return Ok(());
        }
        let topics =
            [AddPartitionsToTxnTopic { name: LEDGER, partitions: std::slice::from_ref(&partition).into() }];
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.plan.id,
            v3_and_below_producer_id: self.producer.id.0,
            v3_and_below_producer_epoch: self.producer.epoch.0,
            v3_and_below_topics: topics[..].into(),
            ..Default::default()
        };
        let added = self.client.insist(Target::Transaction(self.plan.id), 3, &request, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        added.await.map(drop)
    }

    async fn write(&mut self, attempt: usize, partition: i32) -> Result<(), i16> {
        let (sequence, now_ms) =
            (self.sequences.entry(partition).or_default(), self.client.effects.clock().unix_ms());
        let (key, value) = (format!("{attempt}/{sequence}"), attempt.to_be_bytes());
        let batch =
            self.producer.batch().producer(self.producer.id, self.producer.epoch, Sequence(*sequence));
        let batch = batch
            .record(now_ms, Some(key.as_bytes()), Some(&value))
            .record(now_ms, Some(SHARED_KEY), Some(&value))
            .build();
        *sequence += 2;
        let data = [PartitionProduceData { index: partition, records: Some(&batch) }];
        let topics =
            [TopicProduceData { name: LEDGER, partition_data: data[..].into(), ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: Some(self.plan.id),
            acks: -1,
            timeout_ms: 2_000,
            topic_data: topics[..].into(),
        };
        let told = self
            .client
            .insist(Target::Leader(LEDGER, partition), 11 + i16::from(self.plan.bumps), &request, |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await?;
        let (offset, oracle) =
            (told.responses[0].partition_responses[0].base_offset, &self.client.stage.oracle);
        oracle.tell(|| {
            format!(
                "{}: attempt {attempt} of {:?} is at {offset} of {partition}",
                self.client.name, self.producer
            )
        });
        oracle.history.borrow_mut().attempts[attempt].written.insert((partition, offset));
        Ok(())
    }

    async fn count_to(&mut self, committed_offset: i64) -> Result<(), i16> {
        let (id, producer_id, producer_epoch) = (self.plan.id, self.producer.id.0, self.producer.epoch.0);
        if !self.plan.bumps {
            let request =
                AddOffsetsToTxnRequest { transactional_id: id, producer_id, producer_epoch, group_id: id };
            self.client.insist(Target::Transaction(id), 3, &request, |it| it.error_code).await?;
        }
        let partitions = [TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics = [TxnOffsetCommitRequestTopic {
            name: LEDGER,
            partitions: partitions[..].into(),
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: id,
            group_id: id,
            producer_id,
            producer_epoch,
            topics: topics[..].into(),
            ..Default::default()
        };
        self.client
            .insist(Target::Group(id), 4 + i16::from(self.plan.bumps), &request, |it| {
                it.topics[0].partitions[0].error_code
            })
            .await
            .map(drop)
    }

    async fn end(&mut self, attempt: usize, committed: bool) -> Result<(), i16> {
        let stage = std::rc::Rc::clone(&self.client.stage);
        stage.oracle.tell(|| format!("{}: ends attempt {attempt}, committed: {committed}", self.client.name));
        if committed {
            stage.oracle.history.borrow_mut().committing(attempt, self.producer);
        }
        let request = EndTxnRequest {
            transactional_id: self.plan.id,
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch.0,
            committed,
        };
        let told = self
            .client
            .insist(Target::Transaction(self.plan.id), 4 + i16::from(self.plan.bumps), &request, |it| {
                it.error_code
            })
            .await?;
        stage.oracle.history.borrow_mut().attempts[attempt].is_told_committed = committed;
        stage.oracle.promises.give(Promise::Commit);
        if self.plan.bumps {
            (self.producer, self.sequences) =
                (Producer::new(told.producer_id, told.producer_epoch), BTreeMap::new());
        }
        Ok(())
    }

    /// The write comes before the marker, or is refused: else it would hang (KIP-890).
    async fn abort_beside_write(&mut self, attempt: usize) -> Result<(), i16> {
        let partition = self.client.rng.i32(0..LEDGER_PARTITIONS);
        self.add(partition).await?;
        let client = Client::new(&self.client.stage, &self.client.name, self.client.rng.u64(..));
        let mut late =
            Self { client, sequences: self.sequences.clone(), positions: BTreeMap::new(), ..*self };
        let aborted = async {
            self.client.pause(3).await;
            self.end(attempt, false).await
        };
        let (written, aborted) = join(late.write(attempt, partition), aborted).await;
        aborted.and(written)
    }
}
