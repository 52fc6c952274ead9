//! Keeps the connections of a shovel or a bridge. Each is replaced on its own, so an outage of one broker returns nothing to the other.

use bytes::{Bytes, BytesMut};

use crate::bridge::Bridge;
use crate::definition::Rules;
use crate::machine::{Machine, Phase, Turn};
use crate::shovel::Shovel;
use crate::{Definition, End, Endpoint, Result, State, Status};

const RECONNECT_PAUSE_MIN_MS: u64 = 100;
/// After a connection of this age, the pauses start again at the shortest.
const STABLE_AFTER_MS: u64 = 10_000;
/// How long a stop waits for confirms and for the brokers' farewells.
const STOP_TIMEOUT_MS: u64 = 5_000;
/// The last part of that time is for the farewells alone.
const FAREWELL_MS: u64 = 1_000;
/// A longer cause is truncated. The other broker chooses a part of it.
const CAUSE_BYTES_MAX: usize = 400;

/// What a relay needs to know of the broker that runs it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Context {
    /// The cluster's id.
    pub cluster: String,
    /// The largest message that the relay takes from a source.
    pub message_bytes_max: usize,
    /// Another broker or process may have run it until now.
    pub has_predecessor: bool,
}

#[derive(Default)]
struct Side {
    /// They are tried in turn.
    endpoints: Vec<Endpoint>,
    attempts: usize,
    /// When the current connection began, if there is one.
    opened_ms: Option<u64>,
    pause_ms: u64,
    retry_at_ms: u64,
    failure: Option<String>,
}

/// A running shovel or bridge.
pub struct Relay {
    machine: Box<dyn Machine>,
    sides: Vec<Side>,
    pause_max_ms: u64,
    turn: Turn,
    stop_by_ms: Option<u64>,
}

impl Relay {
    /// A relay that has no connection yet.
    #[must_use]
    pub fn new(definition: &Definition, context: &Context) -> Self {
        let machine: Box<dyn Machine> = match &definition.rules {
            Rules::Shovel(rules) => Box::new(Shovel::new(rules, definition, context)),
            Rules::Bridge(rules) => Box::new(Bridge::new(rules, definition, context)),
        };
        Self::with(machine, definition)
    }

    /// A relay that only removes what a deleted one has left at its brokers, if it leaves anything.
    #[must_use]
    pub fn clean_up(definition: &Definition, context: &Context) -> Option<Self> {
        let Rules::Bridge(rules) = &definition.rules else { return None };
        Some(Self::with(Box::new(Bridge::new(rules, definition, context).ending_sessions()), definition))
    }

    fn with(machine: Box<dyn Machine>, definition: &Definition) -> Self {
        let survey = matches!(definition.rules, Rules::Bridge(_)).then(|| &definition.ends[0]);
        let ends = definition.ends.iter().chain(survey).cloned();
        let sides = ends.map(|endpoints| Side { endpoints, ..Side::default() }).collect();
        Self {
            machine,
            sides,
            pause_max_ms: definition.reconnect_pause_max_ms,
            turn: Turn::default(),
            stop_by_ms: None,
        }
    }

    /// Run timers and fill the output. Call it after every other call that changes something, and after [`Self::tick_ms`].
    /// A source is not read while its messages take `bytes_max`.
    pub fn advance(&mut self, now_ms: u64, unix_ms: i64, bytes_max: usize) {
        let is_overdue = self.stop_by_ms.is_some_and(|it| now_ms + FAREWELL_MS >= it);
        self.turn = Turn { now_ms, unix_ms, bytes_max, is_overdue, ..self.turn };
        // What one connection sends or skips can allow an acknowledgement on the other.
        for end in [0, 2, 1, 0] {
            let Some(side) = self.sides.get_mut(end) else { continue };
            if side.opened_ms.is_none()
                && now_ms >= side.retry_at_ms
                && !self.turn.is_stopping
                && self.machine.wants_connection(end)
            {
                (side.opened_ms, side.attempts) = (Some(now_ms), side.attempts + 1);
                self.machine.open(self.turn, end, side.endpoint());
            }
            let outcome = self.machine.advance(self.turn, end);
            self.follow(end, outcome);
        }
    }

