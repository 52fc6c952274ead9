//! A member of a classic consumer group: it joins, shares the partitions of a topic with the others, reads, commits, and
//! leaves, or is gone without a word.

use std::net::SocketAddr;
use std::time::Duration;

use net::protocol::ErrorCode;
use net::protocol::heartbeat::HeartbeatRequest;
use net::protocol::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use net::protocol::leave_group::{LeaveGroupRequest, MemberIdentity};
use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use net::protocol::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use net::protocol::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse};

use super::reader::{FetchStyle, Position, Reader};
use super::{Client, Target, name_of};

/// What a member does.
#[derive(Debug, Clone)]
pub(crate) struct MemberPlan {
    pub(crate) group: &'static str,
    pub(crate) topic: &'static str,
    /// Partitions of the topic that the group reads.
    pub(crate) partitions: i32,
    /// Turns of reading and committing before it leaves, to join again.
    pub(crate) turns: u32,
    /// It says no farewell.
    pub(crate) dies: bool,
    /// After this time without a word from it the others go on without it.
    pub(crate) session_ms: i32,
    /// Works on some records for longer than that, and commits them then.
    pub(crate) dawdles: bool,
    /// The longest time between two turns.
    pub(crate) pause_ms: u64,
}

/// A member at work.
pub(crate) struct Member {
    client: Client,
    plan: MemberPlan,
    id: String,
    generation: i32,
}

impl Member {
    pub(crate) fn new(client: Client, plan: MemberPlan) -> Self {
        Self { client, plan, id: String::new(), generation: -1 }
    }

    /// Is a member until faults are over, and then once more, with a commit.
    pub(crate) async fn run(mut self) {
        loop {
            let last = self.client.stage.is_healed();
            let committed = self.be_member().await;
            if last && committed == Some(true) {
                return;
            }
            self.client.pause(300).await;
        }
    }

    /// Join and work until it leaves. Yield whether it has committed; `None` if it was cut off.
    async fn be_member(&mut self) -> Option<bool> {
        let coordinator = self.client.find(Target::Group(self.plan.group)).await?;
        let joined = self.join(coordinator).await?;
        let mine = self.sync(coordinator, &joined).await?;
        let name = self.client.name.clone();
        let generation = self.generation;
        self.client.stage.oracle.tell(|| format!("{name} has {mine:?} in generation {generation}"));
        let style = FetchStyle {
            version: 12,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 1 << 20,
            read_committed: true,
        };
        let mut reader = Reader::new(self.plan.topic, style, true);
        let committed = self.committed(coordinator, &mine).await?;
        reader.meet(&mut self.client).await?;
        reader.positions.extend(committed.iter().map(|(partition, at)| (*partition, Position::at(*at))));
        let mut has_committed = mine.is_empty();
        for turn in 0..self.plan.turns {
            if self.client.stage.is_healed() && has_committed && turn >= LAST_TURNS {
                break;
            }
            if !self.heartbeat(coordinator).await? {
                return Some(has_committed);
            }
            if !mine.is_empty() {
                reader.fetch(&mut self.client).await;
                if self.plan.dawdles && !self.client.stage.is_healed() && self.client.rng.u8(..) < 40 {
                    self.client.pause(u64::from(self.plan.session_ms.unsigned_abs()) * 3).await;
                }
                let member = (self.plan.group, &*self.id, self.generation);
                has_committed |= commit(&mut self.client, coordinator, member, &reader).await?;
            }
            self.client.pause(self.plan.pause_ms).await;
        }
        if self.plan.dies && !self.client.stage.is_healed() {
            self.client.disconnect();
            self.id = String::new();
        } else {
            self.leave(coordinator).await?;
        }
        Some(has_committed)
    }

