//! Brings the MQTT subscriptions of a gateway into the routing table. All its clients share one change at a time.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ::topology::mqtt::{Edit, Subscription, SubscriptionKey};
use ::topology::{Change, Error, ErrorKind, Name, RoutingTable};
use queue_types::GatewayId;
use runtime::sync::{Notify, oneshot};
use runtime::{Clock, Effects};

use super::driver::Gateway;
use super::state::State;
use crate::queues::{pipes, topology};
use crate::shard::services::ShardServices;

/// A change ends with the item that reaches this size.
const CHANGE_BYTES: usize = 64 << 10;
/// New subscriptions are refused while this much waits.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The gateway's identity, and a table that has its changes.
type Announced = Result<(GatewayId, Rc<RoutingTable>), Error>;

pub(super) enum Item {
    Edit(u64, Edit),
    /// The connected clients with this filter have changed.
    Interest(Name),
    Barrier(oneshot::Sender<Announced>),
}

/// The changes that wait for their turn.
#[derive(Default)]
pub(super) struct Announcements {
    items: VecDeque<Item>,
    /// The removals for clients that have ended. They go last, so that a mass disconnect delays no SUBSCRIBE.
    removals: VecDeque<Item>,
    bytes: usize,
    filled: Rc<Notify>,
}

impl Item {
    fn bytes(&self) -> usize {
        let filter = match self {
            Self::Edit(_, edit) => edit.key().map(|key| &key.filter),
            Self::Interest(filter) => Some(filter),
            Self::Barrier(_) => None,
        };
        size_of::<Self>() + filter.map_or(0, |filter| filter.len())
    }
}

impl Announcements {
    pub(super) fn edit(&mut self, epoch: u64, edit: Edit) {
        self.push(Item::Edit(epoch, edit));
    }

    pub(super) fn interest(&mut self, filter: Name) {
        self.push(Item::Interest(filter));
    }

    pub(super) fn remove_later(&mut self, item: Item) {
        self.bytes += item.bytes();
        self.removals.push_back(item);
        self.filled.notify_one();
    }

    /// Completes when every broker has the earlier changes of connected clients.
    pub(super) fn barrier(&mut self) -> oneshot::Receiver<Announced> {
        let (sender, receiver) = oneshot::channel();
        self.push(Item::Barrier(sender));
        receiver
    }

    pub(super) fn check_space(&self) -> Result<(), Error> {
        if self.bytes < BACKLOG_BYTES_MAX {
            return Ok(());
        }
        Err(Error::new(ErrorKind::ResourceError, "too many subscriptions wait for the leader of __topology"))
    }

    fn push(&mut self, item: Item) {
        self.bytes += item.bytes();
        self.items.push_back(item);
        self.filled.notify_one();
    }

    fn take_barriers(&mut self) -> Vec<oneshot::Sender<Announced>> {
        let mut barriers = Vec::new();
        for item in std::mem::take(&mut self.items) {
            self.bytes -= item.bytes();
            match item {
                Item::Barrier(barrier) => barriers.push(barrier),
                other => self.push(other),
            }
        }
        barriers
    }
}

impl State {
    /// The next change, and the barriers that it completes.
    pub(super) fn next_announcement(
        &mut self,
        gateway: GatewayId,
    ) -> (Option<Change>, Vec<oneshot::Sender<Announced>>) {
        let (mut edits, mut barriers, mut bytes) = (Vec::new(), Vec::new(), 0);
        let waiting = &mut self.announcements;
        while bytes < CHANGE_BYTES
            && let Some(item) = waiting.items.pop_front().or_else(|| waiting.removals.pop_front())
        {
            bytes += item.bytes();
            match item {
                Item::Edit(epoch, edit) => edits.push((epoch, edit)),
                Item::Interest(filter) => {
                    let key = SubscriptionKey::of_gateway(gateway, filter);
                    edits.push(match self.fan_out.interest(&key.filter) {
                        Some(options) => (0, Edit::Put(Subscription { key, options, publisher: 0 })),
                        None => (0, Edit::Remove(key)),
                    });
                }
                Item::Barrier(barrier) => barriers.push(barrier),
            }
        }
        waiting.bytes -= bytes;
        if waiting.bytes == 0 {
            waiting.items.shrink_to_fit();
            waiting.removals.shrink_to_fit();
        } else {
            waiting.filled.notify_one();
        }
        ((!edits.is_empty()).then_some(Change::Subscriptions { edits }), barriers)
    }
}

impl Gateway {
    /// A change is repeated until it is decided, even after its clients have got an error. Otherwise a removal could be lost.
    pub(super) async fn announce<E: Effects>(self: Rc<Self>, shard: Weak<ShardServices<E>>) {
        let filled = Rc::clone(&self.state.borrow().announcements.filled);
        loop {
            filled.notified().await;
            let Some(shard) = shard.upgrade() else { return };
            let gateway = pipes::gateway_id(&shard);
            let (change, mut barriers) = self.state.borrow_mut().next_announcement(gateway);
            while let Some(change) = &change
                && let Err(error) = Box::pin(topology::change_at_leader(&shard, change)).await
            {
                barriers.extend(self.state.borrow_mut().announcements.take_barriers());
                barriers.drain(..).for_each(|barrier| drop(barrier.send(Err(error.clone()))));
                if shard.stopping() {
                    break;
                }
                shard.effects.clock().sleep(RETRY_PAUSE).await;
            }
            let table = topology::view(&shard).newest();
            barriers.into_iter().for_each(|barrier| drop(barrier.send(Ok((gateway, Rc::clone(&table))))));
        }
    }
}
