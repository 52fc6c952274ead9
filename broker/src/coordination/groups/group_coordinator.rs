//! The state machine of one partition of `__consumer_offsets`.

use std::collections::BTreeMap;

use model::{EndMarker, ProducerId, Ticket};
use net::protocol::DecodeError;

use super::api::{Action, FetchOffsetsRequest, GroupError, GroupNotice, Input, Request, Response};
use super::completion::{Change, Completion};
use super::config::GroupConfig;
use super::group::{ClassicGroup, State};
use super::last_rebalance::Cause;
use super::modern::ModernGroup;
use super::offset_cursor::OffsetCursor;
use super::offset_store::{OffsetStore, Pending};
use super::records::{self, Replayed};
use super::removed_topics::RemovedTopicsPass;
use super::step_context::StepContext;
use super::streams_groups::StreamsGroup;
use super::timers::TimerKey;
use crate::coordination::runner::{
    AppendToken, CoordinatorMachine, LogRecord, Now, Refusal, RequestToken, WriteError,
};
use crate::metadata::GROUP_TOPIC;
use crate::mutant::{Mutant, planted};

/// The groups whose ids hash to one partition, and their committed offsets.
#[derive(Debug)]
pub struct GroupCoordinator {
    /// All groups. One of another protocol stands here without members: offsets live and go with this entry.
    pub(super) groups: BTreeMap<String, ClassicGroup>,
    /// The members of consumer groups and share groups.
    pub(super) modern: BTreeMap<String, ModernGroup>,
    pub(super) streams: BTreeMap<String, Box<StreamsGroup>>,
    pub(super) offsets: OffsetStore,
    /// Fetches of stable offsets, by the append that they wait for.
    pub(super) waiting_fetches: BTreeMap<AppendToken, Vec<(RequestToken, FetchOffsetsRequest)>>,
    /// How far the present pass over all offsets has come, if there is one.
    pub(super) expiration: Option<OffsetCursor>,
    pub(super) removed_topics: RemovedTopicsPass,
    pub(super) context: StepContext,
}

impl CoordinatorMachine for GroupCoordinator {
    const TOPIC: &'static str = GROUP_TOPIC;
    const COORDINATES: &'static str = "groups";

    type Config = GroupConfig;
    type Request = Request;
    type Response = Response;
    type Notice = GroupNotice;
    type ReplayError = DecodeError;

    fn new(config: GroupConfig) -> Self {
        Self {
            groups: BTreeMap::new(),
            modern: BTreeMap::new(),
            streams: BTreeMap::new(),
            offsets: OffsetStore::new(&config.memory),
            waiting_fetches: BTreeMap::new(),
            expiration: None,
            removed_topics: RemovedTopicsPass::default(),
            context: StepContext::new(config),
        }
    }

    fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        match records::decode(key, value)? {
            Replayed::Offset { group, topic, partition, offset } => {
                if offset.is_some() && !self.groups.contains_key(&group) {
                    self.insert_group(ClassicGroup::new(&group, None));
                }
                self.offsets.replay(&group, &topic, partition, offset);
            }
            Replayed::Group { id, group } => {
                self.modern.remove(&id);
                self.groups.remove(&id);
                if let Some(group) = group {
                    self.insert_group(*group);
                }
            }
            Replayed::Modern(record) => self.replay_by_type(*record),
            Replayed::Other => {}
        }
        Ok(())
    }

    fn replay_pending(
        &mut self,
        producer: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        if let Replayed::Offset { group, topic, partition, offset: Some(committed) } =
            records::decode(key, value)?
            && !planted(Mutant::ReplaysNoPendingOffsets)
        {
            if !self.groups.contains_key(&group) {
                self.insert_group(ClassicGroup::new(&group, None));
            }
            let pending = Pending { producer, ticket: Ticket::MIN, append: AppendToken(0), committed };
            self.offsets.add_pending((&group, &topic, partition), pending);
        }
        Ok(())
    }

    fn replay_marker(&mut self, marker: EndMarker) {
        self.offsets.end_transaction(marker, None);
    }

    fn step(&mut self, input: Input, now: Now) -> Vec<Action> {
        self.context.now = now;
        match input {
            Input::Request { token, request } => self.on_request(token, request),
            Input::Tick => self.on_tick(),
            Input::Appended { token, result } => self.on_appended(token, result),
            Input::Notice(GroupNotice::Marked(marker, ticket)) => {
                self.offsets.end_transaction(marker, ticket)
            }
            Input::Notice(GroupNotice::Metadata { image, broker, has_other_partitions }) => {
                (self.context.config.image, self.context.config.broker) = (image, broker);
                if has_other_partitions {
                    self.on_topics_changed();
                }
            }
            Input::Notice(notice) => self.topics_removed(notice),
            Input::LoadDone => self.on_load_done(),
            Input::Resign => self.on_resign(),
        }
        self.context.take_actions()
    }

    fn next_deadline(&self) -> Option<u64> {
        self.context.timers.next_deadline()
    }

    fn has_background_work(&self) -> bool {
        !self.context.match_queue.is_empty() || !self.context.assignment_queue.is_empty()
    }

    fn count(&self) -> usize {
        // A replayed streams group gets its entry in `groups` when the load ends.
        self.groups.len() + self.streams.keys().filter(|id| !self.groups.contains_key(*id)).count()
    }

    fn refuse(request: &Request, refusal: Refusal) -> Response {
        request.refused(refusal.into())
    }

    fn answer_while_loading(request: &Request) -> Option<Response> {
        match request {
            // A member that is only alive must not be frightened into a rebalance by a restart.
            Request::Heartbeat(_) => Some(Response::Heartbeat(None)),
            _ => None,
        }
    }
}

impl GroupCoordinator {
    /// Take a step that is not an [`Input`].
    pub(crate) fn act<T>(&mut self, now: Now, step: impl FnOnce(&mut Self) -> T) -> (T, Vec<Action>) {
        self.context.now = now;
        (step(self), self.context.take_actions())
    }

    /// Complete a request whose result does not travel in a [`Response`].
    pub(crate) fn acknowledge(&mut self, token: RequestToken) {
        self.context.reply(token, Response::Heartbeat(None));
    }

    fn on_request(&mut self, token: RequestToken, request: Request) {
        match request {
            Request::Join(join) => self.join(token, join),
            Request::Sync(sync) => self.sync(token, sync),
            Request::Heartbeat(heartbeat) => self.heartbeat(token, &heartbeat),
            Request::Leave(leave) => self.leave(token, leave),
            Request::Commit(commit) => self.commit(token, commit),
            Request::FetchOffsets(fetch) => self.fetch_offsets(token, fetch),
            Request::Describe(ids) => self.describe(token, &ids),
            Request::List(list) => self.list(token, &list),
            Request::Delete(ids) => self.delete(token, ids),
            Request::OffsetDelete(delete) => self.delete_offsets(token, delete),
            Request::Member(heartbeat) => self.member_heartbeat(token, *heartbeat),
            Request::Summary(kind, id) => {
                let summary = self.modern_group(kind, &id).map(ModernGroup::summary);
                self.context.reply(token, Response::Summary(summary));
            }
            Request::ShareState(write) => self.write_share_state(token, write),
            Request::AlterShareOffsets(alter) => self.alter_share_offsets(token, alter),
            Request::DeleteShareOffsets(delete) => self.delete_share_offsets(token, delete),
        }
    }

    fn on_tick(&mut self) {
        // One by one, because a timer may cancel another. What they set is for a later tick.
        let set_count = self.context.timers.set_count();
        while let Some(key) = self.context.timers.take_due(self.context.now.monotonic_ms, set_count) {
            self.on_timer(&key);
        }
    }

