//! Runs the requests of a connection: claims its session, changes the subscriptions, and leaves it again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::server::{Grant, Login, Origin, Request, Response};
use ::mqtt::topic::split_share;
use ::mqtt::{Error, Reason, RetainHandling};
use ::topology::mqtt::Options;
use futures_util::future::{LocalBoxFuture, join_all};
use queue_types::mqtt::{Claim, Connect, Connected, MqttCommand, MqttOutcome, store_of};
use queue_types::{ConsumerId, EntryId, Message, QueueRef, Settlement, StoreId};
use runtime::{Clock, Effects};

use super::handle::Handle;
use super::{refused, sys};
use crate::partitions::features::ensure_bridges;
use crate::queues::access::may_log_in;
use crate::queues::gateway::{self, Answer, ConsumeOptions, Consumer, QueueError, Subscribed};
use crate::queues::store;

/// A request waits out a failover, but not a lasting outage.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pauses while the client's previous connection is closing.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a will waits for the connection's earlier messages.
const WILL_ORDER_TIMEOUT: Duration = Duration::from_secs(1);
const FILTERS_PER_TURN: usize = 256;

type Outcome = Result<Response, Error>;

/// The queues from which a connection gets messages.
#[derive(Default)]
pub(super) struct Consumers {
    pub(super) claim: Claim,
    prefetch: u16,
    /// A session that ends with its connection has no queue until it subscribes at QoS 1 or 2.
    has_queue: bool,
    has_will: bool,
    pub(super) has_published: bool,
    shares: BTreeMap<QueueRef, (ConsumerId, Options)>,
    pub(super) sys: Option<Box<sys::Subscribed>>,
}

impl Consumers {
    pub(super) fn grant_of_share(&self, queue: QueueRef) -> Option<Grant> {
        let (_, Options { qos, retain_as_published, id, .. }) = *self.shares.get(&queue)?;
        Some(Grant { qos, retain_as_published, ids: (id != 0).then_some(id).into_iter().collect() })
    }
}

