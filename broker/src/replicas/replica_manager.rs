//! The partitions that one shard hosts: follows the metadata, and is asked for them by everybody else.
//!
//! What an image says of partitions that are here counts at once, when the image is taken over; logs are opened and deleted
//! behind that, in order of the images (`log_changes`).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, TopicId, TopicPartition};
use replication::Acks;
use replication::lane::PartitionKey;
use runtime::hash::HashMap;
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic, yield_now};
use storage::{LogConfig, LogManager, LogManagers, StorageError};

use super::acks::AckWait;
use super::changes::Changes;
use super::deferred::Deferred;
use super::error::{CurrentLeader, PartitionError};
use super::feed::{Feed, LaneId};
use super::fetch_waits::{FetchWait, FetchWaiters, FetchWaits};
use super::log_changes::LogChanges;
use super::moves::Moves;
use super::offline_partitions::{Availability, OfflinePartitions};
use super::partition::Partition;
use super::producer_starts::ProducerStarts;
use super::reopening::Reopening;
use super::replica_state::{Transition, has_replica};
use super::replica_stats::ReplicaStats;
use super::replica_tasks::ReplicaTasks;
use super::throttles::Throttles;
use super::unrouted_batches::UnroutedBatches;
use crate::config::{BrokerConfig, TopicConfig};
use crate::health::Kind;
use crate::metadata::{MetadataDelta, MetadataImage, PartitionImage, TRANSACTION_TOPIC, TopicImage};

/// Hears which leaderships begin and end on a shard, while the image that says so is taken over.
pub trait LeadershipSubscriber<E: Effects> {
    /// This node leads the partition in a new epoch.
    fn elected(&self, partition: &Rc<Partition<E>>);

    /// This node has ceased to lead the partition.
    fn deposed(&self, partition: &Partition<E>);
}

/// A replica that this shard has.
pub(super) enum Hosted<E: Effects> {
    /// Its log is open.
    Online(Rc<Partition<E>>),
    /// Its log could not be opened.
    Offline(TopicPartition, StorageError),
}

/// Says which partitions belong to a shard.
pub type Owns = Box<dyn Fn(TopicId, PartitionId) -> bool>;

/// The replicas of one shard. Lives on every shard.
pub struct ReplicaManager<E: Effects> {
    /// Fetches that wait for partitions of this shard.
    pub fetch_waits: FetchWaits,
    /// Producers whose first batches were refused.
    pub producer_starts: RefCell<ProducerStarts>,
    /// The same for batches that this shard received for a partition that it did not know.
    pub(crate) unrouted: RefCell<UnroutedBatches>,
    /// Partitions with replicas on other brokers whose role here is new, or that are gone.
    pub roles: Changes,
    /// What happened here, counted.
    pub stats: ReplicaStats,
    pub(super) effects: E,
    /// This broker.
    pub node: NodeId,
    pub(super) logs: Rc<LogManagers<E>>,
    /// What is wrong with partitions of this broker, for everyone who tells of it.
    pub(super) offline: Arc<OfflinePartitions>,
    pub(super) owns: Owns,
    /// Changed by `set_hosted`.
    pub(super) hosted: RefCell<HashMap<(TopicId, PartitionId), Hosted<E>>>,
    /// Fetches that wait for partitions whose logs are not open.
    unopened: FetchWaiters,
    pub(super) log_changes: LogChanges,
    pub(super) deferred: Deferred,
    pub(super) reopening: Reopening,
    pub(super) tasks: Rc<ReplicaTasks<E>>,
    /// Partitions with replicas on other brokers.
    pub(super) replicated: RefCell<BTreeSet<PartitionKey>>,
    pub(super) throttles: Arc<Throttles>,
    /// Until when this broker is sure that no other leads in its place.
    pub(super) leads_until: Cell<Monotonic>,
    pub(super) is_metadata_frozen: Cell<bool>,
    pub(super) lease_renewed: Notify,
    /// What lanes to followers have to know of this shard.
    pub(super) feeds: RefCell<BTreeMap<LaneId, Rc<Feed>>>,
    /// Lanes that have begun on this shard.
    pub(super) lanes: Cell<u64>,
    /// The registration that has to be in the image before this broker leads or follows: what an older one says was of its
    /// last life.
    awaited_epoch: Cell<Option<BrokerEpoch>>,
    /// Until then clients wait for it.
    awaited_until: Cell<Monotonic>,
    registered: Notify,
    image: RefCell<Arc<MetadataImage>>,
    config: RefCell<Arc<BrokerConfig>>,
    topic_configs: RefCell<HashMap<TopicId, Arc<TopicConfig>>>,
    subscriber: RefCell<Option<Rc<dyn LeadershipSubscriber<E>>>>,
    /// Partitions with requests that wait for an acknowledgement.
    awaited: RefCell<Vec<Rc<Partition<E>>>>,
    /// Log directories whose failure was told.
    pub(super) failed_dirs: Cell<usize>,
    pub(super) moves: Moves,
    stopping: Cell<bool>,
}

