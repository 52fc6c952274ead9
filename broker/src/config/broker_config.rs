//! The settings of this broker as typed values: one immutable snapshot, replaced as a whole when a dynamic setting changes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use storage::SealedRead;

use super::address_limits::AddressLimits;
use super::definition::{Effect, Scope, UpdateMode};
use super::definitions::Definitions;
use super::environment::CLUSTER_ID;
use super::error::{ConfigError, ConfigErrorKind};
use super::layers::{Layers, Settings};
use super::listener::Listener;
use super::listeners;
use super::partition_shards::PartitionShards;
use super::quorum::{self, NodeRole, QuorumSettings};
use super::read::Reader;
use super::security::Security;
use super::value;

/// Declares the typed values of a snapshot: the getter, its type, its key, how the text is read. The getters are not
/// public, so that the compiler names a setting that nobody reads: it belongs to those without effect.
macro_rules! typed_settings {
    ($($name:ident: $type:ty = $key:literal by $read:ident;)*) => {
        #[derive(Debug, Clone, PartialEq)]
        struct Typed {
            $($name: $type,)*
        }

        impl Typed {
            fn read(reader: &Reader<'_>) -> Typed {
                Typed { $($name: reader.$read($key),)* }
            }
        }

        impl BrokerConfig {
            $(
                #[doc = concat!("`", $key, "`.")]
                #[must_use]
                pub(crate) fn $name(&self) -> $type {
                    self.typed.$name
                }
            )*
        }
    };
}

