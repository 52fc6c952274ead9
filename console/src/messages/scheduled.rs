//! The records that wait in a schedule topic. The broker names their offsets, and the topic has their content.

use std::collections::BTreeMap;
use std::time::Instant;

use client::topics::scheduled;
use payload::Decoder;
use payload::records::{Records, Stored};
use queue_types::QueueHeaders;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::browse::PAGE_BUDGET;
use super::reader::Reader;
use super::scan::{Fetch, Origin, Transaction};
use super::view::{Message, PREVIEW};
use crate::{Call, Error, Int64, Reply, Result};

const PAGE_SIZE: usize = 50;
/// Each partition takes a request.
const PARTITIONS_MAX: usize = 100;
const FETCH_BYTES: u64 = 64 << 10;

#[derive(Serialize)]
struct Item {
    partition: i32,
    offset: i64,
    due: Option<i64>,
    message: Option<Message>,
}

#[derive(Serialize)]
struct Place {
    partition: i32,
    offset: i64,
}

#[derive(Default, Serialize)]
struct Page {
    items: Vec<Item>,
    next: Option<Place>,
    /// The counts cover this many partitions.
    partitions: usize,
    waiting: u64,
    sending: u64,
    unread: u64,
    unavailable: Vec<String>,
}

pub(super) fn list(call: &Call<'_>, mut decoder: Option<Decoder<'_>>) -> Result<Reply> {
    let (topic, first) = (call.text("TOPIC")?, call.parse("partition")?.unwrap_or(0));
    let mut from = call.parse("offset")?.unwrap_or(0);
    let reader = Reader::open(call)?;
    reader.require_partition(first)?;
    let brokers = &mut call.brokers_for(&[topic])?;
    let (mut page, deadline) = (Page::default(), Instant::now() + PAGE_BUDGET.1);
    for partition in first..=reader.last_partition() {
        if page.partitions == PARTITIONS_MAX || (page.partitions > 0 && Instant::now() > deadline) {
            page.next.get_or_insert(Place { partition, offset: 0 });
            break;
        }
        page.partitions += 1;
        let (from, free) = (std::mem::take(&mut from), PAGE_SIZE - page.items.len());
        let found = match brokers
            .leader(topic, partition)
            .and_then(|_| scheduled::page(brokers, topic, partition, from, free + 1))
        {
            Ok(found) => found,
            Err(error) => {
                page.unavailable.push(error.to_string());
                continue;
            }
        };
        page.waiting += found.waiting;
        page.sending += found.sending;
        page.unread += found.unread;
        if page.next.is_none() && !found.offsets.is_empty() {
            let items = read(
                &reader,
                partition,
                &found.offsets[..free.min(found.offsets.len())],
                &mut decoder,
                deadline,
            );
            page.next = found.offsets.get(items.len()).map(|&offset| Place { partition, offset });
            page.items.extend(items);
        }
    }
    Reply::json(&page)
}

/// The items for these offsets, or for the first of them if time runs out. A record that cannot be read is listed without content.
fn read(
    reader: &Reader<'_>,
    partition: i32,
    offsets: &[i64],
    decoder: &mut Option<Decoder<'_>>,
    deadline: Instant,
) -> Vec<Item> {
    let mut items = BTreeMap::from_iter(
        offsets.iter().map(|&offset| (offset, Item { partition, offset, due: None, message: None })),
    );
    let mut next = reader.bounds(&[partition]).into_values().flatten().next().map_or(i64::MAX, |it| it.start);
    let end = offsets.last().map_or(0, |last| last + 1);
    'fetches: while let Some((&offset, _)) = items.range(next..).next() {
        let response = reader.fetch(&[Fetch { partition, offset, bytes: FETCH_BYTES, is_stable: true }]);
        let Some(Ok(data)) = response.get(&partition) else { break };
        next = offset + 1;
        for (batch, _) in client::consumer::judged(data) {
            let is_needed =
                offsets.iter().any(|it| (batch.base_offset().0..batch.next_offset().0).contains(it));
            let mut records = Records::new(batch).ok().filter(|_| is_needed);
            while let Some(record) = records.as_mut().and_then(|it| it.next_in(&(offset..end)).ok()?) {
                let Some(item) = items.get_mut(&record.offset) else { continue };
                let origin = Origin { partition, batch, transaction: Transaction::of(&batch, true, true) };
                (item.due, item.message) =
                    (due(&record), Some(Message::new(&origin, &record, &PREVIEW, decoder)));
                if Instant::now() > deadline {
                    items.retain(|offset, _| *offset <= record.offset);
                    break 'fetches;
                }
            }
            next = next.max(batch.next_offset().0);
        }
    }
    items.into_values().collect()
}

fn due(record: &Stored) -> Option<i64> {
    let headers = record
        .content()
        .ok()?
        .headers()
        .filter_map(|(name, value)| Some((str::from_utf8(name).ok()?, value)));
    Some(QueueHeaders::of_stored_record(headers).due_unix_ms(record.timestamp).unwrap_or(record.timestamp))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    partition: Option<i32>,
    offset: Option<Int64>,
    #[serde(default)]
    all: bool,
}

pub(super) fn cancel(call: &Call<'_>) -> Result<Reply> {
    let (topic, Selection { partition, offset, all }) = (call.text("TOPIC")?, call.json()?);
    let (command, offset) = (call.command("topic scheduled").arg(topic), offset.map(|it| it.0));
    let command = match (partition, offset, all) {
        (Some(partition), Some(offset), false) => command.option("--cancel", format!("{partition}:{offset}")),
        (_, None, true) => command.flag("--cancel-all").option_if("--partition", partition),
        _ => return Err(Error::bad_request("send a partition and an offset, or \"all\": true")),
    };
    call.change(command, || {
        let (brokers, mut cancelled, mut sending) = (&mut call.brokers_for(&[topic])?, 0, 0);
        for partition in brokers.chosen(topic, partition)? {
            cancelled +=
                scheduled::cancel(brokers, topic, partition, offset.as_ref().map(std::slice::from_ref))?;
            if all {
                sending += scheduled::page(brokers, topic, partition, 0, 0).map_or(0, |page| page.sending);
            }
        }
        if cancelled == 0 && !all {
            return Err(Error::conflict("the record is not waiting: it was delivered or cancelled already"));
        }
        Ok(json!({"cancelled": cancelled, "sending": sending}))
    })
}
