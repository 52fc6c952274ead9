//! Converts messages for consumers of another protocol.
//!
//! A Kafka record is the common ground: AMQP and MQTT properties become [`Header`]s, and are made from them.

#[cfg(test)]
mod tests;
mod to_amqp;
mod to_kafka;
mod to_mqtt;

use std::borrow::Cow;

pub use to_amqp::record_to_amqp;
pub use to_mqtt::mqtt_topic;

use crate::{Header, Message, Value, ValueView};

/// The property flags and list of an AMQP content header.
const AMQP_PROPERTIES: &str = "millrace-amqp";
/// The exchange that a record was published to.
const EXCHANGE: &str = "millrace-exchange";
/// The topics that the broker has passed a record through, separated by commas. The last one holds the record.
pub const PATH: &str = "millrace-path";
/// MQTT's Payload Format Indicator.
const PAYLOAD_FORMAT: &str = "millrace-payload-format";
const CONTENT_TYPE: &str = "content-type";
const CORRELATION_ID: &str = "correlation-id";
const REPLY_TO: &str = "reply-to";
/// The record headers that stand for AMQP properties.
const TEXT_PROPERTIES: [&str; 4] = [CONTENT_TYPE, CORRELATION_ID, REPLY_TO, "message-id"];
/// RabbitMQ's AMQP header for MQTT's Response Topic, as a routing key.
const REPLY_TO_TOPIC: &str = "x-reply-to-topic";
/// RabbitMQ's AMQP header for Correlation Data that is not a short string.
const LONG_CORRELATION_ID: &str = "x-correlation-id";

/// Whether the broker writes this record header for its own use.
fn is_internal(name: &str) -> bool {
    matches!(name, AMQP_PROPERTIES | EXCHANGE | PATH)
}

/// The value of the last header with this name, as Kafka's clients take it.
pub fn last_header<'a>(headers: impl Iterator<Item = Header<'a>>, name: &str) -> Option<&'a [u8]> {
    headers.filter(|header| header.0 == name).last()?.1
}

/// Turn a byte of an MQTT topic into that of a routing key, or the reverse.
#[must_use]
#[inline]
pub const fn swap_separator(byte: u8) -> u8 {
    match byte {
        b'/' => b'.',
        b'.' => b'/',
        other => other,
    }
}

fn swapped(name: &[u8]) -> Vec<u8> {
    name.iter().copied().map(swap_separator).collect()
}

/// A scalar AMQP value as text.
pub(crate) fn as_text(value: ValueView<'_>) -> Option<Cow<'_, [u8]>> {
    if let Some(bytes) = value.as_bytes() {
        return Some(bytes.into());
    }
    let text = match value.to_value() {
        Value::Bool(flag) => flag.to_string(),
        Value::F32(number) => format!("{number:?}"),
        Value::F64(number) => format!("{number:?}"),
        Value::Decimal(scale, digits) => format!("{digits}e-{scale}"),
        Value::Timestamp(seconds) => seconds.to_string(),
        other => other.as_i64()?.to_string(),
    };
    Some(text.into_bytes().into())
}

/// The [`PATH`] of a record in `topic`. Applications such as Kafka Streams copy headers to the records that they derive, so a path that
/// ends elsewhere is not this record's.
fn own_path<'a>(topic: &str, headers: impl Iterator<Item = Header<'a>>) -> Option<&'a str> {
    let path = str::from_utf8(last_header(headers, PATH)?).ok()?;
    (path.rsplit(',').next() == Some(topic)).then_some(path)
}

/// Whether delivering a record of `topic` would repeat it: it has been in this topic before, or it came from `exchange`.
pub fn is_echo<'a>(
    topic: &str,
    exchange: Option<&str>,
    headers: impl Iterator<Item = Header<'a>> + Clone,
) -> bool {
    own_path(topic, headers.clone()).is_some_and(|path| {
        path.rsplit(',').skip(1).any(|earlier| earlier == topic)
            || exchange.is_some_and(|name| last_header(headers, EXCHANGE) == Some(name.as_bytes()))
    })
}

impl Message {
    /// What AMQP bindings match, of any length: for an MQTT message its topic, with `/` and `.` swapped.
    #[must_use]
    pub fn routing_key(&self) -> Cow<'_, [u8]> {
        self.mqtt().map_or_else(|| self.parts().0.routing_key.into(), |(it, _)| swapped(it.topic).into())
    }

    /// The topics that a record has been in, separated by commas.
    pub(crate) fn path(&self) -> Option<&str> {
        let (record, headers) = self.kafka()?;
        Some(own_path(record.topic, headers).unwrap_or(record.topic))
    }

    /// Whether it is a copy of a record that `topic` has already. An exchange does not route it there again.
    #[must_use]
    pub fn has_visited(&self, topic: &str) -> bool {
        self.path().is_some_and(|path| path.split(',').any(|visited| visited == topic))
    }
}
