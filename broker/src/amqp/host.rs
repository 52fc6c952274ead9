//! Passes the calls of the state machine to the gateway, and the gateway's events back.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::rc::Rc;
use std::task::{Context, Poll};

use ::amqp::server::{ChannelId, Connection, Host, Origin, Request, Response, Route};
use ::amqp::{Code, Exception};
use ::topology::RoutingTable;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use queue_types::{BlockReason, Delivery, EntryId, Envelope, Message, Settlement, TableView};
use runtime::{Clock, Effects};
use security::UserLimit;

use super::consumers::StreamConsumer;
use super::requests::{Cancel, Outcome, Services, refused};
use crate::metadata::RECOVERY_LEVEL;
use crate::queues::access::Right;
use crate::queues::connection::PublishRun;
use crate::queues::gateway::{Confirm, Consumer, Event};
use crate::queues::limits;
use crate::queues::topology::{self, View};

pub(super) struct BrokerHost<E: Effects> {
    services: Rc<Services<E>>,
    view: Rc<View>,
    /// The table for the frames that are being processed, or the wait for one.
    table: Option<Rc<RoutingTable>>,
    table_wait: Option<LocalBoxFuture<'static, ()>>,
    run: PublishRun,
    requests: FuturesUnordered<LocalBoxFuture<'static, (u16, Outcome)>>,
    /// For the next request to wait for.
    cancels: Vec<Cancel>,
    events: VecDeque<Event>,
    has_new_work: bool,
    /// The bytes of each consumer that are in a send that uses files.
    withheld: BTreeMap<Origin, usize>,
    /// Not yet charged to the user's quotas.
    pub(super) published_bytes: usize,
    pub(super) delivered_bytes: usize,
}

impl<E: Effects> BrokerHost<E> {
    pub(super) fn new(services: &Rc<Services<E>>) -> Self {
        Self {
            services: Rc::clone(services),
            view: topology::view(&services.shard),
            table: None,
            table_wait: None,
            run: PublishRun::default(),
            requests: FuturesUnordered::new(),
            cancels: Vec::new(),
            events: VecDeque::new(),
            has_new_work: false,
            withheld: BTreeMap::new(),
            published_bytes: 0,
            delivered_bytes: 0,
        }
    }

    /// Whether [`Self::poll`] has to be called again, although nothing will wake the task.
    pub(super) const fn has_new_work(&self) -> bool {
        self.has_new_work
    }

    /// A table is only valid within the turn in which it was taken.
    pub(super) fn end_publishing(&mut self) {
        (self.table, self.run) = (None, PublishRun::default());
    }

