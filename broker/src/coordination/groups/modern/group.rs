//! A modern group's data, and the questions about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::PartitionId;
use replication::lane::PartitionKey;

use super::assignors::Assignor;
use super::classic_members::Classic;
use super::patterns::Pattern;
use crate::coordination::groups::api::{
    Assignment, CommitRequest, GroupError, GroupKind, GroupSummary, MemberProfile, MemberSummary,
};
use crate::coordination::groups::config::GroupConfig;
use crate::coordination::groups::group::ClassicGroup;
use crate::coordination::groups::group_memory::MemoryShare;
use crate::coordination::groups::last_rebalance::Rebalance;
use crate::coordination::runner::AppendToken;
use crate::metadata::{MetadataImage, TopicImage};
use crate::mutant::{Mutant, planted};

/// A part of a group that has a record of its own, in the order in which they are written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::coordination::groups) enum Entry {
    Epoch,
    Profile(String),
    Pattern(String),
    Target(String),
    AssignmentEpoch,
    Current(String),
    /// The end of the classic group that had its id.
    Classic,
}

/// A consumer group or a share group.
#[derive(Debug, Default)]
pub(in crate::coordination::groups) struct ModernGroup {
    pub(in crate::coordination::groups) kind: GroupKind,
    pub(super) id: String,
    pub(super) epoch: i32,
    /// Of the subscribed topics and their partitions in that epoch.
    pub(super) topics_hash: i64,
    /// The version of all topics for which that hash is known to hold.
    pub(super) topics_version: Option<u64>,
    pub(super) assignment_epoch: i32,
    /// When the targets were computed, by the wall clock.
    pub(super) assigned_ms: i64,
    pub(super) members: BTreeMap<String, Member>,
    pub(super) patterns: BTreeMap<String, Pattern>,
    pub(super) unwritten: BTreeSet<Entry>,
    pub(super) last_append: Option<AppendToken>,
    pub(super) memory: MemoryShare,
    pub(in crate::coordination::groups) last_rebalance: Option<Rebalance>,
    /// The classic group that it was, until this append has stored the upgrade.
    pub(super) replaced: Option<(AppendToken, Box<ClassicGroup>)>,
    /// The earliest time of the next attempt to downgrade, on the monotonic clock.
    pub(super) downgrade_after_ms: u64,
}

/// One of its members.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) profile: MemberProfile,
    /// Set if it uses the classic protocol.
    pub(super) classic: Option<Classic>,
    pub(super) target: Assignment,
    pub(super) current: Current,
}

/// How far a member has come towards its target. Each partition stands with the epoch in which the member got it (KIP-1251).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Current {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) assigned: BTreeMap<PartitionKey, i32>,
    pub(super) revoking: BTreeMap<PartitionKey, i32>,
}

/// A partition in a target and in an assignment.
pub(super) const PARTITION_BYTES: usize = 80;

/// A member and its timers, without what it has said and has.
const MEMBER_BYTES: usize = 2_000;

/// A hash of the ids and partition counts of topics.
pub(super) fn hash_of<'a>(topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> i64 {
    let texts = topics.map(|it| format!("{}{}", it.id, it.partitions.len()));
    texts.fold(0, |hash, text| crc32c::crc32c_append(hash, text.as_bytes())).into()
}

impl Member {
    pub(super) fn pattern(&self) -> Option<&str> {
        self.profile.pattern.as_deref().filter(|pattern| !pattern.is_empty())
    }

    /// Whether it has its target, and nothing else.
    pub(super) fn has_target(&self) -> bool {
        self.current.revoking.is_empty() && self.current.assigned.keys().eq(&self.target)
    }
}

impl ModernGroup {
    pub(super) fn new(kind: GroupKind, id: &str, config: &GroupConfig) -> Self {
        let mut group = Self { kind, id: id.to_owned(), epoch: 1, assignment_epoch: 1, ..Self::default() };
        group.memory.count_for(&config.memory);
        group
    }

    pub(in crate::coordination::groups) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether it is a consumer group with members. Such a group also serves the classic protocol.
    pub(in crate::coordination::groups) fn has_consumers(&self) -> bool {
        self.kind == GroupKind::Consumer && !self.is_empty()
    }

    /// Every entry that it has.
    pub(super) fn all_entries(&self) -> impl Iterator<Item = Entry> {
        let of_member =
            |id: &String| [Entry::Profile, Entry::Target, Entry::Current].map(|entry| entry(id.clone()));
        let patterns = self.patterns.keys().cloned().map(Entry::Pattern);
        self.members.keys().flat_map(of_member).chain(patterns).chain([Entry::Epoch, Entry::AssignmentEpoch])
    }

