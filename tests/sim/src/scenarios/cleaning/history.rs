//! All that was written to a compacted log, and by that the **invariants** of what is read of it:
//!
//! | name | what holds |
//! |---|---|
//! | written | each record is one that was committed, at its offset |
//! | newest | a record is missing only if one of its key is committed behind it, or if it is a tombstone |
//! | tombstones | such a one stays for `delete.retention.ms` from when it was written, and from when an older record of its key was last read |
//! | young | nothing is missing that is younger than `min.compaction.lag.ms` |
//! | clean | below the first dirty offset no key is there twice, and nothing that was aborted |
//! | markers | the end of a transaction stays as long as a record of it does |
//! | epochs | every offset is in a batch of the leader epoch that it was written in |
//! | producers | the last batch of a producer stays, if only without records |
//!
//! Source: Kafka's design page on log compaction ("what guarantees does it provide"); KIP-58, KIP-98, KIP-534.

use std::collections::{BTreeMap, BTreeSet};

use model::{EndMarker, LeaderEpoch, Offset, Producer, ProducerId, RecordBatch, Sequence};

use super::reading::{Reading, Record, records_of};
use crate::invariants::Broken;

pub(super) const DELETE_RETENTION_MS: u64 = 3_000;

/// The time of a tombstone counts from the beginning of the cleaning that removes what it outdates; none takes longer than this.
const CLEANING_MS_MAX: u64 = 1_000;

pub(super) struct History {
    pub(super) lag_min_ms: u64,
    pub(super) leader_epoch: LeaderEpoch,
    /// With their offsets and leader epochs.
    batches: Vec<Vec<u8>>,
    high_watermark: Offset,
    /// Where batches of a producer were cut off: a cleaning may have taken one of those for its last, as Kafka's does.
    cuts: BTreeMap<ProducerId, Offset>,
    /// When the last reading began that had the record at an offset.
    last_read_ms: BTreeMap<Offset, i64>,
}

/// What has become of records below the high watermark; those of open transactions are in neither.
#[derive(Default)]
struct Fates {
    committed: BTreeMap<Offset, Record>,
    aborted: BTreeSet<Offset>,
    /// Of each record in a transaction.
    markers: BTreeMap<Offset, Offset>,
}

impl History {
    pub(super) const fn new(lag_min_ms: u64) -> Self {
        Self {
            lag_min_ms,
            leader_epoch: LeaderEpoch(0),
            batches: Vec::new(),
            high_watermark: Offset::ZERO,
            cuts: BTreeMap::new(),
            last_read_ms: BTreeMap::new(),
        }
    }

    /// Note a batch that was given this offset.
    pub(super) fn append(&mut self, offset: Offset, batch: &[u8]) -> Result<(), Broken> {
        require(offset == self.end(), || format!("appended at {offset}, not at {}", self.end()))?;
        let (offset, epoch) = (offset.0.to_be_bytes(), self.leader_epoch.0.to_be_bytes());
        self.batches.push([&offset, &batch[8..12], &epoch, &batch[16..]].concat());
        Ok(())
    }

    /// Nothing that has been appended is undone any more.
    pub(super) fn commit(&mut self) {
        self.high_watermark = self.end();
    }

    /// Note that the log ends here, behind a cut or a start.
    pub(super) fn cut(&mut self, end: Offset) -> Result<(), Broken> {
        let kept = self.all().take_while(|batch| batch.next_offset() <= end).count();
        let cut_off: Vec<_> = self.all().skip(kept).map(|batch| (batch.producer_id(), end)).collect();
        self.cuts.extend(cut_off);
        self.batches.truncate(kept);
        if end == self.end() && end >= self.high_watermark { Ok(()) } else { Err(Broken::Cut(end)) }
    }

    /// Who a producer is by now, and its next sequence.
    pub(super) fn next_of(&self, id: i64) -> (Producer, Sequence) {
        let mut own = self.all().rev().filter(|batch| batch.producer_id() == ProducerId(id)).peekable();
        let producer = own.peek().map_or(Producer::new(id, 0), Producer::of);
        let last = own.find(|batch| !batch.is_control() && batch.producer_epoch() == producer.epoch);
        (producer, last.map_or(Sequence(0), |batch| batch.last_sequence().plus(1)))
    }

    pub(super) fn judge(&mut self, reading: &Reading) -> Result<(), Broken> {
        let fates = self.fates();
        for (offset, record) in &reading.records {
            require(fates.committed.get(offset) == Some(record), || {
                format!("written: {record:?} at {offset}")
            })?;
            self.last_read_ms.insert(*offset, reading.ms.start);
        }
        let committed =
            fates.committed.range(reading.offsets.start..reading.offsets.end.max(reading.offsets.start));
        for (offset, record) in committed.filter(|(offset, _)| !reading.records.contains_key(offset)) {
            self.check_missing(&fates, *offset, record, reading.ms.end)?;
        }
        check_clean(&fates, reading)?;
        check_markers(&fates, reading)?;
        self.check_epochs(reading)?;
        self.check_producers(reading)
    }