typed_settings! {
    allows_group_downgrade: bool = "group.consumer.migration.policy" by allows_downgrade;
    allows_group_upgrade: bool = "group.consumer.migration.policy" by allows_upgrade;
    amqp_channel_max: u32 = "millrace.amqp.channel.max" by u32;
    amqp_consumer_timeout: Duration = "millrace.amqp.consumer.timeout.ms" by milliseconds;
    amqp_frame_max: u32 = "millrace.amqp.frame.max.bytes" by u32;
    amqp_handshake_timeout: Duration = "millrace.login.timeout.ms" by milliseconds;
    amqp_heartbeat_seconds: u32 = "millrace.amqp.heartbeat.seconds" by u32;
    chosen_message_bytes_max: usize = "millrace.amqp.message.max.bytes" by usize;
    chosen_packet_bytes_max: usize = "millrace.mqtt.packet.max.bytes" by usize;
    chosen_transaction_bytes_max: usize = "millrace.amqp.transaction.max.bytes" by usize;
    auto_create_topics: bool = "auto.create.topics.enable" by boolean;
    backup_hold_max: Duration = "millrace.backup.hold.max.ms" by milliseconds;
    backup_interval: Duration = "millrace.backup.interval.ms" by milliseconds;
    backup_retention: Duration = "millrace.backup.retention.ms" by milliseconds;
    broker_session: Duration = "broker.session.timeout.ms" by milliseconds;
    chosen_queue_memory_bytes: Option<u64> = "millrace.queue.memory.per.shard.bytes" by optional_u64;
    chosen_topology_memory_bytes: Option<u64> = "millrace.queue.topology.memory.bytes" by optional_u64;
    cleaner_backoff: Duration = "log.cleaner.backoff.ms" by milliseconds;
    cleaner_bytes_per_s: u64 = "log.cleaner.io.max.bytes.per.second" by whole;
    cleaner_enable: bool = "log.cleaner.enable" by boolean;
    cleaner_keys_bytes: usize = "log.cleaner.dedupe.buffer.size" by usize;
    connection_idle_max: Option<Duration> = "connections.max.idle.ms" by optional_milliseconds;
    connection_rate_max: u32 = "max.connection.creation.rate" by u32;
    consumer_group_size_max: usize = "group.consumer.max.size" by usize;
    controller_quota_window_num: u32 = "controller.quota.window.num" by u32;
    controller_quota_window_size: Duration = "controller.quota.window.size.seconds" by seconds;
    share_group_size_max: usize = "group.share.max.size" by usize;
    checkpoint_bytes: u64 = "millrace.checkpoint.bytes" by u64;
    checkpoint_interval: Duration = "millrace.checkpoint.ms" by milliseconds;
    default_replication_factor: usize = "default.replication.factor" by usize;
    delete_topic_enable: bool = "delete.topic.enable" by boolean;
    disk_bytes_per_s: Option<u64> = "millrace.disk.bytes.per.second" by optional_u64;
    disk_operations_per_s: Option<u64> = "millrace.disk.operations.per.second" by optional_u64;
    disk_reserve_bytes: u64 = "millrace.disk.reserve.bytes" by u64;
    disk_timeout: Option<Duration> = "millrace.disk.timeout.ms" by optional_milliseconds;
    link_sync_interval: Duration = "millrace.link.sync.interval.ms" by milliseconds;
    scrub_period: Option<Duration> = "millrace.scrub.period.ms" by optional_milliseconds;
    failed_login_delay: Duration = "connection.failed.authentication.delay.ms" by milliseconds;
    fetch_bytes_max: usize = "fetch.max.bytes" by usize;
    fetch_sessions_max: usize = "max.incremental.fetch.session.cache.slots" by usize;
    follower_bytes_per_s: u64 = "follower.replication.throttled.rate" by u64;
    group_initial_rebalance_delay: Duration = "group.initial.rebalance.delay.ms" by milliseconds;
    group_session_timeout_max: Duration = "group.max.session.timeout.ms" by milliseconds;
    group_session_timeout_min: Duration = "group.min.session.timeout.ms" by milliseconds;
    group_size_max: usize = "group.max.size" by usize;
    join_patience: Duration = "initial.broker.registration.timeout.ms" by milliseconds;
    commit_interval_max: Duration = "millrace.commit.interval.max.us" by microseconds;
    wakeup_interval: Duration = "millrace.wakeup.interval.us" by microseconds;
    journal_bytes_per_shard: u64 = "millrace.journal.bytes.per.shard" by u64;
    leader_bytes_per_s: u64 = "leader.replication.throttled.rate" by u64;
    login_timeout: Duration = "millrace.login.timeout.ms" by milliseconds;
    max_connections: usize = "max.connections" by usize;
    has_mosquitto_acl_mode: bool = "millrace.mqtt.acl.mode" by mosquitto;
    mqtt_allows_unknown_users: bool = "millrace.mqtt.allow.unknown.users" by boolean;
    mqtt_prefers_certificate: bool = "millrace.mqtt.prefer.certificate" by boolean;
    mqtt_backlog_bytes: u64 = "millrace.mqtt.session.backlog.bytes" by u64;
    mqtt_backlog_messages: u64 = "millrace.mqtt.session.backlog.messages" by u64;
    mqtt_session_expiry_max_s: u64 = "millrace.mqtt.session.expiry.max.seconds" by u64;
    memory_per_shard_bytes: usize = "millrace.memory.per.shard.bytes" by usize;
    metadata_retention: Option<Duration> = "metadata.max.retention.ms" by optional_milliseconds;
    metadata_retention_bytes: Option<u64> = "metadata.max.retention.bytes" by optional_u64;
    metadata_segment_age: Option<Duration> = "metadata.log.segment.ms" by optional_milliseconds;
    metadata_segment_bytes: u64 = "metadata.log.segment.bytes" by u64;
    metadata_snapshot_bytes: u64 = "metadata.log.max.record.bytes.between.snapshots" by u64;
    metadata_snapshot_interval: Duration = "metadata.log.max.snapshot.interval.ms" by milliseconds;
    metrics_lags_max: usize = "millrace.metrics.lags.max" by usize;
    metrics_partitions_max: usize = "millrace.metrics.partitions.max" by usize;
    has_rabbitmq_metrics: bool = "millrace.metrics.rabbitmq.enable" by boolean;
    metrics_queues_max: usize = "millrace.metrics.queues.max" by usize;
    move_bytes_per_s: u64 = "replica.alter.log.dirs.io.max.bytes.per.second" by u64;
    moves_connections: bool = "millrace.connection.moves.enable" by boolean;
    moves_partitions: bool = "millrace.partition.moves.enable" by boolean;
    node_id: i32 = "node.id" by i32;
    num_partitions: i32 = "num.partitions" by i32;
    offset_metadata_bytes_max: usize = "offset.metadata.max.bytes" by usize;
    offsets_retention: Duration = "offsets.retention.minutes" by minutes;
    offsets_retention_check_interval: Duration = "offsets.retention.check.interval.ms" by milliseconds;
    offsets_topic_partitions: i32 = "offsets.topic.num.partitions" by i32;
    offsets_topic_replicas: usize = "offsets.topic.replication.factor" by usize;
    offsets_topic_segment_bytes: u64 = "offsets.topic.segment.bytes" by u64;
    producer_expiry_check_interval: Duration = "producer.id.expiration.check.interval.ms" by milliseconds;
    producer_id_expiration: Duration = "producer.id.expiration.ms" by milliseconds;
    queue_checkpoint_bytes: u64 = "millrace.queue.checkpoint.bytes" by u64;
    queue_segment_bytes: u64 = "millrace.queue.segment.bytes" by u64;
    queue_stores: u32 = "millrace.queue.stores" by u32;
    quorum_voters: usize = "millrace.quorum.voters" by usize;
    quota_window_num: u32 = "quota.window.num" by u32;
    quota_window_size: Duration = "quota.window.size.seconds" by seconds;
    read_cache_bytes_per_shard: Option<u64> = "millrace.read.cache.bytes.per.shard" by optional_u64;
    reads_from_racks: bool = "replica.selector.class" by rack_aware;
    rebalances_leaders: bool = "auto.leader.rebalance.enable" by boolean;
    remote_copy_bytes_per_s: u64 = "remote.log.manager.copy.max.bytes.per.second" by u64;
    remote_fetch_bytes_per_s: u64 = "remote.log.manager.fetch.max.bytes.per.second" by u64;
    remote_fetch_wait: Duration = "remote.fetch.max.wait.ms" by milliseconds;
    remote_lookup_timeout: Duration = "remote.list.offsets.request.timeout.ms" by milliseconds;
    remote_task_interval: Duration = "remote.log.manager.task.interval.ms" by milliseconds;
    skips_tiered_records: bool = "follower.fetch.last.tiered.offset.enable" by boolean;
    replica_lag_max: Duration = "replica.lag.time.max.ms" by milliseconds;
    request_partitions_max: usize = "max.request.partition.size.limit" by usize;
    retention_check_interval: Duration = "log.retention.check.interval.ms" by milliseconds;
    sealed_read: SealedRead = "millrace.fetch.sealed" by sealed_read;
    io_backend: Option<runtime::Backend> = "millrace.io.backend" by io_backend;
    socket_backlog: u32 = "socket.listen.backlog.size" by u32;
    socket_request_bytes_max: usize = "socket.request.max.bytes" by usize;
    spin: Duration = "millrace.spin.us" by microseconds;
    stall_threshold: Duration = "millrace.stall.us" by microseconds;
    holds_version: bool = "millrace.version.hold" by boolean;
    start_eager_partitions_max: usize = "millrace.start.eager.partitions.max" by usize;
    stop_checkpoints_max: usize = "millrace.stop.checkpoints.max" by usize;
    telemetry_bytes_max: i32 = "telemetry.max.bytes" by i32;
    transaction_timeout_ms_max: i32 = "transaction.max.timeout.ms" by i32;
    transaction_topic_min_isr: usize = "transaction.state.log.min.isr" by usize;
    transaction_topic_partitions: i32 = "transaction.state.log.num.partitions" by i32;
    transaction_topic_replicas: usize = "transaction.state.log.replication.factor" by usize;
    transaction_topic_segment_bytes: u64 = "transaction.state.log.segment.bytes" by u64;
    transactional_id_expiration: Duration = "transactional.id.expiration.ms" by milliseconds;
    trusts_headers: bool = "millrace.produce.validation" by header;
    unlink_pause: Duration = "millrace.unlink.pause.ms" by milliseconds;
}

