//! Streams groups among the other groups of a coordinator. Crate `streams` decides; this module gives it the log, a timer and memory.

use model::ErrorCode;
use net::protocol::records::GroupRecord;
use net::protocol::streams_group_describe::DescribedGroup;
use streams::{Description, Entry, Error, Group, Heartbeat, Job, Reply, Targets};

use super::api::{Action, CommitRequest, GroupError, Response};
use super::completion::{Change, Completion};
use super::group::{ClassicGroup, State};
use super::group_coordinator::GroupCoordinator;
use super::group_memory::{GroupMemory, MemoryShare};
use super::last_rebalance::{Cause, Rebalance};
use super::step_context::StepContext;
use super::timers::TimerKey;
use crate::coordination::runner::{AppendToken, LogRecord, Now, RequestToken};

/// More than this goes into several appends, each well below the largest batch.
const APPEND_BYTES_MAX: usize = 256 << 10;
/// Larger assignments are computed on a worker thread, and reach the members one heartbeat later.
const INLINE_SIZE_MAX: usize = 500;

/// A streams group with its memory. Its offsets belong to an empty classic group with the same id.
#[derive(Debug)]
pub(super) struct StreamsGroup {
    pub(super) machine: Group,
    last_append: Option<AppendToken>,
    members_memory: MemoryShare,
    lasting_memory: MemoryShare,
}

impl StreamsGroup {
    fn new(id: &str, memory: &GroupMemory) -> Box<Self> {
        let (mut members_memory, mut lasting_memory) = (MemoryShare::default(), MemoryShare::lasting());
        members_memory.count_for(memory);
        lasting_memory.count_for(memory);
        Box::new(Self { machine: Group::new(id), last_append: None, members_memory, lasting_memory })
    }

    fn step<T>(
        &mut self,
        id: &str,
        context: &StepContext,
        step: impl FnOnce(&mut Group, &streams::Context<'_>) -> T,
    ) -> T {
        let StepContext { config, now, topics_version, .. } = context;
        let context = streams::Context {
            now_ms: now.monotonic_ms,
            wall_ms: now.wall_ms,
            settings: &config.image.group_settings(&config.broker, id).streams(),
            topics_version: *topics_version,
            topic: &|name| {
                config.image.topic(name).map(|it| (it.id, it.partitions.len().try_into().unwrap_or(i32::MAX)))
            },
            has_room: &|before, after| config.memory.has_room(before, after),
            inline_size_max: INLINE_SIZE_MAX,
        };
        step(&mut self.machine, &context)
    }

    /// Carry out what a step has changed: count the memory, queue the job, set the timer and append the records.
    fn settle(&mut self, id: &str, context: &mut StepContext) {
        self.members_memory.set(self.machine.member_bytes());
        self.lasting_memory.set(self.machine.lasting_bytes());
        if self.machine.has_job() {
            context.assignment_queue.push(id);
        }
        let timer = TimerKey::Streams(id.to_owned());
        match self.machine.next_deadline() {
            Some(deadline_ms) => context.timers.set(timer, deadline_ms),
            None => context.timers.cancel(&timer),
        }
        let due = self
            .machine
            .take_unwritten()
            .into_iter()
            .map(|(entry, (key, value))| (entry, LogRecord { key, value }));
        let (mut due, mut continues) = (due.peekable(), false);
        while due.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |(_, record): &(Entry, LogRecord)| {
                let is_first = bytes == 0;
                bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
                is_first || bytes <= APPEND_BYTES_MAX
            };
            let (entries, records) = std::iter::from_fn(|| due.next_if(&mut fits)).unzip();
            let change = Change::Streams { group: id.to_owned(), entries, replies: Vec::new() };
            self.last_append =
                Some(context.append_behind(continues, records, Completion { reply: None, change }));
            continues = true;
        }
    }

