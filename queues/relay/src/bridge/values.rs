//! What both brokers retain, as far as a copy of the retained messages has seen it, so that the copy forwards only the differences.
//!
//! A copied value looks like a live message with the retain flag. A broker sends one copy for each matching filter, so at most that
//! many equal messages are skipped. Topics have their local names.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mqtt::Publish;

use super::{LOCAL, REMOTE};
use crate::End;
use crate::mutant::{Mutant, planted};

/// The values of further topics are forwarded even if they are equal.
pub(super) const TOPICS_MAX: usize = 1 << 16;

/// A message with the retain flag.
#[derive(Clone, Copy)]
pub(super) struct Value {
    pub(super) topic: u64,
    payload: u64,
    pub(super) qos: u8,
    /// It has passed this bridge before, so it comes from the other broker.
    pub(super) has_passed: bool,
    /// How many of the bridge's filters match it at its broker.
    pub(super) filters: u16,
}

impl Value {
    pub(super) fn new(topic: &str, publish: &Publish<'_>, has_passed: bool, filters: usize) -> Self {
        let hash = |bytes: &[u8]| BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes);
        let filters = u16::try_from(filters).unwrap_or(u16::MAX);
        Self {
            topic: hash(topic.as_bytes()),
            payload: hash(publish.payload),
            qos: publish.qos,
            has_passed,
            filters,
        }
    }
}

#[derive(Default)]
struct Topic {
    /// By end, the value that need not be forwarded to it.
    known: [Option<u64>; 2],
    /// By end, the messages since its retained messages were requested.
    arrivals: [u16; 2],
    /// The local value comes from the remote broker.
    is_imported: bool,
}

impl Topic {
    /// Count a message, and return whether it can be the copy of a value that the other end has.
    fn is_repeat(&mut self, from: End, value: Value) -> bool {
        self.arrivals[from] = self.arrivals[from].saturating_add(1);
        self.arrivals[from] <= value.filters && self.known[1 - from] == Some(value.payload)
    }

    /// A redelivery must not count as a repeat, because the bridge may have discarded the first delivery.
    const fn forward(&mut self, from: End, value: Value) {
        (self.known[1 - from], self.arrivals[from]) = (Some(value.payload), u16::MAX);
    }

    /// Whether the remote broker has lost the local value, which came from it. A value that is merely missing may have been deleted.
    fn is_lost(&self, is_full: bool) -> bool {
        self.is_imported && self.known[REMOTE].map_or(is_full, |it| Some(it) != self.known[LOCAL])
    }
}

#[derive(Default)]
pub(super) struct Values {
    topics: BTreeMap<u64, Topic>,
}

impl Values {
    /// Note a local value. A live message for its topic is at least as new.
    pub(super) fn survey(&mut self, value: Value) {
        if let Some(topic) = self.topic(value).filter(|it| it.known[LOCAL].is_none()) {
            (topic.known[LOCAL], topic.is_imported) = (Some(value.payload), value.has_passed);
        }
    }

    /// The retained messages of this end are requested now.
    pub(super) fn request(&mut self, end: End) {
        self.topics.values_mut().for_each(|it| it.arrivals[end] = 0);
    }

    /// Note a message of the remote broker, and return whether to forward it. `has_hops` says whether that broker keeps the hop list.
    pub(super) fn inward(&mut self, value: Value, may_be_copy: bool, has_hops: bool) -> bool {
        let Some(topic) = self.topic(value) else { return !value.has_passed };
        topic.known[REMOTE] = Some(value.payload);
        let is_repeat = topic.is_repeat(REMOTE, value) && may_be_copy && (topic.is_imported || !has_hops);
        if value.has_passed || (is_repeat && !planted(Mutant::CopiesEqualValues)) {
            return false;
        }
        topic.forward(REMOTE, value);
        topic.is_imported = true;
        true
    }

    /// Note a live local message. Unless it reaches the remote broker `before_request`, the inward copy still has the previous value,
    /// which must not replace it.
    pub(super) fn change(&mut self, value: Value, before_request: bool) {
        let Some(topic) = self.topic(value) else { return };
        topic.known[REMOTE] = Some(value.payload);
        if before_request {
            (topic.known[LOCAL], topic.is_imported) = (Some(value.payload), false);
        }
    }

    /// Whether the outward copy has to include values that came from the remote broker.
    pub(super) fn has_lost(&self, is_full: bool) -> bool {
        self.topics.values().any(|it| it.is_lost(is_full))
    }

    /// Note a local message during the outward copy, and return whether to forward it.
    pub(super) fn outward(&mut self, value: Value, is_full: bool) -> bool {
        let Some(topic) = self.topic(value) else { return !value.has_passed };
        let is_forwarded = if value.has_passed {
            topic.is_lost(is_full) && topic.known[LOCAL] == Some(value.payload)
        } else {
            !topic.is_repeat(LOCAL, value) || topic.is_imported
        };
        if is_forwarded {
            topic.forward(LOCAL, value);
            topic.is_imported = false;
        }
        is_forwarded
    }

    fn topic(&mut self, value: Value) -> Option<&mut Topic> {
        if self.topics.len() >= TOPICS_MAX {
            return self.topics.get_mut(&value.topic);
        }
        Some(self.topics.entry(value.topic).or_default())
    }
}
