//! What everybody in a run shares: the world, the brokers' addresses, the oracle, and whether faults are over.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Weak;
use std::time::Duration;

use broker::coordination::groups::partition_for_key;
use broker::metadata::GROUP_TOPIC;
use broker::shard::services::ShardServices;
use model::{NodeId, PartitionId};
use runtime::Clock;
use runtime::sim::{SimEffects, SimWorld};
use runtime::sync::Notify;
use storage::LogManagers;

use super::disk_scenes::DiskScene;
use super::nodes::name_of;
use super::oracle::{Oracle, PartitionKey, TopicsAsked};
use super::plan::Plan;
use super::queues::{Ledger, Stores, bridges};
use super::rule::Rule;

/// Shared by clients, brokers and whoever makes trouble.
pub(crate) struct Stage {
    pub(crate) world: SimWorld,
    pub(crate) oracle: Oracle,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) traffic: RefCell<bridges::Traffic>,
    pub(crate) stores: RefCell<Stores>,
    /// Wakes resting AMQP clients before a fault, and when all faults are over.
    pub(crate) fault_is_near: Notify,
    /// About how long a request with one commit takes.
    pub(crate) request_ms: u64,
    pub(crate) rule: RefCell<Rule>,
    /// The first shard of every life of a broker.
    pub(crate) shards: RefCell<Vec<Weak<ShardServices<SimEffects>>>>,
    /// The logs of every shard that has run. Whatever else a shard leaks refers to them.
    pub(crate) logs: RefCell<Vec<Weak<LogManagers<SimEffects>>>>,
    /// Where each broker listens.
    pub(crate) brokers: Vec<SocketAddr>,
    replicas: BTreeMap<&'static str, i16>,
    /// Topics for which a move between log directories has been requested.
    pub(crate) moved: RefCell<BTreeSet<&'static str>>,
    /// Partitions for which other replicas have been requested.
    pub(crate) reassigned: RefCell<BTreeSet<(&'static str, i32)>>,
    /// No disk is told to fail.
    pub(crate) has_good_disks: bool,
    /// No directory is damaged, wiped or restored from a copy.
    pub(crate) has_intact_directories: bool,
    /// Logs are damaged for a while, so that nobody knows where they end.
    pub(crate) loses_ends: bool,
    /// A request that has been failing for so long that health must report a problem.
    pub(crate) stuck: RefCell<Option<String>>,
    healed_at: Cell<Option<u64>>,
    /// From then on nothing is an excuse. None while things go wrong.
    calm_from: Cell<Option<u64>>,
}

impl Stage {
    pub(crate) fn new(world: SimWorld, brokers: Vec<SocketAddr>, plan: &Plan, tells: bool) -> Self {
        Self {
            oracle: Oracle::new(world.clock(), tells),
            ledger: RefCell::default(),
            traffic: RefCell::new(bridges::Traffic::new(plan)),
            stores: RefCell::new(Stores::new(plan)),
            fault_is_near: Notify::new(),
            request_ms: (3 * plan.net_us_max + plan.disk_us_max).div_ceil(1_000),
            rule: RefCell::default(),
            shards: RefCell::default(),
            logs: RefCell::default(),
            brokers,
            replicas: plan.replicas.clone(),
            moved: RefCell::default(),
            reassigned: RefCell::default(),
            has_good_disks: plan.has_good_disks(),
            has_intact_directories: plan.keeps_copies()
                && !DiskScene::Rollback.is_in(plan)
                && !DiskScene::BitRot.is_in(plan),
            loses_ends: plan.has_rot(),
            stuck: RefCell::default(),
            healed_at: Cell::new(None),
            calm_from: Cell::new(Some(world.clock().now().0)),
            world,
        }
    }

    /// Something goes wrong.
    pub(crate) fn disturb(&self) {
        self.calm_from.set(None);
    }

    /// All faults are over, for good.
    pub(crate) fn heal(&self) {
        self.oracle.tell(|| "all faults are over".to_owned());
        let now = self.world.clock().now();
        self.healed_at.set(self.healed_at.get().or(Some(now.0)));
        self.fault_is_near.notify_all();
        let settled = now + SETTLE_TIME;
        self.calm_from.set(self.calm_from.get().or(Some(settled.0)));
    }