    fn check_epochs(&self, reading: &Reading) -> Result<(), Broken> {
        let written: BTreeMap<_, _> =
            self.all().map(|batch| (batch.base_offset(), batch.leader_epoch())).collect();
        reading.batches().try_for_each(|batch| {
            let mut within = written.range(batch.base_offset()..batch.next_offset());
            require(within.all(|(_, epoch)| *epoch == batch.leader_epoch()), || format!("epochs: {batch:?}"))
        })
    }

    fn check_missing(
        &self,
        fates: &Fates,
        offset: Offset,
        record: &Record,
        now_ms: i64,
    ) -> Result<(), Broken> {
        let lost =
            |invariant: &str| Err(Broken::Lost(format!("{invariant}: {record:?} at {offset}, by {now_ms}")));
        let has_passed = |ms: u64, since: i64| since.saturating_add_unsigned(ms) <= now_ms;
        let of_key = fates.committed.iter().filter(|(_, other)| other.key == record.key);
        let (older, newer): (Vec<Offset>, Vec<Offset>) =
            of_key.map(|(at, _)| *at).filter(|at| *at != offset).partition(|at| *at < offset);
        let mut older_read_ms = older.iter().filter_map(|at| self.last_read_ms.get(at));
        match () {
            () if !has_passed(self.lag_min_ms, record.timestamp) => lost("young"),
            () if !newer.is_empty() => Ok(()),
            () if record.value.is_some() => lost("newest"),
            () if has_passed(DELETE_RETENTION_MS, record.timestamp)
                && older_read_ms.all(|ms| has_passed(DELETE_RETENTION_MS - CLEANING_MS_MAX, *ms)) =>
            {
                Ok(())
            }
            () => lost("tombstones"),
        }
    }

    fn check_producers(&self, reading: &Reading) -> Result<(), Broken> {
        let found: BTreeSet<_> = reading.batches().map(|it| (it.producer_id(), it.last_offset())).collect();
        let of_producers = self.all().filter(|batch| batch.producer_id().is_some());
        let last = of_producers.filter(|batch| !batch.is_control()).map(|batch| (batch.producer_id(), batch));
        for (id, batch) in last.collect::<BTreeMap<_, _>>() {
            let counts = reading.offsets.contains(&batch.last_offset())
                && self.cuts.get(&id).is_none_or(|cut| *cut <= batch.base_offset())
                && batch.producer_epoch() == self.next_of(id.0).0.epoch;
            require(!counts || found.contains(&(id, batch.last_offset())), || {
                format!("producers: {batch:?}")
            })?;
        }
        Ok(())
    }

    fn fates(&self) -> Fates {
        let (mut fates, mut open) = (Fates::default(), BTreeMap::<ProducerId, Vec<_>>::new());
        for batch in self.all().take_while(|batch| batch.next_offset() <= self.high_watermark) {
            if let Some(marker) = EndMarker::of(&batch) {
                let records = open.remove(&batch.producer_id()).unwrap_or_default();
                fates.markers.extend(records.iter().map(|(offset, _)| (*offset, batch.base_offset())));
                match marker.commits {
                    true => fates.committed.extend(records),
                    false => fates.aborted.extend(records.iter().map(|(offset, _)| offset)),
                }
            } else if batch.is_transactional() {
                open.entry(batch.producer_id()).or_default().extend(records_of(&batch));
            } else {
                fates.committed.extend(records_of(&batch));
            }
        }
        fates
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = RecordBatch<'_>> {
        self.batches.iter().map(|bytes| RecordBatch::parse(bytes).expect("the test built it"))
    }

    fn end(&self) -> Offset {
        self.all().next_back().map_or(Offset::ZERO, |batch| batch.next_offset())
    }
}

fn check_clean(fates: &Fates, reading: &Reading) -> Result<(), Broken> {
    let clean = reading.offsets.start..reading.first_dirty;
    let mut keys = BTreeSet::new();
    let stored = reading.batches().flat_map(|batch| records_of(&batch));
    for (offset, Record { key, .. }) in stored.filter(|(offset, _)| clean.contains(offset)) {
        let is_needed = !fates.aborted.contains(&offset) && keys.insert(key);
        require(is_needed, || format!("clean: the record at {offset} is in {clean:?}"))?;
    }
    Ok(())
}

fn check_markers(fates: &Fates, reading: &Reading) -> Result<(), Broken> {
    let found: BTreeSet<_> =
        reading.batches().filter(|it| EndMarker::of(it).is_some()).map(|it| it.base_offset()).collect();
    let stored = reading.batches().flat_map(|batch| records_of(&batch));
    stored.filter_map(|(offset, _)| fates.markers.get(&offset)).try_for_each(|marker| {
        require(found.contains(marker) || *marker >= reading.offsets.end, || {
            format!("markers: none at {marker}")
        })
    })
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    holds.then_some(()).ok_or_else(|| Broken::Wrong(what()))
}
