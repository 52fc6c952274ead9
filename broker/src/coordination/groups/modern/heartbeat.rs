//! A member joins, stays or leaves.

use super::classic_members::Classic;
use super::group::{Current, Entry, Member, ModernGroup};
use super::patterns::FIRST_PASS_HEARTBEAT_MS;
use crate::coordination::groups::api::{
    Assignment, GroupError, GroupKind, LeavingMember, MemberHeartbeat, MemberProfile, MemberUpdate,
};
use crate::coordination::groups::config::GroupConfig;
use crate::coordination::groups::last_rebalance::{Cause, Rebalance};
use crate::coordination::groups::step_context::StepContext;
use crate::coordination::groups::timers::TimerKey;

impl ModernGroup {
    /// Take a heartbeat. One that is refused changes nothing.
    pub(super) fn heartbeat(
        &mut self,
        request: MemberHeartbeat,
        context: &mut StepContext,
    ) -> Result<MemberUpdate, GroupError> {
        let known = self.identify(&request)?;
        let MemberHeartbeat { member_id: id, epoch, profile: said, owned, .. } = request;
        if epoch < 0 {
            self.leave(&id, epoch, context);
            return Ok(MemberUpdate { epoch, ..MemberUpdate::default() });
        }
        // Clients say everything when they join, and behind an error.
        let mut is_told = said.topics.is_some() || said.pattern.is_some();
        self.admit(&id, known, said, None, context)?;
        is_told |= self.reconcile(&id, epoch, owned.as_ref(), context);
        let current = &self.members[&id].current;
        let mut interval_ms = self.setting("heartbeat.interval.ms", &context.config);
        if self.awaits_patterns(context.now) {
            interval_ms = interval_ms.min(FIRST_PASS_HEARTBEAT_MS);
        }
        Ok(MemberUpdate {
            epoch: current.epoch,
            interval_ms: interval_ms.cast_signed(),
            assignment: is_told.then(|| current.assigned.keys().copied().collect()),
        })
    }

    /// Add a member, or update the one `known` under this or an earlier id. Then compute the targets if they are due.
    pub(super) fn admit(
        &mut self,
        id: &str,
        known: Option<String>,
        said: MemberProfile,
        classic: Option<Classic>,
        context: &mut StepContext,
    ) -> Result<(), GroupError> {
        let before = known.as_ref().map(|known| &self.members[known]);
        let profile = merged(said, before.map(|it| it.profile.clone()).unwrap_or_default());
        let bytes_before = before.map(|it| self.member_bytes(id, &it.profile, it.classic.as_ref()));
        self.check_room(bytes_before, self.member_bytes(id, &profile, classic.as_ref()), &context.config)?;
        let cause = match before.map(|it| &it.profile) {
            None => Some(Cause::MemberJoined),
            Some(it) if (&it.topics, &it.pattern) != (&profile.topics, &profile.pattern) => {
                Some(Cause::SubscriptionChanged)
            }
            Some(it) => (it.assignor != profile.assignor).then_some(Cause::AssignmentChanged),
        };
        if before.is_none_or(|it| it.profile != profile || it.classic != classic) {
            self.unwritten.insert(Entry::Profile(id.to_owned()));
        }
        if before.is_some_and(|it| it.classic.is_some()) {
            self.cancel_rejoin_timer(id, context);
        }
        if let Some(former) = known.filter(|known| known != id || self.members[known].current.epoch < 0) {
            self.succeed(&former, id, context);
        }
        let member = self.members.entry(id.to_owned()).or_default();
        (member.profile, member.classic) = (profile, classic);
        self.restart_session(id, context);
        self.refresh(cause.map(|cause| Rebalance::new(cause, Some(id), context.now.wall_ms)), context);
        self.assign(context);
        self.drop_unsubscribed(id, &context.config.image);
        Ok(())
    }

