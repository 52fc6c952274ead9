//! Copies the offsets of groups. An offset is capped at the mirror's high watermark.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use model::{ErrorCode, NodeId, PartitionId};
use runtime::Effects;

use super::Keeper;
use crate::coordination::groups::copied_offsets::{CopiedOffsets, LocalUse};
use crate::metadata::GROUP_TOPIC;
use crate::mirrors::api::{GroupState, GroupStatus, Pattern};
use crate::mirrors::calls::{Call, Stored, ask};
use crate::mirrors::describe;
use crate::mirrors::source::Address;
use crate::mirrors::source::groups::{Group, GroupOffsets};
use crate::mutant::links::{Mutant, planted};
use crate::partitions::internal_topics;

pub(super) const GROUPS_AT_ONCE: usize = 100;

const OVERTAKEN: &str = "it is further at the source; delete the group here to copy its offsets again";

/// One pass over the source's groups.
struct Pass {
    /// The mirrors' ids, by name.
    topics: BTreeMap<String, [u8; 16]>,
    /// How far each partition has the source's records.
    ends: BTreeMap<([u8; 16], i32), i64>,
    /// It is the last one for these topics.
    is_final: bool,
}

impl<E: Effects> Keeper<E> {
    pub(super) async fn copy_offsets(&self) -> anyhow::Result<()> {
        let (groups, outcome) = self.pass(None).await?;
        let mut findings = self.findings.borrow_mut();
        findings.copied.extend(&groups);
        findings.groups = groups;
        outcome
    }

    /// Copy every group's offsets in these topics, which are sorted, or fail.
    pub(super) async fn copy_final_offsets(&self, topics: &[&str]) -> anyhow::Result<()> {
        if planted(Mutant::PromotesWithStaleOffsets) {
            return Ok(());
        }
        let (groups, outcome) = self.pass(Some(topics)).await?;
        match groups.into_iter().find_map(|it| Some((it.group, it.error?))) {
            Some((group, error)) => bail!("cannot copy the offsets of group {group}: {error}"),
            None => outcome,
        }
    }

    /// Returns the groups that were found, and whether all of the source's brokers have responded.
    async fn pass(&self, only: Option<&[&str]>) -> anyhow::Result<(Vec<GroupStatus>, anyhow::Result<()>)> {
        let image = self.shard.image();
        let mut sources: Vec<_> = image
            .mirrors(&self.link.name)
            .filter(|(_, it)| it.copies())
            .map(|(topic, it)| (topic, it.source_id))
            .collect();
        // A group that is moved after the promotion must not repeat what it has read since.
        let promoted = image
            .promoted(&self.link.name)
            .into_iter()
            .filter_map(|(name, it)| Some((image.topic(&name)?, it.source_id?)));
        let promoted: Vec<_> = promoted
            .filter(|(topic, _)| topic.mirror().is_none() && topic.promotion_offset(PartitionId(0)).is_some())
            .collect();
        sources.extend(&promoted);
        sources.retain(|(topic, _)| only.is_none_or(|it| it.binary_search(&&*topic.name).is_ok()));
        let (mut groups, mut outcome) = (Vec::new(), Ok(()));
        if sources.is_empty() {
            return Ok((groups, outcome));
        }
        let layout = self
            .source
            .layout(Some(&Vec::from_iter(sources.iter().map(|(topic, _)| &*topic.name))), false)
            .await?;
        // The offsets of a topic that was created again mean nothing in the mirror.
        sources.retain(|(topic, id)| {
            layout
                .topics
                .get(&*topic.name)
                .is_none_or(|it| it.id.is_zero() || [[0; 16], it.id.0].contains(id))
        });
        let topics = sources.iter().map(|(topic, _)| (topic.name.to_string(), topic.id.0)).collect();
        let mut ends: BTreeMap<_, _> = self
            .reports()
            .await
            .into_iter()
            .filter(|(_, it)| it.is_compared)
            .map(|(key, it)| (key, it.committed))
            .collect();
        for (topic, _) in promoted {
            ends.extend(
                topic
                    .partition_ids()
                    .filter_map(|id| Some(((topic.id.0, id.0), topic.promotion_offset(id)?.0))),
            );
        }
        let pass = Pass { topics, ends, is_final: only.is_some() };
        for copied in
            join_all(layout.brokers.values().map(|broker| Box::pin(self.copy_from(broker, &pass)))).await
        {
            outcome = outcome.and(copied.map(|more| groups.extend(more)));
        }
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok((groups, outcome))
    }

