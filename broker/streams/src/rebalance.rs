//! What starts a group epoch, and how a member moves to its target.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::group::{Basis, Cause, Group, Rebalance};
use crate::layout::Layout;
use crate::member::{Current, JOIN, Member};
use crate::mutant::{Mutant, planted};
use crate::records::Entry;
use crate::request::Heartbeat;
use crate::task::{Role, Task, Tasks, with_role};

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

    /// Move the sender towards its target. It gives up tasks in its old epoch, and gets new ones as other members release them.
    pub(crate) fn reconcile(&mut self, request: &Heartbeat, context: &Context<'_>) {
        let id = &request.member_id;
        let member @ Member { current, target, .. } = &self.members[id];
        let is_revoking = |it: &Current| {
            it.awaits_revocation(request.owned.as_ref()) && !planted(Mutant::RevokesUnconfirmed)
        };
        if self.is_reconciled(member) || is_revoking(current) {
            return;
        }
        let mut next = Current { previous_epoch: request.epoch, ..current.clone() };
        next.finish_revocation();
        // A standby that is to become active keeps running until then, so that its state stays warm.
        (next.assigned, next.revoking) = std::mem::take(&mut next.assigned)
            .into_iter()
            .partition(|(task, role)| target.get(task).is_some_and(|to| to == role || *to == Role::Active));
        // An active task becomes a standby in one step. Closing it in between would discard its in-memory stores.
        let demoted = next.revoking.keys().filter(|task| target.contains_key(task));
        next.assigned.extend(demoted.map(|task| (task.clone(), Role::Standby)));
        if !is_revoking(&next) {
            next.finish_revocation();
            next.epoch = self.assignment_epoch;
            let mut wanted = Tasks::clone(target);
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
        let contested = self.contested_tasks();
        let mut revocations = Vec::new();
        for (id, Member { current, .. }) in &self.members {
            if current.assigned.keys().any(|task| contested.contains(task)) {
                let mut next = current.clone();
                for (task, role) in next.assigned.extract_if(.., |task, _| contested.contains(task)) {
                    if role == Role::Active || !next.revoking.contains_key(&task) {
                        next.revoking.insert(task, role);
                    }
                }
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

    /// The tasks that are active on two members, or held by two members of one process.
    fn contested_tasks(&self) -> BTreeSet<&Task> {
        let mut copies = Vec::new();
        for (id, Member { profile, current, .. }) in &self.members {
            let held = current.assigned.iter().chain(&current.revoking);
            copies.extend(held.map(|(task, role)| (task, &profile.process_id, id, *role)));
        }
        copies.sort_unstable_by_key(|&(task, process, ..)| (task.partition, &task.subtopology, process));
        let contested = copies.chunk_by(|a, b| a.0 == b.0).filter(|copies| {
            copies.iter().filter(|(.., role)| *role == Role::Active).count() > 1
                || !copies.is_sorted_by(|(_, process, id, _), (_, next, next_id, _)| {
                    process < next || id == next_id
                })
        });
        contested.map(|copies| copies[0].0).collect()
    }

    fn lacks_targets(&mut self, context: &Context<'_>) -> bool {
        if self.is_empty() || self.epoch > self.assignment_epoch {
            return false;
        }
        self.update_layout(context);
        self.copies_in_targets() != self.copies_wanted(context)
    }
}

impl Member {
    /// Start the rebalance timeout if the member has tasks to give up, and otherwise stop it.
    pub(crate) fn time_revocation(&mut self, context: &Context<'_>) {
        let timeout_ms = self.profile.rebalance_timeout_ms.try_into().unwrap_or(0);
        self.revocation_ends_ms = (!self.current.revoking.is_empty()).then(|| context.after(timeout_ms));
    }
}
