//! A member of a consumer group (KIP-848): it sends heartbeats, takes and revokes the partitions that the coordinator assigns, reads,
//! commits, and leaves or dies.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use model::Uuid;
use net::protocol::ErrorCode;
use net::protocol::consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, TopicPartitions};

use super::member::{commit, committed};
use super::reader::{FetchStyle, Position, Reader};
use super::{Client, Target, is_retriable, name_of};
use crate::cluster::plan::LASTING;

/// The group of all such members.
pub(crate) const MODERN_GROUP: &str = "shipping";
/// The session timeout of consumer groups and share groups in every run that has them.
pub(crate) const SESSION_MS: u64 = 4_000;

/// What a member of a consumer group or a share group does.
#[derive(Debug, Clone)]
pub(crate) struct ModernPlan {
    /// Turns of reading before it leaves, to join again.
    pub(crate) turns: u32,
    /// It ends without leaving the group.
    pub(crate) dies: bool,
    /// Now and then it takes longer than its session, or its locks, allow.
    pub(crate) dawdles: bool,
    /// The longest time between two turns.
    pub(crate) pause_ms: u64,
}

/// A member at work.
pub(crate) struct ModernMember {
    client: Client,
    plan: ModernPlan,
    coordinator: Option<SocketAddr>,
    id: String,
    epoch: i32,
    owned: BTreeSet<i32>,
    reader: Reader,
}

impl ModernMember {
    pub(crate) fn new(client: Client, plan: ModernPlan) -> Self {
        let style = FetchStyle {
            version: 17,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 100_000,
            read_committed: true,
        };
        let reader = Reader::new(LASTING, style, true);
        Self {
            client,
            plan,
            coordinator: None,
            id: String::new(),
            epoch: JOIN,
            owned: BTreeSet::new(),
            reader,
        }
    }

    /// Join again and again until faults are over; end when it has then been assigned a partition and has committed.
    pub(crate) async fn run(mut self) {
        for incarnation in 0.. {
            self.id = format!("{}-{incarnation}", self.client.name);
            let mut turns = 0;
            loop {
                let is_last = self.client.stage.is_healed();
                let has_committed = self.take_turn().await == Some(true);
                turns += 1;
                if is_last && has_committed {
                    self.leave().await;
                    return;
                }
                if !is_last && turns >= self.plan.turns {
                    break;
                }
                self.client.pause(self.plan.pause_ms).await;
            }
            if self.plan.dies {
                self.lose_partitions();
                self.client.disconnect();
            } else {
                self.leave().await;
            }
        }
    }

    /// Send a heartbeat, read and commit; return whether the commit was accepted.
    async fn take_turn(&mut self) -> Option<bool> {
        let topic = self.reader.meet(&mut self.client).await?;
        let coordinator = self.heartbeat(topic.id, self.epoch).await?;
        let new = self.owned.iter().copied().filter(|it| !self.reader.positions.contains_key(it));
        let new: Vec<i32> = new.collect();
        if !new.is_empty() {
            let found = committed(&mut self.client, coordinator, MODERN_GROUP, LASTING, &new).await?;
            self.reader
                .positions
                .extend(found.into_iter().map(|(it, offset)| (it, Position::at(offset.max(0)))));
        }
        if self.owned.is_empty() {
            return Some(false);
        }
        self.reader.fetch(&mut self.client).await;
        if self.plan.dawdles && !self.client.stage.is_healed() && self.client.rng.u8(..) < 20 {
            self.client.pause(SESSION_MS * 2).await;
        }
        commit(&mut self.client, coordinator, (MODERN_GROUP, &self.id, self.epoch), &self.reader).await
    }

    /// Report what it owns and take over the assignment; return the coordinator if that has accepted the heartbeat.
    async fn heartbeat(&mut self, topic_id: Uuid, member_epoch: i32) -> Option<SocketAddr> {
        let coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => self.client.find(Target::Group(MODERN_GROUP)).await?,
        };
        let owned = Vec::from_iter(self.owned.iter().copied());
        let topics = [TopicPartitions { topic_id, partitions: owned[..].into() }];
        let request = ConsumerGroupHeartbeatRequest {
            group_id: MODERN_GROUP,
            member_id: &self.id,
            member_epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some([LASTING][..].into()),
            topic_partitions: Some(topics[..usize::from(!owned.is_empty())].into()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let sent = self.client.now();
        let response = self.client.call(coordinator, 1, &request).await?;
        if response.error_code != 0 {
            self.note_refusal(response.error_code);
            return None;
        }
        self.coordinator = Some(coordinator);
        if member_epoch == LEAVE {
            return self.coordinator;
        }
        let (name, oracle) = (&self.client.name, &self.client.stage.oracle);
        if response.member_epoch < member_epoch {
            oracle.broke(
                "ownership",
                format!("{name} goes from epoch {member_epoch} to {}", response.member_epoch),
            );
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.owned = assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
            self.reader.positions.retain(|partition, _| self.owned.contains(partition));
        }
        oracle.tell(|| format!("{name} owns {:?} in epoch {}", self.owned, self.epoch));
        let until = sent + (SESSION_MS - 1) * 1_000_000;
        let claimed = oracle.ownership.borrow_mut().claim(name, &self.owned, until, self.client.now());
        claimed.unwrap_or_else(|what| oracle.broke("ownership", what));
        self.coordinator
    }

    fn note_refusal(&mut self, code: i16) {
        let what = format!("{}: ConsumerGroupHeartbeat is refused with {}", self.client.name, name_of(code));
        self.client.stage.oracle.tell(|| what.clone());
        if ENDS_MEMBERSHIP.map(ErrorCode::code).contains(&code) {
            self.lose_partitions();
        } else if !is_retriable(code) {
            self.client.stage.oracle.broke("replies", what);
        }
    }

    fn lose_partitions(&mut self) {
        self.epoch = JOIN;
        self.owned.clear();
        self.reader.positions.clear();
        self.client.stage.oracle.ownership.borrow_mut().release(&self.client.name);
    }

    async fn leave(&mut self) {
        self.lose_partitions();
        self.heartbeat(Uuid::ZERO, LEAVE).await;
    }
}

/// The member epochs with which a member joins and leaves.
pub(super) const JOIN: i32 = 0;
pub(super) const LEAVE: i32 = -1;
/// After these a member has no partitions, and joins again.
pub(super) const ENDS_MEMBERSHIP: [ErrorCode; 3] =
    [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch, ErrorCode::GroupIdNotFound];
/// Longer than any run has faults: only the session ends a membership.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
