//! The consumers of a gateway, and the settlement of their deliveries.

use std::collections::VecDeque;

use queue_engine::pipe::ClientId;
use queue_types::{Command, ConsumerId, EntryId, QueueRef, Settlement, StoreId, TableVersion};

use super::claims::Claimed;
use super::state::{Awaited, State, Token};
use super::{ConsumeOptions, Consumer, Event};

pub(super) struct Subscription {
    client: ClientId,
    queue: QueueRef,
    /// Its events so far, until its client has learned that it exists.
    early: Option<Vec<Event>>,
    /// One change of its prefetch is sent at a time, and only the latest waits for the answer.
    is_changing_prefetch: bool,
    next_prefetch: Option<u32>,
}

impl State {
    pub(super) fn attach(
        &mut self,
        client: ClientId,
        (queue, table): (QueueRef, TableVersion),
        ConsumeOptions { prefetch, priority, exclusive }: ConsumeOptions,
    ) -> (Consumer, Awaited) {
        let (id, (token, awaited)) = (ConsumerId(self.next_id()), Token::caller());
        if let Some(inbox) = self.clients.get_mut(&client).filter(|it| !it.is_lost && !it.is_closed) {
            inbox.consumers.insert(id);
            let early = Some(Vec::new());
            let subscription =
                Subscription { client, queue, early, is_changing_prefetch: false, next_prefetch: None };
            self.subscriptions.insert(id, subscription);
            let attach = Command::Attach { queue: queue.id, consumer: id, prefetch, priority, exclusive };
            self.request(client, (queue, table), attach, token);
        }
        (Consumer { id, queue }, awaited)
    }

    /// Let a consumer's events into the inbox from now on.
    pub(super) fn start(&mut self, client: ClientId, id: ConsumerId) {
        let early = self.subscriptions.get_mut(&id).and_then(|subscription| subscription.early.take());
        early.into_iter().flatten().for_each(|event| self.pass_on(client, id, event));
    }

    /// Ask the store to remove a consumer, unless it has ended already. `end_subscription` must follow the answer.
    pub(super) fn detach(&mut self, id: ConsumerId) -> Option<Awaited> {
        let subscription = self.subscriptions.get_mut(&id)?;
        subscription.next_prefetch = None;
        let Subscription { client, queue, .. } = *subscription;
        let (token, awaited) = Token::caller();
        let detach = Command::Detach { queue: queue.id, consumer: id };
        self.push(client, (queue.store, TableVersion(0)), detach, Some(token));
        self.with_inbox(client, |inbox| _ = inbox.consumers.remove(&id));
        Some(awaited)
    }

    pub(super) fn set_prefetch(&mut self, id: ConsumerId, prefetch: u32) {
        let Some(subscription) = self.subscriptions.get_mut(&id) else { return };
        if std::mem::replace(&mut subscription.is_changing_prefetch, true) {
            subscription.next_prefetch = Some(prefetch);
            return;
        }
        let Subscription { client, queue, .. } = *subscription;
        let command = Command::SetPrefetch { queue: queue.id, consumer: id, prefetch };
        self.push(client, (queue.store, TableVersion(0)), command, Some(Token::Prefetch(id)));
    }

    pub(super) fn prefetch_answered(&mut self, id: ConsumerId) {
        let Some(subscription) = self.subscriptions.get_mut(&id) else { return };
        subscription.is_changing_prefetch = false;
        if let Some(prefetch) = subscription.next_prefetch.take() {
            self.set_prefetch(id, prefetch);
        }
    }

    pub(super) fn end_subscription(&mut self, id: ConsumerId) {
        if let Some(Subscription { client, early, .. }) = self.subscriptions.remove(&id) {
            self.with_inbox(client, |inbox| _ = inbox.consumers.remove(&id));
            early.into_iter().flatten().for_each(|event| self.discard(client, event));
        }
    }

    pub(super) fn end_subscriptions_of(&mut self, store: StoreId) {
        let of_store = self.subscriptions.iter().filter(|(_, it)| it.queue.store == store);
        let ended: Vec<_> = of_store.map(|(id, it)| (*id, it.client)).collect();
        for (id, client) in ended {
            self.with_inbox(client, |inbox| inbox.lose());
            self.end_subscription(id);
        }
    }

    /// The client's consumers that are not being cancelled.
    pub(super) fn consumers_of(&self, client: ClientId) -> Vec<Consumer> {
        let ids = self.clients.get(&client).into_iter().flat_map(|inbox| &inbox.consumers);
        ids.filter_map(|id| Some(Consumer { id: *id, queue: self.subscriptions.get(id)?.queue })).collect()
    }

    /// Return the deliveries in a client's inbox, and all later ones. Its consumers must have been detached.
    pub(super) fn refuse_deliveries(&mut self, client: ClientId) {
        let mut events = VecDeque::new();
        self.with_inbox(client, |inbox| {
            inbox.is_closed = true;
            inbox.take(&mut events);
        });
        for event in events {
            match event {
                Event::Deliver { .. } => self.discard(client, event),
                other => self.with_inbox(client, |inbox| inbox.push(other)),
            }
        }
    }

    pub(super) fn settle(&mut self, client: ClientId, queue: QueueRef, entry: EntryId, how: Settlement) {
        self.push_settlement(
            client,
            queue.store,
            Command::Settle { queue: queue.id, first: entry, last: entry, how },
        );
    }

    /// A settlement for a pipe that has closed is dropped: through the next pipe, another client may hold the same entry.
    pub(super) fn push_settlement(&mut self, client: ClientId, store: StoreId, command: Command) {
        self.with_pipe(store, |pipe| {
            if pipe.is_held_by(client) {
                pipe.push(client, TableVersion(0), command, None);
            }
        });
    }

    /// Completes when `store` has the client's settlements.
    pub(super) fn settled(&mut self, client: ClientId, store: StoreId) -> Awaited {
        let (token, awaited) = Token::caller();
        self.with_pipe(store, |pipe| pipe.numbered_barrier(client, token));
        awaited
    }

    pub(super) fn cancelled(&mut self, client: ClientId, id: ConsumerId) {
        if let Some(&Subscription { queue, .. }) = self.subscriptions.get(&id) {
            self.pass_on(client, id, Event::Cancelled { consumer: Consumer { id, queue } });
        } else if let Some(consumer) = self.claimed(client).map(Claimed::consumer) {
            self.pass_on(client, id, Event::Cancelled { consumer });
        }
    }

    /// Give a consumer's event to its client.
    pub(super) fn pass_on(&mut self, client: ClientId, id: ConsumerId, event: Event) {
        match (self.subscriptions.get_mut(&id), self.clients.get_mut(&client)) {
            (Some(Subscription { early: Some(early), .. }), _) => early.push(event),
            (Some(_), Some(inbox)) if !inbox.is_closed => {
                let is_last = matches!(event, Event::Cancelled { .. });
                inbox.push(event);
                if is_last {
                    self.end_subscription(id);
                }
            }
            (None, Some(inbox)) if inbox.claimed.as_ref().is_some_and(|it| it.consumer().id == id) => {
                inbox.push(event)
            }
            _ => self.discard(client, event),
        }
    }

    fn discard(&mut self, client: ClientId, event: Event) {
        if let Event::Deliver { consumer, delivery } = event {
            self.settle(client, consumer.queue, delivery.entry, Settlement::Unseen);
        }
    }
}
