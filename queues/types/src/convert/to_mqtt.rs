//! Converts a record or an AMQP message for MQTT subscribers.
//!
//! A client disconnects when it gets a malformed string, and would get the message again after reconnecting. So the result is always valid.

use std::borrow::Cow;

use super::to_kafka::Headers;
use super::{
    AMQP_PROPERTIES, CONTENT_TYPE, CORRELATION_ID, LONG_CORRELATION_ID, PAYLOAD_FORMAT, REPLY_TO,
    REPLY_TO_TOPIC, is_internal, last_header, swapped,
};
use crate::{Form, Header, Message, MqttEnvelope, MqttProperty, QueueHeaders};

/// No further user properties are added to properties of this size.
const PROPERTY_BYTES_MAX: usize = 256 << 10;

impl Message {
    /// The message in the MQTT form. Only another form is copied.
    #[must_use]
    #[inline]
    pub fn to_mqtt(&self) -> Cow<'_, Self> {
        if self.form() == Form::Mqtt { Cow::Borrowed(self) } else { Cow::Owned(self.converted_to_mqtt()) }
    }

    fn converted_to_mqtt(&self) -> Self {
        let (envelope, payload) = self.parts();
        let (properties, ttl_ms, since_unix_ms) = if let Some((record, headers)) = self.kafka() {
            let is_amqp = last_header(headers.clone(), AMQP_PROPERTIES).is_some();
            let asked = QueueHeaders::of_stored_record(headers.clone());
            let due = asked.due_unix_ms(record.unix_ms).unwrap_or(record.unix_ms).max(record.unix_ms);
            (encode_properties(headers, is_amqp, payload), asked.ttl_ms, due.max(0))
        } else {
            (
                encode_properties(Headers::of_amqp(&self.properties()).iter(), true, payload),
                envelope.ttl_ms,
                0,
            )
        };
        let topic = mqtt_topic(envelope.routing_key);
        let envelope = MqttEnvelope {
            topic: topic.as_bytes(),
            qos: self.qos(),
            properties: &properties,
            priority: envelope.priority,
            ttl_ms,
            since_unix_ms,
            ..MqttEnvelope::default()
        };
        Self::from_mqtt(&envelope, payload)
    }
}

/// The MQTT topic for a routing key. `_` stands for each character that a topic cannot have, and for an empty key.
#[must_use]
pub fn mqtt_topic(routing_key: &[u8]) -> String {
    let key = swapped(if routing_key.is_empty() { b"_" } else { routing_key });
    String::from_utf8_lossy(&key).replace(|it| !is_topic_char(it), "_")
}

/// If the publisher `is_amqp`, `reply-to` names a queue, and stays a user property.
fn encode_properties<'a>(
    headers: impl Iterator<Item = Header<'a>> + Clone,
    is_amqp: bool,
    payload: &[u8],
) -> Vec<u8> {
    let header = |name| last_header(headers.clone(), name);
    let reply_key = header(REPLY_TO_TOPIC).map(swapped);
    let response_topic = (header(REPLY_TO).filter(|_| !is_amqp).or(reply_key.as_deref()))
        .filter(|topic| !topic.is_empty() && is_string(topic, is_topic_char));
    let correlation = header(CORRELATION_ID).or_else(|| header(LONG_CORRELATION_ID));
    let is_text = header(PAYLOAD_FORMAT) == Some(b"1") && str::from_utf8(payload).is_ok();
    let known = [
        is_text.then_some(MqttProperty::PayloadFormat(1)),
        header(CONTENT_TYPE).filter(|text| is_string(text, is_char)).map(MqttProperty::ContentType),
        response_topic.map(MqttProperty::ResponseTopic),
        correlation.filter(|data| u16::try_from(data.len()).is_ok()).map(MqttProperty::CorrelationData),
    ];
    let mut out = Vec::new();
    known.into_iter().flatten().for_each(|property| property.encode(&mut out));
    for (name, value) in headers {
        let is_consumed = match name {
            PAYLOAD_FORMAT | CONTENT_TYPE => true,
            CORRELATION_ID | LONG_CORRELATION_ID => value == correlation,
            REPLY_TO => value == response_topic,
            REPLY_TO_TOPIC => response_topic.is_some(),
            _ => is_internal(name),
        };
        let (name, value) = (name.as_bytes(), value.unwrap_or_default());
        if !is_consumed
            && out.len() < PROPERTY_BYTES_MAX
            && is_string(name, is_char)
            && is_string(value, is_char)
        {
            MqttProperty::User(name, value).encode(&mut out);
        }
    }
    out
}

/// MQTT lets a receiver treat control characters and noncharacters as malformed.
fn is_char(character: char) -> bool {
    let code = u32::from(character);
    !(character.is_control() || (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe)
}

fn is_topic_char(character: char) -> bool {
    is_char(character) && !matches!(character, '+' | '#')
}

fn is_string(bytes: &[u8], is_allowed: fn(char) -> bool) -> bool {
    u16::try_from(bytes.len()).is_ok() && str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_allowed))
}