/// The broker's settings. Invariant: every value in its layers has passed validation.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerConfig {
    pub(super) layers: Layers,
    typed: Typed,
    rack: Option<String>,
    listeners: Arc<[Listener]>,
    advertised_listeners: Arc<[Listener]>,
    pub(crate) address_limits: AddressLimits,
    pub(crate) balancer: Arc<balancer::Settings>,
    admin_listen: Option<String>,
    cores: Vec<usize>,
    partition_shards: PartitionShards,
    log_dirs: Vec<PathBuf>,
    metadata_log_dir: PathBuf,
    quorum: Arc<QuorumSettings>,
    /// Addresses that are advertised though `advertised.listeners` does not have them.
    implied_addresses: Arc<[Listener]>,
    cluster_id: Option<String>,
}

impl Default for BrokerConfig {
    fn default() -> BrokerConfig {
        BrokerConfig::from_static(Settings::new())
            .expect("the defaults in the table are valid, as a test shows")
    }
}

impl BrokerConfig {
    /// Check what was set at start and build the first snapshot.
    ///
    /// # Errors
    /// The first mistake.
    pub fn from_static(settings: Settings) -> Result<BrokerConfig, ConfigError> {
        BrokerConfig::check_static(settings).map_err(|mut mistakes| mistakes.swap_remove(0))
    }

