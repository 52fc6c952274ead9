//! The messages that a relay holds for one direction, from their delivery until their acknowledgement.
//!
//! Invariant: a message is acknowledged only after the target has confirmed it, and messages are sent in the order of their delivery.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use crate::mutant::{Mutant, planted};

/// The most messages in flight, and so the most that one failure repeats.
pub(crate) const WINDOW_MAX: u16 = 1000;
/// The memory of a message beside its own bytes.
const OVERHEAD_BYTES: usize = 256;
const RETRY_PAUSE_MS: RangeInclusive<u64> = 100..=2_000;

struct Held<M> {
    sequence: u64,
    /// `None` once it only waits for its acknowledgement.
    message: Option<M>,
    bytes: usize,
    /// What the source is acknowledged with, unless it expects nothing.
    tag: Option<u64>,
}

/// The oldest message that the target has not taken. Only that one is sent until it is confirmed.
struct Refusal {
    sequence: u64,
    cause: String,
    pause_ms: u64,
    retry_at_ms: u64,
}

pub(crate) struct Window<M> {
    held: VecDeque<Held<M>>,
    bytes: usize,
    last_sequence: u64,
    /// No message below this sequence waits to be sent.
    cursor: u64,
    /// The sequence of each message in flight, by the number that the target confirms.
    in_flight: BTreeMap<u64, u64>,
    /// How many may be in flight. It is 1 after a failure, and grows with each confirm.
    allowance: u16,
    refusal: Option<Refusal>,
    pub(crate) confirmed: u64,
    pub(crate) dropped: u64,
    pub(crate) last_drop: Option<String>,
}

