//! The MQTT subscriptions of a gateway's clients. Each takes effect here at once, and is answered when every broker routes to it.

use std::ops::RangeInclusive;
use std::rc::Rc;

use ::topology::mqtt::{Edit, FanOut, Options, Subscriber, Subscription, SubscriptionKey, shared_filter};
use ::topology::{Error, ErrorKind, Name, RoutingTable};
use futures_util::future::LocalBoxFuture;
use queue_engine::pipe::ClientId;
use queue_types::{GatewayId, QueueRef, StoreId, TableVersion};
use runtime::Effects;

use super::Client;
use super::announcements::Item;
use super::claims::Claimed;
use super::driver::Gateway;
use super::inbox::Inbox;
use super::state::State;

/// The limits on the subscriptions of one session, and on the total length of their filters.
const FILTERS_MAX: usize = 10_000;
const FILTER_BYTES_MAX: usize = 1 << 20;

/// After `ResourceError` the subscriptions are unchanged. After any other error the client is lost.
type Changed<T> = LocalBoxFuture<'static, Result<Vec<T>, Error>>;

/// One subscription of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subscribed {
    pub(crate) filter: Name,
    pub(crate) options: Options,
    /// Whether the session had this filter before the request.
    pub(crate) existed: bool,
    /// The queue of a shared subscription.
    pub(crate) share: Option<QueueRef>,
}

/// The subscriptions of one client, by filter.
#[derive(Default)]
pub(super) struct Filters {
    sorted: Vec<(Name, Options)>,
    bytes: usize,
}

/// A client makes one of these requests at a time, after it has connected. The filters must be valid.
impl<E: Effects> Client<E> {
    /// Fence earlier connections of a resumed session, and take over its subscriptions.
    pub(crate) fn resume_subscriptions(&self) -> Changed<Subscribed> {
        Box::pin(Rc::clone(&self.session().gateway).resume(self.id()))
    }

    /// The filter and the `QoS` of the first `count` subscriptions, and the number of all. `None` without a session.
    pub(crate) fn subscriptions(&self, count: usize) -> Option<(Vec<(String, u8)>, usize)> {
        let (client, gateway) = (self.id(), Rc::clone(&self.session().gateway));
        let state = gateway.state.borrow();
        let all = &state.claimed(client)?.filters.sorted;
        Some((
            all.iter().take(count).map(|(filter, options)| (filter.to_string(), options.qos)).collect(),
            all.len(),
        ))
    }

    /// Add or replace subscriptions: all of them, or none.
    pub(crate) fn subscribe(&self, filters: Vec<(Name, Options)>) -> Changed<Subscribed> {
        Box::pin(Rc::clone(&self.session().gateway).subscribe(self.id(), filters))
    }

    /// Remove subscriptions, and return those that existed. A shared queue is deleted with its last subscription.
    pub(crate) fn unsubscribe(&self, filters: Vec<Name>) -> Changed<Option<Subscribed>> {
        let table = crate::queues::topology::view(&self.session().shard).newest();
        let (gateway, client) = (Rc::clone(&self.session().gateway), self.id());
        let remove = |filter: Name| {
            let options = gateway.state.borrow_mut().set_filter(client, &filter, None)?;
            Some(Subscribed::new(&table, filter, options, true))
        };
        let removed = filters.into_iter().map(remove).collect();
        Box::pin(async move { gateway.announced(client).await.map(|_| removed) })
    }
}

fn table_is_full() -> Error {
    let text =
        "topology memory limit reached: remove subscriptions, or raise millrace.memory.per.shard.bytes";
    Error::new(ErrorKind::ResourceError, text)
}

fn disconnected() -> Error {
    Error::new(ErrorKind::Unavailable, "the connection has lost its session")
}

impl Gateway {
    async fn resume(self: Rc<Self>, client: ClientId) -> Result<Vec<Subscribed>, Error> {
        let claim = self.state.borrow().claimed(client).map(|it| (it.queue, it.epoch));
        let (queue, epoch) = claim.ok_or_else(disconnected)?;
        self.state.borrow().announcements.check_space()?;
        self.state.borrow_mut().announcements.push(client, Item::Edit(epoch, Edit::Fence(queue.id)));
        let table = self.announced(client).await?.1;
        let stored: Vec<_> = (table.subscriptions_of(queue))
            .map(|it| Subscribed::new(&table, it.key.filter.clone(), it.options, true))
            .collect();
        drop(table);
        if stored.is_empty() {
            return Ok(stored);
        }
        for Subscribed { filter, options, .. } in &stored {
            self.state.borrow_mut().listen(client, filter, Some(*options), FanOut::set);
        }
        let (gateway, table) = self.announced(client).await?;
        let is_routed =
            stored.iter().all(|it| self.state.borrow().is_routed(client, &it.filter, gateway, &table));
        is_routed.then_some(stored).ok_or_else(table_is_full)
    }