    async fn copy_from(&self, broker: &Address, pass: &Pass) -> anyhow::Result<Vec<GroupStatus>> {
        let (listed, pattern) =
            (self.source.groups(broker).await?, Pattern::new(self.link.groups.as_deref())?);
        let groups: Vec<Group> = self
            .shard
            .effects
            .compute(move || listed.into_iter().filter(|it| pattern.matches(&it.id)).collect())
            .await?;
        let mut statuses = Vec::new();
        for some in groups.chunks(GROUPS_AT_ONCE) {
            let (read_ms, mut found) =
                (self.now_ms(), self.source.offsets(broker, some, pass.is_final).await?);
            let mut by_coordinator = BTreeMap::<NodeId, Vec<_>>::new();
            for group in some {
                match pass.capped(group, found.remove(&group.id), read_ms) {
                    Ok((offsets, _)) if offsets.topics.is_empty() => {}
                    Ok(capped) => {
                        Box::pin(internal_topics::ensure(&self.shard, GROUP_TOPIC)).await?;
                        let coordinator =
                            internal_topics::coordinator_of(&self.shard, GROUP_TOPIC, &group.id);
                        by_coordinator
                            .entry(coordinator.context("this cluster has no coordinators yet")?)
                            .or_default()
                            .push(capped);
                    }
                    Err(error) => statuses.push(failed(group.id.clone(), describe(&error))),
                }
            }
            statuses.extend(
                join_all(by_coordinator.into_iter().map(|(node, groups)| self.store(node, groups)))
                    .await
                    .concat(),
            );
        }
        Ok(statuses)
    }

    async fn store(
        &self,
        coordinator: NodeId,
        groups: Vec<(CopiedOffsets, GroupStatus)>,
    ) -> Vec<GroupStatus> {
        let call = Call::Offsets(groups.iter().map(|(offsets, _)| offsets.clone()).collect());
        let stored: Vec<Stored> = ask(&self.shard, coordinator, &call)
            .await
            .unwrap_or_else(|error| vec![Err(describe(&error)); groups.len()]);
        let statuses = groups.into_iter().zip(stored).map(|((_, status), stored)| match stored {
            Ok(LocalUse::None) => status,
            Ok(used) => GroupStatus {
                state: GroupState::Local,
                note: (used == LocalUse::Overtaken).then(|| OVERTAKEN.to_owned()),
                ..status
            },
            Err(error) => failed(status.group, format!("cannot store them here: {error}")),
        });
        statuses.collect()
    }
}

impl Pass {
    /// What is to be stored for a group, and its state after that.
    fn capped(
        &self,
        group: &Group,
        found: Option<GroupOffsets>,
        read_ms: i64,
    ) -> anyhow::Result<(CopiedOffsets, GroupStatus)> {
        let found = match found.context("the source's response lacks the group")? {
            Err(refusal) if refusal.0 == ErrorCode::GroupIdNotFound.code() => Vec::new(),
            found => found?,
        };
        let (mut topics, mut note) = (Vec::new(), None);
        for (id, name, partitions) in found
            .into_iter()
            .filter_map(|(name, partitions)| Some((*self.topics.get(&name)?, name, partitions)))
        {
            let mut offsets = Vec::new();
            for copied in partitions {
                let mut copied = copied?;
                let (partition, offset) = (copied.partition, copied.offset);
                match self.ends.get(&(id, partition)) {
                    _ if offset < 0 => {}
                    Some(end) => {
                        copied.is_capped = offset > *end;
                        if copied.is_capped {
                            note = Some(format!(
                                "its offset in {name}-{partition} is {offset}, and the copy ends at {end}"
                            ));
                        }
                        copied.offset = cap(offset, *end);
                        offsets.push(copied);
                    }
                    None if self.is_final => bail!("{name}-{partition} is not being mirrored"),
                    None => note = Some(format!("{name}-{partition} is not being mirrored")),
                }
            }
            topics.push((id, offsets));
        }
        let state = match (group.has_members, note.is_some()) {
            (true, _) => GroupState::Active,
            (false, true) => GroupState::Behind,
            (false, false) => GroupState::Copied,
        };
        Ok((
            CopiedOffsets { group: group.id.clone(), is_share_group: group.is_share_group, read_ms, topics },
            GroupStatus {
                group: group.id.clone(),
                state,
                error: None,
                note: note.filter(|_| !group.has_members),
            },
        ))
    }
}

fn cap(offset: i64, high_watermark: i64) -> i64 {
    if planted(Mutant::CopiesOffsetsUncapped) {
        return offset;
    }
    offset.min(high_watermark)
}

const fn failed(group: String, error: String) -> GroupStatus {
    GroupStatus { group, state: GroupState::Failed, error: Some(error), note: None }
}
