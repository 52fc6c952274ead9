//! Ends a connection, and then its claim to the session.

use super::{Connection, Host, Pending, Phase, Report, Request};
use crate::packet::kind::DISCONNECT;
use crate::reason::require;
use crate::{Error, Packet, Properties, Property, Reason, Version};

/// What to ask of the home store once the accepted messages are routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Closing {
    sends_will: bool,
    expiry_s: Option<u32>,
}

impl Connection {
    /// Whether it takes no more input and adds no more output.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Closing(_) | Phase::Closed)
    }

    /// Whether it has ended, and waits only for its [`Request::Close`].
    #[must_use]
    pub const fn is_leaving(&self) -> bool {
        matches!(self.pending, Some(Pending::Close))
    }

    /// Whether it has also released its session, and may be dropped.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Closed && self.pending.is_none()
    }

    /// Close it, and send the reason if the client's protocol version has a way to.
    pub fn close(&mut self, host: &mut dyn Host, error: &Error) {
        if self.has_ended() {
            return;
        }
        host.report(Report::Closed(error));
        if self.phase == Phase::Connecting || error.reason == Reason::UNSUPPORTED_VERSION && !self.is_open() {
            self.refuse_connect(error);
        } else if self.is_open() && self.version() == Version::V5 {
            let reason = error.reason.for_packet(DISCONNECT);
            self.out.explain(Some(&error.text), |out, properties| {
                out.reply(&Packet::Disconnect { reason, properties })
            });
        }
        self.disconnect(host);
    }

    /// The socket has ended.
    pub fn disconnect(&mut self, host: &mut dyn Host) {
        if !self.has_ended() {
            self.end(host, Closing { sends_will: true, expiry_s: None });
        }
    }

    /// Let a closing connection give up the messages that it has not routed. None of them is acknowledged.
    pub fn discard_unrouted(&mut self, host: &mut dyn Host) {
        if matches!(self.phase, Phase::Closing(_)) {
            self.receipts = super::Lazy::default();
            self.continue_closing(host);
        }
    }

    pub(super) fn close_on_error(&mut self, host: &mut dyn Host, result: Result<(), Error>) {
        if let Err(error) = result {
            self.close(host, &error);
        }
    }

    pub(super) fn receive_disconnect(
        &mut self,
        host: &mut dyn Host,
        reason: Reason,
        properties: Properties<'_>,
    ) -> Result<(), Error> {
        let mut closing = Closing { sends_will: reason != Reason::SUCCESS, expiry_s: None };
        for property in properties.iter() {
            if let Property::SessionExpiry(seconds) = property {
                let text = "DISCONNECT cannot set a Session Expiry Interval if it was 0 in CONNECT";
                require(seconds == 0 || self.peer.has_session_expiry, Reason::PROTOCOL_ERROR, text)?;
                closing.expiry_s = Some(seconds.min(self.settings.session_expiry_max_s));
            }
        }
        self.end(host, closing);
        Ok(())
    }

    fn end(&mut self, host: &mut dyn Host, closing: Closing) {
        self.phase = Phase::Closing(closing);
        self.since_ms = self.now_ms;
        self.is_stalled = false;
        self.retained = None;
        self.aliases = super::Lazy::default();
        self.continue_closing(host);
    }

    pub(super) fn continue_closing(&mut self, host: &mut dyn Host) {
        let Phase::Closing(Closing { sends_will, expiry_s }) = self.phase else {
            return;
        };
        // These messages are not acknowledged, and must not delay the will or the client's next connection.
        if sends_will && host.is_store_blocked() {
            self.receipts = super::Lazy::default();
        }
        if self.pending.is_some() || self.receipts.has_unrouted() {
            return;
        }
        self.phase = Phase::Closed;
        if self.session.is_claimed {
            let held = self.in_flight.drain().chain(self.waiting.drain());
            let unsettled = held.filter(|(origin, _)| origin.is_shared()).collect();
            self.pending = Some(Pending::Close);
            host.request(Request::Close { sends_will, expiry_s, unsettled });
        }
    }
}
