//! The client's side of an MQTT connection: the handshake, subscriptions, the broker's limits and pings. It trusts no input.

use std::str::FromStr;

use mqtt::{Connect, Options, Packet, Properties, Property, Publish, Reason, RetainHandling, Version};

use super::rules::Side;
use crate::liveness::Liveness;
use crate::machine::{OUTPUT_BYTES_MAX, Phase};
use crate::window::WINDOW_MAX;
use crate::{Endpoint, Result};

/// Publishes take the packet ids up to this one, and subscriptions those above it.
pub(super) const PUBLISH_ID_MAX: u16 = 60_000;
/// Enough packet ids for several rounds of the current and the removed filters of one side.
const SUBSCRIBE_IDS: u16 = 5_000;
const MARK_ID: u16 = u16::MAX - 1;
const UNSUBSCRIBE_ID: u16 = u16::MAX;
/// MQTT 3.1.1 does not announce how many publishes a broker takes at once. This is what hosted services allow.
const PLAIN_WINDOW: u16 = 100;
const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;

/// The variants of the protocol, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Five,
    /// MQTT 3.1.1 with Mosquitto's flag, which has the effect of No Local and Retain As Published.
    Flagged,
    Plain,
}

impl FromStr for Dialect {
    type Err = ();

    fn from_str(text: &str) -> std::result::Result<Self, ()> {
        [Self::Five, Self::Flagged, Self::Plain].into_iter().find(|it| it.name() == text).ok_or(())
    }
}

impl Dialect {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Five => "5",
            Self::Flagged => "3.1.1-bridge",
            Self::Plain => "3.1.1",
        }
    }
}

/// What a client asks for in its CONNECT.
pub(super) struct Session<'a> {
    pub(super) dialect: Dialect,
    pub(super) client_id: &'a str,
    pub(super) is_clean: bool,
    pub(super) receive_max: u16,
    /// The largest packet to send, unless the broker announces less.
    pub(super) packet_bytes_max: usize,
}

