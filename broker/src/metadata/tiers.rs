//! Tiered storage in the metadata: a pointer for each partition, and the claim to the bucket. docs/internals/tiering.md has the stored form.

use model::{Offset, PartitionId};
use net::protocol::records::MetadataRecord as Wire;
use tiering::{Claim, Directory, Generation, Pointer};

use super::{Entry, EntryKind, MetadataImage, TopicImage};
use crate::config::tiered_topics::TIERED_SINCE;

const CLAIM: &str = "claim";

impl Entry {
    pub(super) fn of_pointer(directory: Directory, pointer: Option<Pointer>) -> Self {
        let value = pointer.map(|it| serde_json::json!(it).to_string());
        Self {
            kind: EntryKind::Tier,
            name: directory.generation.to_string(),
            key: directory.partition.to_string(),
            value,
        }
    }

    pub(super) fn of_claim(claim: Claim) -> Self {
        Self {
            kind: EntryKind::Tier,
            name: String::new(),
            key: CLAIM.to_owned(),
            value: Some(serde_json::json!(claim).to_string()),
        }
    }
}

impl TopicImage {
    /// `None` unless the topic is tiered.
    pub(crate) fn generation(&self) -> Option<Generation> {
        Some(Generation::new(self.id, Offset(self.configs.get(TIERED_SINCE)?.parse().ok()?)))
    }
}

impl MetadataImage {
    pub(crate) fn pointer(&self, directory: Directory) -> Option<Pointer> {
        self.pointers.get(&directory).copied()
    }

    /// `None` until the cluster first uses its bucket.
    pub(crate) fn claim(&self) -> Option<Claim> {
        serde_json::from_str(&self.entry(EntryKind::Tier, "", CLAIM)?).ok()
    }

    pub(crate) fn is_live(&self, generation: Generation) -> bool {
        self.topic_by_id(generation.topic).and_then(|it| it.generation()) == Some(generation)
    }

    /// The directories that have a pointer although their topics are deleted or no longer tiered.
    pub(crate) fn ended_directories(&self) -> impl Iterator<Item = Directory> {
        let ended =
            self.entry_names(EntryKind::Tier).filter_map(Generation::parse).filter(|it| !self.is_live(*it));
        ended
            .flat_map(|it| {
                self.pointers.range(it.directory(PartitionId(0))..=it.directory(PartitionId(i32::MAX)))
            })
            .map(|(directory, _)| *directory)
    }

    /// Keep the decoded form of a pointer's record, because each fetch needs it.
    pub(super) fn index_pointer(&mut self, record: &Wire) {
        if let Wire::Config(entry) = record
            && entry.resource_type == EntryKind::Tier as i8
            && let (Some(generation), Ok(partition)) =
                (Generation::parse(&entry.resource_name), entry.name.parse())
        {
            let directory = generation.directory(PartitionId(partition));
            match entry.value.as_ref().and_then(|json| serde_json::from_str(json).ok()) {
                Some(pointer) => self.pointers.insert_mut(directory, pointer),
                None => drop(self.pointers.remove_mut(&directory)),
            }
        }
    }
}
