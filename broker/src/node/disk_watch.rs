//! Detects a log directory that hangs without returning errors, and takes the broker out of service until it recovers.
//!
//! A directory is stalled when it has pending writes and completes none, on any shard, for `millrace.disk.timeout.ms`. A slow disk
//! keeps completing writes and is never stalled. A full directory is stalled only if the metadata log is in it and cannot be written.
//!
//! The broker then transfers the leadership of the quorum and stops sending heartbeats, so the controller fences it and its lease
//! expires. Resigning partition by partition would not be enough: a broker that cannot write its metadata log never learns of the
//! new leaders, and would keep directing clients to itself. A dedicated controller also transfers the quorum and stops its heartbeats.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use model::{DirectoryId, NodeId, PartitionId, TopicPartition};
use runtime::{Clock, Effects};

use crate::controller::Controller;
use crate::metadata::{CLUSTER_METADATA, MetadataImage};
use crate::mutant::{Mutant, planted};
use crate::shard::services::ShardServices;

/// Time between two samples.
const INTERVAL: Duration = Duration::from_millis(250);

/// Samples between two attempts to transfer the quorum's leadership; an attempt lasts up to one election timeout.
const SAMPLES_PER_TRANSFER: usize = 3;

/// The writes of one log directory at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    has_pending: bool,
    /// Changes whenever a write completes.
    progress: u64,
}

pub(super) type DirSample = (DirectoryId, Sample);

/// For how long each directory has made no progress. Counts samples instead of reading a clock, so that a pause of the whole
/// process is not taken for a stalled disk.
#[derive(Debug, Default)]
pub(super) struct Stalls(BTreeMap<DirectoryId, (Sample, Duration)>);

impl Stalls {
    /// Take in the samples of all shards; return the directories that have made no progress for `timeout`.
    fn observe(&mut self, samples: &[(DirectoryId, Sample)], timeout: Option<Duration>) -> Vec<DirectoryId> {
        self.observe_after(INTERVAL, samples, timeout)
    }

    /// The same for samples that are `interval` apart.
    pub(super) fn observe_after(
        &mut self,
        interval: Duration,
        samples: &[DirSample],
        timeout: Option<Duration>,
    ) -> Vec<DirectoryId> {
        let mut totals: BTreeMap<DirectoryId, Sample> = BTreeMap::new();
        for (directory, sample) in samples {
            let total = totals.entry(*directory).or_default();
            total.has_pending |= sample.has_pending;
            total.progress = total.progress.wrapping_add(sample.progress);
        }
        for (directory, now) in totals {
            let (before, stalled_for) = self.0.entry(directory).or_default();
            let is_stuck = before.has_pending && now.has_pending && before.progress == now.progress;
            *stalled_for = if is_stuck { *stalled_for + interval } else { Duration::ZERO };
            *before = now;
        }
        let stalled = self.0.iter().filter(|(_, (_, time))| timeout.is_some_and(|timeout| *time >= timeout));
        stalled.map(|(directory, _)| *directory).collect()
    }
}

/// Watch the log directories of a node in a cluster until it stops; run on shard 0.
pub(super) async fn watch_disks<E: Effects>(services: Rc<ShardServices<E>>, controller: Rc<Controller<E>>) {
    let (mut stalls, mut stalled_samples, mut was_frozen) = (Stalls::default(), 0, false);
    while !services.stopping() {
        let mut samples = services.call_all(|shard| async move { sample(&shard) }).await.concat();
        samples.push(sample_ballot(&services, &controller));
        let full_metadata_log = sample_full_metadata_log(&services, &controller);
        if let Some(metadata) = full_metadata_log {
            samples.retain(|(directory, _)| *directory != services.identity.directory);
            samples.push((services.identity.directory, metadata));
        }
        let stalled = stalls.observe(&samples, services.config().disk_timeout());
        let is_metadata_stalled = stalled.contains(&services.identity.directory);
        controller.set_metadata_stalled(is_metadata_stalled);
        let was_out = controller.is_disk_stalled();
        // Once fenced, the broker is in no ISR and has nothing to hand over, but it must stay out.
        let is_out = !stalled.is_empty() && (was_out || can_hand_over(&services, &controller, &stalled));
        controller.set_disk_stalled(is_out);
        if is_out != was_out {
            report(&services, &stalled, full_metadata_log.is_some());
        }
        let is_frozen = is_out && is_metadata_stalled;
        if mem::replace(&mut was_frozen, is_frozen) != is_frozen {
            services
                .call_all(move |shard| async move { shard.replicas.set_metadata_frozen(is_frozen) })
                .await;
        }
        // The quorum needs a leader that can write, even if no broker can take this one's partitions.
        let must_not_lead = is_out || is_metadata_stalled;
        if must_not_lead && stalled_samples % SAMPLES_PER_TRANSFER == 0 {
            controller.transfer_quorum_leadership(stalled_samples / SAMPLES_PER_TRANSFER);
        }
        stalled_samples = if must_not_lead { stalled_samples + 1 } else { 0 };
        services.effects.clock().sleep(INTERVAL).await;
    }
}

