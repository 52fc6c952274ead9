//! Members of a consumer group that use the classic protocol.
//!
//! Each one rebalances alone, and its generation is its member epoch. JoinGroup reports its partitions and takes one step towards its
//! target. SyncGroup returns the result. Heartbeat asks it to rejoin when another step is possible.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::group::{Member, ModernGroup};
use crate::coordination::groups::api::{
    Assignment, GroupError, HeartbeatRequest, JoinRequest, JoinResponse, MemberHeartbeat, MemberProfile,
    Protocol, Response, SyncRequest, SyncResponse,
};
use crate::coordination::groups::embedded::{Subscription, encode_assignment};
use crate::coordination::groups::group::CONSUMER_PROTOCOL_TYPE;
use crate::coordination::groups::join::new_member_id;
use crate::coordination::groups::member::Member as ClassicMember;
use crate::coordination::groups::step_context::StepContext;
use crate::coordination::groups::timers::TimerKey;
use crate::metadata::{MIXED_GROUPS_LEVEL, MetadataImage};
use crate::mutant::{Mutant, planted};

/// What only a classic member has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Classic {
    pub(super) session_timeout_ms: i32,
    /// From its last JoinGroup, in order of preference.
    pub(super) protocols: Vec<Protocol>,
}

impl Classic {
    pub(super) fn bytes(&self) -> usize {
        ClassicMember::bytes_with(&self.protocols)
    }
}

impl Member {
    pub(super) fn protocols(&self) -> &[Protocol] {
        self.classic.as_ref().map_or(&[], |classic| &classic.protocols)
    }

    /// Its partitions as SyncGroup returns them.
    pub(super) fn encoded_assignment(&self, image: &MetadataImage) -> Bytes {
        let is_subscribed = |topic: &str| self.profile.topics.as_ref().is_some_and(|it| it.contains(topic));
        if planted(Mutant::SyncsTarget) {
            return encode_assignment(&self.target, self.protocols(), is_subscribed, image);
        }
        encode_assignment(self.current.assigned.keys(), self.protocols(), is_subscribed, image)
    }
}

impl ModernGroup {
    pub(in crate::coordination::groups) fn classic_member_ids(&self) -> impl Iterator<Item = &String> {
        self.members.iter().filter(|(_, member)| member.classic.is_some()).map(|(id, _)| id)
    }

    /// JoinGroup. A refused request changes nothing.
    pub(in crate::coordination::groups) fn classic_join(
        &mut self,
        request: JoinRequest,
        context: &mut StepContext,
    ) -> Result<Response, GroupError> {
        if !context.config.broker.allows_group_upgrade() && !context.config.broker.allows_group_downgrade() {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let (known, has_id) = (self.identify_joining(&request)?, !request.member_id.is_empty());
        if !self.supports_protocols(&request, known.as_ref()) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let subscription = Subscription::of(&request.protocols, &context.config.image)
            .ok_or(GroupError::UnknownServerError)?;
        if !context.config.image.has_level(MIXED_GROUPS_LEVEL) && self.classic_member_ids().next().is_none() {
            return Err(GroupError::NEEDS_FEATURE_LEVEL);
        }
        let prefix = request.group_instance_id.as_deref().unwrap_or(&request.client_id);
        let id = if has_id { request.member_id } else { new_member_id(prefix, request.random) };
        if !has_id && request.group_instance_id.is_none() && request.requires_known_member_id {
            return Ok(JoinResponse::refused(&id, GroupError::MemberIdRequired));
        }
        let profile = MemberProfile {
            instance_id: request.group_instance_id,
            rack_id: subscription.rack_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms.try_into().unwrap_or(0)),
            topics: Some(subscription.topics),
            pattern: Some(String::new()),
            assignor: None,
        };
        let protocol_name = request.protocols.first().map(|protocol| protocol.name.clone());
        let classic =
            Classic { session_timeout_ms: request.session_timeout_ms, protocols: request.protocols };
        self.admit(&id, known, profile, Some(classic), context)?;
        let keeps_partitions = has_id && !planted(Mutant::TakesCooperativeForEager);
        let owned = if keeps_partitions { subscription.owned } else { Assignment::new() };
        self.reconcile(&id, self.members[&id].current.epoch, Some(&owned), context);
        self.start_rejoin_timer(&id, context);
        Ok(Response::Join(JoinResponse {
            error: None,
            generation_id: self.members[&id].current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
            protocol_name,
            leader: String::new(),
            skip_assignment: false,
            member_id: id,
            members: Vec::new(),
        }))
    }