    /// The same, but all mistakes at once; never an empty list. Both read the files that security settings name.
    ///
    /// # Errors
    /// All mistakes.
    pub fn check_static(mut settings: Settings) -> Result<BrokerConfig, Vec<ConfigError>> {
        let parse = |(key, text): (&String, &String)| {
            Definitions::require(Scope::Broker, key).and_then(|row| value::parse(row, text)).err()
        };
        let mut mistakes: Vec<ConfigError> = settings.iter().filter_map(parse).collect();
        if mistakes.is_empty() {
            mistakes.extend(adopt_old_names(&mut settings).err());
        }
        if !mistakes.is_empty() {
            return Err(mistakes);
        }
        let mut config = BrokerConfig::build(Layers { fixed: Arc::new(settings), ..Layers::default() })?;
        config.layers.security = Arc::new(Security::load(&config)?);
        config.load_buckets().map_err(|mistake| vec![mistake])?;
        config.check_console().map_err(|mistake| vec![mistake])?;
        config.check_queue_ports().map_err(|mistake| vec![mistake])?;
        config.check_proxies().map_err(|mistake| vec![mistake])?;
        Ok(config)
    }

    /// The snapshot with defaults that depend on the machine.
    ///
    /// # Errors
    /// One of them is not a value of its setting.
    pub fn with_computed(self, computed: Settings) -> Result<BrokerConfig, ConfigError> {
        for (key, text) in &computed {
            value::parse(Definitions::require(Scope::Broker, key)?, text)?;
        }
        let built = BrokerConfig::build(Layers { computed: Arc::new(computed), ..self.layers });
        built.map_err(|mut mistakes| mistakes.swap_remove(0))
    }

    /// The snapshot in which Kafka's quorum settings have no effect.
    ///
    /// # Errors
    /// The node has no listener for clients.
    pub(crate) fn ignoring_quorum(self) -> Result<BrokerConfig, ConfigError> {
        let built = BrokerConfig::build(Layers { ignores_quorum: true, ..self.layers });
        built.map_err(|mut mistakes| mistakes.swap_remove(0))
    }

    /// Whether a setting was given at start.
    #[must_use]
    pub fn is_set(&self, key: &str) -> bool {
        self.layers.fixed.contains_key(key)
    }

    /// Settings that were given at start and do not count, since clients have set them otherwise: the name, the value that
    /// counts, the value given.
    #[must_use]
    pub fn overridden(&self) -> Vec<[&str; 3]> {
        let Layers { fixed, dynamic_default, dynamic_broker, .. } = &self.layers;
        let dynamic = |name| dynamic_broker.get(name).or_else(|| dynamic_default.get(name));
        let both = fixed.iter().filter_map(|(name, given)| Some((name, dynamic(name)?, given)));
        both.filter(|(_, counts, given)| counts != given).map(|(a, b, c)| [a.as_str(), b, c]).collect()
    }

    /// The snapshot with other dynamic settings: those for all brokers and those for this one. `None` when nothing
    /// changes. Settings that this version does not accept (a newer one may have stored them) are left out with a warning.
    #[must_use]
    pub fn with_dynamic(
        current: &BrokerConfig,
        all_brokers: &BTreeMap<String, String>,
        this_broker: &BTreeMap<String, String>,
    ) -> Option<BrokerConfig> {
        // A setting that was carried over from Kafka is in effect as a static one, so it deserves no warning.
        let is_carried = |key: &String, text: &String| {
            current.layers.fixed.get(key) == Some(text)
                && Definitions::require(Scope::Broker, key).is_ok_and(|row| row.mode == UpdateMode::ReadOnly)
        };
        let mut stored = [all_brokers.clone(), this_broker.clone()];
        stored.iter_mut().for_each(|settings| settings.retain(|key, text| !is_carried(key, text)));
        let [all_brokers, this_broker] = &stored;
        let layers = Layers {
            fixed: Arc::clone(&current.layers.fixed),
            remote: current.layers.remote.clone(),
            restore: current.layers.restore.clone(),
            computed: Arc::clone(&current.layers.computed),
            dynamic_default: usable(all_brokers, |mode| mode == UpdateMode::ClusterWide),
            dynamic_broker: usable(this_broker, |mode| mode != UpdateMode::ReadOnly),
            ignores_quorum: current.layers.ignores_quorum,
            security: Arc::clone(current.security()),
        };
        if layers == current.layers {
            return None;
        }
        match BrokerConfig::build(layers) {
            Ok(config) => Some(config),
            Err(mistakes) => {
                let error = &mistakes[0];
                tracing::warn!(%error, "the dynamic broker settings conflict and are not applied");
                None
            }
        }
    }

