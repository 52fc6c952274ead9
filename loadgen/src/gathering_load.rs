//! Records that go one by one to partitions and are gathered into batches on the way, as Kafka's producer does.

use std::collections::VecDeque;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};

use crate::acked::AckedBatch;
use crate::batch::{BatchTemplate, DueRecord, Keys, ProducerIdentity, Stamp};
use crate::clock::Nanos;
use crate::gatherer::{GatherLimits, Gathered, Gatherer};
use crate::meter::Totals;
use crate::pacer::Pacer;
use crate::partitioner::Partitioner;
use crate::produce_request::{PartitionBatch, ProduceEncoder, ProduceShape, parse_produce_response};
use crate::producer::{Ledger, Load};
use crate::record::StreamKey;

/// Settings of one connection's load.
#[derive(Debug)]
pub(crate) struct GatheringSpec {
    /// The connection's number in the run.
    pub(crate) number: u32,
    /// Random number of the run.
    pub(crate) run: u64,
    /// What it writes to: the partitions of one leader.
    pub(crate) partitions: Vec<u32>,
    /// Partitions of the topic.
    pub(crate) partition_count: usize,
    /// Added to a partition's index in its records, to tell topics apart.
    pub(crate) stream_base: u32,
    /// What its requests look like; batches and records per batch are upper bounds.
    pub(crate) shape: ProduceShape,
    /// A full batch; many connections share it.
    pub(crate) template: Rc<BatchTemplate>,
    /// When batches and requests go.
    pub(crate) limits: GatherLimits,
    /// Keys do not decide about partitions.
    pub(crate) ignore_keys: bool,
    /// Requests sent and not answered.
    pub(crate) in_flight_max: usize,
    /// Identity of an idempotent producer.
    pub(crate) identity: ProducerIdentity,
    /// Latencies count from the moment that a record was handed over, not from when it was due.
    pub(crate) from_hand_over: bool,
}

/// The load and what is under way of it.
#[derive(Debug)]
pub(crate) struct GatheringLoad {
    spec: GatheringSpec,
    partitioner: Partitioner,
    gatherer: Gatherer,
    encoder: ProduceEncoder,
    next_sequences: Vec<u64>,
    correlation: i32,
    outstanding: VecDeque<InFlight>,
    records_in_flight: u64,
}

/// A request that has not been answered.
#[derive(Debug)]
struct InFlight {
    correlation: i32,
    /// Each with its first sequence.
    batches: Vec<(u64, Gathered)>,
}

impl GatheringLoad {
    /// Nothing is gathered yet.
    pub(crate) fn new(spec: GatheringSpec) -> Result<Self> {
        let seed = spec.run ^ u64::from(spec.number);
        let (keys, partitions): (Keys, _) = (spec.shape.batch.keys, spec.partitions.as_slice());
        Ok(Self {
            partitioner: Partitioner::new(keys, spec.ignore_keys, partitions, spec.partition_count, seed)?,
            gatherer: Gatherer::new(partitions.len(), spec.limits),
            encoder: ProduceEncoder::gathering(&spec.shape, Rc::clone(&spec.template)),
            next_sequences: vec![0; partitions.len()],
            correlation: 0,
            outstanding: VecDeque::new(),
            records_in_flight: 0,
            spec,
        })
    }

    /// Hand over what is due. Bounded, so that one connection that is behind does not hold up the others.
    fn take_due(&mut self, now: Nanos, pacer: &mut Pacer, ledger: &mut Ledger) -> Result<()> {
        for _ in 0..TAKE_MAX {
            if ledger.budget == 0 || !self.gatherer.has_room() {
                break;
            }
            let Some(intended) = pacer.take(now) else { break };
            ledger.budget -= 1;
            ledger.meter.sent(intended, now, 1);
            let gatherer = &self.gatherer;
            let open = |place| gatherer.has_open_batch(place);
            let (key, place) = self.partitioner.next(gatherer.batch_records(), open)?;
            let since = if self.spec.from_hand_over { now } else { intended };
            self.gatherer.push(place, DueRecord { since, key }, now);
        }
        Ok(())
    }

    /// Build one request of what was gathered.
    fn push_request(&mut self) -> Result<()> {
        self.correlation = self.correlation.wrapping_add(1);
        let mut batches = Vec::new();
        for batch in self.gatherer.take() {
            let first_sequence = self.next_sequences[batch.place];
            let records = u64::try_from(batch.records.len())?;
            self.next_sequences[batch.place] += records;
            self.records_in_flight += records;
            batches.push((first_sequence, batch));
        }
        let spec = &self.spec;
        let parts = batches.iter().map(|(first_sequence, batch)| PartitionBatch {
            partition: spec.partitions[batch.place],
            stamp: Stamp {
                stream: spec.stream(batch.place),
                first_sequence: *first_sequence,
                sent_ns: batch.records[0].since,
                identity: spec.identity,
            },
            records: &batch.records,
        });
        self.encoder.push_gathered(self.correlation, parts)?;
        self.outstanding.push_back(InFlight { correlation: self.correlation, batches });
        Ok(())
    }

