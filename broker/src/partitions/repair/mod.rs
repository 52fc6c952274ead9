//! Repairs the damaged replicas of a shard from those of other brokers (docs/internals/repair.md).
//!
//! `storage` restores the bytes. This module gives it the other replicas, tries again, and carries out what `plan` decides after a failure.

pub(crate) mod peers;
mod plan;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use model::{NodeId, PartitionId, TopicPartition, Uuid};
use replication::lane::PartitionKey;
use runtime::sync::{Notify, Semaphore};
use runtime::{Clock, Effects, Monotonic};
use storage::{Log, RepairError, StorageError};

use self::peers::{Peers, Silence};
use self::plan::{Failure, Next, Situation, Verification, decide, lacks_copy};
use crate::health::{Kind, Raised};
use crate::metadata::{CLUSTER_METADATA, PartitionImage, QUEUE_TOPIC, is_queue_topic};
use crate::metrics::RepairStats;
use crate::mutant::{Mutant, planted};
use crate::replicas::Damaged;
use crate::shard::services::ShardServices;

/// What the metadata log is called between brokers. The topic id is Kafka's.
pub(super) const METADATA_LOG: PartitionKey =
    PartitionKey { topic: Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]), partition: PartitionId(0) };

/// Logs of a shard that are repaired at the same time.
const AT_ONCE: usize = 4;

/// The pause after the first failed attempt; each is twice the one before.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// After a failed attempt, the pause is at least this many times its duration, up to [`PAUSE_AFTER_WORK_MAX`].
const PAUSE_PER_WORK: u32 = 2;
const PAUSE_AFTER_WORK_MAX: Duration = Duration::from_secs(60);

/// The repairs of one shard.
struct Repairs {
    running: RefCell<BTreeMap<PartitionKey, Rc<Running>>>,
    turns: Semaphore,
    stats: Cell<RepairStats>,
}

#[derive(Default)]
struct Running {
    /// More damage has been found.
    wake: Notify,
    /// No replica that can be reached has a copy.
    has_no_copy: Cell<bool>,
}

/// The task that repairs one replica, until it has no damage or is gone.
struct Repair<E: Effects> {
    shard: Rc<ShardServices<E>>,
    repairs: Rc<Repairs>,
    running: Rc<Running>,
    key: PartitionKey,
    found_at: Monotonic,
    problem: Option<(Kind, Raised)>,
    verified: Option<Verification>,
}

fn repairs<E: Effects>(shard: &ShardServices<E>) -> Rc<Repairs> {
    shard.extension(|| Repairs {
        running: RefCell::default(),
        turns: Semaphore::new(AT_ONCE),
        stats: Cell::default(),
    })
}

/// Repair this shard's replicas until the broker stops.
pub(crate) async fn run<E: Effects>(shard: Rc<ShardServices<E>>) {
    let repairs = repairs(&shard);
    while !shard.replicas.is_stopping() {
        for key in shard.replicas.newly_damaged().await {
            if let Some(running) = repairs.running.borrow().get(&key) {
                running.wake.notify_one();
                continue;
            }
            let running = Rc::<Running>::default();
            repairs.running.borrow_mut().insert(key, Rc::clone(&running));
            let (shard, repairs) = (Rc::clone(&shard), Rc::clone(&repairs));
            let (effects, found_at) = (shard.effects.clone(), shard.effects.clock().now());
            let repair = Repair { shard, repairs, running, key, found_at, problem: None, verified: None };
            effects.spawn(Box::pin(repair.run()));
        }
    }
}

/// This shard's counters and its number of damaged replicas.
pub(crate) fn stats<E: Effects>(shard: &ShardServices<E>) -> RepairStats {
    let repairs = repairs(shard);
    let running = repairs.running.borrow();
    let without_copy = running.values().filter(|it| it.has_no_copy.get()).count() as u64;
    RepairStats { repairing: running.len() as u64 - without_copy, without_copy, ..repairs.stats.get() }
}

/// Add what a log has had restored to the shard's counters; return whether there was anything.
pub(super) fn count_repaired<E: Effects>(shard: &ShardServices<E>, log: &Log<E>) -> bool {
    let (ranges, bytes) = log.take_repaired();
    repairs(shard).stats.update(|it| RepairStats {
        ranges: it.ranges + ranges,
        bytes: it.bytes + bytes,
        ..it
    });
    ranges > 0
}

