//! What both brokers retain, as far as a copy of the retained messages has seen it, so that the copy forwards only the differences.
//!
//! A copied value looks like a live message with the retain flag. A broker sends one copy for each matching filter, so at most that
//! many equal messages are skipped. Topics have their local names.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mqtt::Publish;

use super::retained::{Round, Stage};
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
    has_passed: bool,
    /// How often its broker sends it in a copy.
    pub(super) copies: u16,
    is_outgoing: bool,
}

impl Value {
    /// `is_outgoing` says whether the bridge forwards the local messages of its topic.
    pub(super) fn new(
        topic: &str,
        publish: &Publish<'_>,
        has_passed: bool,
        filters: usize,
        is_outgoing: bool,
    ) -> Self {
        let hash = |bytes: &[u8]| BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes);
        // A deletion is never a copy.
        let copies = if publish.payload.is_empty() { 0 } else { u16::try_from(filters).unwrap_or(u16::MAX) };
        Self {
            topic: hash(topic.as_bytes()),
            payload: hash(publish.payload),
            qos: publish.qos,
            has_passed,
            copies,
            is_outgoing,
        }
    }
}

/// What the bridge does with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Skip,
    Forward,
    /// The local value is newer. The message may still be a live one, so it is forwarded without its retain flag.
    Deliver,
}

impl Verdict {
    pub(super) const fn forward_if(is_new: bool) -> Self {
        if is_new { Self::Forward } else { Self::Skip }
    }
}

/// Where the local value of a topic comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Origin {
    #[default]
    Unknown,
    /// The remote broker.
    Remote,
    /// A local client, at this QoS.
    Local(u8),
    /// A local client, after the remote values were requested.
    Crossing,
}

#[derive(Default)]
struct Topic {
    /// By end, the value that need not be forwarded to it.
    known: [Option<u64>; 2],
    /// By end, the messages since its retained messages were requested.
    arrivals: [u16; 2],
    origin: Origin,
    /// The last live change that went to the remote broker since the previous copy.
    sent: Option<u64>,
}

impl Topic {
    /// Count a message, and return whether it can be a copy.
    const fn arrive(&mut self, from: End, value: Value) -> bool {
        self.arrivals[from] = self.arrivals[from].saturating_add(1);
        self.arrivals[from] <= value.copies
    }

    /// A redelivery must not count as a copy, because the bridge may have discarded the first delivery.
    const fn forward(&mut self, from: End, value: Value, origin: Origin) -> Verdict {
        (self.known, self.arrivals[from], self.origin) = ([Some(value.payload); 2], u16::MAX, origin);
        Verdict::Forward
    }

    /// Whether the remote broker has lost the local value, which came from it. A value that is merely missing may have been deleted.
    fn is_lost(&self, is_full: bool) -> bool {
        self.origin == Origin::Remote
            && self.known[REMOTE].map_or(is_full, |it| Some(it) != self.known[LOCAL])
    }
}

#[derive(Default)]
pub(super) struct Values {
    topics: BTreeMap<u64, Topic>,
    /// No copy has finished with these sessions and filters, so the brokers have no common past.
    pub(super) is_full: bool,
    /// The local connection has lasted since the previous copy, so no local change was missed.
    pub(super) has_all_changes: bool,
    /// A local change and a remote value have changed places, which only another copy can correct.
    pub(super) has_swap: bool,
}

impl Values {
    /// The state after a finished copy.
    pub(super) fn in_step() -> Self {
        Self { has_all_changes: true, ..Self::default() }
    }

    /// Forget what the brokers retain, for a copy that starts again.
    pub(super) fn restart(&mut self) {
        self.topics.retain(|_, it| it.sent.is_some());
        self.topics.values_mut().for_each(|it| *it = Topic { sent: it.sent, ..Topic::default() });
    }

    /// Note a local value. A live message for its topic is at least as new.
    pub(super) fn survey(&mut self, value: Value) {
        if let Some(topic) = self.topic(value).filter(|it| it.origin == Origin::Unknown) {
            let origin = if value.has_passed { Origin::Remote } else { Origin::Local(value.qos) };
            (topic.known[LOCAL], topic.origin) = (Some(value.payload), origin);
        }
    }

