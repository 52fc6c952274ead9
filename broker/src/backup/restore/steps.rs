//! The steps of a restore. Each is committed in the metadata, so that another controller continues after it.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use model::{NodeId, Offset};
use runtime::{Clock, Effects, Monotonic};
use tiering::Directory;
use tiering::backup::Summary;

use super::{RETRY_PAUSE, Source, TICK};
use crate::backup::calls::{Call, ask};
use crate::backup::verification::choose;
use crate::config::NodeRole;
use crate::config::remote::{RESTORE_BROKERS, RESTORE_EXCLUDE, URL};
use crate::controller::Controller;
use crate::health::{Kind, Subject};
use crate::metadata::backup::Restore;
use crate::metadata::decide::restore as decide;
use crate::metadata::{LaterRelease, MetadataImage, PartitionImage, Snapshot, TRANSACTION_TOPIC};
use crate::mutant::backup::{Mutant, planted};
use crate::replicas::tier::NO_BUCKET;
use crate::shard::services::ShardServices;

/// Replicas are placed once no broker has joined for so long.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Leaders and coordinators take a moment to become ready, so only later failures are reported.
const FAILURES_TOLERATED: u32 = 2;

const COPIES_MAX: usize = 32;

struct Steps<E: Effects> {
    shard: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    source: Rc<Source<E>>,
    brokers_min: usize,
    /// The number of active brokers, and since when.
    brokers: (usize, Monotonic),
    old: Option<Rc<Old>>,
}

/// A point without its catalog.
struct Old {
    summary: Summary,
    image: MetadataImage,
    metadata_end: Offset,
    cluster: String,
}

pub(super) async fn run<E: Effects>(
    shard: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    source: Rc<Source<E>>,
    brokers_min: usize,
) {
    let (clock, problems, mut failures) = (shard.effects.clock(), shard.replicas.problems(), 0_u32);
    let brokers = (0, clock.now());
    let mut steps = Steps { shard: Rc::clone(&shard), controller, source, brokers_min, brokers, old: None };
    while !shard.stopping() && shard.image().restore().is_none_or(Restore::needs_source) {
        let outcome = if steps.controller.leads() { Box::pin(steps.next()).await } else { Ok(()) };
        failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
        match outcome {
            Err(error) if failures > FAILURES_TOLERATED => {
                let error = format!("{error:#}");
                if (failures - FAILURES_TOLERATED).is_power_of_two() {
                    tracing::warn!(error, "the restore cannot continue; retrying");
                }
                problems.raise(Kind::RestoreFailing, Subject::Broker, error);
            }
            Err(error) => tracing::debug!(%error, "the restore cannot continue; retrying"),
            Ok(()) => problems.clear(Kind::RestoreFailing, Subject::Broker),
        }
        clock.sleep(if failures > 0 { RETRY_PAUSE } else { TICK }).await;
    }
    problems.clear(Kind::RestoreFailing, Subject::Broker);
}

impl<E: Effects> Steps<E> {
    async fn next(&mut self) -> anyhow::Result<()> {
        let image = self.controller.image();
        let Some(restore) = image.restore() else { return self.begin(&image).await };
        if restore.imported.is_some() {
            let old = self.metadata(restore.point).await?;
            let kept = decide::without(&old.image, &restore.excluded);
            let import = |image: &_, facts: &_| decide::import(image, facts, &kept);
            return Ok(self.controller.change_all(&self.shard, &[], import).await?);
        }
        self.old = None;
        let active = BTreeSet::from_iter(image.brokers().filter(|it| !it.is_fenced).map(|it| it.id));
        let asked = restore
            .loading
            .intersection(&active)
            .map(async |node| (*node, ask(&self.shard, *node, Call::HasLoaded).await));
        let answers = join_all(asked).await;
        let loaded = answers.iter().filter(|(_, answer)| *answer == Ok(true)).map(|(node, _)| *node);
        let done = Vec::from_iter(
            loaded.chain(restore.loading.iter().copied().filter(|it| image.broker(*it).is_none())),
        );
        if !done.is_empty() {
            self.update(|it| it.loading.retain(|node| !done.contains(node))).await
        } else if !restore.serves_clients && restore.loading.is_disjoint(&active) {
            self.open_to_clients(&image, &active).await
        } else if restore.serves_clients && restore.lacks_tiers {
            self.copy_tiers(&image).await
        } else {
            answers.into_iter().try_for_each(|(_, answer)| answer.map(drop)).map_err(anyhow::Error::msg)
        }
    }