    /// The value of a setting that was changed for this broker alone, and the one that it replaces.
    pub(crate) fn overridden_here(&self, key: &str) -> Option<(&str, &str)> {
        let here = self.layers.dynamic_broker.get(key)?;
        Some((here, self.layers.all(Definitions::find(Scope::Broker, key)?).get(1)?.text))
    }

    fn build(layers: Layers) -> Result<BrokerConfig, Vec<ConfigError>> {
        let reader = Reader { layers: &layers };
        let typed = Typed::read(&reader);
        let rack = reader.optional_text("broker.rack").filter(|rack| !rack.is_empty());
        let mut mistakes = Vec::new();
        let quorum =
            if layers.ignores_quorum { QuorumSettings::default() } else { QuorumSettings::read(&reader) };
        let listeners = kept(listeners::open(&reader, &quorum), &mut mistakes);
        let advertised_listeners = kept(listeners::advertised(&reader, &listeners, &quorum), &mut mistakes);
        let admin_listen = reader.listen_address("millrace.admin.listen");
        let address_limits = kept(AddressLimits::read(&reader), &mut mistakes);
        let cores = reader.cores("millrace.cores");
        let partition_shards = reader.partition_shards("millrace.partition.shards");
        let log_dirs = kept(directories(&reader), &mut mistakes);
        let metadata_log_dir = reader.optional_text("metadata.log.dir").filter(|text| !text.is_empty());
        let metadata_log_dir = metadata_log_dir.map(PathBuf::from).or_else(|| log_dirs.first().cloned());
        let implied_addresses = quorum.implied_addresses(&reader, &listeners, &advertised_listeners);
        let cluster_id = kept(cluster_id(&reader), &mut mistakes);
        if typed.group_session_timeout_min > typed.group_session_timeout_max {
            let message = "group.min.session.timeout.ms must not be above group.max.session.timeout.ms";
            mistakes.push(ConfigError::new(ConfigErrorKind::InvalidValue, message));
        }
        if !mistakes.is_empty() {
            return Err(mistakes);
        }
        Ok(BrokerConfig {
            typed,
            rack,
            listeners: listeners.into(),
            advertised_listeners: advertised_listeners.into(),
            address_limits,
            balancer: Arc::new(super::balancer::read(&reader)),
            admin_listen,
            cores,
            partition_shards,
            log_dirs,
            metadata_log_dir: metadata_log_dir.unwrap_or_default(),
            quorum: Arc::new(quorum),
            implied_addresses: implied_addresses.into(),
            cluster_id,
            layers,
        })
    }

    /// `broker.rack`.
    #[must_use]
    pub fn rack(&self) -> Option<&str> {
        self.rack.as_deref()
    }

    /// `listeners` without the controller listeners, the inter-broker listener first. A controller-only node has just its controller
    /// listener here. Never empty.
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// Every listener that the node opens: [`BrokerConfig::listeners`], then the controller listener of a combined node.
    pub(crate) fn opened_listeners(&self) -> impl Iterator<Item = &Listener> {
        let controller = self.quorum.listener.iter().filter(|_| self.quorum.role == NodeRole::Combined);
        self.listeners.iter().chain(controller)
    }

    /// Whether this is the name of the node's controller listener, which accepts other nodes and no clients.
    pub(crate) fn is_controller_listener(&self, name: &str) -> bool {
        self.quorum.listener.as_ref().is_some_and(|listener| listener.name == name)
    }

    /// Whether other nodes connect to this listener: it is the inter-broker or the controller listener.
    pub(crate) fn is_for_nodes(&self, name: &str) -> bool {
        self.listeners[0].name == name || self.is_controller_listener(name)
    }

    /// What the security settings come to.
    pub(crate) const fn security(&self) -> &Arc<Security> {
        &self.layers.security
    }

