//! Offsets that a link copies from its source. They never replace what a group has done in this cluster.

use std::collections::BTreeSet;

use model::Uuid;
use serde::{Deserialize, Serialize};

use super::GroupCoordinator;
use super::api::{GroupError, GroupKind, Response};
use super::completion::Change;
use super::group::State;
use super::offset_store::{CommittedOffset, OFFSET_BYTES};
use super::records;
use crate::coordination::runner::RequestToken;
use crate::metadata::mirrors::MirrorState;
use crate::mutant::links::{Mutant, planted};

/// Stored as the leader epoch of a copied offset. Clients get -1, because the source's epochs mean nothing here.
pub(super) const COPIED_EPOCH: i32 = i32::MIN + 1;

/// A copy that was read up to this long before the stored one has been overtaken. Beyond that, a clock was set back.
const OVERTAKEN_MS_MAX: i64 = 60_000;

/// One group's offsets at the source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CopiedOffsets {
    pub(crate) group: String,
    pub(crate) is_share_group: bool,
    /// When they were requested from the source.
    pub(crate) read_ms: i64,
    /// By the id of the local topic.
    pub(crate) topics: Vec<([u8; 16], Vec<CopiedOffset>)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CopiedOffset {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
    /// The source's offset is higher, and this is the mirror's end. That end may be an old report, or a new leader's lagging watermark.
    #[serde(default)]
    pub(crate) is_capped: bool,
}

/// Whether a group uses a copied topic in this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum LocalUse {
    None,
    Used,
    /// It does, but is further at the source.
    Overtaken,
}

type Changed = Vec<(String, i32, CommittedOffset)>;

impl GroupCoordinator {
    /// Store the offsets of the mirrors that the group does not use here. The token gets a [`Response::Heartbeat`].
    pub(crate) fn copy_offsets(&mut self, token: RequestToken, copied: &CopiedOffsets) -> LocalUse {
        let (changes, used_here) = match self.changes_for(copied) {
            Ok(found) => found,
            Err(error) => {
                self.context.reply(token, Response::Heartbeat(Some(error)));
                return LocalUse::None;
            }
        };
        let (group, append) = (copied.group.clone(), self.context.next_append());
        let (mut log, mut changed) = (Vec::new(), Vec::new());
        for (topic, partition, committed) in changes {
            log.push(records::offset_commit(&group, &topic, partition, &committed));
            self.offsets.stage((&group, &topic, partition), append, Some(committed));
            changed.push((topic, partition));
        }
        self.context.append_then_reply(
            log,
            Change::Offsets { group, changed },
            token,
            Response::Heartbeat(None),
        );
        used_here
    }

    /// Whether a group has nothing but copied offsets, and has never had a member here.
    pub(crate) fn is_only_copied(&self, group: &str) -> bool {
        let is_unused = self.groups.get(group).is_some_and(|it| {
            it.state == State::Empty && it.protocol_type.is_none() && it.pending_join.is_empty()
        });
        let mut offsets = self.offsets.latest_behind(group, None).peekable();
        is_unused
            && !self.modern.contains_key(group)
            && !self.streams.contains_key(group)
            && offsets.peek().is_some()
            && offsets.all(|(topic, partition, it)| {
                it.is_none_or(|it| it.leader_epoch == COPIED_EPOCH)
                    && !self.offsets.has_pending(group, topic, partition)
            })
    }

    /// Delete such a group's offsets in these mirrors, and the group if it has no others. The token gets a [`Response::Heartbeat`].
    pub(crate) fn delete_copied(&mut self, token: RequestToken, group: &str, topics: &BTreeSet<String>) {
        let image = &self.context.config.image;
        let (deleted, kept): (Vec<_>, Vec<_>) = self
            .offsets
            .latest_of(group)
            .map(|(topic, partition, _)| (group.to_owned(), topic.to_owned(), partition))
            .partition(|(_, topic, _)| {
                topics.contains(topic)
                    && image.mirror(topic).is_some_and(|it| it.state == MirrorState::Mirroring)
            });
        if deleted.is_empty() || !self.is_only_copied(group) {
            return self.acknowledge(token);
        }
        let append = if kept.is_empty() {
            self.delete_group(group, false)
        } else {
            self.append_deletions(false, Vec::new(), deleted)
        };
        match self.context.under_way.get_mut(&append) {
            Some(completion) => completion.reply = Some((token, Response::Heartbeat(None))),
            None => self.acknowledge(token),
        }
    }

