//! A group as Kafka's records in `__consumer_offsets`.

use std::collections::BTreeMap;

use bytes::Bytes;
use net::protocol::records::group_metadata::{GroupMetadataKey, GroupMetadataValue};
use net::protocol::records::{
    GroupRecord, streams_group_current_member_assignment as current,
    streams_group_member_metadata as profile, streams_group_metadata as epoch,
    streams_group_target_assignment_member as target, streams_group_target_assignment_metadata as assigned,
    streams_group_topology as topology,
};
use net::protocol::{RecordKey, RecordValue};

use crate::group::{Basis, Group};
use crate::member::{Current, Member};
use crate::mutant::{Mutant, planted};
use crate::task::{Role, Tasks, listed, tasks_of};
use crate::topology::Topology;

/// Kafka's member states. They differ from those of consumer groups.
const STABLE: i8 = 1;
const UNREVOKED_TASKS: i8 = 2;
const UNRELEASED_TASKS: i8 = 3;

/// A part of a group that has its own record, in the order in which they are written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    /// The tombstone of the classic group that had the id.
    Classic,
    /// The group epoch.
    Epoch,
    /// The topology.
    Topology,
    /// What a member has said about itself.
    Profile(String),
    /// A member's target.
    Target(String),
    /// The epoch of the targets.
    AssignmentEpoch,
    /// A member's epoch and tasks.
    Current(String),
}

/// A key, and a value unless it is a tombstone.
pub type Record = (Bytes, Option<Bytes>);

/// The streams group that a record belongs to, if any.
#[must_use]
pub fn group_of(record: &GroupRecord) -> Option<&str> {
    Some(match record {
        GroupRecord::StreamsGroupMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTopology(key, _) => &key.group_id,
        GroupRecord::StreamsGroupMemberMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTargetAssignmentMember(key, _) => &key.group_id,
        GroupRecord::StreamsGroupTargetAssignmentMetadata(key, _) => &key.group_id,
        GroupRecord::StreamsGroupCurrentMemberAssignment(key, _) => &key.group_id,
        _ => return None,
    })
}

impl Group {
    /// Note that the record of an entry is due.
    pub fn write(&mut self, entry: Entry) {
        self.unwritten.insert(entry);
        self.member_bytes = None;
    }

    /// Note that an append of these entries has failed, and with it the responses that waited for it.
    pub fn write_again(&mut self, entries: Vec<Entry>) {
        if !planted(Mutant::ForgetsUnwritten) {
            self.unwritten.extend(entries);
        }
        self.members.values_mut().for_each(|member| member.was_sent_tasks = false);
        self.next_creation_ms = 0;
    }

    /// The records that are due. A member's tombstones come in reverse order, as Kafka's replay requires.
    pub fn take_unwritten(&mut self) -> Vec<(Entry, Record)> {
        let due =
            std::mem::take(&mut self.unwritten).into_iter().map(|entry| (entry.clone(), self.record(entry)));
        let (first, others): (Vec<_>, Vec<_>) = due.partition(|(entry, _)| *entry <= Entry::Epoch);
        let (present, gone): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|(_, (_, value))| value.is_some());
        first.into_iter().chain(gone.into_iter().rev()).chain(present).collect()
    }

    /// The keys of the tombstones that delete a group without members, in order.
    pub fn tombstones(&self) -> impl Iterator<Item = Bytes> {
        const OWN: [Entry; 3] = [Entry::AssignmentEpoch, Entry::Topology, Entry::Epoch];
        let unwritten = self.unwritten.iter().rev().filter(|entry| !OWN.contains(entry));
        unwritten.cloned().chain(OWN).map(|entry| self.record(entry).0)
    }

    pub(crate) fn record(&self, entry: Entry) -> Record {
        let group_id = self.id.clone();
        match entry {
            Entry::Classic => encode(None::<&GroupMetadataValue>, &GroupMetadataKey { group: group_id }),
            Entry::Epoch => encode(Some(&self.epoch_value()), &epoch::StreamsGroupMetadataKey { group_id }),
            Entry::Topology => encode(
                self.topology.as_ref().map(|it| &it.value),
                &topology::StreamsGroupTopologyKey { group_id },
            ),
            Entry::AssignmentEpoch => encode(
                Some(&assigned::StreamsGroupTargetAssignmentMetadataValue {
                    assignment_epoch: self.assignment_epoch,
                    assignment_timestamp: self.assigned_wall_ms,
                }),
                &assigned::StreamsGroupTargetAssignmentMetadataKey { group_id },
            ),
            Entry::Profile(member_id) => encode(
                self.members.get(&member_id).map(|member| &*member.profile),
                &profile::StreamsGroupMemberMetadataKey { group_id, member_id },
            ),
            Entry::Target(member_id) => encode(
                self.members.get(&member_id).map(target_value).as_ref(),
                &target::StreamsGroupTargetAssignmentMemberKey { group_id, member_id },
            ),
            Entry::Current(member_id) => encode(
                self.members.get(&member_id).map(current_value).as_ref(),
                &current::StreamsGroupCurrentMemberAssignmentKey { group_id, member_id },
            ),
        }
    }

    fn epoch_value(&self) -> epoch::StreamsGroupMetadataValue {
        let settings = self.basis.settings.clone().into_iter();
        epoch::StreamsGroupMetadataValue {
            epoch: self.epoch,
            metadata_hash: self.basis.topics_hash,
            validated_topology_epoch: self.basis.validated_epoch.unwrap_or(-1),
            last_assignment_configs: Some(
                settings.map(|(key, value)| epoch::LastAssignmentConfig { key, value }).collect(),
            ),
            ..Default::default()
        }
    }

    /// Apply one of its records, and return whether the group exists afterwards. `existed` says whether it did before.
    ///
    /// Compaction leaves records in any order, so each value creates what it is about. The last tombstone of a member or group removes it.
    pub fn replay(&mut self, record: GroupRecord, existed: bool) -> bool {
        match record {
            GroupRecord::StreamsGroupMetadata(_, None) => return false,
            GroupRecord::StreamsGroupMetadata(_, Some(it)) => {
                self.epoch = it.epoch;
                self.basis = Basis {
                    topics_hash: it.metadata_hash,
                    validated_epoch: Some(it.validated_topology_epoch).filter(|epoch| *epoch >= 0),
                    settings: it
                        .last_assignment_configs
                        .into_iter()
                        .flatten()
                        .map(|it| (it.key, it.value))
                        .collect(),
                };
            }
            GroupRecord::StreamsGroupTopology(_, Some(it)) => self.topology = Some(Topology::new(it)),
            GroupRecord::StreamsGroupTargetAssignmentMetadata(_, Some(it)) => {
                (self.assignment_epoch, self.assigned_wall_ms) =
                    (it.assignment_epoch, it.assignment_timestamp);
            }
            GroupRecord::StreamsGroupMemberMetadata(key, Some(it)) => {
                self.members.entry(key.member_id).or_default().profile = it.into();
            }
            GroupRecord::StreamsGroupTargetAssignmentMember(key, Some(it)) => {
                self.members.entry(key.member_id).or_default().target = loaded_target(it).into();
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment(key, Some(it)) => {
                self.members.entry(key.member_id).or_default().current = loaded_current(it);
            }
            tombstone => {
                self.replay_tombstone(tombstone);
                return existed;
            }
        }
        true
    }

    fn replay_tombstone(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::StreamsGroupMemberMetadata(key, _) => drop(self.members.remove(&key.member_id)),
            GroupRecord::StreamsGroupTargetAssignmentMember(key, _) => {
                self.members.entry(key.member_id).and_modify(|member| member.target = Tasks::new().into());
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment(key, _) => {
                self.members.entry(key.member_id).and_modify(|member| member.current = Current::default());
            }
            _ => {}
        }
    }
}