/// How often requests that wait for acknowledgements are checked for their time-out.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);

/// How long clients of a broker that has started wait until it knows what has been decided meanwhile.
const NEWS_PATIENCE: Duration = Duration::from_secs(10);

/// Partitions that are looked at between two yields.
pub(super) const VISITED_AT_ONCE: usize = 256;

impl<E: Effects> Drop for ReplicaManager<E> {
    fn drop(&mut self) {
        self.tasks.forget_partitions();
    }
}

impl<E: Effects> ReplicaManager<E> {
    /// No replicas yet. `owns` says which partitions belong to this shard.
    #[must_use]
    pub fn new(
        effects: E,
        node: NodeId,
        logs: Rc<LogManagers<E>>,
        offline: Arc<OfflinePartitions>,
        throttles: Arc<Throttles>,
        config: Arc<BrokerConfig>,
        owns: Owns,
    ) -> Rc<Self> {
        let replicas = Rc::new(Self {
            fetch_waits: FetchWaits::default(),
            producer_starts: RefCell::default(),
            unrouted: RefCell::default(),
            roles: Changes::default(),
            stats: ReplicaStats::default(),
            tasks: ReplicaTasks::new(effects.clone(), Rc::clone(&logs)),
            replicated: RefCell::default(),
            throttles,
            leads_until: Cell::new(Monotonic(u64::MAX)),
            is_metadata_frozen: Cell::new(false),
            lease_renewed: Notify::new(),
            feeds: RefCell::default(),
            lanes: Cell::new(0),
            effects,
            node,
            logs,
            offline,
            owns,
            hosted: RefCell::default(),
            unopened: FetchWaiters::default(),
            log_changes: LogChanges::default(),
            deferred: Deferred::default(),
            reopening: Reopening::default(),
            awaited_epoch: Cell::new(None),
            awaited_until: Cell::new(Monotonic(0)),
            registered: Notify::new(),
            image: RefCell::default(),
            config: RefCell::new(config),
            topic_configs: RefCell::default(),
            subscriber: RefCell::default(),
            awaited: RefCell::default(),
            failed_dirs: Cell::new(0),
            moves: Moves::default(),
            stopping: Cell::new(false),
        });
        replicas.tasks.restoring.follow(&replicas.image(), &replicas.config());
        replicas.effects.spawn(Rc::clone(&replicas).expire_acks());
        replicas
    }

    /// Names who hears of leaderships.
    pub fn subscribe(&self, subscriber: Rc<dyn LeadershipSubscriber<E>>) {
        *self.subscriber.borrow_mut() = Some(subscriber);
    }

    /// Open and delete no more logs, and follow nobody.
    pub fn stop(&self) {
        self.stopping.set(true);
        self.roles.close();
        self.tasks.damaged.close();
        self.tasks.tiers.superseded.close();
        self.tasks.restoring.waiting.close();
        self.registered.notify_all();
    }

    /// Whether this broker is about to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    /// Neither lead nor follow until an image has the registration with this number.
    pub fn await_registration(self: &Rc<Self>, epoch: BrokerEpoch) {
        // A member of a cluster has no lease until a heartbeat of this registration is answered.
        self.leads_until.set(self.effects.clock().now());
        if self.awaited_epoch.replace(Some(epoch)).is_none() {
            self.awaited_until.set(self.effects.clock().now() + NEWS_PATIENCE);
        }
        self.note_registration(&self.image());
    }

    /// Complete when this broker knows what has been decided while it was away, or when it takes too long to find out. Until then it would
    /// tell clients of old leaders, and that new topics are not there.
    pub async fn up_to_date(&self) {
        let is_waiting = || self.may_lag() && !self.stopping.get();
        if is_waiting() {
            let told = pin!(async {
                while is_waiting() {
                    self.registered.notified().await;
                }
            });
            let _in_time = self.effects.clock().finish_by(self.awaited_until.get(), told).await;
        }
    }