    fn pop_request(&mut self) -> Option<InFlight> {
        let request = self.outstanding.pop_front()?;
        self.records_in_flight -= request.batches.iter().map(|(_, batch)| count(batch)).sum::<u64>();
        Some(request)
    }

    fn acknowledge(&self, batch: &Gathered, now: Nanos, ledger: &mut Ledger) {
        let value_len = u64::try_from(self.spec.shape.batch.value_len).unwrap_or(u64::MAX);
        for record in &batch.records {
            ledger.meter.acknowledged_after(record.since, now, 1);
        }
        let records = count(batch);
        ledger.meter.answered(now, Totals { requests: 0, records, bytes: records * value_len });
    }
}

impl GatheringSpec {
    fn stream(&self, place: usize) -> StreamKey {
        StreamKey {
            run: self.run,
            producer: self.number,
            partition: self.stream_base + self.partitions[place],
        }
    }
}

impl Load for GatheringLoad {
    fn records_per_unit(&self) -> u64 {
        1
    }

    fn has_window(&self) -> bool {
        self.gatherer.has_room()
    }

    fn outstanding_records(&self) -> u64 {
        self.records_in_flight + u64::try_from(self.gatherer.len()).unwrap_or(u64::MAX)
    }

    fn next_flush(&self) -> Option<Nanos> {
        self.gatherer.next_flush().filter(|_| self.outstanding.len() < self.spec.in_flight_max)
    }

    fn build(&mut self, now: Nanos, pacer: Option<&mut Pacer>, ledger: &mut Ledger) -> Result<()> {
        let ending = pacer.is_none();
        if let Some(pacer) = pacer {
            self.take_due(now, pacer, ledger)?;
        }
        while self.encoder.has_room() && self.next_flush().is_some_and(|due| ending || due <= now) {
            self.push_request()?;
        }
        Ok(())
    }

    fn pending(&self) -> &[u8] {
        self.encoder.pending()
    }

    fn written(&mut self, now: Nanos, ledger: &mut Ledger) {
        self.encoder.clear();
        // There is no answer: a request is done when the kernel has it.
        while self.spec.shape.acks == 0
            && let Some(request) = self.pop_request()
        {
            request.batches.iter().for_each(|(_, batch)| self.acknowledge(batch, now, ledger));
            ledger.meter.answered(now, Totals { requests: 1, ..Totals::default() });
        }
    }

    fn settle(&mut self, frame: &[u8], now: Nanos, ledger: &mut Ledger) -> Result<()> {
        let request = self.pop_request().context("received a response without a request")?;
        let mut acks = Vec::with_capacity(request.batches.len());
        let correlation = parse_produce_response(frame, |ack| acks.push(ack))?;
        ensure!(correlation == request.correlation, "response out of order: correlation id {correlation}");
        let (answered, asked) = (acks.len(), request.batches.len());
        ensure!(answered == asked, "the response has {answered} partitions, but the request had {asked}");
        let mut good = false;
        for (at, (first_sequence, batch)) in request.batches.iter().enumerate() {
            let partition = self.spec.partitions[batch.place];
            // Brokers answer in the order of the request, as a rule.
            let ack = Some(&acks[at]).filter(|ack| ack.partition == partition);
            let ack = ack.or_else(|| acks.iter().find(|ack| ack.partition == partition));
            let ack = ack.with_context(|| format!("partition {partition} is missing from the response"))?;
            if ack.error != 0 {
                ledger.meter.failed(ack.error, count(batch));
                continue;
            }
            good = true;
            self.acknowledge(batch, now, ledger);
            if let Some(writer) = &mut ledger.acked {
                writer.push(&AckedBatch {
                    stream: self.spec.stream(batch.place),
                    base_offset: ack.base_offset,
                    first_sequence: *first_sequence,
                    last_sequence: first_sequence + count(batch) - 1,
                })?;
            }
        }
        if good {
            ledger.meter.answered(now, Totals { requests: 1, ..Totals::default() });
        }
        Ok(())
    }

    fn give_up(&mut self, now: Nanos, ledger: &mut Ledger) {
        let mut overdue = |batch: &Gathered| {
            batch.records.iter().for_each(|record| ledger.meter.overdue(record.since, now, 1));
        };
        self.outstanding.iter().flat_map(|request| &request.batches).for_each(|(_, batch)| overdue(batch));
        while self.gatherer.len() > 0 {
            self.gatherer.take().iter().for_each(&mut overdue);
        }
    }
}

fn count(batch: &Gathered) -> u64 {
    u64::try_from(batch.records.len()).unwrap_or(u64::MAX)
}

/// Records handed over at a time.
const TAKE_MAX: usize = 2_048;
