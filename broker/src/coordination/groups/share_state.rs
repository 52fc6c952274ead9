//! How far share groups have come, kept as their committed offsets (ADR 0008): the start offset, the epoch of the leader that has written it, and
//! as metadata `PARTITIONS/HOLDER:SEQUENCE:DELIVERIES`: how many partitions the topic had when the group began with it, and the last [`ShareWrite`].

use model::Offset;
use replication::lane::PartitionKey;
use replication::link::{ShareState, ShareWrite};

use super::api::{CommitRequest, GroupError, GroupKind, OffsetDeleteRequest, Request, Response};
use super::completion::Change;
use super::group_coordinator::GroupCoordinator;
use super::offset_store::{CommittedOffset, OFFSET_BYTES};
use super::records;
use crate::coordination::runner::RequestToken;
use crate::coordination::shares::StoreMark;

impl GroupCoordinator {
    /// A leader takes over the state of a share-partition, or has a newer one.
    pub(super) fn write_share_state(&mut self, token: RequestToken, write: ShareWrite) {
        let (topic, committed, state) = match self.next_share_state(&write) {
            Ok(next) => next,
            Err(error) => return self.context.reply(token, Response::ShareState(Err(error))),
        };
        let (group, partition) = (write.group_id, write.key.partition.0);
        let record = records::offset_commit(&group, &topic, partition, &committed);
        self.offsets.stage((&group, &topic, partition), self.context.next_append(), Some(committed));
        let change = Change::Offsets { group, changed: vec![(topic, partition)] };
        self.context.append_then_reply(vec![record], change, token, Response::ShareState(Ok(state)));
    }

    /// The name of the topic, and what is to be stored in both its forms. A write that was overtaken stores the newer state once more.
    fn next_share_state(
        &self,
        write: &ShareWrite,
    ) -> Result<(String, CommittedOffset, ShareState), GroupError> {
        let (config, takes_over) = (&self.context.config, write.sequence == 0);
        let group =
            self.modern_group(GroupKind::Share, &write.group_id).map_err(|_| GroupError::FencedState)?;
        let topic = config.image.topic_by_id(write.key.topic).ok_or(GroupError::CoordinatorNotAvailable)?;
        let stored = self
            .offsets
            .latest((&write.group_id, &topic.name, write.key.partition.0))
            .filter(|it| it.is_in(topic.id));
        if (takes_over && group.is_empty()) || stored.is_some_and(|it| it.leader_epoch > write.leader_epoch.0)
        {
            return Err(GroupError::FencedState);
        }
        let siblings = self
            .offsets
            .latest_behind(&write.group_id, Some((&topic.name, -1)))
            .take_while(|(name, ..)| **name == *topic.name);
        let mut known =
            stored.into_iter().chain(siblings.filter_map(|(.., it)| it)).filter(|it| it.is_in(topic.id));
        let first_partitions = known
            .find_map(|it| it.metadata.split_once('/')?.0.parse().ok())
            .unwrap_or(topic.partitions.len());
        let is_added = usize::try_from(write.key.partition.0).is_ok_and(|index| index >= first_partitions);
        let new_at = |start| ShareState { start, deliveries: write.state.deliveries.clone() };
        // A leader of release 0.1.0 would misread the mark, so only a leader that sends it gets it back.
        let is_new = |state: &ShareState| {
            stored.is_some_and(|it| it.metadata.is_empty())
                || StoreMark::split(&state.deliveries).0 == Some(StoreMark::NEW)
        };
        let (sequence, state) = match stored.map(|it| decode(it, write.holder)) {
            Some((Some(sequence), _)) if sequence < write.sequence => (write.sequence, write.state.clone()),
            Some((Some(sequence), newer)) => (sequence, newer),
            _ if !takes_over => return Err(GroupError::FencedState),
            Some((None, inherited)) if is_new(&inherited) => (0, new_at(inherited.start)),
            Some((None, inherited)) => (0, inherited),
            None if !config.memory.has_lasting_room(OFFSET_BYTES) => return Err(GroupError::NoRoomForOffset),
            // All that it has is newer than the group.
            None if is_added => (0, new_at(Offset(0))),
            None => (0, write.state.clone()),
        };
        let committed = CommittedOffset {
            offset: state.start.0,
            leader_epoch: write.leader_epoch.0,
            metadata: format!("{first_partitions}/{:x}:{sequence}:{}", write.holder, state.deliveries),
            commit_timestamp_ms: self.context.now.wall_ms,
            expire_timestamp_ms: None,
            topic_id: topic.id,
        };
        Ok((topic.name.to_string(), committed, state))
    }

