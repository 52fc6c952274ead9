//! Visits a shard's tiered partitions once in each task interval. A round never waits for the bucket.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::TopicId;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, yield_now};
use tiering::{Policy, apply_local_retention};

use super::failures::ReadFailures;
use super::leading::Leadership;
use super::task_interval;
use crate::config::{TopicConfig, tiered_topics};
use crate::health::{Kind, Subject};
use crate::metadata::TopicImage;
use crate::metrics::tiers::TierStats;
use crate::replicas::Partition;
use crate::replicas::tier::NO_BUCKET;
use crate::shard::services::ShardServices;

/// How soon a nearly full disk starts a round, and a changed rate limit applies.
const TICK: Duration = Duration::from_secs(1);

/// The policy of each topic. It holds for as long as the replica manager keeps the same [`TopicConfig`].
#[derive(Default)]
pub(super) struct Policies(RefCell<BTreeMap<TopicId, (Arc<TopicConfig>, Policy)>>);

impl Policies {
    pub(super) fn of<E: Effects>(&self, shard: &ShardServices<E>, topic: &TopicImage) -> Policy {
        let (config, mut all) = (shard.replicas.topic_config(topic), self.0.borrow_mut());
        if all.get(&topic.id).is_none_or(|(known, _)| !Arc::ptr_eq(known, &config)) {
            all.insert(topic.id, (config, tiered_topics::policy(&shard.replicas.config(), &topic.configs)));
        }
        all[&topic.id].1
    }
}

/// The figures of the last round, and the age of the backup.
pub(crate) fn stats<E: Effects>(shard: &ShardServices<E>) -> TierStats {
    let complete_ms = shard.replicas.tiers().remote.get().and_then(|_| shard.image().backup()?.complete_ms);
    let backup_age_ms =
        complete_ms.map(|at| shard.effects.clock().unix_ms().saturating_sub(at).max(0).unsigned_abs());
    TierStats {
        backup_age_ms,
        ..shard.existing_extension::<Cell<TierStats>>().map(|it| it.get()).unwrap_or_default()
    }
}

pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, reads: Rc<ReadFailures>) {
    let (clock, tiers, interval) = (shard.effects.clock(), shard.replicas.tiers(), task_interval(&shard));
    let (policies, mut leaderships, mut next_round) = (Rc::default(), BTreeMap::new(), clock.now());
    while !shard.stopping() {
        let has_blocks = tiers.remote.get().is_some_and(|it| it.free_unused());
        if tiers.hosted.borrow().is_empty() && leaderships.is_empty() && reads.is_empty() && !has_blocks {
            tiers.added.notified().await;
        }
        let config = shard.config();
        let _raised = config.remote().is_none().then(|| {
            shard.replicas.problems().raise_scoped(Kind::UploadsFailing, Subject::Broker, NO_BUCKET)
        });
        if let Some(remote) = config.remote() {
            remote.traffic.uploads.limit(config.remote_copy_bytes_per_s());
            remote.traffic.downloads.limit(config.remote_fetch_bytes_per_s());
        }
        clock.sleep(interval.min(TICK)).await;
        reads.expire(clock.now());
        let is_due = clock.now() >= next_round || shard.logs.all().iter().any(|it| it.is_short_after(0));
        if is_due && !shard.replicas.may_lag() {
            next_round = clock.now() + interval;
            let stats = Box::pin(round(&shard, &policies, &mut leaderships)).await;
            shard.extension(Cell::default).set(stats);
        }
    }
}

async fn round<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    policies: &Rc<Policies>,
    leaderships: &mut BTreeMap<PartitionKey, Rc<Leadership<E>>>,
) -> TierStats {
    let (hosted, mut stats) = (&shard.replicas.tiers().hosted, TierStats::default());
    policies.0.borrow_mut().retain(|_, (config, _)| Arc::strong_count(config) > 1);
    let keys = hosted.borrow().clone();
    for key in keys {
        yield_now().await;
        let running = leaderships.remove(&key).inspect(|it| it.due.notify_one()).filter(|it| it.is_current());
        let tiered =
            shard.replicas.hosted(key.topic, key.partition).and_then(|it| Some((it.pointer()?.1, it)));
        let Some((pointer, partition)) = tiered else {
            hosted.borrow_mut().remove(&key);
            continue;
        };
        leaderships
            .extend(running.or_else(|| Leadership::begin(shard, &partition, policies)).map(|it| (key, it)));
        if partition.leads() {
            stats.remote_bytes += pointer.bytes;
            stats.lag_bytes += partition.log.closed_bytes_after(pointer.floor());
        }
        free_disk(shard, &partition, policies).await;
    }
    stats
}

pub(super) async fn free_disk<E: Effects>(
    shard: &ShardServices<E>,
    partition: &Partition<E>,
    policies: &Policies,
) {
    let policy = shard.image().topic_by_id(partition.topic_id).map(|topic| policies.of(shard, topic));
    if let (Some((_, pointer)), Some(policy), None) = (partition.pointer(), policy, partition.log.offline())
        && let Err(error) =
            apply_local_retention(&partition.log, &pointer, &policy, shard.effects.clock().unix_ms()).await
        && partition.log.offline().is_none()
    {
        tracing::warn!(partition = %partition.name, %error, "local retention failed");
    }
}
