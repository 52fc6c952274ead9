//! Converts between messages and Kafka records. Pure.
//!
//! A record has the routing key as its key and the body as its value. Its headers give Kafka consumers the scalar AMQP headers and four
//! properties as text. Two further headers restore the message exactly.

use std::borrow::Cow;

use model::{Offset, RecordBatchBuilder, RecordHeader};
use queue_types::{Envelope, Message, Properties, Table, TableView, Value, ValueView};
use smallvec::SmallVec;

/// The property flags and list of the AMQP 0-9-1 content header.
const PROPERTIES: &str = "millrace-amqp";
const EXCHANGE: &str = "millrace-exchange";
const TEXT_PROPERTIES: [&str; 4] = ["content-type", "correlation-id", "reply-to", "message-id"];
/// Has a record's key if that cannot be a routing key.
const KEY: &str = "x-millrace-key";

const SHORT_STRING_MAX: usize = 255;
/// The Kafka headers that a message gets. Its properties have to fit into one frame.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The largest frame that a broker can be configured to accept.
const PROPERTY_BYTES_MAX: usize = 1 << 20;

const TRANSIENT: u8 = 1;
const PERSISTENT: u8 = 2;

/// An upper bound on what [`push_record`] adds to a batch.
pub(super) fn record_bytes_max(message: &Message) -> usize {
    message.as_bytes().len() + 4 * message.parts().0.properties.len() + 160
}

/// Add a message to a batch.
pub(crate) fn push_record(batch: &mut RecordBatchBuilder, message: &Message, unix_ms: i64) {
    if message.properties().header("BCC").is_some() {
        return push_record(batch, &message.without_header("BCC"), unix_ms);
    }
    let ((envelope, body), properties) = (message.parts(), message.properties());
    let fields = properties.headers.unwrap_or_default().iter();
    let fields = fields.filter_map(|(name, value)| Some((str::from_utf8(name).ok()?, as_text(value)?)));
    let fields: SmallVec<[_; 8]> =
        fields.filter(|(name, _)| ![PROPERTIES, EXCHANGE].contains(name)).collect();
    let mut headers: SmallVec<[_; 12]> = fields.iter().map(|(name, text)| (*name, Some(&**text))).collect();
    let texts =
        [properties.content_type, properties.correlation_id, properties.reply_to, properties.message_id];
    headers.extend(TEXT_PROPERTIES.into_iter().zip(texts).filter(|(_, text)| text.is_some()));
    headers.extend((!envelope.exchange.is_empty()).then_some((EXCHANGE, Some(envelope.exchange))));
    headers.push((PROPERTIES, Some(envelope.properties)));
    let taken = std::mem::replace(batch, RecordBatchBuilder::new(Offset::ZERO));
    *batch = taken.record_with_headers(unix_ms, Some(envelope.routing_key), Some(body), &headers);
}

fn as_text(value: ValueView<'_>) -> Option<Cow<'_, [u8]>> {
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

/// A record whose headers are read on demand.
pub(super) struct Record<'a, H> {
    pub(super) unix_ms: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: H,
}

impl<'a, H: Iterator<Item = RecordHeader<'a>> + Clone> Record<'a, H> {
    /// The value of the last header with this name, as Kafka's clients take it.
    pub(super) fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.clone().filter(|header| header.key == name).last()?.value
    }

    /// The message for a consumer of `queue`, with the `added` headers. `encoded` is scratch space.
    pub(super) fn to_message(
        &self,
        queue: &str,
        added: &[(&str, Option<&Value>)],
        encoded: &mut Vec<u8>,
    ) -> Message {
        let original = self.header(PROPERTIES).filter(|bytes| bytes.len() <= PROPERTY_BYTES_MAX);
        let original = original.and_then(|bytes| Properties::parse(bytes).ok());
        let key = self
            .key
            .filter(|key| is_short_string(key) || (original.is_some() && key.len() <= SHORT_STRING_MAX));
        encoded.clear();
        match original {
            Some(properties) => {
                let delivery_mode = properties.delivery_mode.or(Some(TRANSIENT));
                Properties { delivery_mode, ..properties }.encode_with_headers(added, encoded);
            }
            None => self.encode_properties(added, encoded),
        }
        let envelope = Envelope {
            exchange: self.header(EXCHANGE).filter(|name| is_short_string(name)).unwrap_or_default(),
            routing_key: key.unwrap_or(&queue.as_bytes()[..queue.floor_char_boundary(SHORT_STRING_MAX)]),
            properties: encoded,
            ..Envelope::default()
        };
        Message::new(&envelope, self.value.unwrap_or_default())
    }

    /// The properties of a record from a Kafka producer.
    fn encode_properties(&self, added: &[(&str, Option<&Value>)], out: &mut Vec<u8>) {
        let (mut texts, mut table, mut bytes_left) = ([None; 4], Table::new(), HEADER_BYTES_MAX);
        let key = self
            .key
            .filter(|key| !is_short_string(key))
            .map(|key| RecordHeader { key: KEY, value: Some(key) });
        for RecordHeader { key: name, value } in key.into_iter().chain(self.headers.clone()) {
            // With the lengths and the type of a field.
            let bytes = 6 + name.len() + value.map_or(0, <[u8]>::len);
            match TEXT_PROPERTIES.iter().position(|known| *known == name) {
                Some(index) if value.is_some_and(is_short_string) => texts[index] = value,
                _ if name.len() <= SHORT_STRING_MAX && bytes <= bytes_left => {
                    bytes_left -= bytes;
                    table.insert(name, value.map_or(Value::Void, as_value));
                }
                _ => {}
            }
        }
        let ([content_type, correlation_id, reply_to, message_id], mut headers) = (texts, Vec::new());
        table.encode(&mut headers);
        let properties = Properties {
            content_type,
            correlation_id,
            reply_to,
            message_id,
            headers: TableView::read(&mut &headers[..]).ok(),
            delivery_mode: Some(PERSISTENT),
            timestamp: u64::try_from(self.unix_ms).ok().map(|ms| ms / 1000),
            ..Properties::default()
        };
        properties.encode_with_headers(added, out);
    }
}

fn as_value(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| Value::Bytes(bytes.to_vec()), Value::from)
}

fn is_short_string(bytes: &[u8]) -> bool {
    bytes.len() <= SHORT_STRING_MAX && str::from_utf8(bytes).is_ok()
}
