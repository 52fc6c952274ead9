//! Orders the parcels of a journal's shards into entries, and decides when a half may be used again. Pure.
//!
//! A parcel is what one shard has collected for the next entry. Parcels that wait at the same time share an entry.
//!
//! Invariants:
//! - Entries are acknowledged in order, and so are the parcels of each shard.
//! - After a refusal, no parcel of that shard is written that it built before it knew of the refusal. Such a parcel would leave a gap in a log.
//! - The first entry of a half has no parcels, and is in flight alone.
//! - A half is used again only after every shard that had a parcel in it has freed it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use runtime::Monotonic;

use super::entry::{EntryId, HEADER_SIZE};
use crate::mutant::{Mutant, planted};
use crate::segment::tail::to_u64;
use crate::segment::{PAGE, page_up};

/// An entry or a parcel takes nothing more once it has this size.
pub(super) const ENTRY_BYTES_MAX: usize = 256 << 10;

/// While the device is busy with one entry, the next is on its way.
pub(super) const ENTRIES_IN_FLIGHT_MAX: usize = 2;

/// The unit of [`Notice::Filled`] and [`Turn::phase`].
pub(super) const WHOLE: u64 = 1 << 16;

/// While a half fills, each shard that holds the other one gets this many reminders.
const REMINDERS: u64 = 16;

#[derive(Debug)]
pub(super) struct Parcel<T> {
    pub(super) shard: usize,
    /// How many refusals its shard had seen.
    pub(super) refusals: u64,
    pub(super) bytes: usize,
    pub(super) content: T,
}

/// A message to one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Notice {
    /// Its oldest parcel is durable, in this half, which is this full.
    Written { half: usize, filled: u64 },
    /// Only its `kept` oldest parcels will be written.
    Refused { kept: usize },
    /// It holds a half that has become the older one.
    Turned(Turn),
    /// It still holds the older half, and the newer one is this full.
    Filled(u64),
    /// It has to start the next entry itself, because the shard that would have done so is closing.
    TakeOver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Turn {
    pub(super) half: usize,
    /// How long the half took to fill.
    pub(super) lasted: Duration,
    pub(super) holders: usize,
    /// Differs between the holders, so that they do not write their segments at the same moment.
    pub(super) phase: u64,
}

/// An entry that has its place, and must be written.
#[derive(Debug)]
pub(super) struct Placed<T, M> {
    pub(super) id: EntryId,
    pub(super) history: u32,
    pub(super) position: u64,
    pub(super) contents: Vec<T>,
    pub(super) memory: M,
}

#[derive(Debug)]
struct Flight {
    id: EntryId,
    /// One for each parcel.
    shards: Vec<usize>,
    is_written: bool,
}

#[derive(Debug)]
pub(super) struct Sequencer<T> {
    half_bytes: u64,
    half: usize,
    /// Within the half.
    position: u64,
    next: EntryId,
    half_began: Monotonic,
    /// When an entry first found this half full and the older one still needed.
    full_since: Option<Monotonic>,
    waiting: VecDeque<Parcel<T>>,
    in_flight: VecDeque<Flight>,
    /// By shard.
    refusals: Vec<u64>,
    newer_holders: BTreeSet<usize>,
    /// The next one to be reminded is first.
    older_holders: VecDeque<usize>,
    reminder_credit: u64,
    /// Whether a small entry may start beside another one.
    pub(super) overlaps: bool,
    /// The caller delivers these in order.
    pub(super) notices: Vec<(usize, Notice)>,
}

impl<T> Sequencer<T> {
    /// For a file of zeros.
    pub(super) fn new(shards: usize, half_bytes: u64, generation: u64, now: Monotonic) -> Self {
        Self {
            half_bytes,
            // As if the second half were full: the first entry begins the first one.
            half: 1,
            position: half_bytes,
            next: EntryId { generation, sequence: 0 },
            half_began: now,
            full_since: None,
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            refusals: vec![0; shards],
            newer_holders: BTreeSet::new(),
            older_holders: VecDeque::new(),
            reminder_credit: 0,
            overlaps: true,
            notices: Vec::new(),
        }
    }

    pub(super) fn submit(&mut self, parcel: Parcel<T>) {
        if parcel.refusals == self.refusals[parcel.shard] || planted(Mutant::WritesAfterRefusal) {
            self.waiting.push_back(parcel);
        }
    }

    pub(super) fn note_written(&mut self, id: EntryId) {
        let is_meant = |flight: &&mut Flight| flight.id == id || planted(Mutant::AcknowledgesEarlierEntry);
        self.in_flight.iter_mut().filter(is_meant).for_each(|flight| flight.is_written = true);
        while let Some(flight) = self.in_flight.pop_front_if(|first| first.is_written) {
            for shard in flight.shards {
                self.newer_holders.insert(shard);
                self.notices.push((shard, Notice::Written { half: self.half, filled: self.filled() }));
            }
        }
    }

    /// The shard's segments have all its data of the older half.
    pub(super) fn note_freed(&mut self, shard: usize) {
        self.older_holders.retain(|holder| *holder != shard && !planted(Mutant::FreesHalfForAll));
    }

