//! **Invariants** of the durability rule, looked at behind every step of every replica, and of the metadata, behind every image:
//!
//! - an epoch has one leader, in one life of its broker; a term has one active controller;
//! - a high watermark does not fall within a life, except when a repair reopens a follower's log;
//! - a view does not fall at all, and is of a log that is durable up to its epoch's start;
//! - what was acknowledged is in the log of every later leader, and of whoever may be elected;
//! - it is durable, under a view of its epoch or a later one, in as many of the directories on record as the record says; none of them is
//!   deleted, and those of the ISR are among them;
//! - all brokers have the same image at the same offset, and in these the registrations of a broker rise;
//! - no crash makes a directory look as if it had been rolled back.
//!
//! Source: docs/internals/replication.md.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use broker::metadata::MetadataImage;
use broker::node::simulated;
use broker::replicas::{Changes, Partition};
use broker::shard::services::ShardServices;
use futures_util::future::select;
use model::{DirectoryId, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use replication::lane::{LogExtent, PartitionKey};
use replication::{PartitionRecord, PartitionReplica};
use runtime::sim::SimEffects;
use runtime::{Clock, Effects};

use super::STAGE;
use super::plan::VOLATILE;

/// What has been seen of all brokers.
#[derive(Default)]
pub(crate) struct Rule {
    /// How often each broker has ended.
    lives: BTreeMap<NodeId, u64>,
    images: BTreeMap<Offset, Arc<MetadataImage>>,
    /// The image of each broker that was last checked, and its end offset.
    checked: BTreeMap<NodeId, (Offset, Arc<MetadataImage>)>,
    /// Records of the newest image, which are expensive to build for every step.
    records: BTreeMap<PartitionKey, Option<PartitionRecord>>,
    controllers: BTreeMap<LeaderEpoch, NodeId>,
    partitions: BTreeMap<PartitionKey, Seen>,
    /// Every shard that has been watched.
    shards: Vec<(Life, Weak<ShardServices<SimEffects>>)>,
}

/// A broker, and how often it had ended before.
type Life = (NodeId, u64);

#[derive(Default)]
struct Seen {
    leaders: BTreeMap<LeaderEpoch, Life>,
    acknowledged: Option<Acknowledged>,
    /// As each was last seen, also if its broker is down.
    replicas: BTreeMap<DirectoryId, Replica>,
}

#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    end: Offset,
    /// Of the last record.
    epoch: Option<LeaderEpoch>,
    /// In which epoch it was acknowledged, and whether there was no other replica then, and so no view.
    by: (LeaderEpoch, bool),
}

#[derive(Debug)]
struct Replica {
    life: Life,
    partition_epoch: PartitionEpoch,
    leads_in: Option<LeaderEpoch>,
    log: LogExtent,
    durable_end: Offset,
    high_watermark: Offset,
    view: LeaderEpoch,
    /// Its log may have been replaced since, by one that the watcher has yet to find.
    is_distrusted: bool,
    is_sole: bool,
    /// Its log has failed to open since, so the watcher cannot see it being deleted.
    was_unopened: bool,
}

impl Replica {
    fn of(partition: &Partition<SimEffects>, replica: &PartitionReplica, life: Life) -> Self {
        Self {
            life,
            partition_epoch: replica.record().partition_epoch,
            leads_in: partition.leads().then(|| replica.epoch()),
            log: LogExtent { end: replica.log_end(), ..partition.extent() },
            durable_end: replica.durable_end(),
            high_watermark: replica.high_watermark(),
            view: replica.view(),
            is_distrusted: replica.is_distrusted(),
            is_sole: replica.record().replicas.len() == 1,
            was_unopened: false,
        }
    }

    fn epoch_before(&self, end: Offset) -> Option<LeaderEpoch> {
        self.log
            .epochs
            .iter()
            .rfind(|(_, start)| *start < end && self.log.start < end)
            .map(|(epoch, _)| *epoch)
    }

    /// Whether `record` took the replica out of `directory` before `now`. Then `now` may be a new log, even if the watcher missed the deletion.
    fn was_removed(&self, record: &PartitionRecord, directory: DirectoryId, now: &Self) -> bool {
        let epoch = record.partition_epoch;
        let has_left = epoch < now.partition_epoch && !record.replicas.contains_key(&self.life.0);
        (self.partition_epoch..=now.partition_epoch).contains(&epoch)
            && (has_left || self.was_unopened)
            && !record.durable.among.contains(&directory)
    }

    fn has(&self, it: Acknowledged) -> bool {
        self.log.end >= it.end
            && self.epoch_before(it.end).zip(it.epoch).is_none_or(|(own, epoch)| own == epoch)
    }
}

