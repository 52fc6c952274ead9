//! Orders the copy of the retained messages between the two brokers, which follows each start and each lost connection.
//!
//! Two copies that cross would swap their values, so the remote broker's messages come first. They replace the local ones, and
//! No Local then keeps those topics out of the outward copy. MQTT does not mark the end of a copy: a stage ends when it is quiet.
//!
//! | Stage | Waits for | Next |
//! |---|---|---|
//! | `Unknown` | whether the local session has the marker of a finished copy | `Backlog` |
//! | `Backlog` | the outgoing messages, which may change what the remote broker retains | `Survey` |
//! | `Survey` | the local values of the incoming topics | `Inward(First)`; for many, `Closing(Wide)`; for too many, `Done` |
//! | `Inward(First)` | the remote retained messages | `Closing` if they were many, and may be incomplete; else `Outward` |
//! | `Closing` | the end of the remote connection | `Inward` |
//! | `Inward(Wide)` | the same messages, with a large Receive Maximum | `Closing(Resent)` |
//! | `Inward(Resent)` | what the session sends again | `Closing(Resent)` if that was much; else `Outward` |
//! | `Outward` | the local retained messages | `Done`; after a swap, `Backlog` once more |
//!
//! Mosquitto queues all retained messages at once, and discards those beyond the Receive Maximum and its queue limit. It also omits
//! packets while its socket is full, but keeps those messages in the session for the next connection.

use std::collections::BTreeSet;

use mqtt::Publish;

use super::values::{TOPICS_MAX, Value, Values, Verdict};
use super::{LOCAL, REMOTE};
use crate::End;
use crate::mutant::{Mutant, planted};
use crate::window::WINDOW_MAX;

/// The large Receive Maximum. It leaves packet ids for the messages in Mosquitto's queue.
const WIDE_WINDOW: u16 = 60_000;
/// A stage ends after this time without a backlog or a new retained topic.
const QUIET_MS: u64 = 1_000;
/// A stage that is never quiet ends after this time.
const STAGE_MS_MAX: u64 = 60_000;
/// This many messages at once are a backlog rather than live traffic.
pub(super) const BURST: usize = 100;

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
    Survey,
    Inward(Round),
    Closing(Round),
    Outward,
    Done,
}

/// The stage of the copy, and what it has seen.
#[derive(Default)]
pub(super) struct RetainedCopy {
    pub(super) stage: Stage,
    /// A connection was lost after the remote messages were requested, so another copy has to follow.
    is_outdated: bool,
    /// This copy follows another, to correct a swap.
    is_correcting: bool,
    pub(super) values: Values,
    progress: Progress,
}

/// The state of the remote connection.
#[derive(Clone, Copy)]
pub(super) struct Remote {
    /// It has a Receive Maximum.
    pub(super) can_widen: bool,
    /// It gets live messages without a copy.
    pub(super) is_subscribed: bool,
    /// No SUBACK is missing.
    pub(super) has_responded: bool,
}

/// What has happened in one stage.
#[derive(Default)]
struct Progress {
    began_ms: Option<u64>,
    quiet_at_ms: u64,
    is_surveyed: bool,
    /// The hashes of the retained topics. Repeated changes of one topic do not prolong a stage.
    topics: BTreeSet<u64>,
    /// How many messages the remote broker sends for those topics, at QoS 0 and above.
    copies: [usize; 2],
    resent: usize,
    /// The last packet id, and how many consecutive ids have led up to it.
    run: (u16, usize),
}

impl RetainedCopy {
    pub(super) fn enter(&mut self, stage: Stage) {
        let stage = match stage {
            Stage::Outward if self.is_outdated => Stage::Backlog,
            Stage::Done if self.values.has_swap && !self.is_correcting => {
                (self.is_correcting, self.values.is_full) = (true, false);
                Stage::Backlog
            }
            other => other,
        };
        if stage == Stage::Backlog {
            self.is_outdated = false;
            self.values.restart();
        } else if stage == Stage::Done {
            (self.values, self.is_correcting) = (Values::in_step(), false);
        }
        (self.stage, self.progress) = (stage, Progress::default());
    }

    /// The end whose messages the stage waits for.
    pub(super) const fn source(&self) -> Option<End> {
        match self.stage {
            Stage::Backlog | Stage::Survey | Stage::Outward => Some(LOCAL),
            Stage::Inward(_) => Some(REMOTE),
            Stage::Unknown | Stage::Closing(_) | Stage::Done => None,
        }
    }

    /// Whether it has not asked for the remote retained messages yet.
    pub(super) const fn is_preparing(&self) -> bool {
        matches!(self.stage, Stage::Unknown | Stage::Backlog | Stage::Survey)
    }

    pub(super) fn is_surveying(&self) -> bool {
        self.stage == Stage::Survey && !self.progress.is_surveyed
    }

    /// Note a local value. It comes once for each matching filter, as it will from the remote broker.
    pub(super) fn survey(&mut self, value: Value) {
        self.progress.copies[usize::from(value.qos > 0)] += 1;
        self.values.survey(value);
    }

    pub(super) const fn end_survey(&mut self) {
        self.progress.is_surveyed = true;
    }

    /// Whether the stage also needs the values that the bridge has published at its source, to compare or to return them.
    pub(super) fn reads_own_values(&self) -> bool {
        self.stage != Stage::Outward || self.values.needs_remote_values()
    }

    /// Whether the remote connection is missing only because the copy replaces it.
    pub(super) const fn is_reconnecting(&self) -> bool {
        self.is_flooding() && !self.is_outdated
    }

    pub(super) fn remote_receive_max(&self) -> u16 {
        if self.stage == Stage::Inward(Round::Wide) { WIDE_WINDOW } else { WINDOW_MAX }
    }