    /// Give the state machine all responses, events and stream messages that are ready.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        self.has_new_work = false;
        self.table_wait.take_if(|wait| wait.poll_unpin(context).is_ready());
        while !self.requests.is_empty()
            && let Poll::Ready(Some((channel, outcome))) = self.requests.poll_next_unpin(context)
        {
            // Deliveries follow `consume-ok`, and precede `cancel-ok`.
            if !matches!(outcome, Ok(Response::Consuming { .. })) {
                self.poll_events(context, protocol);
            }
            protocol.complete(self, channel, outcome);
        }
        self.poll_events(context, protocol);
        for (id, message) in self.services.poll_streams(context) {
            match message {
                Some(message) => self.deliver(protocol, Origin::Stream(id), unqueued(message)),
                None => protocol.cancelled(self, Origin::Stream(id)),
            }
        }
    }

    fn poll_events(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        while self.services.client.poll_events(context).is_ready() {
            self.services.client.take_events(&mut self.events);
            let count = self.events.len();
            while let Some(event) = self.events.pop_front() {
                self.apply(protocol, event);
            }
            self.events.shrink_to((4 * count).clamp(4, 1024));
        }
    }

    fn apply(&mut self, protocol: &mut Connection, event: Event) {
        match event {
            Event::Confirmed { channel, first, last, is_stored } => {
                let counters = &self.services.counters;
                let counter = if is_stored { &counters.confirmed } else { &counters.nacked };
                counter.update(|count| count + last - first + 1);
                protocol.confirm(ChannelId(channel), first..=last, is_stored);
            }
            Event::Deliver { consumer, delivery } => {
                self.deliver(protocol, Origin::Consumer(consumer.id, consumer.queue), delivery);
            }
            Event::Reply { address, message } => self.deliver_reply(protocol, address, message),
            Event::Cancelled { consumer } => {
                protocol.cancelled(self, Origin::Consumer(consumer.id, consumer.queue))
            }
            Event::Blocked(reason) => protocol.set_blocked(reason.map(|reason| match reason {
                BlockReason::Disk => "low on disk",
                BlockReason::Memory => "low on memory",
                BlockReason::Replicas => "too few replicas are in sync",
            })),
            Event::Writable | Event::Answered { .. } | Event::Store { .. } | Event::Resumed { .. } => {}
            Event::Lost => {
                let reason = self.services.lost();
                protocol.close(self, &reason);
            }
        }
    }

    fn deliver(&mut self, protocol: &mut Connection, origin: Origin, delivery: Delivery) {
        self.services.counters.delivered.update(|count| count + 1);
        protocol.deliver(self, origin, delivery);
    }

    fn deliver_reply(&mut self, protocol: &mut Connection, address: u64, message: Message) {
        let Services { shard, handle, counters, unsent, .. } = &*self.services;
        unsent.set(&handle.status, protocol.unsent_bytes());
        if unsent.takes_reply(shard, protocol.waiting_bytes().1) {
            return self.deliver(protocol, Origin::Replies(address), unqueued(message));
        }
        counters.replies_dropped.update(|count| count + 1);
        if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
            let peer = handle.session.peer_addr;
            tracing::warn!(%peer, left_out, "dropping a direct reply: its client does not read, and no memory or disk space is left for it");
        }
    }

    /// Let the consumers have more messages, after a send that has used files.
    pub(super) fn release_withheld(&mut self) {
        take(&mut self.withheld).into_iter().for_each(|(origin, bytes)| self.open_window(origin, bytes));
    }

    fn open_window(&mut self, origin: Origin, bytes: usize) {
        match origin {
            Origin::Consumer(id, queue) => self.services.client.sent(Consumer { id, queue }, bytes as u64),
            Origin::Stream(id) => self.update_stream(id, |stream| stream.waiting_bytes -= bytes),
            Origin::Get(_) | Origin::Replies(_) => {}
        }
    }

    fn update_stream(&mut self, id: u64, update: impl FnOnce(&mut StreamConsumer)) {
        if let Some(stream) = self.services.streams.borrow_mut().get_mut(&id) {
            let had_credit = stream.has_credit();
            update(stream);
            self.has_new_work |= !had_credit && stream.has_credit();
        }
    }
}

/// The delivery of a message that has no entry in a queue.
const fn unqueued(message: Message) -> Delivery {
    Delivery { entry: EntryId(0), redelivered: false, failures: 0, message }
}

impl<E: Effects> Host for BrokerHost<E> {
    fn may_publish(&mut self) -> bool {
        if self.run.is_out_of_time(self.services.shard.effects.clock()) {
            self.has_new_work = true;
            return false;
        }
        if self.table.is_none() {
            self.table = self.view.routable(&self.services.shard);
        }
        if self.table.is_none() && self.table_wait.is_none() {
            let services = Rc::clone(&self.services);
            self.has_new_work = true;
            self.table_wait = Some(Box::pin(async move {
                if let Err(exception) = services.table().await {
                    services.handle.close_with(exception);
                }
            }));
        }
        self.table.is_some() && self.services.client.may_publish()
    }

    fn route(
        &mut self,
        envelope: &Envelope<'_>,
        headers: Option<TableView<'_>>,
        route: &mut Route,
    ) -> Result<(), Exception> {
        let services = &*self.services;
        let (shard, user, vhost) = (&services.shard, services.user()?, services.vhost());
        let table = self.table.as_ref().ok_or_else(|| Code::InternalError.because("no routing table"))?;
        user.check_publish(shard, vhost, envelope.exchange)?;
        user.check_routing_key(
            (shard, table),
            Right::Write,
            (vhost, envelope.exchange),
            (envelope.routing_key, headers),
        )?;
        user.route((shard, table), &mut route.targets, |rights, targets| {
            table.route_publish_with(rights, vhost, envelope, headers, targets).map_err(refused)
        })?;
        if let Some(headers) = headers {
            queue_types::delay_targets(headers, || shard.effects.clock().unix_ms(), &mut route.targets)
                .map_err(|error| Code::PreconditionFailed.because(error.to_string()))?;
        }
        route.table = table.version();
        services.counters.published.update(|count| count + 1);
        services.counters.unroutable.update(|count| count + u64::from(route.targets.is_empty()));
        Ok(())
    }