    /// Whether there may be changes of which this broker has not heard since it started.
    pub(crate) fn may_lag(&self) -> bool {
        self.awaited_epoch.get().is_some()
    }

    fn note_registration(self: &Rc<Self>, image: &MetadataImage) {
        let own = image.broker(self.node).map(|broker| broker.epoch);
        if self.awaited_epoch.get().is_none_or(|awaited| own.is_none_or(|own| own < awaited)) {
            return;
        }
        self.awaited_epoch.set(None);
        self.registered.notify_all();
        let hosted: BTreeSet<_> = self.hosted.borrow().keys().copied().collect();
        hosted.into_iter().for_each(|(topic, id)| self.apply_settings(image, topic, id));
        self.effects.spawn(Rc::clone(self).delete_strays());
    }

    /// What a log goes by. Nothing is deleted by settings that may have been changed while this broker was away.
    pub(super) fn log_config(&self, config: &TopicConfig) -> LogConfig {
        if self.may_lag() { without_upkeep(config.to_log_config()) } else { config.to_log_config() }
    }

    /// Note that the controller has heard this broker.
    pub fn lead_until(&self, until: Monotonic) {
        self.leads_until.set(until);
        self.lease_renewed.notify_all();
    }

    /// Whether another broker may lead a partition by now, without this one having heard of it: then it acknowledges nothing.
    #[must_use]
    pub fn may_be_deposed(&self, partition: &Partition<E>) -> bool {
        partition.has_other_replicas() && self.effects.clock().now() >= self.leads_until.get()
    }

    /// Take over a new image, of which `delta` says what is new, and the broker's settings that belong to it: the partitions
    /// that are here get their roles and settings before this returns. The future completes when the logs are in line, too.
    pub fn apply_image(
        self: &Rc<Self>,
        image: Arc<MetadataImage>,
        config: &Arc<BrokerConfig>,
        delta: &MetadataDelta,
    ) -> impl Future<Output = ()> + use<E> {
        let is_reconfigured = !Arc::ptr_eq(config, &self.config.borrow());
        if is_reconfigured {
            *self.config.borrow_mut() = Arc::clone(config);
            self.topic_configs.borrow_mut().clear();
        }
        *self.image.borrow_mut() = Arc::clone(&image);
        self.tasks.tiers.image.replace(Arc::clone(&image));
        self.tasks.restoring.follow(&image, config);
        self.tasks.tiers.lookup_timeout.set(config.remote_lookup_timeout());
        for id in delta.topic_configs().chain(delta.removed_topics().map(|topic| topic.id)) {
            self.topic_configs.borrow_mut().remove(&id);
        }
        self.note_registration(&image);
        let reconfigured: BTreeSet<_> = if is_reconfigured {
            // In order, unlike the map: simulations are to be the same each time.
            self.hosted.borrow().keys().copied().collect()
        } else {
            partitions_of(delta.topic_configs().filter_map(|id| image.topic_by_id(id))).collect()
        };
        reconfigured.into_iter().for_each(|(topic, id)| self.apply_settings(&image, topic, id));
        let mut changed: Vec<_> = delta.partitions().filter(|(topic, id)| (self.owns)(*topic, *id)).collect();
        self.defer(&image, &mut changed);
        changed.iter().for_each(|(topic, id)| self.apply_role(&image, *topic, *id));
        let removed = partitions_of(delta.removed_topics());
        let removed: Vec<_> = removed.filter(|(topic, id)| (self.owns)(*topic, *id)).collect();
        let open = removed.iter().filter_map(|(topic, id)| self.hosted(*topic, *id));
        open.for_each(|partition| self.close(&partition));
        let behind = [changed, removed].concat();
        let aligned = (!behind.is_empty()).then(|| self.add_log_changes(behind));
        async move {
            if let Some(aligned) = aligned {
                let _stopping = aligned.await;
            }
        }
    }

    fn apply_settings(&self, image: &MetadataImage, topic_id: TopicId, id: PartitionId) {
        let (Some(partition), Some(topic)) = (self.hosted(topic_id, id), image.topic_by_id(topic_id)) else {
            return;
        };
        partition.log.set_config(self.log_config(&self.topic_config(topic)));
        partition.apply_mirror(topic);
        partition.apply_tiering(topic);
        // It may be throttled now, or no more.
        self.note_role(&partition);
        self.apply_role(image, topic_id, id);
    }

