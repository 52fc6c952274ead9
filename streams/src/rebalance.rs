//! From the group epoch to the members' targets, and from a target to what its member may run.

use std::collections::{BTreeMap, BTreeSet};

use crate::assignor;
use crate::context::Context;
use crate::group::{Basis, Cause, Group, Rebalance};
use crate::layout::Layout;
use crate::member::{Current, JOIN, Member, TARGET_BYTES};
use crate::mutant::{Mutant, planted};
use crate::records::Entry;
use crate::request::Heartbeat;
use crate::task::{Role, Tasks, with_role};

impl Group {
    pub(crate) fn update_layout(&mut self, context: &Context<'_>) {
        if self.layout.as_ref().is_none_or(|it| it.topics_version != context.topics_version) {
            self.layout = self.topology.as_ref().map(|topology| Layout::new(topology, context));
        }
    }

    /// Start a new epoch if a member gives cause for one, or if the topics or settings have changed.
    pub(crate) fn refresh(&mut self, by_member: Option<(Cause, &str)>, context: &Context<'_>) {
        let Some((topology, layout)) = self.topology.as_ref().zip(self.layout.as_ref()) else { return };
        let mut settings =
            BTreeMap::from([("num.standby.replicas".to_owned(), context.settings.standbys.to_string())]);
        if !context.settings.tags.is_empty() {
            settings.insert("rack.aware.assignment.tags".to_owned(), context.settings.tags.join(","));
        }
        let validated_epoch = layout.problem.is_none().then_some(topology.value.epoch);
        let before =
            std::mem::replace(&mut self.basis, Basis { topics_hash: layout.hash, validated_epoch, settings });
        if before.topics_hash != self.basis.topics_hash {
            self.endpoints_changed(self.members.values().any(|it| it.profile.user_endpoint.is_some()));
        }
        match by_member {
            Some((cause, id)) => self.raise_epoch(cause, Some(id), context),
            None if before == self.basis => {}
            None if before.settings == self.basis.settings => {
                self.raise_epoch(Cause::TopicsChanged, None, context)
            }
            None => self.raise_epoch(Cause::SettingsChanged, None, context),
        }
    }

    pub(crate) fn raise_epoch(&mut self, cause: Cause, member: Option<&str>, context: &Context<'_>) {
        self.epoch = self.epoch.saturating_add(1);
        self.last_rebalance =
            Some(Rebalance { cause, member: member.map(str::to_owned), wall_ms: context.wall_ms });
        self.write(Entry::Epoch);
    }

