//! Modern groups among the others of a coordinator: how they begin, are written, and end.

use super::group::{Entry, ModernGroup};
use crate::coordination::groups::api::{GroupError, GroupKind, MemberHeartbeat, Response};
use crate::coordination::groups::completion::{Change, Completion};
use crate::coordination::groups::group::{ClassicGroup, State};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::runner::{LogRecord, RequestToken};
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
        let found = if request.epoch == MemberHeartbeat::JOIN {
            self.ensure_modern(kind, &id)
        } else {
            self.modern_group(kind, &id).map(drop)
        };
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

    pub(in crate::coordination::groups) fn has_modern_members(&self, id: &str) -> bool {
        self.modern.get(id).is_some_and(|group| !group.is_empty())
    }

    /// Create a group unless it is there. A classic one without members turns into a consumer group, with its offsets.
    pub(in crate::coordination::groups) fn ensure_modern(
        &mut self,
        kind: GroupKind,
        id: &str,
    ) -> Result<(), GroupError> {
        if self.modern.contains_key(id) {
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
        let (mut due, mut continues) = (group.take_unwritten().peekable(), false);
        while due.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |(_, record): &(Entry, LogRecord)| {
                let is_first = bytes == 0;
                bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
                is_first || bytes <= APPEND_BYTES_MAX
            };
            let (entries, records) = std::iter::from_fn(|| due.next_if(&mut fits)).unzip();
            let change = Change::Entries { group: id.to_owned(), entries, replies: Vec::new() };
            group.last_append =
                Some(self.context.append_behind(continues, records, Completion { reply: None, change }));
            continues = true;
        }
    }

    /// Remove a member whose time is up.
    pub(in crate::coordination::groups) fn fence(&mut self, id: &str, member: &str, reason: &str) {
        if let Some(group) = self.modern.get_mut(id) {
            group.remove(member, reason, &mut self.context);
        }
        self.write_modern(id);
    }

    /// Go on with the groups that the log has.
    pub(in crate::coordination::groups) fn resume_modern_groups(&mut self) {
        for (id, mut group) in std::mem::take(&mut self.modern) {
            group.gather_patterns(self.context.now);
            group.count_memory();
            for member in group.members.keys() {
                group.restart_session(member, &mut self.context);
                group.time_revocation(member, &mut self.context);
            }
            self.insert_simple_group(&id);
            self.modern.insert(id, group);
        }
    }
}
