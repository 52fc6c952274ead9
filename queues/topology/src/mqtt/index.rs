//! The subscriptions in a routing table. Their records may be applied in any order.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, LazyLock};

use queue_types::mqtt::is_session;
use queue_types::{GatewayId, QueueId, QueueInfo, QueueRef, QueueSettings, StoreId, Target};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::receivers::{Entry, Published, Receivers};
use super::{FilterTree, Options, Subscription, SubscriptionKey, shared_filter};
use crate::names::DEFAULT_VHOST;
use crate::{Name, Record, RoutingTable};

/// The memory of an entry in all indexes, without the text of its filter.
const SUBSCRIPTION_BYTES: usize = 168;
const FILTER_BYTES: usize = 128;
const SESSION_BYTES: usize = 72;
const GROUP_BYTES: usize = 384;

static GROUP_SETTINGS: LazyLock<Arc<QueueSettings>> = LazyLock::new(|| {
    Arc::new(QueueSettings { max_priority: u8::MAX, has_mqtt_backlog: true, ..QueueSettings::default() })
});

#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    subscriptions: RedBlackTreeSetSync<Entry>,
    /// How many of them belong to sessions.
    session_subscriptions: usize,
    filters: FilterTree<Receivers>,
    /// The latest epoch of each persistent session.
    pub(crate) epochs: RedBlackTreeMapSync<QueueId, u64>,
    /// Shared subscriptions, by `$share/GROUP/FILTER`.
    groups: RedBlackTreeMapSync<Name, Group>,
    group_names: RedBlackTreeMapSync<QueueId, Name>,
    /// The groups that have a queue but no members.
    pub(super) unused: RedBlackTreeSetSync<Name>,
    pub(crate) bytes: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Group {
    queue: Option<QueueRef>,
    members: usize,
}

/// At `QoS` 0 a session gets its messages through the subscription of its gateway.
fn is_routed(subscription: &Subscription) -> bool {
    subscription.options.qos > 0 || subscription.key.is_of_gateway()
}

impl Index {
    pub(crate) fn has_filters(&self) -> bool {
        !self.filters.is_empty()
    }

    /// Append the targets of a message, with repeats.
    #[inline]
    pub(crate) fn route(
        &self,
        message: Published<'_>,
        spend: impl Fn(usize) -> bool,
        targets: &mut Vec<Target>,
    ) {
        self.filters.visit(message.topic, spend, |receivers| receivers.append_targets(message, targets));
    }

