//! The history that a dead letter carries in its headers.
//!
//! As in RabbitMQ 4, an `x-death` header from a publisher is not history. A client that republishes a message to retry it
//! would otherwise lose it to cycle detection.

use crate::{
    DeadLetter, DeathReason, Envelope, Message, Properties, QueueHeaders, Table, TableView, Value, ValueView,
    convert,
};

const DEATHS: &str = "x-death";
const FIRST: [&str; 3] = ["x-first-death-exchange", "x-first-death-queue", "x-first-death-reason"];
const LAST: [&str; 3] = ["x-last-death-exchange", "x-last-death-queue", "x-last-death-reason"];

const fn reason_name(reason: DeathReason) -> &'static str {
    match reason {
        DeathReason::Rejected => "rejected",
        DeathReason::Expired => "expired",
        DeathReason::MaxLength => "maxlen",
        DeathReason::DeliveryLimit => "delivery_limit",
    }
}

/// The entries of `x-death`, newest first.
fn deaths(message: &Message) -> impl Iterator<Item = TableView<'_>> {
    message
        .properties()
        .header(DEATHS)
        .and_then(ValueView::as_array)
        .into_iter()
        .flatten()
        .filter_map(ValueView::as_table)
}

fn text<'a>(death: TableView<'a>, name: &str) -> Option<&'a str> {
    death.get(name)?.as_str()
}

fn short(value: ValueView<'_>) -> Option<&[u8]> {
    value.as_bytes().filter(|bytes| u8::try_from(bytes.len()).is_ok())
}

fn new_entry(message: &Message, queue: &str, reason: &str, unix_ms: u64) -> Table {
    let (envelope, properties) = (message.parts().0, message.properties());
    let copies =
        properties.header("CC").and_then(ValueView::as_array).into_iter().flatten().filter_map(short);
    let keys: Vec<_> =
        [envelope.routing_key].into_iter().chain(copies).map(|key| Value::String(key.into())).collect();
    let fields = [
        ("count", Value::I64(1)),
        ("exchange", Value::String(envelope.exchange.into())),
        ("queue", queue.into()),
        ("reason", reason.into()),
        ("routing-keys", keys.into()),
        ("time", Value::Timestamp(unix_ms / 1000)),
    ];
    fields
        .into_iter()
        .chain(envelope.ttl_ms.map(|ttl| ("original-expiration", ttl.to_string().into())))
        .collect()
}

/// The form in which a message leaves `queue`: addressed to the dead-letter exchange, without a TTL, and with this death recorded.
#[must_use]
pub fn dead_letter(
    message: &Message,
    queue: &str,
    reason: DeathReason,
    to: &DeadLetter,
    unix_ms: u64,
) -> Message {
    // With its path, a record that returns to its topic as a dead letter is not delivered again.
    let path = message.path().map(Value::from);
    let message = &*message.to_amqp();
    let (envelope, body) = message.parts();
    let reason = reason_name(reason);
    let (same, others): (Vec<_>, Vec<_>) = deaths(message)
        .take_while(|_| message.has_died())
        .partition(|&death| text(death, "queue") == Some(queue) && text(death, "reason") == Some(reason));
    let newest = match same.first() {
        Some(death) => {
            let count = death.get("count").and_then(ValueView::as_i64).unwrap_or(0);
            death.to_table().with("count", count.saturating_add(1))
        }
        None => new_entry(message, queue, reason, unix_ms),
    };
    let history = [newest].into_iter().chain(others.into_iter().map(TableView::to_table));
    let history = Value::Array(history.map(Value::Table).collect());
    let summary = [Value::String(envelope.exchange.into()), queue.into(), reason.into()];

    let mut changes = vec![(DEATHS, Some(&history))];
    // These have had their effect, and would apply again in a topic.
    changes
        .extend([QueueHeaders::DELAY, QueueHeaders::DELIVER_AT, QueueHeaders::TTL].map(|name| (name, None)));
    if !message.has_died() {
        changes.push((convert::PATH, path.as_ref()));
        changes.extend(FIRST.into_iter().zip(summary.iter().map(Some)));
    }
    changes.extend(LAST.into_iter().zip(summary.iter().map(Some)));
    if to.routing_key.is_some() {
        changes.extend([("CC", None), ("BCC", None)]);
    }
    let mut properties = Vec::with_capacity(envelope.properties.len() + 512);
    Properties { expiration: None, ..message.properties() }.encode_with_headers(&changes, &mut properties);
    let envelope = Envelope {
        exchange: truncated(&to.exchange),
        routing_key: to.routing_key.as_deref().map_or(envelope.routing_key, truncated),
        properties: &properties,
        priority: envelope.priority,
        ttl_ms: None,
    };
    Message::build(&envelope, body, true)
}