    fn apply_role(&self, image: &MetadataImage, topic_id: TopicId, id: PartitionId) {
        let Some(partition) = self.hosted(topic_id, id) else {
            if self.hosted.borrow().contains_key(&(topic_id, id)) {
                self.tasks.restless.borrow_mut().insert(PartitionKey { topic: topic_id, partition: id });
            }
            return;
        };
        let Some(topic) = image.topic_by_id(topic_id) else { return };
        if let Some(record) = topic.partition(id) {
            self.apply_partition(&partition, record, &self.topic_config(topic));
        }
    }

    /// Give an open partition its role.
    fn apply_partition(&self, partition: &Rc<Partition<E>>, image: &PartitionImage, config: &TopicConfig) {
        if self.may_lag()
            || self.is_misplaced(partition)
            || self.awaits_load(partition)
            || self.discard_if_outdated(partition, image)
            || self.awaits_reset(partition, image)
        {
            return;
        }
        let config = config.of_replicas(image.factor());
        // Most of a topic is as it was; there may be many thousand partitions.
        if partition.is_current(PartitionEpoch(image.partition_epoch), config) {
            return;
        }
        let was_offline = partition.contradiction().is_some();
        let isr_before = partition.look_at_replica(|replica| replica.record().isr.clone());
        let transition = partition.apply_record(image.record(), config);
        self.stats.count(partition, &isr_before, transition);
        if was_offline && partition.contradiction().is_none() {
            self.note_availability(partition);
        }
        self.note_role(partition);
        self.tell(partition, transition);
    }

    /// Have those hear of a role who copy records between brokers.
    pub(super) fn note_role(&self, partition: &Partition<E>) {
        let (key, mut replicated) = (partition.key(), self.replicated.borrow_mut());
        let is_replicated = partition.has_other_replicas();
        let was_replicated = if is_replicated { !replicated.insert(key) } else { replicated.remove(&key) };
        if is_replicated || was_replicated {
            self.roles.note(key);
            self.tasks.restless.borrow_mut().insert(key);
        }
    }

    pub(super) fn tell(&self, partition: &Rc<Partition<E>>, transition: Transition) {
        if matches!(transition, Transition::Elected) {
            partition.log.forget_salvage();
            self.report_unclean_election(partition);
        }
        let Some(subscriber) = self.subscriber.borrow().clone() else { return };
        match transition {
            Transition::Elected => partition.tell_elected(subscriber),
            Transition::Deposed => subscriber.deposed(partition),
            Transition::None | Transition::Fenced => {}
        }
    }

    /// Nobody is served any more; the log is deleted in its turn.
    pub(super) fn close(&self, partition: &Rc<Partition<E>>) {
        let led = partition.leads();
        partition.close();
        if self.replicated.borrow_mut().remove(&partition.key()) {
            self.roles.note(partition.key());
        }
        self.tell(partition, if led { Transition::Deposed } else { Transition::None });
    }

    /// A partition that this node leads, for somebody who knows of the leader epoch `known` ([`LeaderEpoch::NONE`] if of
    /// none).
    ///
    /// # Errors
    /// [`PartitionError`] if there is none, it cannot be read, the epoch is another one (KIP-320), or another node leads.
    pub fn led(
        &self,
        topic_id: TopicId,
        id: PartitionId,
        known: LeaderEpoch,
    ) -> Result<Rc<Partition<E>>, PartitionError> {
        self.checked(topic_id, id, |partition| partition.check_leads(known))
    }

    /// The same for a consumer that may read from followers, too.
    ///
    /// # Errors
    /// [`PartitionError`] as for [`ReplicaManager::led`], if there is no replica here.
    pub fn readable(
        &self,
        topic_id: TopicId,
        id: PartitionId,
        known: LeaderEpoch,
    ) -> Result<Rc<Partition<E>>, PartitionError> {
        self.checked(topic_id, id, |partition| partition.check_has_replica(known))
    }

