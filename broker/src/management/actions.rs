//! What a user does through the API, with the ACLs and quotas that apply to AMQP.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use ::management::{ConnectionFilter, Error, Holder, Need, Removal, Result};
use ::topology::{Change, Policy, Queue};
use queue_types::{Delivery, Message, Peeked, QueueRef, Settlement, Target};
use runtime::sync::oneshot;
use runtime::{Clock, Effects, Monotonic};

use super::queries::{MESSAGES_BYTES_MAX, Query};
use super::session::timed_out;
use super::{Shard, cluster};
use crate::queues::access::{Denied, Kind, Right, Role, User};
use crate::queues::gateway::Client;
use crate::queues::{streams, topology};

/// How long a request retries stores that have no leader or are loading.
const RETRY_TIME: Duration = Duration::from_secs(3);
/// The limit on each of: taking messages, waiting for their commit, and throttling.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// A blocked publish outlives its request. Each counts as at least 1 MiB toward this limit.
const UNCONFIRMED_MIB_MAX: usize = 64;

#[derive(Default)]
struct UnconfirmedMib(Cell<usize>);

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        Self::denied(denied)
    }
}

/// A user, for the time of one request.
pub(super) struct Actor<E: Effects> {
    pub(super) shard: Shard<E>,
    pub(super) retry_until: Monotonic,
    pub(super) user: User,
    client: OnceCell<Client<E>>,
}

fn split(need: &Need) -> (Role<'_>, Option<(Kind, &str, &str)>) {
    match need {
        Need::Vhost(vhost) => (Role::Member(vhost), None),
        Need::Queue(vhost, name) => (Role::Member(vhost), Some((Kind::Queue, vhost, name))),
        Need::Exchange(vhost, name) => (Role::Member(vhost), Some((Kind::Exchange, vhost, name))),
        Need::PolicyMaker(vhost) => (Role::PolicyMaker(vhost), None),
        Need::Monitor => (Role::Monitor, None),
        Need::Administrator => (Role::Administrator, None),
    }
}

impl<E: Effects> Actor<E> {
    pub(super) fn new(shard: &Shard<E>, user: User) -> Self {
        Self {
            shard: Rc::clone(shard),
            retry_until: shard.effects.clock().now() + RETRY_TIME,
            user,
            client: OnceCell::new(),
        }
    }

    fn client(&self) -> &Client<E> {
        self.client.get_or_init(|| Client::new(&self.shard))
    }

    pub(super) fn require(&self, need: &Need) -> Result<()> {
        let (role, object) = split(need);
        self.user.check_role(&self.shard, role)?;
        let Some((kind, vhost, name)) = object else { return Ok(()) };
        Ok(self.user.check(&self.shard, Right::Any, kind, vhost, name)?)
    }

    pub(super) fn permits(&self, need: &Need) -> bool {
        let (role, object) = split(need);
        self.user.has_role(&self.shard, role)
            && object
                .is_none_or(|(kind, vhost, name)| self.user.may(&self.shard, Right::Any, kind, vhost, name))
    }

    fn enter(&self, vhost: &str) -> Result<()> {
        Ok(self.user.check_role(&self.shard, Role::Member(vhost))?)
    }

    pub(super) async fn change(&self, change: Change, is_import: bool) -> Result<bool> {
        if let Change::DeclareExchange { vhost, .. }
        | Change::DeleteExchange { vhost, .. }
        | Change::DeclareQueue { vhost, .. }
        | Change::Bind { vhost, .. }
        | Change::Unbind { vhost, .. } = &change
        {
            self.enter(vhost)?;
        }
        let table = topology::current(&self.shard).await?;
        let mut author = self.user.author_of(&self.shard, &table, &change)?;
        if matches!(change.parameter(), Some((.., Some(_))))
            || matches!(&change, Change::PutPolicy { spec, .. } if Policy::needs_backtracking(&spec.pattern))
        {
            super::users::ensure_new_records(&self.shard).await?;
        }
        // An import repeats everything, and must not undo a revocation.
        if let Some(author) = author.as_mut().filter(|_| is_import) {
            author.replaces = None;
        }
        // The topics go first, so that repeating a failed request finds the remaining ones.
        if let Change::DeleteVhost { vhost } = &change
            && self.shard.config().delete_topic_enable()
        {
            for topic in table.stream_topics_in(vhost) {
                Box::pin(streams::delete(&self.shard, topic)).await?;
                if let Some(stream) = table.stream_of(topic) {
                    Box::pin(topology::remove_closed(&self.shard, stream.id)).await?;
                }
            }
        }
        drop(table);
        Ok(match change {
            Change::DeclareQueue { vhost, name, spec, naming, .. } => {
                self.client().declare(&vhost, &name, spec, naming, author).await?.is_new
            }
            other => topology::change_for(&self.shard, other, author).await?.changed,
        })
    }

