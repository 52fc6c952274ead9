//! What AMQP clients have sent and seen, and the invariants over it.
//!
//! A delivery may spend any time in the network. So "after" compares with the time at which the receiving channel was opened.

use std::collections::BTreeMap;

use super::clocks::Clocks;
use super::layout::{ARCHIVE, BRIEF, DEAD, LATER, SERIAL};
use crate::cluster::oracle::Broken;

/// The messages of a run, by number. Times are in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    messages: Vec<History>,
    sessions: u64,
    /// The total of all bodies.
    pub(super) bytes: usize,
    pub(crate) clocks: Clocks,
}

#[derive(Debug)]
pub(super) struct Published {
    pub(super) route: &'static [&'static str],
    pub(super) session: u64,
    pub(super) sent_at: u64,
    pub(super) priority: u8,
    /// Its delay or its TTL, on the routes that have one.
    pub(super) time_ms: u16,
    pub(super) bytes: usize,
}

#[derive(Debug)]
struct History {
    published: Published,
    confirmed_at: Option<u64>,
    is_refused: bool,
    /// It was sent before a log lost records, so no invariant applies to it.
    is_excused: bool,
    seen: BTreeMap<&'static str, Seen>,
}

/// One message in one queue.
#[derive(Debug, Default, Clone, Copy)]
struct Seen {
    first_deliveries: u32,
    ack_sent: bool,
    reject_sent: bool,
    committed: Option<(Verdict, u64)>,
}

/// What a consumer does with a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Ack,
    Reject,
    Requeue,
    Keep,
}

/// What one channel has received.
pub(super) struct Reading {
    pub(super) queue: &'static str,
    is_ordered: bool,
    began: u64,
    verdicts: BTreeMap<usize, Verdict>,
    /// The newest first delivery, by publishing session and priority.
    newest: BTreeMap<(u64, u8), usize>,
    lowest_priority: u8,
}

impl Reading {
    pub(super) fn new(queue: &'static str, is_subscribed: bool, began: u64) -> Self {
        let is_ordered = is_subscribed && [SERIAL, ARCHIVE].contains(&queue);
        Self {
            queue,
            is_ordered,
            began,
            verdicts: BTreeMap::new(),
            newest: BTreeMap::new(),
            lowest_priority: u8::MAX,
        }
    }
}

impl Ledger {
    pub(crate) const fn count(&self) -> usize {
        self.messages.len()
    }

    pub(super) const fn new_session(&mut self) -> u64 {
        self.sessions += 1;
        self.sessions
    }

    pub(super) fn publish(&mut self, published: Published) -> usize {
        self.bytes += published.bytes;
        self.messages.push(History {
            published,
            confirmed_at: None,
            is_refused: false,
            is_excused: false,
            seen: BTreeMap::new(),
        });
        self.messages.len() - 1
    }

    /// A log is about to lose records.
    pub(super) fn excuse_all(&mut self) {
        self.messages.iter_mut().for_each(|it| it.is_excused = true);
    }

    /// Its number, repeated.
    pub(super) fn body(&self, message: usize) -> Vec<u8> {
        message.to_le_bytes().repeat(self.messages[message].published.bytes / size_of::<usize>())
    }

    pub(super) fn identify(&self, body: &[u8]) -> Result<usize, Broken> {
        let message = body.first_chunk().map(|number| usize::from_le_bytes(*number));
        let message = message.filter(|it| *it < self.count() && self.body(*it) == body);
        message.ok_or_else(|| Broken {
            invariant: "bodies",
            what: format!("nobody published these {} bytes", body.len()),
        })
    }

    pub(super) fn answered(&mut self, message: usize, is_stored: bool, now: u64) -> Result<(), Broken> {
        let history = &mut self.messages[message];
        (history.confirmed_at, history.is_refused) = (is_stored.then_some(now), !is_stored);
        history.check(message)
    }

