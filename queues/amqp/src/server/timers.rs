//! Heartbeats, the consumer timeout, and the wait for `close-ok`.

use super::{Closing, Connection, Host, Phase};
use crate::Code;
use crate::mutant::{Mutant, planted};

/// The least time between two searches for overdue deliveries.
const TIMEOUT_CHECK_MS: u64 = 1000;

/// When the connection last sent and received.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    pub(super) sent_ms: u64,
    received_ms: u64,
}

impl Connection {
    /// Set the time for the calls that follow.
    pub fn set_time(&mut self, now_ms: u64) {
        self.shared.now_ms = self.shared.now_ms.max(now_ms);
        if self.is_stalled && !self.is_output_full() && !planted(Mutant::CountsUnreadTime) {
            self.note_client_alive();
        }
    }

    /// Bytes have arrived, or the caller has not read the socket for reasons of its own.
    pub const fn note_client_alive(&mut self) {
        self.heartbeats.received_ms = self.shared.now_ms;
    }

    /// When to call [`Connection::run_timers`].
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        match self.phase {
            Phase::Closing(Closing::ByServer) => self.close_by_ms,
            Phase::Running | Phase::Closing(Closing::ByClient) => {
                let heartbeat = self.heartbeat_deadlines().map(|(send, receive)| send.min(receive));
                [
                    heartbeat,
                    self.shared.timeout_check_ms,
                    self.shared.prefetch_check_ms,
                    self.shared.reservation_check_ms,
                ]
                .into_iter()
                .flatten()
                .min()
            }
            _ => None,
        }
    }

    /// Do what is due.
    pub fn run_timers(&mut self, host: &mut dyn Host) {
        let now_ms = self.shared.now_ms;
        if self.deadline_ms().is_none_or(|deadline| deadline > now_ms) {
            return;
        }
        if self.close_by_ms.is_some() {
            return self.end(host);
        }
        match self.heartbeat_deadlines() {
            Some((_, receive)) if receive <= now_ms => {
                let text = format!("missed heartbeats from client, timeout: {}s", self.peer().heartbeat_s);
                host.report(0, &Code::ConnectionForced.because(text));
                return self.disconnect(host);
            }
            Some((send, _)) if send <= now_ms => {
                self.heartbeats.sent_ms = now_ms;
                if self.shared.out.bytes() == 0 {
                    self.shared.out.heartbeat();
                }
            }
            _ => {}
        }
        if self.shared.prefetch_check_ms.is_some_and(|check| check <= now_ms) {
            self.raise_prefetches(host);
        }
        if self.shared.reservation_check_ms.is_some_and(|check| check <= now_ms) {
            self.check_reservations(host);
        }
        if self.shared.timeout_check_ms.is_some_and(|check| check <= now_ms) {
            self.close_overdue_channels(host);
        }
    }

    /// When to send a heartbeat, and when to give up on the client. RabbitMQ gives up after two to three timeouts.
    fn heartbeat_deadlines(&self) -> Option<(u64, u64)> {
        let timeout_ms = u64::from(self.peer().heartbeat_s) * 1000;
        let Heartbeats { sent_ms, received_ms } = self.heartbeats;
        (timeout_ms > 0).then_some((sent_ms + timeout_ms / 2, received_ms + 3 * timeout_ms))
    }

    fn close_overdue_channels(&mut self, host: &mut dyn Host) {
        self.flush_confirms();
        let (now_ms, mut next_ms) = (self.shared.now_ms, u64::MAX);
        for (number, channel) in &mut self.channels {
            let Some(held) = channel.unacked.first_due() else { continue };
            // The acknowledgement may be among the frames that wait for a request.
            if held.due_ms > now_ms || channel.pending.is_some() {
                next_ms = next_ms.min(held.due_ms);
                continue;
            }
            let exception = Code::PreconditionFailed.because(format!(
                "delivery acknowledgement on channel {number} timed out. Timeout value used: {} ms. \
                 This timeout value can be configured, see consumers doc guide to learn more",
                held.source.timeout_ms.unwrap_or_default()
            ));
            channel.fail(&mut self.shared, host, &exception);
        }
        self.shared.timeout_check_ms = (next_ms < u64::MAX).then_some(next_ms.max(now_ms + TIMEOUT_CHECK_MS));
    }
}
