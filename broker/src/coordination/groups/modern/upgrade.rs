//! Converts a running classic group into a consumer group, when the first member with the consumer protocol joins.
//!
//! The conversion and that member's join are one batch. If it cannot be written, the classic group is restored.

use std::collections::BTreeMap;

use super::classic_members::Classic;
use super::group::{Current, Entry, Member, ModernGroup, PARTITION_BYTES};
use crate::coordination::groups::api::{
    Assignment, GroupError, GroupKind, MemberHeartbeat, MemberProfile, MemberUpdate,
};
use crate::coordination::groups::config::GroupConfig;
use crate::coordination::groups::embedded::{Subscription, decode_assignment};
use crate::coordination::groups::group::{ClassicGroup, State};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::groups::last_rebalance::{Cause, Rebalance};
use crate::coordination::groups::member::Member as ClassicMember;
use crate::metadata::MIXED_GROUPS_LEVEL;
use crate::mutant::{Mutant, planted};

/// Members do not depend on the user data in assignments of these assignors. librdkafka copies it there from the subscription.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// Why a classic group cannot be upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpgradeObstacle {
    Policy,
    NotConsumers,
    TooManyMembers,
    Unreadable,
    CustomAssignor,
    NoMemory,
    FeatureLevel,
}

impl UpgradeObstacle {
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Policy => "group.consumer.migration.policy does not allow it",
            Self::NotConsumers => "its members are not consumers",
            Self::TooManyMembers => "it has more members than group.consumer.max.size",
            Self::Unreadable => "a member's subscription or assignment is malformed or too large",
            Self::CustomAssignor => "its custom assignor sends user data",
            Self::NoMemory => "the memory limit for groups is reached",
            Self::FeatureLevel => {
                "an upgrade is not finalized; upgrade all brokers, then run `millrace cluster version finalize`"
            }
        }
    }
}

impl From<UpgradeObstacle> for GroupError {
    fn from(obstacle: UpgradeObstacle) -> Self {
        match obstacle {
            UpgradeObstacle::NoMemory => Self::GroupMaxSizeReached,
            UpgradeObstacle::FeatureLevel => Self::NEEDS_FEATURE_LEVEL,
            _ => Self::GroupIdNotFound,
        }
    }
}

impl GroupCoordinator {
    pub(super) fn running_classic_group(&self, id: &str) -> Option<&ClassicGroup> {
        self.groups.get(id).filter(|group| group.state != State::Empty)
    }

    /// Why a running classic group refuses members with the consumer protocol, if it does.
    pub(crate) fn upgrade_obstacle(&self, id: &str) -> Option<UpgradeObstacle> {
        converted(self.running_classic_group(id)?, &self.context.config).err()
    }

    /// Convert a running classic group and add the member. A refusal changes nothing. The caller appends the group's entries next.
    pub(super) fn upgrade(&mut self, request: MemberHeartbeat) -> Result<MemberUpdate, GroupError> {
        let (id, context) = (request.group_id.clone(), &mut self.context);
        let rebalance = Rebalance::new(Cause::Upgraded, Some(&request.member_id), context.now.wall_ms);
        let mut group = converted(&self.groups[&id], &context.config)?;
        let epoch = group.epoch;
        let update = group.heartbeat(request, context)?;
        if group.epoch > epoch {
            group.last_rebalance = Some(rebalance);
        }
        let mut classic = self.groups.remove(&id).expect("it was just converted");
        classic.send_everyone_away(GroupError::RebalanceInProgress, context);
        classic.cancel_timers(context);
        group.start_timers(context);
        group.unwritten = group.all_entries().chain([Entry::Classic]).collect();
        // A pattern gets its record with its first result.
        group.unwritten.retain(|entry| !matches!(entry, Entry::Pattern(_)));
        group.replaced = Some((context.next_append(), Box::new(classic)));
        self.insert_simple_group(&id);
        self.modern.insert(id, group);
        Ok(update)
    }

