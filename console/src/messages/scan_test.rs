//! Pages through random logs with gaps, aborted transactions, large batches and short responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use net::protocol::fetch::{AbortedTransaction, PartitionData};
use payload::records::Stored;

use super::scan::{Fetch, Mutant, Options, Order, Origin, Source, Span, plant, scan};

const TRANSACTIONAL: i16 = 0x10;

/// Timestamp, partition and offset.
type Found = (i64, i32, i64);

#[derive(Default)]
struct Logs {
    /// The batches of each partition, by the offset that follows them.
    batches: BTreeMap<i32, BTreeMap<i64, Bytes>>,
    committed: Vec<Found>,
    /// Records match if this divides their timestamp.
    divisor: i64,
    is_out_of_time: bool,
    random: u64,
}

impl Logs {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        choices[(self.random >> 33) as usize % choices.len()]
    }

    fn end(&self, partition: i32) -> i64 {
        self.batches.get(&partition).and_then(|it| it.keys().last().copied()).unwrap_or(0)
    }

    fn generate(seed: u64) -> Self {
        let (mut logs, mut time) = (Self { random: seed, ..Self::default() }, 0);
        for _ in 0..30 {
            let (partition, is_aborted) =
                (logs.pick(&[0, 0, 0, 1, 2]), logs.pick(&[false, false, false, true]));
            let start = logs.end(partition) + logs.pick(&[0, 0, 0, 0, 3, 1 << 40]);
            let (count, size) = logs.pick(&[(1, 0), (2, 9), (3, 9), (12, 9), (2, 9000)]);
            let mut batch = RecordBatchBuilder::new(Offset(start));
            if is_aborted {
                batch =
                    batch.attributes(TRANSACTIONAL).producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
            }
            for offset in start..start + count {
                time += 1;
                batch = batch.record(time, None, Some(&vec![0; size]));
                logs.committed.extend((!is_aborted).then_some((time, partition, offset)));
            }
            logs.batches.entry(partition).or_default().insert(start + count, batch.build());
        }
        logs
    }
}

impl Source for Logs {
    type Item = Found;

    fn fetch(&mut self, fetches: &[Fetch]) -> BTreeMap<i32, client::Result<PartitionData>> {
        let respond = |(index, fetch): (usize, &Fetch)| {
            // A response also ends with its segment.
            let (count, mut bytes) = (self.pick(&[1, 3, 100]), Vec::new());
            for (_, batch) in self.batches[&fetch.partition].range(fetch.offset + 1..).take(count) {
                if (bytes.len() + batch.len()) as u64 > fetch.bytes && (index > 0 || !bytes.is_empty()) {
                    break;
                }
                bytes.extend_from_slice(batch);
            }
            let aborted_transactions = Some(vec![AbortedTransaction { producer_id: 7, first_offset: 0 }]);
            let records = Some(Bytes::from(bytes).into());
            (fetch.partition, Ok(PartitionData { aborted_transactions, records, ..Default::default() }))
        };
        fetches.iter().enumerate().map(respond).collect()
    }

    fn select(&mut self, origin: &Origin<'_>, record: &Stored) -> Option<Found> {
        (record.timestamp % self.divisor == 0).then_some((record.timestamp, origin.partition, record.offset))
    }

    fn is_out_of_time(&self) -> bool {
        self.is_out_of_time
    }
}

/// Whether the pages have each match once, and in order of time where they claim that.
fn pages_are_right(seed: u64) -> bool {
    let mut logs = Logs::generate(seed);
    (logs.divisor, logs.is_out_of_time) = (logs.pick(&[1, 1, 3, 40]), logs.pick(&[false, false, true]));
    let options = Options {
        order: logs.pick(&[Order::Newest, Order::Oldest]),
        limit: logs.pick(&[2, 7, 50]),
        is_filtered: logs.divisor > 1,
        with_aborted: false,
        bytes_max: logs.pick(&[1, 1 << 30, 1 << 30]),
    };
    let mut expected = Vec::from_iter(logs.committed.iter().copied().filter(|it| it.0 % logs.divisor == 0));
    if options.order == Order::Newest {
        expected.reverse();
    }
    let mut spans = Vec::from_iter((0..4).map(|partition| Span::new(partition, 0..logs.end(partition))));
    for _ in 0..2000 {
        let page = scan(&mut logs, options, spans.into_iter().map(|it| (it, i64::MAX)).collect());
        assert!(page.items.len() <= options.limit && (!logs.is_out_of_time || page.scanned.records <= 1));
        for item in page.items {
            let next = expected.iter().position(|it| page.is_ordered || it.1 == item.1);
            if next.map(|at| expected.remove(at)) != Some(item) {
                return false;
            }
        }
        spans = page.rest;
        if spans.is_empty() {
            return expected.is_empty();
        }
    }
    false
}

#[test]
fn pages_have_every_match_once() {
    assert_eq!((0..150).find(|seed| !pages_are_right(*seed)), None);
}

#[test]
fn planted_bugs_are_caught() {
    for mutant in [Mutant::TrustShortFetch, Mutant::ForgetSpareMatches] {
        plant(Some(mutant));
        assert!(!(0..150).all(pages_are_right), "{mutant:?}");
    }
    plant(None);
}
