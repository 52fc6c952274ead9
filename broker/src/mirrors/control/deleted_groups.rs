//! Deletes the copies of groups that the source has deleted.
//!
//! The source's lists also lack a group while its coordinator is down, or if the link may not describe it. So a copy is deleted only
//! after that coordinator has confirmed that it has no offsets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use model::{ErrorCode, NodeId};
use runtime::Effects;

use super::Keeper;
use super::offsets::GROUPS_AT_ONCE;
use crate::metadata::GROUP_TOPIC;
use crate::mirrors::api::{GroupState, GroupStatus, Pattern};
use crate::mirrors::calls::{Call, ask};
use crate::mirrors::source::groups::{Group, GroupOffsets};
use crate::partitions::internal_topics::coordinator_of;

const NOT_READY: &str = "a group coordinator of this cluster is not ready";

/// The groups that may have a copy in this cluster.
#[derive(Default)]
pub(super) struct CopiedGroups {
    names: BTreeSet<String>,
    /// It includes those that were copied before this keeper started.
    is_complete: bool,
}

impl CopiedGroups {
    pub(super) fn extend(&mut self, found: &[GroupStatus]) {
        let stored = found.iter().filter(|it| !matches!(it.state, GroupState::Local | GroupState::Failed));
        self.names.extend(stored.map(|it| it.group.clone()));
    }
}

impl<E: Effects> Keeper<E> {
    /// Copy the offsets, and then look into the groups that were not found.
    pub(super) async fn follow_groups(&self) -> anyhow::Result<()> {
        self.copy_offsets().await?;
        self.note("copy the deletions of groups", Box::pin(self.delete_missing_groups()).await);
        Ok(())
    }

    async fn delete_missing_groups(&self) -> anyhow::Result<()> {
        if self.shard.image().mirrors(&self.link.name).next().is_none() {
            self.findings.borrow_mut().copied = CopiedGroups::default();
            return Ok(());
        }
        if !self.findings.borrow().copied.is_complete {
            self.find_earlier_copies().await?;
        }
        let missing: Vec<Group> = {
            let findings = self.findings.borrow();
            let is_missing = |id: &&String| findings.groups.binary_search_by(|it| it.group.cmp(id)).is_err();
            let ids = findings.copied.names.iter().filter(is_missing);
            ids.map(|id| Group { id: id.clone(), is_share_group: false, has_members: false }).collect()
        };
        for some in missing.chunks(GROUPS_AT_ONCE) {
            self.delete_if_confirmed(some).await?;
        }
        Ok(())
    }

    async fn find_earlier_copies(&self) -> anyhow::Result<()> {
        let image = self.shard.image();
        let partitions = image.topic(GROUP_TOPIC).into_iter().flat_map(|it| &it.partitions);
        for node in BTreeSet::from_iter(partitions.map(|it| it.leader)) {
            let groups: Option<Vec<String>> = ask(&self.shard, node, &Call::CopiedGroups).await?;
            let (groups, pattern) = (groups.context(NOT_READY)?, Pattern::new(self.link.groups.as_deref())?);
            let select = move || Vec::from_iter(groups.into_iter().filter(|it| pattern.matches(it)));
            let selected = self.shard.effects.compute(select).await?;
            self.findings.borrow_mut().copied.names.extend(selected);
        }
        self.findings.borrow_mut().copied.is_complete = true;
        Ok(())
    }

    async fn delete_if_confirmed(&self, groups: &[Group]) -> anyhow::Result<()> {
        let (mut deleted, mut settled) = (BTreeMap::<NodeId, Vec<String>>::new(), Vec::new());
        for broker in self.source.layout(Some(&[]), false).await?.brokers.values() {
            let found = self.source.offsets(broker, groups, false).await?;
            for Group { id, .. } in groups {
                let Some(is_deleted) = found.get(id).and_then(is_deleted) else { continue };
                settled.push(id);
                if is_deleted {
                    let coordinator = coordinator_of(&self.shard, GROUP_TOPIC, id).context(NOT_READY)?;
                    deleted.entry(coordinator).or_default().push(id.clone());
                }
            }
        }
        for (coordinator, groups) in deleted {
            let call = Call::DeleteCopied { groups, topics: self.mirrors_with_source().await? };
            let is_done: bool = ask(&self.shard, coordinator, &call).await?;
            ensure!(is_done, NOT_READY);
        }
        for id in settled {
            self.findings.borrow_mut().copied.names.remove(id);
        }
        Ok(())
    }

    /// A deleted topic takes its offsets with it. Its mirror may then be the only copy, and keeps them.
    async fn mirrors_with_source(&self) -> anyhow::Result<BTreeSet<String>> {
        let image = self.shard.image();
        let names = Vec::from_iter(image.mirrors(&self.link.name).map(|(topic, _)| &*topic.name));
        let layout = self.source.layout(Some(&names), false).await?;
        let existing = image.mirrors(&self.link.name).filter(|(topic, mirror)| {
            layout.topic(&topic.name).is_ok_and(|it| [[0; 16], it.id.0].contains(&mirror.source_id))
        });
        Ok(existing.map(|(topic, _)| topic.name.to_string()).collect())
    }
}

/// `None` if another broker or a later attempt may know.
fn is_deleted(found: &GroupOffsets) -> Option<bool> {
    match found {
        Ok(topics) => Some(topics.iter().all(|(_, partitions)| partitions.is_empty())),
        Err(refusal) if refusal.0 == ErrorCode::GroupIdNotFound.code() => Some(true),
        Err(refusal) => (refusal.0 == ErrorCode::GroupAuthorizationFailed.code()).then_some(false),
    }
}