    /// How long the next [`Self::advance`] may wait if nothing happens.
    #[must_use]
    pub fn tick_ms(&self) -> u64 {
        if self.is_ready() && self.status().counts.pending == 0 { 500 } else { 100 }
    }

    /// The connection that must exist, with its number. When the number changes, the caller replaces the connection.
    #[must_use]
    pub fn connection(&self, end: End) -> Option<(usize, &Endpoint)> {
        let side = self.sides.get(end)?;
        side.opened_ms.map(|_| (side.attempts, side.endpoint()))
    }

    /// Whether to read from a connection.
    #[must_use]
    pub fn wants_input(&self, end: End) -> bool {
        self.machine.wants_input(self.turn, end)
    }

    /// Take what is complete off a connection's input.
    pub fn receive(&mut self, end: End, input: &mut BytesMut) {
        let outcome = self.machine.receive(self.turn, end, input);
        self.follow(end, outcome);
    }

    /// Take what is to be sent on a connection.
    pub fn take_output(&mut self, end: End) -> Vec<Bytes> {
        self.machine.take_output(end)
    }

    /// A connection has ended, or could not be made.
    pub fn lose(&mut self, end: End, cause: String) {
        self.follow(end, Err(cause));
    }

    /// Settle the messages in flight, so that none is repeated, and close the connections.
    pub fn stop(&mut self) {
        self.turn.is_stopping = true;
        self.stop_by_ms.get_or_insert(self.turn.now_ms + STOP_TIMEOUT_MS);
    }

    /// Whether it has done all that it was defined to do.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.machine.is_complete()
    }

    /// Whether it has stopped or is complete, and can be dropped.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let is_closed = self.sides.iter().all(|side| side.opened_ms.is_none());
        (is_closed && (self.turn.is_stopping || self.is_complete()))
            || self.stop_by_ms.is_some_and(|it| self.turn.now_ms >= it)
    }

    /// What operators see.
    #[must_use]
    pub fn status(&self) -> Status {
        let state = if self.is_ready() { State::Running } else { State::Starting };
        let mut status = Status::idle(state, self.sides.iter().rev().find_map(|side| side.failure.clone()));
        self.machine.report(&mut status);
        status
    }

    fn is_ready(&self) -> bool {
        [0, 1].into_iter().all(|end| self.machine.phase(end) == Phase::Ready)
    }

    /// End a connection if it has failed, or if the machine has closed it.
    fn follow(&mut self, end: End, outcome: Result) {
        let (side, now_ms) = (&mut self.sides[end], self.turn.now_ms);
        let Some(opened_ms) = side.opened_ms else { return };
        match (self.machine.phase(end), outcome) {
            (Phase::Closed, _) | (Phase::Closing, Err(_)) => self.machine.close(self.turn, end, None),
            (_, Err(cause)) => {
                let cause = format!(
                    "{}: {}",
                    side.endpoint().describe(),
                    &cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)]
                );
                self.machine.close(self.turn, end, Some(&cause));
                let doubled = if now_ms >= opened_ms + STABLE_AFTER_MS { 0 } else { 2 * side.pause_ms };
                side.pause_ms = doubled.clamp(RECONNECT_PAUSE_MIN_MS, self.pause_max_ms);
                (side.retry_at_ms, side.failure) = (now_ms + side.pause_ms, Some(cause));
            }
            (phase, Ok(())) => return drop(side.failure.take_if(|_| phase == Phase::Ready)),
        }
        side.opened_ms = None;
    }
}

impl Side {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoints[(self.attempts - 1) % self.endpoints.len()]
    }
}