    async fn subscribe(
        self: Rc<Self>,
        client: ClientId,
        filters: Vec<(Name, Options)>,
    ) -> Result<Vec<Subscribed>, Error> {
        self.state.borrow().claimed(client).ok_or_else(disconnected)?.filters.check_space(&filters)?;
        self.state.borrow().announcements.check_space()?;
        let set = |filter: &Name, options| self.state.borrow_mut().set_filter(client, filter, options);
        let previous: Vec<_> = filters.iter().map(|(filter, options)| set(filter, Some(*options))).collect();
        let (gateway, table) = self.announced(client).await?;
        let is_routed =
            filters.iter().all(|it| self.state.borrow().is_routed(client, &it.0, gateway, &table));
        let changes = filters.into_iter().zip(previous);
        if is_routed {
            return Ok(changes
                .map(|(it, previous)| Subscribed::new(&table, it.0, it.1, previous.is_some()))
                .collect());
        }
        drop(table);
        changes.clone().rev().for_each(|((filter, _), previous)| _ = set(&filter, previous));
        let (gateway, table) = self.announced(client).await?;
        // The table may lack the space to restore an entry that the request removed.
        let mut state = self.state.borrow_mut();
        let is_kept =
            |filter: &Name| state.claimed(client).is_some_and(|it| it.filters.get(filter).is_some());
        if changes.map(|it| it.0.0).filter(is_kept).all(|it| state.is_routed(client, &it, gateway, &table)) {
            return Err(table_is_full());
        }
        state.with_inbox(client, Inbox::lose);
        Err(disconnected())
    }

    /// Wait until every broker has the client's changes so far.
    async fn announced(&self, client: ClientId) -> Result<(GatewayId, Rc<RoutingTable>), Error> {
        let barrier = self.state.borrow_mut().announcements.barrier(client);
        let result = barrier.await.unwrap_or_else(|_| Err(disconnected()));
        let mut state = self.state.borrow_mut();
        let result = result.and_then(|(gateway, table)| {
            let is_current = |it: &Claimed| table.session_epoch(it.queue.id) <= Some(it.epoch);
            let has_session = !state.is_lost(client) && state.claimed(client).is_some_and(is_current);
            has_session.then_some((gateway, table)).ok_or_else(disconnected)
        });
        result.inspect_err(|_| state.with_inbox(client, Inbox::lose))
    }
}

impl State {
    /// Add, replace or remove a subscription, and return its previous options.
    pub(super) fn set_filter(
        &mut self,
        client: ClientId,
        filter: &Name,
        options: Option<Options>,
    ) -> Option<Options> {
        let previous = self.listen(client, filter, options, FanOut::begin_change);
        let claimed = self.claimed(client)?;
        let is_recorded = |options: &Options| claimed.is_recorded(filter, *options);
        let (key, publisher) = (claimed.key(filter), claimed.subscriber.publisher());
        let edit = match (previous.filter(is_recorded), options.filter(is_recorded)) {
            (_, Some(options)) => Edit::Put(Subscription { key, options, publisher }),
            (Some(_), None) => Edit::Remove(key),
            (None, None) => return previous,
        };
        self.announcements.push(client, Item::Edit(claimed.epoch, edit));
        previous
    }

    /// As [`Self::set_filter`], but without changing the session's subscription in the table.
    fn listen(
        &mut self,
        client: ClientId,
        filter: &Name,
        options: Option<Options>,
        apply: fn(&mut FanOut, &Rc<Subscriber>, &str, Option<Options>),
    ) -> Option<Options> {
        let claimed = self.clients.get_mut(&client)?.claimed.as_mut()?;
        let previous = claimed.filters.set(filter, options);
        if previous.or(options).is_some() && shared_filter(filter).is_none() {
            apply(&mut self.fan_out, &claimed.subscriber, filter, options);
            self.announcements.push(client, Item::Interest(filter.clone()));
        }
        previous
    }

