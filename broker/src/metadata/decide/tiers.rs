//! Decides which topics are tiered, and which manifest of a partition counts.

use model::{ErrorCode, LeaderEpoch, Offset, PartitionId};
use replication::lane::PartitionKey;
use serde::{Deserialize, Serialize};
use tiering::{Change, Claim, Directory, Generation, Pointer};

use super::update_features::require_level;
use super::{CHANGED_AT_ONCE, Facts};
use crate::config::Settings;
use crate::config::tiered_topics::{self, TIERED_SINCE};
use crate::metadata::{
    AccessChange, ControllerError, Entry, MetadataImage, MetadataRecord, RECOVERY_LEVEL, is_reserved,
};

/// Check the settings that `topic` is to have, and give them a generation if it is tiered. Returns the records that raise the feature level.
pub(super) fn admit(
    image: &MetadataImage,
    facts: &Facts,
    topic: &str,
    settings: &mut Settings,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let refused = |message| ControllerError::new(ErrorCode::InvalidConfig, message);
    let existing = image.topic(topic);
    let generation = existing.and_then(|it| it.generation());
    tiered_topics::check(&facts.config, generation.is_some(), settings).map_err(refused)?;
    settings.remove(TIERED_SINCE);
    if !tiered_topics::is_enabled(settings) {
        return Ok(Vec::new());
    }
    if is_reserved(topic) || existing.is_some_and(|it| it.internal) {
        return Err(refused(format!("The internal topic '{topic}' cannot be tiered.")));
    }
    settings.insert(
        TIERED_SINCE.to_owned(),
        generation.map_or(image.lasting_offset(facts.next_offset), |it| it.since).to_string(),
    );
    require_level(image, facts, RECOVERY_LEVEL)
}

/// What a broker asks of the controller. It may arrive late or twice.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TierRequest {
    /// Begin a claim with this random token, unless one is pending.
    Claim(u64),
    /// Confirm the claim with this number, and remove some pointers of ended generations.
    Collect(u64),
    /// Change a pointer as its partition's leader.
    Change {
        generation: String,
        partition: PartitionId,
        leader_epoch: LeaderEpoch,
        change: Change,
        confirms: Option<u64>,
    },
}

impl TierRequest {
    pub(crate) fn change(
        directory: Directory,
        leader_epoch: LeaderEpoch,
        change: Change,
        claim: Option<Claim>,
    ) -> Self {
        Self::Change {
            generation: directory.generation.to_string(),
            partition: directory.partition,
            leader_epoch,
            change,
            confirms: claim.map(|it| it.number),
        }
    }

    /// The entries to commit, and the claim after them.
    pub(crate) fn decide(
        self,
        image: &MetadataImage,
        facts: &Facts,
    ) -> Result<(Vec<AccessChange>, Claim), ControllerError> {
        let (before, mut entries) = (image.claim().unwrap_or_default(), Vec::new());
        let claim = match self {
            Self::Claim(token) => before.renewed(token, image.lasting_offset(facts.next_offset)),
            Self::Collect(number) => {
                entries.extend(
                    image.ended_directories().take(CHANGED_AT_ONCE).map(|it| Entry::of_pointer(it, None)),
                );
                before.confirmed(number)
            }
            Self::Change { generation, partition, leader_epoch, change, confirms } => {
                let outdated = |why| ControllerError::new(ErrorCode::NotLeaderOrFollower, why);
                let generation = Generation::parse(&generation)
                    .filter(|it| image.is_live(*it))
                    .ok_or_else(|| outdated("the topic is no longer tiered"))?;
                if image
                    .partition(PartitionKey { topic: generation.topic, partition })
                    .is_none_or(|it| it.leader_epoch != leader_epoch)
                {
                    return Err(outdated("the partition has a new leader"));
                }
                let directory = generation.directory(partition);
                let stored = image.pointer(directory);
                let next = stored
                    .unwrap_or(Pointer::empty(Offset::ZERO))
                    .apply(change)
                    .ok_or_else(|| outdated("another manifest was committed"))?;
                entries.extend((stored != Some(next)).then(|| Entry::of_pointer(directory, Some(next))));
                confirms.map_or(before, |number| before.confirmed(number))
            }
        };
        entries.extend((claim != before).then(|| Entry::of_claim(claim)));
        Ok((entries.into_iter().map(AccessChange::Entry).collect(), claim))
    }
}