/// Look at the replicas of a shard whenever they change, as long as it lives.
pub(super) async fn watch(shard: Rc<ShardServices<SimEffects>>) {
    let stage = STAGE.with_borrow(Clone::clone).expect("a run has one");
    let (clock, changes) = (shard.effects.clock(), Rc::new(Changes::default()));
    let mut known: BTreeMap<PartitionKey, (Rc<Partition<SimEffects>>, DirectoryId)> = BTreeMap::new();
    stage.rule.borrow_mut().add_shard(&shard);
    stage.logs.borrow_mut().extend((shard.index > 0).then(|| Rc::downgrade(&shard.logs)));
    let report =
        |checked: Result<(), String>| checked.unwrap_or_else(|what| stage.oracle.broke("rule", what));
    loop {
        report(stage.rule.borrow_mut().see_metadata(&shard));
        if stage.has_intact_directories && simulated::suspects_rollback(&shard) {
            report(Err(format!("{} has lost what it acknowledged, or believes so", shard.identity.node_id)));
        }
        for (key, (it, directory)) in known.extract_if(.., |key, (it, _)| {
            // One that moves is not hosted for a moment, and has its log all the same.
            let is_open = shard
                .replicas
                .manager_of(it)
                .is_some_and(|manager| manager.log(&it.name).is_some_and(|log| Rc::ptr_eq(&log, &it.log)));
            shard
                .replicas
                .hosted(key.topic, key.partition)
                .map_or(!is_open && !shard.stopping(), |now| !Rc::ptr_eq(it, &now))
        }) {
            if it.log.was_closed_by_repair() {
                stage.rule.borrow_mut().see_closed_by_repair(key, directory);
            } else if !it.log.was_released()
                && shard
                    .replicas
                    .hosted(key.topic, key.partition)
                    .is_none_or(|now| !Rc::ptr_eq(&it.log, &now.log))
            {
                report(stage.rule.borrow_mut().see_deleted(key, directory));
            }
        }
        for (topic, id, _) in
            shard.image().partitions_on(shard.identity.node_id).filter(|(topic, ..)| &*topic.name != VOLATILE)
        {
            if shard.replicas.offline().find(topic.id, id).is_some_and(|it| !it.is_readable) {
                let key = PartitionKey { topic: topic.id, partition: id };
                stage.rule.borrow_mut().see_unopened(key, shard.identity.node_id);
            }
            let Some(partition) =
                shard.replicas.hosted(topic.id, id).filter(|it| !known.contains_key(&it.key()))
            else {
                continue;
            };
            partition.watch(&changes);
            changes.note(partition.key());
            let directory = partition.log.log_dir().directory_id();
            known.insert(partition.key(), (partition, directory));
        }
        let steps = pin!(async {
            loop {
                for (partition, directory) in changes.next().await.iter().filter_map(|key| known.get(key)) {
                    let seen = partition.look_at_replica(|replica| {
                        stage.rule.borrow_mut().see(partition, replica, *directory)
                    });
                    report(seen.map_err(|what| format!("{}: {what}", partition.name)));
                }
            }
        });
        clock.finish_by(clock.now() + LOOK, select(pin!(shard.current.image_changed()), steps)).await;
    }
}

/// How often logs are looked for that have been opened.
const LOOK: Duration = Duration::from_millis(50);

impl Rule {
    /// Note that what a broker has in memory is gone.
    pub(crate) fn ended(&mut self, node: NodeId) {
        *self.lives.entry(node).or_default() += 1;
    }

    /// How often a broker has ended.
    pub(crate) fn life_of(&self, node: NodeId) -> u64 {
        self.lives.get(&node).copied().unwrap_or(0)
    }

    /// The highest high watermark that a leader of the partition has had.
    pub(crate) fn acknowledged(&self, key: PartitionKey) -> Offset {
        self.partitions.get(&key).and_then(|seen| seen.acknowledged).map_or(Offset::ZERO, |it| it.end)
    }

    fn add_shard(&mut self, shard: &Rc<ShardServices<SimEffects>>) {
        let node = shard.identity.node_id;
        self.shards.push(((node, *self.lives.entry(node).or_default()), Rc::downgrade(shard)));
    }

    /// The replica in a directory as it is now. A log can be opened, catch up and join the ISR before its shard's watcher finds it.
    fn look_up(&self, key: PartitionKey, directory: DirectoryId) -> Option<Replica> {
        let mut running = self.shards.iter().filter(|(life, _)| self.lives[&life.0] == life.1);
        running.find_map(|(life, shard)| {
            let partition = shard.upgrade()?.replicas.hosted(key.topic, key.partition)?;
            (partition.is_usable() && partition.log.log_dir().directory_id() == directory)
                .then(|| Replica::of(&partition, &partition.look_at_replica(PartitionReplica::clone), *life))
        })
    }