    /// Check and audit a request for the messages of a queue.
    fn open(&self, queue: &Queue, request: &str) -> Result<QueueRef> {
        self.enter(&queue.vhost)?;
        self.user.check_read(&self.shard, queue)?;
        if queue.owner.is_some() {
            return Err(::topology::Error::locked(&queue.vhost, &queue.name).into());
        }
        let Target::Queue(stored) = queue.target else {
            return Err(Error::bad_request(format!(
                "{request} is not supported by stream queues; use `millrace topic`"
            )));
        };
        self.user.audit(&self.shard, request, &queue.vhost, &queue.name);
        Ok(stored)
    }

    pub(super) async fn remove(&self, queue: &Queue, removal: Removal) -> Result<u64> {
        let (vhost, name) = (&*queue.vhost, &*queue.name);
        let removed = match removal {
            Removal::Purge => self.client().purge(self.open(queue, "queue.purge")?),
            Removal::Redrive(limit) => {
                // It can reach any queue of the vhost, as the default exchange does.
                self.user.check_publish(&self.shard, vhost, b"")?;
                self.client().redrive(self.open(queue, "queue.redrive")?, limit)
            }
            Removal::Delete { if_unused, if_empty } => {
                self.enter(vhost)?;
                // The name may belong to a newer queue than the request saw.
                let table = topology::current(&self.shard).await?;
                let id = table.access_queue(vhost, name, None)?.id;
                self.user.check_change(&self.shard, &table, &Change::RemoveQueue { id })?;
                return self
                    .client()
                    .delete(vhost, name, if_unused, if_empty)
                    .await?
                    .ok_or_else(Error::not_found);
            }
        };
        Ok(removed.await.map_err(|error| error.for_queue(vhost, name))?)
    }

    pub(super) async fn publish(&self, vhost: &str, message: Message) -> Result<bool> {
        let (shard, clock, (envelope, body)) = (&self.shard, self.shard.effects.clock(), message.parts());
        self.enter(vhost)?;
        self.user.check_publish(shard, vhost, envelope.exchange)?;
        let (size, limit) = (body.len(), shard.config().amqp_message_bytes_max());
        if size > limit {
            return Err(Error::bad_request(format!(
                "message size {size} is larger than configured max size {limit}"
            )));
        }
        clock.sleep(self.user.published(shard, size).min(STEP_TIMEOUT)).await;
        let (table, mut targets) = (topology::current(shard).await?, Vec::new());
        self.user.check_routing_key(
            (shard, &table),
            Right::Write,
            (vhost, envelope.exchange),
            (envelope.routing_key, message.properties().headers),
        )?;
        self.user.route::<E, Error>((shard, &table), &mut targets, |rights, targets| {
            Ok(table.route_publish_with(rights, vhost, &envelope, message.properties().headers, targets)?)
        })?;
        let headers = message.properties().headers.unwrap_or_default();
        queue_types::delay_targets(headers, || clock.unix_ms(), &mut targets).map_err(Error::bad_request)?;
        if targets.is_empty() {
            return Ok(false);
        }
        let (unconfirmed, mib) = (shard.extension(UnconfirmedMib::default), (size >> 20) + 1);
        if unconfirmed.0.get() >= UNCONFIRMED_MIB_MAX {
            return Err(Error::unavailable(
                "earlier publishes are still blocked; see /api/health/checks/alarms",
            ));
        }
        unconfirmed.0.update(|total| total + mib);
        let (client, version, (sender, confirm)) =
            (self.client().clone(), table.version(), oneshot::channel());
        shard.effects.spawn(async move {
            let _gone = sender.send(client.publish_confirmed(version, &targets, message).await);
            unconfirmed.0.update(|total| total - mib);
        });
        match clock.finish_by(clock.now() + STEP_TIMEOUT, confirm).await {
            Some(Ok(Ok(true))) => Ok(true),
            Some(Ok(Err(error))) => Err(Error::unavailable(error.to_string())),
            Some(Ok(Ok(false))) => Err(Error::bad_request("Unable to publish message. Check queue limits.")),
            _ => Err(timed_out()),
        }
    }

