//! The coordinators of this shard: which internal topic has which machine.

use std::rc::Rc;
use std::sync::Arc;

use model::Ticket;
use runtime::Effects;

use super::pattern_matching::PatternMatching;
use super::shares::SharePartitions;
use super::transactions::{TransactionConfig, TransactionCoordinator};
use crate::config::{BrokerConfig, millis};
use crate::coordination::elected::ElectedCoordinators;
use crate::coordination::groups::{
    DeletedTopics, GroupConfig, GroupCoordinator, GroupMemory, GroupNotice, RemovalCheck,
};
use crate::metadata::{GROUP_TOPIC, MetadataImage, TRANSACTION_TOPIC, TopicImage};
use crate::replicas::{Partition, ReplicaManager};

/// All coordinators of one shard. Lives on every shard.
pub struct Coordinators<E: Effects> {
    effects: E,
    /// What all groups take.
    pub group_memory: GroupMemory,
    transaction_memory: GroupMemory,
    /// Of consumer groups.
    pub groups: Rc<ElectedCoordinators<E, Rc<Partition<E>>, GroupCoordinator>>,
    /// What share groups have in flight in the partitions that are led here.
    pub(crate) shares: SharePartitions,
    /// Runs the regular expressions that clients send.
    pub(crate) patterns: PatternMatching<E>,
    /// Of transactions.
    pub transactions: Rc<ElectedCoordinators<E, Rc<Partition<E>>, TransactionCoordinator>>,
}

impl<E: Effects> Coordinators<E> {
    /// None yet, over the partitions of `replicas`; groups and their offsets may take about `group_bytes_max`, and transactional ids as much.
    #[must_use]
    pub fn new(effects: &E, replicas: &Rc<ReplicaManager<E>>, group_bytes_max: usize) -> Self {
        let offline = Arc::clone(replicas.offline());
        let hosting = Rc::clone(replicas);
        let may_lead = move |(topic_id, id)| hosting.may_lead(topic_id, id);
        let transactions =
            ElectedCoordinators::new(effects.clone(), Arc::clone(&offline), Box::new(may_lead.clone()));
        let groups = ElectedCoordinators::new(effects.clone(), offline, Box::new(may_lead));
        let transaction_memory = GroupMemory::with_warning(
            group_bytes_max,
            "memory limit for transactional ids reached: new ids are refused; lower transactional.id.expiration.ms",
        );
        Self {
            effects: effects.clone(),
            patterns: PatternMatching::new(effects.clone()),
            group_memory: GroupMemory::new(group_bytes_max),
            transaction_memory,
            groups,
            shares: SharePartitions::default(),
            transactions,
        }
    }

    /// This shard leads `partition` in a new epoch: if its topic has coordinators, one starts to load.
    pub fn elected(
        &self,
        partition: &Rc<Partition<E>>,
        config: &Arc<BrokerConfig>,
        image: &Arc<MetadataImage>,
    ) {
        if &*partition.name.topic == GROUP_TOPIC {
            let removed = GroupNotice::RemovedBefore(removed_topics(image));
            let config = group_config(config, image, &self.group_memory);
            if let Some(runner) = self.groups.start(Rc::clone(partition), config, Some(removed)) {
                self.effects.spawn(self.patterns.clone().serve(runner));
            }
        } else if &*partition.name.topic == TRANSACTION_TOPIC {
            let config = TransactionConfig {
                expiration_ms: millis(config.transactional_id_expiration()),
                first_ticket: Ticket {
                    coordinator_epoch: partition.leader_epoch().0,
                    number: partition.log.log_end_offset().0,
                },
                memory: self.transaction_memory.clone(),
            };
            self.transactions.elected(Rc::clone(partition), config, None);
        }
    }

    /// This shard does not lead `partition` any more.
    pub fn resign(&self, partition: &Partition<E>) {
        self.groups.resign((partition.topic_id, partition.name.partition));
        self.transactions.resign((partition.topic_id, partition.name.partition));
    }

    /// The broker shuts down.
    pub fn stop(&self) {
        self.groups.stop();
        self.transactions.stop();
    }

    /// Topics were deleted somewhere in the cluster; what coordinators know about them goes as well.
    pub fn topics_deleted<'a>(&self, topics: impl Iterator<Item = &'a Arc<TopicImage>>) {
        let mut deleted = DeletedTopics::new();
        for topic in topics {
            deleted.entry(Arc::clone(&topic.name)).or_default().push(topic.id);
        }
        if !deleted.is_empty() {
            self.groups.notify_all(&GroupNotice::TopicsDeleted(Rc::new(deleted)));
        }
    }
}

/// Topics that were removed, as far as `image` knows. One that it does not know may be too new for it, unless it comes
/// from a record without an id: such are old.
fn removed_topics(image: &Arc<MetadataImage>) -> RemovalCheck {
    let image = Arc::clone(image);
    RemovalCheck::new(move |name, id| image.was_removed(id) || (id.is_zero() && image.topic(name).is_none()))
}

fn group_config(config: &Arc<BrokerConfig>, image: &Arc<MetadataImage>, memory: &GroupMemory) -> GroupConfig {
    let millis_i32 = |duration| i32::try_from(millis(duration)).unwrap_or(i32::MAX);
    GroupConfig {
        min_session_timeout_ms: millis_i32(config.group_session_timeout_min()),
        max_session_timeout_ms: millis_i32(config.group_session_timeout_max()),
        initial_rebalance_delay_ms: millis(config.group_initial_rebalance_delay()),
        group_size_max: config.group_size_max(),
        offset_metadata_max: config.offset_metadata_bytes_max(),
        offsets_retention_ms: i64::try_from(millis(config.offsets_retention())).unwrap_or(i64::MAX),
        offsets_retention_check_interval_ms: millis(config.offsets_retention_check_interval()),
        memory: memory.clone(),
        image: Arc::clone(image),
        broker: Arc::clone(config),
    }
}
