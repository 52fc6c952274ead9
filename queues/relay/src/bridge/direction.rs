//! The messages of a bridge from one broker to the other.

use mqtt::{Packet, Properties, Property, Publish, Reason, topic};

use super::client::{Client, PUBLISH_ID_MAX};
use crate::mutant::{Mutant, planted};
use crate::window::Window;

/// The user property that names each bridge that a message has passed.
const HOP: &str = "millrace-via";
/// No retry could change these.
const FINAL_REFUSALS: [Reason; 4] = [
    Reason::TOPIC_NAME_INVALID,
    Reason::PAYLOAD_FORMAT_INVALID,
    Reason::IMPLEMENTATION_SPECIFIC,
    Reason::PACKET_TOO_LARGE,
];

pub(super) struct Message {
    topic: String,
    pub(super) qos: u8,
    pub(super) retain: bool,
    /// Without the expiry, which runs on while the bridge holds the message.
    properties: Vec<u8>,
    expires_ms: Option<u64>,
    payload: Vec<u8>,
}

pub(super) struct Direction {
    pub(super) window: Window<Message>,
    last_id: u16,
}

/// Whether a message has passed the bridge with this id.
pub(super) fn has_passed(publish: &Publish<'_>, bridge: &str) -> bool {
    !planted(Mutant::IgnoresHops) && publish.properties.iter().any(|it| it == Property::User((HOP, bridge)))
}

impl Direction {
    pub(super) const fn new() -> Self {
        Self { window: Window::new(), last_id: 0 }
    }

    /// Hold a message for the other broker, where it gets this topic.
    pub(super) fn take(&mut self, now_ms: u64, publish: &Publish<'_>, topic: String, bridge: &str) {
        let id = (publish.qos > 0).then_some(publish.id);
        if !(1..=u16::MAX.into()).contains(&topic.len()) || topic.split('/').nth(topic::LEVELS_MAX).is_some()
        {
            self.window
                .note_drop(format!("the topic {:.80} is invalid with the other prefix", publish.topic));
            return self.pass(id);
        }
        let (mut properties, mut expires_ms) = (Vec::with_capacity(publish.properties.0.len() + 40), None);
        for property in publish.properties.iter().chain([Property::User((HOP, bridge))]) {
            match property {
                Property::MessageExpiry(seconds) => {
                    expires_ms = Some(now_ms + 1000 * u64::from(seconds.max(1)))
                }
                Property::TopicAlias(_) | Property::SubscriptionId(_) => {}
                other => other.encode(&mut properties),
            }
        }
        let bytes = topic.len() + properties.len() + publish.payload.len();
        let message = Message {
            topic,
            qos: publish.qos,
            retain: publish.retain,
            properties,
            expires_ms,
            payload: publish.payload.to_vec(),
        };
        self.window.push(Some(message), bytes, id.map(u64::from));
    }

    /// Acknowledge a message in its turn, without forwarding it.
    pub(super) fn pass(&mut self, id: Option<u16>) {
        if id.is_some() {
            self.window.push(None, 0, id.map(u64::from));
        }
    }

    /// Names the message that holds back the others. Before MQTT 5, a broker can refuse one only by closing the connection.
    pub(super) fn obstacle(&self) -> Option<String> {
        self.window.refused().map(|it| {
            format!("; the next message is for {:.80}, and has {} bytes (if that is too large, set --max-packet-size)", it.topic, it.payload.len())
        })
    }

    pub(super) fn publish(&mut self, now_ms: u64, target: &mut Client) {
        while target.is_writable() {
            let id = self.last_id % PUBLISH_ID_MAX + 1;
            if self.window.is_in_flight(id.into()) {
                return;
            }
            let Some(Message { topic, qos, retain, properties, expires_ms, payload }) =
                self.window.due(now_ms, target.window)
            else {
                return;
            };
            let left_s = expires_ms
                .map(|it| u32::try_from(it.saturating_sub(now_ms).div_ceil(1000)).unwrap_or(u32::MAX));
            if left_s == Some(0) {
                self.window.skip();
                continue;
            }
            let with_expiry =
                left_s.map(|it| [properties, &Property::list(&[Property::MessageExpiry(it)])[..]].concat());
            let (start, qos, retain) = (target.output.len(), *qos, *retain && target.can_retain);
            let properties = Properties(with_expiry.as_ref().unwrap_or(properties));
            target.send(&Packet::Publish(Publish {
                dup: false,
                qos,
                retain,
                topic,
                id,
                properties,
                payload,
            }));
            if target.output.len() - start > target.packet_bytes_max {
                let cause = format!(
                    "a message for {topic:.80} exceeds its target's limit of {} bytes",
                    target.packet_bytes_max
                );
                target.output.truncate(start);
                self.window.note_drop(cause);
                self.window.skip();
            } else if qos == 0 {
                self.window.confirmed += 1;
                self.window.skip();
            } else {
                self.last_id = id;
                self.window.sent(id.into());
            }
        }
    }

    /// Apply the target's PUBACK. A refusal that depends on permissions or load is retried.
    pub(super) fn settle(&mut self, now_ms: u64, id: u16, reason: Reason) {
        let number = u64::from(id);
        if !reason.is_error() {
            return self.window.confirm(number);
        }
        let topic =
            self.window.in_flight().find(|it| it.0 == number).and_then(|it| it.1).map_or("", |it| &it.topic);
        let cause = format!("a message for {topic:.80} is refused: {}", reason.name());
        let is_reserved = reason == Reason::NOT_AUTHORIZED
            && matches!(topic.split('/').next(), Some("$SYS" | "$share" | "$delayed"));
        if !is_reserved && !FINAL_REFUSALS.contains(&reason) {
            self.window.refuse(now_ms, number, &cause);
        } else if self.window.give_up(number) {
            self.window.note_drop(cause);
        }
    }

    pub(super) fn acknowledge(&mut self, mut source: Option<&mut Client>) {
        while source.as_ref().is_none_or(|it| it.is_writable())
            && let Some(tag) = self.window.next_acknowledgement()
        {
            if let (Some(source), Ok(id)) = (&mut source, u16::try_from(tag)) {
                source.send(&Packet::PubAck(id.into()));
            }
        }
    }
}