    /// The subscriptions that follow `key`. Those of one gateway are adjacent, and so are those of one broker.
    pub(crate) fn after(&self, key: SubscriptionKey) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.range::<SubscriptionKey, _>((Excluded(key), Unbounded)).map(|entry| &**entry)
    }

    /// The gateways that have unlogged subscriptions.
    pub(crate) fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        let next = |store| {
            let last = SubscriptionKey::before(QueueRef { store, id: QueueId(u64::MAX) });
            self.after(last).next()?.key.gateway()
        };
        std::iter::successors(next(StoreId::Shared(u16::MAX)), move |gateway| next(StoreId::Local(*gateway)))
    }

    pub(crate) fn group_info(&self, id: QueueId) -> Option<QueueInfo> {
        let name = self.group_names.get(&id)?.clone();
        Some(QueueInfo { vhost: DEFAULT_VHOST.into(), name, settings: GROUP_SETTINGS.clone() })
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let epochs = self.epochs.iter().map(|(&id, &epoch)| Record::Session { id, epoch });
        let groups = (self.groups.iter()).filter_map(|(name, group)| {
            Some(Record::SharedQueue { name: name.clone(), queue: group.queue? })
        });
        epochs
            .chain(groups)
            .chain(self.subscriptions.iter().map(|entry| Record::Subscription(entry.0.clone())))
    }

    pub(crate) fn add(&mut self, subscription: Arc<Subscription>) {
        let entry = Entry(subscription);
        let SubscriptionKey { subscriber, filter } = &entry.key;
        self.remove(&entry.key);
        self.bytes += SUBSCRIPTION_BYTES + filter.len();
        self.session_subscriptions += usize::from(is_session(subscriber.id));
        if shared_filter(filter).is_some() {
            self.change_group(filter, |group| group.members += 1);
        } else if is_routed(&entry) {
            self.add_receiver(filter, entry.clone());
        }
        self.subscriptions.insert_mut(entry);
    }

    pub(crate) fn remove(&mut self, key: &SubscriptionKey) {
        let Some(entry) = self.subscriptions.get(key).cloned() else { return };
        self.bytes -= SUBSCRIPTION_BYTES + key.filter.len();
        self.session_subscriptions -= usize::from(is_session(key.subscriber.id));
        if shared_filter(&key.filter).is_some() {
            self.change_group(&key.filter, |group| group.members -= 1);
        } else if is_routed(&entry) {
            self.remove_receiver(&key.filter, key);
        }
        self.subscriptions.remove_mut(key);
    }

    pub(crate) fn set_epoch(&mut self, session: QueueId, epoch: Option<u64>) {
        self.bytes -= self.epochs.size() * SESSION_BYTES;
        match epoch {
            Some(epoch) => self.epochs.insert_mut(session, epoch),
            None => _ = self.epochs.remove_mut(&session),
        }
        self.bytes += self.epochs.size() * SESSION_BYTES;
    }

    /// Replace the queue of a group, and return the previous one.
    pub(crate) fn set_group_queue(&mut self, name: &Name, queue: Option<QueueRef>) -> Option<QueueRef> {
        let (filter, previous) = (shared_filter(name)?, self.groups.get(name).and_then(|group| group.queue));
        let key = |subscriber| SubscriptionKey { subscriber, filter: name.clone() };
        if let Some(previous) = previous {
            self.bytes -= GROUP_BYTES + name.len();
            self.group_names.remove_mut(&previous.id);
            self.remove_receiver(filter, &key(previous));
        }
        if let Some(queue) = queue {
            self.bytes += GROUP_BYTES + name.len();
            self.group_names.insert_mut(queue.id, name.clone());
            let subscription = Subscription { key: key(queue), options: Options::default(), publisher: 0 };
            self.add_receiver(filter, Entry(Arc::new(subscription)));
        }
        self.change_group(name, |group| group.queue = queue);
        previous
    }

    fn change_group(&mut self, name: &Name, change: impl FnOnce(&mut Group)) {
        let mut group = self.groups.get(name).copied().unwrap_or_default();
        change(&mut group);
        if group.members == 0 && group.queue.is_some() {
            self.unused.insert_mut(name.clone());
        } else {
            self.unused.remove_mut(name);
        }
        if group == Group::default() {
            self.groups.remove_mut(name);
        } else {
            self.groups.insert_mut(name.clone(), group);
        }
    }

    fn add_receiver(&mut self, filter: &str, entry: Entry) {
        let receivers = self.filters.get_or_default(filter);
        if receivers.is_empty() {
            self.bytes += FILTER_BYTES + filter.len();
        }
        receivers.insert(entry);
    }

    fn remove_receiver(&mut self, filter: &str, key: &SubscriptionKey) {
        let receivers = self.filters.get_or_default(filter);
        receivers.remove(key);
        if receivers.is_empty() {
            self.bytes -= FILTER_BYTES + filter.len();
            self.filters.remove(filter);
        }
    }
}

impl RoutingTable {
    /// The MQTT subscription with this key.
    #[must_use]
    pub fn subscription(&self, key: &SubscriptionKey) -> Option<&Subscription> {
        self.mqtt.subscriptions.get(key).map(|entry| &**entry)
    }

    /// The subscriptions of the MQTT session with this queue, by filter.
    pub fn subscriptions_of(&self, queue: QueueRef) -> impl Iterator<Item = &Subscription> {
        self.mqtt.after(SubscriptionKey::before(queue)).take_while(move |it| it.key.subscriber == queue)
    }

    /// The number of subscriptions of MQTT sessions. A transient session has its `QoS` 0 subscriptions only in its gateway.
    #[must_use]
    pub fn subscription_count(&self) -> usize {
        self.mqtt.session_subscriptions
    }

    /// The queue of the shared subscription `$share/GROUP/FILTER`.
    #[must_use]
    pub fn shared_queue(&self, name: &str) -> Option<QueueRef> {
        self.mqtt.groups.get(name)?.queue
    }

    /// The epoch of the last connection that resumed or changed the subscriptions of a persistent session.
    #[must_use]
    pub fn session_epoch(&self, session: QueueId) -> Option<u64> {
        self.mqtt.epochs.get(&session).copied()
    }
}
