//! From subscriptions to targets, and from a target to what its member has (Kafka's `TargetAssignmentBuilder`, `CurrentAssignmentBuilder`).

use std::collections::BTreeMap;

use model::TopicId;
use replication::lane::PartitionKey;

use super::assignors::Wanted;
use super::group::{Current, Entry, Member, ModernGroup, PARTITION_BYTES};
use crate::coordination::groups::api::{Assignment, GroupKind};
use crate::coordination::groups::last_rebalance::{Cause, Rebalance};
use crate::coordination::groups::step_context::StepContext;
use crate::metadata::MetadataImage;
use crate::mutant::{Mutant, planted};

impl ModernGroup {
    /// Begin a new epoch if there is a `change` of members or subscriptions, or the subscribed topics have changed.
    pub(super) fn refresh(&mut self, change: Option<Rebalance>, context: &mut StepContext) {
        let have_changed = change.is_some();
        if have_changed || self.topics_version.is_none() {
            self.gather_patterns(context.now);
        }
        self.queue_patterns(context);
        if self.topics_version.replace(context.topics_version) == Some(context.topics_version)
            && !have_changed
        {
            return;
        }
        let hash = self.hash_of_topics(&context.config.image);
        if have_changed || self.topics_hash != hash {
            (self.epoch, self.topics_hash) = (self.epoch.saturating_add(1), hash);
            let change =
                change.unwrap_or_else(|| Rebalance::new(Cause::TopicsChanged, None, context.now.wall_ms));
            self.last_rebalance = Some(if self.is_empty() { change.without_texts() } else { change });
            self.unwritten.insert(Entry::Epoch);
        }
    }

    /// Compute the targets of the present epoch, unless the last ones are too recent, a new pattern has no result yet, or there is no memory for them.
    pub(super) fn assign(&mut self, StepContext { config, now, .. }: &StepContext) {
        if self.assignment_epoch == self.epoch
            || self.awaits_patterns(*now)
            || now.wall_ms.abs_diff(self.assigned_ms) < self.setting("assignment.interval.ms", config).into()
        {
            return;
        }
        self.assigned_ms = now.wall_ms;
        let mut members: Vec<(&String, &Member)> = self.members.iter().collect();
        // A static member keeps its place under a new id.
        members.sort_by_key(|(_, member)| &member.profile.instance_id);
        let wanted = self.wanted(members.iter().map(|(_, member)| *member), &config.image);
        let (ids, before): (Vec<String>, Vec<&Assignment>) =
            members.into_iter().map(|(id, member)| (id.clone(), &member.target)).unzip();
        let targets = self.assignor().assign(&wanted, &before);
        let bytes = |target: &Assignment| target.len() * PARTITION_BYTES;
        if !config.memory.has_room(before.into_iter().map(bytes).sum(), targets.iter().map(bytes).sum()) {
            return;
        }
        for (id, target) in ids.into_iter().zip(targets) {
            if let Some(member) = self.members.get_mut(&id).filter(|member| member.target != target) {
                member.target = target;
                self.unwritten.insert(Entry::Target(id));
            }
        }
        self.assignment_epoch = self.epoch;
        self.unwritten.insert(Entry::AssignmentEpoch);
    }

    /// Take the topics that a member has left out of its target, without waiting for the next assignment.
    pub(super) fn drop_unsubscribed(&mut self, id: &str, image: &MetadataImage) {
        let Some(member) = self.members.get(id).filter(|_| self.assignment_epoch != self.epoch) else {
            return;
        };
        // A new pattern has no result yet.
        if member.pattern().is_some() {
            return;
        }
        let has_left = |key: &PartitionKey| {
            image
                .topic_by_id(key.topic)
                .is_some_and(|topic| !self.subscriptions(member).any(|names| names.contains(&*topic.name)))
        };
        let target: Assignment = member.target.iter().filter(|key| !has_left(key)).copied().collect();
        if let Some(member) = self.members.get_mut(id).filter(|member| member.target != target) {
            member.target = target;
            self.unwritten.insert(Entry::Target(id.to_owned()));
        }
    }

    /// The topics of these members; first those that fewest want.
    fn wanted<'a>(&'a self, members: impl Iterator<Item = &'a Member>, image: &MetadataImage) -> Vec<Wanted> {
        let mut wanted: BTreeMap<TopicId, Wanted> = BTreeMap::new();
        for (place, member) in members.enumerate() {
            for topic in self.subscriptions(member).flatten().filter_map(|name| image.topic(name)) {
                let keys = topic.partition_ids().map(|partition| PartitionKey { topic: topic.id, partition });
                let wanted = wanted
                    .entry(topic.id)
                    .or_insert_with(|| Wanted { partitions: keys.collect(), members: Vec::new() });
                if wanted.members.last() != Some(&place) {
                    wanted.members.push(place);
                }
            }
        }
        let mut wanted: Vec<Wanted> = wanted.into_values().collect();
        wanted.sort_by_key(|topic| topic.members.len());
        wanted
    }

    /// The next step of a member that knows of `previous_epoch` and has `owned`, if it can take one. It gives up partitions in its old epoch, and gets those of
    /// the new one as others have given them up.
    pub(super) fn next_of(
        &self,
        id: &str,
        previous_epoch: i32,
        owned: Option<&Assignment>,
    ) -> Option<Current> {
        let member @ Member { current, target, .. } = self.members.get(id)?;
        let is_exclusive = self.kind == GroupKind::Consumer;
        let may_have = |keys: &BTreeMap<PartitionKey, i32>| {
            is_exclusive
                && keys.keys().any(|key| owned.is_none_or(|owned| owned.contains(key)))
                && !planted(Mutant::RevokesUnasked)
        };
        if self.is_reconciled(member) || may_have(&current.revoking) {
            return None;
        }
        let (mut assigned, revoking): (BTreeMap<_, _>, _) =
            current.assigned.clone().into_iter().partition(|(key, _)| target.contains(key));
        if may_have(&revoking) {
            return Some(Current { epoch: current.epoch, previous_epoch, assigned, revoking });
        }
        let mut free: Assignment = target.iter().filter(|key| !assigned.contains_key(key)).copied().collect();
        if is_exclusive && !free.is_empty() && !planted(Mutant::AssignsUnreleased) {
            let others =
                self.members.iter().filter(|(other, _)| *other != id).map(|(_, other)| &other.current);
            for key in others.flat_map(|other| other.assigned.keys().chain(other.revoking.keys())) {
                free.remove(key);
            }
        }
        assigned.extend(free.into_iter().map(|key| (key, self.assignment_epoch)));
        let next =
            Current { epoch: self.assignment_epoch, previous_epoch, assigned, revoking: BTreeMap::new() };
        (next != *current).then_some(next)
    }
}