    /// The leader has decided an edit of a client's subscription, in one of these `versions`.
    pub(super) fn filter_announced(
        &mut self,
        client: ClientId,
        filter: &Name,
        table: &RoutingTable,
        versions: &RangeInclusive<TableVersion>,
    ) {
        let Some(claimed) = self.claimed(client) else { return };
        let in_table = table.subscription(&claimed.key(filter)).map(|it| it.options);
        let subscriber = Rc::clone(&claimed.subscriber);
        self.reduce_interest(filter, |fan_out| {
            fan_out.finish_change(&subscriber, filter, in_table, versions)
        });
    }

    /// Make a change after which the gateway may need fewer messages for a filter.
    fn reduce_interest(&mut self, filter: &Name, change: impl FnOnce(&mut FanOut)) {
        let before = self.fan_out.interest(filter);
        change(&mut self.fan_out);
        if self.fan_out.interest(filter) != before {
            self.announcements.remove_later(Item::Interest(filter.clone()));
        }
    }

    /// Stop the live messages of a client that has disconnected. The subscriptions of a transient session end.
    pub(super) fn leave_filters(&mut self, client: ClientId, claimed: Claimed) {
        self.announcements.end_client(client);
        for (filter, options) in &claimed.filters.sorted {
            if shared_filter(filter).is_none() {
                self.reduce_interest(filter, |fan_out| fan_out.set(&claimed.subscriber, filter, None));
            }
            if !claimed.is_persistent() && claimed.is_recorded(filter, *options) {
                self.announcements.remove_later(Item::Edit(claimed.epoch, Edit::Remove(claimed.key(filter))));
            }
        }
    }

    /// Whether the table had space for a subscription.
    fn is_routed(&self, client: ClientId, filter: &Name, gateway: GatewayId, table: &RoutingTable) -> bool {
        let Some(claimed) = self.claimed(client) else { return false };
        let has = |key| table.subscription(&key).is_some();
        let is_recorded =
            claimed.filters.get(filter).is_some_and(|options| claimed.is_recorded(filter, options));
        (!is_recorded || has(claimed.key(filter)))
            && (shared_filter(filter).is_some() || has(SubscriptionKey::of_gateway(gateway, filter.clone())))
    }
}

impl Claimed {
    const fn is_persistent(&self) -> bool {
        matches!(self.queue.store, StoreId::Shared(_))
    }

    /// Whether a subscription needs an entry of its own in the table.
    fn is_recorded(&self, filter: &str, options: Options) -> bool {
        self.is_persistent() || options.qos > 0 || shared_filter(filter).is_some()
    }

    fn key(&self, filter: &Name) -> SubscriptionKey {
        SubscriptionKey { subscriber: self.queue, filter: filter.clone() }
    }
}

impl Subscribed {
    fn new(table: &RoutingTable, filter: Name, options: Options, existed: bool) -> Self {
        Self { share: table.shared_queue(&filter), filter, options, existed }
    }
}

impl Filters {
    fn position(&self, filter: &Name) -> Result<usize, usize> {
        self.sorted.binary_search_by(|it| it.0.cmp(filter))
    }

    fn get(&self, filter: &Name) -> Option<Options> {
        self.position(filter).ok().map(|index| self.sorted[index].1)
    }

    fn set(&mut self, filter: &Name, options: Option<Options>) -> Option<Options> {
        match (self.position(filter), options) {
            (Ok(index), Some(options)) => Some(std::mem::replace(&mut self.sorted[index].1, options)),
            (Ok(index), None) => {
                self.bytes -= filter.len();
                Some(self.sorted.remove(index).1)
            }
            (Err(index), Some(options)) => {
                self.bytes += filter.len();
                // Most clients have one subscription.
                self.sorted.reserve_exact(self.sorted.is_empty().into());
                self.sorted.insert(index, (filter.clone(), options));
                None
            }
            (Err(_), None) => None,
        }
    }

    fn check_space(&self, wanted: &[(Name, Options)]) -> Result<(), Error> {
        let new = wanted.iter().filter(|it| self.get(&it.0).is_none());
        let (count, bytes) =
            new.fold((self.sorted.len(), self.bytes), |sum, it| (sum.0 + 1, sum.1 + it.0.len()));
        if count.max(wanted.len()) <= FILTERS_MAX && bytes <= FILTER_BYTES_MAX {
            return Ok(());
        }
        let text = format!(
            "a session may have {FILTERS_MAX} subscriptions, with {FILTER_BYTES_MAX} bytes of filters"
        );
        Err(Error::new(ErrorKind::ResourceError, text))
    }
}
