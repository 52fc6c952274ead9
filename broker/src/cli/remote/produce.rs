//! `millrace topic produce` and `consume`: records as lines.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::Args;
use model::{
    EndMarker, Offset, Producer, Record, RecordBatch, RecordBatchBuilder, RecordIter, Sequence, TimestampType,
};
use net::protocol::fetch::PartitionData;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use serde_json::json;

use super::Table;
use super::brokers::{Brokers, Position, READ_COMMITTED, TIMEOUT_MS, Target, only, unix_ms};
use super::client::check;

#[derive(Debug, Args)]
pub(super) struct ProduceArgs {
    topic: String,
    /// To this partition; else by the key as Java's producer does, or to each in turn
    #[arg(long)]
    partition: Option<i32>,
    /// What stands before this in a line is the key
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<String>,
}

impl ProduceArgs {
    /// Send what has come so far, idempotently, until the input ends.
    pub(super) fn run(&self, brokers: &mut Brokers<'_>) -> anyhow::Result<Table> {
        let partitions = brokers.chosen(&self.topic, self.partition)?;
        let producer = brokers.ask(Target::Leader(&self.topic, partitions[0]), |client| {
            let told =
                client.call(4, &InitProducerIdRequest { transactional_id: None, ..Default::default() })?;
            check(told.error_code, None).map(|()| Producer::new(told.producer_id, told.producer_epoch))
        })?;
        let (mut input, mut line, mut lines) =
            (BufReader::with_capacity(64 << 10, io::stdin()), Vec::new(), 0);
        let (mut batches, mut sent) = (BTreeMap::new(), BTreeMap::<i32, i32>::new());
        while input.read_until(b'\n', &mut line).context("standard input")? > 0 {
            let text = line.strip_suffix(b"\n").unwrap_or(&line);
            let (key, value) = self
                .key_separator
                .as_deref()
                .and_then(|between| split_once(text, between.as_bytes()))
                .unzip();
            let lot =
                key.map_or(lines, |key| (murmur2::murmur2(key, murmur2::KAFKA_SEED) & 0x7fff_ffff) as usize);
            let partition = partitions[lot % partitions.len()];
            let count = sent.entry(partition).or_default();
            let batch = batches.remove(&partition).unwrap_or_else(|| {
                RecordBatchBuilder::new(Offset::ZERO).producer(producer.id, producer.epoch, Sequence(*count))
            });
            batches.insert(
                partition,
                batch.record(unix_ms(SystemTime::now()), key, Some(value.unwrap_or(text))),
            );
            (*count, lines) = (*count + 1, lines + 1);
            line.clear();
            if !input.buffer().contains(&b'\n') {
                std::mem::take(&mut batches)
                    .into_iter()
                    .try_for_each(|(partition, batch)| self.send(brokers, partition, &batch.build()))?;
            }
        }
        Ok(Table::list(
            &["partition", "records"],
            sent.iter().map(|(partition, count)| vec![json!(partition), json!(count)]),
        ))
    }

    fn send(&self, brokers: &mut Brokers<'_>, index: i32, batch: &[u8]) -> anyhow::Result<()> {
        let data = [PartitionProduceData { index, records: Some(batch) }];
        let topics =
            [TopicProduceData { name: &self.topic, partition_data: data[..].into(), ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: topics[..].into(),
        };
        brokers.ask(Target::Leader(&self.topic, index), |client| {
            let told = only(only(client.call(9, &request)?.responses)?.partition_responses)?;
            check(told.error_code, told.error_message.as_deref())
        })
    }
}

/// What stands before the first `between`, and behind it.
fn split_once<'a>(line: &'a [u8], between: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    (0..=line.len()).find_map(|at| Some((&line[..at], line[at..].strip_prefix(between)?)))
}

#[derive(Debug, Args)]
pub(super) struct ConsumeArgs {
    topic: String,
    /// Only this partition
    #[arg(long)]
    partition: Option<i32>,
    /// earliest, latest, an offset, an age (2h) or a time (2026-01-31T12:00:00Z)
    #[arg(long, default_value = "earliest")]
    from: Position,
    /// End behind so many
    #[arg(long, short = 'n')]
    count: Option<usize>,
    /// Wait for more at the end
    #[arg(long, short)]
    follow: bool,
}

impl ConsumeArgs {
    pub(super) fn run(&self, brokers: &mut Brokers<'_>, as_json: bool) -> anyhow::Result<()> {
        let (mut out, mut left, mut places) =
            (BufWriter::new(io::stdout().lock()), self.count.unwrap_or(usize::MAX), Vec::new());
        for partition in brokers.chosen(&self.topic, self.partition)? {
            places.push((partition, brokers.resolve(&self.topic, partition, self.from)?, i64::MAX));
        }
        while left > 0 && !places.is_empty() {
            let before = places.clone();
            for (partition, next, end) in &mut places {
                let data = brokers.fetch(&self.topic, *partition, *next, READ_COMMITTED, 1 << 20)?;
                *end = data.last_stable_offset.min(*end);
                for (batch, counts) in judged(&data) {
                    batch.verify_crc()?;
                    let plain = storage::unpacked_records(&batch)?;
                    for record in RecordIter::new(
                        &plain,
                        batch.record_count(),
                        batch.base_offset(),
                        batch.base_timestamp(),
                    ) {
                        let record = record?;
                        if counts && left > 0 && record.offset.0 >= *next {
                            left -= 1;
                            match as_json {
                                true => write!(out, "{}", to_json(*partition, &batch, &record))?,
                                false => out.write_all(record.value.unwrap_or_default())?,
                            }
                            writeln!(out)?;
                        }
                    }
                    *next = batch.next_offset().0;
                }
            }
            out.flush()?;
            places.retain(|(_, next, end)| self.follow || next < end);
            if places == before {
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Ok(())
    }
}

/// The batches of an answer, each with whether a `read_committed` consumer gets its records.
pub(super) fn judged(data: &PartitionData) -> impl Iterator<Item = (RecordBatch<'_>, bool)> {
    let mut aborted: BTreeSet<_> =
        data.aborted_transactions.iter().flatten().map(|it| (it.producer_id, it.first_offset)).collect();
    let parts = data.records.iter().flat_map(|records| records.parts()).filter_map(|part| match part {
        net::protocol::RecordsPart::Memory(bytes) => Some(bytes),
        _ => None,
    });
    parts.flat_map(|bytes| model::batches(bytes).map_while(Result::ok)).map(move |batch| {
        let producer = batch.producer_id().0;
        let begun = aborted.range((producer, i64::MIN)..=(producer, batch.last_offset().0)).next().copied();
        if let (Some(begun), Some(_)) = (begun, EndMarker::of(&batch)) {
            aborted.remove(&begun);
        }
        (batch, begun.is_none() && !batch.is_control())
    })
}

fn to_json(partition: i32, batch: &RecordBatch<'_>, record: &Record<'_>) -> serde_json::Value {
    let text = |bytes: Option<&[u8]>| json!(bytes.map(String::from_utf8_lossy));
    let timestamp = if batch.timestamp_type() == TimestampType::LogAppendTime {
        batch.max_timestamp()
    } else {
        record.timestamp
    };
    let headers: Vec<_> =
        record.headers.iter().map(|it| [text(Some(it.key.as_bytes())), text(it.value)]).collect();
    json!({"partition": partition, "offset": record.offset.0, "timestamp": timestamp, "key": text(record.key), "value": text(record.value), "headers": headers})
}
