//! The headers that ask for a delay, a TTL or a priority, in any protocol.

use crate::{
    Envelope, Header, KafkaRecord, Message, MqttEnvelope, MqttProperty, QueueRef, StoreId, TableView, Target,
    WallTime,
};

/// What the `millrace-*` headers of a message ask for. Of several headers with one name, the last applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueHeaders {
    /// Deliver it this long after it was published.
    pub delay_ms: Option<u64>,
    /// Deliver it at this time, in milliseconds since 1970.
    pub deliver_at: Option<i64>,
    /// Expire it this long after it is due.
    pub ttl_ms: Option<u64>,
    /// Higher priorities are delivered first.
    pub priority: Option<u8>,
}

/// A header whose value is not valid. The text is a sentence for the client, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadHeader(String);

impl QueueHeaders {
    /// The name of the header for [`Self::delay_ms`].
    pub const DELAY: &'static str = "millrace-delay-ms";
    /// The name of the header for [`Self::deliver_at`].
    pub const DELIVER_AT: &'static str = "millrace-deliver-at";
    /// The name of the header for [`Self::ttl_ms`].
    pub const TTL: &'static str = "millrace-ttl-ms";
    /// The name of the header for [`Self::priority`].
    pub const PRIORITY: &'static str = "millrace-priority";
    /// The longest delay: one year.
    pub const DELAY_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;
    /// The longest TTL: ten years, as in RabbitMQ.
    pub const TTL_MS_MAX: u64 = 315_360_000_000;

    const PREFIX: &'static [u8] = b"millrace-";

    /// Read one header. Other names are ignored, and an error changes nothing.
    #[inline]
    pub fn read(&mut self, name: &[u8], value: Option<&[u8]>) -> Result<(), BadHeader> {
        if !name.starts_with(Self::PREFIX) {
            return Ok(());
        }
        match str::from_utf8(name).unwrap_or_default() {
            name @ Self::DELAY => self.delay_ms = Some(number(name, value, Self::DELAY_MS_MAX)?),
            name @ Self::DELIVER_AT => self.deliver_at = Some(number(name, value, i64::MAX)?),
            name @ Self::TTL => self.ttl_ms = Some(number(name, value, Self::TTL_MS_MAX)?),
            name @ Self::PRIORITY => self.priority = Some(number(name, value, u8::MAX)?),
            _ => {}
        }
        Ok(())
    }

    /// Validate the headers of a record that is being produced.
    pub fn of_record<'a>(mut headers: impl Iterator<Item = Header<'a>>) -> Result<Self, BadHeader> {
        let mut found = Self::default();
        headers.try_for_each(|(name, value)| found.read(name.as_bytes(), value)).map(|()| found)
    }

    /// The valid headers of a stored record. It may have been produced before its topic validated them.
    pub fn of_stored_record<'a>(headers: impl Iterator<Item = Header<'a>>) -> Self {
        let mut found = Self::default();
        headers.for_each(|(name, value)| drop(found.read(name.as_bytes(), value)));
        found
    }

    /// Validate AMQP headers, which may be integers or text.
    pub fn of_amqp(headers: TableView<'_>) -> Result<Self, BadHeader> {
        let mut found = Self::default();
        for (name, value) in headers.iter().filter(|(name, _)| name.starts_with(Self::PREFIX)) {
            found.read(name, crate::convert::as_text(value).as_deref())?;
        }
        Ok(found)
    }

    /// When a message with this timestamp is due, if it asks for a delay. With both headers, the later time applies.
    #[must_use]
    pub fn due_unix_ms(&self, timestamp: i64) -> Option<i64> {
        self.delay_ms.map(|delay| timestamp.saturating_add_unsigned(delay)).max(self.deliver_at)
    }

    /// How long a message with this timestamp still has to wait at `unix_ms`.
    #[must_use]
    pub fn remaining_delay_ms(&self, timestamp: i64, unix_ms: i64) -> u64 {
        self.due_unix_ms(timestamp).map_or(0, |due| due.saturating_sub(unix_ms).max(0).cast_unsigned())
    }

    /// [`Self::remaining_delay_ms`] for a message that is being published, which may wait for one year at most.
    pub fn checked_delay_ms(&self, timestamp: i64, unix_ms: i64) -> Result<u64, BadHeader> {
        match self.remaining_delay_ms(timestamp, unix_ms) {
            delay @ ..=Self::DELAY_MS_MAX => Ok(delay),
            delay => Err(BadHeader(format!(
                "header {} asks for delivery in {delay} ms, but the longest delay is {} ms",
                if self.due_unix_ms(timestamp) == self.deliver_at { Self::DELIVER_AT } else { Self::DELAY },
                Self::DELAY_MS_MAX
            ))),
        }
    }

    /// The shorter of its TTL and another.
    #[must_use]
    pub fn shorter_ttl_ms(&self, other: Option<u64>) -> Option<u64> {
        self.ttl_ms.into_iter().chain(other).min()
    }
}

