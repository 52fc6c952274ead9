//! Keep Alive, and the timeouts of the handshake and the close.

use super::{Connection, Host, Phase};
use crate::Reason;

/// The time for a complete CONNECT.
const CONNECT_TIMEOUT_MS: u64 = 10_000;
/// How long a closing connection tries to route the messages that it has accepted.
const CLOSE_TIMEOUT_MS: u64 = 10_000;

impl Connection {
    /// Set the monotonic time and the wall-clock time for the calls that follow.
    pub fn set_time(&mut self, now_ms: u64, unix_ms: i64) {
        (self.now_ms, self.unix_ms) = (self.now_ms.max(now_ms), unix_ms);
        if self.is_stalled && !self.is_output_full() {
            self.note_client_alive();
        }
    }

    /// The caller has not read the socket for reasons of its own.
    pub const fn note_client_alive(&mut self) {
        if self.is_open() {
            self.since_ms = self.now_ms;
        }
    }

    /// When to call [`Connection::run_timers`].
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        let timeout_ms = match self.phase {
            Phase::Running if self.peer.keep_alive_s > 0 => u64::from(self.peer.keep_alive_s) * 1500,
            Phase::Starting | Phase::Connecting if self.pending.is_none() => CONNECT_TIMEOUT_MS,
            Phase::Closing(_) if self.receipts.has_unrouted() => CLOSE_TIMEOUT_MS,
            _ => return None,
        };
        Some(self.since_ms + timeout_ms)
    }

    /// Whether the deadline has passed. For an open connection, that is the expiry of its Keep Alive.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.deadline_ms().is_some_and(|deadline| deadline <= self.now_ms)
    }

    /// Do what is due.
    pub fn run_timers(&mut self, host: &mut dyn Host) {
        if !self.is_overdue() {
            return;
        }
        let text = match self.phase {
            Phase::Closing(_) => return self.discard_unrouted(host),
            Phase::Running => {
                format!("no packet within 1.5 times the Keep Alive of {} s", self.peer.keep_alive_s)
            }
            _ => format!("no complete CONNECT within {} s", CONNECT_TIMEOUT_MS / 1000),
        };
        self.close(host, &Reason::KEEP_ALIVE_TIMEOUT.because(text));
    }
}
