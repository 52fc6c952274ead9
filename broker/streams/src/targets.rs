//! When and where the members' targets are computed: within the step for a small group, and by a [`Job`] for a large one.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::assignor;
use crate::context::{Context, Settings};
use crate::group::Group;
use crate::layout::Layout;
use crate::member::{Member, TARGET_BYTES};
use crate::mutant::{Mutant, planted};
use crate::records::Entry;
use crate::task::{Task, Tasks};

const COMPUTING: &str = "The assignment is being computed.";

/// A group has at most one job.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum JobState {
    #[default]
    None,
    Due,
    Running,
}

/// A copy of the assignor's input, for another thread.
#[derive(Debug)]
pub struct Job {
    epoch: i32,
    tasks: Vec<(Task, bool)>,
    members: Vec<(Owner, Member)>,
    settings: Settings,
}

/// The result of a [`Job`].
#[derive(Debug)]
pub struct Targets {
    epoch: i32,
    by_owner: BTreeMap<Owner, Arc<Tasks>>,
}

/// A static member may restart with a new member id during a job, and that starts no new epoch.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Instance(String),
    Member(String),
}

impl Owner {
    fn of(id: &str, member: &Member) -> Self {
        let instance = member.profile.instance_id.clone().filter(|_| !planted(Mutant::LosesStaticTarget));
        instance.map_or_else(|| Self::Member(id.to_owned()), Self::Instance)
    }
}

impl Job {
    /// Run the assignor.
    #[must_use]
    pub fn run(self) -> Targets {
        let members: Vec<&Member> = self.members.iter().map(|(_, member)| member).collect();
        let targets = assignor::assign(self.tasks.into_iter(), &members, &self.settings);
        // The group recognizes an unchanged target by its address.
        let by_owner = self.members.into_iter().zip(targets).map(|((owner, member), target)| {
            (owner, if *member.target == target { member.target } else { Arc::new(target) })
        });
        Targets { epoch: self.epoch, by_owner: by_owner.collect() }
    }
}

impl Group {
    /// Compute the targets of the current epoch if they are due. Returns the reason if that has to wait.
    pub(crate) fn assign(&mut self, context: &Context<'_>) -> Option<&'static str> {
        if self.initial_delay_ends_ms.is_some() {
            return Some("The assignment waits for more members (streams.initial.rebalance.delay.ms).");
        }
        if self.assignment_epoch == self.epoch {
            return None;
        }
        if self.job != JobState::None {
            return Some(COMPUTING);
        }
        if context.wall_ms.abs_diff(self.assigned_wall_ms) < context.settings.assignment_interval_ms.into() {
            return Some("The last assignment is too recent (streams.assignment.interval.ms).");
        }
        let copies = self.copies_wanted(context);
        if !self.has_room_for(copies, context) {
            return Some("The broker's memory limit for groups is reached.");
        }
        let input: usize = self.members.values().map(|it| 1 + it.target.len() + it.offsets.len()).sum();
        if input + copies > context.inline_size_max {
            self.job = JobState::Due;
            return Some(COMPUTING);
        }
        self.set_targets(self.new_job(context)?.run(), context);
        None
    }

    /// Whether the caller should call [`Group::take_job`].
    #[must_use]
    pub fn has_job(&self) -> bool {
        self.job == JobState::Due
    }

    /// The job that is due. The caller must call [`Group::finish_job`] before it takes another for this group id.
    pub fn take_job(&mut self, context: &Context<'_>) -> Option<Job> {
        if !self.has_job() {
            return None;
        }
        let job = self.new_job(context);
        self.job = if job.is_some() { JobState::Running } else { JobState::None };
        job
    }

    /// Take the result of the job. Without one, the next heartbeat tries again.
    ///
    /// The result is used even if the epoch has risen since, so that a group whose members keep changing still gets its tasks.
    pub fn finish_job(&mut self, targets: Option<Targets>, context: &Context<'_>) {
        if self.job != JobState::Running {
            return;
        }
        self.job = JobState::None;
        if let Some(targets) = targets
            && self.has_room_for(targets.by_owner.values().map(|it| it.len()).sum(), context)
        {
            self.set_targets(targets, context);
        }
    }

    /// The number of active and standby tasks in a complete assignment.
    pub(crate) fn copies_wanted(&self, context: &Context<'_>) -> usize {
        let standbys = assignor::standbys(self.members.values(), context.settings);
        let stages = self.layout.iter().flat_map(|layout| layout.stages.values());
        stages.map(|it| it.tasks.unsigned_abs() as usize * (1 + usize::from(it.is_stateful) * standbys)).sum()
    }

    pub(crate) fn copies_in_targets(&self) -> usize {
        self.members.values().map(|member| member.target.len()).sum()
    }

    fn has_room_for(&self, copies: usize, context: &Context<'_>) -> bool {
        (context.has_room)(self.copies_in_targets() * TARGET_BYTES, copies * TARGET_BYTES)
    }

    fn new_job(&self, Context { settings, .. }: &Context<'_>) -> Option<Job> {
        // A describe request may have updated the layout. The next heartbeat starts the epoch for it.
        let tasks = self.layout.as_ref().filter(|it| it.hash == self.basis.topics_hash).map(Layout::tasks)?;
        let members = self.members.iter().map(|(id, it)| {
            let (profile, target, offsets) =
                (Arc::clone(&it.profile), Arc::clone(&it.target), Arc::clone(&it.offsets));
            (Owner::of(id, it), Member { profile, target, offsets, ..Member::default() })
        });
        let settings = Settings::clone(settings);
        Some(Job { epoch: self.epoch, tasks: tasks.collect(), members: members.collect(), settings })
    }

    fn set_targets(&mut self, Targets { epoch, mut by_owner }: Targets, context: &Context<'_>) {
        for (id, member) in &mut self.members {
            let target = by_owner.remove(&Owner::of(id, member)).unwrap_or_default();
            if member.target != target {
                member.target = target;
                self.unwritten.insert(Entry::Target(id.clone()));
            }
        }
        self.assignment_epoch = if planted(Mutant::TakesOldTargetsForCurrent) { self.epoch } else { epoch };
        self.assigned_wall_ms = context.wall_ms;
        self.write(Entry::AssignmentEpoch);
    }
}
