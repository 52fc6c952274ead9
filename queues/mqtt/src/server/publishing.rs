//! Turns a PUBLISH into a message.

use std::borrow::Cow;

use bytes::BytesMut;
use queue_types::{Message, MqttEnvelope};

use super::lazy::Empty;
use super::{Connection, Host, Report, TOPIC_ALIAS_MAX};
use crate::reason::require;
use crate::{Error, Properties, Property, Publish, Reason, topic};

/// One message keeps its whole arena alive, so arenas are small.
const ARENA_BYTES: usize = 16 << 10;
/// By default a Mosquitto bridge publishes its state here, and cannot connect unless its will may too.
const BRIDGE_STATE: &str = "$SYS/broker/connection/+/state";

/// One allocation for the small messages of a receive.
#[derive(Default)]
pub(super) struct Arena {
    buffer: BytesMut,
    /// The input that is left, which predicts the space that is needed.
    pub(super) input_bytes: usize,
}

impl Arena {
    #[inline]
    fn message(&mut self, envelope: &MqttEnvelope<'_>, payload: &[u8]) -> Message {
        let bytes = envelope.bytes_max() + payload.len();
        if bytes > ARENA_BYTES / 4 {
            return Message::from_mqtt(envelope, payload);
        }
        if self.buffer.capacity() < bytes {
            self.buffer = BytesMut::with_capacity(self.input_bytes.clamp(bytes, ARENA_BYTES));
        }
        envelope.encode(&mut self.buffer);
        self.buffer.extend_from_slice(payload);
        self.buffer.split().freeze().try_into().expect("an encoded envelope is valid")
    }
}

/// The client's topic aliases. An empty name is an alias that is not set.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    names: Vec<Box<str>>,
    pub(super) bytes: usize,
}

impl Empty for Aliases {
    const EMPTY: &'static Self = &Self { names: Vec::new(), bytes: 0 };
}

impl Aliases {
    fn resolve(&mut self, alias: u16, name: &str) -> Result<&str, Error> {
        if !(1..=TOPIC_ALIAS_MAX).contains(&alias) {
            let text = format!("Topic Alias {alias} is not between 1 and {TOPIC_ALIAS_MAX}");
            return Err(Reason::TOPIC_ALIAS_INVALID.because(text));
        }
        self.names.resize_with(self.names.len().max(alias.into()), Box::default);
        let known = &mut self.names[usize::from(alias) - 1];
        if !name.is_empty() && **known != *name {
            self.bytes = self.bytes + name.len() - known.len();
            *known = name.into();
        }
        require(!known.is_empty(), Reason::PROTOCOL_ERROR, "the Topic Alias is not set on this connection")?;
        Ok(known)
    }
}

/// The properties of a PUBLISH or a will, split into those for subscribers and those for the server.
#[derive(Default)]
pub(super) struct MessageProperties<'a> {
    forwarded: Cow<'a, [u8]>,
    expiry_s: Option<u32>,
    alias: Option<u16>,
    pub(super) will_delay_s: u32,
}

impl<'a> MessageProperties<'a> {
    #[inline]
    pub(super) fn of(properties: Properties<'a>) -> Result<Self, Error> {
        use Property::{MessageExpiry, SubscriptionId, TopicAlias, WillDelay};
        let mut found = Self { forwarded: properties.0.into(), ..Self::default() };
        for property in properties.iter() {
            match property {
                MessageExpiry(seconds) => found.expiry_s = Some(seconds),
                TopicAlias(alias) => found.alias = Some(alias),
                WillDelay(seconds) => found.will_delay_s = seconds,
                SubscriptionId(_) => {
                    return Err(
                        Reason::PROTOCOL_ERROR.because("a client cannot publish a Subscription Identifier")
                    );
                }
                _ => continue,
            }
            found.forwarded = Vec::new().into();
        }
        if let Cow::Owned(forwarded) = &mut found.forwarded {
            for property in
                properties.iter().filter(|it| !matches!(it, MessageExpiry(_) | TopicAlias(_) | WillDelay(_)))
            {
                forwarded.reserve(properties.0.len() - forwarded.len());
                property.encode(forwarded);
            }
        }
        Ok(found)
    }

    #[inline]
    pub(super) fn envelope(&self, qos: u8, retain: bool, publisher: u64) -> MqttEnvelope<'_> {
        let ttl_ms = self.expiry_s.map(|seconds| u64::from(seconds) * 1000);
        MqttEnvelope {
            qos,
            retain,
            publisher,
            properties: &self.forwarded,
            ttl_ms,
            ..MqttEnvelope::default()
        }
    }
}

/// Set the topic, and apply `$delayed` and the `millrace-*` user properties. Returns the final topic and the delay.
#[inline]
pub(super) fn prepare<'a>(
    envelope: &mut MqttEnvelope<'a>,
    name: &'a str,
    unix_ms: i64,
) -> Result<(&'a str, u64), Error> {
    let (delay_ms, name) = topic::split_delay(name)?;
    topic::check_depth(name, Reason::TOPIC_NAME_INVALID)?;
    let is_reserved = name.starts_with('$')
        && matches!(name.split('/').next(), Some("$SYS" | "$share" | "$delayed"))
        && !topic::matches(BRIDGE_STATE, name.as_bytes());
    require(!is_reserved, Reason::NOT_AUTHORIZED, "the topics $SYS, $share and $delayed are reserved")?;
    envelope.topic = name.as_bytes();
    match envelope.apply_queue_headers(unix_ms, delay_ms) {
        Ok(delay_ms) => Ok((name, delay_ms)),
        Err(error) => Err(Reason::IMPLEMENTATION_SPECIFIC.because(error.to_string())),
    }
}

impl Connection {
    #[inline]
    pub(super) fn receive_publish(
        &mut self,
        host: &mut dyn Host,
        publish: &Publish<'_>,
        arena: &mut Arena,
    ) -> Result<(), Error> {
        let Publish { qos, retain, id, payload, .. } = *publish;
        host.report(Report::Received { qos, payload_bytes: payload.len() });
        let properties = MessageProperties::of(publish.properties)?;
        let name = match properties.alias {
            Some(alias) => self.aliases.resolve(alias, publish.topic)?,
            None => publish.topic,
        };
        let mut envelope = properties.envelope(qos, retain, self.peer.publisher);
        let message = match prepare(&mut envelope, name, self.unix_ms) {
            Ok((name, delay_ms)) => {
                let message = arena.message(&envelope, payload);
                host.authorize_publish(name, &message).map(|()| (message, delay_ms))
            }
            // QoS 0 has no acknowledgement that could report the client's error.
            Err(error) if qos == 0 && error.reason != Reason::NOT_AUTHORIZED => return Err(error),
            Err(error) => Err(error),
        };
        self.accept(host, (qos, id), retain, message)
    }
}
