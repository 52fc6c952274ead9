//! What the API needs from the broker. All calls come from worker threads and may block.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use admin::Caller;
use admin::rustls::ServerConfig;
use queue_types::mqtt::{MqttCommand, MqttOutcome};
use queue_types::{Delivery, Message, Peeked, QueueRef, QueueStats, Settlement, Target};
use security::acl::{Acl, Acls, Authorizer};
use security::sasl::ScramUsers;
use serde::{Deserialize, Serialize};
use topology::{Binding, Change, Name, Queue, RoutingTable};

use crate::{
    ConnectionInfo, DelayedMqtt, Error, LoginSettings, MqttClient, Result, StorageUsage, UserChange,
};

/// The broker behind one listener.
pub trait Backend: Send + Sync + 'static {
    /// The TLS settings for a new connection, or `None` for plaintext. It must not block.
    fn tls(&self) -> Option<Arc<ServerConfig>>;

    /// Record a failed TLS handshake. It must not block.
    fn handshake_failed(&self, address: SocketAddr, error: &io::Error);

    /// Log in for one request: with `login`, or else with the caller's certificate.
    fn log_in(&self, caller: &Caller, login: Option<Login>) -> Result<Box<dyn Session>>;
}

/// The contents of an `Authorization` header.
pub enum Login {
    /// A user name and a password.
    Basic(String, String),
    /// An OAuth token.
    Bearer(String),
}

/// One user's view of the cluster. Methods that change something or read messages check the user's ACLs.
/// The others return everything, and the API filters it with [`Session::permits`].
pub trait Session: Send {
    /// The user and the broker.
    fn context(&self) -> &Context;

    /// Fail, and audit the denial, unless the user has this permission.
    fn require(&self, need: Need) -> Result<()>;

    /// Whether the user has each permission, without auditing.
    fn permits(&self, needs: Vec<Need>) -> Result<Vec<bool>>;

    /// Apply changes concurrently, and report for each whether it changed anything.
    fn change(&self, changes: Vec<Change>) -> Result<Vec<Result<bool>>>;

    /// The same, but the user does not become an owner of the routes that exist already.
    fn import(&self, changes: Vec<Change>) -> Result<Vec<Result<bool>>> {
        self.change(changes)
    }

    /// For each binding, with its virtual host, why it is paused, if it is.
    fn pauses(&self, bindings: Vec<(Name, Binding)>) -> Result<Vec<Option<String>>> {
        Ok(vec![None; bindings.len()])
    }

    /// The rules with every change that any broker has confirmed. Only for administrators.
    fn access_rules(&self) -> Result<AccessRules>;

    /// The rules as this broker has them, which needs no controller. Only for administrators.
    fn local_access_rules(&self) -> Result<AccessRules> {
        self.access_rules()
    }

    /// Change ACLs, and audit that. Only for administrators.
    fn change_acls(&self, change: AclChange) -> Result<()>;

    /// What the broker's settings say about users. Only for administrators.
    fn login_settings(&self) -> Result<LoginSettings> {
        Err(Error::not_found())
    }

    /// Change users and ACLs in one step, and audit that. Only for administrators.
    fn change_users(&self, _users: Vec<UserChange>, _acls: AclChange) -> Result<()> {
        Err(Error::not_found())
    }

    /// The global parameters, as JSON texts. Only for administrators.
    fn global_parameters(&self) -> Result<BTreeMap<String, String>> {
        Ok(BTreeMap::new())
    }

    /// Set or delete a global parameter, and audit that. Only for administrators.
    fn set_global_parameter(&self, _name: &str, _value: Option<String>) -> Result<()> {
        Err(Error::not_found())
    }

    /// The name that the cluster was given, or else its id.
    fn cluster_name(&self) -> Result<String> {
        Ok(self.context().cluster.clone())
    }

    /// For each TLS listener of this broker, the seconds until its certificate expires.
    fn certificate_lifetimes(&self) -> Result<BTreeMap<String, i64>> {
        Err(Error::not_found())
    }

