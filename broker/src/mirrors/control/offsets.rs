//! Copies the offsets of groups. An offset is capped at the mirror's high watermark.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use model::{ErrorCode, NodeId};
use runtime::Effects;

use super::Keeper;
use super::watch::Reports;
use crate::coordination::groups::copied_offsets::CopiedOffsets;
use crate::metadata::GROUP_TOPIC;
use crate::mirrors::api::{GroupState, GroupStatus, Pattern};
use crate::mirrors::calls::{Call, Stored, ask};
use crate::mirrors::describe;
use crate::mirrors::source::Address;
use crate::mirrors::source::groups::{Group, GroupOffsets};
use crate::mutant::links::{Mutant, planted};
use crate::partitions::internal_topics;

pub(super) const GROUPS_AT_ONCE: usize = 100;

/// One pass over the source's groups.
struct Pass {
    /// The mirrors' ids, by name.
    topics: BTreeMap<String, [u8; 16]>,
    reports: Reports,
    /// It is the last one for these topics.
    is_final: bool,
}

impl<E: Effects> Keeper<E> {
    pub(super) async fn copy_offsets(&self) -> anyhow::Result<()> {
        let (groups, outcome) = self.pass(None).await?;
        self.findings.borrow_mut().groups = groups;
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
        let mirrors = image.mirrors(&self.link.name).filter(|(topic, it)| {
            it.copies() && only.is_none_or(|it| it.binary_search(&&*topic.name).is_ok())
        });
        let mirrors: Vec<_> = mirrors.collect();
        let (mut groups, mut outcome) = (Vec::new(), Ok(()));
        if mirrors.is_empty() {
            return Ok((groups, outcome));
        }
        let layout = self
            .source
            .layout(Some(&Vec::from_iter(mirrors.iter().map(|(topic, _)| &*topic.name))), false)
            .await?;
        // The offsets of a topic that was created again mean nothing in the mirror.
        let same = mirrors.iter().filter(|(topic, mirror)| {
            layout
                .topics
                .get(&*topic.name)
                .is_none_or(|it| it.id.is_zero() || [[0; 16], it.id.0].contains(&mirror.source_id))
        });
        let topics = same.map(|(topic, _)| (topic.name.to_string(), topic.id.0)).collect();
        let pass = Pass { topics, reports: self.reports().await, is_final: only.is_some() };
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
                    Err(error) => statuses.push(status(group.id.clone(), Err(describe(&error)))),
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

    async fn store(&self, coordinator: NodeId, groups: Vec<(CopiedOffsets, GroupState)>) -> Vec<GroupStatus> {
        let call = Call::Offsets(groups.iter().map(|(offsets, _)| offsets.clone()).collect());
        let stored: Vec<Stored> = ask(&self.shard, coordinator, &call)
            .await
            .unwrap_or_else(|error| vec![Err(describe(&error)); groups.len()]);
        let statuses = groups.into_iter().zip(stored).map(|((offsets, state), stored)| {
            let state = stored.map(|used_here| if used_here > 0 { GroupState::Local } else { state });
            status(offsets.group, state.map_err(|error| format!("cannot store them here: {error}")))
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
    ) -> anyhow::Result<(CopiedOffsets, GroupState)> {
        let found = match found.context("the source's response lacks the group")? {
            Err(refusal) if refusal.0 == ErrorCode::GroupIdNotFound.code() => Vec::new(),
            found => found?,
        };
        let (mut topics, mut is_behind) = (Vec::new(), false);
        for (id, name, partitions) in found
            .into_iter()
            .filter_map(|(name, partitions)| Some((*self.topics.get(&name)?, name, partitions)))
        {
            let mut offsets = Vec::new();
            for copied in partitions {
                let mut copied = copied?;
                match self.reports.get(&(id, copied.partition)).filter(|it| it.is_compared) {
                    _ if copied.offset < 0 => {}
                    Some(report) => {
                        is_behind |= copied.offset > report.committed;
                        copied.offset = cap(copied.offset, report.committed);
                        offsets.push(copied);
                    }
                    None if self.is_final => bail!("{name}-{} is not being mirrored", copied.partition),
                    None => is_behind = true,
                }
            }
            topics.push((id, offsets));
        }
        let state = match (group.has_members, is_behind) {
            (true, _) => GroupState::Active,
            (false, true) => GroupState::Behind,
            (false, false) => GroupState::Copied,
        };
        Ok((
            CopiedOffsets { group: group.id.clone(), is_share_group: group.is_share_group, read_ms, topics },
            state,
        ))
    }
}

fn cap(offset: i64, high_watermark: i64) -> i64 {
    if planted(Mutant::CopiesOffsetsUncapped) {
        return offset;
    }
    offset.min(high_watermark)
}

fn status(group: String, state: Result<GroupState, String>) -> GroupStatus {
    GroupStatus { group, state: *state.as_ref().unwrap_or(&GroupState::Failed), error: state.err() }
}
