//! Passes received packets to their handlers, or makes them wait.

use std::mem::replace;

use bytes::{Buf, BytesMut};
use queue_types::mqtt::Stage;

use super::publishing::Arena;
use super::{Connection, Host, Phase, Receipts};
use crate::websocket::WebSocket;
use crate::{Error, Packet, Reason, Version};

/// The replies that may wait for a client that does not read.
const REPLY_BYTES_MAX: usize = 256 << 10;

impl Connection {
    /// Continue the work that waited, and process the packets of `input`. Returns how many bytes of it were used.
    pub fn receive(&mut self, host: &mut dyn Host, input: &[u8]) -> usize {
        self.continue_publishes(host);
        self.continue_failure(host);
        self.continue_retained(host);
        // An HTTP request starts with GET, and no CONNECT starts with that letter.
        if self.phase == Phase::Starting && input.first() == Some(&b'G') {
            self.websocket.get_or_insert_default();
        }
        let mut rest = input;
        if let Some(mut websocket) = self.websocket.take() {
            self.receive_frames(host, &mut websocket, &mut rest);
            self.websocket = Some(websocket);
        } else {
            self.receive_packets(host, &mut rest);
        }
        self.receipts.free_if(Receipts::is_unused);
        self.continue_closing(host);
        if self.has_ended() { input.len() } else { input.len() - rest.len() }
    }

    /// Whether all complete packets were taken, so that the socket should be read.
    #[must_use]
    pub const fn wants_input(&self) -> bool {
        !self.is_stalled && !self.has_ended()
    }

    /// Whether received packets still wait for their turn.
    #[must_use]
    pub const fn has_backlog(&self) -> bool {
        self.is_stalled
    }

    /// Whether input waits because the client does not read its replies.
    #[must_use]
    pub const fn is_output_full(&self) -> bool {
        self.out.reply_bytes > REPLY_BYTES_MAX
    }

    fn receive_frames(&mut self, host: &mut dyn Host, websocket: &mut WebSocket, input: &mut &[u8]) {
        while !self.has_ended() {
            let mut rest = &websocket.data[..];
            self.receive_packets(host, &mut rest);
            websocket.data.advance(websocket.data.len() - rest.len());
            if !self.wants_input() {
                break;
            }
            match websocket.read(input, &mut |origin, name| host.note_origin(origin, name)) {
                Err(error) => self.close(host, &error),
                Ok(_) if websocket.is_closed() => self.disconnect(host),
                Ok(true) => {}
                Ok(false) => break,
            }
        }
        if websocket.data.is_empty() || self.has_ended() {
            websocket.data = BytesMut::new();
        }
    }

    fn receive_packets(&mut self, host: &mut dyn Host, input: &mut &[u8]) {
        let (bytes, mut arena) = (input.len(), Arena::default());
        self.is_stalled = self.receipts.has_failure();
        while !input.is_empty() && self.wants_input() {
            let mut after = *input;
            arena.input_bytes = input.len();
            match self.receive_packet(host, &mut after, &mut arena) {
                Ok(true) => *input = after,
                Ok(false) => break,
                Err(error) => self.fail(host, error),
            }
        }
        // Part of a packet counts too, because a slow link may need longer than the Keep Alive for all of it.
        if bytes > replace(&mut self.unused_bytes, input.len()) {
            self.note_client_alive();
        }
    }

    /// Returns false if the packet is incomplete or has to wait.
    #[inline]
    fn receive_packet(
        &mut self,
        host: &mut dyn Host,
        input: &mut &[u8],
        arena: &mut Arena,
    ) -> Result<bool, Error> {
        if self.phase == Phase::Starting {
            let Some(version) = Version::of_connect(input)? else {
                return Ok(false);
            };
            (self.phase, self.out.version) = (Phase::Connecting, version);
        }
        self.is_stalled = self.is_output_full() || !self.is_open() && self.pending.is_some();
        if self.is_stalled {
            return Ok(false);
        }
        let Some(packet) = Packet::read(input, self.version(), self.settings.packet_bytes_max as usize)?
        else {
            return Ok(false);
        };
        self.is_stalled = self.has_to_wait(host, &packet);
        if self.is_stalled {
            return Ok(false);
        }
        self.dispatch(host, &packet, arena).map(|()| true)
    }

    /// Publishes and subscription changes take effect in their order. Acknowledgements and pings pass both.
    #[inline]
    fn has_to_wait(&self, host: &mut dyn Host, packet: &Packet<'_>) -> bool {
        match packet {
            Packet::Publish(publish) => {
                self.is_changing_subscriptions()
                    || self.receipts.is_full()
                    || publish.qos == 2 && self.receipts.is_storing(publish.id)
                    || !(host.may_publish() || host.is_store_blocked() && self.receipts.can_hold(publish))
            }
            // Closing would drop the messages that wait for the store.
            Packet::Disconnect { .. } => self.receipts.has_unrouted() && host.is_store_blocked(),
            Packet::PubRel(ack) => self.receipts.is_storing(ack.id),
            Packet::Subscribe { .. } | Packet::Unsubscribe { .. } => {
                self.is_changing_subscriptions() || !self.receipts.is_empty()
            }
            _ => false,
        }
    }

    #[inline]
    fn dispatch(&mut self, host: &mut dyn Host, packet: &Packet<'_>, arena: &mut Arena) -> Result<(), Error> {
        let unexpected = |text| Err(Reason::PROTOCOL_ERROR.because(text));
        match packet {
            Packet::Publish(publish) => self.receive_publish(host, publish, arena)?,
            Packet::PubAck(ack) => self.finish_delivery(host, ack.id, Stage::AwaitsPuback)?,
            Packet::PubRec(ack) if ack.reason.is_error() => {
                self.finish_delivery(host, ack.id, Stage::AwaitsPubrec)?
            }
            Packet::PubRec(ack) => self.receive_pubrec(host, ack.id)?,
            Packet::PubRel(ack) => self.receive_pubrel(host, ack.id),
            Packet::PubComp(ack) => self.finish_delivery(host, ack.id, Stage::AwaitsPubcomp)?,
            Packet::Subscribe { id, properties, filters } => {
                self.receive_subscribe(host, *id, *properties, filters)?
            }
            Packet::Unsubscribe { id, filters, .. } => self.receive_unsubscribe(host, *id, filters),
            Packet::PingReq => _ = self.out.reply(&Packet::PingResp),
            Packet::Disconnect { reason, properties } => {
                self.receive_disconnect(host, *reason, *properties)?
            }
            Packet::Connect(connect) if !self.is_open() => self.receive_connect(host, connect)?,
            Packet::Connect(_) => return unexpected("the client sent a second CONNECT"),
            Packet::Auth { .. } => {
                return unexpected("AUTH needs an Authentication Method in CONNECT");
            }
            Packet::ConnAck { .. } | Packet::SubAck { .. } | Packet::UnsubAck { .. } | Packet::PingResp => {
                return unexpected("only a server may send this packet type");
            }
        }
        Ok(())
    }
}