    pub(super) fn delivered(
        &mut self,
        reading: &mut Reading,
        message: usize,
        redelivered: bool,
        verdict: Verdict,
        now: u64,
    ) -> Result<(), Broken> {
        let (history, queue) = (&mut self.messages[message], reading.queue);
        let seen = history.seen.entry(queue).or_default();
        seen.first_deliveries += u32::from(!redelivered);
        seen.ack_sent |= verdict == Verdict::Ack;
        seen.reject_sent |= verdict == Verdict::Reject;
        let (seen, published) = (*seen, &history.published);
        let require = |invariant, holds| history.require(message, invariant, holds);
        require("routing", published.route.contains(&queue) || DEAD.contains(&queue))?;
        require("one first delivery", seen.first_deliveries <= 1)?;
        require(
            "one holder",
            reading.verdicts.insert(message, verdict).is_none_or(|it| it == Verdict::Requeue),
        )?;
        require("acks are final", seen.committed.is_none_or(|(_, at)| reading.began < at))?;
        if !self.clocks.are_timers_shifted {
            let time = u64::from(published.time_ms) * 1_000_000;
            let has_expired = DEAD.contains(&queue) && !history.seen_in(published.route[0]).reject_sent;
            require("nothing is early", !(queue == LATER || has_expired) || now >= published.sent_at + time)?;
            // The store counts whole milliseconds.
            let is_alive = history.confirmed_at.is_none_or(|at| reading.began <= at + time + 1_000_000);
            require("nothing expired is taken", queue != BRIEF || is_alive || self.clocks.may_timers_lag)?;
        }
        if reading.is_ordered && !redelivered {
            let priority = if queue == ARCHIVE { published.priority } else { 0 };
            require("order", reading.newest.insert((published.session, priority), message) < Some(message))?;
            require("priority", priority <= reading.lowest_priority || history.confirmed_at.is_none())?;
            reading.lowest_priority = reading.lowest_priority.min(priority);
        }
        history.check(message)
    }

    /// The broker has confirmed the close of a channel.
    pub(super) fn committed(&mut self, reading: Reading, now: u64) -> Result<(), Broken> {
        for (message, verdict) in reading.verdicts {
            if matches!(verdict, Verdict::Ack | Verdict::Reject) {
                let history = &mut self.messages[message];
                let earlier =
                    history.seen.entry(reading.queue).or_default().committed.replace((verdict, now));
                history.require(message, "acks are final", earlier.is_none())?;
                history.check(message)?;
            }
        }
        Ok(())
    }

    /// Every confirmed message was settled in each of its queues, or as a dead letter.
    pub(super) fn check_complete(&self) -> Result<(), Broken> {
        for (message, history) in self.messages.iter().enumerate().filter(|(_, it)| it.confirmed_at.is_some())
        {
            let are_settled = |queues: &[&str]| {
                queues.iter().map(|queue| history.seen_in(queue)).all(|it| it.ack_sent || it.reject_sent)
            };
            let route = history.published.route;
            let first = history.seen_in(route[0]);
            let has_died =
                !first.ack_sent || history.is_dead() || matches!(first.committed, Some((Verdict::Reject, _)));
            history.require(
                message,
                "nothing is lost",
                are_settled(&route[1..]) && (!has_died || are_settled(&DEAD)),
            )?;
        }
        Ok(())
    }
}

impl History {
    fn seen_in(&self, queue: &str) -> Seen {
        self.seen.get(queue).copied().unwrap_or_default()
    }

    fn is_dead(&self) -> bool {
        DEAD.iter().any(|queue| self.seen.contains_key(queue))
    }

    /// The invariants that hold in whatever order clients learn the facts.
    fn check(&self, message: usize) -> Result<(), Broken> {
        self.require(message, "refused messages are absent", !self.is_refused || self.seen.is_empty())?;
        let queue = self.published.route[0];
        let seen = self.seen_in(queue);
        let may_die =
            (seen.reject_sent || queue == BRIEF) && !matches!(seen.committed, Some((Verdict::Ack, _)));
        self.require(message, "dead letters have a cause", may_die || !self.is_dead())
    }

    fn require(&self, message: usize, invariant: &'static str, holds: bool) -> Result<(), Broken> {
        if holds || self.is_excused {
            Ok(())
        } else {
            Err(Broken { invariant, what: format!("message {message}: {self:?}") })
        }
    }
}
