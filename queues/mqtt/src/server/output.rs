//! Collects packets for one send.

use std::mem::{replace, take};

use bytes::Bytes;
use queue_types::{Message, MqttEnvelope};

use crate::field::{Field, is_allowed, varint_bytes};
use crate::{Packet, Properties, Property, Publish, Version};

/// Smaller payloads are copied, which is cheaper than another part in the send.
const SHARED_BYTES_MIN: usize = 4000;
/// The bounds of one buffer. A full buffer becomes a part of the send, because growing it would copy it.
const BUFFER_BYTES_MIN: usize = 64;
const BUFFER_BYTES_MAX: usize = 60_000;
const REASON_STRING_CHARS_MAX: usize = 400;
/// The largest packet that MQTT can encode.
const PACKET_BYTES_MAX: usize = (1 << 28) + 4;

/// Encoded packets that wait to be sent. It holds no memory while it is empty.
#[derive(Debug, Default)]
pub(super) struct Output {
    parts: Vec<Bytes>,
    parts_bytes: usize,
    tail: Vec<u8>,
    /// The size of the previous send, which predicts the next.
    expected_bytes: usize,
    /// The part of the output that is not PUBLISH.
    pub(super) reply_bytes: usize,
    pub(super) version: Version,
    /// The client's Maximum Packet Size.
    pub(super) packet_bytes_max: Option<u32>,
}

/// A PUBLISH for one subscriber.
pub(super) struct Outgoing<'a> {
    owner: &'a Bytes,
    pub(super) envelope: MqttEnvelope<'a>,
    pub(super) payload: &'a [u8],
    pub(super) expiry_s: Option<u32>,
    pub(super) subscription_ids: &'a [u32],
    pub(super) id: u16,
    pub(super) dup: bool,
}

impl<'a> Outgoing<'a> {
    /// `message` has the MQTT form.
    #[inline]
    pub(super) fn new(host: &dyn super::Host, message: &'a Message, unix_ms: i64) -> Self {
        let (envelope, payload) = message.mqtt().unwrap_or_default();
        let expiry_s = envelope
            .ttl_ms
            .and_then(|_| envelope.remaining_expiry(host.time_for(envelope.since_unix_ms, unix_ms)));
        Self {
            owner: message.as_bytes(),
            envelope,
            payload,
            expiry_s,
            subscription_ids: &[],
            id: 0,
            dup: false,
        }
    }

    /// The Remaining Length and the Property Length.
    #[inline]
    fn lengths(&self, version: Version) -> (usize, usize) {
        let common =
            2 + self.envelope.topic.len() + if self.envelope.qos > 0 { 2 } else { 0 } + self.payload.len();
        if version != Version::V5 {
            return (common, 0);
        }
        let ids: usize = self.subscription_ids.iter().map(|&id| 1 + varint_bytes(id as usize)).sum();
        let properties = self.envelope.properties.len() + self.expiry_s.map_or(0, |_| 5) + ids;
        (common + varint_bytes(properties) + properties, properties)
    }
}

impl Output {
    pub(super) const fn bytes(&self) -> usize {
        self.parts_bytes + self.tail.len()
    }

    fn allows(&self, bytes: usize) -> bool {
        bytes <= PACKET_BYTES_MAX && self.packet_bytes_max.is_none_or(|max| bytes <= max as usize)
    }

    /// Append a packet. Returns false, and appends nothing, if it is too large for the client.
    pub(super) fn reply(&mut self, packet: &Packet<'_>) -> bool {
        self.reserve(16);
        let start = self.tail.len();
        packet.encode(self.version, &mut self.tail);
        if !self.allows(self.tail.len() - start) {
            self.tail.truncate(start);
        }
        self.reply_bytes += self.tail.len() - start;
        self.tail.len() > start
    }

    /// Call `reply` with `text` as the Reason String, and again without it if the packet is too large.
    pub(super) fn explain(
        &mut self,
        text: Option<&str>,
        reply: impl Fn(&mut Self, Properties<'_>) -> bool,
    ) -> bool {
        let is_sent = text.is_some_and(|text| {
            let text: String =
                text.chars().filter(|it| is_allowed(*it)).take(REASON_STRING_CHARS_MAX).collect();
            reply(self, Properties(&Property::list(&[Property::ReasonString(&text)])))
        });
        is_sent || reply(self, Properties::NONE)
    }

    #[inline]
    pub(super) fn fits(&self, publish: &Outgoing<'_>) -> bool {
        let (length, _) = publish.lengths(self.version);
        self.allows(1 + varint_bytes(length) + length)
    }

    #[inline]
    pub(super) fn publish(&mut self, publish: &Outgoing<'_>) {
        let Outgoing { envelope, payload, .. } = publish;
        let (length, properties) = publish.lengths(self.version);
        let is_shared = payload.len() >= SHARED_BYTES_MIN;
        self.reserve(5 + length - if is_shared { payload.len() } else { 0 });
        let out = &mut self.tail;
        out.push(Publish::first_byte(publish.dup && envelope.qos > 0, envelope.qos, envelope.retain));
        length.write(out);
        envelope.topic.write(out);
        if envelope.qos > 0 {
            publish.id.write(out);
        }
        if self.version == Version::V5 {
            properties.write(out);
            publish.subscription_ids.iter().for_each(|&id| Property::SubscriptionId(id as usize).encode(out));
            out.extend_from_slice(envelope.properties);
            publish.expiry_s.into_iter().for_each(|seconds| Property::MessageExpiry(seconds).encode(out));
        }
        if is_shared {
            self.replace_tail(Vec::new());
            self.expected_bytes = 0;
            self.parts_bytes += payload.len();
            self.parts.push(publish.owner.slice_ref(payload));
        } else {
            out.extend_from_slice(payload);
        }
    }

    pub(super) fn take(&mut self) -> Vec<Bytes> {
        self.replace_tail(Vec::new());
        (self.parts_bytes, self.reply_bytes) = (0, 0);
        take(&mut self.parts)
    }

    #[inline]
    fn reserve(&mut self, bytes: usize) {
        if self.tail.capacity() - self.tail.len() < bytes {
            let size =
                (self.expected_bytes + 4 * self.tail.len() + bytes).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
            self.replace_tail(Vec::with_capacity(size.max(bytes)));
        }
    }

    fn replace_tail(&mut self, next: Vec<u8>) {
        let full = replace(&mut self.tail, next);
        if !full.is_empty() {
            self.parts_bytes += full.len();
            self.expected_bytes = self.parts_bytes;
            self.parts.push(full.into());
        }
    }
}
