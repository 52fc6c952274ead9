//! An MQTT connection. Each call returns `None` once the connection is over.
//!
//! **Invariant**: these clients make no mistakes, so the broker refuses or disconnects them only for reasons of its own.

use std::time::Duration;

use bytes::BytesMut;
use model::NodeId;
use mqtt::{Connect, Options, Packet, Properties, Publish, Reason, Version};

use crate::cluster::clients::Client;
use crate::cluster::queues::socket::{LIVENESS_INTERVAL, Socket};

pub(super) const MQTT_PORT: u16 = 1883;
const PACKET_BYTES_MAX: usize = 1 << 20;
const UNAVAILABLE_IN_V3: Reason = Reason(3);
const OWN_REASONS: [Reason; 7] = [
    UNAVAILABLE_IN_V3,
    Reason::UNSPECIFIED,
    Reason::SERVER_UNAVAILABLE,
    Reason::SERVER_BUSY,
    Reason::SHUTTING_DOWN,
    Reason::SESSION_TAKEN_OVER,
    Reason::QUOTA_EXCEEDED,
];

pub(super) struct Link {
    socket: Socket,
    version: Version,
    output: Vec<u8>,
    pub(super) opened_at: u64,
    pub(super) is_resumed: bool,
}

/// A packet from the broker.
pub(super) struct Received(BytesMut, Version);

impl Received {
    pub(super) fn packet(&self) -> Packet<'_> {
        parse(&mut &self.0[..], self.1).expect("it is complete")
    }
}

fn parse<'a>(input: &mut &'a [u8], version: Version) -> Option<Packet<'a>> {
    Packet::read(input, version, PACKET_BYTES_MAX).expect("the broker sends valid packets")
}

impl Link {
    pub(super) async fn open(client: &Client, broker: NodeId, connect: Connect<'_>) -> Option<Self> {
        let socket = Socket::open(client, broker, MQTT_PORT).await?;
        let mut link = Self {
            socket,
            version: connect.version,
            output: Vec::new(),
            opened_at: client.now(),
            is_resumed: false,
        };
        link.send(&Packet::Connect(Box::new(connect)));
        let reply = link.reply("CONNECT").await?;
        let Packet::ConnAck { session_present, reason, properties } = reply.packet() else {
            panic!("{:?} comes before CONNACK", reply.packet());
        };
        link.is_resumed = session_present;
        link.check(reason, properties).then_some(link)
    }

    /// Buffer a packet. It is sent when the client next waits for the broker.
    pub(super) fn send(&mut self, packet: &Packet<'_>) {
        self.tell("sends", packet);
        packet.encode(self.version, &mut self.output);
    }

    pub(super) async fn flush(&mut self) -> Option<()> {
        if self.output.is_empty() {
            return Some(());
        }
        self.socket.send(vec![std::mem::take(&mut self.output).into()]).await
    }

    pub(super) async fn subscribe(&mut self, filter: &str, qos: u8) -> Option<()> {
        let filters = vec![(filter, Options { qos, ..Options::default() })];
        self.send(&Packet::Subscribe { id: 1, properties: Properties::NONE, filters });
        match self.reply("SUBSCRIBE").await?.packet() {
            Packet::SubAck { reasons: &[granted], properties, .. } => {
                (granted == qos || self.check(Reason(granted), properties)).then_some(())
            }
            other => panic!("{other:?} comes before SUBACK"),
        }
    }

    /// Discard packets until the broker closes the connection, as it must after `cause`.
    pub(super) async fn until_closed(mut self, cause: &str) {
        while self.reply(cause).await.is_some() {}
    }

    /// The next packet, which the broker owes.
    pub(super) async fn reply(&mut self, to: &str) -> Option<Received> {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(reply) = self.receive(LIVENESS_INTERVAL).await? {
                return Some(reply);
            }
            self.socket.keep_waiting(&mut waited, to)?;
        }
    }

    /// The next packet, or `Some(None)` after `timeout` without a byte.
    pub(super) async fn receive(&mut self, timeout: Duration) -> Option<Option<Received>> {
        loop {
            let mut rest = &self.socket.input[..];
            if let Some(packet) = parse(&mut rest, self.version) {
                self.tell("receives", &packet);
                if let Packet::Disconnect { reason, properties } = packet {
                    self.check(reason, properties);
                    return None;
                }
                let length = self.socket.input.len() - rest.len();
                return Some(Some(Received(self.socket.input.split_to(length), self.version)));
            }
            self.flush().await?;
            if !self.socket.read(timeout).await? {
                return Some(None);
            }
        }
    }

    /// Whether a reason code means success. One that blames the client breaks the run.
    pub(super) fn check(&self, reason: Reason, properties: Properties<'_>) -> bool {
        let is_success = [Reason::SUCCESS, Reason::NO_MATCHING_SUBSCRIBERS].contains(&reason);
        if !is_success && !OWN_REASONS.contains(&reason) {
            self.socket
                .stage
                .oracle
                .broke("replies", format!("{} gets {reason:?} {properties:?}", self.socket.name));
        }
        is_success
    }

    fn tell(&self, verb: &str, packet: &Packet<'_>) {
        self.socket.stage.oracle.tell(|| match *packet {
            Packet::Publish(it) => {
                format!("{} {verb} {:?}", self.socket.name, Publish { payload: &it.payload[..2], ..it })
            }
            _ => format!("{} {verb} {packet:?}", self.socket.name),
        });
    }
}
