//! Puts the list of problems together: what has been raised on this node, what its statistics show, and what the metadata shows.
//! The admin port, `millrace cluster` and the console all read the result. Everything here runs on shard 0.

mod metadata;
mod nodes;
mod support;
mod targets;

use std::cell::Cell;
use std::rc::Rc;

use client::cluster::Diagnosis;
use runtime::Effects;

pub(crate) use self::metadata::cluster_stats;
pub(crate) use self::nodes::{Question, answer_node, ask, of_cluster};
pub(crate) use self::support::MetricsSource;
pub(crate) use self::targets::{MissingTargets, kept_dead_letters};
use crate::config::NodeRole;
use crate::health::Kind;
use crate::listeners::shedding::is_shedding;
use crate::metrics::{Assessment, OfflineStats, ReplicationStats, ShardStats};
use crate::queues::store;
use crate::shard::services::ShardServices;

/// Where the numbers of replicas that are out of sync come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Census {
    /// Count the partitions that have changed.
    Fresh,
    /// Use the last count, which the publisher of statistics takes every second.
    Last,
}

/// A shard's under-replicated partitions, those below the minimum, and its replicas that are out of sync.
#[derive(Default)]
struct LastCensus(Cell<[u64; 3]>);

/// Keep a shard's count for [`Census::Last`].
pub(crate) fn note_census<E: Effects>(shard: &ShardServices<E>, stats: &ReplicationStats) {
    shard.extension(LastCensus::default).0.set([
        stats.under_replicated,
        stats.under_min_isr,
        stats.out_of_sync,
    ]);
}

/// The problems of this node and of its cluster's metadata.
pub(crate) async fn assess<E: Effects>(shard: &Rc<ShardServices<E>>, census: Census) -> Assessment {
    let parts = shard.call_all(move |shard| async move { of_shard(&shard, census).await }).await;
    let (mut shards, stores): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    let (node, outline) = (shard.identity.node_id.0, metadata::outline(shard).await);
    shards[0].cluster = cluster_stats(shard).await;
    let mut assessment = Assessment::of_stats(node, &shards);
    let is_refused = shard.controller.as_ref().is_some_and(|it| !it.is_available() && !it.is_disk_stalled());
    let counts = [
        (Kind::Refused, u64::from(is_refused)),
        (Kind::FeatureLevelHeld, u64::from(metadata::is_level_held_back(shard))),
        (Kind::StoresLoading, stores.iter().map(|[loading, _]| loading).sum()),
        (Kind::PublishersBlocked, stores.iter().map(|[_, blocked]| blocked).sum()),
    ];
    let mut problems = outline.diagnoses();
    problems.extend(metadata::without_spare(shard));
    problems.extend(shard.replicas.problems().diagnoses(node));
    problems.extend(crate::backup::missing_bucket(shard));
    problems.append(&mut assessment.problems);
    problems.extend(
        counts.into_iter().filter(|it| it.1 > 0).map(|it| Diagnosis::new(it.0, node).with_count(it.1)),
    );
    if shard.config().quorum().role == NodeRole::Controller {
        problems = problems.into_iter().map(|it| it.of_controller(node)).collect();
    }
    assessment.problems = Diagnosis::merged(problems);
    assessment.is_shedding = is_shedding(&shard.image(), shard.identity.node_id);
    assessment
}

/// The statistics that can show a problem, and the numbers of stores that are loading and that block publishers.
async fn of_shard<E: Effects>(shard: &ShardServices<E>, census: Census) -> (ShardStats, [u64; 2]) {
    if census == Census::Fresh {
        note_census(shard, &shard.replicas.take_census().await);
    }
    let [under_replicated, under_min_isr, out_of_sync] = shard.extension(LastCensus::default).0.get();
    let replication = ReplicationStats { under_replicated, under_min_isr, out_of_sync, ..Default::default() };
    let ((storage, log_dirs), stores) = (shard.logs.stats_with_sizes().await, store::stats(shard));
    let stats = ShardStats { storage, log_dirs, replication, offline: offline(shard), ..Default::default() };
    (stats, [stores.loading, stores.blocked])
}

/// The broker's offline partitions, which only shard 0 reports.
pub(crate) fn offline<E: Effects>(shard: &ShardServices<E>) -> OfflineStats {
    if shard.index != 0 {
        return OfflineStats::default();
    }
    let offline = shard.replicas.offline();
    let some = offline.some(Diagnosis::CAUSES_MAX);
    let some = some.into_iter().map(|partition| format!("{}: {}", partition.name, partition.reason));
    OfflineStats { count: offline.count() as u64, some: some.collect() }
}