    /// The records that delete it. It must have no members.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = LogRecord> {
        self.machine.tombstones().map(|key| LogRecord { key, value: None })
    }

    /// A member may commit for its tasks, and any client may while there are no members.
    pub(super) fn validate_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let (id, epoch, is_transactional) =
            (&request.member_id, request.generation_id, request.transaction.is_some());
        let is_anonymous = id.is_empty() && request.group_instance_id.is_none();
        if epoch < 0 && (self.machine.is_empty() || (is_transactional && is_anonymous)) {
            return Ok(());
        }
        let is_timely = epoch == self.machine.member_epoch(id).ok_or(GroupError::UnknownMemberId)?
            || request.topics.iter().all(|topic| {
                topic
                    .partitions
                    .iter()
                    .all(|it| self.machine.may_commit(id, epoch, (&topic.name, it.partition)))
            });
        // The versions that know GROUP_ID_NOT_FOUND are those that know member epochs.
        match (is_timely, request.group_not_found_known) {
            (_, false) if !is_transactional => Err(GroupError::UnsupportedVersion),
            (true, _) => Ok(()),
            (false, true) => Err(GroupError::StaleMemberEpoch),
            (false, false) => Err(GroupError::IllegalGeneration),
        }
    }

    pub(super) fn last_rebalance(&self) -> Option<Rebalance> {
        self.machine
            .last_rebalance()
            .map(|it| Rebalance::new(it.cause.into(), it.member.as_deref(), it.wall_ms))
    }
}

impl From<streams::Cause> for Cause {
    fn from(cause: streams::Cause) -> Self {
        match cause {
            streams::Cause::Joined => Self::MemberJoined,
            streams::Cause::Left => Self::MemberLeft,
            streams::Cause::SessionTimeout => Self::SessionTimeout,
            streams::Cause::RebalanceTimeout => Self::RebalanceTimeout,
            streams::Cause::MemberChanged | streams::Cause::SettingsChanged => Self::AssignmentChanged,
            streams::Cause::TopicsChanged => Self::TopicsChanged,
            streams::Cause::Unknown => Self::Unknown,
        }
    }
}

impl GroupCoordinator {
    /// StreamsGroupHeartbeat. The token is acknowledged when all changes to the group are committed.
    pub(crate) fn streams_heartbeat(
        &mut self,
        token: RequestToken,
        id: &str,
        request: Heartbeat,
    ) -> Result<Reply, Error> {
        let outcome = match self.streams.get_mut(id) {
            Some(group) => group.step(id, &self.context, |group, context| group.heartbeat(request, context)),
            None => self.create_streams_group(id, request),
        };
        let last_append = self.streams.get_mut(id).and_then(|group| {
            group.settle(id, &mut self.context);
            group.last_append
        });
        match last_append.and_then(|last| self.context.under_way.get_mut(&last)) {
            Some(Completion { change: Change::Streams { replies, .. }, .. }) => {
                replies.push((token, Response::Heartbeat(None)))
            }
            _ => self.acknowledge(token),
        }
        outcome
    }

    /// Create a group with its first member. It takes over the offsets of an empty classic group.
    fn create_streams_group(&mut self, id: &str, request: Heartbeat) -> Result<Reply, Error> {
        let (classic, memory) = (self.groups.get(id), &self.context.config.memory);
        if !request.joins()
            || self.modern.contains_key(id)
            || classic.is_some_and(|it| it.state != State::Empty)
        {
            return Err(self.no_streams_group(id));
        }
        let mut group = StreamsGroup::new(id, memory);
        if !memory.has_lasting_room(
            ClassicGroup::own_bytes(id) + group.machine.lasting_bytes() + request.topology_bytes(),
        ) {
            return Err(Error::out_of_memory());
        }
        let reply = group.step(id, &self.context, |group, context| group.heartbeat(request, context))?;
        if let Some(classic) = classic {
            classic.cancel_timers(&mut self.context);
            group.machine.write(Entry::Classic);
        }
        self.insert_simple_group(id);
        self.streams.insert(id.to_owned(), group);
        Ok(reply)
    }

    fn no_streams_group(&self, id: &str) -> Error {
        let reason = if self.groups.contains_key(id) { "is not a streams group" } else { "not found" };
        Error::new(ErrorCode::GroupIdNotFound, format!("Group {id} {reason}."))
    }

    /// StreamsGroupDescribe for one group, with about the memory that the result takes.
    pub(crate) fn describe_streams(
        &mut self,
        id: &str,
        with_description: bool,
    ) -> Result<(DescribedGroup, usize), Error> {
        let Some(group) = self.streams.get_mut(id) else { return Err(self.no_streams_group(id)) };
        let described =
            group.step(id, &self.context, |group, context| group.describe(with_description, context));
        Ok((described, group.members_memory.bytes() + group.lasting_memory.bytes()))
    }

