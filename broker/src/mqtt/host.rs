//! Passes the calls of the state machine to the gateway, and the gateway's events back.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::mqtt::server::{Connection, Grant, Host, Origin, Report, Request, Response};
use ::mqtt::{Error, Reason};
use ::topology::RoutingTable;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use queue_types::mqtt::{DELAYED, MqttCommand, home_of, is_session};
use queue_types::{EntryId, Message, QueueRef, Settlement, StoreId, Target};
use runtime::{Clock, Effects};

use super::handle::Handle;
use super::{origin, refused, sys};
use crate::queues::connection::{Charge, PublishRun};
use crate::queues::gateway::{Confirm, Consumer, Event};
use crate::queues::{streams, topology};

/// What a message counts toward quotas besides its payload, so that empty messages are not free.
const MESSAGE_QUOTA_BYTES: usize = 32;
const TABLE_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a connection waits for between its turns.
#[derive(Default)]
pub(super) struct Waits {
    request: Option<LocalBoxFuture<'static, Result<Response, Error>>>,
    table: Option<LocalBoxFuture<'static, ()>>,
    pub(super) login: Option<LocalBoxFuture<'static, ()>>,
    pub(super) memory: Charge,
    statistics: Option<Box<sys::Watch>>,
    /// The bytes of each consumer that are in a send that uses files.
    withheld: Vec<(Consumer, usize)>,
}

impl Waits {
    /// Keep them for the next turn. An idle connection has none, and needs no memory for them.
    pub(super) fn keep_in(self, place: &mut Option<Box<Self>>) {
        let is_waiting = self.request.is_some()
            || self.table.is_some()
            || self.login.is_some()
            || self.statistics.is_some();
        if !is_waiting && self.memory.is_empty() && self.withheld.is_empty() {
            *place = None;
        } else {
            **place.get_or_insert_default() = self;
        }
    }

    pub(super) const fn has_request(&self) -> bool {
        self.request.is_some()
    }
}

/// It lasts for one turn, as a routing table does.
pub(super) struct BrokerHost<'a, E: Effects> {
    handle: &'a Rc<Handle<E>>,
    pub(super) waits: Waits,
    table: Option<Rc<RoutingTable>>,
    run: PublishRun,
    /// Whether [`Self::poll`] has to be called again, although nothing will wake the task.
    pub(super) has_new_work: bool,
    /// For the user's quotas.
    pub(super) published_bytes: usize,
    pub(super) delivered_bytes: usize,
}

impl<'a, E: Effects> BrokerHost<'a, E> {
    pub(super) fn new(handle: &'a Rc<Handle<E>>, waits: Waits) -> Self {
        Self {
            handle,
            waits,
            table: None,
            run: PublishRun::default(),
            has_new_work: false,
            published_bytes: 0,
            delivered_bytes: 0,
        }
    }

