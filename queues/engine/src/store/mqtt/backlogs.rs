//! Keeps the backlogs of many sessions within the memory for queue state, so that they block no publisher for long.

use queue_types::mqtt::is_session;
use queue_types::{BlockReason, Catalog, Message, QueueId};

use crate::log::format;
use crate::state::entry::{Entry, FifoId};
use crate::state::fifo::Page;
use crate::state::queue::{Change, Queue};
use crate::state::transfers::Destination;
use crate::store::Store;
use crate::store::context::{Context, Pressure};
use crate::store::visit::Visit;

/// Memory is short once the pages of all sessions take this fraction of it. Their lists may have twice the capacity.
const PAGES_SHARE: usize = 4;
/// While memory is short, a session that has been offline for this long has this backlog limit, which is Mosquitto's default.
const ABSENT_AFTER_S: u32 = 600;
const ABSENT_BACKLOG: u64 = 1000;

/// A broadcast is a message for more than this many queues of one store, including sessions.
const BROADCAST_QUEUES: usize = 32;
/// A broadcast waits while the transfers to its destination name this many queues.
const TRANSFER_QUEUES_MAX: usize = 64 << 10;

fn is_broadcast(queues: &[QueueId]) -> bool {
    queues.len() > BROADCAST_QUEUES && queues.iter().copied().any(is_session)
}

impl Context {
    /// Whether a routed message for these queues of this store has to wait until tails have been paged.
    pub(in crate::store) fn lacks_memory_for_broadcast(&self, queues: &[QueueId]) -> bool {
        self.blocked == Some(BlockReason::Memory) && is_broadcast(queues)
    }

    /// Whether a message for these queues has to stay in its outbox.
    pub(in crate::store) fn delays_broadcast(&self, to: &Destination, queues: &[QueueId]) -> bool {
        if *to == Destination::Store(self.config.id) {
            return self.lacks_memory_for_broadcast(queues);
        }
        is_broadcast(queues)
            && self.common.transfers.to.get(to).is_some_and(|outbound| {
                outbound.transfers.iter().map(|it| it.queues.len()).sum::<usize>() >= TRANSFER_QUEUES_MAX
            })
    }

    fn backlog_limit(&self, session: QueueId) -> u64 {
        let is_reduced = self.pressure > Pressure::Low
            && self.session_pages * size_of::<Page>() >= self.config.memory_bytes / PAGES_SHARE
            && (self.common.mqtt.sessions.get(&session))
                .is_some_and(|it| it.offline_for(ABSENT_AFTER_S) <= self.now.time);
        self.mqtt.backlog_messages.clamp(1, if is_reduced { ABSENT_BACKLOG } else { u64::MAX })
    }
}

impl Store {
    /// Whether a message that a session may not read would take the place of others in its backlog. A subscription can cover more than
    /// its user may read. The gateway checks each delivery, which is enough for a client that keeps up.
    pub(in crate::store) fn withholds_from_session(
        &self,
        id: QueueId,
        message: &Message,
        catalog: &dyn Catalog,
    ) -> bool {
        let Some(session) = is_session(id).then(|| self.cx.common.mqtt.sessions.get(&id)).flatten() else {
            return false;
        };
        let is_half_full = |queue: &Queue| {
            queue.ready.count > self.cx.mqtt.backlog_messages / 2
                || queue.ready.payload > self.cx.mqtt.backlog_bytes / 2
        };
        (session.owner().is_none() || self.queues.get(&id).is_some_and(|it| is_half_full(it)))
            && catalog.is_denied_to(&session.user, &session.client_id, message)
    }
}

impl Visit<'_> {
    /// Whether this is a session or shared subscription at its backlog limit. If so, the new message is counted as dropped.
    #[inline]
    pub(in crate::store) fn drops_for_backlog(&mut self) -> bool {
        let (ready, cx) = (self.queue.ready, &mut *self.cx);
        let drops = (is_session(self.id) || self.queue.volatile.settings().has_mqtt_backlog)
            && (ready.count >= cx.backlog_limit(self.id) || ready.payload >= cx.mqtt.backlog_bytes.max(1));
        if drops {
            cx.mqtt.counters.dropped += 1;
            self.queue.volatile.counters.dropped += 1;
        }
        drops
    }

    /// Page a tail before it is full. A session adds it to its last page, once that is read, or short pages would fill the memory.
    pub(in crate::store) fn page_out_early(&mut self, id: FifoId) {
        let (fifo, cx) = (self.queue.fifo_mut(id), &mut *self.cx);
        let last = fifo.extensible_page(cx.config.page_entries);
        let Some(last) = last.filter(|&it| is_session(self.id) && !cx.log.cache.is_unreadable(it)) else {
            return self.page_out(id);
        };
        let Some(mut entries) = cx.log.page::<Entry>(last, Some(self.id)) else { return };
        cx.work += entries.len() / 8;
        entries.extend(&fifo.tail);
        let page = format::encode(&entries);
        cx.log.add_garbage(page.len() as u64);
        let offset = cx.log.add_record(page);
        self.change(&Change::ExtendPage(id, offset));
    }

    /// Count a session's pages, and limit its decoded entries while memory is short.
    pub(in crate::store) fn account_session_pages(&mut self, entries_max: usize) {
        if self.cx.pressure > Pressure::Low {
            // An offline session needs them only to expire its head.
            let count = if self.queue.consumers.count() > 0 { entries_max } else { entries_max.div_ceil(8) };
            self.queue.fifos.iter_mut().for_each(|fifo| fifo.unload_after(count));
        }
        let pages = self.queue.fifos.iter().map(|fifo| fifo.pages.len()).sum();
        self.cx.session_pages += pages;
        self.cx.session_pages -= std::mem::replace(&mut self.queue.volatile.session_pages, pages);
    }
}
