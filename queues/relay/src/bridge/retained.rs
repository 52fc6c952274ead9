//! Orders the copy of the retained messages between the two brokers.
//!
//! Two copies that cross would swap their values, so the remote broker's messages come first. They replace the local ones, and
//! No Local then keeps those topics out of the outward copy. MQTT does not mark the end of a copy: a stage ends when it is quiet.
//!
//! | Stage | Waits for | Next |
//! |---|---|---|
//! | `Unknown` | whether the local session has the marker of a finished copy | `Done`, or `Backlog` |
//! | `Backlog` | the outgoing messages, which may change what the remote broker retains | `Inward(First)` |
//! | `Inward(First)` | the remote retained messages | `Closing(Wide)` if they have filled the window; else `Outward` |
//! | `Closing` | the end of the remote connection | `Inward` |
//! | `Inward(Wide)` | the same messages, with a large Receive Maximum | `Closing(Resent)` |
//! | `Inward(Resent)` | what the session sends again | `Closing(Resent)` if that was much; else `Outward` |
//! | `Outward` | the local retained messages | `Done` |
//!
//! Mosquitto queues all retained messages at once, and discards those beyond the Receive Maximum and its queue limit. It also omits
//! packets while its socket is full, but keeps those messages in the session for the next connection.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mqtt::Publish;

use super::{LOCAL, REMOTE};
use crate::End;
use crate::window::WINDOW_MAX;

/// The large Receive Maximum. It leaves packet ids for the messages in Mosquitto's queue.
const WIDE_WINDOW: u16 = 60_000;
/// A stage ends after this time without a backlog or a new retained topic.
const QUIET_MS: u64 = 1_000;
/// A stage that is never quiet ends after this time.
const STAGE_MS_MAX: u64 = 60_000;
/// This many messages at once are a backlog rather than live traffic.
pub(super) const BURST: usize = 100;
/// Beyond this many topics in a stage, every further one counts as new each time.
const TOPICS_MAX: usize = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    First,
    Wide,
    Resent,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Unknown,
    Backlog,
    Inward(Round),
    Closing(Round),
    Outward,
    Done,
}

/// A retained value, and how often it came: a broker sends it once for each matching filter.
struct Fetched {
    payload_hash: u64,
    count: usize,
}

/// The stage of the copy, and what has happened in it.
#[derive(Default)]
pub(super) struct RetainedCopy {
    pub(super) stage: Stage,
    began_ms: Option<u64>,
    quiet_at_ms: u64,
    /// The hashes of the retained topics. Repeated changes of one topic do not prolong a stage.
    topics: BTreeSet<u64>,
    /// What the first round has brought and the later ones have not repeated yet, by the hash of its topic.
    fetched: BTreeMap<u64, Fetched>,
    resent: usize,
    /// The last packet id, and how many consecutive ids have led up to it.
    run: (u16, usize),
}

impl RetainedCopy {
    pub(super) fn enter(&mut self, stage: Stage) {
        let before = std::mem::replace(self, Self { stage, ..Self::default() });
        if self.is_flooding() {
            self.fetched = before.fetched;
        }
    }

    /// The end whose messages the stage waits for.
    pub(super) const fn source(&self) -> Option<End> {
        match self.stage {
            Stage::Backlog | Stage::Outward => Some(LOCAL),
            Stage::Inward(_) => Some(REMOTE),
            Stage::Unknown | Stage::Closing(_) | Stage::Done => None,
        }
    }

    pub(super) fn remote_receive_max(&self) -> u16 {
        if self.stage == Stage::Inward(Round::Wide) { WIDE_WINDOW } else { WINDOW_MAX }
    }

    /// Whether the remote broker may omit packets, including the acknowledgements of outgoing messages.
    pub(super) const fn is_flooding(&self) -> bool {
        matches!(self.stage, Stage::Closing(_) | Stage::Inward(Round::Wide | Round::Resent))
    }

    /// Whether to end the remote connection. The wait for acknowledgements is limited, because they may have been omitted.
    pub(super) fn may_close(&mut self, now_ms: u64, has_in_flight: bool) -> bool {
        matches!(self.stage, Stage::Closing(_))
            && (!has_in_flight || now_ms >= *self.began_ms.get_or_insert(now_ms) + QUIET_MS)
    }

    pub(super) fn has_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    pub(super) const fn prolong(&mut self, now_ms: u64) {
        self.quiet_at_ms = now_ms + QUIET_MS;
    }

