//! The owners of disk space, as brokers report them. These types are sent between brokers: add variants only at the end.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use topology::Name;

/// What disk space is used for. [`UsageKind::remedy`] describes each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "the remedies describe them")]
pub enum UsageKind {
    // The entries of a log directory.
    Topic,
    QueueStores,
    MetadataLog,
    Journal,
    Bookkeeping,
    ExclusiveQueues,
    Deleted,
    SetAside,
    UnknownTopic,
    Other,
    // The contents of the queue stores.
    Queue,
    WaitingDeadLetters,
    DelayedExchange,
    MqttSession,
    MqttSharedSubscription,
    MqttDelayed,
    MqttRetained,
    MqttWills,
    ScheduledRecords,
    RecordsForQueue,
    ShareGroup,
    WaitingForTopic,
    InTransit,
}

impl UsageKind {
    /// Whether `millrace storage remove` deletes such a directory.
    #[must_use]
    pub const fn is_removable(self) -> bool {
        matches!(self, Self::SetAside | Self::UnknownTopic)
    }

    /// How an operator frees the space.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Topic => {
                "Lower its retention, or run `millrace topic purge NAME` or `millrace topic delete NAME`."
            }
            Self::QueueStores => {
                "They hold the messages of queues, MQTT and schedules. The space of removed messages is freed automatically."
            }
            Self::MetadataLog => "The broker needs it, and shortens it after each snapshot.",
            Self::Journal => "The broker reuses it for recent writes.",
            Self::Bookkeeping => "The broker needs these files.",
            Self::ExclusiveQueues => "Consume the messages, or close the connections that own the queues.",
            Self::Deleted => "The broker deletes these files in the background.",
            Self::SetAside => {
                "The broker has set it aside and does not use it. Run `millrace storage remove BROKER NAME` once you do not need it."
            }
            Self::UnknownTopic => {
                "The cluster does not know its topic. Run `millrace storage remove BROKER NAME` once you do not need it."
            }
            Self::Other => {
                "It is not part of any topic. Check it on the broker's machine, and remove it there."
            }
            Self::Queue => "Consume it, or run `millrace queue purge NAME` or `millrace queue delete NAME`.",
            Self::WaitingDeadLetters => {
                "Declare and bind the queue's dead-letter exchange, or run `millrace queue purge NAME`."
            }
            Self::DelayedExchange => {
                "Wait until the messages are due, or run `millrace exchange delete NAME`."
            }
            Self::MqttSession => "Let the client reconnect, or run `millrace mqtt delete-session NAME`.",
            Self::MqttSharedSubscription => {
                "Let a member reconnect, or run `millrace mqtt delete-session` for each session with this subscription."
            }
            Self::MqttDelayed => {
                "Run `millrace mqtt delayed` to list them, and add --cancel-all to drop them."
            }
            Self::MqttRetained => {
                "Run `millrace mqtt retained`, and then `millrace mqtt delete-retained TOPIC`."
            }
            Self::MqttWills => "A will ends with its session: run `millrace mqtt delete-session CLIENT_ID`.",
            Self::ScheduledRecords => "Run `millrace topic scheduled NAME --cancel-all`.",
            Self::RecordsForQueue => {
                "These copies of a topic's records are not due, or wait for space in the queue. Consume it, or run `millrace queue delete NAME`."
            }
            Self::ShareGroup => "Let the group finish its records, or run `millrace group delete NAME`.",
            Self::WaitingForTopic => {
                "Create the topic or make it available, or delete the schedule topic, share group or queue that sends to it."
            }
            Self::InTransit => "They leave once the stores of their targets are available and not blocked.",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) kind: UsageKind,
    pub(crate) vhost: Option<Name>,
    pub(crate) name: Option<Name>,
    /// Whether it stands for all smaller owners of its kind.
    pub(crate) others: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

/// Sizes by owner. Trimming it keeps the total of each kind.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Inventory(BTreeMap<Owner, Size>);

impl Inventory {
    /// The most owners of one kind that a broker or a store names.
    pub const NAMED_MAX: usize = 200;

    /// Count messages and bytes for an owner.
    pub fn add(
        &mut self,
        kind: UsageKind,
        vhost: Option<Name>,
        name: Option<Name>,
        messages: u64,
        bytes: u64,
    ) {
        self.count(Owner { kind, vhost, name, others: false }, Size { messages, bytes });
    }