    /// Restore a classic group whose conversion could not be written.
    pub(super) fn undo_upgrade(&mut self, mut classic: ClassicGroup) {
        if planted(Mutant::KeepsUnwrittenUpgrade) {
            return;
        }
        let context = &mut self.context;
        if let Some(group) = self.modern.remove(&classic.id) {
            group.cancel_timers(context);
        }
        for member in classic.member_ids() {
            classic.restart_session(&member, context);
        }
        for pending in classic.pending_join.clone() {
            classic.remove_pending(&pending);
        }
        // The members of an unfinished rebalance were asked to rejoin.
        if classic.state != State::Stable || !classic.pending_sync.is_empty() {
            classic.note_rebalance(Cause::WriteFailed, None, None, context);
            classic.initial_delay = None;
            let record = classic.prepare_rebalance(context);
            self.append_empty_generation(record);
        }
        self.insert_group(classic);
    }
}

/// A consumer group with the same members, each with the partitions that it may be reading.
fn converted(classic: &ClassicGroup, config: &GroupConfig) -> Result<ModernGroup, UpgradeObstacle> {
    let require = |holds: bool, obstacle| holds.then_some(()).ok_or(obstacle);
    require(config.broker.allows_group_upgrade(), UpgradeObstacle::Policy)?;
    require(classic.uses_consumer_protocol(), UpgradeObstacle::NotConsumers)?;
    require(
        classic.member_count() <= config.broker.consumer_group_size_max(),
        UpgradeObstacle::TooManyMembers,
    )?;
    let is_standard = classic.protocol.as_deref().is_some_and(|name| STANDARD_ASSIGNORS.contains(&name));
    let mut group = ModernGroup::new(GroupKind::Consumer, &classic.id, config);
    let (mut assignments, mut claims, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (id, old) in classic.members() {
        let mut subscription =
            Subscription::of(&old.protocols, &config.image).ok_or(UpgradeObstacle::Unreadable)?;
        let assigned =
            decode_assignment(&old.assignment, &config.image).ok_or(UpgradeObstacle::Unreadable)?;
        require(is_standard || !assigned.has_user_data, UpgradeObstacle::CustomAssignor)?;
        let owned = std::mem::take(&mut subscription.owned);
        let member = converted_member(old, subscription, classic.generation);
        bytes += group.member_bytes(id, &member.profile, member.classic.as_ref())
            + assigned.partitions.union(&owned).count() * PARTITION_BYTES;
        require(config.memory.has_room(0, bytes), UpgradeObstacle::NoMemory)?;
        group.members.insert(id.clone(), member);
        assignments.push((id, assigned.partitions));
        if !old.is_new && !planted(Mutant::UpgradesWithoutClaims) {
            claims.push((id, owned));
        }
    }
    require(config.image.has_level(MIXED_GROUPS_LEVEL), UpgradeObstacle::FeatureLevel)?;

    let mut taken = Assignment::new();
    group.grant(assignments, &mut taken);
    let partitions: usize = group.subscribed_topics(&config.image).map(|topic| topic.partitions.len()).sum();
    let is_settled = classic.state == State::Stable && taken.len() == partitions;
    // A cooperative member also reads what it owned at its last JoinGroup, until it has revoked that and rejoined.
    group.grant(claims, &mut taken);
    (group.epoch, group.assignment_epoch) = (classic.generation.max(1), classic.generation.max(1));
    // No hash is negative, so an unsettled group starts a new epoch even if the new member only replaces a static one.
    group.topics_hash = if is_settled { group.hash_of_topics(&config.image) } else { -1 };
    group.last_rebalance.clone_from(&classic.last_rebalance);
    group.count_memory();
    Ok(group)
}

fn converted_member(old: &ClassicMember, subscription: Subscription, epoch: i32) -> Member {
    Member {
        profile: MemberProfile {
            instance_id: old.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: old.client_id.clone(),
            client_host: old.client_host.clone(),
            rebalance_timeout_ms: old.rebalance_timeout_ms.try_into().ok(),
            topics: Some(subscription.topics),
            pattern: Some(String::new()),
            assignor: None,
        },
        classic: Some(Classic {
            session_timeout_ms: old.session_timeout_ms,
            protocols: old.protocols.clone(),
        }),
        target: Assignment::new(),
        current: Current {
            epoch,
            previous_epoch: epoch,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        },
    }
}

impl ModernGroup {
    /// Give members those of their partitions that are not `taken` yet.
    fn grant(&mut self, partitions: Vec<(&String, Assignment)>, taken: &mut Assignment) {
        for (id, keys) in partitions {
            let Some(member) = self.members.get_mut(id) else { continue };
            for key in keys.into_iter().filter(|key| taken.insert(*key)) {
                member.target.insert(key);
                member.current.assigned.insert(key, member.current.epoch);
            }
        }
    }
}