pub(super) fn sample<E: Effects>(shard: &ShardServices<E>) -> Vec<DirSample> {
    let samples = shard.logs.all().iter().map(|manager| {
        let stats = manager.stats();
        // Replicas in a full or failed directory resign by themselves.
        let has_pending = stats.durable_lag_bytes > 0 && !stats.disk_full && !stats.failed;
        let durable_bytes = stats.bytes_appended.wrapping_sub(stats.durable_lag_bytes);
        let progress = durable_bytes.wrapping_add(stats.bytes_written + stats.bytes_prewritten);
        (manager.dir().directory_id(), Sample { has_pending, progress })
    });
    samples.collect()
}

/// The write of `quorum-state`. That file is no log, and the metadata log gets no appends while it is being written.
pub(super) fn sample_ballot<E: Effects>(shard: &ShardServices<E>, controller: &Controller<E>) -> DirSample {
    (shard.identity.directory, Sample { has_pending: controller.is_storing_ballot(), progress: 0 })
}

/// The writes of the metadata log, if its disk is full. Other logs may still complete writes to the blocks that they have.
pub(super) fn sample_full_metadata_log<E: Effects>(
    shard: &ShardServices<E>,
    controller: &Controller<E>,
) -> Option<Sample> {
    if planted(Mutant::StaysWithoutMetadata) {
        return None;
    }
    let name = TopicPartition::new(CLUSTER_METADATA, PartitionId(0));
    let log = shard.logs.all().iter().find_map(|manager| manager.log(&name))?;
    log.reserve_left()?;
    let has_pending = controller.log_progress().log_end > log.durable_end();
    Some(Sample { has_pending, progress: log.durable_end().0.cast_unsigned() })
}

/// Whether the cluster is better off with this broker fenced.
fn can_hand_over<E: Effects>(
    services: &Rc<ShardServices<E>>,
    controller: &Controller<E>,
    stalled: &[DirectoryId],
) -> bool {
    let (image, here) = (services.image(), services.identity.node_id);
    if !stalled.contains(&services.identity.directory) {
        return shares_isr(&image, here, stalled);
    }
    // The image is as old as the stall, so the broker that leads the quorum may be fenced in it.
    let leader = controller.leader().map(|leader| leader.node_id);
    let has_peer = image.brokers().any(|it| it.id != here && (it.is_active() || Some(it.id) == leader));
    has_peer && (!controller.leads() || controller.has_quorum_without_self())
}

/// Whether a replica in one of these directories is in sync together with another broker's.
fn shares_isr(image: &MetadataImage, here: NodeId, directories: &[DirectoryId]) -> bool {
    image.partitions_on(here).any(|(_, _, partition)| {
        partition.isr.len() > 1
            && partition.isr.contains(&here)
            && directories.contains(&partition.directory(here))
    })
}

fn report<E: Effects>(services: &ShardServices<E>, stalled: &[DirectoryId], is_metadata_full: bool) {
    match services.logs.dirs().all().iter().find(|dir| stalled.contains(&dir.directory_id())) {
        Some(dir) if is_metadata_full && dir.directory_id() == services.identity.directory => {
            tracing::error!(
                path = %dir.path().display(),
                "the disk of the metadata log is full; handing leaderships to other nodes until it has free space"
            )
        }
        Some(dir) => tracing::error!(
            path = %dir.path().display(),
            "no write to this log directory completed within millrace.disk.timeout.ms; handing leaderships to other nodes until it recovers"
        ),
        None => tracing::info!("the log directories complete writes again; resuming heartbeats"),
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;

    /// The first sample at which a directory counts as stalled, if two shards report `of(sample, shard)`.
    fn stalled_at(timeout: Option<Duration>, of: impl Fn(u64, usize) -> (bool, u64)) -> Option<u64> {
        let mut stalls = Stalls::default();
        (0..100).find(|at| {
            let samples = [0, 1].map(|shard| {
                let (has_pending, progress) = of(*at, shard);
                (Uuid([1; 16]), Sample { has_pending, progress })
            });
            !stalls.observe(&samples, timeout).is_empty()
        })
    }

    #[test]
    fn only_pending_writes_without_any_progress_are_a_stall() {
        let timeout = Some(INTERVAL * 12);
        assert_eq!(stalled_at(timeout, |_, shard| (shard == 1, 5)), Some(12), "hung");
        assert_eq!(stalled_at(timeout, |at, _| (at >= 50, 5)), Some(62), "idle time does not count");
        assert_eq!(stalled_at(timeout, |at, _| (true, at / 12)), None, "slow");
        assert_eq!(stalled_at(timeout, |at, shard| (true, at * shard as u64)), None, "one shard progresses");
        assert_eq!(stalled_at(None, |_, _| (true, 5)), None, "turned off");
    }
}
