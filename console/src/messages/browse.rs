//! Browsing, search and live tail. The server keeps no state between pages: a cursor holds what is left of each partition.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::brokers::{EARLIEST, LATEST, Position};
use net::protocol::fetch::PartitionData;
use payload::Decoder;
use payload::records::Stored;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::filter::{Filter, Scope};
use super::reader::{Bounds, ByPartition, Reader, place};
use super::scan::{Fetch, Options, Order, Origin, PROBLEMS_MAX, Source, Span, scan};
use super::view::{Message, PREVIEW, WHOLE};
use crate::{Call, Error, Reply, Result};

const PARTITIONS_MAX: u16 = 1000;
const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 500;
/// The bytes and time of one request. A page must see a batch of every partition; a search or tail repeats, so it gets less.
pub(super) const PAGE_BUDGET: (u64, Duration) = (128 << 20, Duration::from_secs(3));
const REPEATED_BUDGET: (u64, Duration) = (8 << 20, Duration::from_millis(500));
const CURSOR_VERSION: u8 = 1;
const CURSOR_BYTES_MAX: usize = 64 << 10;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Query {
    partitions: Option<String>,
    order: Order,
    from: Option<String>,
    limit: Option<usize>,
    search: String,
    search_in: Scope,
    match_case: bool,
    uncommitted: bool,
    cursor: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Cursor {
    version: u8,
    topic_id: [u8; 16],
    /// A tail's spans have no end, and it includes partitions that have no span.
    is_tail: bool,
    spans: Vec<Span>,
}

impl Cursor {
    fn encode(reader: &Reader<'_>, is_tail: bool, spans: Vec<Span>) -> Result<String> {
        let cursor = Self { version: CURSOR_VERSION, topic_id: reader.layout.id.0, is_tail, spans };
        Ok(URL_SAFE_NO_PAD.encode(postcard::to_vec(&cursor).map_err(Error::internal)?))
    }

    fn decode(reader: &Reader<'_>, text: &str) -> Result<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok().filter(|it| it.len() <= CURSOR_BYTES_MAX);
        let cursor = bytes.and_then(|it| postcard::from_bytes::<Self>(&it).ok());
        match cursor.filter(|it| it.version == CURSOR_VERSION && it.spans.len() <= PARTITIONS_MAX.into()) {
            Some(cursor) if cursor.topic_id == reader.layout.id.0 => Ok(cursor),
            Some(_) => Err(Error::conflict(
                "the topic was deleted and created again, or the cursor is for another topic",
            )),
            None => Err(Error::bad_request("the cursor is not valid")),
        }
    }
}

/// The messages are serialized directly, because a tree of JSON values would copy them all.
#[derive(Serialize)]
struct Response {
    items: Vec<Message>,
    #[serde(flatten)]
    rest: serde_json::Value,
}

struct Messages<'a> {
    reader: &'a Reader<'a>,
    filter: Option<Filter>,
    decoder: Option<Decoder<'a>>,
    deadline: Instant,
}

impl Source for Messages<'_> {
    type Item = Message;

    fn fetch(&mut self, fetches: &[Fetch]) -> ByPartition<PartitionData> {
        self.reader.fetch(fetches)
    }

    fn select(&mut self, origin: &Origin<'_>, record: &Stored) -> Option<Message> {
        let matches =
            self.filter.as_mut().is_none_or(|it| it.matches(record.content().ok(), &mut self.decoder));
        matches.then(|| Message::new(origin, record, &PREVIEW, &mut self.decoder))
    }

    fn is_out_of_time(&self) -> bool {
        Instant::now() >= self.deadline
    }
}

pub(super) fn browse(call: &Call<'_>, decoder: Option<Decoder<'_>>) -> Result<Reply> {
    let query: Query = call.json()?;
    let filter = Filter::new(&query.search, query.search_in, query.match_case)?;
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Error::bad_request(format!("the limit must be from 1 to {LIMIT_MAX}")));
    }
    let reader = &Reader::open(call)?;
    let partitions = choose_partitions(reader, query.partitions.as_deref())?;
    let cursor = query.cursor.as_deref().map(|text| Cursor::decode(reader, text)).transpose()?;
    let (is_tail, is_first) = (cursor.as_ref().is_some_and(|it| it.is_tail), cursor.is_none());
    let mut plan = Plan::new(reader, &query, &partitions, cursor)?;

    let (bytes_max, time) = if filter.is_some() || is_tail { REPEATED_BUDGET } else { PAGE_BUDGET };
    let options = Options {
        order: query.order,
        limit,
        is_filtered: filter.is_some(),
        with_aborted: query.uncommitted,
        bytes_max,
    };
    let total = offset_count(plan.readable.iter().map(|it| &it.0));
    let mut source = Messages { reader, filter, decoder, deadline: Instant::now() + time };
    let mut page = scan(&mut source, options, plan.readable);

    page.rest.append(&mut plan.postponed);
    page.failures.append(&mut plan.failures);
    let remaining = offset_count(page.rest.iter().filter(|it| !page.failures.contains_key(&it.partition)));
    if is_tail {
        // Retry a partition that failed. The tail skips what is left of the others, so that it never falls behind.
        let failed = page.rest.iter().filter(|it| page.failures.contains_key(&it.partition));
        plan.ends.extend(failed.map(|it| (it.partition, it.offsets.start)));
    }
    let tail = plan.ends.into_iter().map(|(partition, end)| Span::new(partition, end..i64::MAX)).collect();
    let unavailable = page
        .failures
        .iter()
        .take(PROBLEMS_MAX)
        .map(|(index, error)| format!("Partition {index} is unavailable: {error}"));
    let rest = json!({
        "ordered": page.is_ordered,
        "cursor": (!page.rest.is_empty()).then(|| Cursor::encode(reader, false, page.rest)).transpose()?,
        "tail": (is_tail || is_first).then(|| Cursor::encode(reader, true, tail)).transpose()?,
        "partitions": {"first": partitions.first(), "last": partitions.last(), "total": reader.layout.partitions.len()},
        "offsets": total,
        "remaining": remaining,
        "held_back": plan.held_back,
        "scanned": page.scanned,
        "incomplete": source.filter.map_or(0, |it| it.incomplete),
        "unavailable": Vec::from_iter(unavailable),
        "unreadable": page.problems,
    });
    let bytes = page.items.iter().map(Message::json_bytes).sum();
    Reply::json_with_capacity(&Response { items: page.items, rest }, bytes)
}

