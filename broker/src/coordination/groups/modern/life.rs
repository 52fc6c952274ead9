//! Modern groups among the others of a coordinator: how they begin, are written, and end.

use std::collections::BTreeSet;

use super::group::{Entry, ModernGroup};
use crate::coordination::groups::api::{GroupError, GroupKind, GroupSummary, MemberHeartbeat, Response};
use crate::coordination::groups::completion::{Change, Completion};
use crate::coordination::groups::group::{ClassicGroup, State};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::groups::last_rebalance::Cause;
use crate::coordination::runner::{AppendToken, LogRecord, RequestToken, WriteError};
use crate::mutant::{Mutant, planted};

/// More than this goes into several appends: well below the largest batch.
const APPEND_BYTES_MAX: usize = 256 << 10;

impl GroupCoordinator {
    /// ConsumerGroupHeartbeat and ShareGroupHeartbeat.
    pub(in crate::coordination::groups) fn member_heartbeat(
        &mut self,
        token: RequestToken,
        request: MemberHeartbeat,
    ) {
        let (kind, id) = (request.kind, request.group_id.clone());
        let joins = request.epoch == MemberHeartbeat::JOIN;
        if kind == GroupKind::Consumer
            && let Some(classic) = self.running_classic_group(&id)
        {
            let update = if joins {
                self.upgrade(request)
            } else if request
                .profile
                .instance_id
                .as_ref()
                .is_some_and(|it| classic.static_member_id(it).is_some())
            {
                Err(GroupError::FencedInstanceId)
            } else if classic.uses_consumer_protocol() && self.context.config.broker.allows_group_upgrade() {
                // Its removal may have caused a downgrade. This error makes it rejoin, where GROUP_ID_NOT_FOUND is fatal.
                Err(GroupError::UnknownMemberId)
            } else {
                Err(GroupError::GroupIdNotFound)
            };
            return self.write_then_reply(&id, token, Response::Member(update));
        }
        let found =
            if joins { self.ensure_modern(kind, &id) } else { self.modern_group(kind, &id).map(drop) };
        let update = found
            .and_then(|()| self.modern.get_mut(&id).expect("found").heartbeat(request, &mut self.context));
        self.write_then_reply(&id, token, Response::Member(update));
    }

    /// Reply when all that has changed in a group is committed.
    pub(in crate::coordination::groups) fn write_then_reply(
        &mut self,
        id: &str,
        token: RequestToken,
        response: Response,
    ) {
        self.write_modern(id);
        let last = self
            .modern
            .get(id)
            .and_then(|group| group.last_append)
            .filter(|_| !planted(Mutant::AnswersMemberEarly));
        match last.and_then(|last| self.context.under_way.get_mut(&last)) {
            Some(Completion { change: Change::Entries { replies, .. }, .. }) => {
                replies.push((token, response))
            }
            _ => self.context.reply(token, response),
        }
    }

    pub(in crate::coordination::groups) fn modern_group(
        &self,
        kind: GroupKind,
        id: &str,
    ) -> Result<&ModernGroup, GroupError> {
        self.modern.get(id).filter(|group| group.kind == kind).ok_or(GroupError::GroupIdNotFound)
    }

    /// A group's summary, and the ids of its classic members.
    pub(crate) fn summary(
        &self,
        kind: GroupKind,
        id: &str,
    ) -> Result<(GroupSummary, BTreeSet<String>), GroupError> {
        self.modern_group(kind, id)
            .map(|group| (group.summary(), group.classic_member_ids().cloned().collect()))
    }

    pub(in crate::coordination::groups) fn has_modern_members(&self, id: &str) -> bool {
        self.modern.get(id).is_some_and(|group| !group.is_empty()) || self.has_streams_members(id)
    }

    /// Create a group unless it is there. A classic one without members turns into a consumer group, with its offsets.
    pub(in crate::coordination::groups) fn ensure_modern(
        &mut self,
        kind: GroupKind,
        id: &str,
    ) -> Result<(), GroupError> {
        if self.modern.contains_key(id) || self.streams.contains_key(id) {
            return self.modern_group(kind, id).map(drop);
        }
        let mut group = ModernGroup::new(kind, id, &self.context.config);
        group.unwritten.extend([Entry::Epoch, Entry::AssignmentEpoch]);
        match self.groups.get(id) {
            Some(classic) if kind == GroupKind::Share || classic.state != State::Empty => {
                return Err(GroupError::GroupIdNotFound);
            }
            Some(classic) => {
                classic.cancel_timers(&mut self.context);
                group.unwritten.insert(Entry::Classic);
            }
            None if self.context.config.memory.has_lasting_room(ClassicGroup::own_bytes(id)) => {}
            None => return Err(GroupError::GroupMaxSizeReached),
        }
        self.insert_simple_group(id);
        self.modern.insert(id.to_owned(), group);
        Ok(())
    }

    /// Append what is unwritten of a group.
    pub(in crate::coordination::groups) fn write_modern(&mut self, id: &str) {
        let Some(group) = self.modern.get_mut(id).filter(|group| !group.unwritten.is_empty()) else { return };
        group.count_memory();
        // Half an upgrade would lose members that still read their partitions.
        let is_atomic = group.replaced.is_some() && group.last_append.is_none();
        let (mut due, mut continues) = (group.take_unwritten(&self.context.config.image).peekable(), false);
        while due.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |(_, record): &(Entry, LogRecord)| {
                let is_first = bytes == 0;
                bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
                is_first || is_atomic || bytes <= APPEND_BYTES_MAX
            };
            let (entries, records) = std::iter::from_fn(|| due.next_if(&mut fits)).unzip();
            let change = Change::Entries { group: id.to_owned(), entries, replies: Vec::new() };
            group.last_append =
                Some(self.context.append_behind(continues, records, Completion { reply: None, change }));
            continues = true;
        }
    }

    /// Entries of a group are committed, or have failed.
    pub(in crate::coordination::groups) fn on_entries(
        &mut self,
        token: AppendToken,
        id: &str,
        entries: Vec<Entry>,
        result: Result<(), WriteError>,
    ) {
        let Some(group) = self.modern.get_mut(id) else { return };
        match (result, group.replaced.take_if(|(upgrade, _)| *upgrade == token)) {
            (Ok(()), None) => self.downgrade_if_due(id),
            (Ok(()), Some(_)) => tracing::info!(group = id, "group switched to the consumer protocol"),
            (Err(_), None) => group.write_again(entries),
            (Err(_), Some((_, classic))) => self.undo_upgrade(*classic),
        }
    }

    /// Remove a member whose time is up.
    pub(in crate::coordination::groups) fn fence(&mut self, id: &str, member: &str, cause: Cause) {
        if let Some(group) = self.modern.get_mut(id) {
            group.remove(member, cause, None, &mut self.context);
        }
        self.write_modern(id);
    }

    /// Go on with the groups that the log has.
    pub(in crate::coordination::groups) fn resume_modern_groups(&mut self) {
        for (id, mut group) in std::mem::take(&mut self.modern) {
            group.gather_patterns(self.context.now);
            group.count_memory();
            group.start_timers(&mut self.context);
            self.insert_simple_group(&id);
            self.modern.insert(id, group);
        }
    }
}
