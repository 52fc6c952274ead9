//! A shovel: a consumer on one connection, a publisher with confirms on another, and a window between them.
//!
//! A message that returns to its queue may count toward a delivery limit. So a shovel never rejects one, keeps its source connection
//! while the target fails, and connects to the source only while the target takes messages.

mod client;
mod lookup;
mod rewrite;
mod rules;
mod source;
mod target;

use bytes::{Buf, Bytes, BytesMut};

use self::client::{Client, Message};
pub(crate) use self::rules::Rules;
use self::rules::Until;
use self::source::Source;
use self::target::Target;
use crate::machine::{Machine, Phase, Turn};
use crate::window::Window;
use crate::{Context, Definition, End, Endpoint, Result, State, Status};

const SOURCE: End = 0;
const TARGET: End = 1;

/// Why a shovel takes no more messages.
#[derive(PartialEq, Eq)]
enum Outcome {
    Complete,
    Halted(String),
}

/// What outlives the connections.
struct Progress {
    window: Window<Message>,
    /// How many messages are still to be acknowledged, if that is limited.
    remaining: Option<u64>,
    outcome: Option<Outcome>,
    /// The source may still hold messages for an earlier connection, and would deliver later ones first.
    has_predecessor: bool,
    /// The queue has other consumers, so there is no order to keep.
    shares_queue: bool,
}

impl Progress {
    fn wants_messages(&self) -> bool {
        self.outcome.is_none() && self.remaining.is_none_or(|count| count > self.window.count() as u64)
    }
}

pub(crate) struct Shovel {
    name: String,
    rules: Rules,
    message_bytes_max: usize,
    progress: Progress,
    source: Option<Source>,
    target: Option<Target>,
}

impl Shovel {
    pub(crate) fn new(rules: &Rules, definition: &Definition, context: &Context) -> Self {
        let mut rules = rules.clone();
        rules.rewrite.name_shovel(definition, &context.cluster);
        let progress = Progress {
            window: Window::new(),
            remaining: if let Until::Count(count) = rules.until { Some(count) } else { None },
            outcome: None,
            has_predecessor: context.has_predecessor,
            shares_queue: false,
        };
        Self {
            name: definition.name.clone(),
            rules,
            message_bytes_max: context.message_bytes_max,
            progress,
            source: None,
            target: None,
        }
    }

    fn client(&mut self, end: End) -> Option<&mut Client> {
        if end == SOURCE {
            self.source.as_mut().map(|it| &mut it.client)
        } else {
            self.target.as_mut().map(|it| &mut it.client)
        }
    }

    /// Whether it is ending, and has forwarded all that it can.
    fn is_drained(&self, turn: Turn) -> bool {
        let window = &self.progress.window;
        let is_stuck = self.phase(TARGET) != Phase::Ready || window.refusal().is_some();
        let is_empty = window.count() == 0 && !self.source.as_ref().is_some_and(|it| it.is_cancelling(turn));
        (turn.is_stopping || self.progress.outcome.is_some())
            && !window.has_in_flight()
            && (is_empty || is_stuck)
    }
}

impl Machine for Shovel {
    fn wants_connection(&self, end: End) -> bool {
        let window = &self.progress.window;
        self.progress.outcome.is_none()
            && (end == TARGET
                || (self.phase(TARGET) == Phase::Ready && window.count() == 0 && !window.has_in_flight()))
    }

    fn open(&mut self, turn: Turn, end: End, endpoint: &Endpoint) {
        let client = Client::new(turn.now_ms, endpoint, &self.name, self.message_bytes_max);
        match end {
            SOURCE => self.source = Some(Source::new(turn.now_ms, client)),
            _ => self.target = Some(Target::new(client)),
        }
    }

    fn close(&mut self, turn: Turn, end: End, cause: Option<&str>) {
        let progress = &mut self.progress;
        if end == TARGET {
            self.target = None;
            return progress.window.lose_target(turn.now_ms, cause.unwrap_or_default());
        }
        progress.has_predecessor |=
            self.source.take().is_some_and(|it| it.may_hold_messages()) && !progress.shares_queue;
        progress.window.lose_source();
        // An exclusive queue has ended with the connection.
        progress.window.forget(|_| self.rules.source.queue.is_some());
    }

    fn phase(&self, end: End) -> Phase {
        let phase = if end == SOURCE {
            self.source.as_ref().map(Source::phase)
        } else {
            self.target.as_ref().map(Target::phase)
        };
        phase.unwrap_or(Phase::Closed)
    }

    fn wants_input(&self, turn: Turn, end: End) -> bool {
        end == TARGET
            || self.progress.window.bytes() < turn.bytes_max
            || self.source.as_ref().is_some_and(Source::is_leaving)
    }

    fn receive(&mut self, turn: Turn, end: End, input: &mut BytesMut) -> Result {
        let mut rest = &input[..];
        while let Some(client) = self.client(end) {
            client.liveness.heard(turn.now_ms);
            let Some(event) = client.next(&mut rest)? else { break };
            match (end, &mut self.source, &mut self.target) {
                (SOURCE, Some(source), _) => source.handle(turn, &self.rules, &mut self.progress, event)?,
                (TARGET, _, Some(target)) => {
                    target.handle(turn.now_ms, &self.rules, &mut self.progress.window, event)?
                }
                _ => {}
            }
        }
        input.advance(input.len() - rest.len());
        Ok(())
    }

    fn advance(&mut self, turn: Turn, end: End) -> Result {
        let (is_reading, is_drained) = (self.wants_input(turn, end), self.is_drained(turn));
        match (end, &mut self.source, &mut self.target) {
            (SOURCE, Some(source), _) => {
                source.advance(turn, &self.rules, &mut self.progress);
                if is_drained || turn.is_overdue {
                    source.leave(&self.progress);
                }
                source.client.run_timers(turn.now_ms, is_reading, source.awaits_response())
            }
            (TARGET, _, Some(target)) => {
                if is_drained {
                    target.client.close()
                } else {
                    target.publish(turn.now_ms, &mut self.progress.window)
                }
                target.client.run_timers(turn.now_ms, true, target.phase() != Phase::Ready)
            }
            (SOURCE, ..) => {
                let tag = self.progress.window.next_acknowledgement();
                debug_assert_eq!(tag, None, "tags end with their connection");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn take_output(&mut self, end: End) -> Vec<Bytes> {
        self.client(end).map(|client| client.output.take()).unwrap_or_default()
    }

    fn is_complete(&self) -> bool {
        self.progress.outcome == Some(Outcome::Complete)
    }

    fn report(&self, status: &mut Status) {
        let window = &self.progress.window;
        (status.counts.sent, status.counts.pending) = (window.confirmed, window.count() as u64);
        (status.counts.dropped, status.last_drop) = (window.dropped, window.last_drop.clone());
        let blocked = self
            .target
            .as_ref()
            .and_then(|it| it.client.blocked.as_ref())
            .map(|why| format!("the target blocks publishers: {why}"));
        if self.phase(TARGET) == Phase::Ready {
            status.reason = blocked
                .or(window.refusal().or_else(|| self.source.as_ref()?.problem()).map(str::to_owned))
                .or(status.reason.take());
        }
        if let Some(Outcome::Halted(cause)) = &self.progress.outcome {
            (status.state, status.reason) = (State::Terminated, Some(cause.clone()));
        }
    }
}
