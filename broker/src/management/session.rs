//! Carries one request's calls from its worker thread to a task on the shard, which holds the user.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ::management::{
    AccessRules, AclChange, ConnectionFilter, ConnectionInfo, Consumption, Context, DelayedMqtt, Error,
    Holder, LoginSettings, MqttClient, Need, NodeState, QueueState, Removal, Result, Session, StorageUsage,
    UserChange,
};
use ::topology::{Binding, Change, Name, Queue};
use futures_util::future::{LocalBoxFuture, join_all};
use queue_types::mqtt::{MqttCommand, MqttOutcome};
use queue_types::{Delivery, Message, Peeked, QueueRef, Settlement, Target};
use relay::RelayId;
use runtime::{Clock, Effects, Injector, injector};

use super::actions::Actor;
use super::{Shard, Task, cluster, consumption};
use crate::queues::access::{self, Credentials, LoginError, Role};
use crate::queues::routes::Verdicts;
use crate::queues::topology;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(35);
/// The shard enforces the timeouts above. This one frees the worker if the shard has stopped.
const SHARD_TIMEOUT: Duration = Duration::from_mins(1);

type Job<E> = Box<dyn for<'a> FnOnce(&'a Actor<E>) -> LocalBoxFuture<'a, ()> + Send>;

pub(super) struct Attempt {
    pub(super) listener: &'static str,
    pub(super) address: SocketAddr,
    pub(super) mechanism: &'static str,
    pub(super) credentials: Credentials,
}

struct ShardSession<E: Effects> {
    context: Context,
    jobs: Injector<Job<E>>,
}

fn not_ready() -> Error {
    Error::unavailable("this broker does not have the cluster's current state; try again")
}

pub(super) fn timed_out() -> Error {
    Error::unavailable("the cluster did not respond in time; the request may still take effect")
}

pub(super) fn open<E: Effects>(tasks: &Injector<Task<E>>, attempt: Attempt) -> Result<Box<dyn Session>> {
    let ((jobs, port), (sender, receiver)) = (injector::<Job<E>>(1), mpsc::channel());
    let serve = async move |shard: Shard<E>| {
        let clock = shard.effects.clock();
        let login = clock.finish_by(clock.now() + LOGIN_TIMEOUT, Box::pin(log_in(&shard, attempt))).await;
        let (actor, context) = match login.ok_or_else(not_ready).flatten() {
            Ok(login) => login,
            Err(error) => return drop(sender.send(Err(error))),
        };
        let _gone = sender.send(Ok(context));
        while let Some(job) = port.recv().await {
            clock.finish_by(clock.now() + CALL_TIMEOUT, job(&actor)).await;
        }
    };
    tasks
        .try_send(Box::new(|shard| shard.effects.spawn(serve(Rc::clone(shard)))))
        .map_err(|_| not_ready())?;
    let context = receiver.recv_timeout(SHARD_TIMEOUT).map_err(|_| not_ready())??;
    Ok(Box::new(ShardSession { context, jobs }))
}

async fn log_in<E: Effects>(shard: &Shard<E>, attempt: Attempt) -> Result<(Actor<E>, Context)> {
    let Attempt { listener, address, mechanism, credentials } = attempt;
    let user =
        access::log_in(shard, listener, address, mechanism, credentials).await.map_err(
            |error| match error {
                LoginError::Refused => Error::login_failed(),
                LoginError::NotReady => not_ready(),
            },
        )?;
    let config = shard.config();
    let context = Context {
        table: Rc::unwrap_or_clone(topology::current(shard).await?),
        user: user.name().to_owned(),
        is_monitor: user.has_role(shard, Role::Monitor),
        node: shard.identity.node_id.0,
        cluster: shard.identity.cluster_id.clone(),
        consumer_timeout_ms: config.amqp_consumer_timeout().as_millis().try_into().unwrap_or(u64::MAX),
    };
    Ok((Actor::new(shard, user), context))
}

