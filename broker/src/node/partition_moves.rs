//! Moves partitions between shards while the broker runs: those that `millrace.partition.shards` pins, and those that the balancer chooses.
//! One task on shard 0 makes one move at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use model::TopicPartition;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};

use crate::mesh::balance::{Balancer, HOT_PERCENT, PERIOD, ShardLoad};
use crate::metadata::validate_topic_name;
use crate::replicas::Released;
use crate::shard::append_gate::{close_gates, open_gates};
use crate::shard::controller_requests::{ask_to_alter, controller_answers};
use crate::shard::services::ShardServices;

/// How often the pins are compared with the placement.
const PIN_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a pinned partition has failed to move doubles from [`PIN_INTERVAL`] up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);

struct Mover<E: Effects> {
    shard: Rc<ShardServices<E>>,
    balancer: Balancer,
    /// When the shards were last measured, and the CPU time of each until then. Empty before the first measurement.
    measured: (Monotonic, Vec<Duration>),
    /// Pins that could not be followed: when, and the pause until the next try.
    failed: BTreeMap<(PartitionKey, usize), (Monotonic, Duration)>,
    /// Pins that can never be followed, and have been logged.
    ignored: BTreeSet<(TopicPartition, usize)>,
}

/// Run until the broker stops.
pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>) {
    let clock = shard.effects.clock().clone();
    let measured = (clock.now(), Vec::new());
    let mut mover = Mover {
        shard,
        balancer: Balancer::default(),
        measured,
        failed: BTreeMap::new(),
        ignored: BTreeSet::new(),
    };
    loop {
        clock.sleep(PIN_INTERVAL).await;
        if mover.shard.stopping() {
            return;
        }
        mover.warn_of_useless_pins();
        mover.follow_pins().await;
        if clock.now().since(mover.measured.0) >= PERIOD {
            mover.balance().await;
        }
    }
}

impl<E: Effects> Mover<E> {
    /// The setting accepts any topic name and shard number, as it did in 0.1.0.
    fn warn_of_useless_pins(&mut self) {
        let (config, shards) = (self.shard.config(), self.shard.placement.shards());
        let known = std::mem::take(&mut self.ignored);
        for (partition, &shard) in config.partition_shards() {
            let reason = match validate_topic_name(&partition.topic) {
                Err(reason) => reason,
                Ok(()) if shard >= shards => format!("the last shard is {}", shards - 1),
                Ok(()) => continue,
            };
            let pin = (partition.clone(), shard);
            if !known.contains(&pin) {
                tracing::warn!(%partition, shard, reason, "a pin in millrace.partition.shards is ignored");
            }
            self.ignored.insert(pin);
        }
    }

    async fn follow_pins(&mut self) {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let (config, image) = (shard.config(), shard.image());
        let mut failed = BTreeMap::new();
        for (name, &to) in config.partition_shards() {
            let Some(topic) = image.topic(&name.topic).filter(|it| !it.internal) else { continue };
            let key = PartitionKey { topic: topic.id, partition: name.partition };
            if !leads(shard, key)
                || to >= shard.placement.shards()
                || to == shard.owner(key.topic, key.partition)
            {
                continue;
            }
            let earlier = self.failed.get(&(key, to)).copied();
            if let Some(waiting) = earlier.filter(|(at, pause)| clock.now().since(*at) < *pause) {
                failed.insert((key, to), waiting);
            } else if !move_and_log(shard, key, name, to).await {
                let pause = earlier.map_or(PIN_INTERVAL, |(_, pause)| (pause * 2).min(RETRY_PAUSE_MAX));
                failed.insert((key, to), (clock.now(), pause));
            }
        }
        self.failed = failed;
    }

