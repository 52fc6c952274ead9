//! A directory that `kafka-storage.sh format` has prepared and that no node has run in.
//!
//! Its `meta.properties` applies. Its bootstrap snapshot does not make the node a member of a cluster, and it enables feature levels
//! that Millrace may not support, so it is moved out of the metadata log before the node forms or joins a cluster.
//! The node that forms the cluster then adds the users of `--add-scram` from it.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Context;
use model::DirectoryId;
use runtime::{Disk, Effects};
use security::sasl::ScramHash;

use crate::cli::start_plan::BOOTSTRAP_SNAPSHOT;
use crate::metadata::{AccessChange, CLUSTER_METADATA, Snapshot};
use crate::shard::access_changes::{self, Condition};
use crate::shard::services::ShardServices;

/// A bootstrap snapshot has a few records.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 20;
const ASIDE: &str = "bootstrap.checkpoint";
/// The snapshot has this name until its users are stored, so that a crash does not lose them and a restart does not bring them back.
const PENDING: &str = "bootstrap.checkpoint.pending";

/// The bootstrap snapshot of such a directory.
pub(super) struct Formatted {
    snapshot: PathBuf,
    /// Where older versions of Kafka keep it.
    aside: PathBuf,
}

impl Formatted {
    /// `None` unless the metadata log in `dir` consists of nothing but a bootstrap snapshot.
    pub(super) async fn find<E: Effects>(effects: &E, dir: &Path) -> Option<Self> {
        let log = dir.join(format!("{CLUSTER_METADATA}-0"));
        let entries = effects.disk().list_dir(&log).await.ok()?;
        let is_unused = entries.iter().map(|entry| &entry.name).eq([BOOTSTRAP_SNAPSHOT]);
        is_unused.then(|| Self { snapshot: log.join(BOOTSTRAP_SNAPSHOT), aside: dir.join(ASIDE) })
    }

    /// Whether it was formatted with `--standalone`, which makes `directory` the only voter of a new cluster.
    pub(super) async fn is_standalone<E: Effects>(&self, effects: &E, directory: DirectoryId) -> bool {
        let content = effects.disk().read_file(&self.snapshot, SNAPSHOT_BYTES_MAX).await.unwrap_or_default();
        let members = Snapshot::decode(&content).and_then(|snapshot| snapshot.voters.members());
        members.is_ok_and(|[voters, _]| voters.iter().map(|voter| voter.directory).eq([directory]))
    }

    /// Move the snapshot out of the metadata log.
    ///
    /// # Errors
    /// It cannot be renamed.
    pub(super) async fn set_aside<E: Effects>(self, effects: &E) -> anyhow::Result<()> {
        let moved = effects.disk().rename(&self.snapshot, &self.aside).await;
        moved.with_context(|| format!("cannot move {} to {}", self.snapshot.display(), self.aside.display()))
    }
}

/// The credentials in a bootstrap snapshot, if there is such a file.
async fn users_in<E: Effects>(effects: &E, file: &Path) -> Vec<AccessChange> {
    let content = effects.disk().read_file(file, SNAPSHOT_BYTES_MAX).await.unwrap_or_default();
    let Ok(snapshot) = Snapshot::decode(&content) else { return Vec::new() };
    let users = &snapshot.image.access().users;
    let of = |hash| {
        users
            .credentials(hash)
            .map(move |(name, it)| AccessChange::Credential(name.into(), hash, Some(it.clone())))
    };
    ScramHash::VALUES.into_iter().flat_map(of).collect()
}

async fn rename<E: Effects>(effects: &E, dir: &Path, from: &str, to: &str) -> anyhow::Result<()> {
    let renamed = effects.disk().rename(&dir.join(from), &dir.join(to)).await;
    renamed
        .and(effects.disk().sync_dir(dir).await)
        .with_context(|| format!("cannot rename {from} in {}", dir.display()))
}

/// Mark the snapshot for [`add_users`]. Call it when this node forms a new cluster.
pub(super) async fn keep_users<E: Effects>(effects: &E, dir: &Path) -> anyhow::Result<()> {
    if users_in(effects, &dir.join(ASIDE)).await.is_empty() {
        Ok(())
    } else {
        rename(effects, dir, ASIDE, PENDING).await
    }
}

/// Store the users of a marked snapshot.
pub(super) async fn add_users<E: Effects>(shard: &Rc<ShardServices<E>>) -> anyhow::Result<()> {
    let (config, effects) = (shard.config(), &shard.effects);
    let users = users_in(effects, &config.metadata_log_dir().join(PENDING)).await;
    if users.is_empty() {
        return Ok(());
    }
    access_changes::commit(shard, Condition::NewUsers, users)
        .await
        .context("cannot store the users of --add-scram")?;
    rename(effects, config.metadata_log_dir(), PENDING, ASIDE).await
}
