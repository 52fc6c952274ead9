//! The part of a relay that knows the protocol.

use bytes::{Bytes, BytesMut};

use crate::{End, Endpoint, Result, Status};

/// A relay adds no message or acknowledgement while this much waits to be sent on a connection.
pub(crate) const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// What a machine knows of the outside, as of the current turn.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Turn {
    pub(crate) now_ms: u64,
    pub(crate) unix_ms: i64,
    /// A source is not read while its messages take this much memory.
    pub(crate) bytes_max: usize,
    /// The relay is to settle the messages in flight, and close its connections.
    pub(crate) is_stopping: bool,
    /// The stop has no time left to wait for confirms.
    pub(crate) is_overdue: bool,
}

/// The state of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// There is none, or the machine has ended it in order.
    Closed,
    Opening,
    Ready,
    /// Its end is expected.
    Closing,
}

/// A shovel or a bridge. After an error, the caller ends that connection with [`Machine::close`].
pub(crate) trait Machine {
    fn wants_connection(&self, end: End) -> bool;
    fn open(&mut self, turn: Turn, end: End, endpoint: &Endpoint);
    /// The connection has ended, in order unless there is a `cause`.
    fn close(&mut self, turn: Turn, end: End, cause: Option<&str>);
    fn phase(&self, end: End) -> Phase;
    fn wants_input(&self, turn: Turn, end: End) -> bool;
    /// Take all complete frames off `input`.
    fn receive(&mut self, turn: Turn, end: End, input: &mut BytesMut) -> Result;
    /// Run a connection's timers, and add to its output.
    fn advance(&mut self, turn: Turn, end: End) -> Result;
    fn take_output(&mut self, end: End) -> Vec<Bytes>;
    /// Whether it has done all that it was defined to do.
    fn is_complete(&self) -> bool;
    /// Add its counts and its own problems.
    fn report(&self, status: &mut Status);
}
