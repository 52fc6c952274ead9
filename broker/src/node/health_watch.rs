//! Raises the problems that show only over time or by a threshold. Runs on shard 0, once a second.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use model::TopicPartition;
use runtime::{Clock, Effects};

use super::disk_watch::{self, Stalls};
use crate::config::NodeRole;
use crate::diagnosis::{MissingTargets, kept_dead_letters};
use crate::health::{Kind, Problems, Subject};
use crate::metadata::{CLUSTER_METADATA, TOPOLOGY_TOPIC};
use crate::mutant::{Mutant, planted};
use crate::queues::{store, topology};
use crate::shard::services::ShardServices;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Rounds for which a load or a wait for the controller may last before it is a problem, and for which a damaged read is one.
const ROUNDS_MAX: u32 = 10;

/// A stall is reported after this long, whatever `millrace.disk.timeout.ms` allows.
const STALL_MAX: Duration = Duration::from_secs(20);

const THRESHOLDS: [Kind; 4] =
    [Kind::CertificateExpired, Kind::CertificateExpiring, Kind::DiskNearlyFull, Kind::SlowProduce];

/// Counts rounds instead of reading a clock, so that a pause of the whole process raises nothing.
#[derive(Default)]
pub(super) struct HealthWatch {
    rounds: u32,
    stalls: Stalls,
    targets: MissingTargets,
    rounds_loading_stores: u32,
    rounds_without_table: u32,
    /// The end of the committed metadata, and the rounds for which a change has waited there.
    waiting_commit: (i64, u32),
    rounds_without_lease: u32,
    corrupt_reads: u64,
    /// Rounds until the last damaged read is no longer reported.
    rounds_of_corruption: u32,
}

impl HealthWatch {
    /// Run one round.
    pub(super) async fn review<E: Effects>(&mut self, shard: &Rc<ShardServices<E>>) {
        let (image, here) = (shard.image(), shard.identity.node_id);
        shard.replicas.problems().expire(shard.effects.clock().now(), &|name: &TopicPartition| {
            let partition = image.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
            &*name.topic == CLUSTER_METADATA || partition.is_some_and(|it| it.replicas.contains(&here))
        });
        let parts = shard.call_all(|shard| async move {
            let corrupt_reads: u64 = shard.logs.all().iter().map(|it| it.stats().reads_corrupt).sum();
            (disk_watch::sample(&shard), store::stats(&shard).loading > 0, corrupt_reads)
        });
        let parts = parts.await;
        self.review_disks(shard, parts.iter().flat_map(|it| it.0.iter().copied()).collect());
        self.review_quorum(shard);
        self.review_loads(shard, parts.iter().any(|it| it.1));
        self.review_reads(shard.replicas.problems(), parts.iter().map(|it| it.2).sum());
        review_thresholds(shard).await;
        self.targets.review(shard).await;
        super::exposure::review(shard);
        review_certificates(shard);
        self.rounds = self.rounds.wrapping_add(1);
        if self.rounds.is_multiple_of(ROUNDS_MAX) {
            let kept = shard.call_all(|shard| async move { kept_dead_letters(&shard).await }).await;
            let found = kept.iter().flatten().map(|(queue, cause)| (Subject::from(&**queue), cause.clone()));
            shard.replicas.problems().replace(Kind::DeadLettersKept, found.collect());
        }
    }

