//! A group's data, its timers, and the questions that the coordinator asks about it.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::description::Description;
use crate::layout::Layout;
use crate::member::Member;
use crate::mutant::{Mutant, planted};
use crate::records::Entry;
use crate::targets::JobState;
use crate::task::Task;
use crate::topology::Topology;

/// The memory of a group without its topology and members.
const GROUP_BYTES: usize = 4_000;

/// Why the group epoch has risen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A member joined.
    Joined,
    /// A member left.
    Left,
    /// A member stopped sending heartbeats.
    SessionTimeout,
    /// A member did not give up its tasks in time.
    RebalanceTimeout,
    /// A member has another process, rack, endpoint or tags.
    MemberChanged,
    /// A topic of the topology was created, deleted or extended.
    TopicsChanged,
    /// The number of standbys or the rack-aware tags have changed.
    SettingsChanged,
    /// It happened under an earlier coordinator.
    Unknown,
}

/// A rise of the group epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    /// Why it rose.
    pub cause: Cause,
    /// The member that caused it.
    pub member: Option<String>,
    /// When it rose.
    pub wall_ms: i64,
}

/// What the group epoch depends on, besides the members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Basis {
    pub(crate) topics_hash: i64,
    /// The topology's epoch, if all its topics are in order.
    pub(crate) validated_epoch: Option<i32>,
    pub(crate) settings: BTreeMap<String, String>,
}

/// One streams group.
#[derive(Debug, Default)]
pub struct Group {
    pub(crate) id: String,
    pub(crate) epoch: i32,
    pub(crate) basis: Basis,
    pub(crate) assignment_epoch: i32,
    pub(crate) assigned_wall_ms: i64,
    pub(crate) topology: Option<Topology>,
    pub(crate) members: BTreeMap<String, Member>,
    /// The records that are due. This field and the following ones are not stored.
    pub(crate) unwritten: BTreeSet<Entry>,
    pub(crate) layout: Option<Layout>,
    pub(crate) job: JobState,
    pub(crate) initial_delay_ends_ms: Option<u64>,
    /// No deadline is earlier than this.
    pub(crate) wakes_ms: Option<u64>,
    pub(crate) endpoint_epoch: i32,
    /// The member that has asked the application to shut down.
    pub(crate) shutdown_by: Option<String>,
    pub(crate) next_creation_ms: u64,
    pub(crate) creation_error: Option<String>,
    pub(crate) description: Option<Description>,
    pub(crate) next_description_request_ms: u64,
    pub(crate) last_rebalance: Option<Rebalance>,
    /// The sum over all members, unless it has to be counted again.
    pub(crate) member_bytes: Option<usize>,
}

impl Group {
    /// A group without members and topology.
    #[must_use]
    pub fn new(id: &str) -> Self {
        Self { id: id.to_owned(), epoch: 1, assignment_epoch: 1, ..Self::default() }
    }

    /// Whether it has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name of its state.
    #[must_use]
    pub fn state(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.basis.validated_epoch.is_none() {
            "NotReady"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(|member| self.is_reconciled(member)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(crate) fn is_reconciled(&self, member: &Member) -> bool {
        member.current.epoch == self.assignment_epoch && member.has_target()
    }

    /// The latest rise of its epoch.
    #[must_use]
    pub const fn last_rebalance(&self) -> Option<&Rebalance> {
        self.last_rebalance.as_ref()
    }

    /// Whether it has members, and its topology reads the topic.
    #[must_use]
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.as_ref().is_some_and(|it| it.readers_of(topic).next().is_some())
    }

    /// The epoch of a member.
    #[must_use]
    pub fn member_epoch(&self, id: &str) -> Option<i32> {
        self.members.get(id).map(|member| member.current.epoch)
    }

    /// Whether a member may commit an offset with this epoch: its current one, or an earlier one in which it had the task already.
    #[must_use]
    pub fn may_commit(&self, id: &str, epoch: i32, (topic, partition): (&str, i32)) -> bool {
        let Some(Member { current, .. }) = self.members.get(id) else { return false };
        let mut readers = self.topology.iter().flat_map(|it| it.readers_of(topic));
        epoch == current.epoch
            || planted(Mutant::AcceptsStaleCommits)
            || readers.any(|it| {
                let task = Task { subtopology: it.subtopology_id.as_str().into(), partition };
                current.since.get(&task).is_some_and(|since| (*since..current.epoch).contains(&epoch))
            })
    }

    /// The memory that stays in use when all members have left.
    #[must_use]
    pub fn lasting_bytes(&self) -> usize {
        GROUP_BYTES
            + 4 * self.id.len()
            + self.last_rebalance.as_ref().and_then(|it| it.member.as_ref()).map_or(0, String::len)
            + self.topology.as_ref().map_or(0, |it| it.bytes)
            + self.description.as_ref().map_or(0, Description::bytes)
    }

    /// The memory of its members.
    pub fn member_bytes(&mut self) -> usize {
        *self.member_bytes.get_or_insert_with(|| self.members.iter().map(|(id, it)| it.bytes(id)).sum())
    }

    /// When [`Group::tick`] is due.
    #[must_use]
    pub const fn next_deadline(&self) -> Option<u64> {
        self.wakes_ms
    }

    pub(crate) fn wake_by(&mut self, deadline_ms: u64) {
        self.wakes_ms = Some(deadline_ms.min(self.wakes_ms.unwrap_or(u64::MAX)));
    }

    /// Remove the members whose time is up and return them. End the initial delay if it is over.
    pub fn tick(&mut self, context: &Context<'_>) -> Vec<(String, Cause)> {
        let cause = |member: &Member| {
            if member.session_ends_ms <= context.now_ms {
                Cause::SessionTimeout
            } else {
                Cause::RebalanceTimeout
            }
        };
        let expired = self.members.iter().filter(|(_, member)| member.deadline_ms() <= context.now_ms);
        let expired: Vec<_> = expired.map(|(id, member)| (id.clone(), cause(member))).collect();
        for (id, cause) in &expired {
            self.remove(id, *cause, context);
        }
        if self.initial_delay_ends_ms.take_if(|end| *end <= context.now_ms).is_some() {
            self.assign(context);
        }
        self.wakes_ms =
            self.members.values().map(Member::deadline_ms).chain(self.initial_delay_ends_ms).min();
        expired
    }

    /// Start serving after the records have been replayed.
    pub fn resume(&mut self, context: &Context<'_>) {
        for member in self.members.values_mut() {
            member.session_ends_ms = context.after(context.settings.session_timeout_ms);
            member.time_revocation(context);
        }
        self.wakes_ms = self.members.values().map(Member::deadline_ms).min();
        // Counting from zero again could repeat an epoch that a member knows with other endpoints.
        self.endpoint_epoch = i32::try_from(context.wall_ms & i64::from(i32::MAX)).unwrap_or_default();
        let wall_ms = self.assigned_wall_ms;
        self.last_rebalance =
            (wall_ms > 0).then_some(Rebalance { cause: Cause::Unknown, member: None, wall_ms });
        self.repair(context);
    }
}
