//! A directory that `kafka-storage.sh format` has prepared and that no node has run in.
//!
//! Its `meta.properties` applies. Its bootstrap snapshot does not make the node a member of a cluster, and it enables feature levels
//! that Millrace may not support, so it is moved out of the metadata log before the node forms or joins a cluster.

use std::path::{Path, PathBuf};

use anyhow::Context;
use model::DirectoryId;
use runtime::{Disk, Effects};

use crate::cli::start_plan::BOOTSTRAP_SNAPSHOT;
use crate::metadata::{CLUSTER_METADATA, Snapshot};

/// A bootstrap snapshot has a few records.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 20;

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
        is_unused
            .then(|| Self { snapshot: log.join(BOOTSTRAP_SNAPSHOT), aside: dir.join("bootstrap.checkpoint") })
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
