//! The MQTT form of a message. Numbers are little-endian.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | Flags, as in every form |
//! | 1 | The `QoS` in bits 0 and 1, and the retain flag in bit 2 |
//! | 2, 4 | Lengths of the topic and of the properties |
//! | 8 | Publisher |
//! | 0 or 1 | Priority |
//! | 0 or 16 | TTL, and the time from which it runs |
//! | the rest | Topic, properties, payload |

use std::iter;

use bytes::{BufMut, BytesMut};

use super::{HAS_PRIORITY, HAS_TTL, IS_MQTT, Message, flags_of, take_fixed, take_if};

/// The exchange of the default virtual host through which MQTT messages are routed.
pub const MQTT_EXCHANGE: &str = "amq.topic";

const FIXED_BYTES: usize = 16;
const RETAIN: u8 = 4;

/// Everything in an MQTT message but its payload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MqttEnvelope<'a> {
    /// The topic name, at most 65,535 bytes.
    pub topic: &'a [u8],
    /// From 0 to 2.
    pub qos: u8,
    /// The retain flag as published.
    pub retain: bool,
    /// [`publisher_id`] of the client that published it, or 0.
    pub publisher: u64,
    /// The MQTT 5 properties that subscribers get unchanged, without their length: see [`MqttProperty`].
    pub properties: &'a [u8],
    /// From the user property `millrace-priority`.
    pub priority: Option<u8>,
    /// The Message Expiry Interval or `millrace-ttl-ms`, whichever is shorter.
    pub ttl_ms: Option<u64>,
    /// When the TTL starts, in milliseconds since 1970. It is 0 if that is unknown or there is no TTL.
    pub since_unix_ms: i64,
}

/// Identifies a client for the No Local option: the FNV-1a hash of its client id, and never 0.
#[must_use]
pub fn publisher_id(client_id: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    client_id.bytes().fold(0xcbf2_9ce4_8422_2325, step).max(1)
}

impl<'a> MqttEnvelope<'a> {
    /// An upper bound on its encoded size.
    #[must_use]
    pub const fn bytes_max(&self) -> usize {
        FIXED_BYTES + 17 + self.topic.len() + self.properties.len()
    }

    /// Append the start of a message to `out`. The payload follows it directly.
    ///
    /// # Panics
    /// If the topic is longer than 65,535 bytes.
    #[inline]
    pub fn encode(&self, out: &mut BytesMut) {
        let topic = u16::try_from(self.topic.len()).expect("topics are MQTT strings");
        let properties = u32::try_from(self.properties.len()).expect("properties fit into a packet");
        let mut fixed = [0; FIXED_BYTES];
        fixed[0] = IS_MQTT | flags_of(self.priority, self.ttl_ms);
        fixed[1] = self.qos.min(2) | if self.retain { RETAIN } else { 0 };
        fixed[2..4].copy_from_slice(&topic.to_le_bytes());
        fixed[4..8].copy_from_slice(&properties.to_le_bytes());
        fixed[8..].copy_from_slice(&self.publisher.to_le_bytes());
        out.extend_from_slice(&fixed);
        if let Some(priority) = self.priority {
            out.put_u8(priority);
        }
        if let Some(ttl_ms) = self.ttl_ms {
            out.put_u64_le(ttl_ms);
            out.put_i64_le(self.since_unix_ms);
        }
        out.extend_from_slice(self.topic);
        out.extend_from_slice(self.properties);
    }

    #[inline]
    pub(super) fn decode(mut bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let rest = &mut bytes;
        let [flags, options] = take_fixed(rest)?;
        if flags & !(HAS_PRIORITY | HAS_TTL) != IS_MQTT || options & !RETAIN > 2 {
            return None;
        }
        let topic = u16::from_le_bytes(take_fixed(rest)?);
        let properties = u32::from_le_bytes(take_fixed(rest)?);
        let envelope = Self {
            qos: options & !RETAIN,
            retain: options & RETAIN != 0,
            publisher: u64::from_le_bytes(take_fixed(rest)?),
            priority: take_if(flags & HAS_PRIORITY, rest).ok()?.map(u8::from_le_bytes),
            ttl_ms: take_if(flags & HAS_TTL, rest).ok()?.map(u64::from_le_bytes),
            since_unix_ms: take_if(flags & HAS_TTL, rest).ok()?.map_or(0, i64::from_le_bytes),
            topic: rest.split_off(..usize::from(topic))?,
            properties: rest.split_off(..properties as usize)?,
        };
        Some((envelope, bytes))
    }

