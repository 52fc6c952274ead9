//! What the records in a store's log are kept for. It lists the same references as a [mark](super::mark), by owner.

use std::sync::Arc;

use queue_types::mqtt::{DELAYED, is_mqtt};
use queue_types::{Catalog, FeedKey, QueueId, QueueInfo, ShareKey};

use super::Store;
use super::mark::ENTRY_BYTES;
use crate::state::entry::{FifoId, Totals};
use crate::state::queue::Queue;
use crate::state::source::Source;
use crate::state::transfers::Destination;

/// What a store keeps for one owner. A message with several owners is stored once, and counts for each.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holding {
    /// What the messages belong to.
    pub owner: HoldingOwner,
    /// Their number.
    pub messages: u64,
    /// About how much of the log they take.
    pub bytes: u64,
}

/// The owner of a [`Holding`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldingOwner {
    /// A queue, a delayed exchange or a shared subscription.
    Queue(QueueInfo),
    /// The dead letters of a queue that wait for an exchange or a binding.
    DeadLetters(QueueInfo),
    /// The queue of the MQTT session with this client id.
    Session(Arc<str>),
    /// The delayed MQTT messages that are not due.
    DelayedMqtt,
    /// All retained messages.
    Retained,
    /// The wills of all sessions.
    Wills,
    /// The copies of a partition's records.
    Feed(FeedKey),
    /// The state of a share-partition. Its records are in their topic.
    Share(ShareKey),
    /// Routed messages that this topic has not confirmed.
    ToTopic(Arc<str>),
    /// Other messages that are on their way to their targets.
    InTransit,
}

fn add(holdings: &mut Vec<Holding>, owner: HoldingOwner, messages: u64, bytes: u64) {
    if messages > 0 {
        holdings.push(Holding { owner, messages, bytes });
    }
}

fn heading_for(to: &Destination) -> HoldingOwner {
    match to {
        Destination::Topic(topic) => HoldingOwner::ToTopic(Arc::clone(topic)),
        Destination::Store(_) => HoldingOwner::InTransit,
    }
}

impl Store {
    /// Append the holdings of up to `count` queues from this id on, and return the id at which to continue.
    /// The last call also appends those that belong to no queue. An owner may appear more than once.
    pub fn holdings(
        &self,
        from: QueueId,
        count: usize,
        catalog: &dyn Catalog,
        holdings: &mut Vec<Holding>,
    ) -> Option<QueueId> {
        let mut queues = self.queues.range(from..);
        for (&id, queue) in queues.by_ref().take(count) {
            self.add_queue(id, queue, catalog, holdings);
        }
        if let Some((&next, _)) = queues.next() {
            return Some(next);
        }
        let mqtt = &self.cx.common.mqtt;
        add(holdings, HoldingOwner::Retained, mqtt.retained.len() as u64, mqtt.indexes.retained_bytes);
        add(holdings, HoldingOwner::Wills, mqtt.indexes.wills, mqtt.indexes.will_bytes);
        for (to, outbound) in &self.cx.common.transfers.to {
            let bytes = outbound.transfers.iter().map(|transfer| transfer.body.stored()).sum();
            add(holdings, heading_for(to), outbound.transfers.len() as u64, bytes);
        }
        None
    }

    /// The number of delayed MQTT messages that are not due, and about how much of the log they take.
    #[must_use]
    pub fn delayed_mqtt(&self) -> (u64, u64) {
        self.queues.get(&DELAYED).map_or((0, 0), |queue| (queue.delayed.count, queue.delayed.stored))
    }

    fn add_queue(&self, id: QueueId, queue: &Queue, catalog: &dyn Catalog, holdings: &mut Vec<Holding>) {
        let mut open = Totals::default();
        queue.open.values().for_each(|it| open.add(&it.entry));
        let parts = queue.fifos.iter().map(|fifo| fifo.totals).chain([queue.delayed, open]);
        let (mut count, mut bytes) = parts.fold((0, 0), |sum, it| (sum.0 + it.count, sum.1 + it.stored));
        if count == 0 {
            return;
        }
        let mut set_apart = |owner, part: Totals| {
            add(holdings, owner, part.count, part.stored);
            (count, bytes) = (count - part.count, bytes - part.stored);
        };
        let owner = match queue.source.as_deref() {
            Some(Source::Feed(feed)) => HoldingOwner::Feed(feed.key),
            Some(Source::Backlog(backlog)) => heading_for(&backlog.key.to),
            Some(Source::Share(share)) => {
                (count, bytes) = (share.unfinished.count(), count * ENTRY_BYTES as u64);
                HoldingOwner::Share(share.key.clone())
            }
            None if id == DELAYED => {
                set_apart(HoldingOwner::DelayedMqtt, queue.delayed);
                HoldingOwner::InTransit
            }
            None if is_mqtt(id) => (self.cx.common.mqtt.sessions.get(&id))
                .map_or(HoldingOwner::InTransit, |it| HoldingOwner::Session(Arc::clone(&it.client_id))),
            None => match queue.volatile.info.clone().or_else(|| catalog.queue(id)) {
                Some(info) if queue.closed.is_none() => {
                    if let Some(unrouted) = queue.fifo(FifoId::UNROUTED) {
                        set_apart(HoldingOwner::DeadLetters(info.clone()), unrouted.totals);
                    }
                    HoldingOwner::Queue(info)
                }
                // A deleted queue keeps only its outbox.
                _ => HoldingOwner::InTransit,
            },
        };
        add(holdings, owner, count, bytes);
    }
}
