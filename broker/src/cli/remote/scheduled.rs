//! `millrace topic scheduled`. The broker names the waiting offsets, and their keys and due times are read from the topic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use anyhow::{Context, ensure};
use clap::Args;
use client::brokers::{Brokers, Position};
use client::consumer::{Consumer, Cursor};
use client::topics::scheduled::{self, OFFSETS_MAX, Page};
use queue_types::QueueHeaders;
use serde_json::json;

use super::consume::time_of;
use super::timing::settings_of;
use super::{Table, note, require_topic};
use crate::config::delivery::{DELIVER_TO, DeliverTo};

#[derive(Debug, Args)]
pub(super) struct ScheduledArgs {
    /// The topic that the records were written to
    topic: String,
    /// Only the records of this partition
    #[arg(long, short)]
    partition: Option<i32>,
    /// Only the records with this key
    #[arg(long, short, conflicts_with = "summary")]
    key: Option<String>,
    /// List at most this many records, in the order of their partitions and offsets
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100, group = "action")]
    count: usize,
    /// Show how many records each partition has
    #[arg(long, group = "action")]
    summary: bool,
    /// Cancel this record; can be repeated
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = place, group = "action", conflicts_with_all = ["partition", "key"])]
    cancel: Vec<(i32, i64)>,
    /// Cancel all waiting records, or those that --partition and --key select
    #[arg(long, group = "action")]
    cancel_all: bool,
}

/// What the topic says about a waiting record.
struct Details {
    due_unix_ms: i64,
    key: Option<Vec<u8>>,
}

impl ScheduledArgs {
    pub(super) fn run(&self, brokers: &mut Brokers<'_>) -> anyhow::Result<Table> {
        let topic = &self.topic;
        require_topic(brokers, topic)?;
        if settings_of(brokers, topic).is_some_and(|it| DeliverTo::of(&it).is_none()) {
            note(format_args!("warning: {topic} is not a schedule topic: it has no {DELIVER_TO}"));
        }
        if !self.cancel.is_empty() {
            return self.cancel_named(brokers);
        }
        let partitions = brokers.chosen(topic, self.partition)?;
        if self.cancel_all {
            return self.cancel_selected(brokers, &partitions);
        }
        if !self.summary {
            return self.list(brokers, &partitions);
        }
        let mut table = Table::list(&["partition", "waiting", "sending", "unread"], []);
        for partition in partitions {
            let page = self.page(brokers, partition, 0, 0)?;
            table.rows.push(vec![
                json!(partition),
                json!(page.waiting),
                json!(page.sending),
                json!(page.unread),
            ]);
        }
        Ok(table)
    }

    fn list(&self, brokers: &mut Brokers<'_>, partitions: &[i32]) -> anyhow::Result<Table> {
        let mut table = Table::list(&["partition", "offset", "due", "key"], []);
        for &partition in partitions {
            let wanted = (self.count - table.rows.len()).saturating_add(1);
            for (offset, details) in self.select(brokers, partition, wanted)? {
                if table.rows.len() == self.count {
                    note("more records are waiting: raise --count, or see --summary");
                    return Ok(table);
                }
                let (due, key) = details.map(|it| (time_of(it.due_unix_ms), it.key)).unzip();
                let key = json!(key.flatten().as_deref().map(String::from_utf8_lossy));
                table.rows.push(vec![json!(partition), json!(offset), json!(due), key]);
            }
        }
        Ok(table)
    }

    /// The waiting records of a partition that have the key, until there are at least `wanted`.
    fn select(
        &self,
        brokers: &mut Brokers<'_>,
        partition: i32,
        wanted: usize,
    ) -> anyhow::Result<Vec<(i64, Option<Details>)>> {
        let limit = if self.key.is_some() { usize::MAX } else { wanted }.min(OFFSETS_MAX);
        let (mut found, mut from, mut unknown) = (Vec::new(), 0, 0);
        while found.len() < wanted {
            let offsets = self.page(brokers, partition, from, limit)?.offsets;
            let Some(last) = offsets.last() else { break };
            from = last + 1;
            for (offset, details) in self.read(brokers, partition, &offsets)? {
                match (&self.key, &details) {
                    (Some(_), None) => unknown += 1,
                    (Some(key), Some(it)) if it.key.as_deref() != Some(key.as_bytes()) => {}
                    _ => found.push((offset, details)),
                }
            }
            if offsets.len() < limit {
                break;
            }
        }
        if unknown > 0 {
            note(format_args!(
                "warning: {unknown} waiting records of partition {partition} were deleted from the topic, so --key cannot select them"
            ));
        }
        Ok(found)
    }