pub(super) enum Event<'a> {
    /// With whether the session was present.
    Connected(bool),
    /// The broker does not speak this dialect.
    Unsupported,
    Publish(Publish<'a>),
    /// A message over the size limit, with its packet id. It is skipped.
    Oversized(Option<u16>),
    Acknowledged(u16, Reason),
    /// The response to [`Client::unsubscribe`], with whether the subscription is known to have existed.
    Unsubscribed(bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Connecting,
    Connected,
    Closing,
    Closed,
}

pub(super) struct Client {
    step: Step,
    pub(super) version: Version,
    /// The subscriptions without a response, by their packet ids.
    subscribing: Vec<(u16, String)>,
    subscribes: u16,
    /// A subscription that the broker has refused or has limited to QoS 0.
    pub(super) refused: Option<String>,
    skipped_bytes: usize,
    pub(super) window: u16,
    pub(super) packet_bytes_max: usize,
    pub(super) can_retain: bool,
    pub(super) output: Vec<u8>,
    pub(super) liveness: Liveness,
}

impl Client {
    pub(super) fn new(now_ms: u64, endpoint: &Endpoint, session: &Session<'_>) -> Self {
        let version = if session.dialect == Dialect::Five { Version::V5 } else { Version::V311 };
        let expiry_s = if session.is_clean { 0 } else { u32::MAX };
        let properties = Property::list(&[
            Property::SessionExpiry(expiry_s),
            Property::ReceiveMaximum(session.receive_max),
        ]);
        let mut client = Self {
            step: Step::Connecting,
            version,
            subscribing: Vec::new(),
            subscribes: 0,
            refused: None,
            skipped_bytes: 0,
            window: if session.dialect == Dialect::Plain { PLAIN_WINDOW } else { WINDOW_MAX },
            packet_bytes_max: session.packet_bytes_max,
            can_retain: true,
            output: Vec::new(),
            liveness: Liveness::new(now_ms, endpoint.heartbeat_s),
        };
        client.send(&Packet::Connect(Box::new(Connect {
            version,
            is_bridge: session.dialect == Dialect::Flagged,
            clean_start: session.is_clean,
            keep_alive_s: endpoint.heartbeat_s,
            properties: Properties(&properties),
            client_id: session.client_id,
            will: None,
            user: endpoint.user.as_deref(),
            password: endpoint.password.as_deref().map(str::as_bytes),
        })));
        client
    }

    pub(super) const fn phase(&self) -> Phase {
        match self.step {
            Step::Connected if self.subscribing.is_empty() => Phase::Ready,
            Step::Connecting | Step::Connected => Phase::Opening,
            Step::Closing => Phase::Closing,
            Step::Closed => Phase::Closed,
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.step == Step::Connected
    }

    pub(super) fn is_writable(&self) -> bool {
        self.is_connected() && self.output.len() < OUTPUT_BYTES_MAX
    }

    pub(super) fn send(&mut self, packet: &Packet<'_>) {
        packet.encode(self.version, &mut self.output);
    }

    /// Each filter has its own packet, because some brokers take only a few in one.
    pub(super) fn subscribe(&mut self, filters: &[String], options: Options) {
        for filter in filters {
            let id = self.next_subscribe_id();
            let filters = vec![(&**filter, options)];
            self.send(&Packet::Subscribe { id, properties: Properties::NONE, filters });
            self.subscribing.push((id, filter.clone()));
        }
    }

    /// Subscribe to what a bridge forwards, and remove the subscriptions of its earlier definitions.
    pub(super) fn follow(&mut self, side: &Side, retain_handling: RetainHandling) {
        self.subscribe(&side.filters, forwarding(retain_handling));
        for filter in side.removed.iter().filter(|it| !side.filters.contains(it)) {
            let id = self.next_subscribe_id();
            self.send(&Packet::Unsubscribe { id, properties: Properties::NONE, filters: vec![filter] });
        }
    }

    const fn next_subscribe_id(&mut self) -> u16 {
        self.subscribes = self.subscribes % SUBSCRIBE_IDS + 1;
        PUBLISH_ID_MAX + self.subscribes
    }

    /// Add a subscription that only records a fact in the session.
    pub(super) fn mark(&mut self, filter: &str) {
        let filters = vec![(filter, forwarding(RetainHandling::Never))];
        self.send(&Packet::Subscribe { id: MARK_ID, properties: Properties::NONE, filters });
    }

    pub(super) fn unsubscribe(&mut self, filter: &str) {
        self.send(&Packet::Unsubscribe {
            id: UNSUBSCRIBE_ID,
            properties: Properties::NONE,
            filters: vec![filter],
        });
    }

    /// The broker closes the socket once it has read all that precedes DISCONNECT.
    pub(super) fn close(&mut self) {
        match self.step {
            Step::Connected => {
                self.send(&Packet::Disconnect { reason: Reason::SUCCESS, properties: Properties::NONE });
                self.step = Step::Closing;
            }
            Step::Closing => {}
            _ => self.step = Step::Closed,
        }
    }

    /// A SUBACK can follow a long backlog, so only silence limits the wait for it.
    pub(super) fn run_timers(&mut self, now_ms: u64, is_reading: bool) -> Result {
        if self.liveness.check(now_ms, is_reading, !self.is_connected())? && self.is_writable() {
            self.send(&Packet::PingReq);
        }
        Ok(())
    }

    /// Take packets off `input` up to the next event.
    pub(super) fn next<'a>(&mut self, input: &mut &'a [u8], bytes_max: usize) -> Result<Option<Event<'a>>> {
        if self.step == Step::Connecting {
            return self.read_connack(input);
        }
        loop {
            let skipped = if self.is_connected() { self.skipped_bytes.min(input.len()) } else { input.len() };
            (*input, self.skipped_bytes) = (&input[skipped..], self.skipped_bytes.saturating_sub(skipped));
            let start = *input;
            match Packet::read(input, self.version, bytes_max) {
                Ok(None) => return Ok(None),
                Ok(Some(Packet::Publish(publish))) if publish.qos < 2 => {
                    return Ok(Some(Event::Publish(publish)));
                }
                Ok(Some(Packet::PubAck(ack))) => return Ok(Some(Event::Acknowledged(ack.id, ack.reason))),
                Ok(Some(Packet::SubAck { id, reasons, .. })) => self.note_subscribed(id, reasons),
                Ok(Some(Packet::UnsubAck { id: UNSUBSCRIBE_ID, reasons, .. })) => {
                    return Ok(Some(Event::Unsubscribed(reasons == [Reason::SUCCESS.0])));
                }
                Ok(Some(Packet::PingResp | Packet::UnsubAck { .. })) => {}
                Ok(Some(Packet::Disconnect { reason, properties })) => {
                    return Err(format!("the broker has disconnected: {}", explain(reason, properties)));
                }
                Ok(Some(_)) => return Err(
                    "the broker has sent an unexpected packet; its session may have subscriptions at QoS 2"
                        .to_owned(),
                ),
                Err(error) if error.reason == Reason::PACKET_TOO_LARGE && start[0] >> 4 == 3 => {
                    return Ok(self.skip_publish(input));
                }
                Err(error) => {
                    // Mosquitto refuses with codes that the standard does not allow in a PUBACK.
                    let &[PUBACK, 3..0x80, high, low, code @ 0x80..=0xFF, ..] = start else {
                        return Err(format!("the broker has sent a malformed packet: {}", error.text));
                    };
                    return Ok(Some(Event::Acknowledged(u16::from_be_bytes([high, low]), Reason(code))));
                }
            }
        }
    }

    fn read_connack<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Event<'a>>> {
        // A broker without MQTT 5 refuses in its own format.
        let version = if input.starts_with(&[CONNACK, 2]) { Version::V311 } else { self.version };
        let is_connack = input.first().is_none_or(|first| *first == CONNACK);
        let (is_present, reason, properties) = match Packet::read(input, version, HANDSHAKE_BYTES_MAX) {
            Ok(None) if is_connack => return Ok(None),
            Ok(Some(Packet::ConnAck { session_present, reason, properties })) => {
                (session_present, reason, properties)
            }
            _ => return Err("the response is not MQTT; check the port, and mqtt:// or mqtts://".to_owned()),
        };
        let reason = match reason {
            Reason(1) | Reason::UNSUPPORTED_VERSION => return Ok(Some(Event::Unsupported)),
            Reason(2) => Reason::CLIENT_ID_INVALID,
            Reason(3) => Reason::SERVER_UNAVAILABLE,
            Reason(4) => Reason::BAD_CREDENTIALS,
            Reason(5) => Reason::NOT_AUTHORIZED,
            other => other,
        };
        if reason != Reason::SUCCESS {
            return Err(format!("the broker refuses the connection: {}", explain(reason, properties)));
        }
        for property in properties.iter() {
            match property {
                Property::ReceiveMaximum(count) => self.window = count,
                Property::MaximumPacketSize(bytes) => {
                    self.packet_bytes_max = self.packet_bytes_max.min(bytes as usize)
                }
                Property::RetainAvailable(can_retain) => self.can_retain = can_retain,
                Property::ServerKeepAlive(seconds @ 1..) => self.liveness.period_s = seconds,
                Property::MaximumQos(0) => return Err("the broker does not support QoS 1".to_owned()),
                _ => {}
            }
        }
        self.step = Step::Connected;
        Ok(Some(Event::Connected(is_present)))
    }

    fn note_subscribed(&mut self, id: u16, reasons: &[u8]) {
        for (_, filter) in self.subscribing.extract_if(.., |it| it.0 == id) {
            match reasons.first().copied().map(Reason) {
                Some(reason) if reason.is_error() => {
                    self.refused = Some(format!("the subscription to {filter} is refused: {}", reason.name()))
                }
                Some(Reason(0)) => {
                    self.refused = Some(format!("the subscription to {filter} is limited to QoS 0"))
                }
                _ => {}
            }
        }
    }

    /// Start to skip a PUBLISH whose fixed header is complete, once its packet id has arrived.
    fn skip_publish(&mut self, input: &[u8]) -> Option<Event<'static>> {
        let (header, body) = input.split_at(input[1..].iter().position(|byte| *byte < 0x80)? + 2);
        let (topic_bytes, rest) = body.split_first_chunk()?;
        let id =
            u16::from_be_bytes(*rest.get(usize::from(u16::from_be_bytes(*topic_bytes))..)?.first_chunk()?);
        self.skipped_bytes =
            header.len() + header[1..].iter().rfold(0, |length, byte| length << 7 | usize::from(byte & 0x7F));
        Some(Event::Oversized((header[0] & 0b110 != 0).then_some(id)))
    }
}

/// The options of a subscription whose messages are forwarded.
pub(super) const fn forwarding(retain_handling: RetainHandling) -> Options {
    Options { qos: 1, no_local: true, retain_as_published: true, retain_handling }
}

fn explain(reason: Reason, properties: Properties<'_>) -> String {
    let text = properties
        .iter()
        .find_map(|it| if let Property::ReasonString(text) = it { Some(text) } else { None });
    text.map_or_else(|| format!("{reason:?}"), |text| format!("{reason:?}: {text}"))
}