    /// Unlike `disk_watch`, this also covers a broker that has no other to hand over to.
    fn review_disks<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        mut samples: Vec<disk_watch::DirSample>,
    ) {
        if planted(Mutant::HidesStalledDisk) {
            return;
        }
        // A full disk of the metadata log also holds up ballots and causes a handover, but is reported as `DiskFull`.
        let controller =
            shard.controller.as_ref().filter(|it| disk_watch::sample_full_metadata_log(shard, it).is_none());
        samples.extend(controller.map(|it| disk_watch::sample_ballot(shard, it)));
        let timeout = shard.config().disk_timeout().map_or(STALL_MAX, |it| it.min(STALL_MAX));
        let stalled = self.stalls.observe_after(INTERVAL, &samples, Some(timeout));
        let dirs = shard.logs.dirs().all().iter().filter(|dir| stalled.contains(&dir.directory_id()));
        let cause = || format!("no write has completed for over {timeout:?}");
        let mut found = BTreeMap::from_iter(dirs.map(|dir| (Subject::from(dir.path()), cause())));
        if found.is_empty() && controller.is_some_and(|it| it.is_disk_stalled()) {
            found.insert(Subject::Broker, "it has handed its leaderships to other nodes".to_owned());
        }
        shard.replicas.problems().replace(Kind::DiskStalled, found);
    }

    /// An active controller that cannot write keeps its role if the others are no majority, so `NoController` does not cover that.
    fn review_quorum<E: Effects>(&mut self, shard: &ShardServices<E>) {
        let Some(controller) = &shard.controller else { return };
        let (progress, here) = (controller.current_log_progress(), shard.identity.node_id);
        // A node that is out of service reports the cause of that.
        let has_leader = progress.leader.is_some() && controller.is_available() && !controller.is_alone();
        let (committed, (before, rounds)) = (progress.high_watermark.0, self.waiting_commit);
        let waits = has_leader && committed < progress.log_end.0 && committed == before;
        self.waiting_commit = (committed, if waits { rounds.saturating_add(1) } else { 0 });
        let lacks_lease = has_leader
            && shard.config().quorum().role != NodeRole::Controller
            && shard.image().broker(here).is_some_and(|own| own.is_active())
            && !shard.replicas.has_lease();
        self.rounds_without_lease = if lacks_lease { self.rounds_without_lease.saturating_add(1) } else { 0 };
        let waited = [
            (self.waiting_commit.1, "a metadata change has not been committed"),
            (self.rounds_without_lease, "the active controller has not renewed its lease"),
        ];
        let found = waited.into_iter().find(|(rounds, _)| *rounds > ROUNDS_MAX);
        let found = found.map(|(_, what)| (Subject::Broker, format!("{what} for over {ROUNDS_MAX} s")));
        shard.replicas.problems().replace(Kind::QuorumStalled, found.into_iter().collect());
    }

    /// A load that fails raises its own problem. This notices one that does not end.
    fn review_loads<E: Effects>(&mut self, shard: &ShardServices<E>, is_store_loading: bool) {
        let image = shard.image();
        let lacks_table = shard.config().quorum().role != NodeRole::Controller
            && image.queue_topic(TOPOLOGY_TOPIC).is_some()
            && image.broker(shard.identity.node_id).is_some_and(|own| !own.is_fenced)
            && shard.replicas.has_lease()
            && !topology::view(shard).is_current(shard);
        for (kind, rounds, is_loading) in [
            (Kind::StoreUnavailable, &mut self.rounds_loading_stores, is_store_loading),
            (Kind::TopologyUnavailable, &mut self.rounds_without_table, lacks_table),
        ] {
            *rounds = if is_loading { rounds.saturating_add(1) } else { 0 };
            match *rounds > ROUNDS_MAX {
                true => {
                    shard.replicas.problems().raise(kind, LOADING, format_args!("for over {ROUNDS_MAX} s"))
                }
                false => shard.replicas.problems().clear(kind, LOADING),
            }
        }
    }

    fn review_reads(&mut self, problems: &Problems, corrupt_reads: u64) {
        let has_risen = std::mem::replace(&mut self.corrupt_reads, corrupt_reads) < corrupt_reads;
        self.rounds_of_corruption =
            if has_risen { ROUNDS_MAX } else { self.rounds_of_corruption.saturating_sub(1) };
        let found = (self.rounds_of_corruption > 0)
            .then(|| (Subject::Broker, format!("{corrupt_reads} since its start")));
        problems.replace(Kind::CorruptReads, found.into_iter().collect());
    }
}

/// The subject of a load that does not end.
const LOADING: &str = "still loading";

fn review_certificates<E: Effects>(shard: &ShardServices<E>) {
    let config = shard.config();
    let has_peers = config.quorum().names_other_nodes() || shard.image().brokers().nth(1).is_some();
    let refused = config.security().refused_certificates(has_peers);
    let found = refused.map(|(listener, cause)| (Subject::from(&*format!("listener {listener}")), cause));
    shard.replicas.problems().replace(Kind::CertificateRefused, found.collect());
}

async fn review_thresholds<E: Effects>(shard: &Rc<ShardServices<E>>) {
    let status = crate::console::node_status(shard).await;
    let crossed = status.crossed_thresholds(shard.effects.clock().unix_ms() / 1_000);
    for kind in THRESHOLDS {
        let found = crossed.iter().filter(|it| it.0 == kind);
        let found = found.map(|(_, path)| (path.map_or(Subject::Broker, Subject::from), String::new()));
        shard.replicas.problems().replace(kind, found.collect());
    }
}
