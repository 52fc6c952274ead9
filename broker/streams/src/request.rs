//! A heartbeat request, checked and copied out of its frame.

use std::collections::BTreeMap;

use net::protocol::Array;
use net::protocol::records::streams_group_member_metadata::{Endpoint, KeyValue};
use net::protocol::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, TaskOffset};

use crate::context::Error;
use crate::member::{JOIN, LEAVE, LEAVE_FOR_NOW, Profile, TaskOffsets};
use crate::task::{Role, Task, Tasks, tasks_of};
use crate::topology::{ID_BYTES_MAX, Topology};

const TAGS_MAX: usize = 64;
/// For a process id, an endpoint's host, and a tag's key or value.
const TEXT_BYTES_MAX: usize = 1_024;

/// A valid StreamsGroupHeartbeat request. A field that is `None` has not changed.
#[derive(Debug, Default)]
pub struct Heartbeat {
    pub(crate) version: i16,
    pub(crate) member_id: String,
    pub(crate) epoch: i32,
    pub(crate) endpoint_epoch: i32,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) rebalance_timeout_ms: Option<i32>,
    pub(crate) process_id: Option<String>,
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) tags: Option<Vec<KeyValue>>,
    pub(crate) topology: Option<Topology>,
    pub(crate) owned: Option<Tasks>,
    pub(crate) offsets: Option<TaskOffsets>,
    pub(crate) end_offsets: Option<TaskOffsets>,
    pub(crate) shuts_down: bool,
}

impl Heartbeat {
    /// Check a request.
    ///
    /// # Errors
    /// The request or its topology is invalid, whatever the state of the group.
    pub fn parse(
        request: &StreamsGroupHeartbeatRequest<'_>,
        version: i16,
        (client_id, client_host): (String, String),
    ) -> Result<Self, Error> {
        if let Some(fault) = fault_of(request) {
            return Err(Error::invalid_request(fault));
        }
        let lists = [
            (request.warmup_tasks, Role::Standby),
            (request.standby_tasks, Role::Standby),
            (request.active_tasks, Role::Active),
        ];
        let owned = lists.into_iter().flat_map(|(list, role)| {
            let tasks = list.into_iter().flatten().flat_map(|it| tasks_of(it.subtopology_id, it.partitions));
            tasks.map(move |task| (task, role))
        });
        let tags = request.client_tags.map(|tags| {
            let sorted: BTreeMap<_, _> = tags.iter().map(|it| (it.key, it.value)).collect();
            sorted.into_iter().map(|(key, value)| KeyValue { key: key.into(), value: value.into() }).collect()
        });
        Ok(Self {
            version,
            member_id: request.member_id.to_owned(),
            epoch: request.member_epoch,
            endpoint_epoch: request.endpoint_information_epoch,
            client_id,
            client_host,
            instance_id: request.instance_id.map(str::to_owned),
            rack_id: request.rack_id.map(str::to_owned),
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms >= 0),
            process_id: request.process_id.map(str::to_owned),
            endpoint: request
                .user_endpoint
                .as_ref()
                .map(|it| Endpoint { host: it.host.into(), port: it.port }),
            tags,
            topology: request.topology.as_ref().map(Topology::parse).transpose()?,
            owned: request.active_tasks.map(|_| owned.collect()),
            offsets: request.task_offsets.map(offsets).transpose()?,
            end_offsets: request.task_end_offsets.map(offsets).transpose()?,
            shuts_down: request.shutdown_application,
        })
    }

    /// Whether the member joins, which creates the group if necessary.
    #[must_use]
    pub const fn joins(&self) -> bool {
        self.epoch == JOIN
    }

    /// The memory that its topology takes in a group.
    #[must_use]
    pub fn topology_bytes(&self) -> usize {
        self.topology.as_ref().map_or(0, |it| it.bytes)
    }

    /// The member's profile after this heartbeat.
    pub(crate) fn applied_to(&self, before: Profile) -> Profile {
        Profile {
            instance_id: self.instance_id.clone().or(before.instance_id),
            rack_id: self.rack_id.clone().or(before.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
            topology_epoch: self.topology.as_ref().map_or(before.topology_epoch, |it| it.value.epoch),
            process_id: self.process_id.clone().unwrap_or(before.process_id),
            user_endpoint: self.endpoint.clone().or(before.user_endpoint.filter(|_| !self.joins())),
            client_tags: self.tags.clone().unwrap_or(before.client_tags),
        }
    }
}

fn fault_of(it: &StreamsGroupHeartbeatRequest<'_>) -> Option<&'static str> {
    let (joins, lists) = (it.member_epoch == JOIN, [it.active_tasks, it.standby_tasks, it.warmup_tasks]);
    let mut ids = [it.group_id, it.member_id].into_iter().chain(it.instance_id).chain(it.rack_id);
    let tags = it.client_tags.into_iter().flatten().flat_map(|tag| [tag.key, tag.value]);
    let mut texts = tags.chain(it.process_id).chain(it.user_endpoint.as_ref().map(|it| it.host));
    let owned = lists.into_iter().flatten().flatten().map(|it| it.subtopology_id);
    let reported = [it.task_offsets, it.task_end_offsets].into_iter().flatten().flatten();
    let mut subtopologies = owned.chain(reported.map(|it| it.subtopology_id));
    let faults = [
        (
            ids.any(|id| id.trim().is_empty()),
            "The group id, member id, instance id and rack id must not be empty.",
        ),
        (
            it.member_epoch < if it.instance_id.is_some() { LEAVE_FOR_NOW } else { LEAVE },
            "Invalid member epoch. To leave the group, send -1; a static member may also send -2.",
        ),
        (joins && it.rebalance_timeout_ms < 0, "A joining member must send a rebalance timeout."),
        (
            joins && !lists.iter().all(|list| list.is_some_and(|list| list.is_empty())),
            "A joining member must send empty lists of active, standby and warm-up tasks.",
        ),
        (joins != it.topology.is_some(), "A member must send its topology when it joins, and only then."),
        (
            lists.iter().any(|list| list.is_some() != it.active_tasks.is_some()),
            "Send the lists of active, standby and warm-up tasks together, or none of them.",
        ),
        (
            it.client_tags.is_some_and(|tags| tags.len() > TAGS_MAX),
            "A member may have at most 64 client tags.",
        ),
        (
            texts.any(|text| text.len() > TEXT_BYTES_MAX),
            "A process id, host or client tag exceeds 1,024 bytes.",
        ),
        (subtopologies.any(|id| id.len() > ID_BYTES_MAX), "A subtopology id exceeds 64 bytes."),
    ];
    faults.into_iter().find_map(|(is_present, fault)| is_present.then_some(fault))
}

fn offsets<'a>(list: Array<'a, TaskOffset<'a>>) -> Result<TaskOffsets, Error> {
    let task = |it: &TaskOffset<'_>| Task { subtopology: it.subtopology_id.into(), partition: it.partition };
    let offsets: TaskOffsets = list.iter().map(|it| (task(&it), it.offset)).collect();
    if offsets.len() < list.len() {
        return Err(Error::invalid_request("The task offsets name a task twice."));
    }
    Ok(offsets)
}