    /// The subscribed topics that exist, in the order of their names.
    pub(super) fn subscribed_topics<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let names: BTreeSet<&String> =
            self.members.values().flat_map(|member| self.subscriptions(member)).flatten().collect();
        names.into_iter().filter_map(|name| image.topic(name))
    }

    pub(super) fn hash_of_topics(&self, image: &MetadataImage) -> i64 {
        hash_of(self.subscribed_topics(image))
    }

    /// Kafka's name of its state.
    pub(in crate::coordination::groups) fn state(&self) -> &'static str {
        match self.kind {
            _ if self.is_empty() => "Empty",
            GroupKind::Consumer if self.epoch > self.assignment_epoch => "Assigning",
            GroupKind::Consumer if !self.members.values().all(|member| self.is_reconciled(member)) => {
                "Reconciling"
            }
            _ => "Stable",
        }
    }

    pub(super) fn is_reconciled(&self, member: &Member) -> bool {
        member.current.epoch == self.assignment_epoch && member.has_target()
    }

    /// One of its settings, named without the first word.
    pub(super) fn setting(&self, name: &str, config: &GroupConfig) -> u32 {
        config.image.group_settings(&config.broker, &self.id).number(&format!("{}.{name}", self.kind.name()))
    }

    /// The topics that a member wants by name, and those that it wants by its pattern.
    pub(super) fn subscriptions<'a>(
        &'a self,
        member: &'a Member,
    ) -> impl Iterator<Item = &'a BTreeSet<String>> {
        let matched = member.pattern().and_then(|pattern| self.patterns.get(pattern));
        member.profile.topics.iter().chain(matched.map(|pattern| &pattern.topics))
    }

    pub(in crate::coordination::groups) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members
            .values()
            .flat_map(|member| self.subscriptions(member))
            .any(|topics| topics.contains(topic))
    }

    /// The one that most members prefer.
    pub(super) fn assignor(&self) -> Assignor {
        let votes = |it: Assignor| {
            self.members
                .values()
                .filter(|member| member.profile.assignor.as_deref() == Some(it.name()))
                .count()
        };
        match self.kind {
            GroupKind::Share => Assignor::Simple,
            GroupKind::Consumer if votes(Assignor::Range) > votes(Assignor::Uniform) => Assignor::Range,
            GroupKind::Consumer => Assignor::Uniform,
        }
    }

    /// About what a member takes without its partitions.
    pub(super) fn member_bytes(&self, id: &str, profile: &MemberProfile, classic: Option<&Classic>) -> usize {
        // Both ids stand twice in each timer.
        let ids = self.id.len() + id.len();
        MEMBER_BYTES + 5 * ids + profile.bytes() + classic.map_or(0, |it| 2 * ids + it.bytes())
    }

    /// Count what it takes now.
    pub(super) fn count_memory(&mut self) {
        let members = self.members.iter().map(|(id, it)| {
            self.member_bytes(id, &it.profile, it.classic.as_ref()) + it.target.len() * PARTITION_BYTES
        });
        self.memory.set(members.chain(self.patterns.values().map(Pattern::bytes)).sum());
    }

    /// Note that an append of these has failed.
    pub(in crate::coordination::groups) fn write_again(&mut self, entries: Vec<Entry>) {
        if !planted(Mutant::ForgetsUnwritten) {
            self.unwritten.extend(entries);
        }
    }

    /// Check that a commit is of a member in its epoch, or in an earlier one in which it had these partitions already. Anybody may while there are no members.
    pub(in crate::coordination::groups) fn validate_commit(
        &self,
        request: &CommitRequest,
    ) -> Result<(), GroupError> {
        let (epoch, is_transactional) = (request.generation_id, request.transaction.is_some());
        let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
        if self.kind == GroupKind::Share {
            return Err(GroupError::GroupIdNotFound);
        }
        if epoch < 0 && (self.is_empty() || (is_transactional && is_anonymous)) {
            return Ok(());
        }
        let Member { current, classic, .. } =
            self.members.get(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        let keys = request.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| PartitionKey { topic: topic.topic_id, partition: PartitionId(it.partition) })
        });
        let mut since = keys.map(|key| current.assigned.get(&key).or_else(|| current.revoking.get(&key)));
        let is_timely = epoch == current.epoch
            || since.all(|since| since.is_some_and(|since| (*since..current.epoch).contains(&epoch)));
        // The versions that know GROUP_ID_NOT_FOUND are those that know member epochs.
        match (is_timely || planted(Mutant::IgnoresMemberEpoch), request.group_not_found_known) {
            (_, false) if !is_transactional && classic.is_none() => Err(GroupError::UnsupportedVersion),
            (true, _) => Ok(()),
            (false, true) if classic.is_none() => Err(GroupError::StaleMemberEpoch),
            (false, _) => Err(GroupError::IllegalGeneration),
        }
    }

    /// Check that who asks for offsets as a member is one, in its epoch.
    pub(in crate::coordination::groups) fn validate_fetch(
        &self,
        member_id: &str,
        epoch: i32,
    ) -> Result<(), GroupError> {
        let member = self.members.get(member_id).ok_or(GroupError::UnknownMemberId)?;
        if member.current.epoch == epoch { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }

    pub(in crate::coordination::groups) fn summary(&self) -> GroupSummary {
        let members = self.members.iter().map(|(id, member)| MemberSummary {
            id: id.clone(),
            epoch: member.current.epoch,
            profile: member.profile.clone(),
            assigned: member.current.assigned.keys().copied().collect(),
            target: member.target.clone(),
        });
        GroupSummary {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor().name(),
            members: members.collect(),
        }
    }
}
