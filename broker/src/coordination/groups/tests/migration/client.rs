//! A model of a consumer process with either protocol. It subscribes to the topics `t1` to `t3`.

use bytes::Bytes;
use net::protocol::VersionedData;
use net::protocol::records::consumer_protocol_assignment::{self as assignment, ConsumerProtocolAssignment};
use net::protocol::records::consumer_protocol_subscription::{
    self as subscription, ConsumerProtocolSubscription,
};

use crate::coordination::groups::tests::consumer_groups::topic_id;
use crate::coordination::groups::tests::world::{Join, World, commit};
use crate::coordination::groups::{
    Assignment, CommitRequest, GroupError, GroupKind, HeartbeatRequest, JoinMember, JoinRequest,
    LeaveRequest, LeavingMember, MemberHeartbeat, MemberProfile, Protocol, Request, Response, SyncRequest,
    by_topic, keys_of,
};
use crate::coordination::runner::RequestToken;

pub(super) const SESSION_TIMEOUT_MS: i32 = 30_000;
pub(super) const REBALANCE_TIMEOUT_MS: i32 = 40_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Kind {
    #[default]
    Eager,
    Cooperative,
    Consumer,
}

/// The next request of a classic member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Join,
    Sync,
    Heartbeat,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Client {
    pub(super) kind: Kind,
    pub(super) instance: Option<String>,
    pub(super) id: String,
    pub(super) epoch: i32,
    /// The partitions that it reads.
    pub(super) owned: Assignment,
    /// Whether it has ever lost partitions without a chance to commit.
    pub(super) was_evicted: bool,
    pub(super) waits_for: Option<RequestToken>,
    /// Distinguishes processes.
    number: u64,
    requests: u64,
    /// It revokes all other partitions before its next request.
    assigned: Assignment,
    phase: Phase,
    protocol: Option<String>,
    /// For a leader: the members, and the number of partitions that it has assigned.
    leads: Option<(Vec<JoinMember>, usize)>,
}

/// All partitions of the subscribed topics that exist.
pub(super) fn partitions(world: &World) -> Assignment {
    let image = &world.coordinator.context.config.image;
    (1..=3)
        .map(topic_id)
        .filter(|id| image.topic_by_id(*id).is_some())
        .flat_map(|id| keys_of(id, 0..3))
        .collect()
}

fn topics() -> impl Iterator<Item = String> {
    (1..=3).map(|number| format!("t{number}"))
}

fn named(keys: &Assignment) -> impl Iterator<Item = (String, Vec<i32>)> {
    let number = |id| (1..=3).find(|number| topic_id(*number) == id).unwrap();
    by_topic(keys).map(move |(id, partitions)| (format!("t{}", number(id)), partitions))
}

fn keys(named: impl Iterator<Item = (String, Vec<i32>)>) -> Assignment {
    named.flat_map(|(name, partitions)| keys_of(topic_id(name[1..].parse().unwrap()), partitions)).collect()
}

pub(super) fn encoded(keys: &Assignment, user_data: Option<Bytes>) -> Bytes {
    let topics = named(keys).map(|(topic, partitions)| assignment::TopicPartition { topic, partitions });
    ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data }.encode(3).unwrap()
}

/// The leader's round-robin assignment. A partition that another member still owns is withheld.
fn assign(members: &[JoinMember], partitions: &Assignment) -> Vec<(String, Bytes)> {
    let owned_by = |member: &JoinMember| {
        let owned = ConsumerProtocolSubscription::decode(&member.metadata).unwrap().owned_partitions;
        keys(owned.into_iter().map(|it| (it.topic, it.partitions)))
    };
    let owned: Vec<Assignment> = members.iter().map(owned_by).collect();
    let assigned = members.iter().enumerate().map(|(place, member)| {
        let target = partitions.iter().copied().skip(place).step_by(members.len());
        let free =
            target.filter(|key| owned[place].contains(key) || !owned.iter().any(|it| it.contains(key)));
        (member.member_id.clone(), encoded(&free.collect(), None))
    });
    assigned.collect()
}

impl Client {
    pub(super) fn new(kind: Kind, number: u64, instance: Option<String>) -> Self {
        let id = if kind == Kind::Consumer { format!("consumer-{number}") } else { String::new() };
        Self { kind, instance, id, number, ..Self::default() }
    }

    /// Send the next request, or take the response to the last one. Returns the error in that response.
    pub(super) fn step(&mut self, world: &mut World) -> Option<GroupError> {
        match self.waits_for {
            None => {
                let request = self.next_request(&partitions(world));
                self.waits_for = Some(world.send(request));
            }
            Some(token) if world.is_waiting(token) => {}
            Some(token) => {
                self.waits_for = None;
                return self.receive(world.reply(token)).err().inspect(|error| self.recover(*error));
            }
        }
        None
    }

    /// Send a request unless one is pending, and take the response if there is one.
    pub(super) fn exchange(&mut self, world: &mut World) -> Option<GroupError> {
        if self.waits_for.is_none() {
            self.step(world);
        }
        self.step(world)
    }

    /// Lose the response to the pending request.
    pub(super) fn disconnect(&mut self) {
        if self.waits_for.take().is_some() {
            self.recover(GroupError::NotCoordinator);
        }
    }

    /// Shut down cleanly. A static classic member sends nothing.
    pub(super) fn close(&self, world: &mut World) {
        let request = match (self.kind, &self.instance) {
            (Kind::Consumer, None) => self.consumer_heartbeat(MemberHeartbeat::LEAVE),
            (Kind::Consumer, Some(_)) => self.consumer_heartbeat(MemberHeartbeat::LEAVE_FOR_NOW),
            (_, None) => {
                let member = LeavingMember { member_id: self.id.clone(), ..LeavingMember::default() };
                Request::Leave(LeaveRequest { group_id: "g".into(), members: vec![member] })
            }
            (_, Some(_)) => return,
        };
        world.send(request);
    }