    /// Whether the remote broker may omit packets, including the acknowledgements of outgoing messages.
    pub(super) const fn is_flooding(&self) -> bool {
        matches!(self.stage, Stage::Closing(_) | Stage::Inward(Round::Wide | Round::Resent))
    }

    /// Whether `Closing` ends the remote connection now. The wait for acknowledgements is limited, because they may have been omitted.
    pub(super) fn may_close(&mut self, now_ms: u64, has_in_flight: bool) -> bool {
        !has_in_flight || now_ms >= *self.progress.began_ms.get_or_insert(now_ms) + QUIET_MS
    }

    pub(super) fn has_topics(&self) -> bool {
        !self.progress.topics.is_empty()
    }

    pub(super) const fn prolong(&mut self, now_ms: u64) {
        self.progress.quiet_at_ms = now_ms + QUIET_MS;
    }

    /// Start the stage's time unless it runs, and return whether to ask the source for its retained messages.
    pub(super) fn begin(&mut self, now_ms: u64, source: End) -> bool {
        if self.progress.began_ms.is_some() {
            return false;
        }
        self.progress.began_ms = Some(now_ms);
        if !self.is_preparing() {
            self.prolong(now_ms);
        }
        let asks = matches!(self.stage, Stage::Inward(Round::First | Round::Wide) | Stage::Outward);
        if asks {
            self.values.request(source);
        }
        asks
    }

    /// Note a message, and return whether to take it. Otherwise the next connection gets it again.
    pub(super) fn admit(&mut self, now_ms: u64, end: End, publish: &Publish<'_>) -> bool {
        if end == REMOTE && publish.qos > 0 && self.is_flooding() {
            let (last_id, length) = self.progress.run;
            let is_next = publish.id == last_id % u16::MAX + 1;
            // After a gap, this message would overtake the omitted ones.
            if !is_next && length >= BURST {
                self.enter(Stage::Closing(Round::Resent));
            }
            if matches!(self.stage, Stage::Closing(_)) {
                return false;
            }
            self.progress.run = (publish.id, if is_next { length + 1 } else { 1 });
            if publish.dup {
                self.progress.resent += 1;
                self.prolong(now_ms);
            }
        }
        true
    }

    /// Note a message with the retain flag, and decide on it.
    pub(super) fn compare(&mut self, now_ms: u64, end: End, value: Value) -> Verdict {
        if self.source() == Some(end)
            && !matches!(self.stage, Stage::Survey | Stage::Inward(Round::Resent))
            && self.progress.topics.insert(value.topic)
        {
            self.prolong(now_ms);
            self.progress.copies[usize::from(value.qos > 0)] += usize::from(value.copies);
            if self.progress.topics.len() > TOPICS_MAX {
                self.progress.topics.pop_last();
            }
        }
        self.values.judge(self.stage, end, value)
    }

    /// A connection has failed. Changes at QoS 0 are not queued meanwhile, and the broker may return with older data.
    pub(super) fn fail(&mut self, end: End) {
        self.values.has_all_changes &= end == REMOTE;
        match self.stage {
            Stage::Unknown => {}
            Stage::Done if planted(Mutant::CopiesOnce) => {}
            _ if self.is_flooding() => {
                self.is_outdated = true;
                self.lose(end);
            }
            _ => self.enter(Stage::Backlog),
        }
    }

    /// A broker may forget the rest of a copy when the connection ends, so the stage starts again.
    pub(super) fn lose(&mut self, end: End) {
        match self.stage {
            Stage::Closing(round) if end == REMOTE => self.enter(Stage::Inward(round)),
            // The session has the messages, and no packet ids for a second copy.
            Stage::Inward(_) if end == REMOTE && self.has_topics() => {
                self.enter(Stage::Inward(Round::Resent))
            }
            Stage::Survey => {}
            stage if self.source() == Some(end) => self.enter(stage),
            _ => {}
        }
    }

    /// Time in which the stage cannot make progress does not count toward its limit.
    pub(super) fn suspend(&mut self, now_ms: u64) {
        self.progress.began_ms = self.progress.began_ms.map(|_| now_ms);
    }

    /// The next stage, if this one is over.
    pub(super) fn next(
        &self,
        now_ms: u64,
        remote: Remote,
        holds_retained: impl Fn() -> bool,
    ) -> Option<Stage> {
        let is_quiet = now_ms >= self.progress.quiet_at_ms && !holds_retained();
        if self.is_surveying() || (!is_quiet && now_ms < self.progress.began_ms? + STAGE_MS_MAX) {
            return None;
        }
        let [unqueued, queued] = self.progress.copies;
        let is_many = |count: usize| count >= WINDOW_MAX.into();
        let widens = remote.can_widen && is_many(queued) && queued < WIDE_WINDOW.into();
        Some(match self.stage {
            Stage::Backlog => Stage::Survey,
            Stage::Survey if widens => Stage::Closing(Round::Wide),
            // They would fill Mosquitto's queue, which then discards live messages.
            Stage::Survey if is_many(queued) && !self.values.is_full && remote.is_subscribed => Stage::Done,
            Stage::Survey => Stage::Inward(Round::First),
            Stage::Inward(Round::First) if is_quiet && widens => Stage::Closing(Round::Wide),
            Stage::Inward(Round::First) if remote.has_responded && self.values.is_complete() => {
                Stage::Outward
            }
            Stage::Inward(Round::First) if is_quiet && is_many(unqueued + queued) => {
                Stage::Closing(Round::Resent)
            }
            Stage::Inward(Round::Wide) => Stage::Closing(Round::Resent),
            Stage::Inward(Round::Resent) if self.progress.resent >= BURST => Stage::Closing(Round::Resent),
            Stage::Inward(_) => Stage::Outward,
            _ => Stage::Done,
        })
    }
}
