//! A member joins, stays or leaves.

use super::group::{Current, Entry, Member, ModernGroup};
use super::patterns::FIRST_PASS_HEARTBEAT_MS;
use crate::coordination::groups::api::{
    GroupError, GroupKind, LeavingMember, MemberHeartbeat, MemberProfile, MemberUpdate,
};
use crate::coordination::groups::config::GroupConfig;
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
        let before = known.as_ref().map(|known| &self.members[known].profile);
        let profile = merged(said, before.cloned().unwrap_or_default());
        self.check_room(&id, before, &profile, &context.config)?;
        let wants_other = before.is_none_or(|it| {
            (&it.topics, &it.pattern, &it.assignor) != (&profile.topics, &profile.pattern, &profile.assignor)
        });
        if before != Some(&profile) {
            self.unwritten.insert(Entry::Profile(id.clone()));
        }
        if let Some(former) = known.filter(|known| *known != id || self.members[known].current.epoch < 0) {
            self.succeed(&former, &id, context);
        }
        self.members.entry(id.clone()).or_default().profile = profile;
        self.refresh(wants_other, context);
        self.assign(context);
        if let Some(next) = self.next_of(&id, epoch, owned.as_ref()) {
            is_told |= next.assigned != self.members[&id].current.assigned;
            self.change_current(&id, context, |current| *current = next);
        }
        self.restart_session(&id, context);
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

    /// The id under which the sender is known: its own, that of its static predecessor, or none if it is new.
    fn identify(&self, request: &MemberHeartbeat) -> Result<Option<String>, GroupError> {
        let (joins, instance) = (request.epoch == MemberHeartbeat::JOIN, &request.profile.instance_id);
        let is_instance = |member: &Member| instance.is_some() && member.profile.instance_id == *instance;
        let own = self.members.get(&request.member_id);
        let Some(Member { current, .. }) = own.filter(|own| instance.is_none() || is_instance(own)) else {
            return match self.members.iter().find(|(_, member)| is_instance(member)) {
                None if !joins => Err(GroupError::UnknownMemberId),
                _ if !joins || own.is_some() => Err(GroupError::FencedInstanceId),
                Some((_, it)) if it.current.epoch != MemberHeartbeat::LEAVE_FOR_NOW => {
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
        id: &str,
        before: Option<&MemberProfile>,
        after: &MemberProfile,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let size_max = match self.kind {
            GroupKind::Consumer => config.broker.consumer_group_size_max(),
            GroupKind::Share => config.broker.share_group_size_max(),
        };
        let has_place = before.is_some() || self.members.len() < size_max;
        let bytes = |profile| self.member_bytes(id, profile);
        if has_place && config.memory.has_room(before.map_or(0, bytes), bytes(after)) {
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
            return self.remove(id, "it left the group", context);
        }
        self.change_current(id, context, |current| {
            current.epoch = epoch;
            current.revoking.clear();
        });
    }

    /// LeaveGroup: an administrator names a member, or a static one by its instance alone.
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
        self.remove(&id, named.reason.as_deref().unwrap_or("an administrator removed it"), context);
        Ok(())
    }

    /// End a membership; its partitions are free.
    pub(super) fn remove(&mut self, id: &str, reason: &str, context: &mut StepContext) {
        if self.take_out(id, context).is_some() {
            tracing::info!(group = self.id, member = id, reason, "member removed");
            self.refresh(true, context);
        }
    }

    fn take_out(&mut self, id: &str, context: &mut StepContext) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.write_all_of(id);
        context.cancel_session(&self.id, id);
        self.time_revocation(id, context);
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
        context.schedule_session(
            &self.id,
            id,
            self.setting("session.timeout.ms", &context.config).cast_signed(),
        );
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
