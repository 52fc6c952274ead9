//! A message, as it is routed, stored and sent between brokers. It keeps the [`Form`] of the protocol by which it arrived.
//!
//! The AMQP form is:
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | Flags: bit 0 for a priority, bit 1 for a TTL, bit 2 if it has been dead-lettered, bit 3 for the MQTT form, bit 4 for the Kafka form |
//! | 1, 1 | Lengths of the exchange name and of the routing key |
//! | 4 | Length of the properties, little-endian |
//! | 0 or 1 | Priority |
//! | 0 or 8 | TTL in milliseconds, little-endian |
//! | the rest | Exchange name, routing key, properties, body |

mod kafka;
mod mqtt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

pub use self::kafka::*;
pub use self::mqtt::*;

const HAS_PRIORITY: u8 = 1;
const HAS_TTL: u8 = 2;
const HAS_DIED: u8 = 4;
const IS_MQTT: u8 = 8;
const IS_KAFKA: u8 = 16;
const FIXED_BYTES: usize = 7;

/// An encoded message. Cloning it copies no bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Message(Bytes);

/// The protocol whose properties a message has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// See [`Message::properties`].
    Amqp,
    /// See [`Message::mqtt`].
    Mqtt,
    /// See [`Message::kafka`].
    Kafka,
}

/// Everything in a message but its body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The exchange that it was published to, at most 255 bytes.
    pub exchange: &'a [u8],
    /// At most 255 bytes in the AMQP form.
    pub routing_key: &'a [u8],
    /// The property flags and property list of an AMQP content header, as they arrived.
    pub properties: &'a [u8],
    /// The priority that the publisher asked for.
    pub priority: Option<u8>,
    /// The time to live that the publisher asked for.
    pub ttl_ms: Option<u64>,
}

/// Bytes that are not an encoded message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed message")]
pub struct MalformedMessage;

#[inline]
fn flags_of(priority: Option<u8>, ttl_ms: Option<u64>) -> u8 {
    priority.map_or(0, |_| HAS_PRIORITY) | ttl_ms.map_or(0, |_| HAS_TTL)
}

#[inline]
fn take_fixed<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    crate::table::read_fixed(rest).ok()
}

/// Take a field that is present if `flag` is not zero.
#[inline]
fn take_if<const N: usize>(flag: u8, rest: &mut &[u8]) -> Result<Option<[u8; N]>, MalformedMessage> {
    (flag != 0).then(|| take_fixed(rest).ok_or(MalformedMessage)).transpose()
}

impl<'a> Envelope<'a> {
    /// An upper bound on its encoded size.
    #[must_use]
    pub const fn bytes_max(&self) -> usize {
        FIXED_BYTES + 9 + self.exchange.len() + self.routing_key.len() + self.properties.len()
    }

    /// Append the start of a message to `out`. The body follows it directly.
    ///
    /// # Panics
    /// If a name is longer than 255 bytes.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(flags_of(self.priority, self.ttl_ms));
        out.put_u8(u8::try_from(self.exchange.len()).expect("names are short strings"));
        out.put_u8(u8::try_from(self.routing_key.len()).expect("routing keys are short strings"));
        out.put_u32_le(u32::try_from(self.properties.len()).expect("properties fit into a frame"));
        if let Some(priority) = self.priority {
            out.put_u8(priority);
        }
        if let Some(ttl_ms) = self.ttl_ms {
            out.put_u64_le(ttl_ms);
        }
        out.put_slice(self.exchange);
        out.put_slice(self.routing_key);
        out.put_slice(self.properties);
    }

    #[inline]
    fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (&[flags, exchange, routing_key, properties @ ..], mut rest) =
            bytes.split_first_chunk::<FIXED_BYTES>()?;
        if flags & !(HAS_PRIORITY | HAS_TTL | HAS_DIED) != 0 {
            return Self::of_other_form(bytes);
        }
        let mut take = |length: usize| rest.split_off(..length);
        let envelope = Self {
            priority: if flags & HAS_PRIORITY == 0 { None } else { Some(take(1)?[0]) },
            ttl_ms: if flags & HAS_TTL == 0 {
                None
            } else {
                Some(u64::from_le_bytes(take(8)?.try_into().ok()?))
            },
            exchange: take(exchange.into())?,
            routing_key: take(routing_key.into())?,
            properties: take(u32::from_le_bytes(properties) as usize)?,
        };
        Some((envelope, rest))
    }

    fn of_other_form(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        if let Some((MqttEnvelope { topic, priority, ttl_ms, .. }, payload)) = MqttEnvelope::decode(bytes) {
            let exchange = MQTT_EXCHANGE.as_bytes();
            return Some((Self { exchange, routing_key: topic, properties: &[], priority, ttl_ms }, payload));
        }
        let (record @ KafkaRecord { priority, ttl_ms, .. }, _) = KafkaRecord::decode(bytes)?;
        let (exchange, routing_key) = (record.exchange.as_bytes(), record.routing_key());
        Some((
            Self { exchange, routing_key, properties: &[], priority, ttl_ms },
            record.value.unwrap_or_default(),
        ))
    }
}

impl Message {
    /// Encode a message into a buffer of its own.
    #[must_use]
    pub fn new(envelope: &Envelope<'_>, body: &[u8]) -> Self {
        Self::build(envelope, body, false)
    }

    pub(crate) fn build(envelope: &Envelope<'_>, body: &[u8], has_died: bool) -> Self {
        let mut out = BytesMut::with_capacity(envelope.bytes_max() + body.len());
        envelope.encode(&mut out);
        out.put_slice(body);
        if has_died {
            out[0] |= HAS_DIED;
        }
        Self(out.freeze())
    }

    /// Whether the broker, and not the publisher, wrote its `x-death` header.
    #[must_use]
    #[inline]
    pub fn has_died(&self) -> bool {
        self.0[0] & HAS_DIED != 0
    }

    /// The protocol by which it arrived.
    #[must_use]
    #[inline]
    pub fn form(&self) -> Form {
        match self.0[0] & (IS_MQTT | IS_KAFKA) {
            0 => Form::Amqp,
            IS_MQTT => Form::Mqtt,
            _ => Form::Kafka,
        }
    }

    /// Its envelope and its body. In the MQTT and Kafka forms the properties are empty, and the routing key is the topic or key as it
    /// arrived: use [`Self::to_amqp`] for AMQP clients, and [`Self::routing_key`] for bindings.
    #[must_use]
    #[inline]
    pub fn parts(&self) -> (Envelope<'_>, &[u8]) {
        Envelope::decode(&self.0).expect("checked when it was made")
    }

    /// Its encoded form.
    #[must_use]
    pub const fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl TryFrom<Bytes> for Message {
    type Error = MalformedMessage;

    fn try_from(bytes: Bytes) -> Result<Self, MalformedMessage> {
        Envelope::decode(&bytes).ok_or(MalformedMessage)?;
        Ok(Self(bytes))
    }
}
