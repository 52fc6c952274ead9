//! What depends on a topic, and what the deletion of that topic does to it.

use std::fmt::{self, Display};

use ::topology::{Destination, PolicyKind, Queue, RoutingTable};
use queue_types::{Table, Value};

use crate::config::Scope;
use crate::config::delivery::DeliverTo;
use crate::metadata::MetadataImage;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// An object that stops working if the topic or exchange that it names is missing. It is displayed as that object.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Dependency<'a> {
    /// A stream queue, and the topic with its messages.
    Stream { queue: &'a Queue, topic: &'a str },
    /// A queue that receives the records of a topic.
    FedQueue { queue: &'a Queue, topic: &'a str },
    /// A topic that delivers its records to another.
    Schedule { source: &'a str, target: &'a str },
    /// A topic that delivers its records to an exchange.
    Bridge { source: &'a str, vhost: &'a str, exchange: &'a str },
    /// A share group, and the topic for its dead letters.
    ShareGroup { group: &'a str, topic: &'a str },
}

/// Something that the deletion of a topic affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dependent {
    pub(crate) topic: String,
    /// Such as `stream`.
    pub(crate) kind: &'static str,
    /// The object with its name, such as `stream 'a' in vhost '/'`.
    pub(crate) object: String,
    /// What the deletion does to it. It names no object.
    pub(crate) effect: &'static str,
}

/// All dependencies. It takes time in proportion to the number of topics once a topic has had a target.
pub(crate) fn all<'a>(
    image: &'a MetadataImage,
    table: &'a RoutingTable,
) -> impl Iterator<Item = Dependency<'a>> {
    let streams = table
        .stream_topics()
        .filter_map(|topic| Some(Dependency::Stream { queue: table.stream_of(topic)?, topic }));
    let fed = table
        .topic_queues()
        .filter_map(|queue| Some(Dependency::FedQueue { queue, topic: queue.source_topic()? }));
    let topics = image.has_bridges().then(|| image.topics()).into_iter().flatten();
    let deliveries = topics.filter_map(|topic| {
        Some(match DeliverTo::of(&topic.configs)? {
            DeliverTo::Topic(target) => Dependency::Schedule { source: &topic.name, target },
            DeliverTo::Exchange { vhost, name } => {
                Dependency::Bridge { source: &topic.name, vhost, exchange: name }
            }
        })
    });
    let groups = image.all_named_configs(Scope::Group).filter_map(|(group, settings)| {
        let topic = Some(settings.get(DEAD_LETTER_TOPIC)?.trim()).filter(|name| !name.is_empty())?;
        Some(Dependency::ShareGroup { group, topic })
    });
    streams.chain(fed).chain(deliveries).chain(groups)
}

impl Display for Dependency<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream { queue, .. } => write!(f, "stream '{}' in vhost '{}'", queue.name, queue.vhost),
            Self::FedQueue { queue, .. } => write!(f, "queue '{}' in vhost '{}'", queue.name, queue.vhost),
            Self::Schedule { source, .. } => write!(f, "schedule topic '{source}'"),
            Self::Bridge { source, .. } => write!(f, "bridge from topic '{source}'"),
            Self::ShareGroup { group, .. } => write!(f, "share group '{group}'"),
        }
    }
}

/// What the deletion of some topics affects, up to `count` objects.
pub(crate) fn dependents(
    image: &MetadataImage,
    table: &RoutingTable,
    is_deleted: &dyn Fn(&str) -> bool,
    count: usize,
) -> Vec<Dependent> {
    const UNDELIVERED: &str = "gets no more records, and those that are waiting for it are cancelled";
    let mut found = Vec::new();
    let mut add = |topic: &str, kind, object: &dyn Display, effect| {
        if found.len() < count && is_deleted(topic) {
            found.push(Dependent { topic: topic.to_owned(), kind, object: object.to_string(), effect });
        }
    };
    for dependency in all(image, table) {
        match dependency {
            Dependency::Stream { queue, topic } if is_deleted(topic) => {
                let effect = "loses its messages, and takes no new ones until it is declared again";
                add(topic, "stream", &dependency, effect);
                visit_senders(table, queue, &mut |kind, object, effect| add(topic, kind, object, effect));
            }
            Dependency::Stream { .. } => {}
            Dependency::FedQueue { topic, .. } => add(topic, "queue", &dependency, UNDELIVERED),
            Dependency::Schedule { source, target } => {
                add(
                    target,
                    "schedule topic",
                    &dependency,
                    "keeps its due records until the target exists again",
                );
                add(source, "target topic", &format_args!("target topic '{target}'"), UNDELIVERED);
            }
            Dependency::Bridge { source, vhost, exchange } => {
                add(
                    source,
                    "exchange",
                    &format_args!("exchange '{exchange}' in vhost '{vhost}'"),
                    UNDELIVERED,
                );
            }
            Dependency::ShareGroup { topic, .. } => {
                let effect = "loses its dead letters, and new ones wait until the topic exists again";
                add(topic, "share group", &dependency, effect);
            }
        }
    }
    found
}

/// Visit the bindings to a stream, and the queues and policies that send it dead letters through the default exchange.
fn visit_senders(
    table: &RoutingTable,
    stream: &Queue,
    visit: &mut dyn FnMut(&'static str, &dyn Display, &'static str),
) {
    const DROPPED: &str = "sends its dead letters to the stream, so they are dropped";
    let Some(vhost) = table.vhost(&stream.vhost) else { return };
    for binding in vhost.bindings_to(&Destination::Queue(stream.name.clone())) {
        visit(
            "binding",
            &format_args!("binding from exchange '{}' with key '{}'", binding.source, binding.key),
            "routes to the stream, so AMQP publishers get a nack, and other messages skip the stream",
        );
    }
    let names_stream = |settings: &Table, exchange, key| {
        let text = |name| settings.get(name).and_then(Value::as_str);
        text(exchange) == Some("") && text(key) == Some(&*stream.name)
    };
    for queue in vhost.queues() {
        if names_stream(&queue.spec.arguments, "x-dead-letter-exchange", "x-dead-letter-routing-key") {
            visit("queue", &format_args!("queue '{}' in vhost '{}'", queue.name, vhost.name), DROPPED);
        }
    }
    for policy in vhost.policies(PolicyKind::User) {
        if names_stream(&policy.spec.definition, "dead-letter-exchange", "dead-letter-routing-key") {
            visit("policy", &format_args!("policy '{}' in vhost '{}'", policy.name, vhost.name), DROPPED);
        }
    }
}