impl<M> Window<M> {
    pub(crate) const fn new() -> Self {
        Self {
            held: VecDeque::new(),
            bytes: 0,
            last_sequence: 0,
            cursor: 0,
            in_flight: BTreeMap::new(),
            allowance: 1,
            refusal: None,
            confirmed: 0,
            dropped: 0,
            last_drop: None,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.held.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the source waits for an acknowledgement.
    pub(crate) fn has_tags(&self) -> bool {
        self.held.iter().any(|it| it.tag.is_some())
    }

    /// The messages that the target has not confirmed.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &M> {
        self.held.iter().filter_map(|it| it.message.as_ref())
    }

    pub(crate) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn is_in_flight(&self, number: u64) -> bool {
        self.in_flight.contains_key(&number)
    }

    pub(crate) fn in_flight(&self) -> impl Iterator<Item = (u64, Option<&M>)> {
        self.in_flight.iter().map(|(number, sequence)| {
            (*number, self.find(*sequence).and_then(|at| self.held[at].message.as_ref()))
        })
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_ref().map(|it| &*it.cause)
    }

    /// The message that holds back the others.
    pub(crate) fn refused(&self) -> Option<&M> {
        self.held[self.find(self.refusal.as_ref()?.sequence)?].message.as_ref()
    }

    /// Add a delivery. Without a message, it is only acknowledged in its turn.
    pub(crate) fn push(&mut self, message: Option<M>, bytes: usize, tag: Option<u64>) {
        self.last_sequence += 1;
        self.bytes += bytes + OVERHEAD_BYTES;
        self.held.push_back(Held {
            sequence: self.last_sequence,
            message,
            bytes: bytes + OVERHEAD_BYTES,
            tag,
        });
    }

    /// The message to send now, if the target takes `limit` at once. The caller then calls [`Self::sent`] or [`Self::skip`].
    pub(crate) fn due(&mut self, now_ms: u64, limit: u16) -> Option<&M> {
        if self.in_flight.len() >= self.allowance.min(limit).into()
            || self.refusal.as_ref().is_some_and(|it| now_ms < it.retry_at_ms)
        {
            return None;
        }
        let first = self.held.partition_point(|it| it.sequence < self.cursor);
        let found = self.held.range(first..).find(|it| it.message.is_some());
        self.cursor = found.map_or(self.last_sequence + 1, |it| it.sequence);
        found?.message.as_ref()
    }

    /// The due message is in flight with this number.
    pub(crate) fn sent(&mut self, number: u64) {
        if planted(Mutant::AcknowledgesEarly) {
            return self.skip();
        }
        self.in_flight.insert(number, self.cursor);
        self.cursor += 1;
    }

    /// The due message needs no confirm.
    pub(crate) fn skip(&mut self) {
        self.finish(self.cursor);
    }

    /// The lowest number in flight among these.
    pub(crate) fn first_in_flight(&self, numbers: RangeInclusive<u64>) -> Option<u64> {
        self.in_flight.range(numbers).next().map(|(number, _)| *number)
    }

    /// The target has stored a message.
    pub(crate) fn confirm(&mut self, number: u64) {
        self.confirmed += u64::from(self.give_up(number));
    }

    /// A message is not to be sent again. Returns whether it was in flight.
    pub(crate) fn give_up(&mut self, number: u64) -> bool {
        self.in_flight.remove(&number).map(|sequence| self.finish(sequence)).is_some()
    }

    /// Count a message that is given up.
    pub(crate) fn note_drop(&mut self, cause: String) {
        (self.dropped, self.last_drop) = (self.dropped + 1, Some(cause));
    }

    /// A message has to be sent again.
    pub(crate) fn refuse(&mut self, now_ms: u64, number: u64, cause: &str) {
        if planted(Mutant::IgnoresRefusal) {
            return self.confirm(number);
        }
        let Some(sequence) = self.in_flight.remove(&number).filter(|it| self.find(*it).is_some()) else {
            return;
        };
        (self.cursor, self.allowance) = (self.cursor.min(sequence), 1);
        if self.refusal.as_ref().is_none_or(|it| sequence <= it.sequence) {
            let pause_ms = self
                .refusal
                .as_ref()
                .map_or(0, |it| 2 * it.pause_ms)
                .clamp(*RETRY_PAUSE_MS.start(), *RETRY_PAUSE_MS.end());
            self.refusal =
                Some(Refusal { sequence, cause: cause.to_owned(), pause_ms, retry_at_ms: now_ms + pause_ms });
        }
    }

    /// The connection to the target has ended. One of the messages in flight may be the cause.
    pub(crate) fn lose_target(&mut self, now_ms: u64, cause: &str) {
        while let Some(number) = self.first_in_flight(0..=u64::MAX) {
            self.refuse(now_ms, number, cause);
        }
    }

    /// The connection to the source has ended, and its tags with it.
    pub(crate) fn lose_source(&mut self) {
        self.held.iter_mut().for_each(|it| it.tag = None);
    }

    /// Forget the messages that the source will deliver again. A refused one stays, to find out when the target takes messages again.
    pub(crate) fn forget(&mut self, is_redelivered: impl Fn(&M) -> bool) {
        let refused = self.refusal.as_ref().map(|it| it.sequence);
        self.held.retain(|it| {
            Some(it.sequence) == refused
                || it.message.as_ref().is_some_and(|message| !is_redelivered(message))
        });
        self.bytes = self.held.iter().map(|it| it.bytes).sum();
    }

    /// The next tag to acknowledge. All earlier ones have been returned.
    pub(crate) fn next_acknowledgement(&mut self) -> Option<u64> {
        while let Some(done) = self.held.pop_front_if(|it| it.message.is_none()) {
            self.bytes -= done.bytes;
            if done.tag.is_some() {
                return done.tag;
            }
        }
        None
    }

    /// The tags of confirmed messages that wait for an earlier one.
    pub(crate) fn confirmed_tags(&self) -> impl Iterator<Item = u64> {
        self.held.iter().filter(|it| it.message.is_none()).filter_map(|it| it.tag)
    }

    fn find(&self, sequence: u64) -> Option<usize> {
        self.held.binary_search_by_key(&sequence, |it| it.sequence).ok()
    }

    fn finish(&mut self, sequence: u64) {
        if let Some(at) = self.find(sequence) {
            self.held[at].message = None;
        }
        self.refusal.take_if(|it| it.sequence == sequence);
        if self.refusal.is_none() {
            self.allowance = WINDOW_MAX.min(self.allowance + 1);
        }
    }
}
