//! `millrace topic resend`.

use std::ops::ControlFlow;

use anyhow::Context;
use clap::Args;
use client::brokers::Brokers;
use client::consumer::{Consumer, Cursor};
use client::producer::{OwnedRecord, Producer};
use serde_json::json;

use crate::cli::remote::scheduled::place;
use crate::cli::remote::{Table, require_topic};

#[derive(Debug, Args)]
pub(super) struct ResendArgs {
    /// The topic that has the record
    topic: String,
    /// The record to copy
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = place)]
    record: (i32, i64),
    /// Write to this topic [default: the same topic]
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Write to this partition [default: the record's partition in the same topic, otherwise by key]
    #[arg(long, short)]
    partition: Option<i32>,
}

impl ResendArgs {
    pub(super) fn run(&self, brokers: &mut Brokers<'_>) -> anyhow::Result<Table> {
        let (topic, target) = (&self.topic, self.to.as_ref().unwrap_or(&self.topic));
        require_topic(brokers, topic)?;
        require_topic(brokers, target)?;
        let (partition, offset) = self.record;
        let record = self
            .read(brokers)?
            .with_context(|| format!("{topic}-{partition} has no committed record at offset {offset}"))?;
        let chosen = self.partition.or((target == topic).then_some(partition));
        let (partition, offset) = Producer::new(brokers, target, chosen)?.send_one(brokers, &record)?;
        Ok(Table::list(
            &["topic", "partition", "offset"],
            [vec![json!(target), json!(partition), json!(offset)]],
        ))
    }

    fn read(&self, brokers: &mut Brokers<'_>) -> client::Result<Option<OwnedRecord>> {
        let (partition, offset) = self.record;
        let consumer = Consumer::new(&self.topic, storage::unpacked_records);
        let mut cursor = Cursor::new(partition, offset, false);
        // A client over its quota gets empty responses.
        while cursor.next == offset && !cursor.is_done() {
            let flow = consumer.read(brokers, &mut cursor, |record| {
                ControlFlow::Break((record.offset.0 == offset).then(|| record.into()))
            })?;
            if let ControlFlow::Break(found) = flow {
                return Ok(found);
            }
        }
        Ok(None)
    }
}