impl<E: Effects> ShardSession<E> {
    fn run<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Actor<E>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = mpsc::channel();
        let job: Job<E> = Box::new(|actor| Box::pin(async move { drop(sender.send(work(actor).await)) }));
        self.jobs.try_send(job).map_err(|_| not_ready())?;
        receiver.recv_timeout(SHARD_TIMEOUT).map_err(|_| timed_out())?
    }
}

impl<E: Effects> Session for ShardSession<E> {
    fn context(&self) -> &Context {
        &self.context
    }

    fn require(&self, need: Need) -> Result<()> {
        self.run(async move |actor| actor.require(&need))
    }

    fn permits(&self, needs: Vec<Need>) -> Result<Vec<bool>> {
        self.run(async move |actor| Ok(needs.iter().map(|need| actor.permits(need)).collect()))
    }

    fn change(&self, changes: Vec<Change>) -> Result<Vec<Result<bool>>> {
        self.run(async move |actor| Ok(join_all(changes.into_iter().map(|it| actor.change(it, false))).await))
    }

    fn import(&self, changes: Vec<Change>) -> Result<Vec<Result<bool>>> {
        self.run(async move |actor| Ok(join_all(changes.into_iter().map(|it| actor.change(it, true))).await))
    }

    fn pauses(&self, bindings: Vec<(Name, Binding)>) -> Result<Vec<Option<String>>> {
        let table = self.context.table.clone();
        self.run(async move |actor| {
            let verdicts = Verdicts::new(&actor.shard, &table);
            // The cause names the owner and a right, as the list of routes does.
            let is_explained = actor.permits(&Need::Monitor);
            let pause = |(vhost, binding): (Name, Binding)| {
                let cause = verdicts.as_ref()?.binding_pause(&vhost, binding)?;
                Some(if is_explained { cause } else { "its owner lacks a right".to_owned() })
            };
            Ok(bindings.into_iter().map(pause).collect())
        })
    }

    fn access_rules(&self) -> Result<AccessRules> {
        self.run(async move |actor| actor.access_rules().await)
    }

    fn change_acls(&self, change: AclChange) -> Result<()> {
        self.run(async move |actor| actor.change_acls(change).await)
    }

    fn login_settings(&self) -> Result<LoginSettings> {
        self.run(async move |actor| actor.login_settings())
    }

    fn change_users(&self, users: Vec<UserChange>, acls: AclChange) -> Result<()> {
        self.run(async move |actor| actor.change_users(users, acls).await)
    }

    fn local_access_rules(&self) -> Result<AccessRules> {
        self.run(async move |actor| actor.local_access_rules())
    }

    fn global_parameters(&self) -> Result<BTreeMap<String, String>> {
        self.run(async move |actor| actor.global_parameters().await)
    }

    fn set_global_parameter(&self, name: &str, value: Option<String>) -> Result<()> {
        let name = name.to_owned();
        self.run(async move |actor| actor.set_global_parameter(name, value).await)
    }

    fn cluster_name(&self) -> Result<String> {
        let name = self.run(async move |actor| Ok(actor.shard.image().cluster_name()))?;
        Ok(name.unwrap_or_else(|| self.context.cluster.clone()))
    }

    fn certificate_lifetimes(&self) -> Result<BTreeMap<String, i64>> {
        self.run(async move |actor| {
            let now_s = actor.shard.effects.clock().unix_ms() / 1000;
            let listeners = actor.shard.current.guard.security.listeners.iter();
            let with_tls = listeners.filter_map(|(name, it)| Some((name, it.server.tls.as_ref()?)));
            Ok(with_tls.map(|(name, tls)| (name.to_lowercase(), tls.expires_unix_s() - now_s)).collect())
        })
    }