fn encode(value: Option<&impl RecordValue>, key: &impl RecordKey) -> Record {
    const FITS: &str = "every string came in a request with the same length limit";
    (RecordKey::encode(key).expect(FITS), value.map(|value| RecordValue::encode(value, 0).expect(FITS)))
}

fn target_value(member: &Member) -> target::StreamsGroupTargetAssignmentMemberValue {
    let entry = |subtopology_id, partitions| target::TaskIds { subtopology_id, partitions };
    target::StreamsGroupTargetAssignmentMemberValue {
        active_tasks: listed(&member.target, Role::Active, entry),
        standby_tasks: listed(&member.target, Role::Standby, entry),
        warmup_tasks: Vec::new(),
    }
}

fn current_value(member: &Member) -> current::StreamsGroupCurrentMemberAssignmentValue {
    let Current { epoch, previous_epoch, assigned, revoking, since } = &member.current;
    let list = |tasks, role| {
        listed(tasks, role, |subtopology_id, partitions| {
            let epochs = tasks_of(&subtopology_id, partitions.iter().copied())
                .map(|task| *since.get(&task).unwrap_or(epoch));
            let assignment_epochs = (role == Role::Active).then(|| epochs.collect());
            current::TaskIds { subtopology_id, partitions, assignment_epochs }
        })
    };
    let unstable = if revoking.is_empty() { UNRELEASED_TASKS } else { UNREVOKED_TASKS };
    current::StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: *epoch,
        previous_member_epoch: *previous_epoch,
        state: if member.has_target() { STABLE } else { unstable },
        active_tasks: list(assigned, Role::Active),
        standby_tasks: list(assigned, Role::Standby),
        active_tasks_pending_revocation: list(revoking, Role::Active),
        standby_tasks_pending_revocation: list(revoking, Role::Standby),
        ..Default::default()
    }
}

/// The entries of the lists of active, standby and warm-up tasks, each with its role.
fn with_roles<T>([active, standby, warmup]: [Vec<T>; 3]) -> impl Iterator<Item = (T, Role)> {
    let standby = standby.into_iter().chain(warmup).map(|it| (it, Role::Standby));
    standby.chain(active.into_iter().map(|it| (it, Role::Active)))
}

fn loaded_target(it: target::StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    with_roles([it.active_tasks, it.standby_tasks, it.warmup_tasks])
        .flat_map(|(it, role)| tasks_of(&it.subtopology_id, it.partitions).map(move |task| (task, role)))
        .collect()
}

fn loaded_current(it: current::StreamsGroupCurrentMemberAssignmentValue) -> Current {
    let (epoch, mut since) = (it.member_epoch, BTreeMap::new());
    let mut load = |lists: [Vec<current::TaskIds>; 3]| {
        let mut tasks = Tasks::new();
        for (entry, role) in with_roles(lists) {
            let mut epochs = entry.assignment_epochs.into_iter().flatten();
            for task in tasks_of(&entry.subtopology_id, entry.partitions) {
                if role == Role::Active {
                    since.insert(task.clone(), epochs.next().unwrap_or(epoch));
                }
                tasks.insert(task, role);
            }
        }
        tasks
    };
    let assigned = load([it.active_tasks, it.standby_tasks, it.warmup_tasks]);
    let mut revoking = load([
        it.active_tasks_pending_revocation,
        it.standby_tasks_pending_revocation,
        it.warmup_tasks_pending_revocation,
    ]);
    if planted(Mutant::ForgetsRevocations) {
        revoking.clear();
    }
    Current { epoch, previous_epoch: it.previous_member_epoch, assigned, revoking, since }
}