    async fn join(&mut self, coordinator: SocketAddr) -> Option<JoinGroupResponse> {
        for _ in 0..2 {
            let protocols = [JoinGroupRequestProtocol { name: "range", metadata: b"all of it" }];
            let id = self.id.clone();
            let request = JoinGroupRequest {
                group_id: self.plan.group,
                session_timeout_ms: self.plan.session_ms,
                rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                member_id: &id,
                protocol_type: "consumer",
                protocols: protocols[..].into(),
                ..JoinGroupRequest::default()
            };
            self.client.send(coordinator, 9, &request, true).await?;
            let patience = Duration::from_millis(REBALANCE_TIMEOUT_MS.unsigned_abs().into());
            let response: JoinGroupResponse = self.client.receive(coordinator, 9, patience).await?;
            if response.error_code == 0 {
                self.id.clone_from(&response.member_id);
                self.generation = response.generation_id;
                return Some(response);
            }
            self.id = if response.error_code == ErrorCode::MemberIdRequired.code() {
                response.member_id
            } else {
                self.note_refusal("JoinGroup", response.error_code)
            };
            if self.id.is_empty() {
                return None;
            }
        }
        None
    }

    /// The leader deals out the partitions; yields this member's.
    async fn sync(&mut self, coordinator: SocketAddr, joined: &JoinGroupResponse) -> Option<Vec<i32>> {
        let count = joined.members.len();
        let deal = |member: usize| {
            let numbers = 0..u8::try_from(self.plan.partitions).expect("few");
            numbers.filter(|partition| usize::from(*partition) % count == member).collect::<Vec<u8>>()
        };
        let dealt: Vec<Vec<u8>> = (0..count).map(deal).collect();
        let assignments: Vec<SyncGroupRequestAssignment<'_>> = joined
            .members
            .iter()
            .zip(&dealt)
            .map(|(member, assignment)| SyncGroupRequestAssignment {
                member_id: &member.member_id,
                assignment,
            })
            .collect();
        let request = SyncGroupRequest {
            group_id: self.plan.group,
            generation_id: self.generation,
            member_id: &joined.member_id,
            protocol_type: Some("consumer"),
            protocol_name: Some("range"),
            assignments: assignments[..].into(),
            ..SyncGroupRequest::default()
        };
        self.client.send(coordinator, 5, &request, true).await?;
        let patience = Duration::from_millis(REBALANCE_TIMEOUT_MS.unsigned_abs().into());
        let response: SyncGroupResponse = self.client.receive(coordinator, 5, patience).await?;
        if response.error_code != 0 {
            self.id = self.note_refusal("SyncGroup", response.error_code);
            return None;
        }
        Some(response.assignment.iter().map(|partition| i32::from(*partition)).collect())
    }

    /// The id to go on with after an error.
    fn note_refusal(&self, what: &str, code: i16) -> String {
        let name = &self.client.name;
        self.client.stage.oracle.tell(|| format!("{name}: {what} is refused with {}", name_of(code)));
        if code == ErrorCode::UnknownMemberId.code() { String::new() } else { self.id.clone() }
    }

    /// Whether it may go on in this generation.
    async fn heartbeat(&mut self, coordinator: SocketAddr) -> Option<bool> {
        let id = self.id.clone();
        let request = HeartbeatRequest {
            group_id: self.plan.group,
            generation_id: self.generation,
            member_id: &id,
            ..HeartbeatRequest::default()
        };
        let code = self.client.call(coordinator, 4, &request).await?.error_code;
        if code != 0 {
            self.id = self.note_refusal("Heartbeat", code);
        }
        Some(code == 0)
    }

    /// Where the group has got to in each of these partitions.
    async fn committed(&mut self, coordinator: SocketAddr, partitions: &[i32]) -> Option<Vec<(i32, i64)>> {
        let found =
            committed(&mut self.client, coordinator, self.plan.group, self.plan.topic, partitions).await?;
        Some(found.into_iter().map(|(partition, offset)| (partition, offset.max(0))).collect())
    }

    async fn leave(&mut self, coordinator: SocketAddr) -> Option<()> {
        let id = std::mem::take(&mut self.id);
        let members = [MemberIdentity { member_id: &id, ..MemberIdentity::default() }];
        let request = LeaveGroupRequest {
            group_id: self.plan.group,
            members: members[..].into(),
            ..LeaveGroupRequest::default()
        };
        self.client.call(coordinator, 5, &request).await.map(drop)
    }
}

