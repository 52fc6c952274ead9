//! Converts a record or an MQTT message for AMQP consumers.

use std::borrow::Cow;

use super::to_kafka::Headers;
use super::{
    AMQP_PROPERTIES, CORRELATION_ID, EXCHANGE, LONG_CORRELATION_ID, REPLY_TO, REPLY_TO_TOPIC,
    TEXT_PROPERTIES, is_internal, last_header, swapped,
};
use crate::{
    Envelope, Form, Header, HeaderChange, KafkaRecord, MQTT_EXCHANGE, Message, MqttEnvelope, Properties,
    QueueHeaders, Table, TableView, Value,
};

/// Has a key or topic that cannot be a routing key.
const KEY: &str = "x-millrace-key";

const SHORT_STRING_MAX: usize = 255;
/// The limit on the converted headers of a message. Its properties have to fit into one frame.
const HEADER_BYTES_MAX: usize = 65 << 10;
/// The largest frame that a broker can be configured to accept.
const PROPERTY_BYTES_MAX: usize = 1 << 20;

const TRANSIENT: u8 = 1;
const PERSISTENT: u8 = 2;

impl Message {
    /// The message in the AMQP form. Only another form is copied.
    #[must_use]
    #[inline]
    pub fn to_amqp(&self) -> Cow<'_, Self> {
        if self.form() == Form::Amqp { Cow::Borrowed(self) } else { Cow::Owned(self.converted_to_amqp()) }
    }

    fn converted_to_amqp(&self) -> Self {
        match (self.mqtt(), self.kafka()) {
            (Some((envelope, payload)), _) => mqtt_to_amqp(&envelope, payload),
            (_, Some((record, headers))) => record_to_amqp(&record, headers, &[], &mut Vec::new()),
            _ => self.clone(),
        }
    }
}

fn mqtt_to_amqp(mqtt: &MqttEnvelope<'_>, payload: &[u8]) -> Message {
    let (key, headers, mut properties) = (swapped(mqtt.topic), Headers::of_mqtt(mqtt), Vec::new());
    let expiration = mqtt.ttl_ms.map(|ms| ms.min(QueueHeaders::TTL_MS_MAX).to_string());
    let base = Properties {
        delivery_mode: Some(if mqtt.qos == 0 { TRANSIENT } else { PERSISTENT }),
        priority: mqtt.priority,
        expiration: expiration.as_deref().map(str::as_bytes),
        ..Properties::default()
    };
    let long_key = (key.len() > SHORT_STRING_MAX).then_some((KEY, Some(&*key)));
    encode_properties(&base, long_key.into_iter().chain(headers.iter()), &[], &mut properties);
    let envelope = Envelope {
        exchange: MQTT_EXCHANGE.as_bytes(),
        routing_key: shortened(str::from_utf8(&key).unwrap_or_default()),
        properties: &properties,
        priority: mqtt.priority,
        ttl_ms: mqtt.ttl_ms,
    };
    Message::new(&envelope, payload)
}

/// A record in the AMQP form, with the `added` headers. `encoded` is scratch space.
pub fn record_to_amqp<'a>(
    record: &KafkaRecord<'a>,
    headers: impl Iterator<Item = Header<'a>> + Clone,
    added: &[HeaderChange<'_>],
    encoded: &mut Vec<u8>,
) -> Message {
    let header = |name| last_header(headers.clone(), name);
    let original = header(AMQP_PROPERTIES).filter(|bytes| bytes.len() <= PROPERTY_BYTES_MAX);
    let original = original.and_then(|bytes| Properties::parse(bytes).ok());
    let key = record
        .key
        .filter(|key| is_short_string(key) || (original.is_some() && key.len() <= SHORT_STRING_MAX));
    let long_key = record.key.filter(|_| key.is_none()).map(|key| (KEY, Some(key)));
    let base = match original {
        Some(it) => Properties { delivery_mode: it.delivery_mode.or(Some(TRANSIENT)), ..it },
        None => Properties {
            delivery_mode: Some(PERSISTENT),
            timestamp: u64::try_from(record.unix_ms).ok().map(|ms| ms / 1000),
            ..Properties::default()
        },
    };
    // The original properties are the last header that the broker wrote. An application that copied the record added what follows.
    let covered = original.and_then(|_| headers.clone().position(|(name, _)| name == AMQP_PROPERTIES));
    let newer = long_key.into_iter().chain(headers.clone().skip(covered.map_or(0, |at| at + 1)));
    let priority = QueueHeaders::of_stored_record(newer.clone()).priority.or(base.priority);
    encoded.clear();
    encode_properties(&Properties { priority, ..base }, newer, added, encoded);
    let envelope = Envelope {
        exchange: match record.exchange {
            "" => header(EXCHANGE).filter(|name| is_short_string(name)).unwrap_or_default(),
            name => shortened(name),
        },
        routing_key: key.unwrap_or_else(|| shortened(record.topic)),
        properties: encoded,
        priority: record.priority,
        ttl_ms: record.ttl_ms,
    };
    Message::new(&envelope, record.value.unwrap_or_default())
}

/// Append `base`, changed by record headers and then by `added`.
fn encode_properties<'a>(
    base: &Properties<'_>,
    headers: impl Iterator<Item = Header<'a>> + Clone,
    added: &[HeaderChange<'_>],
    out: &mut Vec<u8>,
) {
    let mut texts = [base.content_type, base.correlation_id, base.reply_to, base.message_id];
    let (mut fields, mut bytes_left) = (Vec::new(), HEADER_BYTES_MAX);
    // AMQP's `reply-to` names a queue, so it must not get an MQTT topic.
    let response_topic = last_header(headers.clone(), REPLY_TO_TOPIC).map(swapped);
    for (name, value) in headers.filter(|&(name, _)| !is_internal(name)) {
        // With the lengths and the type of a field.
        let bytes = 8 + name.len() + value.map_or(0, <[u8]>::len);
        match TEXT_PROPERTIES.iter().position(|known| *known == name) {
            Some(_) if name == REPLY_TO && value == response_topic.as_deref() => {}
            Some(index) if value.is_some_and(is_short_string) => texts[index] = value,
            _ if name.len() <= SHORT_STRING_MAX && bytes <= bytes_left => {
                bytes_left -= bytes;
                let name = if name == CORRELATION_ID { LONG_CORRELATION_ID } else { name };
                fields.push((Cow::from(name), value.map_or(Value::Void, as_value)));
            }
            _ => {}
        }
    }
    let ([content_type, correlation_id, reply_to, message_id], mut table) = (texts, Vec::new());
    if !fields.is_empty() {
        let older = base.headers.unwrap_or_default().iter();
        let older = older.map(|(name, value)| (String::from_utf8_lossy(name), value.to_value()));
        // A table keeps the first field of each name.
        let newest_first: Table = fields.drain(..).rev().chain(older).collect();
        newest_first.encode(&mut table);
    }
    let headers = TableView::read(&mut &table[..]).ok().or(base.headers);
    Properties { content_type, headers, correlation_id, reply_to, message_id, ..*base }
        .encode_with_headers(added, out);
}

fn as_value(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| Value::Bytes(bytes.to_vec()), Value::from)
}

fn is_short_string(bytes: &[u8]) -> bool {
    bytes.len() <= SHORT_STRING_MAX && str::from_utf8(bytes).is_ok()
}

fn shortened(text: &str) -> &[u8] {
    &text.as_bytes()[..text.floor_char_boundary(SHORT_STRING_MAX)]
}
