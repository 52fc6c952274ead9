//! One shard of a node: builds what a core owns, and lets the node's start and stop reach it.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use replication::link::Identity;
use runtime::Effects;
use runtime::mesh::MeshPort;
use storage::{LogDirs, LogManagers, RecordChecker};

use crate::config::memory_plan::BESIDE_SHARE;
use crate::controller::Controller;
use crate::controller::producer_ids::ProducerIds;
use crate::coordination::directory::Coordinators;
use crate::kafka::handlers::records::fetch::elements::FetchElements;
use crate::kafka::handlers::records::fetch::session::FetchSessions;
use crate::kafka::handlers::topics::metadata_answers::MetadataAnswers;
use crate::listeners::connections::Connections;
use crate::listeners::slots::AllSlots;
use crate::logging::LineLimit;
use crate::mesh::calls::{Callee, Calls, Job};
use crate::mesh::placement::Placement;
use crate::metadata::TRANSACTION_TOPIC;
use crate::metrics::stats::Stats;
use crate::node::start::StartOptions;
use crate::partitions::transactions::markers;
use crate::partitions::{repair, scrub};
use crate::quotas::QuotaUsage;
use crate::replicas::offline_partitions::OfflinePartitions;
use crate::replicas::{LeadershipSubscriber, Partition, ReplicaManager, Throttles};
use crate::shard::memory::FetchMemory;
use crate::shard::services::{Current, ShardServices};
use crate::shard::shard_message::ShardMessage;
use crate::transport::request_memory::RequestMemory;

/// What shard 0 has found when it starts, and all shards share.
#[derive(Clone)]
pub struct Shared {
    /// Who this broker is.
    pub identity: Arc<Identity>,
    /// The log directories.
    pub log_dirs: Arc<LogDirs>,
    /// Which shard owns which partition.
    pub placement: Placement,
    /// Partitions that are not served as they should be.
    pub offline: Arc<OfflinePartitions>,
    /// What clients have used of their quotas.
    pub quota_usage: Arc<QuotaUsage>,
    /// What replicas that catch up have used of theirs.
    pub throttles: Arc<Throttles>,
}

/// One shard's end of the meshes that are used after the start.
pub struct CallPorts<E: Effects> {
    /// For those who answer clients.
    pub services: MeshPort<ShardMessage<E>>,
    /// For the node's start, stop and housekeeping.
    pub node: MeshPort<Job<Shard<E>>>,
}

/// One shard, as the node has it. Lives on every shard.
pub struct Shard<E: Effects> {
    /// What it has for those who answer clients.
    pub services: Rc<ShardServices<E>>,
    /// Client connections accepted here.
    pub connections: Rc<Connections>,
    calls: Calls<Self>,
}

/// Lines about requests that fail.
const FAILURE_LINES_MAX: u32 = 100;
const FAILURE_LINES_PERIOD: Duration = Duration::from_secs(10);

/// The part of a shard's memory that may go to kept answers to Metadata requests.
const METADATA_ANSWERS_SHARE: usize = 64;