    /// How the consumers of these queues keep up. A queue is missing if its leader did not respond.
    fn consumption(
        &self,
        _queues: Vec<QueueRef>,
        _reads_heads: bool,
    ) -> Result<BTreeMap<QueueRef, Consumption>> {
        Ok(BTreeMap::new())
    }

    /// Remove messages from a queue, and return their number.
    fn remove(&self, queue: &Arc<Queue>, removal: Removal) -> Result<u64>;

    /// Publish, wait for the confirm, and return whether the message was routed.
    fn publish(&self, vhost: &Name, message: Message) -> Result<bool>;

    /// Take up to `count` messages and then settle them. Each comes with the number that were still ready after it.
    fn get(&self, queue: &Arc<Queue>, count: usize, how: Settlement) -> Result<Vec<(Delivery, u64)>>;

    /// Read up to `count` ready messages without taking them.
    fn peek(&self, queue: &Arc<Queue>, count: usize) -> Result<Vec<Delivery>>;

    /// Read up to `count` delayed messages, in the order of their due times.
    fn peek_delayed(&self, holder: Holder, count: usize) -> Result<Vec<Peeked>>;

    /// The MQTT clients with these ids that are connected to a reachable broker.
    fn mqtt_clients(&self, ids: BTreeSet<String>) -> Result<Vec<MqttClient>>;

    /// The state of each queue or stream.
    fn queue_states(&self, targets: Vec<Target>) -> Result<Vec<QueueState>>;

    /// All brokers, or only this one.
    fn nodes(&self, only_local: bool) -> Result<Vec<NodeState>>;

    /// The disk space and descriptors of each of these brokers, by RabbitMQ's field names.
    fn node_resources(&self, nodes: Vec<i32>) -> Result<Vec<BTreeMap<String, u64>>> {
        Ok(vec![BTreeMap::new(); nodes.len()])
    }

    /// The matching connections of all reachable brokers, each with its broker's id.
    fn connections(&self, filter: ConnectionFilter) -> Result<Vec<(i32, ConnectionInfo)>>;

    /// Send an MQTT listing to all stores, or a read or a removal to the one that it concerns. Returns the outcomes other than success.
    fn mqtt(&self, command: MqttCommand) -> Result<Vec<MqttOutcome>>;

    /// Close the matching connections, and return their number.
    fn close_connections(&self, filter: ConnectionFilter, reason: String) -> Result<usize>;

    /// The totals of the delayed MQTT messages, and up to `count` of the first that are due. Only for monitors.
    fn delayed_mqtt(&self, _count: usize) -> Result<DelayedMqtt> {
        Err(Error::not_found())
    }

    /// Drop all delayed MQTT messages, and return their number. Only for administrators.
    fn cancel_delayed_mqtt(&self) -> Result<u64> {
        Err(Error::not_found())
    }

    /// The shovels and MQTT bridges that the reachable brokers run. Only for monitors.
    fn relays(&self) -> Result<Vec<(relay::RelayId, relay::Status)>> {
        Ok(Vec::new())
    }

    /// Stop one of them, and start it again. Only for administrators.
    fn restart_relay(&self, _id: relay::RelayId) -> Result<()> {
        Err(Error::not_found())
    }

    /// What takes the disk space of all brokers. Only for monitors.
    fn storage_usage(&self) -> Result<StorageUsage> {
        Err(Error::not_found())
    }

    /// Delete a directory whose kind [is removable](crate::UsageKind::is_removable), and return its size. Only for administrators.
    fn remove_directory(&self, _broker: i32, _name: &str) -> Result<u64> {
        Err(Error::not_found())
    }
}

/// What holds for the whole of a request.
#[derive(Clone, Default)]
pub struct Context {
    /// The user's name.
    pub user: String,
    /// Whether the user may see everything.
    pub is_monitor: bool,
    /// This broker's id.
    pub node: i32,
    /// The cluster's id.
    pub cluster: String,
    /// The broker's default for unacknowledged deliveries.
    pub consumer_timeout_ms: u64,
    /// The topology when the request arrived.
    pub table: RoutingTable,
}

