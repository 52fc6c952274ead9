//! Requests that all look the same: a fixed number of batches of a fixed number of records, the partitions in turn.

use std::collections::VecDeque;

use anyhow::{Context, Result, ensure};

use crate::acked::AckedBatch;
use crate::batch::{ProducerIdentity, Stamp};
use crate::clock::Nanos;
use crate::meter::Totals;
use crate::pacer::Pacer;
use crate::produce_request::{PartitionAck, ProduceEncoder, ProduceShape, parse_produce_response};
use crate::producer::{Ledger, Load};
use crate::record::StreamKey;

/// Settings of one connection's load.
#[derive(Debug)]
pub(crate) struct UniformSpec {
    /// The connection's number in the run.
    pub(crate) number: u32,
    /// Random number of the run.
    pub(crate) run: u64,
    /// What it writes to, in turn.
    pub(crate) partitions: Vec<u32>,
    /// What its requests look like.
    pub(crate) shape: ProduceShape,
    /// Requests sent and not answered.
    pub(crate) in_flight_max: usize,
    /// Identity of an idempotent producer.
    pub(crate) identity: ProducerIdentity,
}

/// The load and what is under way of it.
#[derive(Debug)]
pub(crate) struct UniformLoad {
    encoder: ProduceEncoder,
    spec: UniformSpec,
    next_sequences: Vec<u64>,
    cursor: usize,
    correlation: i32,
    outstanding: VecDeque<InFlight>,
    stamps: Vec<Stamp>,
}

/// A request that has not been answered.
#[derive(Debug)]
struct InFlight {
    correlation: i32,
    intended: Nanos,
    /// Stream and first sequence of each batch.
    batches: Vec<(StreamKey, u64)>,
}

impl UniformLoad {
    /// Nothing is built yet.
    pub(crate) fn new(spec: UniformSpec) -> Self {
        let seed = spec.run ^ u64::from(spec.number);
        Self {
            encoder: ProduceEncoder::new(&spec.shape, spec.in_flight_max, seed),
            next_sequences: vec![0; spec.partitions.len()],
            cursor: 0,
            correlation: 0,
            outstanding: VecDeque::new(),
            stamps: Vec::new(),
            spec,
        }
    }

    /// Choose the partitions of the next request and number their records.
    fn stamp_batches(&mut self, intended: Nanos) -> Vec<(StreamKey, u64)> {
        self.stamps.clear();
        let mut batches = Vec::with_capacity(self.spec.shape.batches);
        for _ in 0..self.spec.shape.batches {
            let partition = self.spec.partitions[self.cursor];
            let stream = StreamKey { run: self.spec.run, producer: self.spec.number, partition };
            let first_sequence = self.next_sequences[self.cursor];
            self.next_sequences[self.cursor] += self.encoder.records_per_batch();
            self.cursor = (self.cursor + 1) % self.spec.partitions.len();
            let identity = self.spec.identity;
            self.stamps.push(Stamp { stream, first_sequence, sent_ns: intended, identity });
            batches.push((stream, first_sequence));
        }
        batches
    }
}

impl Load for UniformLoad {
    fn records_per_unit(&self) -> u64 {
        self.encoder.records_per_batch() * u64::try_from(self.spec.shape.batches).unwrap_or(1)
    }

    fn has_window(&self) -> bool {
        self.outstanding.len() < self.spec.in_flight_max
    }

    fn outstanding_records(&self) -> u64 {
        let batches: usize = self.outstanding.iter().map(|request| request.batches.len()).sum();
        u64::try_from(batches).unwrap_or(0) * self.encoder.records_per_batch()
    }

    fn next_flush(&self) -> Option<Nanos> {
        None
    }

    fn build(&mut self, now: Nanos, pacer: Option<&mut Pacer>, ledger: &mut Ledger) -> Result<()> {
        let Some(pacer) = pacer else { return Ok(()) };
        let records = self.records_per_unit();
        while self.has_window() && self.encoder.has_room() && ledger.budget >= records {
            let Some(intended) = pacer.take(now) else { return Ok(()) };
            ledger.budget -= records;
            let batches = self.stamp_batches(intended);
            self.correlation = self.correlation.wrapping_add(1);
            self.encoder.push(self.correlation, &self.stamps)?;
            self.outstanding.push_back(InFlight { correlation: self.correlation, intended, batches });
            ledger.meter.sent(intended, now, records);
        }
        Ok(())
    }

    fn pending(&self) -> &[u8] {
        self.encoder.pending()
    }

    fn written(&mut self, now: Nanos, ledger: &mut Ledger) {
        self.encoder.clear();
        if self.spec.shape.acks != 0 {
            return;
        }
        // There is no answer: a request is done when the kernel has it.
        for request in self.outstanding.drain(..) {
            let batches = u64::try_from(request.batches.len()).unwrap_or(0);
            let records = batches * self.encoder.records_per_batch();
            ledger.meter.acknowledged(request.intended, now, totals(records, &self.spec.shape));
        }
    }

    fn settle(&mut self, frame: &[u8], now: Nanos, ledger: &mut Ledger) -> Result<()> {
        let request = self.outstanding.pop_front().context("received a response without a request")?;
        let records_per_batch = self.encoder.records_per_batch();
        let mut good_records = 0;
        let mut answered = 0;
        let mut acked = Ok(());
        let correlation = parse_produce_response(frame, |ack: PartitionAck| {
            answered += 1;
            if ack.error != 0 {
                ledger.meter.failed(ack.error, records_per_batch);
                return;
            }
            good_records += records_per_batch;
            if let Some(writer) = &mut ledger.acked
                && let Some(&(stream, first_sequence)) =
                    request.batches.iter().find(|(stream, _)| stream.partition == ack.partition)
            {
                let last_sequence = first_sequence + records_per_batch - 1;
                let batch =
                    AckedBatch { stream, base_offset: ack.base_offset, first_sequence, last_sequence };
                if let Err(error) = writer.push(&batch) {
                    acked = Err(error);
                }
            }
        })?;
        acked?;
        ensure!(correlation == request.correlation, "response out of order: correlation id {correlation}");
        let asked = request.batches.len();
        ensure!(answered == asked, "the response has {answered} partitions, but the request had {asked}");
        if good_records > 0 {
            ledger.meter.acknowledged(request.intended, now, totals(good_records, &self.spec.shape));
        }
        Ok(())
    }

    fn give_up(&mut self, now: Nanos, ledger: &mut Ledger) {
        let per_unit = self.records_per_unit();
        for request in &self.outstanding {
            ledger.meter.overdue(request.intended, now, per_unit);
        }
    }
}

fn totals(records: u64, shape: &ProduceShape) -> Totals {
    let value_len = u64::try_from(shape.batch.value_len).unwrap_or(u64::MAX);
    Totals { requests: 1, records, bytes: records * value_len }
}