    /// The retained messages of this end are requested now.
    pub(super) fn request(&mut self, end: End) {
        self.topics.values_mut().for_each(|it| it.arrivals[end] = 0);
    }

    /// Whether the remote broker has sent every topic that it is known to have had.
    pub(super) fn is_complete(&self) -> bool {
        !self.is_full && self.topics.values().all(|it| it.known[REMOTE].is_some())
    }

    /// Whether the outward copy has to read the values that came from the remote broker too.
    pub(super) fn needs_remote_values(&self) -> bool {
        self.topics.values().any(|it| it.is_lost(self.is_full) || it.origin == Origin::Crossing)
    }

    /// Note a message from one end, and decide on it.
    pub(super) fn judge(&mut self, stage: Stage, from: End, value: Value) -> Verdict {
        let verdict = match (stage, from) {
            (Stage::Unknown | Stage::Backlog, REMOTE) => None,
            (_, REMOTE) => self.inward(stage, value),
            (Stage::Outward, _) => self.outward(value),
            _ if value.has_passed => None,
            _ => self.change(stage, value),
        };
        verdict.unwrap_or(Verdict::forward_if(!value.has_passed))
    }

    fn inward(&mut self, stage: Stage, value: Value) -> Option<Verdict> {
        let Self { is_full, has_all_changes, .. } = *self;
        let topic = self.topic(value)?;
        let may_be_copy = topic.arrive(REMOTE, value) && matches!(stage, Stage::Inward(_));
        let is_equal = topic.known[LOCAL] == Some(value.payload);
        if topic.origin != Origin::Crossing {
            topic.known[REMOTE] = Some(value.payload);
        }
        if value.has_passed {
            let is_swapped = topic.origin == Origin::Remote && !is_equal && topic.sent == Some(value.payload);
            return Some(if is_swapped {
                topic.forward(REMOTE, value, Origin::Remote)
            } else {
                Verdict::Skip
            });
        }
        let is_outdated = match topic.origin {
            Origin::Crossing => true,
            // The session would have queued a later remote change above QoS 0.
            Origin::Local(qos) if !is_full && value.is_outgoing && topic.sent.is_none() => {
                value.qos > 0 || (qos == 0 && !has_all_changes)
            }
            _ => false,
        };
        // A broker that has lost its data sends no copy, and its clients publish their values again.
        let skips_equal =
            !((is_full && stage == Stage::Inward(Round::First)) || planted(Mutant::CopiesEqualValues));
        Some(match may_be_copy {
            true if (is_equal && skips_equal) || (is_outdated && value.qos == 0) => Verdict::Skip,
            true if is_outdated => Verdict::Deliver,
            _ => topic.forward(REMOTE, value, Origin::Remote),
        })
    }

    /// Note a live local message. The inward copy has it only if it precedes the request.
    fn change(&mut self, stage: Stage, value: Value) -> Option<Verdict> {
        let topic = self.topic(value)?;
        topic.sent = Some(value.payload);
        match stage {
            Stage::Unknown | Stage::Backlog => {}
            Stage::Survey => (topic.known, topic.origin) = ([topic.sent; 2], Origin::Local(value.qos)),
            _ => (topic.known[REMOTE], topic.origin) = (topic.sent, Origin::Crossing),
        }
        Some(Verdict::Forward)
    }

    fn outward(&mut self, value: Value) -> Option<Verdict> {
        let is_full = self.is_full;
        let topic = self.topic(value)?;
        let is_equal = topic.known[REMOTE] == Some(value.payload);
        let is_received = value.has_passed && topic.known[LOCAL] == Some(value.payload);
        let is_new = if value.has_passed {
            is_received && topic.is_lost(is_full)
        } else {
            !(topic.arrive(LOCAL, value) && is_equal) || topic.origin == Origin::Remote
        };
        if is_new {
            return Some(topic.forward(LOCAL, value, Origin::Local(value.qos)));
        }
        self.has_swap |= is_received && !is_equal && topic.origin == Origin::Crossing;
        Some(Verdict::Skip)
    }

    fn topic(&mut self, value: Value) -> Option<&mut Topic> {
        if self.topics.len() >= TOPICS_MAX {
            return self.topics.get_mut(&value.topic);
        }
        Some(self.topics.entry(value.topic).or_default())
    }
}