    /// SyncGroup. Assignments in the request are ignored.
    pub(in crate::coordination::groups) fn classic_sync(
        &self,
        request: SyncRequest,
        context: &mut StepContext,
    ) -> Result<Response, GroupError> {
        let SyncRequest { member_id: id, group_instance_id, protocol_type, protocol_name, .. } = request;
        let member = self.classic_member(&id, group_instance_id.as_deref(), request.generation_id)?;
        // Any of its protocols: a member that joined before the upgrade names the one that the classic group chose.
        let is_supported = |name: &String| member.protocols().iter().any(|protocol| protocol.name == *name);
        if protocol_type.as_ref().is_some_and(|it| it != CONSUMER_PROTOCOL_TYPE)
            || !protocol_name.as_ref().is_none_or(is_supported)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        // A member that has to revoke partitions learns which ones from this response.
        if member.current.epoch != self.assignment_epoch && member.current.revoking.is_empty() {
            self.start_rejoin_timer(&id, context);
            return Err(GroupError::RebalanceInProgress);
        }
        self.cancel_rejoin_timer(&id, context);
        self.restart_session(&id, context);
        let assignment = member.encoded_assignment(&context.config.image);
        Ok(Response::Sync(SyncResponse { error: None, protocol_type, protocol_name, assignment }))
    }

    /// Heartbeat. It also computes targets that are due, since the group may have no other kind of member.
    pub(in crate::coordination::groups) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        context: &mut StepContext,
    ) -> Result<(), GroupError> {
        let id = &request.member_id;
        self.classic_member(id, request.group_instance_id.as_deref(), request.generation_id)?;
        self.restart_session(id, context);
        self.refresh(None, context);
        self.assign(context);
        if self.must_rejoin(&self.members[id]) {
            self.start_rejoin_timer(id, context);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// An eager member stops all its partitions to rejoin, so it waits until all its new ones are free.
    fn must_rejoin(&self, member: &Member) -> bool {
        let Member { current, target, .. } = member;
        if current.epoch != self.assignment_epoch || !current.revoking.is_empty() {
            return true;
        }
        let mut held =
            self.members.values().flat_map(|it| it.current.assigned.keys().chain(it.current.revoking.keys()));
        !member.has_target()
            && !held.any(|key| target.contains(key) && !current.assigned.contains_key(key))
            && !planted(Mutant::OffersNoReleasedPartitions)
    }

    /// The id under which the sender is known: its own, that of its static predecessor, or none if it is new.
    fn identify_joining(&self, request: &JoinRequest) -> Result<Option<String>, GroupError> {
        let id = &request.member_id;
        match request.group_instance_id.as_deref() {
            None => Ok(self.members.contains_key(id).then(|| id.clone())),
            Some(instance) if id.is_empty() => Ok(self.static_member_id(instance).cloned()),
            instance => self.named_member(id, instance).map(|_| Some(id.clone())),
        }
    }

    fn static_member_id(&self, instance: &str) -> Option<&String> {
        let found = self.members.iter().find(|(_, it)| it.profile.instance_id.as_deref() == Some(instance));
        found.map(|(id, _)| id)
    }

    fn named_member(&self, id: &str, instance: Option<&str>) -> Result<&Member, GroupError> {
        let member = self.members.get(id);
        member.filter(|it| instance.is_none() || it.profile.instance_id.as_deref() == instance).ok_or_else(
            || {
                let successor = instance.and_then(|instance| self.static_member_id(instance));
                successor.map_or(GroupError::UnknownMemberId, |_| GroupError::FencedInstanceId)
            },
        )
    }

    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<&Member, GroupError> {
        let member = self.named_member(id, instance)?;
        if member.classic.is_none() || member.current.epoch == MemberHeartbeat::LEAVE_FOR_NOW {
            return Err(GroupError::UnknownMemberId);
        }
        if member.current.epoch == generation { Ok(member) } else { Err(GroupError::IllegalGeneration) }
    }

    /// All classic members need a protocol in common, or the group could not be downgraded.
    fn supports_protocols(&self, request: &JoinRequest, known: Option<&String>) -> bool {
        let mut common: BTreeSet<&str> = request.protocols.iter().map(|it| it.name.as_str()).collect();
        for (_, other) in self.members.iter().filter(|(id, it)| it.classic.is_some() && Some(*id) != known) {
            common = other
                .protocols()
                .iter()
                .map(|it| it.name.as_str())
                .filter(|it| common.contains(it))
                .collect();
        }
        request.protocol_type == CONSUMER_PROTOCOL_TYPE && !common.is_empty()
    }

    /// Give a member its rebalance timeout for the next JoinGroup or SyncGroup, unless that is already running.
    fn start_rejoin_timer(&self, id: &str, context: &mut StepContext) {
        let key = TimerKey::Rejoin { group: self.id.clone(), member: id.to_owned() };
        if !context.timers.is_set(&key) {
            context.schedule(key, self.members[id].profile.rebalance_timeout_ms.unwrap_or(0).into());
        }
    }

    pub(super) fn cancel_rejoin_timer(&self, id: &str, context: &mut StepContext) {
        context.timers.cancel(&TimerKey::Rejoin { group: self.id.clone(), member: id.to_owned() });
    }
}