    /// The listener at which other nodes of the quorum are usually reached.
    pub(crate) fn quorum_listener_name(&self) -> String {
        let names = Reader { layers: &self.layers }.list("controller.listener.names");
        let named =
            names.first().filter(|_| !self.quorum.controllers.is_empty()).map(|name| name.to_uppercase());
        self.quorum
            .listener
            .as_ref()
            .map(|own| own.name.clone())
            .or(named)
            .unwrap_or_else(|| self.listeners[0].name.clone())
    }

    /// Check that a node which `joins` a cluster, or whose settings name one, has what it needs to log in there.
    pub(crate) fn check_dialing(&self, joins: bool) -> Result<(), String> {
        if joins || self.quorum.names_other_nodes() {
            self.security().dialing(&self.quorum_listener_name())?;
            self.security().dialing(&self.listeners[0].name)?;
        }
        Ok(())
    }

    /// The node's role, and the controllers that its settings name.
    pub(crate) fn quorum(&self) -> &QuorumSettings {
        &self.quorum
    }

    /// `millrace.quorum.voters`. Unless it is set, a longer list of controllers raises it.
    pub(crate) fn wanted_voters(&self) -> usize {
        let Layers { fixed, dynamic_default, dynamic_broker, .. } = &self.layers;
        let is_set = |layer: &Settings| layer.contains_key("millrace.quorum.voters");
        if is_set(fixed) || is_set(dynamic_default) || is_set(dynamic_broker) {
            return self.quorum_voters();
        }
        self.quorum_voters().max(self.quorum.controllers.len().min(VOTERS_MAX))
    }

    /// `millrace.cluster.id`.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// `advertised.listeners`.
    #[must_use]
    pub fn advertised_listeners(&self) -> &[Listener] {
        &self.advertised_listeners
    }

    /// What clients of a listener are told to connect to; `None` is the address that they have connected to.
    #[must_use]
    pub fn advertised_for(&self, listener: &str) -> Option<&Listener> {
        self.advertised_listeners.iter().chain(&*self.implied_addresses).find(|told| told.name == listener)
    }

    /// The admin port's name in per-listener settings, logs and metrics.
    pub(crate) const ADMIN_LISTENER: &str = "ADMIN_HTTP";

    /// `millrace.admin.security.protocol`.
    pub(crate) fn admin_protocol(&self) -> security::SecurityProtocol {
        let name = Reader { layers: &self.layers }.optional_text("millrace.admin.security.protocol");
        name.as_deref().and_then(security::SecurityProtocol::parse).unwrap_or_default()
    }

    /// `millrace.admin.listen`; `None` is off.
    #[must_use]
    pub fn admin_listen(&self) -> Option<&str> {
        self.admin_listen.as_deref()
    }

    /// `millrace.cores`; empty means all that the process may run on.
    #[must_use]
    pub fn cores(&self) -> &[usize] {
        &self.cores
    }

    /// `millrace.partition.shards`.
    #[must_use]
    pub const fn partition_shards(&self) -> &PartitionShards {
        &self.partition_shards
    }

    /// The log directories: `log.dirs`. Never empty.
    #[must_use]
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.log_dirs
    }

    /// `cordoned.log.dirs`: entries of `log.dirs`, or `*`.
    pub(crate) fn cordoned_log_dirs(&self) -> Vec<String> {
        Reader { layers: &self.layers }.list("cordoned.log.dirs")
    }

    /// `millrace.link.allowed.hosts`.
    pub(crate) fn link_allowed_hosts(&self) -> Vec<String> {
        Reader { layers: &self.layers }.list("millrace.link.allowed.hosts")
    }

    /// The directory of the metadata log: `metadata.log.dir`, or the first of `log.dirs`.
    #[must_use]
    pub fn metadata_log_dir(&self) -> &Path {
        &self.metadata_log_dir
    }

    /// All directories that a start uses, each once.
    pub fn all_log_dirs(&self) -> impl Iterator<Item = &Path> {
        let own = Some(&self.metadata_log_dir).filter(|own| !self.log_dirs.contains(own));
        self.log_dirs.iter().chain(own).map(PathBuf::as_path)
    }

    /// What to tell the operator once, at start: settings that were given but have no effect.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let without_effect: Vec<&str> = self
            .layers
            .fixed
            .keys()
            .filter(|key| {
                let row = Definitions::find(Scope::Broker, key);
                row.is_some_and(|row| matches!(row.effect, Effect::Stored(_)))
            })
            .map(String::as_str)
            .collect();
        let is_ignored = |key: &&str| self.layers.ignores_quorum && self.is_set(key);
        let ignored: Vec<&str> = quorum::KEYS.into_iter().filter(is_ignored).collect();
        let of_authorizer = ["allow.everyone.if.no.acl.found", "super.users"].into_iter();
        let without_authorizer =
            of_authorizer.filter(|key| self.is_set(key) && self.security().authorizer.is_none());
        let lists = [
            ("accepted without effect (`millrace config KEY` says why)", without_effect),
            ("ignored because --join is given", ignored),
            ("ignored without authorizer.class.name", without_authorizer.collect()),
            (
                "ignored without the prefix listener.name.LISTENER.MECHANISM.",
                Vec::from_iter(Some("sasl.jaas.config").filter(|key| self.is_set(key))),
            ),
        ];
        let lists = lists.into_iter().filter(|(_, keys)| !keys.is_empty());
        let lists = lists.map(|(what, keys)| format!("{what}: {}", keys.join(", ")));
        lists.chain(self.quorum.warning.clone()).collect()
    }
}