    async fn update(&self, change: impl FnOnce(&mut Restore)) -> anyhow::Result<()> {
        Ok(self.controller.change_all(&self.shard, &[], |image, _| decide::update(image, change)).await?)
    }

    async fn metadata(&mut self, summary: Summary) -> anyhow::Result<Rc<Old>> {
        if let Some(old) = self.old.clone().filter(|it| it.summary == summary) {
            return Ok(old);
        }
        let point = super::point(&self.shard, summary).await?;
        let (metadata_end, cluster) = (point.metadata_end, point.cluster.clone());
        let snapshot = self.shard.effects.compute(move || Snapshot::decode(&point.metadata)).await?;
        let image = snapshot.context("the point's metadata cannot be read")?.image;
        Ok(Rc::clone(self.old.insert(Rc::new(Old { summary, image, metadata_end, cluster }))))
    }

    /// The settings decide this, because the founder of a larger quorum is alone at first too.
    fn is_single(&self) -> bool {
        let config = self.shard.config();
        self.brokers_min == 0
            && config.quorum().role != NodeRole::Controller
            && !config.quorum().names_other_nodes()
    }

    /// Fail while brokers are missing. Nodes that know only the quorum's voters cannot tell how many will come.
    fn check_brokers(&self, old: &MetadataImage) -> anyhow::Result<()> {
        let given = [self.shard.config().restore_brokers(), self.brokers_min, usize::from(self.is_single())];
        let wanted = given.into_iter().find(|it| *it > 0).unwrap_or_else(|| old.brokers().count());
        let (count, _) = self.brokers;
        ensure!(
            count >= wanted,
            "only {count} of {wanted} brokers have joined; {RESTORE_BROKERS} sets that number"
        );
        Ok(())
    }

    async fn begin(&mut self, image: &MetadataImage) -> anyhow::Result<()> {
        let (config, now) = (self.shard.config(), self.shard.effects.clock().now());
        let settings = config.restore_source().context("this node has no bucket to restore from")?;
        let count = image.brokers().filter(|it| it.is_active()).count();
        if count != self.brokers.0 {
            self.brokers = (count, now);
        }
        let has_settled = self.is_single() || now >= self.brokers.1 + SETTLE_TIME;
        if count == 0 || !has_settled || image.topic_count() > 0 {
            return Ok(());
        }
        // The bucket is not asked again while brokers are missing.
        self.old.iter().try_for_each(|old| self.check_brokers(&old.image))?;
        let url = settings.storage.location.url();
        let points = self.source.remote.points().await.with_context(|| format!("cannot list {url}"))?;
        let summary = match choose(settings.choice, &points) {
            Ok(summary) => summary,
            Err(error) => return self.refuse(url, error),
        };
        let old = self.metadata(summary).await?;
        if let Err(error) = LaterRelease::check_image(&old.image) {
            return self.refuse(url, error);
        }
        if let Some(name) = settings.excluded.iter().find(|name| old.image.topic(name).is_none()) {
            return self.refuse(url, format!("{RESTORE_EXCLUDE} names {name:?}, which is not in the point"));
        }
        let kept = decide::without(&old.image, &settings.excluded);
        if config.remote().is_none() && kept.topics().any(|it| it.generation().is_some()) {
            return self
                .refuse(url, format!("the point has tiered topics; set {URL} to a new prefix for them"));
        }
        if let Some(remote) = self.shard.replicas.tiers().remote.get()
            && Box::pin(remote.is_claimed()).await.with_context(|| format!("cannot list {URL}"))?
        {
            let cause = format!(
                "a cluster has already used the prefix in {URL}; choose a new prefix, and check with `millrace backup list` whether the used one has newer records"
            );
            return self.refuse(url, cause);
        }
        self.check_brokers(&old.image)?;
        let origin = (url, summary, old.metadata_end, &*old.cluster);
        let begin = |image: &_, facts: &_| decide::begin(image, facts, (&kept, &settings.excluded), origin);
        self.controller.change_all(&self.shard, &[], begin).await?;
        let time = crate::backup::api::time_of(&summary);
        tracing::info!(url, point = summary.number, %time, partitions = summary.logs, brokers = count, excluded = ?settings.excluded, "restoring a recovery point");
        Ok(())
    }

