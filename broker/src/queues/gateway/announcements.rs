//! Brings the MQTT subscriptions of a gateway into the routing table. All its clients share one change at a time, and take turns in it.

use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use ::topology::mqtt::{CHANGE_WEIGHT, Edit, RECORD_WEIGHT, Subscription, SubscriptionKey};
use ::topology::{Change, Error, ErrorKind, Name, RoutingTable};
use queue_engine::pipe::ClientId;
use queue_types::GatewayId;
use runtime::sync::{Notify, oneshot};
use runtime::{Clock, Effects};

use super::driver::Gateway;
use super::state::State;
use crate::queues::{pipes, topology};
use crate::shard::services::ShardServices;

/// The parts of a change for one turn of a client, and for removals. Each ends with the item that reaches it.
const TURN_WEIGHT: usize = CHANGE_WEIGHT / 32;
const REMOVAL_WEIGHT: usize = CHANGE_WEIGHT / 4;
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
    by_client: BTreeMap<ClientId, VecDeque<Item>>,
    turns: VecDeque<ClientId>,
    /// The items that no client waits for. A mass disconnect must delay no SUBSCRIBE.
    removals: VecDeque<Item>,
    bytes: usize,
    filled: Rc<Notify>,
}

/// One change, and what its answer completes.
#[derive(Default)]
pub(super) struct Announcement {
    pub(super) change: Option<Change>,
    pub(super) barriers: Vec<oneshot::Sender<Announced>>,
    /// The subscriptions of connected clients that it edits.
    filters: Vec<(ClientId, Name)>,
}

/// The items of one change, each with its client if that is connected.
#[derive(Default)]
struct Selection {
    items: Vec<(Option<ClientId>, Item)>,
    weight: usize,
}

impl Selection {
    fn take(&mut self, client: Option<ClientId>, from: &mut VecDeque<Item>, weight: usize) {
        let limit = CHANGE_WEIGHT.min(self.weight + weight);
        while self.weight < limit
            && let Some(item) = from.pop_front()
        {
            self.weight += item.weight();
            self.items.push((client, item));
        }
    }
}

impl Item {
    fn weight(&self) -> usize {
        match self {
            Self::Edit(_, edit) => edit.weight(),
            Self::Interest(filter) => RECORD_WEIGHT + filter.len(),
            Self::Barrier(_) => 0,
        }
    }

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
    pub(super) fn push(&mut self, client: ClientId, item: Item) {
        let items = self.by_client.entry(client).or_default();
        if items.is_empty() {
            self.turns.push_back(client);
        }
        self.bytes += item.bytes();
        items.push_back(item);
        self.filled.notify_one();
    }

    /// Keep the unsent items of a client ahead of the removals that follow its end.
    pub(super) fn end_client(&mut self, client: ClientId) {
        self.removals.extend(self.by_client.remove(&client).unwrap_or_default());
    }

    pub(super) fn remove_later(&mut self, item: Item) {
        self.bytes += item.bytes();
        self.removals.push_back(item);
        self.filled.notify_one();
    }

    /// Completes when every broker has the client's earlier changes.
    pub(super) fn barrier(&mut self, client: ClientId) -> oneshot::Receiver<Announced> {
        let (sender, receiver) = oneshot::channel();
        self.push(client, Item::Barrier(sender));
        receiver
    }

    pub(super) fn check_space(&self) -> Result<(), Error> {
        if self.bytes < BACKLOG_BYTES_MAX {
            return Ok(());
        }
        Err(Error::new(ErrorKind::ResourceError, "too many subscriptions wait for the leader of __topology"))
    }

    fn select(&mut self) -> Selection {
        let mut selection = Selection::default();
        selection.take(None, &mut self.removals, REMOVAL_WEIGHT);
        while selection.weight < CHANGE_WEIGHT
            && let Some(client) = self.turns.pop_front()
        {
            let mut items = self.by_client.remove(&client).unwrap_or_default();
            selection.take(Some(client), &mut items, TURN_WEIGHT);
            if !items.is_empty() {
                self.by_client.insert(client, items);
                self.turns.push_back(client);
            }
        }
        selection.take(None, &mut self.removals, CHANGE_WEIGHT);
        self.bytes -= selection.items.iter().map(|it| it.1.bytes()).sum::<usize>();
        if self.bytes == 0 {
            self.turns = VecDeque::new();
            self.removals.shrink_to_fit();
        } else {
            self.filled.notify_one();
        }
        selection
    }

    fn take_barriers(&mut self) -> Vec<oneshot::Sender<Announced>> {
        let mut barriers = Vec::new();
        self.turns.clear();
        for (client, items) in std::mem::take(&mut self.by_client) {
            for item in items {
                self.bytes -= item.bytes();
                match item {
                    Item::Barrier(barrier) => barriers.push(barrier),
                    other => self.push(client, other),
                }
            }
        }
        barriers
    }
}

impl State {
    pub(super) fn next_announcement(&mut self, gateway: GatewayId) -> Announcement {
        let (mut edits, mut next) = (Vec::new(), Announcement::default());
        for (client, item) in self.announcements.select().items {
            match item {
                Item::Edit(epoch, edit) => {
                    next.filters.extend(client.zip(edit.key().map(|key| key.filter.clone())));
                    edits.push((epoch, edit));
                }
                Item::Interest(filter) => {
                    let key = SubscriptionKey::of_gateway(gateway, filter);
                    edits.push(match self.fan_out.interest(&key.filter) {
                        Some(options) => (0, Edit::Put(Subscription { key, options, publisher: 0 })),
                        None => (0, Edit::Remove(key)),
                    });
                }
                Item::Barrier(barrier) => next.barriers.push(barrier),
            }
        }
        Announcement { change: (!edits.is_empty()).then_some(Change::Subscriptions { edits }), ..next }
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
            let Announcement { change, mut barriers, filters } =
                self.state.borrow_mut().next_announcement(gateway);
            while let Some(change) = &change {
                let error = match Box::pin(topology::change_at_leader(&shard, change)).await {
                    Ok(versions) => {
                        let (table, mut state) = (topology::view(&shard).newest(), self.state.borrow_mut());
                        for (client, filter) in &filters {
                            state.filter_announced(*client, filter, &table, &versions);
                        }
                        break;
                    }
                    Err(error) => error,
                };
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