    /// Give the state machine the response and the events that are ready.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        let client = &self.handle.client;
        (self.has_new_work, self.run) = (false, PublishRun::default());
        self.waits.table.take_if(|wait| wait.poll_unpin(context).is_ready());
        if let Some(Poll::Ready(response)) = self.waits.request.as_mut().map(|it| it.poll_unpin(context)) {
            self.waits.request = None;
            protocol.complete(self, response);
        }
        if self.handle.status.spooling().is_none() {
            self.waits.withheld.drain(..).for_each(|(consumer, bytes)| client.sent(consumer, bytes as u64));
        }
        while client.poll_events(context).is_ready() {
            let mut events = VecDeque::new();
            client.take_events(&mut events);
            events.into_iter().for_each(|event| self.apply(protocol, event));
        }
    }

    /// Give the state machine the messages that use no queue, as far as it takes them.
    pub(super) fn deliver_live(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        let client = &self.handle.client;
        if self.handle.status.spooling().is_some() {
            return;
        }
        if protocol.accepts_live() {
            for (message, grant) in sys::poll(&mut self.waits.statistics, self.handle, context) {
                protocol.deliver_live(self, &message, grant.retain_as_published, &grant.ids);
            }
        }
        while protocol.accepts_live() && client.poll_live(context).is_ready() {
            client.take_live(|message, grant| {
                protocol.deliver_live(self, message, grant.retain_as_published, &grant.ids);
                protocol.accepts_live()
            });
        }
    }

    /// The password of a client that has left need not wait for its check.
    pub(super) fn cancel_login(&mut self, protocol: &mut Connection) {
        if self.waits.request.take().is_some() {
            protocol.complete(self, Err(super::session::client_left()));
        }
    }

    /// Refuse a message for a stream whose topic is missing. A store acknowledges a QoS 2 message before it routes it, so it cannot.
    fn check_streams(&self, message: &Message) -> Result<(), Error> {
        let Handle { shard, shared, .. } = &**self.handle;
        let mut targets = shared.targets.take();
        targets.clear();
        let lacks_topic = self.handle.route(&shared.view.newest(), message, &mut targets).is_ok()
            && targets
                .iter()
                .any(|it| matches!(it, Target::Topic(topic) if streams::is_missing(shard, topic)));
        shared.targets.set(targets);
        if lacks_topic {
            add(&shared.counters.stream_dropped, 1);
            return Err(Reason::QUOTA_EXCEEDED.because("the topic of a bound stream does not exist"));
        }
        Ok(())
    }

    fn apply(&mut self, protocol: &mut Connection, event: Event) {
        let handle = self.handle;
        match event {
            Event::Confirmed { first, last, is_stored, .. } => protocol.confirm(first..=last, is_stored),
            Event::Answered { tag, outcome } => protocol.answered(self, tag, outcome),
            Event::Deliver { consumer: Consumer { id, queue }, delivery } => {
                protocol.deliver(self, Origin { consumer: id, queue }, delivery)
            }
            Event::Cancelled { consumer } if is_session(consumer.queue.id) => {
                handle.close_with(
                    Reason::SESSION_TAKEN_OVER
                        .because("another connection uses this client id, or the session was deleted"),
                );
            }
            Event::Cancelled { consumer } => handle.leave_share(consumer.queue),
            Event::Blocked(reason) => handle.is_blocked.set(reason.is_some()),
            Event::Lost => handle.close_with(handle.client.loss().into()),
            Event::Writable | Event::Reply { .. } | Event::Store { .. } | Event::Resumed { .. } => {}
        }
    }
}