    /// End this node's start.
    fn refuse(&self, url: &str, cause: impl std::fmt::Display) -> anyhow::Result<()> {
        let message = format!("cannot restore from {url}: {cause}");
        self.source.refusal.replace(Some(message.clone()));
        Err(anyhow::Error::msg(message))
    }

    async fn open_to_clients(&self, image: &MetadataImage, active: &BTreeSet<NodeId>) -> anyhow::Result<()> {
        let has_leader = |it: &PartitionImage| active.contains(&it.leader);
        let mut coordinators = image.topic(TRANSACTION_TOPIC).into_iter().flat_map(|it| &it.partitions);
        ensure!(coordinators.all(has_leader), "a partition of __transaction_state has no leader");
        if !planted(Mutant::LeavesTransactionsOpen) {
            let aborts =
                join_all(active.iter().map(|node| ask(&self.shard, *node, Call::AbortTransactions))).await;
            let done =
                Result::<Vec<Vec<i32>>, String>::from_iter(aborts).map_err(anyhow::Error::msg)?.concat();
            let mut all = image.topic(TRANSACTION_TOPIC).into_iter().flat_map(|it| it.partition_ids());
            ensure!(all.all(|id| done.contains(&id.0)), "a transaction coordinator is not ready");
        }
        if !planted(Mutant::RunsRelays) {
            crate::queues::relays::pause_all(&self.shard).await?;
        }
        let transactions = |image: &MetadataImage| image.topic(TRANSACTION_TOPIC).cloned();
        ensure!(
            transactions(image) == transactions(&self.controller.image()),
            "a transaction coordinator has changed"
        );
        self.update(|it| it.serves_clients = true).await
    }

    /// Later manifests name only these objects and new ones.
    async fn copy_tiers(&self, image: &MetadataImage) -> anyhow::Result<()> {
        let directories =
            image.topics().filter_map(|topic| Some((topic.generation()?, topic.partition_ids())));
        let directories =
            directories.flat_map(|(generation, ids)| ids.map(move |id| generation.directory(id)));
        let tiers = Vec::from_iter(directories.filter_map(|it| Some((it, image.pointer(it)?))));
        if !tiers.is_empty() {
            let remote = self.shard.replicas.tiers().remote.get().context(NO_BUCKET)?;
            crate::tiers::claim(&self.shard, remote).await?;
            let copy = async |(directory, pointer): (Directory, _)| {
                let topic = image.topic_by_id(directory.generation.topic).map_or("", |it| &it.name);
                Box::pin(remote.copy_tier(directory, pointer)).await.with_context(|| {
                    format!("cannot copy the tiered records of {topic}-{} (if they are gone for good, skip them with `millrace topic purge --partition --before`)", directory.partition)
                })
            };
            stream::iter(tiers).map(Ok).try_for_each_concurrent(COPIES_MAX, copy).await?;
        }
        self.update(|it| it.lacks_tiers = false).await
    }
}