    /// The Message Expiry Interval for a subscriber: the seconds that are left, rounded up.
    #[must_use]
    #[inline]
    pub fn remaining_expiry(&self, unix_ms: i64) -> Option<u32> {
        let waited = if self.since_unix_ms == 0 { 0 } else { unix_ms.saturating_sub(self.since_unix_ms) };
        let left_ms = self.ttl_ms?.saturating_sub(waited.max(0).cast_unsigned());
        Some(u32::try_from(left_ms.div_ceil(1000)).unwrap_or(u32::MAX))
    }

    /// Its properties, up to the first malformed one.
    pub fn each_property(&self) -> impl Iterator<Item = MqttProperty<'a>> + Clone + use<'a> {
        let mut rest = self.properties;
        iter::from_fn(move || MqttProperty::read(&mut rest))
    }
}

/// A property that travels from the publisher to the subscribers. Each field has at most 65,535 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MqttProperty<'a> {
    /// 1 if the payload is UTF-8.
    PayloadFormat(u8),
    /// The payload's MIME type.
    ContentType(&'a [u8]),
    /// The topic for replies.
    ResponseTopic(&'a [u8]),
    /// Links a reply to its request.
    CorrelationData(&'a [u8]),
    /// A name and a value. Names may repeat.
    User(&'a [u8], &'a [u8]),
}

impl<'a> MqttProperty<'a> {
    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        let [id] = take_fixed(rest)?;
        let mut field = || {
            let length = u16::from_be_bytes(take_fixed(rest)?);
            rest.split_off(..usize::from(length))
        };
        Some(match id {
            0x01 => Self::PayloadFormat(*rest.split_off_first()?),
            0x03 => Self::ContentType(field()?),
            0x08 => Self::ResponseTopic(field()?),
            0x09 => Self::CorrelationData(field()?),
            0x26 => Self::User(field()?, field()?),
            _ => return None,
        })
    }

    /// Append it in MQTT's encoding. Longer fields are truncated.
    pub fn encode(self, out: &mut impl BufMut) {
        let (id, first, second) = match self {
            Self::PayloadFormat(format) => return out.put_slice(&[0x01, format]),
            Self::ContentType(text) => (0x03, text, None),
            Self::ResponseTopic(topic) => (0x08, topic, None),
            Self::CorrelationData(data) => (0x09, data, None),
            Self::User(name, value) => (0x26, name, Some(value)),
        };
        out.put_u8(id);
        for field in iter::once(first).chain(second) {
            let length = u16::try_from(field.len()).unwrap_or(u16::MAX);
            out.put_u16(length);
            out.put_slice(&field[..length.into()]);
        }
    }
}

impl Message {
    /// Encode an MQTT message into a buffer of its own.
    #[must_use]
    pub fn from_mqtt(envelope: &MqttEnvelope<'_>, payload: &[u8]) -> Self {
        let mut out = BytesMut::with_capacity(envelope.bytes_max() + payload.len());
        envelope.encode(&mut out);
        out.extend_from_slice(payload);
        Self(out.freeze())
    }

    /// Its envelope and payload, if it has the MQTT form.
    #[must_use]
    #[inline]
    pub fn mqtt(&self) -> Option<(MqttEnvelope<'_>, &[u8])> {
        MqttEnvelope::decode(&self.0)
    }

    /// The highest `QoS` at which MQTT subscribers get it. For a message of another protocol, the subscription decides.
    #[must_use]
    #[inline]
    pub fn qos(&self) -> u8 {
        if self.0[0] & IS_MQTT == 0 { 2 } else { self.0[1] & !RETAIN }
    }
}
