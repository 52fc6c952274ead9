//! The end of a connection. However it begins, consumers are cancelled, deliveries are returned, and
//! [`Request::Release`] follows when no other request is left.

use std::mem::{replace, take};

use queue_types::Settlement;

use super::{Connection, Host, Phase, Request, Response};
use crate::{Code, Exception, Frame, Method};

/// How long the server waits for `connection.close-ok`.
const CLOSE_OK_TIMEOUT_MS: u64 = 3000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Closing {
    /// The client waits for `close-ok`.
    ByClient,
    /// The server waits for `close-ok`.
    ByServer,
    /// No more frames are read or added to the output.
    Ended,
}

impl Connection {
    /// Send `connection.close`, unless a close has begun.
    pub fn close(&mut self, host: &mut dyn Host, exception: &Exception) {
        let is_silent = match self.phase {
            Phase::Closing(_) => return,
            Phase::Header => true,
            Phase::Starting => !self.peer().can("authentication_failure_close"),
            _ => false,
        };
        host.report(0, exception);
        if is_silent {
            return self.end(host);
        }
        self.flush_confirms();
        let (code, text, (class, method)) = (exception.code as u16, exception.to_string(), exception.method);
        self.shared.out.method(0, &Method::ConnectionClose { code, text: text.as_bytes(), class, method });
        // A shutdown is not the consumer's failure.
        let how =
            if exception.code == Code::ConnectionForced { Settlement::Requeue } else { Settlement::Fail };
        self.enter(host, Closing::ByServer, how);
        self.close_by_ms = Some(self.shared.now_ms + CLOSE_OK_TIMEOUT_MS);
    }

    /// The socket is gone: discard the output. A send in progress must still be reported.
    pub fn disconnect(&mut self, host: &mut dyn Host) {
        self.end(host);
        self.shared.out.take();
        for (origin, entry) in take(&mut self.shared.unsent) {
            host.settle(origin, entry, Settlement::Unseen);
        }
        self.continue_closing(host);
    }

    /// Whether the socket should be closed once the output is sent.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.phase == Phase::Closing(Closing::Ended)
    }

    /// Whether it has ended with the server's `close-ok`. The client then closes the socket.
    #[must_use]
    pub const fn was_closed_by_client(&self) -> bool {
        self.was_closed_by_client
    }

    /// Whether the connection has given back all that it held in the broker.
    #[must_use]
    pub const fn is_released(&self) -> bool {
        self.is_releasing && self.shared.requests == 0
    }

    /// Close a channel, or the connection if the exception calls for that.
    pub(super) fn fail(&mut self, host: &mut dyn Host, number: u16, exception: &Exception) {
        self.flush_confirms();
        match self.channels.get_mut(&number).filter(|_| !exception.code.closes_connection()) {
            Some(channel) => channel.fail(&mut self.shared, host, exception),
            None => self.close(host, exception),
        }
    }

    /// Does nothing until the channels have finished what the client sent before its close.
    pub(super) fn begin_client_close(&mut self, host: &mut dyn Host) {
        if self.shared.requests == 0 && self.backlog_bytes == 0 && self.shared.gets.waiting.is_empty() {
            self.flush_confirms();
            self.enter(host, Closing::ByClient, Settlement::Fail);
        }
    }

    pub(super) fn end(&mut self, host: &mut dyn Host) {
        self.enter(host, Closing::Ended, Settlement::Fail);
    }

    fn enter(&mut self, host: &mut dyn Host, closing: Closing, how: Settlement) {
        if matches!(replace(&mut self.phase, Phase::Closing(closing)), Phase::Closing(_)) {
            return;
        }
        // All consumers go first, or one would be sent what another returns.
        for channel in self.channels.values_mut() {
            channel.cancel_consumers(&mut self.shared, host);
        }
        for mut channel in take(&mut self.channels).into_values() {
            channel.release(&mut self.shared, host, how);
        }
        (self.backlog_bytes, self.shared.transaction_bytes) = (0, 0);
        self.shared.gets.waiting.clear();
        self.shared.request(host, 0, Request::AwaitCancels);
        self.shared.request(host, 0, Request::DeleteExclusiveQueues);
    }

    pub(super) fn receive_while_closing(&mut self, host: &mut dyn Host, frame: Frame<'_>) {
        if (frame.kind, frame.channel, self.phase) != (Frame::METHOD, 0, Phase::Closing(Closing::ByServer)) {
            return;
        }
        match Method::decode(frame.payload) {
            Ok(Method::ConnectionClose { .. }) => self.shared.out.method(0, &Method::ConnectionCloseOk),
            Ok(Method::ConnectionCloseOk) => {}
            _ => return,
        }
        self.end(host);
    }

    pub(super) fn complete_while_closing(
        &mut self,
        host: &mut dyn Host,
        result: Result<Response, Exception>,
    ) {
        match result {
            Ok(Response::Consuming { source, .. }) => {
                host.cancel(source.origin);
                self.shared.request(host, 0, Request::AwaitCancels);
            }
            Ok(Response::Got { source, delivery, .. }) => {
                host.settle(source.origin, delivery.entry, Settlement::Unseen)
            }
            // `close-ok` would claim that the client's acks are committed.
            Err(exception) if self.phase == Phase::Closing(Closing::ByClient) => {
                host.report(0, &exception);
                self.end(host);
            }
            _ => {}
        }
        self.continue_closing(host);
    }

    pub(super) fn continue_closing(&mut self, host: &mut dyn Host) {
        let Phase::Closing(closing) = self.phase else { return };
        if self.shared.requests > 0 || !self.sending.is_empty() || !self.shared.unsent.is_empty() {
            return;
        }
        if !replace(&mut self.is_releasing, true) {
            self.shared.request(host, 0, Request::Release);
        } else if closing == Closing::ByClient {
            self.shared.out.method(0, &Method::ConnectionCloseOk);
            self.was_closed_by_client = true;
            self.end(host);
        }
    }
}