    /// Compute the targets of the current epoch if they are due. Returns the reason if that has to wait.
    pub(crate) fn assign(&mut self, context: &Context<'_>) -> Option<&'static str> {
        if self.initial_delay_ends_ms.is_some() {
            return Some("The assignment waits for more members (streams.initial.rebalance.delay.ms).");
        }
        // A describe request may have updated the layout. The next heartbeat starts the epoch for it.
        let layout = self.layout.as_ref().filter(|it| it.hash == self.basis.topics_hash)?;
        if self.assignment_epoch == self.epoch {
            return None;
        }
        if context.wall_ms.abs_diff(self.assigned_wall_ms) < context.settings.assignment_interval_ms.into() {
            return Some("The last assignment is too recent (streams.assignment.interval.ms).");
        }
        self.assigned_wall_ms = context.wall_ms;
        let members: Vec<&Member> = self.members.values().collect();
        let targets = assignor::assign(layout.tasks(), &members, context.settings);
        let bytes = |target: &Tasks| target.len() * TARGET_BYTES;
        if !(context.has_room)(
            members.iter().map(|it| bytes(&it.target)).sum(),
            targets.iter().map(bytes).sum(),
        ) {
            return Some("The broker's memory limit for groups is reached.");
        }
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                member.target = target;
                self.unwritten.insert(Entry::Target(id.clone()));
            }
        }
        self.assignment_epoch = self.epoch;
        self.write(Entry::AssignmentEpoch);
        None
    }

    /// Move the sender towards its target. It gives up tasks in its old epoch, and gets new ones as other members release them.
    pub(crate) fn reconcile(&mut self, request: &Heartbeat, context: &Context<'_>) {
        let id = &request.member_id;
        let member @ Member { current, target, .. } = &self.members[id];
        let may_own_any = |tasks: &Tasks| {
            tasks.keys().any(|task| request.owned.as_ref().is_none_or(|owned| owned.contains_key(task)))
                && !planted(Mutant::RevokesUnconfirmed)
        };
        if self.is_reconciled(member) || may_own_any(&current.revoking) {
            return;
        }
        let mut next = Current { previous_epoch: request.epoch, ..current.clone() };
        next.finish_revocation();
        // A standby that is to become active keeps running until then, so that its state stays warm.
        (next.assigned, next.revoking) = std::mem::take(&mut next.assigned)
            .into_iter()
            .partition(|(task, role)| target.get(task).is_some_and(|to| to == role || *to == Role::Active));
        if !may_own_any(&next.revoking) {
            next.finish_revocation();
            next.epoch = self.assignment_epoch;
            let mut wanted = target.clone();
            wanted.retain(|task, role| next.assigned.get(task) != Some(role));
            self.remove_unreleased(id, &mut wanted);
            next.since
                .extend(with_role(&wanted, Role::Active).map(|task| (task.clone(), self.assignment_epoch)));
            next.assigned.append(&mut wanted);
        }
        if next != *current {
            self.set_current(id, next, context);
        }
    }

    /// Leave only the tasks that the member can start without a conflict.
    fn remove_unreleased(&self, id: &str, wanted: &mut Tasks) {
        let process = &self.members[id].profile.process_id;
        for (_, Member { profile, current, .. }) in self.members.iter().filter(|(other, _)| *other != id) {
            if wanted.is_empty() {
                return;
            }
            let is_sibling = profile.process_id == *process && !planted(Mutant::IgnoresSiblings);
            for (task, role) in current.assigned.iter().chain(&current.revoking) {
                let is_active = *role == Role::Active && !planted(Mutant::AssignsUnreleased);
                if is_sibling || (is_active && wanted.get(task) == Some(role)) {
                    wanted.remove(task);
                }
            }
        }
    }

    pub(crate) fn set_current(&mut self, id: &str, next: Current, context: &Context<'_>) {
        let Some(member) = self.members.get_mut(id) else { return };
        let has_other_tasks = member.current.assigned != next.assigned;
        member.current = next;
        member.was_sent_tasks &= !has_other_tasks;
        member.time_revocation(context);
        let has_endpoint = member.profile.user_endpoint.is_some();
        self.endpoints_changed(has_endpoint && has_other_tasks && !planted(Mutant::KeepsEndpointEpoch));
        self.write(Entry::Current(id.to_owned()));
    }

    pub(crate) fn endpoints_changed(&mut self, have_changed: bool) {
        self.endpoint_epoch = self.endpoint_epoch.wrapping_add(have_changed.into()) & i32::MAX;
    }

    /// A large change takes several batches, and the previous coordinator may have written only the first ones.
    pub(crate) fn repair(&mut self, context: &Context<'_>) {
        let (mut seen, mut contested) = (BTreeSet::new(), BTreeSet::new());
        for Member { profile, current, .. } in self.members.values() {
            for (task, role) in current.assigned.iter().chain(&current.revoking) {
                let is_active_twice = *role == Role::Active && !seen.insert((task, None));
                if !seen.insert((task, Some(&profile.process_id))) || is_active_twice {
                    contested.insert(task.clone());
                }
            }
        }
        let mut revocations = Vec::new();
        for (id, Member { current, .. }) in &self.members {
            if current.assigned.keys().any(|task| contested.contains(task)) {
                let mut next = current.clone();
                next.revoking.extend(next.assigned.extract_if(.., |task, _| contested.contains(task)));
                revocations.push((id.clone(), next));
            }
        }
        for (id, next) in revocations {
            self.set_current(&id, next, context);
        }
        // A static member that has replaced another may lack its predecessor's target.
        if self.members.values().any(|member| member.current.epoch == JOIN) || self.lacks_targets(context) {
            self.raise_epoch(Cause::Unknown, None, context);
        }
    }

    fn lacks_targets(&mut self, context: &Context<'_>) -> bool {
        if self.is_empty() || self.epoch > self.assignment_epoch {
            return false;
        }
        self.update_layout(context);
        let members: Vec<&Member> = self.members.values().collect();
        let copies: usize = members.iter().map(|member| member.target.len()).sum();
        let standbys = assignor::standbys(&members, context.settings);
        let tasks = self.layout.iter().flat_map(Layout::tasks);
        copies != tasks.map(|(_, is_stateful)| 1 + usize::from(is_stateful) * standbys).sum()
    }
}

impl Member {
    /// Start the rebalance timeout if the member has tasks to give up, and otherwise stop it.
    pub(crate) fn time_revocation(&mut self, context: &Context<'_>) {
        let timeout_ms = self.profile.rebalance_timeout_ms.try_into().unwrap_or(0);
        self.revocation_ends_ms = (!self.current.revoking.is_empty()).then(|| context.after(timeout_ms));
    }
}
