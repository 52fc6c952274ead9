//! The response to a heartbeat: tasks, statuses and endpoints, and the internal topics to create.

use std::collections::BTreeMap;

use net::protocol::records::streams_group_topology::TopicInfo;
use net::protocol::streams_group_heartbeat::{
    self as wire, EndpointToPartitions, ResponseEndpoint, ResponseTaskIds, StreamsGroupHeartbeatResponse,
    TopicPartition,
};

use crate::context::{Context, truncated};
use crate::group::Group;
use crate::layout::summary;
use crate::request::Heartbeat;
use crate::task::{Role, Tasks, listed, with_role};

/// Kafka's defaults. Clients use them to decide when to report task offsets.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

/// The time until topic creation is tried again, without a result and after one.
const CREATION_TIMEOUT_MS: u32 = 30_000;
const CREATION_BACKOFF_MS: u64 = 1_000;

/// Kafka's status codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

/// The outcome of an accepted heartbeat.
#[derive(Debug)]
pub struct Reply {
    /// For the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// Topics that the caller creates with the member's ACLs. It then calls [`Group::creation_ended`].
    pub topics_to_create: Vec<TopicInfo>,
}

impl Reply {
    pub(crate) fn left(request: Heartbeat) -> Self {
        let response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id,
            member_epoch: request.epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        Self { response, topics_to_create: Vec::new() }
    }

    /// Roughly the memory of the lists in the response, built and encoded.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let list = |name: &str, partitions: &[i32]| 100 + 2 * (name.len() + size_of_val(partitions));
        let tasks = self.response.active_tasks.iter().chain(&self.response.standby_tasks).flatten();
        let endpoints = self.response.partitions_by_user_endpoint.iter().flatten().map(|it| {
            let topics = it.active_partitions.iter().chain(&it.standby_partitions);
            list(&it.user_endpoint.host, &[])
                + topics.map(|it| list(&it.topic, &it.partitions)).sum::<usize>()
        });
        tasks.map(|it| list(&it.subtopology_id, &it.partitions)).chain(endpoints).sum()
    }
}

impl Group {
    pub(crate) fn reply(
        &mut self,
        request: Heartbeat,
        sends_tasks: bool,
        delay: Option<&str>,
        context: &Context<'_>,
    ) -> Reply {
        let topics_to_create = self.topics_to_create(context);
        let topology_description_required = self.requests_description(&request, context);
        let current = &self.members[&request.member_id].current;
        let entry = |subtopology_id, partitions| ResponseTaskIds { subtopology_id, partitions };
        let tasks = |role| sends_tasks.then(|| listed(&current.assigned, role, entry));
        // A joining member may know the epoch from a deleted group of the same name.
        let sends_endpoints =
            request.endpoint_epoch != self.endpoint_epoch || (request.joins() && self.endpoint_epoch != 0);
        let response = StreamsGroupHeartbeatResponse {
            member_epoch: current.epoch,
            heartbeat_interval_ms: context.settings.heartbeat_interval_ms.cast_signed(),
            task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
            acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
            status: Some(self.statuses(&request, delay, context)),
            active_tasks: tasks(Role::Active),
            standby_tasks: tasks(Role::Standby),
            warmup_tasks: sends_tasks.then(Vec::new),
            topology_description_required,
            endpoint_information_epoch: self.endpoint_epoch,
            partitions_by_user_endpoint: sends_endpoints.then(|| self.endpoints()),
            member_id: request.member_id,
            ..Default::default()
        };
        Reply { response, topics_to_create }
    }

    fn statuses(&self, request: &Heartbeat, delay: Option<&str>, context: &Context<'_>) -> Vec<wire::Status> {
        let (member, mut statuses) = (&self.members[&request.member_id], Vec::new());
        let mut add = |status: Status, detail: String| {
            statuses.push(wire::Status { status_code: status as i8, status_detail: truncated(detail) });
        };
        let (own, latest) = (member.profile.topology_epoch, self.topology_epoch());
        if own < latest {
            add(
                Status::StaleTopology,
                format!("The member has topology epoch {own}, but the group has {latest}."),
            );
        }
        if let Some(reason) = delay {
            add(Status::AssignmentDelayed, reason.to_owned());
        }
        if let Some((status, detail)) = self.layout.as_ref().and_then(|it| it.problem.as_ref()) {
            add(
                *status,
                self.creation_error
                    .as_ref()
                    .map_or_else(|| detail.clone(), |error| format!("{detail}; {error}")),
            );
        }
        if let Some(id) = &self.shutdown_by {
            add(
                Status::ShutdownApplication,
                format!("Member {id} has asked the whole application to shut down."),
            );
        }
        let missing: Vec<_> = context.settings.tags.iter().filter(|key| member.tag(key).is_none()).collect();
        if request.version >= 1 && !missing.is_empty() {
            let keys = summary(missing.iter().map(|key| format!("client.tag.{key}")));
            add(Status::MissingClientTags, format!("Set {keys} for rack-aware standby assignment."));
        }
        statuses
    }

    pub(crate) fn topology_epoch(&self) -> i32 {
        self.topology.as_ref().map_or(-1, |it| it.value.epoch)
    }

    /// For interactive queries: the input partitions of each member that has an endpoint.
    pub(crate) fn endpoints(&self) -> Vec<EndpointToPartitions> {
        let entries = self.members.values().filter_map(|member| {
            let endpoint = member.profile.user_endpoint.as_ref()?;
            Some(EndpointToPartitions {
                user_endpoint: ResponseEndpoint { host: endpoint.host.clone(), port: endpoint.port },
                active_partitions: self.input_partitions(&member.current.assigned, Role::Active),
                standby_partitions: self.input_partitions(&member.current.assigned, Role::Standby),
            })
        });
        entries.collect()
    }

    fn input_partitions(&self, tasks: &Tasks, role: Role) -> Vec<TopicPartition> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for task in with_role(tasks, role) {
            let stage = self.layout.as_ref().and_then(|layout| layout.stages.get(&task.subtopology));
            let inputs = stage.into_iter().flat_map(|stage| &stage.inputs);
            for (topic, _) in inputs.take_while(|(_, count)| task.partition < *count) {
                topics.entry(topic).or_default().push(task.partition);
            }
        }
        topics
            .into_iter()
            .map(|(topic, partitions)| TopicPartition { topic: topic.into(), partitions })
            .collect()
    }

    /// The missing internal topics, for one member at a time.
    fn topics_to_create(&mut self, context: &Context<'_>) -> Vec<TopicInfo> {
        let missing = self.layout.as_ref().map_or(&[][..], |layout| &layout.missing);
        if missing.is_empty() {
            self.creation_error = None;
        } else if context.now_ms >= self.next_creation_ms {
            self.next_creation_ms = context.after(CREATION_TIMEOUT_MS);
            return missing.to_vec();
        }
        Vec::new()
    }

    /// Note the result of creating [`Reply::topics_to_create`]. Members see an error in their status.
    pub fn creation_ended(&mut self, error: Option<String>, now_ms: u64) {
        (self.creation_error, self.next_creation_ms) = (error.map(truncated), now_ms + CREATION_BACKOFF_MS);
    }
}
