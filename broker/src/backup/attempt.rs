//! The active controller's attempts at a recovery point, and its collections of garbage.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{join, join_all};
use model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use runtime::{Clock, Effects, Monotonic};
use tiering::backup::{Catalog, Collection, LogId, Order, Point, Report, Sample, Summary, Wanted, Window};
use tiering::{Claim, Pointer, Remote};

use super::calls::{Call, ask};
use crate::config::millis;
use crate::controller::Controller;
use crate::metadata::backup::BackupState;
use crate::metadata::decide::backup as decide;
use crate::metadata::decide::tiers::TierRequest;
use crate::metadata::{ControllerError, MetadataImage, Snapshot};
use crate::shard::services::ShardServices;

/// The readings of a broker's clock, of which the one with the shortest round trip counts.
const SAMPLES: usize = 4;

/// The instant is this far ahead, plus a few round trips. A busy shard with many partitions needs longer to mark them.
/// The limit keeps the allowance for drift, and so each hold, short.
const LEAD_MIN: Duration = Duration::from_millis(20);
const LEAD_MAX: Duration = Duration::from_secs(2);
const LEAD_ROUND_TRIPS: u32 = 3;

/// The task intervals after which a pack that is mostly dead is rewritten. By default that is an hour.
const SPARSE_INTERVALS: u32 = 120;

/// After so many failures to read the newest point, all logs are uploaded again.
const LOADS_MAX: u32 = 5;

pub(super) enum Outcome {
    /// A point is committed. It is partial if there is a cause.
    Taken(Summary, Option<String>),
    /// The uploads need another attempt. So many bytes are in the bucket.
    Copying(u64),
    /// A broker has missed the instant. The next attempt gives it more time.
    Late,
    /// Some partitions cannot be read as of the instant, for this cause among others.
    Missed(String),
}

/// Lives on shard 0.
pub(super) struct Attempts<E: Effects> {
    shard: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    remote: Rc<Remote<E>>,
    /// What the next attempt builds on, if its number follows this one. After any other number, packs may have been deleted.
    catalog: Option<(u64, Catalog)>,
    /// The catalog has no pack up to this number.
    is_fresh_after: Option<u64>,
    failed_loads: u32,
    lead: Duration,
}

/// The cluster as of an instant.
struct Instant {
    unix_ms: i64,
    image: Arc<MetadataImage>,
    metadata_end: Offset,
    /// Whether each active broker has marked its partitions.
    marked: BTreeMap<NodeId, Result<(), String>>,
}

impl<E: Effects> Attempts<E> {
    pub(super) const fn new(
        shard: Rc<ShardServices<E>>,
        controller: Rc<Controller<E>>,
        remote: Rc<Remote<E>>,
    ) -> Self {
        Self {
            shard,
            controller,
            remote,
            catalog: None,
            is_fresh_after: None,
            failed_loads: 0,
            lead: LEAD_MIN,
        }
    }

    /// Take the next number, and prove that the prefix is this cluster's. Afterwards there is a catalog.
    async fn begin(&mut self) -> anyhow::Result<(BackupState, Claim)> {
        let state = self.controller.change_all(&self.shard, &[], decide::begin).await?;
        self.catalog =
            self.catalog.take().filter(|it| it.0 + 1 == state.number).map(|it| (state.number, it.1));
        let claim = crate::tiers::claim(&self.shard, &self.remote).await?;
        if self.catalog.is_none() {
            self.is_fresh_after = None;
            self.catalog = Some((state.number, self.load(state.newest).await?));
        }
        if state.afresh_after > self.is_fresh_after {
            (self.catalog, self.is_fresh_after) =
                (Some((state.number, Catalog::default())), state.afresh_after);
        }
        Ok((state, claim))
    }

    async fn load(&mut self, newest: Option<Summary>) -> anyhow::Result<Catalog> {
        let Some(newest) = newest else { return Ok(Catalog::default()) };
        // The last controller may have stopped between the commit and this.
        self.remote.list_point(newest).await?;
        let loaded = self.remote.point(newest).await.map(|it| it.catalog);
        self.failed_loads = if loaded.is_ok() { 0 } else { self.failed_loads + 1 };
        match loaded {
            Err(error) if self.failed_loads >= LOADS_MAX => {
                tracing::warn!(%error, "cannot read the newest recovery point; uploading all logs again");
                self.failed_loads = 0;
                Ok(Catalog::default())
            }
            loaded => Ok(loaded?),
        }
    }