/// The shard that has a log.
pub(super) fn owner_of<E: Effects>(shard: &ShardServices<E>, key: PartitionKey) -> usize {
    if key == METADATA_LOG { 0 } else { shard.owner(key.topic, key.partition) }
}

/// A log that is open on this shard.
pub(super) fn log_of<E: Effects>(shard: &ShardServices<E>, key: PartitionKey) -> Option<Rc<Log<E>>> {
    if key == METADATA_LOG {
        let name = TopicPartition::new(CLUSTER_METADATA, key.partition);
        return shard.logs.all().iter().find_map(|manager| manager.log(&name));
    }
    shard.replicas.hosted(key.topic, key.partition).map(|partition| Rc::clone(&partition.log))
}

impl<E: Effects> Repair<E> {
    async fn run(mut self) {
        let (shard, mut pause) = (Rc::clone(&self.shard), PAUSE_MIN);
        let clock = shard.effects.clock();
        while let Some(damaged) = shard.replicas.damage_of(self.key).filter(|_| !shard.stopping()) {
            // Until then the metadata may name replicas that were replaced long ago.
            if shard.replicas.may_lag() {
                clock.sleep(PAUSE_MIN).await;
                continue;
            }
            let turn = self.repairs.turns.acquire(1).await;
            let began = clock.now();
            let outcome = self.attempt(&damaged).await;
            let work = clock.now().since(began);
            drop(turn);
            let Err((failure, cause)) = outcome else {
                pause = PAUSE_MIN;
                runtime::yield_now().await;
                continue;
            };
            self.react(damaged, failure, &cause).await;
            clock.sleep((work * PAUSE_PER_WORK).clamp(PAUSE_MIN, PAUSE_AFTER_WORK_MAX)).await;
            clock.finish_by(clock.now() + (pause - PAUSE_MIN), pin!(self.running.wake.notified())).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        self.repairs.running.borrow_mut().remove(&self.key);
    }

    /// Try once to restore the damaged ranges.
    async fn attempt(&mut self, damaged: &Damaged<E>) -> Result<(), (Failure, RepairError)> {
        let (shard, image) = (Rc::clone(&self.shard), self.shard.image());
        let (mut nodes, isr) =
            image.partition(self.key).map(|it| (it.replicas.to_vec(), it.isr.to_vec())).unwrap_or_default();
        let is_sole = nodes.len() <= 1;
        if !is_sole && self.problem.is_none() {
            self.raise(Kind::DamageUnderRepair, damaged, None);
        }
        // Copying the log again needs a leader, and an election may be waiting for this very replica.
        if damaged.partition.is_none() && matches!(damaged.error, StorageError::Mismatch { .. }) {
            for manager in shard.logs.all() {
                if manager.correct_identity(&damaged.name, self.key.topic).await.unwrap_or(false) {
                    shard.replicas.open_corrected(self.key, &damaged.name);
                    return Ok(());
                }
            }
        }
        // A replica that has been given up while its log is open waits for its replacement.
        let partition = damaged.partition.as_ref().filter(|it| it.is_usable() || it.log.offline().is_some());
        let Some(partition) = partition else {
            return Err(if is_sole {
                (Failure::Lost, RepairError::Lost)
            } else {
                (Failure::Unfit, RepairError::Incompatible)
            });
        };
        nodes.sort_by_key(|node| !isr.contains(node));
        let is_swept = image
            .topic_by_id(self.key.topic)
            .is_some_and(|it| is_queue_topic(&it.name, it.id) && &*it.name == QUEUE_TOPIC);
        let peers = Peers::new(&shard, self.key, nodes, is_swept);
        let outcome = Box::pin(partition.log.repair(&peers)).await;
        count_repaired(&shard, &partition.log);
        let Err(error) = outcome else {
            shard.replicas.resume_repaired(partition);
            return Ok(());
        };
        // An only copy has nothing to fit its log to.
        let error = match error {
            RepairError::Incompatible if is_sole => RepairError::Lost,
            error => error,
        };
        let failure = match &error {
            RepairError::Lost => Failure::Lost,
            RepairError::Unreachable => {
                Failure::Unreachable { is_in_sync: peers.silent.borrow().iter().any(|it| isr.contains(it)) }
            }
            RepairError::Incompatible => Failure::Unfit,
            _ => Failure::Interrupted,
        };
        Err((failure, error))
    }

    async fn react(&mut self, damaged: Damaged<E>, failure: Failure, cause: &RepairError) {
        let situation = self.situation(&damaged, failure);
        let next = situation.map_or(Next::Wait, decide);
        let was_verified = self.verified.is_some_and(|it| it.next.is_none());
        let source = if next == Next::CopyAgain { self.intact_leader(&damaged).await } else { None };
        if source.is_none() {
            self.shard.replicas.forget_intact_source(self.key);
        }
        let has_no_copy = source.is_none() && situation.is_some_and(lacks_copy);
        self.running.has_no_copy.set(has_no_copy);
        self.raise(
            if has_no_copy { Kind::DamageWithoutCopy } else { Kind::DamageUnderRepair },
            &damaged,
            Some(cause),
        );
        if next == Next::StepDown {
            damaged.partition.iter().for_each(|partition| partition.make_way(1));
        }
        // The verification may have taken long.
        let Some(damaged) = self.shard.replicas.damage_of(self.key) else { return };
        // The leader may have got the range since this attempt, and a replica that works should first ask for it once more.
        let may_retry = !was_verified && self.verified.is_some() && situation.is_some_and(|it| it.is_usable);
        if let Some(source) = source.filter(|_| !may_retry)
            && self.situation(&damaged, failure).map(decide) == Some(Next::CopyAgain)
        {
            self.shard.replicas.copy_again(self.key, source, &damaged.error);
        }
    }

    fn situation(&self, damaged: &Damaged<E>, failure: Failure) -> Option<Situation> {
        let (image, here) = (self.shard.image(), self.shard.identity.node_id);
        let (record, partition) = (image.partition(self.key)?, damaged.partition.as_deref());
        let others_in_sync = record.isr.iter().filter(|node| **node != here).count();
        let is_uncommitted = |high_watermark| matches!(damaged.error, StorageError::Corrupt { offset, .. } if offset >= high_watermark);
        Some(Situation {
            failure,
            age: self.age(),
            leads: partition.is_some_and(|it| it.leads()),
            is_usable: partition.is_some_and(|it| it.is_usable()),
            is_committed: !partition.is_some_and(|it| is_uncommitted(it.high_watermark())),
            has_other_leader: ![here, PartitionImage::NO_LEADER].contains(&record.leader),
            is_dispensable: partition.is_none_or(|it| {
                others_in_sync >= it.look_at_replica(|replica| replica.config().min_insync_replicas())
            }),
            is_sole: record.replicas.len() == 1,
        })
    }

    /// The time since the damage was found.
    fn age(&self) -> Duration {
        self.shard.effects.clock().now().since(self.found_at)
    }

    /// The leader, if all of its log is intact. This replica may have the last copy of a range that is not.
    async fn intact_leader(&mut self, damaged: &Damaged<E>) -> Option<NodeId> {
        let leader = self.shard.image().partition(self.key)?.leader;
        let mut verified = Verification::resume(self.verified, leader, self.age());
        while let Some(from) = verified.next.filter(|_| !planted(Mutant::DiscardsUnverified)) {
            self.shard.replicas.forget_intact_source(self.key);
            let next = match peers::verify(&self.shard, leader, (self.key, from)).await {
                Ok((true, next)) if !self.shard.stopping() => next,
                // A broker of 0.2.0 cannot tell, and a replica that is offline has no other way back.
                Err(Silence::Unsupported) if damaged.partition.as_ref().is_none_or(|it| !it.is_usable()) => {
                    None
                }
                _ => return None,
            };
            verified = verified.advance(next, self.age());
            self.verified = Some(verified);
        }
        Some(leader)
    }

    /// Report the problem, and log it when it changes.
    fn raise(&mut self, kind: Kind, damaged: &Damaged<E>, cause: Option<&RepairError>) {
        let Damaged { name, error, .. } = damaged;
        if kind == Kind::DamageWithoutCopy && self.problem.as_ref().is_none_or(|(before, _)| *before != kind)
        {
            let cause = cause.map(ToString::to_string);
            tracing::error!(partition = %name, %error, cause, "cannot repair a damaged log; trying again");
        }
        let text = cause.map_or_else(|| error.to_string(), |cause| format!("{error}; {cause}"));
        self.problem = Some((kind, self.shard.replicas.problems().raise_scoped(kind, name, text)));
    }
}
