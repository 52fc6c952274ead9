//! Links and their mirrors in the metadata. docs/internals/links.md has the stored form and the transitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ErrorCode, Offset, PartitionId};
use serde::{Deserialize, Serialize};

use super::{ControllerError, EntryKind, MetadataImage, TopicImage};
use crate::config::Settings;
use crate::config::mirrors::MIRROR;

/// The keys of a link's entries, or how they begin.
pub(super) const DEFINITION: &str = "definition";
pub(super) const SECURITY: &str = "security/";
pub(super) const PROMOTED: &str = "promoted/";
pub(super) const RESYNC: &str = "resync/";
pub(super) const QUOTA: &str = "quota/";

/// The promotion offsets in one setting.
pub(super) const OFFSETS_PER_SETTING: usize = 256;

/// Where a link copies from, and what.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) name: String,
    /// Random. The ids of the ACLs that the link adds begin with it.
    pub(crate) id: u64,
    /// Rises with each change, also of the security settings.
    pub(crate) revision: u64,
    pub(crate) source: String,
    pub(crate) cluster_id: String,
    pub(crate) topics: Option<String>,
    pub(crate) groups: Option<String>,
    pub(crate) copies_acls: bool,
    /// Bytes per second for each broker.
    pub(crate) throttle: Option<u64>,
    pub(crate) is_paused: bool,
}

/// A topic that only its link writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mirror {
    pub(crate) link: String,
    /// The topic's id at the source; zero if the source has no ids.
    pub(crate) source_id: [u8; 16],
    pub(crate) state: MirrorState,
    pub(crate) since_ms: i64,
    /// The topic existed before it became a mirror.
    pub(crate) is_adopted: bool,
    /// The link may have denied writes at the source. It is recorded before the ACL is created.
    pub(crate) owns_fence: bool,
    /// Why the last promotion was cancelled.
    pub(crate) cancelled: Option<String>,
    /// The last records that the source deleted before they were copied.
    pub(crate) missed: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MirrorState {
    /// The last batches are being compared with the source. Nothing is changed yet.
    Adopting,
    Mirroring,
    Stopped {
        reason: String,
    },
    /// Still copying, until the source is quiet.
    Promoting(Promotion),
    /// Copying has ended for good. The leaders abort open transactions and report their ends.
    Sealing {
        id: u64,
        is_planned: bool,
    },
}

/// One `promote` command. Its topics advance together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Promotion {
    pub(crate) id: u64,
    pub(crate) deadline_ms: i64,
    pub(crate) fences: bool,
}

/// What a link remembers of a topic that it no longer mirrors.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Promoted {
    pub(crate) owns_fence: bool,
    /// Records that the source was known to have beyond the copy; `None` if its end was unknown.
    pub(crate) lag_records: Option<i64>,
    pub(crate) aborted_transactions: usize,
    /// As in [`Mirror`], after a planned promotion. Groups can then still be moved.
    pub(crate) source_id: Option<[u8; 16]>,
}

impl Mirror {
    pub(crate) fn new(link: &Link, source_id: [u8; 16], since_ms: i64, is_adopted: bool) -> Self {
        let state = if is_adopted { MirrorState::Adopting } else { MirrorState::Mirroring };
        Self {
            link: link.name.clone(),
            source_id,
            state,
            since_ms,
            is_adopted,
            owns_fence: false,
            cancelled: None,
            missed: None,
        }
    }

    /// Whether records, settings and offsets are copied in this state.
    pub(crate) const fn copies(&self) -> bool {
        matches!(self.state, MirrorState::Mirroring | MirrorState::Promoting(_))
    }
}

impl TopicImage {
    pub(crate) fn mirror(&self) -> Option<Mirror> {
        serde_json::from_str(self.configs.get(MIRROR)?).ok()
    }

    /// Refuse a change that only the link may make.
    pub(crate) fn check_not_mirrored(&self) -> Result<(), ControllerError> {
        let Some(Mirror { link, .. }) = self.mirror() else { return Ok(()) };
        let message = format!(
            "Topic '{}' is a read-only mirror of link '{link}'; see `millrace link promote`.",
            self.name
        );
        Err(ControllerError::new(ErrorCode::PolicyViolation, message))
    }

    /// The first offset that was written in this cluster, if the partition has been a mirror.
    pub(crate) fn promotion_offset(&self, partition: PartitionId) -> Option<Offset> {
        let index = usize::try_from(partition.0).ok().filter(|_| !self.configs.is_empty())?;
        let offsets = self.configs.get(&offsets_setting(index / OFFSETS_PER_SETTING))?;
        offsets.split(',').nth(index % OFFSETS_PER_SETTING)?.parse().ok().map(Offset)
    }
}

pub(super) fn offsets_setting(number: usize) -> String {
    format!("{MIRROR}.offsets.{number}")
}

impl MetadataImage {
    pub(crate) fn links(&self) -> impl Iterator<Item = Link> {
        self.entry_names(EntryKind::Link).filter_map(|name| self.link(name))
    }

    pub(crate) fn link(&self, name: &str) -> Option<Link> {
        serde_json::from_str(&self.entry(EntryKind::Link, name, DEFINITION)?).ok()
    }

    /// A link's settings for [`security::ClientSecurity::from_portable`]. They contain secrets.
    pub(crate) fn link_security(&self, link: &str) -> Settings {
        let json: String = self.entries(EntryKind::Link, link, SECURITY).map(|(_, piece)| piece).collect();
        serde_json::from_str(&json).unwrap_or_default()
    }

    pub(crate) fn mirrors<'a>(
        &'a self,
        link: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a Mirror)> {
        self.all_mirrors().filter(move |(_, it)| it.link == link)
    }

    /// The mirrors of all links, in order of name.
    pub(crate) fn all_mirrors(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &Mirror)> {
        self.mirrors.iter().filter_map(|(name, mirror)| Some((self.topic(name)?, mirror)))
    }

    /// Unlike [`TopicImage::mirror`], this decodes nothing.
    pub(crate) fn mirror(&self, topic: &str) -> Option<&Mirror> {
        self.mirrors.get(topic)
    }

    /// The topics that a link has promoted, also those that were deleted since. It does not mirror them again.
    pub(crate) fn promoted(&self, link: &str) -> BTreeMap<String, Promoted> {
        let entries = self.entries(EntryKind::Link, link, PROMOTED);
        entries
            .map(|(topic, json)| (topic.to_owned(), serde_json::from_str(&json).unwrap_or_default()))
            .collect()
    }

    /// The topics that a link has discarded, and is to create again.
    pub(crate) fn awaiting_resync<'a>(&'a self, link: &'a str) -> impl Iterator<Item = &'a str> {
        self.entries(EntryKind::Link, link, RESYNC).map(|(topic, _)| topic)
    }
}