    /// StreamsGroupTopologyDescriptionUpdate.
    pub(crate) fn set_streams_description(
        &mut self,
        id: &str,
        member: &str,
        epoch: i32,
        description: Description,
    ) -> Result<(), Error> {
        let Some(group) = self.streams.get_mut(id) else { return Err(self.no_streams_group(id)) };
        if !self.context.config.memory.has_lasting_room(description.bytes()) {
            return Err(Error {
                code: ErrorCode::StreamsTopologyDescriptionUpdateFailed,
                ..Error::out_of_memory()
            });
        }
        group.machine.set_description(member, epoch, description)?;
        group.settle(id, &mut self.context);
        Ok(())
    }

    /// An attempt to create a group's internal topics has ended.
    pub(crate) fn streams_topics_created(&mut self, id: &str, error: Option<String>) {
        if let Some(group) = self.streams.get_mut(id) {
            group.machine.creation_ended(error, self.context.now.monotonic_ms);
        }
    }

    /// The next assignment for a worker thread, with its group id.
    pub(crate) fn take_assignment_job(&mut self) -> Option<(String, Job)> {
        let id = self.context.assignment_queue.pop()?;
        let job = self.streams.get_mut(&id)?.step(&id, &self.context, Group::take_job)?;
        Some((id, job))
    }

    /// Store the result of that job.
    pub(crate) fn finish_assignment_job(
        &mut self,
        id: &str,
        targets: Option<Targets>,
        now: Now,
    ) -> Vec<Action> {
        self.context.now = now;
        if let Some(group) = self.streams.get_mut(id) {
            group.step(id, &self.context, |group, context| group.finish_job(targets, context));
            group.settle(id, &mut self.context);
        }
        self.context.take_actions()
    }

    pub(super) fn has_streams_members(&self, id: &str) -> bool {
        self.streams.get(id).is_some_and(|group| !group.machine.is_empty())
    }

    pub(super) fn streams_group_reads(&self, id: &str, topic: &str) -> bool {
        self.streams.get(id).is_some_and(|group| group.machine.is_subscribed_to(topic))
    }

    /// Check a client that fetches offsets as a member of a consumer or streams group.
    pub(super) fn validate_member_fetch(&self, id: &str, member: &str, epoch: i32) -> Result<(), GroupError> {
        match self.streams.get(id).map(|group| group.machine.member_epoch(member)) {
            None => self.modern.get(id).map_or(Ok(()), |group| group.validate_fetch(member, epoch)),
            Some(None) => Err(GroupError::UnknownMemberId),
            Some(Some(own)) if own == epoch => Ok(()),
            Some(Some(_)) => Err(GroupError::StaleMemberEpoch),
        }
    }

    pub(super) fn on_streams_timer(&mut self, id: &str) {
        let Some(group) = self.streams.get_mut(id) else { return };
        for (member, cause) in group.step(id, &self.context, Group::tick) {
            tracing::info!(
                group = id,
                member,
                reason = Cause::from(cause).code_and_reason().1,
                "member removed"
            );
        }
        group.settle(id, &mut self.context);
    }

    /// Replay a record of a streams, consumer or share group.
    pub(super) fn replay_by_type(&mut self, record: GroupRecord) {
        let Some(id) = streams::group_of(&record).map(str::to_owned) else {
            return self.replay_modern(record);
        };
        let known = self.streams.remove(&id);
        let existed = known.is_some();
        let mut group = known.unwrap_or_else(|| StreamsGroup::new(&id, &self.context.config.memory));
        if group.machine.replay(record, existed) {
            self.streams.insert(id, group);
        }
    }

    pub(super) fn resume_streams_groups(&mut self) {
        for (id, mut group) in std::mem::take(&mut self.streams) {
            // Earlier releases skipped the streams records in Kafka's data, and may have given the id to another group.
            if self.modern.contains_key(&id)
                || self.groups.get(&id).is_some_and(|it| it.protocol_type.is_some())
            {
                continue;
            }
            group.step(&id, &self.context, Group::resume);
            group.settle(&id, &mut self.context);
            self.insert_simple_group(&id);
            self.streams.insert(id, group);
        }
    }
}
