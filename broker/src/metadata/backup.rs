//! The state of backups and of a restore in the metadata. docs/internals/backup.md has the stored form.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{NodeId, Offset};
use net::protocol::records::MetadataRecord as Wire;
use serde::{Deserialize, Serialize};
use tiering::backup::Summary;

use super::{AccessChange, Entry, EntryKind, MetadataImage};

const STATE: &str = "state";
const RESTORE: &str = "restore";

/// It exists from the first attempt on. From then on only the backup deletes objects in the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupState {
    /// The number of the last attempt or collection. Only that attempt can be committed.
    pub(crate) number: u64,
    pub(crate) newest: Option<Summary>,
    /// The instant of the newest complete point.
    pub(crate) complete_ms: Option<i64>,
    /// An operator waits for a point with a higher number.
    pub(crate) wanted_after: Option<u64>,
    /// An operator wants a point that uses no pack up to this number.
    pub(crate) afresh_after: Option<u64>,
}

/// A cluster that was restored keeps this for ever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restore {
    pub(crate) url: String,
    pub(crate) point: Summary,
    /// Where the old cluster's metadata log ended.
    pub(crate) metadata_end: Offset,
    /// As [`tiering::backup::Point::cluster`].
    pub(crate) cluster: String,
    /// The point's topics that are not restored.
    #[serde(default)]
    pub(crate) excluded: Vec<String>,
    /// How many items of the point's metadata are committed. `None` once all are.
    pub(crate) imported: Option<usize>,
    /// The brokers whose replicas take no role until their logs are loaded.
    pub(crate) loading: BTreeSet<NodeId>,
    pub(crate) serves_clients: bool,
    /// Some objects of tiered topics are only under the old prefix.
    pub(crate) lacks_tiers: bool,
}

fn entry(key: &str, value: &impl Serialize) -> AccessChange {
    let value = Some(serde_json::json!(value).to_string());
    AccessChange::Entry(Entry { kind: EntryKind::Backup, name: String::new(), key: key.to_owned(), value })
}

impl BackupState {
    pub(super) fn to_change(self) -> AccessChange {
        entry(STATE, &self)
    }
}

impl Restore {
    pub(crate) fn to_change(&self) -> AccessChange {
        entry(RESTORE, self)
    }

    /// Whether the old prefix is still read.
    pub(crate) fn needs_source(&self) -> bool {
        !self.serves_clients || self.lacks_tiers || !self.loading.is_empty()
    }
}

impl MetadataImage {
    pub(crate) fn backup(&self) -> Option<BackupState> {
        serde_json::from_str(&self.entry(EntryKind::Backup, "", STATE)?).ok()
    }

    pub(crate) fn restore(&self) -> Option<&Restore> {
        self.restore.as_deref()
    }

    /// An offset of the metadata log, counted on from the end of the log that this cluster was restored from. Offsets that name something
    /// in the bucket or in other logs are stored in this form.
    pub(crate) fn lasting_offset(&self, offset: Offset) -> Offset {
        offset.plus(self.restore().map_or(0, |it| it.metadata_end.0))
    }

    /// The cluster id that other brokers know this cluster's bridges and shovels by. A restore keeps it.
    pub(crate) fn lasting_cluster_id(&self, own: &str) -> String {
        self.restore().map_or(own, |it| &it.cluster).to_owned()
    }

    /// Keep the decoded form of a restore's record, because each role and each queue connection needs it.
    pub(super) fn index_restore(&mut self, record: &Wire) {
        if let Wire::Config(entry) = record
            && entry.resource_type == EntryKind::Backup as i8
            && entry.name == RESTORE
        {
            self.restore =
                entry.value.as_ref().and_then(|json| serde_json::from_str(json).ok()).map(Arc::new);
        }
    }
}