    /// The newest metadata that anybody has.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.images.values().next_back().cloned().unwrap_or_default()
    }

    fn see_metadata(&mut self, shard: &ShardServices<SimEffects>) -> Result<(), String> {
        let Some(controller) = shard.controller.as_ref().filter(|it| !it.is_alone()) else { return Ok(()) };
        let (node, end, image) = (shard.identity.node_id, controller.committed_offset(), controller.image());
        if let Some(term) = controller
            .leads()
            .then(|| controller.log_progress())
            .filter(|it| it.leader == Some(node))
            .map(|it| it.leader_epoch)
            && *self.controllers.entry(term).or_insert(node) != node
        {
            return Err(format!("two controllers in term {term}"));
        }
        let checked = self.checked.insert(node, (end, Arc::clone(&image)));
        if checked.is_some_and(|(at, checked)| at == end && Arc::ptr_eq(&checked, &image)) {
            return Ok(());
        }
        self.records.clear();
        if let Some((_, before)) = self.images.range(..end).next_back()
            && let Some(broker) = image.brokers().find(|it| {
                before
                    .broker(it.id)
                    .is_some_and(|was| was.incarnation != it.incarnation && was.epoch >= it.epoch)
            })
        {
            return Err(format!("a registration does not rise: {broker:?}"));
        }
        let first = self.images.entry(end).or_insert_with(|| Arc::clone(&image));
        let is_same = first.topics().eq(image.topics()) && first.brokers().eq(image.brokers());
        if is_same { Ok(()) } else { Err(format!("{node} has other metadata at {end}")) }
    }

    /// The log is opened again as after a crash, so a follower knows its high watermark only from the last checkpoint.
    fn see_closed_by_repair(&mut self, key: PartitionKey, directory: DirectoryId) {
        let replica = self.partitions.entry(key).or_default().replicas.get_mut(&directory);
        if let Some(follower) = replica.filter(|it| it.leads_in.is_none()) {
            follower.high_watermark = Offset::ZERO;
        }
    }

    fn see_unopened(&mut self, key: PartitionKey, node: NodeId) {
        let replicas = self.partitions.entry(key).or_default().replicas.values_mut();
        replicas.filter(|it| it.life.0 == node).for_each(|it| it.was_unopened = true);
    }

    /// A follower can append, report that to its leader and fail, all before the watcher runs. Only this progress is noted.
    fn see_unusable(
        &mut self,
        partition: &Partition<SimEffects>,
        replica: &PartitionReplica,
        directory: DirectoryId,
    ) {
        let now = Replica::of(partition, replica, (replica.node(), self.life_of(replica.node())));
        let seen = self.partitions.get_mut(&partition.key()).and_then(|it| it.replicas.get_mut(&directory));
        if let Some(before) = seen.filter(|it| it.life == now.life) {
            before.durable_end = before.durable_end.max(now.durable_end);
            if now.log.end > before.log.end {
                before.log = now.log;
            }
        }
    }

    fn see_deleted(&mut self, key: PartitionKey, directory: DirectoryId) -> Result<(), String> {
        self.partitions.entry(key).or_default().replicas.remove(&directory);
        let (image, feature) = (self.image(), format!("millrace.rolledback.{directory}"));
        // A compacted log that was rolled back is copied again, and counts as no copy although it is on record.
        let is_rolled_back = image.brokers().flat_map(|it| &it.features).any(|it| it.name == feature);
        match image.partition(key).map(|it| it.record()) {
            Some(record) if record.durable.among.contains(&directory) && !is_rolled_back => {
                Err(format!("deleted from {directory}: {record:?}"))
            }
            _ => Ok(()),
        }
    }

    fn see(
        &mut self,
        partition: &Partition<SimEffects>,
        replica: &PartitionReplica,
        directory: DirectoryId,
    ) -> Result<(), String> {
        if !replica.is_replica() {
            return Ok(());
        }
        if !partition.is_usable() {
            self.see_unusable(partition, replica, directory);
            return Ok(());
        }
        replica.check_invariants();
        if replica.disputes_leader() {
            return Err(format!("its leader lacks committed records: {replica:?}"));
        }
        let life = (replica.node(), *self.lives.entry(replica.node()).or_default());
        let now = Replica::of(partition, replica, life);
        // This shard can act on committed metadata before the watcher of the controller's shard has run.
        if self
            .image()
            .partition(partition.key())
            .is_some_and(|it| it.partition_epoch < now.partition_epoch.0)
        {
            let shards = self.shards.iter().filter(|it| it.0 == life).filter_map(|it| it.1.upgrade());
            Vec::from_iter(shards).iter().try_for_each(|shard| self.see_metadata(shard))?;
        }
        let newest = self.image().partition(partition.key()).map_or(LeaderEpoch(0), |it| it.unclean_epoch);
        let unclean_epoch = newest.max(replica.record().unclean_epoch);
        let (seen, is_sole) =
            (self.partitions.entry(partition.key()).or_default(), replica.record().replicas.len() == 1);
        // An unclean election gives up what was acknowledged before it.
        let is_given_up = |epoch: LeaderEpoch| unclean_epoch > epoch.max(LeaderEpoch(0));
        seen.acknowledged.take_if(|it| is_given_up(it.by.0));
        if let Some(before) = seen.replicas.get(&directory).filter(|it| !is_given_up(it.view))
            && before.life == life
            && (now.view < before.view || now.high_watermark < before.high_watermark)
            && !(self.images.values().filter_map(|image| image.partition(partition.key())))
                .any(|it| before.was_removed(&it.record(), directory, &now))
        {
            return Err(format!("went back from {before:?} to {now:?}"));
        }
        if now.view == replica.epoch() && replica.epoch_start().is_some_and(|start| now.durable_end < start) {
            return Err(format!("a view without its records: {replica:?}"));
        }
        if let Some(epoch) = now.leads_in.filter(|it| !is_given_up(*it)) {
            if !is_sole && *seen.leaders.entry(epoch).or_insert(life) != life {
                return Err(format!("two leaders in epoch {epoch}"));
            }
            let end = now.high_watermark;
            if end > seen.acknowledged.map_or(Offset::ZERO, |it| it.end) {
                let last = now.epoch_before(end);
                // A new leader may have heard of it from the one before, and one that was not seen with others may have been alone.
                let is_own = replica.epoch_start().is_some_and(|start| end > start);
                let by = if is_own && seen.replicas.get(&directory).is_some_and(|it| !it.is_sole) {
                    (epoch, is_sole)
                } else {
                    (epoch, true)
                };
                seen.acknowledged = Some(Acknowledged { end, epoch: last, by });
            }
        }
        let is_first_look = seen.replicas.insert(directory, now).is_none_or(|before| before.life != life);
        let (key, image) = (partition.key(), self.image());
        // A power cut just after a move can hide that the original was deleted. It says nothing about a later copy in that directory.
        if is_first_look
            && let Some(record) = image.partition(key).map(|it| it.record())
            && record.replicas.get(&life.0) == Some(&directory)
            && let Some(broker) = image.broker(life.0)
        {
            self.partitions.entry(key).or_default().replicas.retain(|other, it| {
                it.life == life || !broker.directories.contains(other) || record.durable.among.contains(other)
            });
        }
        self.records.entry(key).or_insert_with(|| image.partition(key).map(|it| it.record()));
        self.check_acknowledged(key)
    }

    fn check_acknowledged(&self, key: PartitionKey) -> Result<(), String> {
        let seen = &self.partitions[&key];
        let (Some(it), Some(record)) = (seen.acknowledged, &self.records[&key]) else {
            return Ok(());
        };
        let broken = |what| Err(format!("{it:?} {what}: {record:?}, {:?}", seen.replicas));
        let (epoch, needs_no_view) = it.by;
        for (directory, replica) in
            seen.replicas.iter().filter(|(_, replica)| self.lives[&replica.life.0] == replica.life.1)
        {
            if record.replicas.get(&replica.life.0).is_some_and(|recorded| {
                recorded != directory
                    && self.image().broker(replica.life.0).is_some_and(|it| it.directories.contains(recorded))
            }) {
                // It has been moved.
                continue;
            }
            let may_lead = match record.compares_logs() {
                true => record.leader == Some(replica.life.0),
                false => record.isr.union(&record.elr).any(|node| *node == replica.life.0),
            };
            let successor = replica.is_distrusted.then(|| self.look_up(key, *directory)).flatten();
            if (may_lead || replica.leads_in >= Some(epoch)) && !successor.as_ref().unwrap_or(replica).has(it)
            {
                return broken("is not with everybody who may lead");
            }
        }
        if !record.isr.iter().all(|node| record.durable.among.contains(&record.replicas[node])) {
            return broken("is in directories that are not on record");
        }
        let is_copy = |replica: &Replica| {
            replica.has(it) && replica.durable_end >= it.end && (needs_no_view || replica.view >= epoch)
        };
        // One that was opened just now has not been looked at yet.
        let copies = record.durable.directories().filter(|directory| {
            seen.replicas.get(directory).is_none_or(|replica| {
                let is_outdated = replica.is_distrusted || self.lives[&replica.life.0] != replica.life.1;
                is_copy(replica)
                    || (is_outdated && self.look_up(key, *directory).as_ref().is_some_and(is_copy))
            })
        });
        if copies.count() < record.durable.copies { broken("is not durable often enough") } else { Ok(()) }
    }
}
