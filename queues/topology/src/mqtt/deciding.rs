//! Turns changes of subscriptions into records.

use std::collections::BTreeMap;
use std::sync::Arc;

use queue_types::mqtt::{home_of, store_of};
use queue_types::{GatewayId, QueueId, QueueRef};

use super::{Edit, Subscription, SubscriptionKey, shared_filter};
use crate::decide::{Draft, Step, Stop};
use crate::mutant::{Mutant, planted};
use crate::{Key, Name, Record};

/// New subscriptions of sessions leave this fraction of the table's memory free. Half of it is for sessions that resume, and half for AMQP.
const RESERVE_SHARE: usize = 16;

impl Draft<'_> {
    /// The change is decided again from its start until it is complete, so only the last edit of each subscription may apply.
    pub(crate) fn edit_subscriptions(&mut self, edits: &[(u64, Edit)]) -> Step {
        let mut last = BTreeMap::new();
        for (epoch, edit) in edits {
            if self.fence(*epoch, edit)? {
                last.extend(edit.key().map(|key| (key, edit)));
            }
        }
        for (key, edit) in &last {
            match edit {
                Edit::Put(subscription) => self.subscribe(subscription)?,
                _ => self.unsubscribe(key)?,
            }
        }
        for key in last.keys() {
            if self.table().mqtt.unused.contains(&key.filter) {
                self.push([Record::Remove(Key::SharedQueue(key.filter.clone()))], None)?;
            }
        }
        Ok(())
    }

    pub(crate) fn end_sessions(&mut self, sessions: &[QueueId]) -> Step {
        let before = self.before;
        for &id in sessions {
            let queue = QueueRef { store: home_of(id), id };
            before.subscriptions_of(queue).try_for_each(|it| self.unsubscribe(&it.key))?;
            if self.table().session_epoch(id).is_some() {
                self.push([Record::Remove(Key::Session(id))], None)?;
            }
        }
        self.remove_unused_groups()
    }

    pub(crate) fn remove_subscriptions_of(&mut self, lost: &[GatewayId]) -> Step {
        let before = self.before;
        for &gateway in lost {
            let later = before.mqtt.after(SubscriptionKey::of_gateway(gateway, Name::default()));
            later
                .take_while(|it| it.key.gateway() == Some(gateway))
                .try_for_each(|it| self.unsubscribe(&it.key))?;
        }
        self.remove_unused_groups()
    }

    /// Record a higher epoch of a persistent session. Returns false if the edit is from a connection that has been taken over.
    fn fence(&mut self, epoch: u64, edit: &Edit) -> Result<bool, Stop> {
        let Some(id) = edit.persistent_session() else { return Ok(true) };
        let known = self.table().session_epoch(id);
        if known < Some(epoch) {
            self.push([Record::Session { id, epoch }], None)?;
        }
        Ok(known <= Some(epoch) || planted(Mutant::EditsAfterTakeover))
    }

    fn subscribe(&mut self, subscription: &Subscription) -> Step {
        let key = &subscription.key;
        match self.table().subscription(key) {
            None if !self.has_space_for(key) => return Ok(()),
            Some(current) if current == subscription => {}
            _ => self.add([Record::Subscription(Arc::new(subscription.clone()))], key.gateway().is_none())?,
        }
        if shared_filter(&key.filter).is_some() && self.table().shared_queue(&key.filter).is_none() {
            let store = store_of(key.filter.as_bytes(), self.capacity.unwrap_or_default().stores);
            let queue = QueueRef { store, id: self.take_queue_id() };
            self.push([Record::SharedQueue { name: key.filter.clone(), queue }], None)?;
        }
        Ok(())
    }

    fn has_space_for(&self, key: &SubscriptionKey) -> bool {
        let share = if key.is_of_gateway() { 2 * RESERVE_SHARE } else { RESERVE_SHARE };
        self.capacity.is_none_or(|it| self.table().bytes() < it.bytes_max - it.bytes_max / share)
    }

    fn unsubscribe(&mut self, key: &SubscriptionKey) -> Step {
        if self.table().subscription(key).is_none() {
            return Ok(());
        }
        self.add([Record::Remove(Key::Subscription(key.clone()))], key.gateway().is_none())
    }

    fn remove_unused_groups(&mut self) -> Step {
        while let Some(name) = self.table().mqtt.unused.first().cloned() {
            self.push([Record::Remove(Key::SharedQueue(name))], None)?;
        }
        Ok(())
    }
}
