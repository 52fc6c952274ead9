//! What RabbitMQ keeps about a user besides its password and permissions. Each attribute is a key and a text in the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use crate::NamePattern;

const TOPIC_PREFIX: &str = "topic:";

/// The attributes of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    values: BTreeMap<String, String>,
    topics: BTreeMap<String, Arc<TopicPermission>>,
}

impl Account {
    /// The key of the tags, which are separated by commas.
    pub const TAGS: &str = "tags";

    pub(crate) fn set(&mut self, user: &str, key: &str, value: Option<String>) {
        match value.as_deref().and_then(|value| TopicPermission::parse(user, key, value)) {
            Some(permission) => self.topics.insert(key.to_owned(), Arc::new(permission)),
            None => self.topics.remove(key),
        };
        match value {
            Some(value) => self.values.insert(key.to_owned(), value),
            None => self.values.remove(key),
        };
    }

    /// The value of an attribute.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The keys of all attributes.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// The tags, unless they were never set.
    #[must_use]
    pub fn tags(&self) -> Option<Vec<&str>> {
        self.value(Self::TAGS).map(|tags| tags.split_terminator(',').collect())
    }

    /// Whether tags were set, and none of them gives access to the management API.
    #[must_use]
    pub fn lacks_management_tag(&self) -> bool {
        let admits = |tag| matches!(tag, "administrator" | "monitoring" | "policymaker" | "management");
        self.tags().is_some_and(|tags| !tags.into_iter().any(admits))
    }

    /// The value of a limit, unless it is missing or negative.
    #[must_use]
    pub fn limit(&self, limit: UserLimit) -> Option<u64> {
        self.value(limit.name())?.parse().ok()
    }

    /// All topic permissions.
    pub fn topic_permissions(&self) -> impl Iterator<Item = &TopicPermission> {
        self.topics.values().map(|it| &**it)
    }
}

/// What can be limited for a user, over all brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserLimit {
    /// Its AMQP and MQTT connections.
    Connections,
    /// Its AMQP channels.
    Channels,
}

impl UserLimit {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Connections, Self::Channels];

    /// RabbitMQ's name for it, which is also the key of its attribute.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connections => "max-connections",
            Self::Channels => "max-channels",
        }
    }
}

/// Restricts the routing keys that a user may use with one topic exchange.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicPermission {
    /// The exchange's virtual host.
    pub vhost: String,
    /// The exchange's name.
    pub exchange: String,
    /// The patterns `write` and `read` as they were written.
    pub texts: [String; 2],
    /// The keys of messages that it may publish.
    pub write: NamePattern,
    /// The keys of bindings that it may add and remove.
    pub read: NamePattern,
}

impl TopicPermission {
    /// A permission with the patterns `write` and `read`, in which `{username}` and `{vhost}` match exactly these names.
    #[must_use]
    pub fn new(user: &str, vhost: &str, exchange: &str, texts: [String; 2]) -> Self {
        let [write, read] = texts.each_ref().map(|text| {
            // An escaped name has no variable in it.
            let expanded = text
                .replace("{username}", &regex_lite::escape(user))
                .replace("{vhost}", &regex_lite::escape(vhost));
            // An AMQP client has no client id, so RabbitMQ leaves that variable as it is.
            NamePattern::new(&expanded.replace("{client_id}", r"\{client_id\}"))
        });
        Self { vhost: vhost.to_owned(), exchange: exchange.to_owned(), texts, write, read }
    }

    /// The key and the value of its attribute.
    #[must_use]
    pub fn attribute(&self) -> (String, String) {
        (format!("{TOPIC_PREFIX}{}", json!([self.vhost, self.exchange])), json!(self.texts).to_string())
    }

    fn parse(user: &str, key: &str, value: &str) -> Option<Self> {
        let [vhost, exchange]: [String; 2] = serde_json::from_str(key.strip_prefix(TOPIC_PREFIX)?).ok()?;
        Some(Self::new(user, &vhost, &exchange, serde_json::from_str(value).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_in_a_topic_permission_matches_only_its_name() {
        let texts = [r"^{username}\.", "^{vhost}$"].map(str::to_owned);
        let TopicPermission { write, read, .. } =
            TopicPermission::new("a.b|{vhost}", "x+", "amq.topic", texts);
        assert_eq!(
            ["a.b|{vhost}.1", "aXb|{vhost}.1", "a.b"].map(|it| write.matches(it.as_bytes())),
            [true, false, false]
        );
        assert_eq!(["x+", "xx"].map(|it| read.matches(it.as_bytes())), [true, false]);
    }
}