    /// Store the progress that a group has made under Apache Kafka, unless the group is further here. No leader holds that state.
    /// The token gets a [`Response::Heartbeat`].
    pub(crate) fn inherit_share_state(
        &mut self,
        token: RequestToken,
        group: String,
        key: PartitionKey,
        state: &ShareState,
    ) {
        let (config, partition) = (&self.context.config, key.partition.0);
        let exists = self.modern_group(GroupKind::Share, &group).is_ok();
        let Some(topic) = config.image.topic_by_id(key.topic).filter(|_| exists).cloned() else {
            return self.acknowledge(token);
        };
        let stored = self.offsets.latest((&group, &topic.name, partition)).filter(|it| it.is_in(topic.id));
        if stored.is_some_and(|it| it.offset >= state.start.0) {
            return self.acknowledge(token);
        }
        if !config.memory.has_lasting_room(OFFSET_BYTES + state.deliveries.len()) {
            return self.context.reply(token, Response::Heartbeat(Some(GroupError::NoRoomForOffset)));
        }
        let committed = CommittedOffset {
            offset: state.start.0,
            leader_epoch: -1,
            metadata: format!("{}/::{}", topic.partitions.len(), state.deliveries),
            commit_timestamp_ms: self.context.now.wall_ms,
            expire_timestamp_ms: None,
            topic_id: topic.id,
        };
        let record = records::offset_commit(&group, &topic.name, partition, &committed);
        self.offsets.stage((&group, &topic.name, partition), self.context.next_append(), Some(committed));
        let change = Change::Offsets { group, changed: vec![(topic.name.to_string(), partition)] };
        self.context.append_then_reply(vec![record], change, token, Response::Heartbeat(None));
    }

    /// An administrator says where a share group without members goes on. No leader holds that state.
    pub(super) fn alter_share_offsets(&mut self, token: RequestToken, request: CommitRequest) {
        let id = &request.group_id;
        if let Err(error) =
            self.ensure_modern(GroupKind::Share, id).and_then(|()| self.check_unused_share_group(id))
        {
            return self.context.reply(token, Response::Commit(request.refused(error)));
        }
        self.write_modern(id);
        self.store_offsets(token, request);
    }

    /// An administrator has a share group without members forget topics.
    pub(super) fn delete_share_offsets(&mut self, token: RequestToken, request: OffsetDeleteRequest) {
        match self.check_unused_share_group(&request.group_id) {
            Ok(()) => self.forget_offsets(token, request),
            Err(error) => self.context.reply(token, Request::OffsetDelete(request).refused(error)),
        }
    }

    fn check_unused_share_group(&self, id: &str) -> Result<(), GroupError> {
        if self.modern_group(GroupKind::Share, id)?.is_empty() {
            Ok(())
        } else {
            Err(GroupError::NonEmptyGroup)
        }
    }
}

/// The last sequence number of `holder`, if the state is its own, and the state.
fn decode(stored: &CommittedOffset, holder: u64) -> (Option<u64>, ShareState) {
    let mut fields = stored.metadata.splitn(3, ':');
    let [writer, sequence, deliveries] = [(); 3].map(|()| fields.next().unwrap_or_default());
    let sequence = sequence.parse().ok().filter(|_| writer.ends_with(&format!("/{holder:x}")));
    (sequence, ShareState { start: Offset(stored.offset), deliveries: deliveries.to_owned() })
}