impl<E: Effects> Handle<E> {
    /// Each kind has an allocation of its own size, because all clients may disconnect at once.
    pub(super) fn start(self: &Rc<Self>, request: Request) -> LocalBoxFuture<'static, Outcome> {
        let (this, handle) = (Rc::clone(self), Rc::clone(self));
        let changes_filters = matches!(request, Request::Subscribe { .. } | Request::Unsubscribe(_));
        let work: LocalBoxFuture<'static, Outcome> = match request {
            Request::Connect(login) => Box::pin(async move { this.connect(login).await }),
            Request::Subscribe { filters, id } => Box::pin(async move { this.subscribe(filters, id).await }),
            Request::Unsubscribe(filters) => Box::pin(async move { this.unsubscribe(filters).await }),
            Request::Close { sends_will, expiry_s, unsettled } => {
                self.leave_all_shares(unsettled);
                Box::pin(async move { this.disconnect(sends_will, expiry_s).await })
            }
        };
        Box::pin(async move {
            let clock = handle.shard.effects.clock();
            let outcome = clock.finish_by(clock.now() + REQUEST_TIMEOUT, work).await;
            let outcome = outcome.unwrap_or_else(|| {
                Err(Reason::SERVER_UNAVAILABLE.because("the cluster did not respond in time"))
            });
            // After any other failure, it is unknown which subscriptions the session has.
            outcome.inspect_err(|error| match error.reason {
                _ if !changes_filters => {}
                Reason::QUOTA_EXCEEDED => handle.log("refusing MQTT subscription", error),
                _ => handle.close_with(error.clone()),
            })
        })
    }

    async fn connect(&self, mut login: Box<Login>) -> Outcome {
        let shard = &self.shard;
        Box::pin(self.log_in(&mut login)).await?;
        ensure_bridges(shard).await.map_err(|error| Reason::SERVER_UNAVAILABLE.because(error.to_string()))?;
        Box::pin(gateway::ensure_stores(shard)).await.map_err(refused)?;
        Box::pin(self.admit()).await?;
        if let Some((message, _)) = &login.will
            && let Some((will, _)) = Message::mqtt(message)
            && let Err(error) = self.authorize_publish(&String::from_utf8_lossy(will.topic), message)
        {
            if error.reason != Reason::NOT_AUTHORIZED || !shard.config().has_mosquitto_acl_mode() {
                return Err(error);
            }
            login.will = None;
        }
        let stores = store::count(&shard.image());
        let session = self.claim(&login, stores).await?;
        self.consumers.replace(Consumers {
            claim: session.claim,
            prefetch: login.prefetch,
            has_queue: session.is_persistent,
            has_will: login.will.is_some(),
            ..Consumers::default()
        });
        if session.is_present {
            Box::pin(self.resume()).await.inspect_err(|_| drop(self.client.disconnect(false, None)))?;
        }
        self.shared.counters.opened.update(|count| count + 1);
        Ok(Response::Connected { session, stores })
    }

    async fn claim(&self, login: &Login, stores: u16) -> Result<Box<Connected>, Error> {
        let (home, mut pause) = (store_of(login.client_id.as_bytes(), stores), RETRY_PAUSE_MIN);
        // A client that has given up must not take the session from its own next attempt.
        while !self.has_ended.get() {
            let answer = self.client.connect(
                home,
                Connect {
                    client_id: Arc::clone(&login.client_id),
                    user: self.shared.user_name(self.user()?.name()),
                    clean_start: login.clean_start,
                    expiry_s: login.expiry_s,
                    will: login.will.clone(),
                    consumer: ConsumerId(0),
                    prefetch: login.prefetch,
                    stores,
                },
            );
            match answer.await? {
                MqttOutcome::Connected(session) => return Ok(session),
                MqttOutcome::Retry => {}
                MqttOutcome::OtherUser if Box::pin(self.end_abandoned(home, &login.client_id)).await? => {}
                MqttOutcome::OtherUser => {
                    return Err(
                        Reason::NOT_AUTHORIZED.because("another user has a session with this client id")
                    );
                }
                MqttOutcome::Full => return Err(full()),
                _ => return Err(QueueError::Lost.into()),
            }
            self.shard.effects.clock().sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
        Err(client_left())
    }

    /// End another user's session with this client id, if that user was anonymous or has been deleted, or in Mosquitto's mode.
    /// Returns whether to try again.
    async fn end_abandoned(&self, home: StoreId, client_id: &Arc<str>) -> Result<bool, Error> {
        let list = MqttCommand::ListSessions { from: Arc::clone(client_id) };
        let Some(queue_types::Outcome::Mqtt(MqttOutcome::Sessions(page))) =
            self.client.call(home, list.into()).await?
        else {
            return Ok(false);
        };
        let Some(session) = page.items.iter().find(|it| it.client_id == *client_id) else { return Ok(true) };
        if *session.user == *self.user()?.name() {
            return Ok(true);
        }
        if !self.shard.config().has_mosquitto_acl_mode() && may_log_in(&self.shard, &session.user) {
            return Ok(false);
        }
        self.user()?.audit(&self.shard, "mqtt.session.delete", "", client_id);
        self.client.call(home, MqttCommand::EndSession { client_id: Arc::clone(client_id) }.into()).await?;
        Ok(true)
    }

    async fn resume(&self) -> Result<(), Error> {
        let mut subscriptions = self.client.resume_subscriptions().await.map_err(refused)?;
        subscriptions
            .iter()
            .for_each(|it| sys::note(&mut self.consumers.borrow_mut().sys, &it.filter, false));
        subscriptions.retain(|it| it.share.is_some() && self.authorize_subscribe(&it.filter).is_ok());
        self.join_shares(&subscriptions).await
    }

    fn authorize_subscribe(&self, filter: &str) -> Result<(), Error> {
        Ok(self.user()?.check_mqtt_subscribe(&self.shard, filter, split_share(filter).0)?)
    }

    async fn subscribe(&self, filters: Vec<(Arc<str>, ::mqtt::Options)>, id: u32) -> Outcome {
        let (mut results, mut allowed, mut handlings) = (Vec::new(), Vec::new(), Vec::new());
        for (filter, ::mqtt::Options { qos, no_local, retain_as_published, retain_handling }) in filters {
            results.push(self.authorize_subscribe(&filter).map(|()| false));
            if let Some(Ok(_)) = results.last() {
                allowed.push((filter, Options { qos, no_local, retain_as_published, id }));
                handlings.push(retain_handling);
            }
            if results.len().is_multiple_of(FILTERS_PER_TURN) {
                runtime::yield_now().await;
            }
        }
        if allowed.is_empty() {
            return Ok(Response::Filters(results));
        }
        let Consumers { claim, has_queue, .. } = *self.consumers.borrow();
        if !has_queue && allowed.iter().any(|(filter, it)| it.qos > 0 && split_share(filter).0.is_none()) {
            let queue = QueueRef { store: gateway::local_store(&self.shard), id: claim.session };
            self.consume(queue)
                .await
                .map_err(|error| if matches!(error, QueueError::NotFound) { full() } else { error.into() })?;
            self.consumers.borrow_mut().has_queue = true;
        }
        let subscribed = self.client.subscribe(allowed).await.map_err(refused)?;
        self.join_shares(&subscribed).await?;
        for ((existed, subscription), handling) in results.iter_mut().flatten().zip(subscribed).zip(handlings)
        {
            *existed = subscription.existed;
            let wants_retained =
                handling == RetainHandling::Always || (handling == RetainHandling::IfNew && !*existed);
            sys::note(&mut self.consumers.borrow_mut().sys, &subscription.filter, wants_retained);
        }
        Ok(Response::Filters(results))
    }

    async fn unsubscribe(&self, filters: Vec<Arc<str>>) -> Outcome {
        let removed = self.client.unsubscribe(filters).await.map_err(refused)?;
        removed.iter().flatten().filter_map(|it| it.share).for_each(|queue| self.leave_share(queue));
        Ok(Response::Filters(removed.iter().map(|it| Ok(it.is_some())).collect()))
    }

    fn consume(&self, queue: QueueRef) -> Answer<Consumer> {
        let prefetch = self.consumers.borrow().prefetch.into();
        self.client.consume(queue, ConsumeOptions { prefetch, ..ConsumeOptions::default() })
    }

    /// Consume from the shared ones among these subscriptions, or only take over their new options.
    async fn join_shares(&self, subscriptions: &[Subscribed]) -> Result<(), Error> {
        let shares: BTreeMap<_, _> =
            subscriptions.iter().filter_map(|it| Some((it.share?, it.options))).collect();
        let joins = shares.into_iter().map(|(queue, options)| async move {
            let known = self.consumers.borrow().shares.get(&queue).map(|(id, _)| *id);
            let id = match known {
                Some(id) => id,
                None => self.consume(queue).await?.id,
            };
            self.consumers.borrow_mut().shares.insert(queue, (id, options));
            Ok(())
        });
        join_all(joins).await.into_iter().collect()
    }

    pub(super) fn leave_share(&self, queue: QueueRef) {
        if let Some((id, _)) = self.consumers.borrow_mut().shares.remove(&queue) {
            drop(self.client.cancel(Consumer { id, queue }));
        }
    }

    fn leave_all_shares(&self, unsettled: Vec<(Origin, EntryId)>) {
        for (queue, (id, _)) in std::mem::take(&mut self.consumers.borrow_mut().shares) {
            drop(self.client.cancel(Consumer { id, queue }));
        }
        for (origin, entry) in unsettled {
            self.client.settle(origin.queue, entry, Settlement::Requeue);
        }
    }

    async fn disconnect(&self, sends_will: bool, expiry_s: Option<u32>) -> Outcome {
        let Consumers { has_will, has_published, .. } = *self.consumers.borrow();
        if sends_will && has_will && has_published {
            let clock = self.shard.effects.clock();
            Box::pin(clock.finish_by(clock.now() + WILL_ORDER_TIMEOUT, self.client.flush())).await;
        }
        self.client.disconnect(sends_will, expiry_s).await?;
        Ok(Response::Done)
    }
}

fn full() -> Error {
    Reason::QUOTA_EXCEEDED.because("no memory for more sessions; see millrace.queue.memory.per.shard.bytes")
}

pub(super) fn client_left() -> Error {
    Reason::UNSPECIFIED.because("the connection ended before CONNACK")
}