    #[inline]
    fn checked(
        &self,
        topic_id: TopicId,
        id: PartitionId,
        check: impl FnOnce(&Partition<E>) -> Result<(), PartitionError>,
    ) -> Result<Rc<Partition<E>>, PartitionError> {
        match self.hosted.borrow().get(&(topic_id, id)) {
            Some(Hosted::Online(partition)) => {
                check(partition)?;
                Ok(Rc::clone(partition))
            }
            Some(Hosted::Offline(_, error)) => {
                Err(self.elsewhere(topic_id, id).unwrap_or(error.clone().into()))
            }
            None => Err(self
                .elsewhere(topic_id, id)
                .or_else(|| self.handed_over(PartitionKey { topic: topic_id, partition: id }))
                .unwrap_or(PartitionError::Unknown)),
        }
    }

    /// Who leads a partition instead, if the image says that this node does not.
    fn elsewhere(&self, topic_id: TopicId, id: PartitionId) -> Option<PartitionError> {
        let image = self.image.borrow();
        let partition = image.topic_by_id(topic_id)?.partition(id)?;
        let node = Some(partition.leader).filter(|leader| *leader != PartitionImage::NO_LEADER);
        let leader = CurrentLeader { node, epoch: partition.leader_epoch };
        (node != Some(self.node)).then_some(PartitionError::NotLeader(leader))
    }

    /// A partition whose log is open here, whoever leads it.
    #[must_use]
    pub fn hosted(&self, topic_id: TopicId, id: PartitionId) -> Option<Rc<Partition<E>>> {
        match self.hosted.borrow().get(&(topic_id, id)) {
            Some(Hosted::Online(partition)) => Some(Rc::clone(partition)),
            Some(Hosted::Offline(..)) | None => None,
        }
    }

    /// Note what became of the log of a partition, `None` if it is gone; yield what was there before. Fetches that have met
    /// a partition without a log look again.
    pub(super) fn set_hosted(
        &self,
        topic_id: TopicId,
        id: PartitionId,
        hosted: Option<Hosted<E>>,
    ) -> Option<Hosted<E>> {
        let open = self.hosted(topic_id, id);
        open.inspect(|partition| self.tasks.census.remove(partition));
        if let Some(Hosted::Online(partition)) = &hosted {
            self.tasks.census.add(partition);
        }
        let stays_offline = matches!(hosted, Some(Hosted::Offline(..)));
        let mut all = self.hosted.borrow_mut();
        let before = match hosted {
            Some(hosted) => all.insert((topic_id, id), hosted),
            None => all.remove(&(topic_id, id)),
        };
        drop(all);
        // The damage was in the log that has gone. Its repair would notice that only after a pause.
        if let Some(gone) = before.as_ref().filter(|_| !stays_offline) {
            let name = match gone {
                Hosted::Online(partition) => &partition.name,
                Hosted::Offline(name, _) => name,
            };
            self.problems().clear(Kind::DamageUnderRepair, name);
            self.problems().clear(Kind::DamageWithoutCopy, name);
        }
        self.unopened.wake();
        before
    }

    /// Wake `wait` when there may be more to read in a partition, or something else to say of it. It is forgotten when dropped.
    pub fn register_fetch(&self, topic_id: TopicId, id: PartitionId, wait: &Rc<FetchWait>) {
        match self.hosted(topic_id, id) {
            Some(partition) => partition.register_fetch(wait),
            None => self.unopened.add(wait),
        }
    }

    /// Whether this node leads a partition, or will when its log is open. One that no image names yet may be so new.
    #[must_use]
    pub fn may_lead(&self, topic_id: TopicId, id: PartitionId) -> bool {
        matches!(self.led(topic_id, id, LeaderEpoch::NONE), Ok(_) | Err(PartitionError::Unknown))
    }

    /// Call `visit` with every partition whose log is open here, and let others go on in between.
    pub async fn for_each(&self, mut visit: impl FnMut(&Partition<E>)) {
        let all: Vec<_> = self.hosted.borrow().keys().copied().collect();
        for some in all.chunks(VISITED_AT_ONCE) {
            some.iter()
                .filter_map(|(topic, id)| self.hosted(*topic, *id))
                .for_each(|partition| visit(&partition));
            yield_now().await;
        }
    }

    /// Clock, disk, network.
    pub const fn effects(&self) -> &E {
        &self.effects
    }

    /// Who has the log of a partition, unless it has been deleted.
    #[must_use]
    pub fn manager_of(&self, partition: &Partition<E>) -> Option<&Rc<LogManager<E>>> {
        self.logs.place_of(&partition.log).map(|place| &self.logs.all()[place])
    }

