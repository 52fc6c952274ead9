//! What a client has done and when, and what a restore of any instant must therefore have.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use model::{Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use runtime::sim::SimWorld;
use runtime::{Clock, Effects};
use tiering::backup::Summary;

use crate::links::site::Site;

/// The time of a point is made of two whole numbers of milliseconds, and so is that of a step.
const ROUNDING_MS: i64 = 2;

/// Steps of which each begins after the one before it has been acknowledged.
#[derive(Default)]
pub(super) struct Steps(RefCell<Vec<(i64, Option<i64>)>>);

impl Steps {
    pub(super) async fn take<T>(&self, world: &SimWorld, step: impl Future<Output = T>) -> T {
        let now = || world.node("client").clock().unix_ms();
        self.0.borrow_mut().push((now(), None));
        let outcome = step.await;
        self.0.borrow_mut().last_mut().unwrap().1 = Some(now());
        outcome
    }

    /// How many steps a point can have: at least those acknowledged before it, and at most those begun before it.
    pub(super) fn within(&self, point: Summary) -> RangeInclusive<usize> {
        let steps = self.0.borrow();
        let acknowledged =
            steps.iter().filter(|it| it.1.is_some_and(|at| at < point.unix_ms - ROUNDING_MS)).count();
        acknowledged..=steps.iter().filter(|it| it.0 <= point.unix_ms + ROUNDING_MS).count()
    }
}

type Table = BTreeMap<u8, Vec<u8>>;

/// Records that go to the two partitions of "t" in turn. A key's parity is its partition.
#[derive(Default)]
pub(super) struct Chain {
    steps: Steps,
    records: RefCell<Vec<(u8, Option<Vec<u8>>)>>,
    /// By partition and offset.
    checksums: RefCell<BTreeMap<(i32, i64), u32>>,
}

impl Chain {
    /// Write a value of so many bytes, or a tombstone.
    pub(super) async fn write(&self, site: &Site, key: u8, bytes: Option<usize>) {
        let number = self.records.borrow().len();
        let (partition, sequence) =
            (i32::from(!number.is_multiple_of(2)), i32::try_from(number / 2).unwrap());
        let key = 2 * key + u8::from(partition == 1);
        let value = bytes.map(|bytes| format!("{number:bytes$}").into_bytes());
        let builder =
            RecordBatchBuilder::new(Offset(0)).producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
        let batch = builder
            .record(site.world.node("client").clock().unix_ms(), Some(&[b'k', key]), value.as_deref())
            .build();
        self.records.borrow_mut().push((key, value));
        let offset = self.steps.take(&site.world, site.write(None, partition, &batch)).await.unwrap();
        self.checksums
            .borrow_mut()
            .insert((partition, offset), model::RecordBatch::parse(&batch).unwrap().crc());
    }

    /// Check a restored cluster, and return the committed transactions in each partition.
    pub(super) async fn check(&self, site: &Site, point: Summary, is_compacted: bool) -> [usize; 2] {
        let (mut table, mut count, mut transactions) = (Table::new(), 0, [0; 2]);
        for (partition, committed) in (0..).zip(&mut transactions) {
            for consumed in site.consume_log(partition, is_compacted).await {
                let batch = consumed.batch();
                *committed +=
                    usize::from(batch.is_transactional() && !batch.is_control() && !consumed.is_aborted);
                for record in
                    batch.iter().map(Result::unwrap).filter(|_| batch.producer_id() == ProducerId(7))
                {
                    let written = self.checksums.borrow().get(&(partition, batch.base_offset().0)).copied();
                    assert!(is_compacted || written == Some(batch.crc()), "a record has changed or moved");
                    apply(&mut table, record.key.unwrap()[1], record.value.map(<[u8]>::to_vec));
                    count += 1;
                }
            }
        }
        let (records, lengths) = (self.records.borrow(), self.steps.within(point));
        let has_prefix = lengths.clone().filter(|length| is_compacted || *length == count).any(|length| {
            let mut expected = Table::new();
            records[..length].iter().for_each(|(key, value)| apply(&mut expected, *key, value.clone()));
            expected == table
        });
        assert!(
            has_prefix,
            "the records are not those of one instant: {count} for {lengths:?}, with the keys {:?}",
            table.keys()
        );
        transactions
    }
}

fn apply(table: &mut Table, key: u8, value: Option<Vec<u8>>) {
    table.remove(&key);
    table.extend(value.map(|it| (key, it)));
}