    fn changes_for(&mut self, copied: &CopiedOffsets) -> Result<(Changed, LocalUse), GroupError> {
        let (group, now_ms) = (&copied.group, self.context.now.wall_ms);
        match (copied.is_share_group, self.modern_group(GroupKind::Share, group).is_ok()) {
            (true, false) => {
                self.ensure_modern(GroupKind::Share, group)?;
                self.write_modern(group);
            }
            (false, true) => return Err(GroupError::InconsistentGroupProtocol),
            _ => {}
        }
        let (config, mut changes, mut used_here) = (&self.context.config, Vec::new(), LocalUse::None);
        let is_settled = self.offsets.last_staged(group).is_none();
        for (id, offsets) in &copied.topics {
            // The metadata may lag here.
            let topic = config.image.topic_by_id(Uuid(*id)).ok_or(GroupError::CoordinatorNotAvailable)?;
            let stored = |partition| {
                self.offsets.latest((group, &topic.name, partition)).filter(|it| it.is_in(topic.id))
            };
            let uses_since = |ms| self.uses_here(group, (&topic.name, topic.id), ms);
            let mirror = config.image.mirror(&topic.name);
            let is_local = match mirror {
                Some(mirror) if !mirror.copies() => return Err(GroupError::CoordinatorNotAvailable),
                Some(mirror) => uses_since(if mirror.is_adopted { mirror.since_ms } else { i64::MIN }),
                // After a promotion, offsets that were deleted here stay deleted.
                None => uses_since(i64::MIN) || offsets.iter().all(|it| stored(it.partition).is_none()),
            };
            if is_local {
                let is_overtaken = mirror.is_some()
                    && offsets
                        .iter()
                        .any(|it| stored(it.partition).is_some_and(|own| own.offset < it.offset));
                used_here = used_here.max(if is_overtaken { LocalUse::Overtaken } else { LocalUse::Used });
                continue;
            }
            for CopiedOffset { partition, offset, metadata, is_capped } in offsets.iter().cloned() {
                match stored(partition).filter(|it| it.leader_epoch == COPIED_EPOCH) {
                    Some(it) if is_capped && it.offset > offset => continue,
                    // It is written again long before it would expire.
                    Some(it)
                        if is_settled
                            && (it.offset, &it.metadata) == (offset, &metadata)
                            && now_ms - it.commit_timestamp_ms < config.offsets_retention_ms / 16 =>
                    {
                        continue;
                    }
                    Some(it)
                        if (1..OVERTAKEN_MS_MAX).contains(&(it.commit_timestamp_ms - copied.read_ms)) =>
                    {
                        return Err(GroupError::CoordinatorNotAvailable);
                    }
                    None if !config.memory.has_lasting_room(OFFSET_BYTES + metadata.len()) => {
                        return Err(GroupError::NoRoomForOffset);
                    }
                    _ => {}
                }
                let committed = CommittedOffset {
                    offset,
                    leader_epoch: COPIED_EPOCH,
                    metadata,
                    commit_timestamp_ms: copied.read_ms,
                    expire_timestamp_ms: None,
                    topic_id: topic.id,
                };
                changes.push((topic.name.to_string(), partition, committed));
            }
        }
        Ok((changes, used_here))
    }

    /// Whether a member reads a topic in this cluster, or the group has committed for it here since a time.
    fn uses_here(&self, group: &str, (topic, id): (&str, Uuid), since_ms: i64) -> bool {
        if planted(Mutant::ReplacesLocalCommit) {
            return false;
        }
        let of_topic =
            self.offsets.latest_behind(group, Some((topic, -1))).take_while(|(name, ..)| *name == topic);
        let mut commits = of_topic.filter_map(|(.., it)| it);
        commits
            .any(|it| it.is_in(id) && it.leader_epoch != COPIED_EPOCH && it.commit_timestamp_ms >= since_ms)
            || self.groups.get(group).is_some_and(|it| it.state != State::Empty && it.is_subscribed_to(topic))
            || self.modern.get(group).is_some_and(|it| it.is_subscribed_to(topic))
            || self.streams_group_reads(group, topic)
    }
}
