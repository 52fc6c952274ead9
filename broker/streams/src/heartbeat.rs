//! A member joins, stays or leaves.

use model::ErrorCode;

use crate::context::{Context, Error};
use crate::group::{Cause, Group};
use crate::member::{Current, LEAVE, LEAVE_FOR_NOW, Member, OFFSET_BYTES, Profile, profile_bytes};
use crate::mutant::{Mutant, planted};
use crate::records::Entry;
use crate::request::Heartbeat;
use crate::response::Reply;
use crate::targets::JobState;
use crate::task::Task;

impl Group {
    /// Handle a heartbeat.
    ///
    /// # Errors
    /// The heartbeat is refused, and has changed nothing.
    pub fn heartbeat(&mut self, mut request: Heartbeat, context: &Context<'_>) -> Result<Reply, Error> {
        let known = self.identify(&request)?;
        if request.epoch < 0 {
            self.note_shutdown(&request);
            self.leave(&request, context);
            return Ok(Reply::left(request));
        }
        let before = known.as_ref().map(|known| &*self.members[known].profile);
        let profile = request.applied_to(before.cloned().unwrap_or_default());
        self.check_room(&request.member_id, before, &profile, context)?;
        self.adopt_topology(&mut request)?;
        self.update_layout(context);
        self.check_owned(&request)?;

        self.note_shutdown(&request);
        if self.is_empty() && context.settings.initial_delay_ms > 0 {
            let end_ms = context.after(context.settings.initial_delay_ms);
            self.initial_delay_ends_ms = Some(end_ms);
            self.wake_by(end_ms);
        }
        let cause = self.update_member(known, &request, profile);
        self.note_offsets(&mut request, context);
        self.refresh(cause.map(|cause| (cause, request.member_id.as_str())), context);
        let delay = self.assign(context);
        self.reconcile(&request, context);

        let member = self.members.entry(request.member_id.clone()).or_default();
        member.session_ends_ms = context.after(context.settings.session_timeout_ms);
        // A client reports its tasks after any error, so a difference may mean that it has missed a response.
        let differs = request.owned.as_ref().is_some_and(|owned| *owned != member.current.assigned);
        let sends_tasks = !std::mem::replace(&mut member.was_sent_tasks, true)
            || (differs && !planted(Mutant::NeverResends));
        let deadline_ms = member.deadline_ms();
        self.wake_by(deadline_ms);
        Ok(self.reply(request, sends_tasks, delay, context))
    }

    /// The id under which the sender is known: its own, that of its static predecessor, or none if it is new.
    fn identify(&self, request: &Heartbeat) -> Result<Option<String>, Error> {
        let Heartbeat { member_id: id, instance_id: instance, epoch, .. } = request;
        let is_instance = |member: &Member| instance.is_some() && member.profile.instance_id == *instance;
        let own = self.members.get(id);
        let Some(Member { current, .. }) = own.filter(|own| instance.is_none() || is_instance(own)) else {
            let taken = |code| Err(Error::new(code, "The instance id belongs to another member."));
            return match self.members.iter().find(|(_, member)| is_instance(member)) {
                None if !request.joins() => Err(Error::unknown_member(id)),
                _ if !request.joins() || own.is_some() => taken(ErrorCode::FencedInstanceId),
                Some((_, it)) if it.current.epoch != LEAVE_FOR_NOW => taken(ErrorCode::UnreleasedInstanceId),
                predecessor => Ok(predecessor.map(|(id, _)| id.clone())),
            };
        };
        let has_missed_response = || {
            *epoch == current.previous_epoch
                && *epoch < current.epoch
                && request.owned.as_ref().is_some_and(|owned| owned.keys().all(|task| current.holds(task)))
        };
        if *epoch <= 0 || *epoch == current.epoch || has_missed_response() {
            return Ok(Some(id.clone()));
        }
        let message =
            format!("The member's epoch is {}, not {epoch}. Give up all tasks and rejoin.", current.epoch);
        Err(Error::new(ErrorCode::FencedMemberEpoch, message))
    }

