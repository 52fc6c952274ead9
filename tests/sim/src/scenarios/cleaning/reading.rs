//! What a `read_committed` consumer gets of a whole log, while that may be cleaned.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use model::{EndMarker, Offset, RecordBatch};
use runtime::sim::SimEffects;
use runtime::{Clock, Effects};

use crate::invariants::Broken;
use crate::server::SimLog;

/// A record without its offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: String,
    pub(super) value: Option<String>,
    pub(super) timestamp: i64,
}

pub(super) struct Reading {
    /// From the start of the log to its last stable offset.
    pub(super) offsets: Range<Offset>,
    /// When it began and ended.
    pub(super) ms: Range<i64>,
    /// When it began.
    pub(super) first_dirty: Offset,
    /// What the consumer hands on.
    pub(super) records: BTreeMap<Offset, Record>,
    /// All that it was sent, by last offsets.
    batches: BTreeMap<Offset, Bytes>,
}

impl Reading {
    /// Read so many bytes at a time.
    pub(super) async fn of(log: &Rc<SimLog>, effects: &SimEffects, bytes_max: usize) -> Result<Self, Broken> {
        let unreadable = |error: storage::ReadError| Broken::Unreadable(error.to_string());
        let (offsets, began) = (log.log_start_offset()..log.last_stable_offset(), effects.clock().unix_ms());
        let (first_dirty, mut next) = (log.first_dirty_offset(), offsets.start);
        let (mut records, mut batches) = (BTreeMap::new(), BTreeMap::new());
        while next < offsets.end {
            let read = log.read(next, bytes_max, true, offsets.end).await.map_err(unreadable)?;
            let bytes = Bytes::from(Vec::from_iter(read.in_memory()).concat());
            let found: Vec<_> = model::batches(&bytes).map_while(Result::ok).collect();
            let Some(end) = found.last().map(RecordBatch::next_offset) else {
                return Err(Broken::Stuck(format!("nothing is read at {next}")));
            };
            let (aborted, _) = log.aborted_transactions(next, end, end).await.map_err(unreadable)?;
            let (mut aborted, mut aborting) = (aborted, BTreeSet::new());
            for batch in found {
                let begun = aborted.extract_if(.., |it| it.first_offset <= batch.last_offset());
                aborting.extend(begun.map(|it| it.producer_id));
                if EndMarker::of(&batch).is_some_and(|marker| !marker.commits) {
                    aborting.remove(&batch.producer_id());
                } else if !aborting.contains(&batch.producer_id()) {
                    records.extend(records_of(&batch).filter(|(offset, _)| *offset >= next));
                }
                batches.insert(batch.last_offset(), bytes.slice_ref(batch.bytes()));
            }
            next = end;
        }
        Ok(Self { offsets, ms: began..effects.clock().unix_ms(), first_dirty, records, batches })
    }

    pub(super) fn batches(&self) -> impl DoubleEndedIterator<Item = RecordBatch<'_>> {
        self.batches.values().map(|bytes| RecordBatch::parse(bytes).expect("it was parsed before"))
    }

    /// The first tombstone, or marker that aborts.
    pub(super) fn first_expiring(&self) -> Option<Offset> {
        let tombstone =
            self.records.iter().find(|(_, record)| record.value.is_none()).map(|(offset, _)| *offset);
        let abort = self.batches().find(|batch| EndMarker::of(batch).is_some_and(|marker| !marker.commits));
        tombstone.into_iter().chain(abort.map(|batch| batch.base_offset())).min()
    }
}

/// None of a control batch.
pub(super) fn records_of<'a>(batch: &RecordBatch<'a>) -> impl Iterator<Item = (Offset, Record)> + use<'a> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (!batch.is_control()).then(|| batch.iter()).into_iter().flatten().map(move |record| {
        let record = record.expect("nothing here is compressed");
        let key = text(record.key.unwrap_or_default());
        (record.offset, Record { key, value: record.value.map(text), timestamp: record.timestamp })
    })
}