    /// What is wrong with partitions of this broker.
    #[must_use]
    pub const fn offline(&self) -> &Arc<OfflinePartitions> {
        &self.offline
    }

    /// What this broker can do with a partition.
    #[must_use]
    pub fn availability(&self, topic_id: TopicId, id: PartitionId) -> Availability {
        match self.offline.availability(topic_id, id) {
            Availability::Online if self.logs.dirs().are_failed() => Availability::ReadOnly,
            availability => availability,
        }
    }

    /// The broker's settings.
    #[must_use]
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.config.borrow())
    }

    /// The metadata as of the last image.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// Whether the image has a replica of a partition for this shard.
    pub(super) fn is_wanted(&self, topic: &TopicImage, id: PartitionId) -> bool {
        let image = topic.partition(id);
        (self.owns)(topic.id, id) && image.is_some_and(|image| has_replica(image, self.node))
    }

    /// Whether a log of this shard can go: other brokers have the partition, and nothing acknowledged may be on this disk alone.
    pub(super) fn may_delete(&self, topic: &TopicImage, id: PartitionId) -> bool {
        let Some(partition) = topic.partition(id).filter(|_| self.awaited_epoch.get().is_none()) else {
            return false;
        };
        let is_own =
            |directory| self.logs.all().iter().any(|manager| manager.dir().directory_id() == directory);
        !has_replica(partition, self.node)
            && partition.durable.as_ref().is_none_or(|durable| !durable.among.iter().copied().any(is_own))
    }

    /// The settings of a topic, its own and inherited ones.
    #[must_use]
    #[inline]
    pub fn topic_config(&self, topic: &TopicImage) -> Arc<TopicConfig> {
        if let Some(known) = self.topic_configs.borrow().get(&topic.id) {
            return Arc::clone(known);
        }
        let mut resolved = TopicConfig::resolve(&self.config.borrow(), &topic.configs);
        if &*topic.name == TRANSACTION_TOPIC {
            // The record that ends a transaction is larger than the one before it, and no setting may keep it from ending.
            resolved.max_message_bytes = usize::MAX;
        }
        let resolved = Arc::new(resolved);
        // Who has been under way since before a change may ask about an older image: that must not be remembered.
        let image = self.image.borrow();
        if image.topic_by_id(topic.id).is_some_and(|newest| std::ptr::eq(&raw const **newest, topic)) {
            self.topic_configs.borrow_mut().insert(topic.id, Arc::clone(&resolved));
        }
        resolved
    }

    /// Answer `slot` of `wait` when everything below `offset` of a partition is acknowledged as `acks` asks.
    #[inline]
    pub fn wait_for_acks(
        &self,
        partition: &Rc<Partition<E>>,
        acks: Acks,
        offset: Offset,
        slot: usize,
        wait: &Rc<AckWait>,
    ) {
        if partition.wait_for_acks(acks, offset, slot, wait) && !partition.is_awaited.replace(true) {
            self.awaited.borrow_mut().push(Rc::clone(partition));
        }
    }

    /// Answers, now and then, the requests whose time is up.
    async fn expire_acks(self: Rc<Self>) {
        let mut had_lease = true;
        while !self.is_stopping() {
            self.note_failed_dirs().await;
            if had_lease != self.has_lease() {
                had_lease = !had_lease;
                self.wake_replicated_fetches();
            }
            let now = self.effects.clock().now();
            let mut awaited = self.awaited.take();
            awaited.retain(|partition| {
                partition.expire(now, self.may_be_deposed(partition));
                let is_awaited = partition.has_waiting_producers();
                partition.is_awaited.set(is_awaited);
                is_awaited
            });
            self.awaited.borrow_mut().append(&mut awaited);
            self.effects.clock().sleep_until(now + EXPIRY_INTERVAL).await;
        }
    }
}

fn partitions_of<'a>(
    topics: impl Iterator<Item = &'a Arc<TopicImage>>,
) -> impl Iterator<Item = (TopicId, PartitionId)> {
    topics.flat_map(|topic| topic.partition_ids().map(|id| (topic.id, id)))
}

/// The same settings, by which nothing is deleted or compacted.
pub(super) const fn without_upkeep(mut config: LogConfig) -> LogConfig {
    (config.retention_ms, config.retention_bytes) = (None, None);
    config.compaction.lag_min_ms = i64::MAX.cast_unsigned();
    config
}