    /// Add all of another inventory.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(owner, size)| self.count(owner, size));
    }

    /// Keep the `count` largest owners of each kind, and sum up the others.
    pub fn trim(&mut self, count: usize) {
        let mut named = BTreeMap::<_, usize>::new();
        for (owner, size) in std::mem::take(self).largest_first() {
            let (kind, seen) = (owner.kind, named.entry(owner.kind).or_default());
            *seen += usize::from(!owner.others);
            let others = Owner { kind, vhost: None, name: None, others: true };
            self.count(if *seen > count { others } else { owner }, size);
        }
    }

    /// Count the owners that reveal a hidden topic among the others of their kind.
    pub fn hide_topics(&mut self, is_visible: &dyn Fn(&str) -> bool) {
        use UsageKind::{Deleted, ScheduledRecords, SetAside, Topic, UnknownTopic, WaitingForTopic};
        for (owner, size) in std::mem::take(&mut self.0) {
            let is_hidden = owner.name.as_deref().is_some_and(|name| match owner.kind {
                Topic | ScheduledRecords | WaitingForTopic => !is_visible(name),
                // Their directories are named after topics.
                Deleted | SetAside | UnknownTopic => true,
                _ => false,
            });
            self.count(if is_hidden { Owner { name: None, others: true, ..owner } } else { owner }, size);
        }
    }

    pub(crate) fn largest_first(self) -> Vec<(Owner, Size)> {
        let mut rows = Vec::from_iter(self.0);
        rows.sort_by_key(|(_, size)| Reverse(size.bytes));
        rows
    }

    fn count(&mut self, owner: Owner, size: Size) {
        let sum = self.0.entry(owner).or_default();
        *sum = Size {
            messages: sum.messages.saturating_add(size.messages),
            bytes: sum.bytes.saturating_add(size.bytes),
        };
    }
}

/// What takes the disk space of a cluster.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct StorageUsage {
    /// The files of each broker that has responded.
    pub brokers: Vec<(i32, Inventory)>,
    /// The contents of one replica of each queue store.
    pub stores: Inventory,
    /// What is missing from the lists, and why.
    pub gaps: Vec<String>,
}

/// The delayed MQTT messages of a store or of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DelayedMqtt {
    /// Their number.
    pub messages: u64,
    /// About how much they take on each replica.
    pub size_bytes: u64,
    /// The first that are due.
    pub items: Vec<DelayedMessage>,
}

/// A delayed MQTT message, without its payload.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DelayedMessage {
    /// The topic to which it will be published.
    pub topic: String,
    /// From 0 to 2.
    pub qos: u8,
    /// Whether it will be retained.
    pub retain: bool,
    /// The size of its payload.
    pub payload_bytes: u64,
    /// The time until it is due.
    pub due_in_ms: u64,
}

impl DelayedMqtt {
    /// The totals of all stores, and up to `count` items. They end where the list of a store was cut short, so none is skipped.
    #[must_use]
    pub fn merge(stores: Vec<Self>, count: usize) -> Self {
        let cut_short = stores.iter().filter(|it| (it.items.len() as u64) < it.messages);
        let horizon = cut_short.filter_map(|it| Some(it.items.last()?.due_in_ms)).min().unwrap_or(u64::MAX);
        let mut all = Self::default();
        for store in stores {
            all.messages += store.messages;
            all.size_bytes += store.size_bytes;
            all.items.extend(store.items.into_iter().filter(|it| it.due_in_ms <= horizon));
        }
        all.items.sort_by_key(|it| it.due_in_ms);
        all.items.truncate(count);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trimming_names_the_largest_of_each_kind_and_loses_no_byte() {
        let mut inventory = Inventory::default();
        inventory.add(UsageKind::MqttWills, None, None, 1, 1);
        for bytes in 1..=100 {
            inventory.add(UsageKind::Queue, None, Some(bytes.to_string().into()), 1, bytes);
            inventory.trim(2);
        }
        let rows = inventory.largest_first();
        let rows = Vec::from_iter(rows.iter().map(|(it, size)| (it.name.as_deref(), it.others, size.bytes)));
        let others = 5050 - 199;
        assert_eq!(
            rows,
            [(None, true, others), (Some("100"), false, 100), (Some("99"), false, 99), (None, false, 1)]
        );
    }

    #[test]
    fn a_list_of_delayed_messages_skips_none() {
        let store = |messages, due: &[u64]| DelayedMqtt {
            messages,
            size_bytes: 10,
            items: due.iter().map(|&due_in_ms| DelayedMessage { due_in_ms, ..Default::default() }).collect(),
        };
        let all = DelayedMqtt::merge(vec![store(9, &[2, 4]), store(3, &[1, 3, 8])], 10);
        assert_eq!((all.messages, all.size_bytes), (12, 20));
        assert_eq!(Vec::from_iter(all.items.iter().map(|it| it.due_in_ms)), [1, 2, 3, 4]);
    }
}
