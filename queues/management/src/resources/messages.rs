//! Publishing and reading single messages.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use queue_types::{Delivery, Envelope, Message, Properties, Settlement, Table, TableView, Value};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::call::Call;
use crate::input::{self, Fields, Loose};
use crate::json::{ArrayWriter, merge, table, text};
use crate::reply::{self, Reply};
use crate::{Error, Holder, Need, Result};

/// A request for more messages gets this many.
const COUNT_MAX: usize = 1000;
/// Properties must fit into one content header frame of the default size.
const PROPERTIES_BYTES_MAX: usize = 131_072 - 20;
const TTL_MS_MAX: u64 = 10 * 365 * 24 * 3600 * 1000;

#[derive(Deserialize)]
struct PublishInput {
    routing_key: String,
    payload: String,
    payload_encoding: Option<Encoding>,
    properties: Fields,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Encoding {
    #[serde(alias = "auto")]
    String,
    Base64,
}

#[derive(Deserialize)]
struct ReadInput {
    count: Loose<usize>,
    ackmode: Option<String>,
    encoding: Option<Encoding>,
    truncate: Loose<usize>,
}

fn property<'a, T>(
    fields: &'a Table,
    name: &str,
    expected: &str,
    convert: impl Fn(&'a Value) -> Option<T>,
) -> Result<Option<T>> {
    let value = fields.get(name).filter(|value| **value != Value::Void);
    value
        .map(|value| {
            convert(value).ok_or_else(|| Error::bad_request(format!("property {name} must be {expected}")))
        })
        .transpose()
}

fn encode_properties(fields: &Table) -> Result<Vec<u8>> {
    let short = |name| {
        property(fields, name, "a string of up to 255 bytes", |value| {
            value.as_bytes().filter(|bytes| bytes.len() <= 255)
        })
    };
    let octet =
        |name| property(fields, name, "an integer from 0 to 255", |value| value.as_i64()?.try_into().ok());
    let headers = property(fields, "headers", "an object", |value| {
        let mut encoded = Vec::new();
        value
            .as_table()
            .or(value.as_array().is_some_and(<[_]>::is_empty).then_some(&Table::new()))?
            .encode(&mut encoded);
        Some(encoded)
    })?;
    let properties = Properties {
        content_type: short("content_type")?,
        content_encoding: short("content_encoding")?,
        headers: headers
            .as_deref()
            .map(|mut bytes| TableView::read(&mut bytes))
            .transpose()
            .map_err(Error::bad_request)?,
        delivery_mode: octet("delivery_mode")?,
        priority: octet("priority")?,
        correlation_id: short("correlation_id")?,
        reply_to: short("reply_to")?,
        expiration: short("expiration")?,
        message_id: short("message_id")?,
        timestamp: property(fields, "timestamp", "a number of seconds", |value| {
            value.as_i64()?.try_into().ok()
        })?,
        kind: short("type")?,
        user_id: short("user_id")?,
        app_id: short("app_id")?,
        cluster_id: short("cluster_id")?,
    };
    Some(properties.to_vec())
        .filter(|bytes| bytes.len() <= PROPERTIES_BYTES_MAX)
        .ok_or_else(|| Error::bad_request("the properties do not fit into a frame of 128 KiB"))
}

fn parse_expiration(text: &[u8]) -> Result<u64> {
    let text = String::from_utf8_lossy(text);
    let invalid =
        || Error::bad_request(format!("invalid expiration '{text}': expected milliseconds, up to ten years"));
    text.parse().ok().filter(|ttl_ms| *ttl_ms <= TTL_MS_MAX).ok_or_else(invalid)
}

pub(crate) fn publish(call: &Call<'_>) -> Result<Reply> {
    let (vhost, input) = (call.vhost()?, input::object::<PublishInput>(call.body)?);
    let exchange = input::short("the exchange name", &call.name("EXCHANGE"))?;
    let routing_key = input::short("the routing key", &input.routing_key)?;
    let mut body = input.payload.into_bytes();
    if input.payload_encoding == Some(Encoding::Base64) {
        body.retain(|byte| !byte.is_ascii_whitespace());
        body = BASE64_STANDARD
            .decode(body)
            .map_err(|error| Error::bad_request(format!("the payload is not base64: {error}")))?;
    }
    let properties = &encode_properties(&input.properties.0)?;
    let Properties { priority, expiration, user_id, headers, .. } =
        Properties::parse(properties).map_err(Error::bad_request)?;
    let user = &call.context().user;
    if let Some(claimed) = user_id.map(String::from_utf8_lossy).filter(|claimed| claimed != user) {
        return Err(Error::bad_request(format!(
            "user_id property set to '{claimed}' but authenticated user was '{user}'"
        )));
    }
    let ttl_ms = expiration.map(parse_expiration).transpose()?;
    let mut envelope = Envelope {
        exchange: exchange.as_bytes(),
        routing_key: routing_key.as_bytes(),
        properties,
        priority,
        ttl_ms,
    };
    envelope.apply_queue_headers(headers.unwrap_or_default()).map_err(Error::bad_request)?;
    call.respond(json!({"routed": call.session.publish(&vhost.name, Message::new(&envelope, &body))?}))
}

pub(crate) fn render_properties(properties: &Properties<'_>) -> Json {
    let fields = [
        ("content_type", properties.content_type.map(text)),
        ("content_encoding", properties.content_encoding.map(text)),
        ("headers", properties.headers.map(|headers| table(&headers.to_table()))),
        ("delivery_mode", properties.delivery_mode.map(Json::from)),
        ("priority", properties.priority.map(Json::from)),
        ("correlation_id", properties.correlation_id.map(text)),
        ("reply_to", properties.reply_to.map(text)),
        ("expiration", properties.expiration.map(text)),
        ("message_id", properties.message_id.map(text)),
        ("timestamp", properties.timestamp.map(Json::from)),
        ("type", properties.kind.map(text)),
        ("user_id", properties.user_id.map(text)),
        ("app_id", properties.app_id.map(text)),
        ("cluster_id", properties.cluster_id.map(text)),
    ];
    fields
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect::<Map<_, _>>()
        .into()
}

impl ReadInput {
    fn count(&self) -> usize {
        self.count.0.unwrap_or(1).min(COUNT_MAX)
    }