    /// Once it has taken a message it cannot fail, because the caller must get what was acknowledged.
    pub(super) async fn get(
        &self,
        queue: &Queue,
        count: usize,
        how: Settlement,
    ) -> Result<Vec<(Delivery, u64)>> {
        let (stored, client, clock) =
            (self.open(queue, "basic.get")?, self.client(), self.shard.effects.clock());
        let (deadline, mut taken, mut bytes) = (clock.now() + STEP_TIMEOUT, Vec::new(), 0);
        while taken.len() < count && bytes < MESSAGES_BYTES_MAX {
            match clock.finish_by(deadline, client.get(stored)).await {
                Some(Ok(Some((delivery, ready)))) => {
                    bytes += delivery.message.as_bytes().len();
                    taken.push((delivery, ready));
                }
                Some(Err(error)) if taken.is_empty() => {
                    return Err(error.for_queue(&queue.vhost, &queue.name).into());
                }
                None if taken.is_empty() => return Err(timed_out()),
                _ => break,
            }
        }
        clock.sleep(self.user.delivered(&self.shard, bytes).min(STEP_TIMEOUT)).await;
        taken.iter().for_each(|(delivery, _)| client.settle(stored, delivery.entry, how));
        clock.finish_by(clock.now() + STEP_TIMEOUT, client.flush()).await;
        Ok(taken)
    }

    pub(super) async fn peek(&self, queue: &Queue, count: usize) -> Result<Vec<Delivery>> {
        let stored = self.open(queue, "queue.peek")?;
        let messages: Vec<Delivery> =
            cluster::peek(&self.shard, stored.store, &Query::Peek(stored, count), self.retry_until).await?;
        let bytes = messages.iter().map(|delivery| delivery.message.as_bytes().len()).sum();
        self.shard.effects.clock().sleep(self.user.delivered(&self.shard, bytes).min(STEP_TIMEOUT)).await;
        Ok(messages)
    }

    pub(super) async fn peek_delayed(&self, holder: Holder, count: usize) -> Result<Vec<Peeked>> {
        let stored = match holder {
            Holder::Queue(queue) => self.open(&queue, "queue.peek")?,
            Holder::Exchange(vhost, name, stored) => {
                self.enter(&vhost)?;
                self.user.check(&self.shard, Right::Read, Kind::Exchange, &vhost, &name)?;
                self.user.audit(&self.shard, "exchange.peek", &vhost, &name);
                stored
            }
        };
        let messages: Vec<Peeked> =
            cluster::peek(&self.shard, stored.store, &Query::PeekDelayed(stored, count), self.retry_until)
                .await?;
        let bytes = messages.iter().map(|it| it.delivery.message.as_bytes().len()).sum();
        self.shard.effects.clock().sleep(self.user.delivered(&self.shard, bytes).min(STEP_TIMEOUT)).await;
        Ok(messages)
    }

    /// Only administrators close the connections of other users.
    pub(super) async fn close_connections(
        &self,
        mut filter: ConnectionFilter,
        reason: String,
    ) -> Result<usize> {
        let own = self.user.name();
        if !self.permits(&Need::Administrator) && filter.user.get_or_insert_with(|| own.to_owned()) != own {
            self.require(&Need::Administrator)?;
        }
        let subject = filter.name.as_deref().or(filter.user.as_deref()).unwrap_or_default();
        self.user.audit(&self.shard, "connection.close", "", subject);
        cluster::close_connections(&self.shard, filter, reason).await
    }
}