    fn consumption(
        &self,
        queues: Vec<QueueRef>,
        reads_heads: bool,
    ) -> Result<BTreeMap<QueueRef, Consumption>> {
        self.run(async move |actor| Ok(consumption::gather(&actor.shard, queues, reads_heads).await))
    }

    fn remove(&self, queue: &Arc<Queue>, removal: Removal) -> Result<u64> {
        let queue = Arc::clone(queue);
        self.run(async move |actor| actor.remove(&queue, removal).await)
    }

    fn publish(&self, vhost: &Name, message: Message) -> Result<bool> {
        let vhost = Arc::clone(vhost);
        self.run(async move |actor| actor.publish(&vhost, message).await)
    }

    fn get(&self, queue: &Arc<Queue>, count: usize, how: Settlement) -> Result<Vec<(Delivery, u64)>> {
        let queue = Arc::clone(queue);
        self.run(async move |actor| actor.get(&queue, count, how).await)
    }

    fn peek(&self, queue: &Arc<Queue>, count: usize) -> Result<Vec<Delivery>> {
        let queue = Arc::clone(queue);
        self.run(async move |actor| actor.peek(&queue, count).await)
    }

    fn peek_delayed(&self, holder: Holder, count: usize) -> Result<Vec<Peeked>> {
        self.run(async move |actor| actor.peek_delayed(holder, count).await)
    }

    fn mqtt_clients(&self, ids: BTreeSet<String>) -> Result<Vec<MqttClient>> {
        self.run(async move |actor| Ok(cluster::mqtt_clients(&actor.shard, ids).await))
    }

    fn queue_states(&self, targets: Vec<Target>) -> Result<Vec<QueueState>> {
        self.run(
            async move |actor| Ok(cluster::queue_states(&actor.shard, &targets, actor.retry_until).await),
        )
    }

    fn nodes(&self, only_local: bool) -> Result<Vec<NodeState>> {
        self.run(async move |actor| Ok(cluster::nodes(&actor.shard, only_local).await))
    }

    fn node_resources(&self, nodes: Vec<i32>) -> Result<Vec<BTreeMap<String, u64>>> {
        self.run(async move |actor| Ok(cluster::resources(&actor.shard, nodes).await))
    }

    fn connections(&self, filter: ConnectionFilter) -> Result<Vec<(i32, ConnectionInfo)>> {
        let mut connections = Vec::new();
        for (node, list) in self.run(async move |actor| cluster::connections(&actor.shard, filter).await)? {
            let mut rest = &list[..];
            while !rest.is_empty() {
                let (info, tail) = postcard::take_from_bytes(rest).map_err(Error::unavailable)?;
                connections.push((node.0, info));
                rest = tail;
            }
        }
        Ok(connections)
    }

    fn mqtt(&self, command: MqttCommand) -> Result<Vec<MqttOutcome>> {
        self.run(async move |actor| actor.mqtt(command).await)
    }

    fn close_connections(&self, filter: ConnectionFilter, reason: String) -> Result<usize> {
        self.run(async move |actor| actor.close_connections(filter, reason).await)
    }

    fn delayed_mqtt(&self, count: usize) -> Result<DelayedMqtt> {
        self.run(async move |actor| actor.delayed_mqtt(count).await)
    }

    fn cancel_delayed_mqtt(&self) -> Result<u64> {
        self.run(async move |actor| actor.cancel_delayed_mqtt().await)
    }

    fn relays(&self) -> Result<Vec<(RelayId, relay::Status)>> {
        self.run(async move |actor| actor.relays().await)
    }

    fn restart_relay(&self, id: RelayId) -> Result<()> {
        self.run(async move |actor| actor.restart_relay(id).await)
    }

    fn storage_usage(&self) -> Result<StorageUsage> {
        self.run(async move |actor| actor.storage_usage().await)
    }

    fn remove_directory(&self, broker: i32, name: &str) -> Result<u64> {
        let name = name.to_owned();
        self.run(async move |actor| actor.remove_directory(broker, name).await)
    }
}