    fn render(&self, delivery: &Delivery) -> Json {
        let message = delivery.message.to_amqp().without_header("BCC");
        let (envelope, body) = message.parts();
        let shown = self.truncate.0.and_then(|length| body.get(..length)).unwrap_or(body);
        let (payload, encoding) = match str::from_utf8(shown) {
            Ok(text) if self.encoding != Some(Encoding::Base64) => (text.to_owned(), "string"),
            _ => (BASE64_STANDARD.encode(shown), "base64"),
        };
        json!({
            "exchange": text(envelope.exchange), "routing_key": text(envelope.routing_key),
            "redelivered": delivery.redelivered, "properties": render_properties(&message.properties()),
            "payload": payload, "payload_encoding": encoding, "payload_bytes": body.len(),
        })
    }
}

pub(crate) fn get(call: &Call<'_>) -> Result<Reply> {
    let (queue, input) = (call.queue()?, input::object::<ReadInput>(call.body)?);
    let how = match input.ackmode.as_deref() {
        Some("ack_requeue_true") => Settlement::Requeue,
        Some("ack_requeue_false") => Settlement::Ack,
        Some("reject_requeue_true") => Settlement::Fail,
        Some("reject_requeue_false") => Settlement::Reject,
        _ => {
            return Err(Error::bad_request(
                "ackmode must be ack_requeue_true, ack_requeue_false, reject_requeue_true or reject_requeue_false",
            ));
        }
    };
    // Nothing may fail after this call, because the messages may have left the queue.
    let taken = call.session.get(queue, input.count(), how)?;
    let mut writer = ArrayWriter::new();
    for (delivery, ready) in taken {
        writer.push(&merge(input.render(&delivery), json!({"message_count": ready})));
    }
    Ok(reply::encoded(writer.finish()))
}

pub(crate) fn peek(call: &Call<'_>) -> Result<Reply> {
    let (queue, input) = (call.queue()?, input::object::<ReadInput>(call.body)?);
    let mut writer = ArrayWriter::new();
    call.session.peek(queue, input.count())?.iter().for_each(|delivery| writer.push(&input.render(delivery)));
    Ok(reply::encoded(writer.finish()))
}

pub(crate) fn peek_delayed(call: &Call<'_>) -> Result<Reply> {
    let holder = if call.parameter("QUEUE").is_some() {
        Holder::Queue(call.queue()?.clone())
    } else {
        let (vhost, name) = (call.vhost()?, call.name("EXCHANGE"));
        call.require_sight(Need::Exchange(vhost.name.clone(), name.clone()))?;
        let queue = vhost.exchange(&name).ok_or_else(Error::not_found)?.delay_queue;
        let queue =
            queue.ok_or_else(|| Error::bad_request("the exchange is not of the type x-delayed-message"))?;
        Holder::Exchange(vhost.name.clone(), name, queue)
    };
    let (input, mut writer) = (input::object::<ReadInput>(call.body)?, ArrayWriter::new());
    for peeked in call.session.peek_delayed(holder, input.count())? {
        writer.push(&merge(input.render(&peeked.delivery), json!({"due_in_ms": peeked.due_in_ms})));
    }
    Ok(reply::encoded(writer.finish()))
}