/// The upper bound of `millrace.quorum.voters`.
const VOTERS_MAX: usize = 5;

/// The id goes into `meta.properties` and into every hello between nodes.
fn cluster_id(reader: &Reader<'_>) -> Result<Option<String>, ConfigError> {
    let Some(id) = reader.optional_text(CLUSTER_ID).filter(|id| !id.is_empty()) else { return Ok(None) };
    if id.len() > 100 || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.+/=".contains(&byte)) {
        let allowed = "Use at most 100 letters, digits and the characters - _ . + / =";
        return Err(ConfigError::invalid_value(CLUSTER_ID, &id, allowed));
    }
    Ok(Some(id))
}

/// The value, or nothing and one more mistake.
fn kept<T: Default>(checked: Result<T, ConfigError>, mistakes: &mut Vec<ConfigError>) -> T {
    checked.unwrap_or_else(|mistake| {
        mistakes.push(mistake);
        T::default()
    })
}

/// `broker.id` stands for `node.id` where only the old name is set.
fn adopt_old_names(settings: &mut Settings) -> Result<(), ConfigError> {
    let Some(old) = settings.get("broker.id").cloned().filter(|id| id.trim() != "-1") else {
        return Ok(());
    };
    let new = settings.entry("node.id".to_owned()).or_insert_with(|| old.clone());
    if *new != old {
        let message = format!("node.id is {new} but broker.id is {old}; set only node.id");
        return Err(ConfigError::new(ConfigErrorKind::InvalidValue, message));
    }
    value::parse(Definitions::require(Scope::Broker, "node.id")?, new).map(|_| ())
}

fn usable(settings: &BTreeMap<String, String>, allowed: impl Fn(UpdateMode) -> bool) -> Settings {
    let mut usable = Settings::new();
    let read_elsewhere = [balancer::MOVE_PREFIX, super::tls_stores::STORED_PREFIX];
    for (key, text) in settings.iter().filter(|(key, _)| !read_elsewhere.iter().any(|it| key.starts_with(it)))
    {
        let parsed = Definitions::require(Scope::Broker, key).and_then(|row| {
            value::parse(row, text)?;
            Ok(row)
        });
        match parsed {
            Ok(row) if allowed(row.mode) => {
                usable.insert(key.clone(), text.clone());
            }
            Ok(_) => {
                tracing::warn!(%key, "ignoring a stored dynamic setting that can be set only at startup")
            }
            Err(error) => tracing::warn!(%error, "ignoring an invalid stored dynamic setting"),
        }
    }
    usable
}

fn directories(reader: &Reader<'_>) -> Result<Vec<PathBuf>, ConfigError> {
    let named = reader.list("log.dirs");
    let refuse = |message| Err(ConfigError::invalid_value("log.dirs", &named.join(","), message));
    if named.is_empty() || named.iter().any(String::is_empty) {
        return refuse("Name at least one directory, and none without a name");
    }
    let directories: Vec<PathBuf> = named.iter().map(PathBuf::from).collect();
    let is_repeated = |at: usize| directories[..at].contains(&directories[at]);
    if (1..directories.len()).any(is_repeated) {
        return refuse("Name each directory once");
    }
    Ok(directories)
}

#[cfg(test)]
#[path = "broker_config_test.rs"]
mod broker_config_test;