    /// Measure the shards, and move a partition if that helps. Without a CPU clock there is nothing to go by.
    async fn balance(&mut self) {
        let (shard, now) = (&self.shard, self.shard.effects.clock().now());
        let (config, period) = (shard.config(), now.since(self.measured.0));
        if !config.moves_partitions() || shard.effects.cpu_time().is_zero() {
            self.measured = (now, Vec::new());
            return;
        }
        let cpu_times = shard.call_all(|shard| async move { shard.effects.cpu_time() }).await;
        let mut loads = Vec::with_capacity(cpu_times.len());
        for (index, (after, before)) in cpu_times.iter().zip(&self.measured.1).enumerate() {
            let percent = after.saturating_sub(*before).as_nanos() * 100 / period.as_nanos();
            let mut load = ShardLoad { cpu_percent: percent.try_into().unwrap_or(100), work: Vec::new() };
            if load.cpu_percent >= HOT_PERCENT {
                load.work = shard.call(index, |shard| async move { shard.replicas.take_work().await }).await;
            }
            loads.push(load);
        }
        self.measured = (now, cpu_times);
        let image = shard.image();
        let movable = |key: PartitionKey| {
            let topic = image.topic_by_id(key.topic).filter(|it| !it.internal)?;
            let name = TopicPartition::new(topic.name.clone(), key.partition);
            (leads(shard, key) && !config.partition_shards().contains_key(&name)).then_some(name)
        };
        if let Some((key, to)) = self.balancer.step(&loads, now, |key| movable(key).is_some())
            && let Some(name) = movable(key)
        {
            move_and_log(shard, key, &name, to).await;
        }
    }
}

/// Only a leader can hold back the partition's producers, so followers stay where they are.
fn leads<E: Effects>(shard: &ShardServices<E>, key: PartitionKey) -> bool {
    shard.image().partition(key).is_some_and(|it| it.leader == shard.identity.node_id)
}

/// Return whether the partition has moved.
async fn move_and_log<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    partition: &TopicPartition,
    to: usize,
) -> bool {
    let from = shard.owner(key.topic, key.partition);
    let moved = shard.call(to, move |target| async move { move_here(&target, key, from).await }).await;
    match &moved {
        Ok(pause) => {
            tracing::info!(%partition, from, to, pause_ms = pause.as_millis(), "partition moved to another shard");
        }
        Err(_) if shard.stopping() => {}
        Err(error) => {
            tracing::info!(%partition, from, to, %error, "partition cannot move to another shard yet")
        }
    }
    moved.is_ok()
}

/// Move a partition from the shard `from` to `target`. Return for how long its producers were held back.
async fn move_here<E: Effects>(
    target: &Rc<ShardServices<E>>,
    key: PartitionKey,
    from: usize,
) -> anyhow::Result<Duration> {
    let (claim, to) = (target.replicas.claim(key)?, target.index);
    target.call(from, move |source| async move { source.replicas.prepare_handover(key).await }).await?;
    ensure!(controller_answers(target).await, "the controller does not answer");
    let began = target.effects.clock().now();
    let Some(is_drained) = close_gates(target, (key.topic, key.partition)).await else {
        anyhow::bail!("another replica is moving");
    };
    let moved = async {
        ensure!(is_drained, "earlier produce requests are still waiting");
        let released =
            target.call(from, move |source| async move { release(&source, key, to).await }).await?;
        target.call_all(move |shard| async move { set_owner(&shard, key, to) }).await;
        claim.adopt(released, async |alteration| ask_to_alter(target, key, alteration).await).await
    };
    let moved = moved.await;
    open_gates(target).await;
    moved?;
    target.stats.partition_moved();
    Ok(target.effects.clock().now().since(began))
}

async fn release<E: Effects>(
    source: &Rc<ShardServices<E>>,
    key: PartitionKey,
    to: usize,
) -> anyhow::Result<Released> {
    let claim = source.replicas.claim(key)?;
    let released = claim.release(async |alteration| ask_to_alter(source, key, alteration).await).await?;
    // Before the claim ends, or this shard would open the log again.
    set_owner(source, key, to);
    source.coordinators.shares.forget(key);
    Ok(released)
}

fn set_owner<E: Effects>(shard: &ShardServices<E>, key: PartitionKey, owner: usize) {
    let image = shard.image();
    shard.placement.set_owner((key.topic, key.partition), owner, |topic| !image.was_removed(topic));
}