/// Commit how far the reader is. Yield whether that was taken.
pub(super) async fn commit(
    client: &mut Client,
    coordinator: SocketAddr,
    (group, member_id, generation): (&str, &str, i32),
    reader: &Reader,
) -> Option<bool> {
    let oracle = &client.stage.oracle;
    let whose = |partition| (group, reader.topic_name, partition);
    let mut tokens = Vec::new();
    let mut partitions = Vec::new();
    for (partition, position) in &reader.positions {
        tokens.push((*partition, oracle.committing(whose(*partition), position.offset, generation)));
        partitions.push(OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: position.offset,
            committed_leader_epoch: -1,
            committed_metadata: None,
        });
    }
    let topics = [OffsetCommitRequestTopic {
        name: reader.topic_name,
        partitions: partitions[..].into(),
        ..OffsetCommitRequestTopic::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group,
        generation_id_or_member_epoch: generation,
        member_id,
        topics: topics[..].into(),
        ..OffsetCommitRequest::default()
    };
    let response = client.call(coordinator, 9, &request).await?;
    let oracle = &client.stage.oracle;
    let mut all = true;
    for answer in response.topics.iter().flat_map(|topic| &topic.partitions) {
        let token = tokens.iter().find(|(partition, _)| *partition == answer.partition_index);
        let Some((partition, token)) = token else { continue };
        let happened = answer.error_code == 0;
        // A write that failed, or took too long, may be there all the same.
        if happened || REFUSED.iter().any(|code| code.code() == answer.error_code) {
            oracle.committed(whose(*partition), *token, happened);
        }
        all &= happened;
    }
    oracle.tell(|| {
        let offsets: Vec<i64> = partitions.iter().map(|it| it.committed_offset).collect();
        let how = if all { "commits" } else { "cannot commit" };
        format!("{} {how} {offsets:?} in generation {}", client.name, generation)
    });
    Some(all)
}

/// Ask where a group has got to, until that is told, and have the oracle see that no commit is missing.
pub(crate) async fn read_commits(client: &mut Client, group: &str, topic: &str, partitions: &[i32]) {
    loop {
        if let Some(coordinator) = client.find(Target::Group(group)).await
            && committed(client, coordinator, group, topic, partitions).await.is_some()
        {
            return;
        }
        client.pause(100).await;
    }
}

/// The committed offsets of a group, -1 for none, as the oracle agrees with.
pub(super) async fn committed(
    client: &mut Client,
    coordinator: SocketAddr,
    group: &str,
    topic: &str,
    partitions: &[i32],
) -> Option<Vec<(i32, i64)>> {
    let asked = if !client.stage.coordinator_may_lag(coordinator, group) { client.now() } else { 0 };
    let topics = [OffsetFetchRequestTopics {
        name: topic,
        partition_indexes: partitions.into(),
        ..OffsetFetchRequestTopics::default()
    }];
    let groups = [OffsetFetchRequestGroup {
        group_id: group,
        member_id: None,
        member_epoch: -1,
        topics: Some(topics[..].into()),
    }];
    let request = OffsetFetchRequest { groups: groups[..].into(), ..OffsetFetchRequest::default() };
    let response = client.call(coordinator, 9, &request).await?;
    let group_found = response.groups.into_iter().next().filter(|found| found.error_code == 0)?;
    let found = group_found.topics.into_iter().flat_map(|topic| topic.partitions);
    let found: Vec<(i32, i64)> =
        found.filter(|it| it.error_code == 0).map(|it| (it.partition_index, it.committed_offset)).collect();
    for (partition, offset) in &found {
        client.stage.oracle.read_commit((group, topic, *partition), *offset, asked);
    }
    (found.len() == partitions.len()).then_some(found)
}

/// Commits that are refused with these have not happened.
const REFUSED: [ErrorCode; 6] = [
    ErrorCode::StaleMemberEpoch,
    ErrorCode::IllegalGeneration,
    ErrorCode::UnknownMemberId,
    ErrorCode::RebalanceInProgress,
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::UnknownTopicOrPartition,
];

/// Turns that are enough once faults are over.
const LAST_TURNS: u32 = 3;
const REBALANCE_TIMEOUT_MS: i32 = 8_000;
