//! A routing table, and numbered messages.

use std::collections::BTreeMap;

use queue_types::*;

/// Every exchange is a fanout. A queue's name is its id.
#[derive(Debug, Clone, Default)]
pub(super) struct Topology {
    version: u64,
    pub(super) queues: BTreeMap<QueueId, (u16, QueueInfo)>,
    pub(super) durable: Vec<QueueId>,
    exchanges: BTreeMap<Vec<u8>, Vec<Target>>,
}

impl Topology {
    pub(super) fn declare(&mut self, store: u16, settings: QueueSettings) -> QueueId {
        let id = QueueId(self.version);
        self.define(id, store, settings);
        id
    }

    pub(super) fn define(&mut self, id: QueueId, store: u16, settings: QueueSettings) {
        let info = QueueInfo { vhost: "/".into(), name: id.0.to_string().into(), settings: settings.into() };
        self.queues.insert(id, (store, info));
        self.version += 1;
    }

    pub(super) fn remove(&mut self, id: QueueId) {
        self.version += u64::from(self.queues.remove(&id).is_some());
    }

    pub(super) fn bind(&mut self, exchange: &str, queues: &[QueueId], topic: Option<&str>) {
        let targets = queues
            .iter()
            .filter_map(|&id| self.target(id))
            .chain(topic.map(|name| Target::Topic(name.into())));
        self.bind_targets(exchange, targets.collect());
    }

    pub(super) fn bind_targets(&mut self, exchange: &str, targets: Vec<Target>) {
        self.exchanges.insert(exchange.into(), targets);
        self.version += 1;
    }

    fn target(&self, id: QueueId) -> Option<Target> {
        Some(Target::Queue(QueueRef { store: StoreId::Shared(self.queues.get(&id)?.0), id }))
    }
}

impl Catalog for Topology {
    fn version(&self) -> TableVersion {
        TableVersion(self.version)
    }

    fn queue(&self, id: QueueId) -> Option<QueueInfo> {
        Some(self.queues.get(&id)?.1.clone())
    }

    fn route(&self, _: &str, message: &Message, due_at: Option<&str>, targets: &mut Vec<Target>) -> bool {
        let bound = self.exchanges.get(due_at.map_or(message.parts().0.exchange, str::as_bytes));
        targets.extend(bound.into_iter().flatten().cloned());
        bound.is_some()
    }

    fn is_durable(&self, id: QueueId) -> bool {
        self.durable.contains(&id)
    }

    fn find(&self, _: &str, queue: &str) -> Option<Target> {
        self.target(QueueId(queue.parse().ok()?))
    }
}

pub(super) fn plain() -> QueueSettings {
    QueueSettings::default()
}

/// The settings of a queue whose dead letters go to the exchange `dead`.
pub(super) fn with_dead_letters() -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: "dead".into(), routing_key: None, at_least_once: false });
    QueueSettings { dead_letter, ..plain() }
}

pub(super) fn message(number: u64, priority: Option<u8>, ttl_ms: Option<u64>) -> Message {
    Message::new(&Envelope { priority, ttl_ms, ..Envelope::default() }, &number.to_le_bytes())
}

pub(super) fn number_of(message: &Message) -> u64 {
    u64::from_le_bytes(*message.parts().1.first_chunk().unwrap())
}

pub(super) fn publish(queue: QueueId, message: Message, delay_ms: u64) -> Command {
    Command::Publish { queues: smallvec::smallvec![queue], message, delay_ms }
}

pub(super) fn settle(queue: QueueId, entry: EntryId, how: Settlement) -> Command {
    Command::Settle { queue, first: entry, last: entry, how }
}

pub(super) fn attach(queue: QueueId, consumer: u64, prefetch: u32, priority: i32) -> Command {
    Command::Attach { queue, consumer: ConsumerId(consumer), prefetch, priority, exclusive: false }
}

pub(super) fn from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect(name))
}
