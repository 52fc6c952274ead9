//! Passes received frames to their channels, or makes them wait.

use std::mem::take;

use bytes::{Buf, BytesMut};

use super::channel::{Channel, Receipt, State};
use super::{Closing, Connection, Host, Phase};
use crate::frame::FRAME_OVERHEAD;
use crate::mutant::{Mutant, planted};
use crate::{Code, Exception, Frame};

/// The frames that may wait in the backlogs of all channels. Beyond it the socket is not read.
const BACKLOG_BYTES_MAX: usize = 256 << 10;
/// The replies that may wait for a client that does not read.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// The requests that a connection may have in progress.
const REQUESTS_MAX: usize = 128;

impl Connection {
    /// Process the frames that waited, and then those of `input`. Returns how many bytes of it were used.
    pub fn receive(&mut self, host: &mut dyn Host, input: &[u8]) -> usize {
        let mut rest = input;
        if self.phase == Phase::Header && !self.greet(host, &mut rest) {
            return 0;
        }
        for number in take(&mut self.runnable) {
            self.run_backlog(host, number);
        }
        self.is_stalled = false;
        while !self.is_stalled && self.phase != Phase::Closing(Closing::Ended) {
            let mut after = rest;
            match Frame::read(&mut after, self.shared.peer.frame_max) {
                Ok(None) => break,
                Ok(Some(frame)) => match self.dispatch(host, frame, &mut after) {
                    Ok(is_taken) => self.is_stalled = !is_taken,
                    Err(exception) => self.fail(host, frame.channel, &exception),
                },
                Err(exception) => {
                    self.close(host, &exception);
                    self.end(host);
                }
            }
            if !self.is_stalled {
                rest = after;
            }
        }
        self.start_gets(host);
        self.shared.arena = BytesMut::new();
        input.len() - rest.len()
    }

    /// Whether all complete frames were taken, so that the socket should be read.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        !self.is_stalled && !self.has_ended()
    }

    /// Whether received frames still wait for their turn.
    #[must_use]
    pub const fn has_backlog(&self) -> bool {
        self.is_stalled || self.backlog_bytes > 0
    }

    /// Whether input waits because the client does not read its replies.
    #[must_use]
    pub fn is_output_full(&self) -> bool {
        self.shared.out.bytes() > self.delivery_bytes + REPLY_BYTES_MAX
    }

    /// Returns false if the frame has to stay in the input. A publish may also take its content off `rest`.
    fn dispatch(
        &mut self,
        host: &mut dyn Host,
        frame: Frame<'_>,
        rest: &mut &[u8],
    ) -> Result<bool, Exception> {
        if matches!(self.phase, Phase::Closing(_)) {
            self.receive_while_closing(host, frame);
            return Ok(true);
        }
        if self.is_output_full() || self.pending.is_some() || self.shared.requests >= REQUESTS_MAX {
            return Ok(false);
        }
        match (frame.channel, frame.kind) {
            _ if !frame.is_known() => Err(frame.malformed("unknown_frame")),
            (0, Frame::HEARTBEAT) => Ok(true),
            (0, Frame::METHOD) => self.connection_method(host, frame.payload),
            (0, _) | (_, Frame::HEARTBEAT) => Err(frame.unexpected()),
            _ if self.is_open() => self.channel_frame(host, frame, rest),
            _ => Err(frame.unexpected()),
        }
    }

    fn channel_frame(
        &mut self,
        host: &mut dyn Host,
        frame: Frame<'_>,
        rest: &mut &[u8],
    ) -> Result<bool, Exception> {
        let (number, limit) = (frame.channel, self.shared.peer.channel_max);
        if self.channels.len() >= limit.into() && !self.channels.contains_key(&number) {
            return Err(Code::NotAllowed.because(format!(
                "number of channels opened ({limit}) has reached the negotiated channel_max ({limit})"
            )));
        }
        let channel = self.channels.entry(number).or_insert_with(|| Box::new(Channel::new(number)));
        if channel.pending.is_none() && channel.backlog.is_empty() || planted(Mutant::OvertakesRequest) {
            let receipt = channel.receive(&mut self.shared, host, frame, rest)?;
            if channel.state == State::Closed {
                self.channels.remove(&number);
                return Ok(true);
            }
            match receipt {
                Receipt::Taken => return Ok(true),
                Receipt::PublishWaits if !self.is_blocked => return Ok(false),
                // A block can last, and the acks of other channels may be what ends it.
                Receipt::PublishWaits | Receipt::SettlementWaits => self.runnable.insert(number),
            };
        }
        if self.backlog_bytes >= BACKLOG_BYTES_MAX {
            return Ok(false);
        }
        frame.encode(&mut channel.backlog);
        self.backlog_bytes += frame.payload.len() + FRAME_OVERHEAD;
        Ok(true)
    }

    fn run_backlog(&mut self, host: &mut dyn Host, number: u16) {
        loop {
            let has_space = !self.is_output_full();
            let Some(channel) = self.channels.get_mut(&number).filter(|it| it.pending.is_none()) else {
                return;
            };
            let mut backlog = take(&mut channel.backlog);
            let mut rest = &backlog[..];
            let Ok(Some(frame)) = Frame::read(&mut rest, u32::MAX) else {
                if channel.state == State::Closed {
                    self.channels.remove(&number);
                }
                return;
            };
            let outcome = if has_space {
                channel.receive(&mut self.shared, host, frame, &mut rest).map(|it| it == Receipt::Taken)
            } else {
                Ok(false)
            };
            if outcome == Ok(false) {
                channel.backlog = backlog;
                self.runnable.insert(number);
                return;
            }
            let used = backlog.len() - rest.len();
            backlog.advance(used);
            channel.backlog = backlog;
            self.backlog_bytes -= used;
            if let Err(exception) = outcome {
                self.fail(host, number, &exception);
            }
        }
    }
}
