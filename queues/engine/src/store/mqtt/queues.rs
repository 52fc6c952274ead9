//! How the queues of sessions and the hidden MQTT queues differ from other queues.

use std::sync::Arc;

use queue_types::mqtt::{DELAYED, QUEUE_PACKET_IDS, WILLS, is_session, store_of};
use queue_types::{
    Catalog, MQTT_EXCHANGE, Message, MqttEnvelope, QueueId, QueueInfo, QueueKind, QueueRef, QueueSettings,
    StoreId, Target,
};

use super::in_flight::TRACKED;
use crate::clock::NEVER;
use crate::state::entry::{Entry, Expiry, FifoId};
use crate::state::mqtt::Owner;
use crate::state::queue::{Change, Open};
use crate::store::Store;
use crate::store::context::{Context, Pressure};
use crate::store::enqueue::Arrival;
use crate::store::visit::Visit;

/// The most deliveries in flight to a persistent session while memory is short. They stay in memory while its client is offline.
const CAPPED_IN_FLIGHT: usize = 16;

#[derive(Debug)]
pub(super) struct Definitions {
    session: QueueInfo,
    hidden: QueueInfo,
}

impl Definitions {
    pub(super) fn new() -> Self {
        let define = |name: &str, kind| QueueInfo {
            vhost: "/".into(),
            name: name.into(),
            settings: Arc::new(QueueSettings { kind, ..QueueSettings::default() }),
        };
        Self { session: define("", QueueKind::Classic), hidden: define(MQTT_EXCHANGE, QueueKind::Hidden) }
    }
}

impl Store {
    /// Create the queue of a transient session for its consumer. Returns whether the consumer may attach.
    pub(in crate::store) fn open_local_session(&mut self, id: QueueId) -> bool {
        let may_open = matches!(self.cx.config.id, StoreId::Local(_));
        if may_open && !self.queues.contains_key(&id) {
            self.queues.insert(id, self.cx.create_queue(id, self.cx.mqtt.definitions.session.clone()));
        }
        may_open
    }
}

impl Context {
    /// The definition of a hidden queue, or of the queue of a persistent session that has not ended.
    pub(in crate::store) fn mqtt_definition(&self, id: QueueId) -> Option<QueueInfo> {
        if !is_session(id) {
            return Some(self.mqtt.definitions.hidden.clone());
        }
        self.common.mqtt.sessions.get(&id)?.is_persistent.then(|| self.mqtt.definitions.session.clone())
    }

    /// The store that has to retain a message of this hidden queue. Gateways retain all other messages.
    fn retaining_store(&self, queue: QueueId, message: &Message) -> Option<StoreId> {
        let (envelope, _) =
            message.mqtt().filter(|(it, _)| it.retain && [WILLS, DELAYED].contains(&queue))?;
        Some(match self.common.mqtt.stores {
            // Without clients of its own, it has the message because another store chose it.
            0 => self.config.id,
            stores => store_of(envelope.topic, stores),
        })
    }

    /// The targets of a message in a hidden queue, and a changed copy if one is needed.
    ///
    /// A message to retain goes to its topic's store first. That store retains and routes it in one step, so a new subscriber cannot
    /// miss both.
    pub(in crate::store) fn route_mqtt(
        &self,
        id: QueueId,
        message: &Message,
        catalog: &dyn Catalog,
    ) -> (Vec<Target>, Option<Message>) {
        if let Some(store) = self.retaining_store(id, message).filter(|&store| store != self.config.id) {
            return (vec![Target::Queue(QueueRef { store, id })], None);
        }
        let mut targets = Vec::new();
        catalog.route(&self.mqtt.definitions.hidden.vhost, message, Some(MQTT_EXCHANGE), &mut targets);
        let expiring_will = message.mqtt().filter(|(it, _)| id == WILLS && it.ttl_ms.is_some());
        let starting_now = |(envelope, payload)| {
            Message::from_mqtt(&MqttEnvelope { since_unix_ms: self.now.wall_ms, ..envelope }, payload)
        };
        (targets, expiring_will.map(starting_now))
    }

    /// Retain a message that leaves this queue's outbox, if that is this store's task.
    pub(in crate::store) fn retain_routed(&mut self, id: QueueId, arrival: &mut Arrival<'_>) {
        if self.retaining_store(id, arrival.message) == Some(self.config.id) && self.retain(arrival).is_err()
        {
            self.mqtt.counters.dropped += 1;
        }
    }
}

impl Visit<'_> {
    /// If this is the queue of a connected session, make the connection its consumer.
    pub(in crate::store) fn attach_owner(&mut self) {
        if let Some(Owner { key, prefetch, .. }) = self.cx.common.mqtt.owner(self.id) {
            self.change(&Change::Attach { key, prefetch: prefetch.into(), priority: 0, exclusive: true });
        }
    }

    pub(super) fn detach_owner(&mut self, owner: Owner) {
        self.detach(owner.key);
        let open: Vec<Open> = self.queue.open.values().copied().collect();
        if !open.is_empty() {
            self.change(&Change::Settle { pipe: owner.key.0, first: 0, last: u64::MAX });
        }
        for Open { entry, .. } in open {
            self.change(&Change::Return(self.interrupted(entry)));
        }
        self.continue_later();
    }

    /// An entry whose consumer is gone. That of a session no longer expires, because its client may hold the packet id.
    pub(in crate::store) const fn interrupted(&self, entry: Entry) -> Entry {
        let expiry = if is_session(self.id) { Expiry::new(NEVER) } else { entry.expiry };
        Entry { redelivered: true, expiry, ..entry }
    }

    /// Whether this entry may be delivered now. In a session's queue, its packet id must differ from those in flight.
    #[inline]
    pub(in crate::store) fn may_take(&self, entry: u64) -> bool {
        if !is_session(self.id) || FifoId::of(entry) == TRACKED {
            return true;
        }
        let open = &self.queue.open;
        let is_capped = self.cx.pressure > Pressure::Low && matches!(self.cx.config.id, StoreId::Shared(_));
        open.keys().next().is_none_or(|&oldest| entry.saturating_sub(oldest) < QUEUE_PACKET_IDS.into())
            && (!is_capped || open.len() < CAPPED_IN_FLIGHT)
    }

    /// Delete the queue of a transient session whose consumer has left.
    pub(in crate::store) fn retire_local_session(&mut self) {
        if is_session(self.id)
            && matches!(self.cx.config.id, StoreId::Local(_))
            && self.queue.consumers.count() == 0
        {
            self.queue.volatile.is_deleted = true;
            self.close();
        }
    }
}