    /// A broker ends: behind the last fault, too, its clients have to find it again.
    pub(crate) fn unsettle(&self) {
        if self.is_healed() {
            self.calm_from.set(Some((self.world.clock().now() + SETTLE_TIME).0));
        }
    }

    /// How many replicas a topic is to have, -1 for as many as the broker likes.
    pub(crate) fn replicas_of(&self, topic: &str) -> i16 {
        self.replicas[topic]
    }

    /// Whether no other replica can take over a partition, so that `acks=1` promises as much as `acks=all`.
    pub(crate) fn has_one_replica(&self, topic: &'static str, partition: i32) -> bool {
        self.replicas_of(topic) <= 1 && !self.reassigned.borrow().contains(&(topic, partition))
    }

    /// Somebody is about to ask a broker for metadata. One of several knows what others have answered a little later, if nothing is wrong.
    pub(crate) fn asking_topics(&self) -> TopicsAsked {
        let now = self.world.clock().now().0;
        let known_until = match self.brokers.len() {
            1 => now,
            _ if self.was_calm(now) => now.saturating_sub(NEWS_NS_MAX),
            _ => 0,
        };
        self.oracle.asking_topics(known_until)
    }

    /// Whether a broker may answer for a partition that it has lost: it is not fenced, but the leadership was moved away from it. It
    /// keeps the lease that it has until it learns of that, for one session at most. A fenced broker has no such excuse.
    pub(crate) fn may_lag(&self, broker: SocketAddr, key: PartitionKey) -> bool {
        let image = self.rule.borrow().image();
        let Some((node, _)) = (1..).map(NodeId).zip(&self.brokers).find(|(_, it)| **it == broker) else {
            return false;
        };
        let partition =
            image.topic_by_id(key.topic_id).and_then(|topic| topic.partition(PartitionId(key.partition)));
        partition.is_some_and(|it| it.leader != node) && image.broker(node).is_some_and(|it| !it.is_fenced)
    }

    /// The same for the coordinator of a group.
    pub(crate) fn coordinator_may_lag(&self, broker: SocketAddr, group: &str) -> bool {
        let image = self.rule.borrow().image();
        let key = image.topic(GROUP_TOPIC).and_then(|topic| {
            let partition = partition_for_key(group, topic.partitions.len().try_into().ok()?)?;
            Some(PartitionKey { topic_id: topic.id, partition })
        });
        key.is_some_and(|key| self.may_lag(broker, key))
    }

    /// How often a broker's disk has read something wrong that went out to a client unseen.
    pub(crate) fn sent_wrong(&self) -> u64 {
        (0..self.brokers.len()).map(|number| self.world.disk(&name_of(number)).sent_wrong()).sum()
    }

    /// Whether faults are over, so that clients come to their end.
    pub(crate) const fn is_healed(&self) -> bool {
        self.healed_at.get().is_some()
    }

    /// Whether a broker cannot put it down to its disk if it fails now.
    pub(crate) fn is_disk_good(&self) -> bool {
        let now = self.world.clock().now().0;
        let healed_for = Duration::from_nanos(now.saturating_sub(self.healed_at.get().unwrap_or(u64::MAX)));
        self.has_good_disks || self.was_calm(now) || healed_for > SETTLE_TIME
    }

    /// Whether whoever began at `began` could expect an answer until now: nothing had gone wrong yet, or all faults were over, and
    /// what they left behind as well.
    pub(crate) fn was_calm(&self, began: u64) -> bool {
        self.calm_from.get().is_some_and(|from| began > from)
    }
}

/// The output of `future`, unless `time` passes first.
pub(crate) async fn within<T>(
    effects: &SimEffects,
    time: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    use runtime::Effects;
    let clock = effects.clock();
    clock.finish_by(clock.now() + time, pin!(future)).await
}

/// How late a broker may know of a change that another one has answered: it may have to take over several snapshots first, on a slow network.
const NEWS_NS_MAX: u64 = 2_000_000_000;
/// What a cluster needs after its last fault: connections that nobody has closed time out, logs are recovered.
const SETTLE_TIME: Duration = Duration::from_secs(15);