    /// A commit for partition 0 of `t1`. Classic members use a version without member epochs.
    pub(super) fn commit(&self, offset: i64) -> CommitRequest {
        let mut request = commit(&self.id, self.epoch, "t1", offset);
        request.topics[0].topic_id = topic_id(1);
        request.group_instance_id.clone_from(&self.instance);
        request.group_not_found_known = self.kind == Kind::Consumer;
        request
    }

    pub(super) fn heartbeat(&self) -> Request {
        Request::Heartbeat(HeartbeatRequest {
            group_id: "g".into(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
        })
    }

    pub(super) fn join(&self) -> JoinRequest {
        let owned =
            named(&self.owned).map(|(topic, partitions)| subscription::TopicPartition { topic, partitions });
        let subscription = ConsumerProtocolSubscription {
            topics: topics().collect(),
            owned_partitions: owned.collect(),
            generation_id: self.epoch,
            ..Default::default()
        };
        let metadata = subscription.encode(3).unwrap();
        let names: &[&str] = match self.kind {
            Kind::Cooperative => &["cooperative-sticky"],
            _ if self.number % 8 == 7 => &["roundrobin", "range"],
            _ => &["range", "roundrobin"],
        };
        JoinRequest {
            group_instance_id: self.instance.clone(),
            protocols: names
                .iter()
                .map(|name| Protocol { name: (*name).into(), metadata: metadata.clone() })
                .collect(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            random: fastrand::Rng::with_seed((self.number << 32) | self.requests).u128(..).to_be_bytes(),
            ..Join::new(&self.id).0
        }
    }

    fn consumer_heartbeat(&self, epoch: i32) -> Request {
        Request::Member(Box::new(MemberHeartbeat {
            kind: GroupKind::Consumer,
            group_id: "g".into(),
            member_id: self.id.clone(),
            epoch,
            profile: MemberProfile {
                instance_id: self.instance.clone(),
                topics: Some(topics().collect()),
                rebalance_timeout_ms: Some(REBALANCE_TIMEOUT_MS.cast_unsigned()),
                ..MemberProfile::default()
            },
            owned: Some(self.owned.clone()),
        }))
    }

    fn next_request(&mut self, partitions: &Assignment) -> Request {
        self.requests += 1;
        let has_revoked = std::mem::replace(&mut self.owned, self.assigned.clone()) != self.assigned;
        let sees_new_topics = self.leads.as_ref().is_some_and(|(_, count)| *count != partitions.len());
        if self.phase == Phase::Heartbeat && (has_revoked || sees_new_topics) {
            self.phase = Phase::Join;
        }
        match (self.kind, self.phase) {
            (Kind::Consumer, _) => self.consumer_heartbeat(self.epoch),
            (_, Phase::Heartbeat) => self.heartbeat(),
            (Kind::Cooperative, Phase::Join) => Request::Join(self.join()),
            (Kind::Eager, Phase::Join) => {
                (self.owned, self.assigned) = Default::default();
                Request::Join(self.join())
            }
            (_, Phase::Sync) => {
                let mut assignments = Vec::new();
                if let Some((members, count)) = self.leads.as_mut().filter(|(members, _)| !members.is_empty())
                {
                    (assignments, *count) = (assign(members, partitions), partitions.len());
                }
                Request::Sync(SyncRequest {
                    group_id: "g".into(),
                    generation_id: self.epoch,
                    member_id: self.id.clone(),
                    group_instance_id: self.instance.clone(),
                    protocol_type: Some("consumer".into()),
                    protocol_name: self.protocol.clone(),
                    assignments,
                })
            }
        }
    }

    fn receive(&mut self, response: Response) -> Result<(), GroupError> {
        match response {
            Response::Member(update) => {
                let update = update?;
                (self.epoch, self.assigned) = (update.epoch, update.assignment.unwrap());
            }
            Response::Join(joined) if joined.error == Some(GroupError::MemberIdRequired) => {
                self.id = joined.member_id
            }
            Response::Join(joined) => {
                joined.error.map_or(Ok(()), Err)?;
                // A leader that skips the assignment cannot know which topics it covers, so it rejoins later.
                let members = if joined.skip_assignment { Vec::new() } else { joined.members };
                self.leads = (joined.leader == joined.member_id).then_some((members, 0));
                (self.id, self.epoch, self.protocol) =
                    (joined.member_id, joined.generation_id, joined.protocol_name);
                self.phase = Phase::Sync;
            }
            Response::Sync(synced) => {
                synced.error.map_or(Ok(()), Err)?;
                let topics =
                    ConsumerProtocolAssignment::decode(&synced.assignment).unwrap().assigned_partitions;
                self.assigned = keys(topics.into_iter().map(|it| (it.topic, it.partitions)));
                self.phase = Phase::Heartbeat;
            }
            other => other.into_heartbeat().map_or(Ok(()), Err)?,
        }
        self.owned.extend(&self.assigned);
        Ok(())
    }

    fn recover(&mut self, error: GroupError) {
        use GroupError::{
            FencedInstanceId, FencedMemberEpoch, IllegalGeneration, RebalanceInProgress, UnknownMemberId,
        };
        if matches!(error, UnknownMemberId | IllegalGeneration | FencedMemberEpoch | FencedInstanceId) {
            self.was_evicted |= !self.owned.is_empty();
            (self.owned, self.assigned, self.epoch, self.phase) = Default::default();
            if self.kind != Kind::Consumer && error != IllegalGeneration {
                self.id.clear();
            }
        } else if error == RebalanceInProgress || self.phase == Phase::Sync {
            self.phase = Phase::Join;
        }
    }
}