    /// The shard's segments have all its data, and it sends no more.
    pub(super) fn note_left(&mut self, shard: usize) {
        self.newer_holders.remove(&shard);
        self.note_freed(shard);
    }

    /// The shard of the first parcel, if another entry may start. Beside an entry in flight, a small one needs at least as many parcels. Otherwise
    /// the shards split into a large and a tiny group, and the tiny one costs a whole write.
    pub(super) fn first_due(&self) -> Option<usize> {
        let may_follow = |ahead: &Flight| {
            let is_enough = self.overlaps && self.waiting.len() >= ahead.shards.len();
            ahead.id.sequence > 0 && (is_enough || self.next_parcels().1 >= ENTRY_BYTES_MAX / 2)
        };
        let is_free = self.in_flight.len() < ENTRIES_IN_FLIGHT_MAX && self.in_flight.iter().all(may_follow);
        self.waiting.front().filter(|_| is_free).map(|parcel| parcel.shard)
    }

    /// Whether the parcels are to wait for the older half instead of being refused. They do for at most `wait_max` in each half.
    pub(super) fn awaits_half(&mut self, now: Monotonic, wait_max: Duration) -> bool {
        if self.older_holders.is_empty() || !self.is_full_for(self.next_parcels().1) {
            return false;
        }
        if self.full_since.is_none() {
            self.remind_all();
        }
        now < *self.full_since.get_or_insert(now) + wait_max
    }

    fn is_full_for(&self, bytes: usize) -> bool {
        self.position + to_u64(bytes) > self.half_bytes
    }

    fn remind_all(&mut self) {
        self.notices.extend(self.older_holders.iter().map(|shard| (*shard, Notice::Filled(WHOLE))));
    }

    /// Place the next entry, if one is due. The parcels are refused if the file is full, or if `allocate` has no memory for so many bytes.
    pub(super) fn next_entry<M>(
        &mut self,
        now: Monotonic,
        allocate: impl FnOnce(usize) -> Option<M>,
    ) -> Option<Placed<T, M>> {
        self.first_due()?;
        let (mut count, mut bytes) = self.next_parcels();
        let turns = self.is_full_for(bytes);
        if count == 0 || (turns && !self.older_holders.is_empty()) {
            self.remind_all();
            return self.refuse();
        }
        if turns {
            self.in_flight.is_empty().then_some(())?;
            (count, bytes) = (0, HEADER_SIZE);
        }
        let Some(memory) = allocate(bytes) else { return self.refuse() };
        let history = if turns { self.turn(now) } else { (1 << self.in_flight.len()) - 1 };
        let (id, position) = (self.next, to_u64(self.half) * self.half_bytes + self.position);
        let (shards, contents) = self.waiting.drain(..count).map(|it| (it.shard, it.content)).unzip();
        self.in_flight.push_back(Flight { id, shards, is_written: false });
        self.next.sequence += 1;
        self.advance(page_up(to_u64(bytes)));
        Some(Placed { id, history, position, contents, memory })
    }

    /// How many parcels the next entry takes, and its size.
    fn next_parcels(&self) -> (usize, usize) {
        let (mut count, mut bytes) = (0, HEADER_SIZE);
        for parcel in &self.waiting {
            if bytes >= ENTRY_BYTES_MAX || to_u64(bytes + parcel.bytes) > self.half_bytes - PAGE {
                break;
            }
            (count, bytes) = (count + 1, bytes + parcel.bytes);
        }
        (count, bytes)
    }

    fn refuse<M>(&mut self) -> Option<M> {
        for shard in BTreeSet::from_iter(self.waiting.drain(..).map(|parcel| parcel.shard)) {
            let kept = self.in_flight.iter().flat_map(|it| &it.shards).filter(|it| **it == shard).count();
            self.refusals[shard] += 1;
            self.notices.push((shard, Notice::Refused { kept }));
        }
        None
    }

    /// Begin the other half. Returns the number of entries in this one.
    fn turn(&mut self, now: Monotonic) -> u32 {
        self.older_holders.extend(std::mem::take(&mut self.newer_holders));
        let (half, lasted, holders) = (self.half, now.since(self.half_began), self.older_holders.len());
        for (index, shard) in (0..).zip(&self.older_holders) {
            let phase = index * WHOLE / to_u64(holders);
            self.notices.push((*shard, Notice::Turned(Turn { half, lasted, holders, phase })));
        }
        let entries = u32::try_from(self.next.sequence).expect("a half has few entries");
        (self.half, self.position, self.half_began, self.full_since) = (1 - half, 0, now, None);
        self.next = EntryId { generation: self.next.generation + 1, sequence: 0 };
        entries
    }

    /// A holder without new parcels would not learn otherwise how much time it has left.
    fn advance(&mut self, length: u64) {
        self.position += length;
        self.reminder_credit += (length * REMINDERS).min(self.half_bytes) * to_u64(self.older_holders.len());
        while self.reminder_credit >= self.half_bytes {
            self.reminder_credit -= self.half_bytes;
            self.notices.push((self.older_holders[0], Notice::Filled(self.filled())));
            self.older_holders.rotate_left(1);
        }
    }

    const fn filled(&self) -> u64 {
        self.position * WHOLE / self.half_bytes
    }
}

#[cfg(test)]
#[path = "sequencer_test.rs"]
mod sequencer_test;
