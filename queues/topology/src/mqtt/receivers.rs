//! The gateways and queues that have one topic filter, and which of them get a message.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

use queue_types::Target;
use queue_types::mqtt::is_session;
use rpds::RedBlackTreeSetSync;

use super::{Subscription, SubscriptionKey};

/// Up to this many receivers are kept in an array.
const FEW: usize = 32;

/// What subscriptions look at in a message.
#[derive(Clone, Copy)]
pub(crate) struct Published<'a> {
    pub(crate) topic: &'a [u8],
    pub(crate) qos: u8,
    pub(crate) publisher: u64,
}

/// One subscription, shared by all indexes. It compares like its key.
#[derive(Debug, Clone)]
pub(super) struct Entry(pub(super) Arc<Subscription>);

/// A small set is an array, which is quick to walk. A large one is cheap to copy and change.
#[derive(Debug, Clone)]
pub(super) enum Receivers {
    Few(Box<[Entry]>),
    /// The second set has the sessions, so that a message at `QoS` 0 need not pass them.
    Many(Box<[RedBlackTreeSetSync<Entry>; 2]>),
}

impl Default for Receivers {
    fn default() -> Self {
        Self::Few(Box::default())
    }
}

fn set_of(key: &SubscriptionKey) -> usize {
    is_session(key.subscriber.id).into()
}

impl Receivers {
    /// Add an entry that is not in the set.
    pub(super) fn insert(&mut self, entry: Entry) {
        match self {
            Self::Few(few) if few.len() < FEW => *few = few.iter().cloned().chain([entry]).collect(),
            Self::Few(few) => {
                let few = std::mem::take(few);
                *self = Self::Many(Box::default());
                few.into_iter().chain([entry]).for_each(|entry| self.insert(entry));
            }
            Self::Many(sets) => sets[set_of(&entry.key)].insert_mut(entry),
        }
    }

    pub(super) fn remove(&mut self, key: &SubscriptionKey) {
        match self {
            Self::Few(few) => *few = few.iter().filter(|entry| entry.key != *key).cloned().collect(),
            Self::Many(sets) => {
                sets[set_of(key)].remove_mut(key);
                if sets[0].size() + sets[1].size() <= FEW / 2 {
                    *self = Self::Few(sets.iter().flatten().cloned().collect());
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Few(few) if few.is_empty())
    }

    #[inline]
    pub(super) fn append_targets(&self, message: Published<'_>, targets: &mut Vec<Target>) {
        let target = |entry: &Entry| entry.target(message);
        match self {
            Self::Few(few) => targets.extend(few.iter().filter_map(target)),
            Self::Many(sets) if message.qos == 0 => targets.extend(sets[0].iter().filter_map(target)),
            Self::Many(sets) => targets.extend(sets.iter().flatten().filter_map(target)),
        }
    }
}

impl Entry {
    #[inline]
    fn target(&self, message: Published<'_>) -> Option<Target> {
        let Subscription { key, options, publisher } = &**self;
        let is_live = message.qos.min(options.qos) == 0;
        if key.is_of_gateway() {
            return key.gateway().filter(|_| is_live).map(Target::Subscribers);
        }
        let is_skipped = is_live || (options.no_local && *publisher == message.publisher);
        (!is_skipped || !is_session(key.subscriber.id)).then_some(Target::Queue(key.subscriber))
    }
}

impl Deref for Entry {
    type Target = Subscription;

    fn deref(&self) -> &Subscription {
        &self.0
    }
}

impl Borrow<SubscriptionKey> for Entry {
    fn borrow(&self) -> &SubscriptionKey {
        &self.key
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key.cmp(&other.key)
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for Entry {}
