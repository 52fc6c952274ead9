//! A group as StreamsGroupDescribe reports it.

use net::protocol::records::streams_group_topology as stored;
use net::protocol::streams_group_describe::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, Subtopology, TaskIds, TaskOffset, TopicInfo,
};

use crate::context::Context;
use crate::group::Group;
use crate::member::{Member, Profile, TaskOffsets};
use crate::task::{Role, Tasks, listed};

/// Kafka's statuses of a topology description.
const NOT_REQUESTED: i8 = 0;
const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;

impl Group {
    /// Its state, topology and members, and optionally the topology description.
    pub fn describe(&mut self, with_description: bool, context: &Context<'_>) -> DescribedGroup {
        self.update_layout(context);
        let topology = self.topology.as_ref().map(|it| wire::Topology {
            epoch: it.value.epoch,
            subtopologies: Some(it.value.subtopologies.iter().map(|it| self.subtopology(it)).collect()),
        });
        let (topology_description_status, topology_description) = match &self.description {
            _ if !with_description => (NOT_REQUESTED, None),
            None => (NOT_STORED, None),
            Some(description) => (AVAILABLE, Some(description.graph.clone())),
        };
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            topology,
            members: self.members.iter().map(|(id, it)| member(id, it)).collect(),
            topology_description,
            topology_description_status,
            assignor_name: Some("sticky".to_owned()),
            ..DescribedGroup::default()
        }
    }

    fn subtopology(&self, it: &stored::Subtopology) -> Subtopology {
        let config = |it: &stored::TopicConfig| KeyValue { key: it.key.clone(), value: it.value.clone() };
        let topic = |it: &stored::TopicInfo| TopicInfo {
            name: it.name.clone(),
            partitions: *self
                .layout
                .as_ref()
                .and_then(|layout| layout.internal.get(&it.name))
                .unwrap_or(&it.partitions),
            replication_factor: it.replication_factor,
            topic_configs: it.topic_configs.iter().map(config).collect(),
        };
        let mut described = Subtopology {
            subtopology_id: it.subtopology_id.clone(),
            source_topics: it.source_topics.clone(),
            repartition_sink_topics: it.repartition_sink_topics.clone(),
            state_changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
            repartition_source_topics: it.repartition_source_topics.iter().map(topic).collect(),
        };
        described.source_topics.sort();
        described.repartition_sink_topics.sort();
        for topics in [&mut described.state_changelog_topics, &mut described.repartition_source_topics] {
            topics.sort_by(|a, b| a.name.cmp(&b.name));
        }
        described
    }
}

fn member(id: &str, member: &Member) -> wire::Member {
    let profile = Profile::clone(&member.profile);
    wire::Member {
        member_id: id.to_owned(),
        member_epoch: member.current.epoch,
        instance_id: profile.instance_id,
        rack_id: profile.rack_id,
        client_id: profile.client_id,
        client_host: profile.client_host,
        topology_epoch: profile.topology_epoch,
        process_id: profile.process_id,
        user_endpoint: profile.user_endpoint.map(|it| Endpoint { host: it.host, port: it.port }),
        client_tags: profile
            .client_tags
            .into_iter()
            .map(|it| KeyValue { key: it.key, value: it.value })
            .collect(),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(&member.current.assigned),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}

fn offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let entries = offsets.iter().map(|(task, &offset)| TaskOffset {
        subtopology_id: task.subtopology.to_string(),
        partition: task.partition,
        offset,
    });
    entries.collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    let list =
        |role| listed(tasks, role, |subtopology_id, partitions| TaskIds { subtopology_id, partitions });
    Assignment {
        active_tasks: list(Role::Active),
        standby_tasks: list(Role::Standby),
        warmup_tasks: Vec::new(),
    }
}
