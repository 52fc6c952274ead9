//! Converts a consumer group into a classic group, when only classic members are left.
//!
//! Only committed state is converted, so the classic group can serve at once. The conversion is one batch. If it cannot be written, the
//! consumer group is restored.

use super::group::{Member, ModernGroup, hash_of};
use crate::coordination::groups::completion::{Change, Completion};
use crate::coordination::groups::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, State};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::groups::last_rebalance::Cause;
use crate::coordination::groups::member::Member as ClassicMember;
use crate::coordination::groups::records::stable_group;
use crate::coordination::groups::step_context::StepContext;
use crate::coordination::runner::{AppendToken, LogRecord, WriteError};
use crate::metadata::MetadataImage;
use crate::mutant::{Mutant, planted};

/// The pause after a conversion that could not be written.
const RETRY_MS: u64 = 10_000;

/// Marks a classic generation that was taken over from a consumer group. No member knows that it is the leader, so the coordinator
/// watches the topics in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::coordination::groups) struct Inherited {
    topics_hash: i64,
    /// The version of all topics for which the hash is known to hold.
    topics_version: Option<u64>,
}

impl GroupCoordinator {
    /// Convert a consumer group if that is due.
    pub(in crate::coordination::groups) fn downgrade_if_due(&mut self, id: &str) {
        let context = &mut self.context;
        let due = self.modern.get(id).filter(|group| group.may_downgrade(context));
        let Some(mut classic) = due.and_then(|group| group.to_classic(context)) else { return };
        let Some(former) = self.modern.remove(id) else { return };
        former.cancel_timers(context);
        let is_settled = former.is_settled_with(classic.protocol.as_ref());
        let assignments = classic.members().map(|(id, it)| (id.clone(), it.assignment.clone())).collect();
        let mut records = former.tombstones();
        records.push(stable_group(&classic, &assignments));
        let change = Change::Downgraded(Box::new(former));
        classic.created_by = Some(context.append(records, Completion { reply: None, change }));
        for member in classic.member_ids() {
            classic.restart_session(&member, context);
        }
        if !is_settled && !planted(Mutant::DowngradesWithoutRebalance) {
            classic.note_rebalance(Cause::Downgraded, None, None, context);
            let record = classic.prepare_rebalance(context);
            self.append_empty_generation(record);
        }
        self.insert_group(classic);
    }

    /// The conversion is committed, or has failed.
    pub(in crate::coordination::groups) fn on_downgraded(
        &mut self,
        token: AppendToken,
        mut former: ModernGroup,
        result: Result<(), WriteError>,
    ) {
        let Err(error) = result else {
            return tracing::info!(group = former.id, "group switched to the classic protocol");
        };
        let classic = self.groups.get_mut(&former.id).filter(|group| group.created_by == Some(token));
        let Some(classic) = classic else { return };
        classic.send_everyone_away(error.into(), &mut self.context);
        classic.cancel_timers(&mut self.context);
        former.start_timers(&mut self.context);
        former.downgrade_after_ms = self.context.now.monotonic_ms + RETRY_MS;
        self.insert_simple_group(&former.id);
        self.modern.insert(former.id.clone(), former);
    }
}

impl ModernGroup {
    /// All members must be in one epoch, which becomes the generation. A member in another one would get ILLEGAL_GENERATION, and lose
    /// its partitions without a chance to commit.
    fn may_downgrade(&self, StepContext { config, now, under_way, .. }: &StepContext) -> bool {
        let Some(first) = self.members.values().next() else { return false };
        let is_in_step =
            |it: &Member| it.current.epoch == first.current.epoch || planted(Mutant::DowngradesAcrossEpochs);
        config.broker.allows_group_downgrade()
            && self.members.len() <= config.group_size_max
            && now.monotonic_ms >= self.downgrade_after_ms
            && self.unwritten.is_empty()
            && self.last_append.is_none_or(|last| !under_way.contains_key(&last))
            && self.members.values().all(|member| member.classic.is_some() && is_in_step(member))
    }

    /// Whether every member has its final partitions, and got this protocol in its JoinGroup response.
    fn is_settled_with(&self, protocol: Option<&String>) -> bool {
        let prefers = |member: &Member| member.protocols().first().map(|it| &it.name) == protocol;
        self.epoch == self.assignment_epoch
            && self.members.values().all(|it| self.is_reconciled(it) && prefers(it))
    }

    fn to_classic(&self, context: &StepContext) -> Option<ClassicGroup> {
        let mut classic = ClassicGroup::new(&self.id, None);
        for (id, member) in &self.members {
            classic.generation = member.current.epoch;
            classic.add(id.clone(), member.to_classic(&context.config.image)?, None);
        }
        classic.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.to_owned());
        classic.protocol = Some(classic.select_protocol()?);
        classic.recompute_subscribed_topics();
        classic.transition_to(State::Stable, context.now.wall_ms);
        classic.inherited = Some(Inherited { topics_hash: self.topics_hash, topics_version: None });
        classic.last_rebalance.clone_from(&self.last_rebalance);
        Some(classic)
    }
}

impl Member {
    fn to_classic(&self, image: &MetadataImage) -> Option<ClassicMember> {
        let classic = self.classic.as_ref()?;
        Some(ClassicMember {
            group_instance_id: self.profile.instance_id.clone(),
            client_id: self.profile.client_id.clone(),
            client_host: self.profile.client_host.clone(),
            session_timeout_ms: classic.session_timeout_ms,
            rebalance_timeout_ms: self.profile.rebalance_timeout_ms.unwrap_or(0).cast_signed(),
            assignment: self.encoded_assignment(image),
            ..ClassicMember::new(classic.protocols.clone())
        })
    }
}

impl ClassicGroup {
    /// Start a rebalance if the topics of an [`Inherited`] generation have changed.
    #[must_use]
    pub(in crate::coordination::groups) fn watch_topics(
        &mut self,
        context: &mut StepContext,
    ) -> Option<LogRecord> {
        let inherited = self.inherited.as_mut().filter(|_| self.state == State::Stable)?;
        let topics =
            self.subscribed_topics.iter().flatten().filter_map(|name| context.config.image.topic(name));
        if inherited.topics_version.replace(context.topics_version) == Some(context.topics_version)
            || inherited.topics_hash == hash_of(topics)
        {
            return None;
        }
        self.note_rebalance(Cause::TopicsChanged, None, None, context);
        self.prepare_rebalance(context)
    }
}