impl Envelope<'_> {
    /// Validate the `millrace-*` headers of an AMQP message, and apply their priority and TTL.
    pub fn apply_queue_headers(&mut self, headers: TableView<'_>) -> Result<(), BadHeader> {
        let found = QueueHeaders::of_amqp(headers)?;
        self.priority = found.priority.or(self.priority);
        self.ttl_ms = found.shorter_ttl_ms(self.ttl_ms);
        Ok(())
    }
}

/// Apply the delay in the `millrace-*` headers of an AMQP message to its targets. A topic gets the headers instead.
pub fn delay_targets(
    headers: TableView<'_>,
    unix_ms: impl FnOnce() -> i64,
    targets: &mut Vec<Target>,
) -> Result<(), BadHeader> {
    let found = QueueHeaders::of_amqp(headers)?;
    let Some(unix_ms) = found.due_unix_ms(0).map(|_| unix_ms()) else { return Ok(()) };
    let delay_ms = found.checked_delay_ms(unix_ms, unix_ms)?;
    if delay_ms == 0 {
        return Ok(());
    }
    // Subscribers without a queue are looked up again when the message is due.
    if targets.extract_if(.., |target| matches!(target, Target::Subscribers(_))).count() > 0 {
        targets.push(Target::Queue(QueueRef { store: StoreId::Shared(0), id: crate::mqtt::DELAYED }));
    }
    for target in targets.iter_mut() {
        if let Target::Queue(queue) = *target {
            *target = Target::Delayed(queue, delay_ms);
        } else if let Target::Delayed(_, own_ms) = target {
            *own_ms = delay_ms.max(*own_ms);
        }
    }
    targets.sort_unstable();
    Ok(())
}

impl Message {
    /// What is left of the TTL of an MQTT message or a record. `None` without a TTL, or if its start is unknown.
    #[must_use]
    pub fn remaining_ttl_ms(&self, now: &WallTime) -> Option<u64> {
        let (ttl_ms, since) = if let Some((record, headers)) = self.kafka() {
            (record.ttl_ms.and_then(|_| QueueHeaders::of_stored_record(headers).ttl_ms)?, record.unix_ms)
        } else {
            let (envelope, _) = self.mqtt().filter(|(it, _)| it.since_unix_ms != 0)?;
            (envelope.ttl_ms?, envelope.since_unix_ms)
        };
        Some(ttl_ms.saturating_sub(now.for_due_time(since).saturating_sub(since).max(0).cast_unsigned()))
    }

    /// A copy of a record whose TTL is what is left `now`, because a queue starts the TTL when the message arrives. It is 0 if the
    /// record has expired. `None` for other forms, and without a TTL.
    #[must_use]
    pub fn with_remaining_ttl(&self, now: &WallTime) -> Option<Self> {
        let (record, headers) = self.kafka().filter(|(record, _)| record.ttl_ms.is_some())?;
        Some(Self::from_kafka(&KafkaRecord { ttl_ms: Some(self.remaining_ttl_ms(now)?), ..record }, headers))
    }
}

impl MqttEnvelope<'_> {
    /// Apply the `millrace-*` user properties of a message that arrives at `unix_ms`, and start its TTL at its due time.
    /// Returns its delay, which is at least `delay_ms`.
    #[inline]
    pub fn apply_queue_headers(&mut self, unix_ms: i64, delay_ms: u64) -> Result<u64, BadHeader> {
        let mut found = QueueHeaders::default();
        for property in self.each_property() {
            if let MqttProperty::User(name, value) = property {
                found.read(name, Some(value))?;
            }
        }
        let delay_ms = found.checked_delay_ms(unix_ms, unix_ms)?.max(delay_ms);
        self.priority = found.priority;
        self.ttl_ms = found.shorter_ttl_ms(self.ttl_ms);
        self.since_unix_ms = self.ttl_ms.map_or(0, |_| unix_ms.saturating_add_unsigned(delay_ms));
        Ok(delay_ms)
    }
}

fn number<T>(name: &str, value: Option<&[u8]>, max: T) -> Result<T, BadHeader>
where
    T: Copy + std::str::FromStr + PartialOrd + std::fmt::Display,
{
    const SHOWN_MAX: usize = 32;
    let digits = value.filter(|text| text.len() <= SHOWN_MAX && text.iter().all(u8::is_ascii_digit));
    let parsed = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    parsed.filter(|number| *number <= max).ok_or_else(|| {
        let found = match value {
            None => "has no value".to_owned(),
            Some(text) if text.len() > SHOWN_MAX => format!("is {} bytes long", text.len()),
            Some(text) => format!("is \"{}\"", text.escape_ascii()),
        };
        let wanted = match name {
            QueueHeaders::DELIVER_AT => "a time in milliseconds since 1970".to_owned(),
            _ => format!("a whole number from 0 to {max}"),
        };
        BadHeader(format!("header {name} must be {wanted} as decimal text, but {found}"))
    })
}