/// What decides the permissions of users.
pub struct AccessRules {
    /// Without one, the only ACLs in effect are those of [`security::acl::revocation`].
    pub authorizer: Option<Authorizer>,
    /// All ACLs.
    pub acls: Arc<Acls>,
    /// The stored users.
    pub users: Arc<ScramUsers>,
}

/// A change of ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclChange {
    /// They are added first, so that a permission that stays is never interrupted.
    pub added: Vec<Acl>,
    /// They are removed afterwards.
    pub removed: Vec<Acl>,
}

/// A permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// To use a virtual host.
    Vhost(Name),
    /// Any right on a queue of a virtual host.
    Queue(Name, Name),
    /// Any right on an exchange of a virtual host.
    Exchange(Name, Name),
    /// To manage the policies of a virtual host.
    PolicyMaker(Name),
    /// To see everything.
    Monitor,
    /// To manage the cluster.
    Administrator,
}

/// Where delayed messages wait.
#[derive(Debug, Clone)]
pub enum Holder {
    /// A queue.
    Queue(Arc<Queue>),
    /// A virtual host, a delayed exchange in it, and the hidden queue of that exchange.
    Exchange(Name, Name, QueueRef),
}

/// How messages leave a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// They are dropped.
    Purge,
    /// Up to this many return to the queues where they died.
    Redrive(u64),
    /// They are deleted with the queue.
    Delete {
        /// Fail if it has consumers.
        if_unused: bool,
        /// Fail if it has messages.
        if_empty: bool,
    },
}

/// Where a queue is and what it holds.
#[derive(Debug, Clone, Default)]
pub struct QueueState {
    /// The broker that serves it.
    pub leader: Option<i32>,
    /// The brokers with a replica.
    pub replicas: Vec<i32>,
    /// Those that are in sync.
    pub in_sync: Vec<i32>,
    /// `None` if its leader did not respond.
    pub stats: Option<QueueStats>,
}

/// How the consumers of a queue keep up.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Consumption {
    /// The share of the recent time in which no message had to wait for a consumer. It is 0 without consumers.
    pub utilisation: f64,
    /// The `timestamp` property of the oldest message, if that was read and has one.
    pub head_timestamp: Option<u64>,
}

/// A broker. One that did not respond has only its id.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct NodeState {
    /// Its node id.
    pub id: i32,
    /// Whether it responded.
    pub is_running: bool,
    /// Whether it is about to stop.
    pub is_leaving: bool,
    /// Whether stopping it would leave a store with too few in-sync replicas.
    pub is_quorum_critical: bool,
    /// Whether a log directory is at its reserve.
    pub is_disk_full: bool,
    /// Whether a store that it leads refuses publishes, for any reason.
    pub is_blocked: bool,
    /// Time since its start.
    pub uptime_ms: u64,
    /// The number of its shards.
    pub shards: u32,
    /// Memory in use for queue state.
    pub memory_used: u64,
    /// The limit on that memory.
    pub memory_limit: u64,
    /// Connections since its start.
    pub connections_opened: u64,
    /// Open connections.
    pub connections: u64,
    /// Open channels.
    pub channels: u64,
    /// Consumers on those channels.
    pub consumers: u64,
    /// RabbitMQ's name for the protocol, the host and the port of each listener.
    pub listeners: Vec<(String, String, u16)>,
}

/// Selects the connections that match all given fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConnectionFilter {
    /// See [`ConnectionInfo::name`].
    pub name: Option<String>,
    /// Its user.
    pub user: Option<String>,
    /// Its virtual host.
    pub vhost: Option<String>,
    /// A queue that it consumes.
    pub queue: Option<String>,
}

impl ConnectionFilter {
    /// Whether it selects this connection.
    #[must_use]
    pub fn matches(&self, connection: &ConnectionInfo) -> bool {
        let mut consumers = connection.channels.iter().flat_map(|channel| &channel.consumers);
        self.user.as_ref().is_none_or(|user| *user == connection.user)
            && self.vhost.as_ref().is_none_or(|vhost| *vhost == connection.vhost)
            && self.name.as_ref().is_none_or(|name| *name == connection.name())
            && self.queue.as_ref().is_none_or(|queue| consumers.any(|consumer| consumer.queue == *queue))
    }
}