    fn publish(&mut self, route: &Route, message: Message, confirm: Option<(ChannelId, u64)>) -> Option<u64> {
        self.published_bytes += message.as_bytes().len();
        let confirm = confirm.map(|(ChannelId(channel), number)| Confirm { channel, number });
        self.services.client.publish(route.table, &route.targets, message, confirm)
    }

    fn credit_wait(&self) -> Option<u64> {
        self.services.client.credit_wait()
    }

    fn settle(&mut self, origin: Origin, entry: EntryId, how: Settlement) {
        match origin {
            Origin::Consumer(_, queue) | Origin::Get(queue) => self.services.client.settle(queue, entry, how),
            Origin::Stream(id) => self.update_stream(id, |stream| stream.unacked -= 1),
            Origin::Replies(_) => {}
        }
    }

    fn release_window(&mut self, origin: Origin, bytes: usize) {
        self.delivered_bytes += bytes;
        match self.services.handle.status.spooling() {
            Some(_) => *self.withheld.entry(origin).or_default() += bytes,
            None => self.open_window(origin, bytes),
        }
    }

    fn pause(&mut self, origin: Origin) -> bool {
        let Origin::Consumer(id, queue) = origin else { return false };
        let is_understood = self.services.shard.image().supports_level(RECOVERY_LEVEL);
        if is_understood {
            self.services.client.set_prefetch(Consumer { id, queue }, queue_types::PREFETCH_PAUSED);
        }
        is_understood
    }

    fn set_prefetch(&mut self, origin: Origin, prefetch: u16) {
        match origin {
            Origin::Consumer(id, queue) => {
                self.services.client.set_prefetch(Consumer { id, queue }, prefetch.into())
            }
            Origin::Stream(id) => self.update_stream(id, |stream| stream.prefetch = prefetch),
            Origin::Get(_) | Origin::Replies(_) => {}
        }
    }

    fn cancel(&mut self, origin: Origin) {
        match origin {
            Origin::Consumer(id, queue) => {
                self.cancels.push(self.services.client.cancel(Consumer { id, queue }))
            }
            Origin::Stream(id) => drop(self.services.streams.borrow_mut().remove(&id)),
            Origin::Replies(id) => self.services.replies.borrow_mut().retain(|address| address.id != id),
            Origin::Get(_) => {}
        }
    }

    fn request(&mut self, channel: u16, request: Request) {
        if let Request::Commit { publishes, settlements } = &request {
            self.published_bytes +=
                publishes.iter().map(|(_, message)| message.as_bytes().len()).sum::<usize>();
            for &(origin, entry, how) in settlements.iter().filter(|it| matches!(it.0, Origin::Stream(_))) {
                self.settle(origin, entry, how);
            }
        }
        let (services, cancels) = (Rc::clone(&self.services), take(&mut self.cancels));
        self.requests.push(Box::pin(async move { (channel, services.run(request, cancels).await) }));
        self.has_new_work = true;
    }

    fn check_new_channel(&mut self, channel: u16) -> bool {
        let services = Rc::clone(&self.services);
        let Ok(user) = services.user() else { return false };
        let Some(limit) = limits::user_limit(&services.shard, user.name(), UserLimit::Channels) else {
            return false;
        };
        services.opening_channels.update(|count| count + 1);
        self.requests.push(Box::pin(async move { (channel, services.admit_channel(limit).await) }));
        self.has_new_work = true;
        true
    }

    fn consumer_tag(&mut self) -> String {
        self.services.client.generate_name().replacen("amq.gen", "amq.ctag", 1)
    }

    fn report(&mut self, channel: u16, exception: &Exception) {
        let Services { shard, connections, handle, counters, .. } = &*self.services;
        let counter = if channel == 0 { &counters.connection_errors } else { &counters.channel_errors };
        counter.update(|count| count + 1);
        if let Some(left_out) = connections.closing_lines.next(shard.effects.clock().now()) {
            let (peer, reason) = (handle.session.peer_addr, exception.to_string());
            let user = handle.user.get().map(|user| user.name());
            if channel == 0 {
                tracing::info!(%peer, user, reason, left_out, "closing AMQP connection");
            } else {
                tracing::info!(%peer, user, channel, reason, left_out, "closing AMQP channel");
            }
        }
    }
}