impl<E: Effects> Host for BrokerHost<'_, E> {
    fn time_for(&self, since: i64, _: i64) -> i64 {
        crate::queues::wall_clock::now(&self.handle.shard).for_due_time(since)
    }

    /// A foreign page is refused at CONNECT, unless it has a password.
    fn note_origin(&mut self, origin: &str, host: &str) {
        let Handle { shard, shared, is_encrypted, is_foreign_page, .. } = &**self.handle;
        let trusts_names = *is_encrypted || !shared.local.ip().to_canonical().is_loopback();
        is_foreign_page.set(!origin::is_trusted(
            origin,
            host,
            &shard.config().mqtt_allowed_origins(),
            trusts_names,
        ));
    }

    fn assign_client_id(&mut self) -> String {
        let effects = &self.handle.shard.effects;
        format!("auto-{:016x}{:016x}", effects.random(), effects.random())
    }

    fn request(&mut self, request: Request) {
        (self.waits.request, self.has_new_work) = (Some(self.handle.start(request)), true);
    }

    fn send(&mut self, store: StoreId, command: MqttCommand, tag: Option<u64>) {
        self.handle.client.send(store, command.into(), tag);
    }

    fn may_publish(&mut self) -> bool {
        let Handle { shard, shared, client, .. } = &**self.handle;
        if self.run.is_out_of_time(shard.effects.clock()) {
            self.has_new_work = true;
            return false;
        }
        if self.table.is_none() {
            self.table = shared.view.routable(shard);
        }
        if self.table.is_none() && self.waits.table.is_none() {
            let handle = Rc::clone(self.handle);
            self.has_new_work = true;
            self.waits.table = Some(Box::pin(async move {
                if let Err(error) = topology::current(&handle.shard).await {
                    handle.close_with(refused(error));
                    // A stopping broker fails at once, and a message that is retained but not routed would ask again in the same turn.
                    handle.shard.effects.clock().sleep(TABLE_RETRY_PAUSE).await;
                }
            }));
        }
        self.table.is_some() && client.may_publish()
    }

    /// Without a current table, a publish could not be authorized.
    fn is_store_blocked(&self) -> bool {
        self.handle.is_blocked.get() && self.table.is_some() && !self.handle.client.may_publish()
    }

    fn hides_denials(&self) -> bool {
        self.handle.shard.config().has_mosquitto_acl_mode()
    }

    fn authorize_publish(&mut self, topic: &str, message: &Message) -> Result<(), Error> {
        self.handle.authorize_publish(topic, message)?;
        if message.qos() == 2 { self.check_streams(message) } else { Ok(()) }
    }

    fn publish(&mut self, message: Message, delay_ms: u64, number: Option<u64>) -> Result<bool, Error> {
        let Handle { shared, client, consumers, .. } = &**self.handle;
        let table = self.table.as_ref().ok_or_else(|| Reason::UNSPECIFIED.because("no routing table"))?;
        let mut targets = shared.targets.take();
        targets.clear();
        if delay_ms == 0 {
            self.handle.route(table, &message, &mut targets)?;
        } else {
            let store = home_of(consumers.borrow().claim.session);
            targets.push(Target::Delayed(QueueRef { store, id: DELAYED }, delay_ms));
        }
        let has_target = !targets.is_empty();
        if has_target {
            consumers.borrow_mut().has_published |= number.is_some();
            client.publish(
                table.version(),
                &targets,
                message,
                number.map(|number| Confirm { channel: 0, number }),
            );
        } else {
            add(&shared.counters.unroutable, 1);
        }
        shared.targets.set(targets);
        Ok(has_target)
    }

    fn grant(&mut self, origin: Origin, topic: &[u8], publisher: u64) -> Option<Grant> {
        if !origin.is_shared() {
            let grant = self.handle.client.grant(topic, publisher)?;
            return Some(Grant {
                qos: grant.qos,
                retain_as_published: grant.retain_as_published,
                ids: grant.ids,
            });
        }
        // A member that has lost its permission must leave the messages to the rest of its group.
        if !self.may_deliver(topic) {
            self.handle.leave_share(origin.queue);
        }
        self.handle.consumers.borrow().grant_of_share(origin.queue)
    }

    fn may_deliver(&mut self, topic: &[u8]) -> bool {
        self.handle.user.get().is_some_and(|user| user.may_read_mqtt(&self.handle.shard, topic))
    }

    fn settle(&mut self, origin: Origin, entry: EntryId, how: Settlement) {
        self.handle.client.settle(origin.queue, entry, how);
    }

    fn release_window(&mut self, Origin { consumer, queue }: Origin, bytes: usize) {
        let consumer = Consumer { id: consumer, queue };
        match self.handle.status.spooling() {
            Some(_) => self.waits.withheld.push((consumer, bytes)),
            None => self.handle.client.sent(consumer, bytes as u64),
        }
    }

    fn report(&mut self, event: Report<'_>) {
        let counters = &self.handle.shared.counters;
        match event {
            Report::Received { payload_bytes, .. } => {
                self.published_bytes += payload_bytes + MESSAGE_QUOTA_BYTES;
                add(&counters.published, 1);
                add(&counters.published_bytes, payload_bytes);
            }
            Report::Delivered { payload_bytes, .. } => {
                self.delivered_bytes += payload_bytes + MESSAGE_QUOTA_BYTES;
                add(&counters.delivered, 1);
                add(&counters.delivered_bytes, payload_bytes);
            }
            Report::Dropped(_) | Report::Expired => add(&counters.skipped, 1),
            Report::Refused(error) => {
                add(&counters.refused, 1);
                // A denial has been logged with its rule.
                if error.reason != Reason::NOT_AUTHORIZED {
                    self.handle.log("refusing MQTT message", error);
                }
            }
            Report::Closed(error) => self.handle.report_close(error),
        }
    }
}

fn add(counter: &Cell<u64>, amount: usize) {
    counter.update(|count| count + amount as u64);
}