    fn check_room(
        &self,
        id: &str,
        before: Option<&Profile>,
        after: &Profile,
        context: &Context<'_>,
    ) -> Result<(), Error> {
        let members_max = context.settings.members_max;
        if before.is_none() && self.members.len() >= members_max {
            let message = format!("The group has reached group.streams.max.size, which is {members_max}.");
            return Err(Error::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let bytes = |profile| profile_bytes(id, profile);
        if (context.has_room)(before.map_or(0, bytes), bytes(after)) {
            Ok(())
        } else {
            Err(Error::out_of_memory())
        }
    }

    /// The first member sets the topology. Later ones must have the same, or one of an earlier epoch.
    fn adopt_topology(&mut self, request: &mut Heartbeat) -> Result<(), Error> {
        match (&self.topology, request.topology.take()) {
            (None, Some(sent)) => {
                self.topology = Some(sent);
                self.unwritten.extend([Entry::Epoch, Entry::Topology, Entry::AssignmentEpoch]);
                Ok(())
            }
            (Some(own), Some(sent)) if sent.value.epoch >= own.value.epoch && sent != *own => {
                Err(Error::invalid_request(
                    "The topology differs from the group's, and topology updates are not supported. Use a new application.id, or delete the group.",
                ))
            }
            _ => Ok(()),
        }
    }

    fn check_owned(&self, request: &Heartbeat) -> Result<(), Error> {
        let Some(layout) = self.layout.as_ref().filter(|it| it.problem.is_none()) else { return Ok(()) };
        // A member may still hold a task of a topic that has been created again with fewer partitions.
        let holds = |task| self.members.get(&request.member_id).is_some_and(|it| it.current.holds(task));
        match request.owned.iter().flatten().find(|(task, _)| !layout.contains(task) && !holds(task)) {
            Some((Task { subtopology, partition }, _)) => {
                Err(Error::invalid_request(format!("The topology has no task {subtopology}_{partition}.")))
            }
            None => Ok(()),
        }
    }

    fn note_shutdown(&mut self, request: &Heartbeat) {
        if request.shuts_down && self.shutdown_by.is_none() {
            self.shutdown_by = Some(request.member_id.clone());
        }
    }

    /// Add or update the sender. Returns a cause if that needs a new assignment.
    fn update_member(
        &mut self,
        known: Option<String>,
        request: &Heartbeat,
        profile: Profile,
    ) -> Option<Cause> {
        let (id, is_new) = (&request.member_id, known.is_none());
        if request.joins() {
            // It owns nothing, and gets its target again by reconciliation.
            let former = known.and_then(|known| self.take_out(&known)).unwrap_or_default();
            let member = Member { profile: former.profile, target: former.target, ..Member::default() };
            self.members.insert(id.clone(), member);
            self.write_all_of(id);
        }
        let member = self.members.get_mut(id).filter(|member| is_new || *member.profile != profile)?;
        let (before, after) = (std::mem::replace(&mut member.profile, profile.into()), &member.profile);
        let has_other_endpoint = before.user_endpoint != after.user_endpoint;
        let has_changed = has_other_endpoint
            || (&before.process_id, &before.rack_id, &before.client_tags, before.topology_epoch)
                != (&after.process_id, &after.rack_id, &after.client_tags, after.topology_epoch);
        self.endpoints_changed(has_other_endpoint);
        self.write(Entry::Profile(id.clone()));
        if is_new { Some(Cause::Joined) } else { has_changed.then_some(Cause::MemberChanged) }
    }

    /// Offsets are only hints, so they are dropped if memory is short.
    fn note_offsets(&mut self, request: &mut Heartbeat, context: &Context<'_>) {
        let Some(member) = self.members.get_mut(&request.member_id) else { return };
        for (kept, sent) in
            [(&mut member.offsets, &mut request.offsets), (&mut member.end_offsets, &mut request.end_offsets)]
        {
            if let Some(sent) = sent.take()
                && (context.has_room)(kept.len() * OFFSET_BYTES, sent.len() * OFFSET_BYTES)
            {
                self.member_bytes.take_if(|_| kept.len() != sent.len());
                *kept = sent.into();
            }
        }
    }

    fn leave(&mut self, request: &Heartbeat, context: &Context<'_>) {
        let id = &request.member_id;
        if request.epoch == LEAVE {
            return self.remove(id, Cause::Left, context);
        }
        let mut next = Current { epoch: LEAVE_FOR_NOW, ..self.members[id].current.clone() };
        next.finish_revocation();
        self.set_current(id, next, context);
    }

    /// End a membership, which frees its tasks.
    pub(crate) fn remove(&mut self, id: &str, cause: Cause, context: &Context<'_>) {
        self.take_out(id);
        self.raise_epoch(cause, Some(id), context);
        if self.is_empty() {
            (self.shutdown_by, self.initial_delay_ends_ms, self.wakes_ms) = (None, None, None);
            (self.assignment_epoch, self.job) = (self.epoch, JobState::None);
            self.write(Entry::AssignmentEpoch);
        }
    }

    fn take_out(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.endpoints_changed(member.profile.user_endpoint.is_some());
        self.write_all_of(id);
        Some(member)
    }

    fn write_all_of(&mut self, id: &str) {
        for entry in [Entry::Profile, Entry::Target, Entry::Current] {
            self.write(entry(id.to_owned()));
        }
    }
}