    /// Start the stage's time unless it runs, and return whether to ask the source for its retained messages.
    pub(super) const fn begin(&mut self, now_ms: u64) -> bool {
        if self.began_ms.is_some() {
            return false;
        }
        self.began_ms = Some(now_ms);
        if !matches!(self.stage, Stage::Backlog) {
            self.prolong(now_ms);
        }
        matches!(self.stage, Stage::Inward(Round::First | Round::Wide) | Stage::Outward)
    }

    /// Note a message, and return whether to take it. Otherwise the next connection gets it again.
    pub(super) fn admit(&mut self, now_ms: u64, end: End, publish: &Publish<'_>) -> bool {
        if end == REMOTE && publish.qos > 0 && self.is_flooding() {
            let (last_id, length) = self.run;
            let is_next = publish.id == last_id % u16::MAX + 1;
            // After a gap, this message would overtake the omitted ones.
            if !is_next && length >= BURST {
                self.enter(Stage::Closing(Round::Resent));
            }
            if matches!(self.stage, Stage::Closing(_)) {
                return false;
            }
            self.run = (publish.id, if is_next { length + 1 } else { 1 });
            self.resent += usize::from(publish.dup);
        }
        if publish.retain
            && self.source() == Some(end)
            && self.topics.insert(queue_types::publisher_id(publish.topic))
        {
            self.prolong(now_ms);
            if self.topics.len() > TOPICS_MAX {
                self.topics.pop_last();
            }
        }
        true
    }

    /// Note a remote retained message, and return whether the first round has forwarded it already. Forwarding it again would undo the
    /// local changes since then. `filters` counts the matching filters.
    pub(super) fn is_repeat(&mut self, publish: &Publish<'_>, filters: impl FnOnce() -> usize) -> bool {
        let topic = queue_types::publisher_id(publish.topic);
        let Stage::Inward(round) = self.stage else {
            self.fetched.remove(&topic);
            return false;
        };
        let payload_hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(publish.payload);
        let known =
            self.fetched.remove(&topic).filter(|it| it.payload_hash == payload_hash).map_or(0, |it| it.count);
        let count = if round == Round::First { filters().min(known + 1) } else { known.saturating_sub(1) };
        if count > 0 && self.fetched.len() < TOPICS_MAX {
            self.fetched.insert(topic, Fetched { payload_hash, count });
        }
        round != Round::First && known > 0
    }

    /// A broker may forget the rest of a copy when the connection ends, so the stage starts again.
    pub(super) fn lose(&mut self, end: End) {
        match self.stage {
            Stage::Closing(round) if end == REMOTE => self.enter(Stage::Inward(round)),
            Stage::Inward(Round::First) if end == REMOTE => self.enter(Stage::Backlog),
            // The session has the messages, and no packet ids for a second copy.
            Stage::Inward(_) if end == REMOTE && self.has_topics() => {
                self.enter(Stage::Inward(Round::Resent))
            }
            stage if self.source() == Some(end) => self.enter(stage),
            _ => {}
        }
    }

    /// Time in which the stage cannot make progress does not count toward its limit.
    pub(super) fn suspend(&mut self, now_ms: u64) {
        self.began_ms = self.began_ms.map(|_| now_ms);
    }

    /// The next stage, if this one is over. `can_widen` says whether the remote connection has a Receive Maximum.
    pub(super) fn next(
        &self,
        now_ms: u64,
        can_widen: bool,
        holds_retained: impl Fn() -> bool,
    ) -> Option<Stage> {
        let is_quiet = now_ms >= self.quiet_at_ms && !holds_retained();
        if !is_quiet && now_ms < self.began_ms? + STAGE_MS_MAX {
            return None;
        }
        let may_be_cut = (WINDOW_MAX.into()..WIDE_WINDOW.into())
            .contains(&self.fetched.values().map(|it| it.count).sum::<usize>());
        Some(match self.stage {
            Stage::Backlog => Stage::Inward(Round::First),
            Stage::Inward(Round::First) if is_quiet && can_widen && may_be_cut => Stage::Closing(Round::Wide),
            Stage::Inward(Round::Wide) => Stage::Closing(Round::Resent),
            Stage::Inward(Round::Resent) if self.resent >= BURST => Stage::Closing(Round::Resent),
            Stage::Inward(_) => Stage::Outward,
            _ => Stage::Done,
        })
    }
}