    fn on_timer(&mut self, key: &TimerKey) {
        let (groups, context) = (&mut self.groups, &mut self.context);
        let record = match key {
            TimerKey::OffsetExpiration => return self.on_expiration_timer(),
            TimerKey::RemovedTopics => return self.on_removed_topics_timer(),
            TimerKey::Streams(id) => return self.on_streams_timer(id),
            TimerKey::Patterns => return self.on_patterns_timer(),
            TimerKey::Revocation { group, member } | TimerKey::Rejoin { group, member } => {
                return self.fence(group, member, Cause::RebalanceTimeout);
            }
            TimerKey::Session { group, member } if self.modern.contains_key(group) => {
                return self.fence(group, member, Cause::SessionTimeout);
            }
            TimerKey::Join(id) => groups.get_mut(id).and_then(|group| group.on_join_timer(context)),
            TimerKey::Sync(id) => groups.get_mut(id).and_then(|group| group.on_sync_timer(context)),
            TimerKey::Session { group, member } => {
                groups.get_mut(group).and_then(|group| group.on_session_timer(member, context))
            }
        };
        self.append_empty_generation(record);
    }

    pub(super) fn append_empty_generation(&mut self, record: Option<LogRecord>) {
        if let Some(record) = record {
            self.context.append(vec![record], Completion::NOTHING);
        }
    }

    fn on_appended(&mut self, token: AppendToken, result: Result<(), WriteError>) {
        let Some(mut completion) = self.context.under_way.remove(&token) else { return };
        let replies = completion.take_replies();
        match completion.change {
            Change::Entries { group, entries, .. } => self.on_entries(token, &group, entries, result),
            Change::Downgraded(former) => self.on_downgraded(token, *former, result),
            Change::Streams { group, entries, .. } => {
                if let Some(group) = self.streams.get_mut(&group).filter(|_| result.is_err()) {
                    group.machine.write_again(entries);
                }
            }
            Change::None => {}
            Change::Created { former, streams, group } => {
                self.on_created(token, &group, former, streams, result)
            }
            Change::Assigned { group, generation, assignments } => {
                let group = self.groups.get_mut(&group);
                let record = group
                    .and_then(|group| group.assigned(generation, assignments, result, &mut self.context));
                self.append_empty_generation(record);
            }
            Change::Rejoined(rejoin) => {
                if let Some(group) = self.groups.get_mut(&rejoin.group) {
                    group.rejoined(*rejoin, result, &mut self.context);
                }
            }
            Change::Offsets { group, changed } => self.on_offsets(token, &group, &changed, result),
            Change::Deleted { groups, modern, streams, offsets } => {
                self.on_deleted(token, groups, modern, streams, &offsets, result)
            }
        }
        for (request, response) in replies {
            let response = match result {
                Ok(()) => response,
                Err(error) => response.fail(error.into()),
            };
            self.context.reply(request, response);
        }
        self.answer_waiting_fetches(token);
    }

    /// A group whose existence could not be written does not exist.
    fn on_created(
        &mut self,
        token: AppendToken,
        id: &str,
        former: Option<Box<ModernGroup>>,
        streams: Option<Box<StreamsGroup>>,
        result: Result<(), WriteError>,
    ) {
        let Err(error) = result else { return };
        if self.groups.get(id).is_none_or(|group| group.created_by != Some(token)) {
            return;
        }
        if let Some(mut group) = self.groups.remove(id) {
            group.send_everyone_away(error.into(), &mut self.context);
            group.cancel_timers(&mut self.context);
        }
        // A commit without membership that became durable meanwhile keeps it, as it would after a restart.
        if (former.is_some() || streams.is_some() || self.offsets.durable_of(id).next().is_some())
            && !self.is_being_deleted(id)
        {
            self.streams.extend(streams.map(|former| (id.to_owned(), former)));
            self.modern.extend(former.map(|former| (id.to_owned(), *former)));
            self.insert_simple_group(id);
        }
    }

