//! Access to one queue, and its life from first use to deletion.

use std::borrow::Cow;
use std::collections::btree_map;
use std::sync::Arc;

use queue_types::mqtt::is_mqtt;
use queue_types::{Catalog, FromStore, QueueId, QueueInfo, QueueSettings, StoreId, TableVersion};

use super::Store;
use super::context::{Context, FITS, Held};
use crate::Notice;
use crate::clock::NEVER;
use crate::state::Effect;
use crate::state::consumers::ConsumerKey;
use crate::state::queue::{Change, Queue};
use crate::state::source::is_share;

/// How often the removal of a closed queue is requested.
const REMOVE_AGAIN_MS: u64 = 5000;

/// A queue whose definition and consumers are up to date. A batch never ends during a visit.
pub(super) struct Visit<'a> {
    pub(super) id: QueueId,
    pub(super) queue: &'a mut Queue,
    pub(super) cx: &'a mut Context,
}

impl Store {
    /// Visit a queue that has state, even if it is closed.
    pub(super) fn visit(&mut self, id: QueueId, catalog: &dyn Catalog) -> Option<Visit<'_>> {
        Some(Visit::new(id, self.queues.get_mut(&id)?, &mut self.cx, catalog))
    }

    /// Visit a queue unless it is closed or deleted, and let it run in the next poll. Its first use creates its state.
    #[inline]
    pub(super) fn use_queue(&mut self, id: QueueId, catalog: &dyn Catalog) -> Option<Visit<'_>> {
        let queue = match self.queues.entry(id) {
            btree_map::Entry::Occupied(queue) => queue.into_mut(),
            btree_map::Entry::Vacant(place) => {
                let info = self.cx.definition(id, catalog)?;
                place.insert(self.cx.create_queue(id, info))
            }
        };
        self.cx.schedule(id, queue);
        Some(Visit::new(id, queue, &mut self.cx, catalog)).filter(|visit| visit.queue.closed.is_none())
    }

    pub(super) fn drop_queue(&mut self, id: QueueId) {
        let Some(queue) = self.queues.remove(&id) else { return };
        self.cx.log.add_effect(&Effect::Drop(id));
        self.cx.queue_memory -= queue.volatile.memory;
        self.cx.share_memory -= if is_share(id) { queue.volatile.memory } else { 0 };
        self.cx.session_pages -= queue.volatile.session_pages;
        if let Some(alarm) = queue.volatile.alarm {
            self.cx.alarms.remove(&(alarm, id));
        }
    }
}

impl Context {
    /// The definition of a queue, unless it has been deleted.
    fn definition(&self, id: QueueId, catalog: &dyn Catalog) -> Option<QueueInfo> {
        if is_mqtt(id) {
            return self.mqtt_definition(id);
        }
        catalog.queue(id)
    }

    pub(super) fn create_queue(&mut self, id: QueueId, info: QueueInfo) -> Box<Queue> {
        self.log.add_effect(&Effect::Create(id));
        if id.0 < QueueId::INTERNAL {
            self.log.header.table = self.log.header.table.max(TableVersion(id.0 + 1));
        }
        let mut queue = Box::<Queue>::default();
        queue.volatile.info = Some(info);
        queue.volatile.table = self.table;
        queue.volatile.last_used = self.now.time;
        // A leader with a stale table may create a deleted queue again. Its old timers must stay cancelled.
        if self.common.timers.first().is_some() {
            let purge = Change::Purge(self.common.timers.next_number);
            Visit { id, queue: &mut queue, cx: self }.change(&purge);
        }
        Visit { id, queue: &mut queue, cx: self }.attach_owner();
        queue
    }

    pub(super) fn schedule(&mut self, id: QueueId, queue: &mut Queue) {
        if !std::mem::replace(&mut queue.volatile.is_scheduled, true) {
            self.runnable.push_back(id);
        }
    }
}

impl<'a> Visit<'a> {
    #[inline]
    fn new(id: QueueId, queue: &'a mut Queue, cx: &'a mut Context, catalog: &dyn Catalog) -> Self {
        let mut visit = Self { id, queue, cx };
        if visit.queue.volatile.table != visit.cx.table || visit.queue.volatile.info.is_none() {
            visit.refresh_definition(catalog);
        }
        if visit.queue.volatile.pipe_epoch != visit.cx.pipe_epoch {
            visit.refresh_consumers(catalog);
        }
        visit
    }

