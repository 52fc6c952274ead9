//! Runs the operations that may have to wait.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ::amqp::server::{Origin, Request, Response, Route};
use ::amqp::{Code, Exception};
use ::topology::RoutingTable;
use futures_util::future::{LocalBoxFuture, join_all};
use queue_types::{EntryId, Message, Settlement};
use runtime::{Clock, Effects};

use super::consumers::StreamConsumer;
use super::handle::Handle;
use crate::listeners::connections::Connections;
use crate::metrics::AmqpCounters;
use crate::queues::access::{self, Credentials, Denied, LoginError, Role, User};
use crate::queues::connection::{Served, Status, Unsent};
use crate::queues::gateway::{Client, FlushScope, QueueError, ReplyAddress, Transaction};
use crate::queues::limits::{self, Admission, Share};
use crate::queues::topology;
use crate::shard::services::ShardServices;
use crate::transport::IN_PROCESS;

pub(super) type Outcome = Result<Response, Exception>;
/// The cancellation of a consumer, in progress.
pub(super) type Cancel = LocalBoxFuture<'static, Result<(), QueueError>>;

/// What the requests of one connection work with.
pub(super) struct Services<E: Effects> {
    pub(super) shard: Rc<ShardServices<E>>,
    pub(super) connections: Rc<Connections>,
    pub(super) counters: Rc<AmqpCounters>,
    pub(super) handle: Rc<Handle>,
    pub(super) client: Client<E>,
    pub(super) streams: RefCell<BTreeMap<u64, StreamConsumer>>,
    pub(super) next_stream: Cell<u64>,
    pub(super) replies: RefCell<Vec<ReplyAddress>>,
    pub(super) unsent: Rc<Unsent>,
    /// While the connection is open, what it and its channels count toward limits.
    pub(super) admission: RefCell<Option<(Admission, Share)>>,
    /// The channels whose limit is being checked.
    pub(super) opening_channels: Cell<usize>,
}

impl<E: Effects> Services<E> {
    pub(super) fn new(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        handle: &Rc<Handle>,
    ) -> Self {
        Self {
            shard: Rc::clone(shard),
            connections: Rc::clone(connections),
            counters: shard.extension(AmqpCounters::default),
            handle: Rc::clone(handle),
            client: Client::new(shard),
            streams: RefCell::default(),
            next_stream: Cell::new(0),
            replies: RefCell::default(),
            unsent: shard.extension(Unsent::default),
            admission: RefCell::default(),
            opening_channels: Cell::new(0),
        }
    }

    pub(super) fn user(&self) -> Result<&User, Exception> {
        self.handle.user.get().ok_or_else(|| Code::NotAllowed.because("not logged in"))
    }

    pub(super) fn vhost(&self) -> &str {
        self.handle.vhost.get().map_or("", String::as_str)
    }

    pub(super) async fn table(&self) -> Result<Rc<RoutingTable>, Exception> {
        topology::current(&self.shard).await.map_err(refused)
    }