    /// Move a member one step towards its target, and return whether its partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        epoch: i32,
        owned: Option<&Assignment>,
        context: &mut StepContext,
    ) -> bool {
        let Some(next) = self.next_of(id, epoch, owned) else { return false };
        let has_changed = next.assigned != self.members[id].current.assigned;
        self.change_current(id, context, |current| *current = next);
        has_changed
    }

    /// The id under which the sender is known: its own, that of its static predecessor, or none if it is new.
    fn identify(&self, request: &MemberHeartbeat) -> Result<Option<String>, GroupError> {
        let (joins, instance) = (request.epoch == MemberHeartbeat::JOIN, &request.profile.instance_id);
        let is_instance = |member: &Member| instance.is_some() && member.profile.instance_id == *instance;
        let own = self.members.get(&request.member_id);
        let Some(Member { current, .. }) = own.filter(|own| instance.is_none() || is_instance(own)) else {
            return match self.members.iter().find(|(_, member)| is_instance(member)) {
                None if !joins => Err(GroupError::UnknownMemberId),
                _ if !joins || own.is_some() => Err(GroupError::FencedInstanceId),
                // A static classic member does not announce that it leaves.
                Some((_, it))
                    if it.classic.is_none() && it.current.epoch != MemberHeartbeat::LEAVE_FOR_NOW =>
                {
                    Err(GroupError::UnreleasedInstanceId)
                }
                predecessor => Ok(predecessor.map(|(id, _)| id.clone())),
            };
        };
        let owns_no_more = || {
            self.kind == GroupKind::Share
                || request
                    .owned
                    .as_ref()
                    .is_some_and(|owned| owned.iter().all(|key| current.assigned.contains_key(key)))
        };
        let has_missed_reply =
            || request.epoch == current.previous_epoch && request.epoch < current.epoch && owns_no_more();
        if request.epoch <= 0 || request.epoch == current.epoch || has_missed_reply() {
            Ok(Some(request.member_id.clone()))
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    fn check_room(
        &self,
        bytes_before: Option<usize>,
        bytes_after: usize,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let size_max = match self.kind {
            GroupKind::Consumer => config.broker.consumer_group_size_max(),
            GroupKind::Share => config.broker.share_group_size_max(),
        };
        let has_place = bytes_before.is_some() || self.members.len() < size_max;
        if has_place && config.memory.has_room(bytes_before.unwrap_or(0), bytes_after) {
            Ok(())
        } else {
            Err(GroupError::GroupMaxSizeReached)
        }
    }

    /// Give a static member that is back what it had under its `former` id.
    fn succeed(&mut self, former: &str, id: &str, context: &mut StepContext) {
        let mut member = self.take_out(former, context).unwrap_or_default();
        (member.current.epoch, member.current.previous_epoch) =
            (MemberHeartbeat::JOIN, MemberHeartbeat::JOIN);
        self.members.insert(id.to_owned(), member);
        self.write_all_of(id);
    }

    fn leave(&mut self, id: &str, epoch: i32, context: &mut StepContext) {
        if epoch == MemberHeartbeat::LEAVE {
            return self.remove(id, Cause::MemberLeft, None, context);
        }
        self.change_current(id, context, |current| {
            current.epoch = epoch;
            current.revoking.clear();
        });
    }

    /// LeaveGroup: a classic member leaves, or an administrator names a member, or a static one by its instance alone.
    pub(in crate::coordination::groups) fn send_away(
        &mut self,
        named: &LeavingMember,
        context: &mut StepContext,
    ) -> Result<(), GroupError> {
        let found = match &named.group_instance_id {
            None => self.members.get_key_value(&named.member_id),
            instance => self.members.iter().find(|(_, member)| member.profile.instance_id == *instance),
        };
        let id = found.ok_or(GroupError::UnknownMemberId)?.0.clone();
        if !named.member_id.is_empty() && named.member_id != id {
            return Err(GroupError::FencedInstanceId);
        }
        let is_own_request = self.members[&id].classic.is_some() && !named.member_id.is_empty();
        let cause = if is_own_request { Cause::MemberLeft } else { Cause::MemberRemoved };
        self.remove(&id, cause, named.reason.as_deref(), context);
        Ok(())
    }

    /// End a membership; its partitions are free.
    pub(super) fn remove(&mut self, id: &str, cause: Cause, detail: Option<&str>, context: &mut StepContext) {
        if self.take_out(id, context).is_some() {
            let change = Rebalance::new(cause, Some(id), context.now.wall_ms).with_detail(detail);
            let reason = change.detail.as_deref().unwrap_or(cause.code_and_reason().1);
            tracing::info!(group = self.id, member = id, reason, "member removed");
            self.refresh(Some(change), context);
        }
    }

    fn take_out(&mut self, id: &str, context: &mut StepContext) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.write_all_of(id);
        self.cancel_timers_of(id, context);
        Some(member)
    }

    fn write_all_of(&mut self, id: &str) {
        self.unwritten
            .extend([Entry::Profile, Entry::Target, Entry::Current].map(|entry| entry(id.to_owned())));
    }

    fn change_current(&mut self, id: &str, context: &mut StepContext, change: impl FnOnce(&mut Current)) {
        change(&mut self.members.get_mut(id).expect("identified").current);
        self.unwritten.insert(Entry::Current(id.to_owned()));
        self.time_revocation(id, context);
    }

    pub(super) fn restart_session(&self, id: &str, context: &mut StepContext) {
        let timeout_ms = match self.members.get(id).and_then(|member| member.classic.as_ref()) {
            Some(classic) => classic.session_timeout_ms,
            None => self.setting("session.timeout.ms", &context.config).cast_signed(),
        };
        context.schedule_session(&self.id, id, timeout_ms);
    }

    pub(super) fn start_timers(&self, context: &mut StepContext) {
        for id in self.members.keys() {
            self.restart_session(id, context);
            self.time_revocation(id, context);
        }
    }

    pub(super) fn cancel_timers(&self, context: &mut StepContext) {
        self.members.keys().for_each(|id| self.cancel_timers_of(id, context));
    }

    fn cancel_timers_of(&self, id: &str, context: &mut StepContext) {
        context.cancel_session(&self.id, id);
        context.timers.cancel(&TimerKey::Revocation { group: self.id.clone(), member: id.to_owned() });
        self.cancel_rejoin_timer(id, context);
    }

    /// Have a member's rebalance timeout run from now if it has partitions to give up, else not at all.
    pub(super) fn time_revocation(&self, id: &str, context: &mut StepContext) {
        let key = TimerKey::Revocation { group: self.id.clone(), member: id.to_owned() };
        match self.members.get(id).filter(|member| !member.current.revoking.is_empty()) {
            Some(member) => context.schedule(key, member.profile.rebalance_timeout_ms.unwrap_or(0).into()),
            None => context.timers.cancel(&key),
        }
    }
}

fn merged(said: MemberProfile, before: MemberProfile) -> MemberProfile {
    MemberProfile {
        instance_id: said.instance_id.or(before.instance_id),
        rack_id: said.rack_id.or(before.rack_id),
        rebalance_timeout_ms: said.rebalance_timeout_ms.or(before.rebalance_timeout_ms),
        topics: Some(said.topics.or(before.topics).unwrap_or_default()),
        pattern: Some(said.pattern.or(before.pattern).unwrap_or_default()),
        assignor: said.assignor.or(before.assignor),
        ..said
    }
}