    fn refresh_definition(&mut self, catalog: &dyn Catalog) {
        let volatile = &mut self.queue.volatile;
        let table = std::mem::replace(&mut volatile.table, self.cx.table);
        // An MQTT queue ends with its session, whatever the table says.
        if is_mqtt(self.id) && volatile.info.is_some() {
            return;
        }
        if self.queue.source.is_some() {
            volatile.info.get_or_insert_with(|| super::sources::DEFINITION.clone());
            return;
        }
        if let Some(info) = self.cx.definition(self.id, catalog) {
            let had_expiry = volatile.info.as_ref().is_some_and(|old| old.settings.expires_ms.is_some());
            volatile.info = Some(info);
            if !had_expiry {
                self.touch();
            }
            return;
        }
        volatile.is_deleted = true;
        let unknown = || QueueInfo { vhost: Arc::default(), name: Arc::default(), settings: Arc::default() };
        volatile.info.get_or_insert_with(|| self.queue.closed.as_deref().cloned().unwrap_or_else(unknown));
        let (stats, is_open) = (self.queue.stats(), self.queue.closed.is_none());
        let messages = stats.ready.saturating_add(stats.unacked).saturating_add(stats.delayed);
        self.close();
        // An exclusive queue ends this way with its connection.
        if is_open && messages > 0 && matches!(self.cx.config.id, StoreId::Shared(_)) {
            self.cx.notify(Notice::Undefined { queue: self.id, table, messages });
        }
    }

    /// Remove the consumers of closed pipes, and give the others a turn.
    ///
    /// These consumers were lost with their broker and did not choose to leave. So a durable auto-delete queue waits for the next one.
    fn refresh_consumers(&mut self, catalog: &dyn Catalog) {
        self.queue.volatile.pipe_epoch = self.cx.pipe_epoch;
        self.queue.volatile.orphans_from = self.queue.open.keys().next().copied();
        self.cx.work += self.queue.consumers.count() as usize / 16;
        let mut pipes: Vec<_> = self.queue.consumers.keys().map(|key| key.0).collect();
        pipes.dedup();
        pipes.retain(|pipe| !self.cx.common.pipes.open.contains_key(pipe));
        for pipe in pipes {
            self.remove_consumers(&Change::DetachAll(pipe), !catalog.is_durable(self.id));
        }
        self.queue.consumers.wake_all();
    }

    /// Apply and log an effect.
    #[inline]
    pub(super) fn change(&mut self, change: &Change) {
        let freed = self.queue.apply(change).expect(FITS);
        self.cx.log.add_garbage(if is_share(self.id) { 0 } else { freed });
        self.cx.log.add_effect(&Effect::Queue(self.id, Cow::Borrowed(change)));
        self.cx.work += 1;
    }

    pub(super) fn settings(&self) -> &QueueSettings {
        self.queue.volatile.settings()
    }

    /// The queue has used its share of this poll and has more to do.
    pub(super) fn continue_later(&mut self) {
        self.cx.schedule(self.id, self.queue);
        self.cx.poll_again();
    }

    /// Run the queue at `time`, or earlier.
    pub(super) fn set_alarm(&mut self, time: u64) {
        if time < self.queue.volatile.alarm.unwrap_or(NEVER) {
            if let Some(later) = self.queue.volatile.alarm.replace(time) {
                self.cx.alarms.remove(&(later, self.id));
            }
            self.cx.alarms.insert((time, self.id));
        }
    }

    /// Whether `time` has come. If not, the queue runs again then.
    pub(super) fn is_due(&mut self, time: u64) -> bool {
        if time > self.cx.now.time {
            self.set_alarm(time);
        }
        time <= self.cx.now.time
    }

    /// Restart the queue's expiry.
    pub(super) fn touch(&mut self) {
        self.queue.volatile.last_used = self.cx.now.time;
    }

    pub(super) fn detach(&mut self, key: ConsumerKey) {
        if self.queue.consumers.contains(key) {
            let window_bytes = self.cx.config.window_bytes;
            self.cx.session(key.0).windows.remove(key.1, window_bytes);
            self.remove_consumers(&Change::Detach(key), true);
        }
    }

    fn remove_consumers(&mut self, change: &Change, may_auto_delete: bool) {
        self.change(change);
        self.touch();
        if may_auto_delete && self.settings().auto_delete && self.queue.consumers.is_abandoned() {
            self.close();
        }
    }

    pub(super) fn close(&mut self) {
        if self.queue.closed.is_some() {
            return;
        }
        for (pipe, consumer) in self.queue.consumers.keys() {
            if let Some(pipe) = self.cx.common.pipes.open.get_mut(&pipe) {
                pipe.session.windows.remove(consumer, self.cx.config.window_bytes);
                pipe.session.send(FromStore::Cancelled { consumer });
            }
        }
        self.change(&Change::Close(Box::new(self.queue.volatile.info().clone())));
    }

    /// Close the queue if it has expired, and ask for its removal if it is closed.
    pub(super) fn retire(&mut self) {
        self.retire_local_session();
        if let Some(expires_ms) = self.settings().expires_ms
            && self.queue.consumers.count() == 0
            && self.is_due(expires_ms.saturating_add(self.queue.volatile.last_used + 1))
        {
            self.close();
        }
        if self.queue.closed.is_some()
            && !self.queue.volatile.is_deleted
            && self.is_due(self.queue.volatile.remove_at)
        {
            self.cx.hold(Held::Remove(self.id));

            self.queue.volatile.remove_at = self.cx.now.time + REMOVE_AGAIN_MS;
            self.set_alarm(self.queue.volatile.remove_at);
        }
    }
}