    /// Counts the connection as a pending login until it is dropped. Completes when the handshake must be given up.
    pub(super) async fn handshake_overdue(self: Rc<Self>) -> &'static str {
        let (shard, session) = (&self.shard, &self.handle.session);
        let timeout = shard.effects.clock().sleep(shard.config().amqp_handshake_timeout());
        let logins = self.connections.logins(shard, &session.listener);
        logins.supervise(shard, session.connection_id, timeout).await.err().unwrap_or("it timed out")
    }

    pub(super) async fn run(&self, request: Request, cancels: Vec<Cancel>) -> Outcome {
        match request {
            Request::Login { mechanism, credentials } => Box::pin(self.log_in(mechanism, credentials)).await,
            Request::UpdateSecret(secret) => Box::pin(self.update_secret(secret)).await,
            Request::OpenVhost(vhost) => Box::pin(self.open_vhost(vhost)).await,
            Request::Topology(definition) => Box::pin(self.define(definition)).await,
            Request::Consume(subscription) => Box::pin(self.consume(subscription)).await,
            Request::Get { queue } => self.get(&queue).await,
            Request::Commit { publishes, settlements } => self.commit(publishes, settlements).await,
            Request::AwaitCancels => {
                // A consumer is gone even if its queue or its pipe went first.
                join_all(cancels).await;
                Ok(Response::Done)
            }
            Request::Yield => {
                runtime::yield_now().await;
                Ok(Response::Done)
            }
            Request::Flush { used, awaits_credit } => {
                let scope = FlushScope { stores: used.stores, has_topics: used.has_topics, awaits_credit };
                self.client.flush_only(&scope).await.map(|()| Response::Done).map_err(|_| self.lost())
            }
            Request::DeleteExclusiveQueues => {
                Box::pin(self.client.delete_exclusive_queues()).await;
                Ok(Response::Done)
            }
            Request::Release => self.client.close().await.map(|()| Response::Done).map_err(|_| self.lost()),
        }
    }

    async fn log_in(&self, mechanism: &str, credentials: Option<(String, Vec<u8>)>) -> Outcome {
        let refusal = || {
            Code::AccessRefused.because(format!(
                "Login was refused using authentication mechanism {mechanism}. For details see the broker logfile."
            ))
        };
        let session = &self.handle.session;
        let credentials = match credentials {
            _ if *session.listener == *IN_PROCESS => Credentials::Broker,
            Some((user, password)) => {
                Credentials::Password { user, password: String::from_utf8(password).map_err(|_| refusal())? }
            }
            None => Credentials::Certificate(session.user().clone()),
        };
        match access::log_in(&self.shard, &*session.listener, session.peer_addr, mechanism, credentials).await
        {
            Ok(user) => Ok(Response::LoggedIn { user: self.handle.user.get_or_init(|| user).name().into() }),
            Err(LoginError::Refused) => Err(refusal()),
            Err(LoginError::NotReady) => Err(not_ready()),
        }
    }

    async fn update_secret(&self, secret: Vec<u8>) -> Outcome {
        let refusal = || Code::NotAllowed.because("New secret was refused by one of the backends");
        match self.user()?.update_secret(&self.shard, String::from_utf8(secret).map_err(|_| refusal())?).await
        {
            Ok(()) => Ok(Response::Done),
            Err(LoginError::Refused) => Err(refusal()),
            Err(LoginError::NotReady) => Err(not_ready()),
        }
    }

    async fn open_vhost(&self, vhost: String) -> Outcome {
        let allowed = self.user()?.check_role(&self.shard, Role::Member(&vhost));
        allowed.map_err(|Denied(text)| Code::NotAllowed.because(text))?;
        let (table, user) = (self.table().await?, self.user()?.name());
        if table.vhost(&vhost).is_none() {
            return Err(Code::NotAllowed.because(format!("vhost {vhost} not found")));
        }
        let listener = &self.handle.session.listener;
        let admission = limits::admit_connection(&self.shard, table, listener, &vhost, user).await;
        let admission = admission.map_err(|text| Code::NotAllowed.because(text))?;
        self.admission.replace(admission.map(|it| (it, limits::channel_share(&self.shard, user))));
        self.handle.vhost.get_or_init(|| vhost);
        Ok(Response::Done)
    }

    /// The driver counts the channel in the turn in which this completes.
    pub(super) async fn admit_channel(&self, limit: u64) -> Outcome {
        let outcome = limits::admit_channel(&self.shard, self.user()?.name(), limit).await;
        self.opening_channels.update(|count| count - 1);
        outcome.map(|()| Response::Done).map_err(|text| Code::NotAllowed.because(text))
    }

    async fn commit(
        &self,
        publishes: Vec<(Route, Message)>,
        settlements: Vec<(Origin, EntryId, Settlement)>,
    ) -> Outcome {
        let mut transaction = Transaction::default();
        for (route, message) in publishes {
            transaction.publish(route.table, &route.targets, message);
        }
        for (origin, entry, how) in settlements {
            if let Origin::Consumer(_, queue) | Origin::Get(queue) = origin {
                transaction.settle(queue, entry, how);
            }
        }
        match self.client.commit(transaction).await {
            Ok(()) => Ok(Response::Done),
            Err(QueueError::Lost | QueueError::Outage(_)) => Err(self.lost()),
            Err(_) => Err(Code::PreconditionFailed.because("partial tx completion")),
        }
    }

    /// How reply texts name a queue.
    pub(super) fn describe_queue(&self, name: &str) -> String {
        format!("queue '{name}' in vhost '{}'", self.vhost())
    }

    pub(super) fn lost(&self) -> Exception {
        match self.client.loss() {
            QueueError::Outage(cause) => Code::InternalError.because(&*cause),
            error => Code::ConnectionForced.because(format!("{error}; reconnect")),
        }
    }

    pub(super) fn queue_failure(&self, error: QueueError, name: &str) -> Exception {
        match error {
            QueueError::Lost | QueueError::Outage(_) => self.lost(),
            error => refused(error.for_queue(self.vhost(), name)),
        }
    }
}

impl<E: Effects> Served<E> for Services<E> {
    fn shard(&self) -> &ShardServices<E> {
        &self.shard
    }

    fn connections(&self) -> &Connections {
        &self.connections
    }

    fn status(&self) -> &Status {
        &self.handle.status
    }
}

impl From<Denied> for Exception {
    fn from(Denied(text): Denied) -> Self {
        Code::AccessRefused.because(text)
    }
}

pub(super) fn refused(error: ::topology::Error) -> Exception {
    Code::from_number(error.kind.code()).because(error.text)
}

fn not_ready() -> Exception {
    Code::ConnectionForced.because("this broker cannot check logins until it has caught up with its cluster")
}