/// Arguments and policies hold long strings, and an envelope holds short ones.
fn truncated(name: &str) -> &[u8] {
    &name.as_bytes()[..name.len().min(u8::MAX.into())]
}

/// Whether a result of [`dead_letter`] would return to a queue where it died, with no rejection on the way around.
#[must_use]
pub fn is_cycle(dead_letter: &Message, target_queue: &str) -> bool {
    dead_letter.has_died()
        && deaths(dead_letter)
            .take_while(|&death| text(death, "reason") != Some(reason_name(DeathReason::Rejected)))
            .any(|death| text(death, "queue") == Some(target_queue))
}

/// The queue where this broker last dead-lettered the message.
#[must_use]
pub fn origin(message: &Message) -> Option<&str> {
    text(deaths(message).next().filter(|_| message.has_died())?, "queue")
}

/// The message with the exchange, routing key and TTL that it had in its [`origin`]. It keeps its history.
#[must_use]
pub fn restored(message: &Message) -> Message {
    let Some(death) = deaths(message).next().filter(|_| message.has_died()) else { return message.clone() };
    let (envelope, body) = message.parts();
    let expiration = text(death, "original-expiration");
    let routing_key = death.get("routing-keys").and_then(|keys| keys.as_array()?.next());
    let envelope = Envelope {
        exchange: death.get("exchange").and_then(short).unwrap_or(envelope.exchange),
        routing_key: routing_key.and_then(short).unwrap_or(envelope.routing_key),
        properties: &Properties { expiration: expiration.map(str::as_bytes), ..message.properties() }
            .to_vec(),
        priority: envelope.priority,
        ttl_ms: expiration.and_then(|ttl| ttl.parse().ok()),
    };
    Message::build(&envelope, body, true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use DeathReason::{Expired, MaxLength, Rejected};

    fn after(history: &[(&str, DeathReason)]) -> Message {
        let properties = &Properties { expiration: Some(b"90"), ..Properties::default() }.to_vec();
        let envelope = Envelope {
            exchange: b"in",
            routing_key: b"key",
            properties,
            priority: Some(3),
            ttl_ms: Some(90),
        };
        let published = Message::new(&envelope, b"body").with_header("CC", &vec!["copy".into()].into());
        history.iter().zip(1..).fold(published, |message, (&(queue, reason), second)| {
            dead_letter(&message, queue, reason, &target(), second * 1000)
        })
    }

    fn target() -> DeadLetter {
        DeadLetter { exchange: "dlx".into(), routing_key: Some("dead".into()), at_least_once: false }
    }

    #[test]
    fn a_repeated_death_is_counted_and_moves_to_the_front() {
        let message = after(&[("a", Rejected), ("b", Expired), ("a", Rejected)]);
        let header = |name| message.properties().header(name).unwrap().to_value().to_string();
        assert_eq!(
            header(DEATHS),
            "[{count: 2, exchange: in, original-expiration: 90, queue: a, reason: rejected, routing-keys: [key, copy], time: 1}, \
             {count: 1, exchange: dlx, queue: b, reason: expired, routing-keys: [dead], time: 2}]"
        );
        assert_eq!(FIRST.map(header), ["in", "a", "rejected"]);
        assert_eq!(LAST.map(header), ["dlx", "a", "rejected"]);
        assert_eq!((message.parts().0.ttl_ms, message.properties().expiration), (None, None));
    }

    #[test]
    fn only_a_rejection_inside_the_loop_breaks_a_cycle() {
        let message = after(&[("a", Expired), ("b", Rejected), ("c", MaxLength), ("d", Expired)]);
        assert_eq!(
            ["a", "b", "c", "d", "e"].map(|queue| is_cycle(&message, queue)),
            [false, false, true, true, false]
        );
    }

    #[test]
    fn republishing_starts_a_new_history() {
        let received = after(&[("a", Expired), ("b", Expired)]);
        assert_eq!(origin(&received.with_header("other", &Value::Void)), Some("b"));
        let republished = Message::new(&received.parts().0, b"body");
        assert_eq!(origin(&republished), None);
        assert!(!is_cycle(&dead_letter(&republished, "a", Expired, &target(), 0), "b"));
    }

    #[test]
    fn a_restored_message_has_its_old_address_and_ttl() {
        let (published, message) = (after(&[]), restored(&after(&[("a", Rejected)])));
        let (envelope, body) = message.parts();
        assert_eq!(
            (Envelope { properties: published.parts().0.properties, ..envelope }, body),
            published.parts()
        );
        assert_eq!(message.properties().expiration, Some(&b"90"[..]));
    }
}