impl<E: Effects> Shard<E> {
    /// A shard with an empty image. `controller` is given to shard 0 only.
    pub fn new(
        index: usize,
        effects: E,
        shared: Shared,
        options: &StartOptions,
        logs: Rc<LogManagers<E>>,
        ports: CallPorts<E>,
        controller: Option<Rc<Controller<E>>>,
    ) -> Rc<Self> {
        let Shared { identity, placement, offline, quota_usage, throttles, .. } = shared;
        let (config, slots) = (&options.config, AllSlots(Arc::clone(&quota_usage.connection_kinds)));
        let shards = placement.shards();
        let placement = placement.for_shard();
        let owners = placement.clone();
        let replicas = ReplicaManager::new(
            effects.clone(),
            identity.node_id,
            Rc::clone(&logs),
            offline,
            throttles,
            Arc::clone(config),
            Box::new(move |topic_id, partition| owners.owner(topic_id, partition) == index),
        );
        let memory_bytes = config.memory_per_shard_bytes();
        let services = Rc::new(ShardServices {
            index,
            identity,
            placement,
            loggers: Arc::clone(&options.loggers),
            logs,
            coordinators: Coordinators::new(&effects, &replicas, memory_bytes / BESIDE_SHARE),
            replicas,
            calls: Calls::new(index, ports.services),
            sessions: RefCell::new(FetchSessions::new(shards, config, effects.random())),
            fetch_elements: FetchElements::new(memory_bytes),
            fetch_memory: FetchMemory::new(memory_bytes / 8),
            request_memory: RequestMemory::new(memory_bytes / 4, config.socket_request_bytes_max()),
            records: RecordChecker::new(effects.clone(), config.trusts_headers()),
            growth: Default::default(),
            effects,
            metadata_answers: MetadataAnswers::new(memory_bytes / METADATA_ANSWERS_SHARE),
            lines: RefCell::default(),
            producer_ids: ProducerIds::default(),
            failure_lines: LineLimit::new(FAILURE_LINES_MAX, FAILURE_LINES_PERIOD),
            quota_usage,
            stats: Stats::default(),
            controller,
            current: Current::new(Arc::clone(config)),
        });
        services.replicas.subscribe(Rc::new(ToCoordinators(Rc::downgrade(&services))));
        services.effects.spawn(Calls::serve(Rc::clone(&services)));
        let shard = Rc::new(Self {
            services,
            connections: Rc::new(Connections::sharing(options.descriptors / 2, slots)),
            calls: Calls::new(index, ports.node),
        });
        shard.services.current.set_connections(Rc::<Connections>::downgrade(&shard.connections));
        shard.services.effects.spawn(Calls::serve(Rc::clone(&shard)));
        crate::tiers::start(&shard.services);
        crate::backup::start_loader(&shard.services);
        super::queues::start(&shard.services);
        super::queues::start_relays(&shard);
        shard.services.effects.spawn(crate::mirrors::run(Rc::clone(&shard.services)));
        shard.services.effects.spawn(repair::run(Rc::clone(&shard.services)));
        if index == 0 {
            scrub::start(&shard.services);
        }
        shard
            .services
            .effects
            .spawn(crate::partitions::transactions::hanging::watch(Rc::clone(&shard.services)));
        shard
    }

    /// As [`Calls::call`].
    pub async fn call<R, F, Fut>(self: &Rc<Self>, target: usize, start: F) -> R
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        Calls::call(self, target, start).await
    }

    /// As [`Calls::call_all`].
    pub async fn call_all<R, F, Fut>(self: &Rc<Self>, start: F) -> Vec<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        Calls::call_all(self, start).await
    }
}

impl<E: Effects> Callee for Shard<E> {
    type Message = Job<Self>;

    fn calls(&self) -> &Calls<Self> {
        &self.calls
    }

    fn receive(self: &Rc<Self>, job: Job<Self>) {
        job(self);
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.services.effects.spawn(task);
    }
}

/// Has the coordinators of a shard follow its leaderships.
struct ToCoordinators<E: Effects>(Weak<ShardServices<E>>);

impl<E: Effects> LeadershipSubscriber<E> for ToCoordinators<E> {
    fn elected(&self, partition: &Rc<Partition<E>>) {
        if let Some(shard) = self.0.upgrade() {
            shard.coordinators.elected(partition, &shard.config(), &shard.image());
            if &*partition.name.topic == TRANSACTION_TOPIC {
                shard.effects.spawn(markers::send_all(Rc::clone(&shard), Rc::clone(partition)));
            }
        }
    }

    fn deposed(&self, partition: &Partition<E>) {
        if let Some(shard) = self.0.upgrade() {
            shard.coordinators.resign(partition);
        }
    }
}