    /// Work on the catalog on a worker thread.
    async fn with_catalog<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Catalog) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let (number, mut catalog) = self.catalog.take().context("no attempt has begun")?;
        let (outcome, catalog) = self.shard.effects.compute(move || (work(&mut catalog), catalog)).await?;
        self.catalog = Some((number, catalog));
        Ok(outcome)
    }

    /// Try to take a point.
    pub(super) async fn take(&mut self, may_be_partial: bool) -> anyhow::Result<Outcome> {
        let term = self.controller.term();
        let (BackupState { number, .. }, claim) = self.begin().await?;
        let Some(instant) = self.choose_instant(number, claim).await? else { return Ok(Outcome::Late) };
        let age = crate::tiers::task_interval(&self.shard) * SPARSE_INTERVALS;
        let (image, layout, now_ms) = (Arc::clone(&instant.image), self.remote.layout(), instant.unix_ms);
        let old_ms = now_ms.saturating_sub_unsigned(millis(age));
        let orders = self.with_catalog(move |catalog| {
            let (leaders, wanted): (Vec<_>, Vec<_>) = partitions(&image).unzip();
            let mut orders = BTreeMap::<NodeId, Vec<Order>>::new();
            for (leader, order) in leaders.into_iter().zip(catalog.plan(&wanted, layout, old_ms)) {
                orders.entry(leader).or_default().push(order);
            }
            orders
        });
        let orders = orders.await?;
        let (mut reports, mut missing) = self.gather(number, &instant, orders).await;
        missing.extend(reports.iter_mut().flat_map(|it| it.unavailable.drain(..)));
        let failure = reports.iter().find_map(|it| it.failure.clone());
        let applied = self.with_catalog(move |catalog| {
            (reports.iter_mut().map(|it| catalog.apply(it, now_ms)).sum::<usize>(), catalog.bytes()[0])
        });
        let (complete, bytes) = applied.await?;
        if let Some(failure) = failure {
            bail!(failure);
        }
        let cause = missing.first().map(|(log, cause)| {
            let topic = instant.image.topic_by_id(log.topic()).map_or("", |it| &it.name);
            let others = if missing.len() > 1 {
                format!(" ({} partitions in all)", missing.len())
            } else {
                String::new()
            };
            format!("{topic}-{} cannot be copied: {cause}{others}", log.partition())
        });
        match cause {
            _ if complete + missing.len() < instant.image.partition_count() => Ok(Outcome::Copying(bytes)),
            Some(cause) if !may_be_partial => Ok(Outcome::Missed(cause)),
            cause => Ok(Outcome::Taken(self.commit((term, number), instant, missing.len()).await?, cause)),
        }
    }

    /// `None` if more time may help.
    async fn choose_instant(&mut self, attempt: u64, claim: Claim) -> anyhow::Result<Option<Instant>> {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let nodes = Vec::from_iter(shard.image().brokers().filter(|it| !it.is_fenced).map(|it| it.id));
        let others = Vec::from_iter(nodes.iter().filter(|it| **it != shard.identity.node_id));
        let found =
            join_all(others.iter().map(|node| ask::<_, ()>(shard, **node, Call::FindClaim(claim)))).await;
        let found = BTreeMap::from_iter(others.into_iter().zip(found));
        let samples = nodes.iter().map(async |node| {
            found.get(node).cloned().transpose()?;
            self.read_clock(*node).await
        });
        let samples = join_all(samples).await;
        let slowest =
            samples.iter().flatten().flatten().map(|(_, slowest)| *slowest).max().unwrap_or_default();
        let lead = self.lead + slowest * LEAD_ROUND_TRIPS;
        let (unix_ms, instant) = (clock.unix_ms().saturating_add_unsigned(millis(lead)), clock.now() + lead);
        let hold_max = shard.config().backup_hold_max();
        let marks = nodes.iter().zip(&samples).map(async |(node, sample)| {
            let window = sample.clone()?.map_or(Window::exactly(instant), |(best, _)| best.window(instant));
            let hold = window.until().since(window.from());
            if hold > hold_max {
                return Err(format!("broker {node} would delay acknowledgements by {hold:.1?}, which exceeds millrace.backup.hold.max.ms"));
            }
            ask(shard, *node, Call::Mark { attempt, window }).await
        });
        let (image, marks) = join(self.controller.image_at(instant), join_all(marks)).await;
        let was_late = image.is_none() || marks.contains(&Ok(false));
        if !was_late {
            self.lead = LEAD_MIN.max(self.lead * 15 / 16);
        } else if self.lead < LEAD_MAX {
            self.lead = LEAD_MAX.min(self.lead * 4);
            return Ok(None);
        }
        let (image, metadata_end) = image.context("the controller was too slow to meet the instant")?;
        let marked = nodes.into_iter().zip(marks).map(|(node, mark)| {
            let late = || format!("broker {node} was too slow to meet the instant");
            (node, mark.and_then(|in_time| in_time.then_some(()).ok_or_else(late)))
        });
        Ok(Some(Instant { unix_ms, image, metadata_end, marked: marked.collect() }))
    }

    /// The best sample and the longest round trip. `None` for this node.
    async fn read_clock(&self, node: NodeId) -> Result<Option<(Sample, Duration)>, String> {
        let (clock, mut samples) = (self.shard.effects.clock(), Vec::new());
        while node != self.shard.identity.node_id && samples.len() < SAMPLES {
            let sent = clock.now();
            let theirs = Monotonic(ask(&self.shard, node, Call::Clock).await?);
            samples.push(Sample::new(sent, theirs, clock.now()));
        }
        Ok(samples
            .iter()
            .copied()
            .min_by_key(Sample::round_trip)
            .zip(samples.iter().map(Sample::round_trip).max()))
    }

    /// Have the leaders upload. Returns their reports, and the logs of those that have none.
    async fn gather(
        &self,
        attempt: u64,
        instant: &Instant,
        mut orders: BTreeMap<NodeId, Vec<Order>>,
    ) -> (Vec<Report>, Vec<(LogId, String)>) {
        // A broker without orders gets an empty list, which ends its pins.
        instant.marked.keys().for_each(|node| _ = orders.entry(*node).or_default());
        let uploads = orders.into_iter().map(async |(node, orders)| {
            let logs = Vec::from_iter(orders.iter().map(|it| it.log));
            let upload = async {
                instant.marked.get(&node).cloned().ok_or("it has no leader")??;
                ask::<_, ()>(&self.shard, node, Call::Copy { attempt, orders }).await?;
                while self.controller.leads() && !self.shard.stopping() {
                    if let Some(reports) =
                        ask::<_, Option<Vec<Report>>>(&self.shard, node, Call::Poll { attempt }).await?
                    {
                        return Ok(reports);
                    }
                }
                Err("the controller has changed".to_owned())
            };
            upload.await.map_err(|cause| Vec::from_iter(logs.into_iter().map(|log| (log, cause.clone()))))
        });
        let (mut reports, mut missing) = (Vec::new(), Vec::new());
        for outcome in join_all(uploads).await {
            outcome.map_or_else(|logs| missing.extend(logs), |some| reports.extend(some));
        }
        (reports, missing)
    }

    async fn commit(
        &mut self,
        (term, number): (Option<u64>, u64),
        instant: Instant,
        missing: usize,
    ) -> anyhow::Result<Summary> {
        let Instant { unix_ms, image, metadata_end, .. } = instant;
        let cluster = image.lasting_cluster_id(&self.shard.identity.cluster_id);
        let point = self.with_catalog(move |catalog| {
            let snapshot = Snapshot {
                image: MetadataImage::clone(&image),
                last_timestamp: unix_ms,
                ..Snapshot::default()
            };
            snapshot
                .encode(LeaderEpoch(0), unix_ms)
                .map(|metadata| Point::new(metadata, metadata_end, catalog, cluster))
        });
        let point = point.await??;
        let summary = self.remote.store_point(number, unix_ms, missing as u64, point).await?;
        let (claim, controller) = (crate::tiers::claim(&self.shard, &self.remote).await?, &self.controller);
        let committing = controller.change_all(&self.shard, &[], |image, facts| {
            // The instant's image is committed only if this node has led ever since.
            if controller.term() != term {
                return Err(ControllerError::new(ErrorCode::NotController, "the controller has changed"));
            }
            decide::commit(image, facts, summary, claim)
        });
        let outcome = async {
            committing.await?;
            anyhow::Ok(self.remote.list_point(summary).await?)
        };
        let outcome = outcome.await;
        if outcome.is_err() {
            // The next attempt lists whichever point is the newest.
            self.catalog = None;
        }
        outcome.map(|()| summary)
    }

    /// What a collection of garbage has to keep.
    pub(super) async fn prepare_collection(&mut self) -> anyhow::Result<Collection> {
        let (state, claim) = self.begin().await?;
        crate::tiers::ask(&self.shard, TierRequest::Collect(claim.number)).await?;
        let image = self.controller.image();
        let is_current = image.backup().is_some_and(|it| it.number == state.number)
            && image.claim().is_some_and(|it| it.number >= claim.number);
        ensure!(is_current, "the controller has changed");
        self.with_catalog(move |catalog| {
            let tiers = image.topics().filter_map(|topic| {
                let generation = topic.generation()?;
                let directories = topic.partition_ids().map(|id| generation.directory(id));
                Some((generation, directories.filter_map(|it| Some((it, image.pointer(it)?))).collect()))
            });
            Collection::new(claim, (state.number, state.newest), catalog, tiers.collect())
        })
        .await
    }
}

/// Each partition with its leader.
fn partitions(image: &MetadataImage) -> impl Iterator<Item = (NodeId, Wanted)> {
    image.topics().flat_map(move |topic| {
        let generation = topic.generation();
        topic.partition_ids().zip(&topic.partitions).map(move |(id, it)| {
            let tier = generation
                .map(|it| (it, image.pointer(it.directory(id)).unwrap_or(Pointer::empty(Offset::ZERO))));
            (it.leader, Wanted::new(LogId::new(topic.id, id), it.leader_epoch, it.unclean_epoch, tier))
        })
    })
}