    /// A record that retention has deleted is still delivered, but has no details.
    fn read(
        &self,
        brokers: &mut Brokers<'_>,
        partition: i32,
        offsets: &[i64],
    ) -> anyhow::Result<BTreeMap<i64, Option<Details>>> {
        let consumer = Consumer::new(&self.topic, storage::unpacked_records);
        let mut found: BTreeMap<_, _> = offsets.iter().map(|&offset| (offset, None)).collect();
        let mut next = brokers.resolve(&self.topic, partition, Position::Time(client::brokers::EARLIEST))?;
        while let Some((&offset, _)) = found.range(next..).next() {
            let mut cursor = Cursor::new(partition, offset, false);
            let _: ControlFlow<()> = consumer.read(brokers, &mut cursor, |record| {
                if let Some(details) = found.get_mut(&record.offset.0) {
                    let asked =
                        QueueHeaders::of_stored_record(record.headers.iter().map(|it| (it.key, it.value)));
                    let due_unix_ms = asked.due_unix_ms(record.timestamp).unwrap_or(record.timestamp);
                    *details = Some(Details { due_unix_ms, key: record.key.map(<[u8]>::to_vec) });
                }
                ControlFlow::Continue(())
            })?;
            next = cursor.next.max(offset + 1);
        }
        Ok(found)
    }

    fn page(
        &self,
        brokers: &mut Brokers<'_>,
        partition: i32,
        from: i64,
        limit: usize,
    ) -> anyhow::Result<Page> {
        let page = scheduled::page(brokers, &self.topic, partition, from, limit)
            .with_context(|| format!("cannot list the scheduled records of {}-{partition}", self.topic))?;
        if page.unread > 0 && from == 0 && !self.summary {
            note(format_args!(
                "warning: the last {} offsets of partition {partition} are not scheduled yet, and are left out",
                page.unread
            ));
        }
        Ok(page)
    }

    fn cancel_named(&self, brokers: &mut Brokers<'_>) -> anyhow::Result<Table> {
        let mut named = self.cancel.clone();
        named.sort_unstable();
        named.dedup();
        named.iter().try_for_each(|it| brokers.chosen(&self.topic, Some(it.0)).map(drop))?;
        let (mut rows, mut total) = (Vec::new(), 0);
        for places in named.chunk_by(|left, right| left.0 == right.0) {
            let count =
                self.delete(brokers, places[0].0, Some(&Vec::from_iter(places.iter().map(|it| it.1))))?;
            rows.push(vec![json!(places[0].0), json!(count)]);
            total += count;
        }
        ensure!(
            total == named.len(),
            "cancelled {total} of {} records; the others are not waiting, and may have been delivered or cancelled already",
            named.len()
        );
        Ok(Table::list(&["partition", "cancelled"], rows))
    }

    fn cancel_selected(&self, brokers: &mut Brokers<'_>, partitions: &[i32]) -> anyhow::Result<Table> {
        let mut table = Table::list(&["partition", "cancelled"], []);
        for &partition in partitions {
            let offsets: Option<Vec<_>> = match self.key {
                Some(_) => Some(self.select(brokers, partition, usize::MAX)?.iter().map(|it| it.0).collect()),
                None => self.page(brokers, partition, 0, 0).map(|_| None)?,
            };
            table
                .rows
                .push(vec![json!(partition), json!(self.delete(brokers, partition, offsets.as_deref())?)]);
            let sending =
                scheduled::page(brokers, &self.topic, partition, 0, 0).map_or(0, |page| page.sending);
            if sending > 0 {
                note(format_args!(
                    "warning: {sending} due records of partition {partition} are already being sent, and cannot be cancelled. If their target is missing, create it to receive them, or delete {} to drop them",
                    self.topic
                ));
            }
        }
        Ok(table)
    }

    fn delete(
        &self,
        brokers: &mut Brokers<'_>,
        partition: i32,
        offsets: Option<&[i64]>,
    ) -> anyhow::Result<usize> {
        scheduled::cancel(brokers, &self.topic, partition, offsets)
            .with_context(|| format!("cannot cancel the scheduled records of {}-{partition}", self.topic))
    }
}

pub(super) fn place(text: &str) -> Result<(i32, i64), &'static str> {
    let parsed =
        text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed
        .filter(|&(partition, offset)| partition >= 0 && offset >= 0)
        .ok_or("write a partition and an offset, such as 0:42")
}