    /// Whether the end of a group is under way: it must not come back by what was written before.
    fn is_being_deleted(&self, id: &str) -> bool {
        let names = |completion: &Completion| match &completion.change {
            Change::Deleted { groups, .. } => groups.iter().any(|group| group.id == id),
            _ => false,
        };
        self.context.under_way.values().any(names)
    }

    pub(super) fn insert_group(&mut self, mut group: ClassicGroup) {
        for memory in [&mut group.memory, &mut group.own_memory] {
            memory.count_for(&self.context.config.memory);
        }
        self.groups.insert(group.id.clone(), group);
    }

    /// A group of a consumer without membership.
    pub(super) fn insert_simple_group(&mut self, id: &str) {
        self.insert_group(ClassicGroup::new(id, Some(self.context.now.wall_ms)));
    }

    fn on_offsets(
        &mut self,
        token: AppendToken,
        group: &str,
        changed: &[(String, i32)],
        result: Result<(), WriteError>,
    ) {
        for (topic, partition) in changed {
            self.offsets.settle((group, topic, *partition), token, result.is_ok());
        }
        if result.is_ok() && !self.groups.contains_key(group) && !self.is_being_deleted(group) {
            self.insert_simple_group(group);
        }
    }

    fn on_deleted(
        &mut self,
        token: AppendToken,
        groups: Vec<ClassicGroup>,
        mut modern: BTreeMap<String, ModernGroup>,
        mut streams: BTreeMap<String, Box<StreamsGroup>>,
        offsets: &[(String, String, i32)],
        result: Result<(), WriteError>,
    ) {
        for (group, topic, partition) in offsets {
            self.offsets.settle((group, topic, *partition), token, result.is_ok());
        }
        // Whoever used the id since has a group of its own, and a later deletion has the last word.
        for group in groups {
            if result.is_err() && !self.groups.contains_key(&group.id) && !self.is_being_deleted(&group.id) {
                self.modern.extend(modern.remove_entry(&group.id));
                self.streams.extend(streams.remove_entry(&group.id));
                self.insert_group(group);
            }
        }
    }

    fn on_load_done(&mut self) {
        self.schedule_offset_expiration();
        self.resume_modern_groups();
        self.resume_streams_groups();
        let mut records = Vec::new();
        for group in self.groups.values_mut() {
            for member_id in group.member_ids() {
                group.restart_session(&member_id, &mut self.context);
            }
            // If the limit was lowered, the rebalance decides who stays.
            let is_over_limit = group.member_count() > self.context.config.group_size_max;
            if (is_over_limit || group.inherited.is_some()) && group.state == State::Stable {
                let cause = if is_over_limit { Cause::GroupFull } else { Cause::Downgraded };
                group.note_rebalance(cause, None, None, &self.context);
                records.extend(group.prepare_rebalance(&mut self.context));
            }
        }
        for record in records {
            self.append_empty_generation(Some(record));
        }
    }

    fn on_resign(&mut self) {
        for group in self.groups.values_mut() {
            group.send_everyone_away(GroupError::NotCoordinator, &mut self.context);
        }
        for mut completion in std::mem::take(&mut self.context.under_way).into_values() {
            for (token, response) in completion.take_replies() {
                self.context.reply(token, response.fail(GroupError::NotCoordinator));
            }
        }
        for (token, request) in std::mem::take(&mut self.waiting_fetches).into_values().flatten() {
            self.context.reply(token, Request::FetchOffsets(request).refused(GroupError::NotCoordinator));
        }
        self.groups.clear();
        self.modern.clear();
        self.streams.clear();
        self.offsets.clear();
        self.context.timers.clear();
    }

    /// Panic when the machine contradicts itself. For tests and simulation.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        for (id, group) in &self.groups {
            assert_eq!(*id, group.id);
            group.check_invariants();
        }
        self.offsets.check_invariants();
        assert!(
            self.modern.keys().chain(self.streams.keys()).all(|id| self.groups[id].state == State::Empty)
        );
        assert!(self.waiting_fetches.keys().all(|token| self.context.under_way.contains_key(token)));
    }
}
