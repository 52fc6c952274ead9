//! Verifies the metadata snapshots, and repairs them and the metadata log while the broker runs. Runs on shard 0.
//!
//! Damaged records of the log are copied from other nodes. If none has them, a snapshot of the image in memory takes their place.

use std::rc::Rc;

use runtime::{Disk, Effects};
use storage::{Log, RepairError};

use crate::health::Kind;
use crate::metadata::{Snapshot, SnapshotId};
use crate::partitions::repair::peers::Peers;
use crate::partitions::repair::{METADATA_LOG, count_repaired};
use crate::shard::services::ShardServices;

/// The limit for reading a snapshot at startup.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// Nodes that are asked for a damaged range.
const PEERS_MAX: usize = 5;

/// Verify all snapshots and replace those that are damaged. Return their bytes, and how many were damaged.
pub(super) async fn verify_snapshots<E: Effects>(
    shard: &ShardServices<E>,
    log: &Log<E>,
) -> anyhow::Result<(u64, u64)> {
    let dir = log.log_dir().path().join(log.topic_partition().dir_name());
    let (mut bytes, mut damaged) = (0, Vec::new());
    for entry in shard.effects.disk().list_dir(&dir).await? {
        let Some(id) = SnapshotId::of_file_name(&entry.name) else { continue };
        let Some(content) = log.read_stored(&entry.name, SNAPSHOT_BYTES_MAX).await? else { continue };
        bytes += entry.length;
        if let Err(error) = shard.effects.compute(move || Snapshot::decode(&content).map(drop)).await? {
            let (path, error) = (dir.join(&entry.name), format!("{error:#}"));
            tracing::error!(path = %path.display(), error, "a metadata snapshot is damaged; replacing it");
            damaged.push(id);
        }
    }
    if let Some(controller) = shard.controller.as_ref().filter(|_| !damaged.is_empty()) {
        controller.replace_snapshots(&shard.config(), Some(&damaged)).await?;
    }
    Ok((bytes, damaged.len() as u64))
}

/// Repair what has been found in the metadata log, if anything.
pub(super) async fn repair_log<E: Effects>(shard: &ShardServices<E>, log: &Rc<Log<E>>) {
    let (problems, name) = (shard.replicas.problems(), log.topic_partition());
    if log.damage().is_some() && log.offline().is_none() {
        let nodes =
            shard.image().brokers().filter(|it| it.is_active()).map(|it| it.id).take(PEERS_MAX).collect();
        let peers = Peers::new(shard, METADATA_LOG, nodes, false);
        let mut outcome = Box::pin(log.repair(&peers)).await;
        if let (Err(RepairError::Lost | RepairError::Unreachable), Some(controller)) =
            (&outcome, &shard.controller)
        {
            match controller.replace_snapshots(&shard.config(), None).await {
                Ok(()) => outcome = Box::pin(log.repair(&peers)).await,
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot replace the damaged metadata log by a snapshot"
                ),
            }
        }
        count_repaired(shard, log);
        if let (Err(cause), Some(error)) = (outcome, log.damage()) {
            return problems.raise(Kind::DamageUnderRepair, name, format_args!("{error}; {cause}"));
        }
    }
    problems.clear(Kind::DamageUnderRepair, name);
}
