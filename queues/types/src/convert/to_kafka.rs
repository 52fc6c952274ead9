//! Converts a message to a record.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::{
    AMQP_PROPERTIES, CONTENT_TYPE, CORRELATION_ID, EXCHANGE, PATH, PAYLOAD_FORMAT, REPLY_TO, REPLY_TO_TOPIC,
    TEXT_PROPERTIES, as_text, is_internal, last_header, swapped,
};
use crate::{Form, Header, Message, MqttEnvelope, MqttProperty, Properties, QueueHeaders};

type Text<'a> = Cow<'a, [u8]>;

/// Record headers whose values are borrowed where possible.
#[derive(Default)]
pub(super) struct Headers<'a>(SmallVec<[(&'a str, Text<'a>); 12]>);

impl<'a> Headers<'a> {
    /// The scalar headers as text, and the properties that have a header.
    pub(super) fn of_amqp(properties: &Properties<'a>) -> Self {
        let fields = properties.headers.unwrap_or_default().iter();
        let fields = fields.filter_map(|(name, value)| Some((str::from_utf8(name).ok()?, as_text(value)?)));
        let texts =
            [properties.content_type, properties.correlation_id, properties.reply_to, properties.message_id];
        let texts =
            TEXT_PROPERTIES.into_iter().zip(texts).filter_map(|(name, text)| Some((name, text?.into())));
        Self(fields.filter(|(name, _)| !is_internal(name)).chain(texts).collect())
    }

    /// The user properties in their order, and then the other properties, so that these win over a user property of the same name.
    pub(super) fn of_mqtt(envelope: &MqttEnvelope<'a>) -> Self {
        let (mut headers, mut others) = (Self::default(), Self::default());
        for property in envelope.each_property() {
            match property {
                MqttProperty::User(name, value) => {
                    // The delay has passed, and would apply again in a topic.
                    let name = str::from_utf8(name)
                        .ok()
                        .filter(|&name| !is_internal(name) && name != QueueHeaders::DELAY);
                    headers.0.extend(name.map(|name| (name, value.into())));
                }
                MqttProperty::PayloadFormat(0) => {}
                MqttProperty::PayloadFormat(_) => others.push(PAYLOAD_FORMAT, b"1"),
                MqttProperty::ContentType(text) => others.push(CONTENT_TYPE, text),
                MqttProperty::CorrelationData(data) => others.push(CORRELATION_ID, data),
                MqttProperty::ResponseTopic(topic) => {
                    others.push(REPLY_TO, topic);
                    others.push(REPLY_TO_TOPIC, swapped(topic));
                }
            }
        }
        headers.0.append(&mut others.0);
        headers
    }

    fn push(&mut self, name: &'a str, value: impl Into<Text<'a>>) {
        self.0.push((name, value.into()));
    }

    /// Add a header, unless it has this value already.
    fn set_number(&mut self, name: &'a str, number: Option<u64>) {
        if let Some(text) = number.map(|number| number.to_string().into_bytes())
            && last_header(self.iter(), name) != Some(&text)
        {
            self.push(name, text);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Header<'_>> + Clone {
        self.0.iter().map(|(name, value)| (*name, Some(&**value)))
    }
}

impl Message {
    /// An upper bound on the size of the record that [`Self::with_record`] describes.
    #[must_use]
    pub fn record_bytes_max(&self) -> usize {
        let properties = match (self.mqtt(), self.kafka()) {
            (Some((envelope, _)), _) => envelope.properties.len(),
            // The length of a field can take one byte more in a record.
            (_, Some(_)) => self.as_bytes().len() / 256,
            _ => self.parts().0.properties.len(),
        };
        self.as_bytes().len() + 4 * properties + 512
    }

    /// Call `write` with the key, the value and the headers that it has as a record of `topic`.
    pub fn with_record<T>(
        &self,
        topic: &str,
        write: impl FnOnce(Option<&[u8]>, Option<&[u8]>, &[Header<'_>]) -> T,
    ) -> T {
        if let Some((record, headers)) = self.kafka() {
            let is_routed = !record.exchange.is_empty();
            let is_traced = is_routed || last_header(headers.clone(), PATH).is_some();
            let path = self.path().filter(|_| is_traced).map(|path| format!("{path},{topic}"));
            let mut headers: SmallVec<[_; 12]> =
                headers.filter(|(name, _)| !(is_traced && matches!(*name, PATH | EXCHANGE))).collect();
            headers.extend(is_routed.then_some((EXCHANGE, Some(record.exchange.as_bytes()))));
            headers.extend(path.as_ref().map(|path| (PATH, Some(path.as_bytes()))));
            return write(record.key, record.value, &headers);
        }
        let ((envelope, body), properties) = (self.parts(), self.properties());
        if properties.header("BCC").is_some() {
            return self.without_header("BCC").with_record(topic, write);
        }
        let mut headers =
            self.mqtt().map_or_else(|| Headers::of_amqp(&properties), |(it, _)| Headers::of_mqtt(&it));
        headers.set_number(QueueHeaders::PRIORITY, envelope.priority.map(u64::from));
        headers.set_number(QueueHeaders::TTL, envelope.ttl_ms.map(|ms| ms.min(QueueHeaders::TTL_MS_MAX)));
        if !envelope.exchange.is_empty() {
            headers.push(EXCHANGE, envelope.exchange);
        }
        match self.has_died().then(|| properties.header(PATH)?.as_str()).flatten() {
            Some(path) => headers.push(PATH, format!("{path},{topic}").into_bytes()),
            None if envelope.exchange.is_empty() => {}
            None => headers.push(PATH, topic.as_bytes()),
        }
        if self.form() == Form::Amqp {
            headers.push(AMQP_PROPERTIES, envelope.properties);
        }
        write(Some(&self.routing_key()), Some(body), &headers.iter().collect::<SmallVec<[_; 12]>>())
    }
}
