//! Reads one page of records from several partitions, forwards or backwards, and merges them by time. Pure: fetches, the
//! filter and the clock are behind [`Source`].
//!
//! Kafka can only fetch forwards. To read backwards, the scan fetches a window of offsets before its position. It uses the
//! response if that reaches the position, and otherwise retries with a smaller window.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;

use model::RecordBatch;
use net::protocol::fetch::PartitionData;
use payload::records::{Records, Stored};
use serde::{Deserialize, Serialize};

/// What one fetch asks of a partition.
const FETCH_BYTES_MIN: u64 = 16 << 10;
const FETCH_BYTES_MAX: u64 = 2 << 20;
/// What one round of fetches asks of all partitions.
const ROUND_BYTES_MAX: u64 = 4 << 20;
const ROUNDS_MAX: usize = 128;
/// The decompressed records of a batch that are held at a time.
const HELD_BYTES_MAX: usize = 4 << 20;
pub(super) const PROBLEMS_MAX: usize = 20;

model::mutants! {
    /// A backward fetch is used although it ends before the position.
    TrustShortFetch,
    /// Matches that did not fit on the page are left out of the cursor.
    ForgetSpareMatches,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Order {
    #[default]
    Newest,
    Oldest,
}

impl Order {
    /// Higher ranks come first.
    fn rank(self, record: &Stored) -> Rank {
        match self {
            Self::Newest => (record.timestamp, record.offset),
            Self::Oldest => (!record.timestamp, !record.offset),
        }
    }
}

/// Derived from a timestamp and an offset.
type Rank = (i64, i64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Transaction {
    Committed,
    Aborted,
    /// At or after the last stable offset, where a consumer cannot know the outcome.
    Undecided,
}

impl Transaction {
    pub(super) fn of(batch: &RecordBatch<'_>, is_visible: bool, is_stable: bool) -> Option<Self> {
        batch.is_transactional().then_some(match (is_stable, is_visible) {
            (true, true) => Self::Committed,
            (true, false) => Self::Aborted,
            (false, _) => Self::Undecided,
        })
    }
}

/// What is left to read of a partition. It is part of the cursor, so a client can set any values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    /// The offsets of the next backward fetch; 0 until the first.
    window: u64,
    fetch_bytes: u64,
}

impl Span {
    pub(super) fn new(partition: i32, offsets: Range<i64>) -> Self {
        Self { partition, offsets, window: 0, fetch_bytes: 0 }
    }

    pub(super) fn len(&self) -> u64 {
        if self.offsets.is_empty() { 0 } else { self.offsets.end.abs_diff(self.offsets.start) }
    }

    /// Mark everything up to and including these offsets as read.
    fn pass(&mut self, order: Order, offsets: Range<i64>) {
        match order {
            Order::Newest => self.offsets.end = self.offsets.end.min(offsets.start),
            Order::Oldest => self.offsets.start = self.offsets.start.max(offsets.end),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Fetch {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) bytes: u64,
    /// Whether to fetch with `read_committed`, which reports aborted transactions.
    pub(super) is_stable: bool,
}

/// The batch that a record is in.
pub(super) struct Origin<'a> {
    pub(super) partition: i32,
    pub(super) batch: RecordBatch<'a>,
    pub(super) transaction: Option<Transaction>,
}

pub(super) trait Source {
    type Item;

    /// A partition has no entry if its leader throttles the user.
    fn fetch(&mut self, fetches: &[Fetch]) -> BTreeMap<i32, client::Result<PartitionData>>;
    /// Returns the item for a record that matches.
    fn select(&mut self, origin: &Origin<'_>, record: &Stored) -> Option<Self::Item>;
    fn is_out_of_time(&self) -> bool;
}

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) order: Order,
    pub(super) limit: usize,
    pub(super) is_filtered: bool,
    pub(super) with_aborted: bool,
    /// The scan stops after it has fetched, or decompressed, this much.
    pub(super) bytes_max: u64,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Progress {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    /// False if the budget ended before all partitions could be compared.
    pub(super) is_ordered: bool,
    pub(super) rest: Vec<Span>,
    pub(super) scanned: Progress,
    pub(super) failures: BTreeMap<i32, client::Error>,
    /// Batches that were skipped.
    pub(super) problems: Vec<String>,
}

struct Partition<T> {
    span: Span,
    last_stable_offset: i64,
    /// With their ranks and offsets, in the order of the scan.
    matches: VecDeque<(Rank, i64, T)>,
    /// How many matches to collect. It grows only after they were used, which bounds the sum over all partitions.
    wanted: usize,
    /// The rank of the last record that was read.
    reached: Rank,
    turns: usize,
    has_failed: bool,
}

impl<T> Partition<T> {
    fn needs_fetch(&self) -> bool {
        self.matches.is_empty() && !self.span.offsets.is_empty() && !self.has_failed
    }

    fn next_fetch(&self, order: Order) -> Fetch {
        let (Range { start, end }, stable) = (self.span.offsets.clone(), self.last_stable_offset);
        let window = if self.span.window == 0 { self.wanted as u64 + 1 } else { self.span.window };
        let offset = match order {
            Order::Oldest => start,
            Order::Newest if end > stable => end.saturating_sub_unsigned(window).max(start).max(stable),
            Order::Newest => end.saturating_sub_unsigned(window).max(start),
        };
        let bytes = self.span.fetch_bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX);
        Fetch { partition: self.span.partition, offset, bytes, is_stable: offset < stable }
    }

    /// Size the next fetch by the batches that were useful in this one.
    fn adapt(&mut self, batches: &[(RecordBatch<'_>, bool)], offsets: u64, limit: usize) {
        let sizes = || batches.iter().map(|it| size_of_batch(&it.0));
        let mut window = offsets.saturating_mul(8);
        if self.matches.len() >= self.wanted {
            self.wanted = limit.min(self.wanted * 4);
            window = self.wanted as u64 + 1;
        }
        let bytes_per_offset = sizes().sum::<u64>() / offsets.max(1);
        self.span.window =
            window.min((FETCH_BYTES_MAX / 2).checked_div(bytes_per_offset).unwrap_or(window)).max(1);
        self.span.fetch_bytes = self.span.window * bytes_per_offset * 5 / 4 + sizes().max().unwrap_or(0);
    }

    fn into_rest(mut self, order: Order) -> Span {
        match (self.matches.front().filter(|_| !planted(Mutant::ForgetSpareMatches)), order) {
            (Some((_, offset, _)), Order::Newest) => self.span.offsets.end = offset + 1,
            (Some((_, offset, _)), Order::Oldest) => self.span.offsets.start = *offset,
            (None, _) => {}
        }
        self.span
    }
}

/// Read the next page of these spans, each of which comes with its partition's last stable offset.
pub(super) fn scan<S: Source>(
    source: &mut S,
    options: Options,
    mut spans: Vec<(Span, i64)>,
) -> Page<S::Item> {
    spans.retain(|it| !it.0.offsets.is_empty());
    let wanted = (2 * options.limit / spans.len().max(1) + 2).min(options.limit);
    let mut partitions = Vec::from_iter(spans.into_iter().map(|(span, last_stable_offset)| Partition {
        span,
        last_stable_offset,
        matches: VecDeque::new(),
        wanted,
        reached: (i64::MAX, i64::MAX),
        turns: 0,
        has_failed: false,
    }));
    let page = Page {
        items: Vec::new(),
        is_ordered: true,
        rest: Vec::new(),
        scanned: Progress::default(),
        failures: BTreeMap::new(),
        problems: Vec::new(),
    };
    let mut scan = Scan { source, options, page, fetched_bytes: 0 };
    for _ in 0..ROUNDS_MAX {
        let has_advanced = scan.round(&mut partitions);
        // Partitions take turns, also across pages.
        partitions.sort_by_key(|it| it.turns);
        scan.merge(&mut partitions, true);
        if !has_advanced
            || scan.page.items.len() == options.limit
            || scan.is_spent()
            || scan.fetched_bytes >= options.bytes_max
        {
            break;
        }
    }
    let ordered = scan.page.items.len();
    // A short page in the right order is better than a full one, except in a search, which would have to find its matches again.
    if ordered == 0 || options.is_filtered {
        scan.merge(&mut partitions, false);
    }
    let rest =
        partitions.into_iter().map(|it| it.into_rest(options.order)).filter(|it| !it.offsets.is_empty());
    Page { is_ordered: scan.page.items.len() == ordered, rest: rest.collect(), ..scan.page }
}

struct Scan<'a, S: Source> {
    source: &'a mut S,
    options: Options,
    page: Page<S::Item>,
    fetched_bytes: u64,
}

impl<S: Source> Scan<'_, S> {
    /// Never before something was read, so that every page makes progress.
    fn is_spent(&self) -> bool {
        let bytes = self.page.scanned.bytes;
        bytes > 0 && (bytes >= self.options.bytes_max || self.source.is_out_of_time())
    }

    /// Move matches to the page. If `is_strict`, stop when an unread record could come first.
    fn merge(&mut self, partitions: &mut [Partition<S::Item>], is_strict: bool) {
        while self.page.items.len() < self.options.limit {
            let candidates =
                partitions.iter_mut().filter(|it| !it.matches.is_empty() || is_strict && it.needs_fetch());
            let best = candidates.max_by_key(|it| {
                let tie =
                    if self.options.order == Order::Newest { it.span.partition } else { !it.span.partition };
                (it.matches.front().map_or(it.reached, |first| first.0), tie)
            });
            let Some((_, _, item)) = best.and_then(|it| it.matches.pop_front()) else { return };
            self.page.items.push(item);
        }
    }

    /// Returns whether any partition responded with a batch or an error.
    fn round(&mut self, partitions: &mut [Partition<S::Item>]) -> bool {
        let (mut fetches, mut bytes, mut has_advanced) = (Vec::new(), 0, false);
        for fetch in
            partitions.iter().filter(|it| it.needs_fetch()).map(|it| it.next_fetch(self.options.order))
        {
            bytes += fetch.bytes;
            if bytes > ROUND_BYTES_MAX {
                break;
            }
            fetches.push(fetch);
        }
        let mut responses = self.source.fetch(&fetches);
        for (partition, fetch) in partitions.iter_mut().filter(|it| it.needs_fetch()).zip(fetches) {
            match responses.remove(&fetch.partition) {
                Some(Ok(data)) if !self.is_spent() => {
                    has_advanced |= self.read_response(partition, fetch, &data)
                }
                Some(Err(error)) => {
                    self.page.failures.insert(fetch.partition, error);
                    (partition.has_failed, has_advanced) = (true, true);
                }
                _ => {}
            }
        }
        has_advanced
    }

    fn read_response(
        &mut self,
        partition: &mut Partition<S::Item>,
        fetch: Fetch,
        data: &PartitionData,
    ) -> bool {
        let mut batches = Vec::from_iter(client::consumer::judged(data));
        self.fetched_bytes += batches.iter().map(|it| size_of_batch(&it.0)).sum::<u64>();
        partition.span.fetch_bytes = fetch.bytes * 8;
        // Only the first partition of a request gets a batch that exceeds its limit.
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return false };
        let (order, end) = (self.options.order, partition.span.offsets.end);
        let covered = first.0.base_offset().0.min(fetch.offset)..last.0.next_offset().0.min(end);
        partition.turns += 1;
        batches.retain(|it| it.0.base_offset().0 < end);
        if order == Order::Newest {
            if covered.end < end && !planted(Mutant::TrustShortFetch) {
                partition.span.window =
                    covered.end.abs_diff(fetch.offset).min(end.abs_diff(covered.end)).max(1);
                return true;
            }
            batches.reverse();
        }
        let is_complete = batches.iter().all(|&(batch, is_visible)| {
            let transaction = Transaction::of(&batch, is_visible, fetch.is_stable);
            self.read_batch(partition, &Origin { partition: fetch.partition, batch, transaction })
        });
        partition.adapt(&batches, covered.end.abs_diff(covered.start), self.options.limit);
        if is_complete {
            partition.span.pass(order, covered);
        }
        true
    }

    /// Returns whether the batch was read completely.
    fn read_batch(&mut self, partition: &mut Partition<S::Item>, origin: &Origin<'_>) -> bool {
        let (batch, Options { order, is_filtered, with_aborted, .. }) = (origin.batch, self.options);
        let mut has_more =
            !batch.is_control() && (with_aborted || origin.transaction != Some(Transaction::Aborted));
        while has_more {
            if partition.matches.len() >= partition.wanted || self.is_spent() {
                return false;
            }
            let count = if is_filtered { usize::MAX } else { partition.wanted - partition.matches.len() };
            let mut held = VecDeque::new();
            has_more = self.hold(batch, &partition.span.offsets, count, &mut held).unwrap_or_else(|error| {
                self.report(origin, &error);
                false
            });
            while let Some(record) = if order == Order::Newest { held.pop_back() } else { held.pop_front() } {
                self.page.scanned.records += 1;
                partition.reached = order.rank(&record);
                partition.span.pass(order, record.offset..record.offset + 1);
                let item = self.source.select(origin, &record);
                partition.matches.extend(item.map(|item| (partition.reached, record.offset, item)));
                if !held.is_empty()
                    && (partition.matches.len() >= partition.wanted || self.source.is_out_of_time())
                {
                    return false;
                }
            }
        }
        partition.span.pass(order, batch.base_offset().0..batch.next_offset().0);
        true
    }

    /// Put the first or last `count` of a batch's records in `held`. Returns whether there may be more.
    fn hold(
        &mut self,
        batch: RecordBatch<'_>,
        offsets: &Range<i64>,
        count: usize,
        held: &mut VecDeque<Stored>,
    ) -> io::Result<bool> {
        let memory = |record: &Stored| record.size + size_of::<Stored>();
        let (mut records, mut bytes, mut has_more) = (Records::new(batch)?, 0, false);
        let outcome = loop {
            let record = match records.next_in(offsets) {
                Ok(Some(record)) => record,
                end => break end.map(|_| has_more),
            };
            bytes += memory(&record);
            held.push_back(record);
            if self.options.order == Order::Oldest && (held.len() >= count || bytes > HELD_BYTES_MAX) {
                break Ok(true);
            }
            while held.len() > count || (bytes > HELD_BYTES_MAX && held.len() > 1) {
                bytes -= held.pop_front().as_ref().map_or(0, memory);
                has_more = true;
            }
        };
        self.page.scanned.bytes += records.bytes_read();
        outcome
    }

    fn report(&mut self, Origin { partition, batch, .. }: &Origin<'_>, error: &io::Error) {
        let (first, last) = (batch.base_offset().0, batch.last_offset().0);
        if self.page.problems.len() < PROBLEMS_MAX {
            self.page
                .problems
                .push(format!("Offsets {first} to {last} of partition {partition} cannot be read: {error}"));
        }
    }
}

fn size_of_batch(batch: &RecordBatch<'_>) -> u64 {
    (RecordBatch::HEADER_SIZE + batch.records().len()) as u64
}