pub(super) fn show(call: &Call<'_>, mut decoder: Option<Decoder<'_>>) -> Result<Reply> {
    Reader::open(call)?.record(place(call)?, |origin, record| {
        Reply::json(&Message::new(origin, record, &WHOLE, &mut decoder))
    })
}

fn offset_count<'a>(spans: impl Iterator<Item = &'a Span>) -> u64 {
    spans.map(Span::len).fold(0, u64::saturating_add)
}

/// One partition, a range such as `0-9`, or all; and of those at most the first 1,000.
fn choose_partitions(reader: &Reader<'_>, text: Option<&str>) -> Result<Vec<i32>> {
    let parse = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        first.trim().parse().ok().zip(last.trim().parse().ok()).filter(|(first, last)| first <= last)
    };
    let (first, last) = text
        .map_or(Some((0, i32::MAX)), parse)
        .ok_or_else(|| Error::bad_request("write a partition such as 3, or a range such as 0-9"))?;
    reader.require_partition(first)?;
    Ok((first..=last.min(reader.last_partition())).take(PARTITIONS_MAX.into()).collect())
}

/// The offsets that a request may read.
#[derive(Default)]
struct Plan {
    /// With their last stable offsets.
    readable: Vec<(Span, i64)>,
    /// The cursor's spans of unavailable partitions.
    postponed: Vec<Span>,
    failures: BTreeMap<i32, client::Error>,
    ends: BTreeMap<i32, i64>,
    /// Offsets that open transactions hide.
    held_back: i64,
}

impl Plan {
    fn new(reader: &Reader<'_>, query: &Query, partitions: &[i32], cursor: Option<Cursor>) -> Result<Self> {
        let (mut plan, mut bounds) = (Self::default(), BTreeMap::new());
        for (partition, found) in reader.bounds(partitions) {
            bounds.extend(plan.available(partition, found).map(|it| (partition, it)));
        }
        let spans = match cursor {
            Some(Cursor { is_tail: false, spans, .. }) => spans,
            Some(Cursor { spans, .. }) => {
                let mut known = BTreeMap::from_iter(spans.into_iter().map(|it| (it.partition, it)));
                partitions
                    .iter()
                    .map(|it| known.remove(it).unwrap_or_else(|| Span::new(*it, 0..i64::MAX)))
                    .collect()
            }
            None => plan.first_spans(reader, query, &Vec::from_iter(bounds.keys().copied()))?,
        };
        for mut span in spans {
            if let Some(Bounds { start, stable, end }) = bounds.remove(&span.partition) {
                let visible = if query.uncommitted { end } else { stable };
                plan.held_back = plan.held_back.saturating_add(end - visible);
                plan.ends.insert(span.partition, visible);
                span.offsets = span.offsets.start.max(start)..span.offsets.end.min(visible);
                plan.readable.push((span, stable));
            } else if plan.failures.contains_key(&span.partition) {
                plan.postponed.push(span);
            }
        }
        Ok(plan)
    }

    fn available<T>(&mut self, partition: i32, found: client::Result<T>) -> Option<T> {
        found.map_err(|error| self.failures.insert(partition, error)).ok()
    }

    /// In both orders, the record at the position is included.
    fn first_spans(&mut self, reader: &Reader<'_>, query: &Query, partitions: &[i32]) -> Result<Vec<Span>> {
        let is_newest = query.order == Order::Newest;
        let span = |partition, edge| Span::new(partition, if is_newest { 0..edge } else { edge..i64::MAX });
        let from = query.from.as_deref().unwrap_or(if is_newest { "latest" } else { "earliest" });
        let edge = match from.parse().map_err(Error::bad_request)? {
            Position::Offset(offset) => offset.saturating_add(is_newest.into()),
            Position::Time(EARLIEST) => 0,
            Position::Time(LATEST) => i64::MAX,
            Position::Time(time) => {
                let found = reader.offsets_at(partitions, time.saturating_add(is_newest.into())).into_iter();
                let edges =
                    found.filter_map(|(partition, it)| Some((partition, self.available(partition, it)?)));
                return Ok(edges
                    .map(|(partition, edge)| span(partition, if edge < 0 { i64::MAX } else { edge }))
                    .collect());
            }
        };
        Ok(partitions.iter().map(|partition| span(*partition, edge)).collect())
    }
}
