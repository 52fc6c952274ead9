//! A share-partition: a queue whose entries are runs of a topic's offsets.
//!
//! In such an entry, `offset` is the first offset, `payload` the number of records, `failures` their delivery count, and `expiry` always
//! a time. So the queue's FIFOs, pages and timers work on runs, and its payload totals count records.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use queue_types::{PipeId, ShareEpochs, ShareKey, ShareRecords, ShareSettings, ShareWork};
use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::offsets::{OffsetSet, span};
use super::{shrink_tree, tree_memory};

impl Entry {
    pub(crate) fn offsets(&self) -> Range<u64> {
        span(self.offset, self.payload)
    }

    /// The records of this run that are in `range`, if any.
    pub(crate) fn part(&self, range: Range<u64>) -> Option<Self> {
        let offset = self.offset.max(range.start);
        let count = self.offsets().end.min(range.end).checked_sub(offset).filter(|&count| count > 0)?;
        let bytes = (u64::from(self.bytes) * count).div_ceil(self.payload.into());
        Some(Self { offset, payload: count.try_into().ok()?, bytes: bytes.try_into().ok()?, ..*self })
    }

    pub(crate) fn records(&self) -> ShareRecords {
        ShareRecords { offsets: self.offsets(), deliveries: self.failures, bytes: self.bytes }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) run: Entry,
    pub(crate) member: u64,
    pub(crate) until: u64,
}

/// The partition leader that feeds it and hands out its records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) epochs: ShareEpochs,
    pub(crate) pipe: PipeId,
    pub(crate) client: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShareChange {
    Own(Owner),
    Configure(ShareSettings),
    /// The new cursor, and the runs that have become unfinished.
    Fed(u64, Vec<(u64, u32)>),
    Trim(u64),
    Lock(Lock),
    /// Remove the locks on this many records from an offset on.
    Unlock(u64, u64),
    Finish(u64, u32),
    /// `Unlock` and `Finish` in one.
    Accept(u64, u64),
    Return(Entry),
    /// Remove the returned run with this priority and first offset.
    Reclaim(u8, u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) key: ShareKey,
    pub(crate) owner: Owner,
    pub(crate) settings: ShareSettings,
    pub(crate) cursor: u64,
    /// Entries below it are dropped when they come up.
    pub(crate) log_start: u64,
    pub(crate) unfinished: OffsetSet,
    /// By first offset.
    pub(crate) locks: BTreeMap<u64, Lock>,
    pub(crate) locked_records: u64,
    /// Runs that go out before the FIFO of their priority. The parts of a run have no ids of their own, so they cannot return to it.
    pub(crate) returned: BTreeMap<(Reverse<u8>, u64), Entry>,
    pub(crate) returned_records: u64,
    /// When to look for locks that have timed out and returned runs that have expired.
    #[serde(skip)]
    pub(crate) check_at: u64,
    /// What the owner was last told.
    #[serde(skip)]
    pub(crate) reported: ShareWork,
}

impl Share {
    pub(super) fn new(key: ShareKey, cursor: u64) -> Self {
        Self {
            key,
            owner: Owner::default(),
            settings: ShareSettings::default(),
            cursor,
            log_start: 0,
            unfinished: OffsetSet::default(),
            locks: BTreeMap::new(),
            locked_records: 0,
            returned: BTreeMap::new(),
            returned_records: 0,
            check_at: 0,
            reported: ShareWork::default(),
        }
    }

    pub(super) fn apply(&mut self, change: &ShareChange) -> Option<()> {
        match *change {
            ShareChange::Own(owner) => self.owner = owner,
            ShareChange::Configure(ref settings) => self.settings.clone_from(settings),
            ShareChange::Fed(cursor, ref runs) => {
                self.cursor = cursor;
                runs.iter().for_each(|&(first, count)| self.unfinished.insert(first, count));
            }
            ShareChange::Trim(log_start) => {
                (self.log_start, self.cursor) = (log_start, self.cursor.max(log_start));
                self.unfinished.remove(0..log_start);
            }
            ShareChange::Lock(lock) => self.lock(lock)?,
            ShareChange::Unlock(first, count) => self.unlock(first..first.checked_add(count)?)?,
            ShareChange::Finish(first, count) => self.unfinished.remove(span(first, count)),
            ShareChange::Accept(first, count) => {
                self.unlock(first..first.checked_add(count)?)?;
                self.unfinished.remove(first..first + count);
            }
            ShareChange::Return(run) => {
                self.returned_records = self.returned_records.checked_add(run.payload.into())?;
                self.check_at = self.check_at.min(run.expiry.get());
                self.returned.insert((Reverse(run.priority), run.offset), run);
            }
            ShareChange::Reclaim(priority, first) => {
                let run = self.returned.remove(&(Reverse(priority), first))?;
                self.returned_records = self.returned_records.checked_sub(run.payload.into())?;
            }
        }
        Some(())
    }

    fn lock(&mut self, lock: Lock) -> Option<()> {
        self.locked_records = self.locked_records.checked_add(lock.run.payload.into())?;
        self.check_at = self.check_at.min(lock.until);
        self.locks.insert(lock.run.offset, lock).is_none().then_some(())
    }

    fn unlock(&mut self, range: Range<u64>) -> Option<()> {
        while let Some((&first, &lock)) = self.locks.range(..range.end).next_back()
            && lock.run.offsets().end > range.start
        {
            self.locks.remove(&first);
            self.locked_records = self.locked_records.checked_sub(lock.run.payload.into())?;
            for run in
                [0..range.start, range.end..u64::MAX].into_iter().filter_map(|rest| lock.run.part(rest))
            {
                self.lock(Lock { run, ..lock })?;
            }
        }
        Some(())
    }

    /// The parts of locks that are in `range`, ascending.
    pub(crate) fn locks_in(&self, range: Range<u64>) -> impl Iterator<Item = Lock> {
        let from = self.locks.range(..=range.start).next_back().map_or(range.start, |(first, _)| *first);
        let locks = self.locks.range(from..range.end.max(from));
        locks.filter_map(move |(_, lock)| Some(Lock { run: lock.run.part(range.clone())?, ..*lock }))
    }

    pub(crate) fn start(&self) -> u64 {
        self.unfinished.first().unwrap_or(self.cursor)
    }

    pub(super) fn shrink(&mut self) -> usize {
        shrink_tree(&mut self.locks);
        shrink_tree(&mut self.returned);
        self.key.group.len()
            + self.unfinished.memory()
            + tree_memory(&self.locks)
            + tree_memory(&self.returned)
    }
}
