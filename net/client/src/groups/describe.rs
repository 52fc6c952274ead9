//! One description for the four types of groups, each of which has an API of its own.

use net::protocol::consumer_group_describe::{self, ConsumerGroupDescribeRequest};
use net::protocol::describe_groups::{self, DescribeGroupsRequest};
use net::protocol::list_groups::ListedGroup;
use net::protocol::records::consumer_protocol_assignment::ConsumerProtocolAssignment;
use net::protocol::share_group_describe::{self, ShareGroupDescribeRequest};
use net::protocol::streams_group_describe::{self, StreamsGroupDescribeRequest, TaskIds, TopicInfo};
use net::protocol::{ApiKey, ErrorCode, VersionedData};

use crate::brokers::{Brokers, Target};
use crate::{Client, Result, check};

/// The type of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// It uses JoinGroup and SyncGroup, or only stores offsets.
    #[default]
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

impl Kind {
    /// Every type.
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["classic", "consumer", "share", "streams"][self as usize]
    }

    /// The type of a listed group. A broker that reports none has only classic groups.
    #[must_use]
    pub fn of(group: &ListedGroup) -> Self {
        Self::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(&group.group_type)).unwrap_or_default()
    }
}

/// A group as its coordinator describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Description {
    /// Its type.
    pub kind: Kind,
    /// Such as `Stable` or `Empty`.
    pub state: String,
    /// Its assignor, if known.
    pub assignor: String,
    /// The group epoch, except for a classic group.
    pub epoch: Option<i32>,
    /// Its members.
    pub members: Vec<Member>,
    /// The topology of a streams group.
    pub subtopologies: Vec<Subtopology>,
}

/// A member of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The member id.
    pub id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub instance: Option<String>,
    /// Its `client.id`.
    pub client: String,
    /// Where it connects from.
    pub host: String,
    /// The protocol that it uses. A consumer group can have classic members.
    pub protocol: Kind,
    /// Topics and partitions.
    pub reads: Vec<(String, i32)>,
    /// Whether its assignment has yet to reach the target.
    pub is_reconciling: bool,
    /// The active, standby and warm-up tasks of a streams member, such as `0_3`.
    pub tasks: [Vec<String>; 3],
}

/// A part of a streams topology.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subtopology {
    /// Its id.
    pub id: String,
    /// The topics that it reads, including repartition topics.
    pub sources: Vec<String>,
    /// The repartition topics that it writes.
    pub sinks: Vec<String>,
    /// The changelog topics of its stores.
    pub changelogs: Vec<String>,
}

/// Describe a group of any type; `None` if there is no such group.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn describe(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Description>> {
    brokers.ask(Target::Coordinator(group), |client| {
        // A consumer group can become classic between two of these requests.
        for kind in Kind::ALL.into_iter().chain([Kind::Classic]) {
            if let Some((_, found)) = describe_many(client, kind, &[group])?.pop() {
                return found.map(Some);
            }
        }
        Ok(None)
    })
}

/// Describe groups of one coordinator, by id. Those that do not exist or have another type are left out.
///
/// # Errors
/// The request fails as a whole.
pub fn describe_many(
    client: &mut Client,
    kind: Kind,
    ids: &[&str],
) -> Result<Vec<(String, Result<Description>)>> {
    let group_ids = ids.into();
    let found: Vec<Found> = match kind {
        _ if ids.is_empty() => Vec::new(),
        Kind::Classic => {
            let request = DescribeGroupsRequest { groups: group_ids, ..Default::default() };
            client.call(5, &request)?.groups.into_iter().map(classic).collect()
        }
        Kind::Consumer if client.offers(ApiKey::ConsumerGroupDescribe, 0) => {
            let version = i16::from(client.offers(ApiKey::ConsumerGroupDescribe, 1));
            let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
            client.call(version, &request)?.groups.into_iter().map(consumer).collect()
        }
        Kind::Share if client.offers(ApiKey::ShareGroupDescribe, 1) => {
            let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
            client.call(1, &request)?.groups.into_iter().map(share).collect()
        }
        Kind::Streams if client.offers(ApiKey::StreamsGroupDescribe, 0) => {
            let version = i16::from(client.offers(ApiKey::StreamsGroupDescribe, 1));
            let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
            client.call(version, &request)?.groups.into_iter().map(streams).collect()
        }
        _ => Vec::new(),
    };
    // A broker on which the type is disabled reports an unsupported version.
    let absent = [ErrorCode::GroupIdNotFound.code(), ErrorCode::UnsupportedVersion.code()];
    let present = found
        .into_iter()
        .filter(|(_, code, it)| !absent.contains(code) && (*code != 0 || it.state != "Dead"));
    Ok(present.map(|(id, code, it)| (id, check(code, None).map(|()| Description { kind, ..it }))).collect())
}

/// A group's id, error code and description.
type Found = (String, i16, Description);

fn partitions<'a>(topics: impl Iterator<Item = (&'a String, &'a Vec<i32>)>) -> Vec<(String, i32)> {
    let mut all = Vec::from_iter(topics.flat_map(|(topic, all)| all.iter().map(|it| (topic.clone(), *it))));
    all.sort();
    all
}

fn description(state: String, assignor: String, epoch: Option<i32>, members: Vec<Member>) -> Description {
    Description { state, assignor, epoch, members, ..Description::default() }
}

fn classic(group: describe_groups::DescribedGroup) -> Found {
    let members = group.members.into_iter().map(|it| {
        let assigned = ConsumerProtocolAssignment::decode(&it.member_assignment)
            .ok()
            .filter(|_| group.protocol_type == "consumer");
        let topics = assigned.iter().flat_map(|assigned| &assigned.assigned_partitions);
        Member {
            id: it.member_id,
            instance: it.group_instance_id,
            client: it.client_id,
            host: it.client_host,
            reads: partitions(topics.map(|of| (&of.topic, &of.partitions))),
            ..Member::default()
        }
    });
    (
        group.group_id,
        group.error_code,
        description(group.group_state, group.protocol_data, None, members.collect()),
    )
}

fn consumer(group: consumer_group_describe::DescribedGroup) -> Found {
    let members = group.members.into_iter().map(|it| {
        let [reads, target] = [it.assignment, it.target_assignment]
            .map(|all| partitions(all.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions))));
        Member {
            id: it.member_id,
            instance: it.instance_id,
            client: it.client_id,
            host: it.client_host,
            protocol: if it.member_type == 0 { Kind::Classic } else { Kind::Consumer },
            is_reconciling: reads != target,
            reads,
            ..Member::default()
        }
    });
    let found =
        description(group.group_state, group.assignor_name, Some(group.group_epoch), members.collect());
    (group.group_id, group.error_code, found)
}

fn share(group: share_group_describe::DescribedGroup) -> Found {
    let members = group.members.into_iter().map(|it| Member {
        id: it.member_id,
        client: it.client_id,
        host: it.client_host,
        protocol: Kind::Share,
        reads: partitions(it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions))),
        ..Member::default()
    });
    let found =
        description(group.group_state, group.assignor_name, Some(group.group_epoch), members.collect());
    (group.group_id, group.error_code, found)
}

fn streams(group: streams_group_describe::DescribedGroup) -> Found {
    let names = |topics: Vec<TopicInfo>| topics.into_iter().map(|it| it.name);
    let parts = group.topology.and_then(|it| it.subtopologies).unwrap_or_default();
    let subtopologies = Vec::from_iter(parts.into_iter().map(|it| Subtopology {
        id: it.subtopology_id,
        sources: it.source_topics.into_iter().chain(names(it.repartition_source_topics)).collect(),
        sinks: it.repartition_sink_topics,
        changelogs: names(it.state_changelog_topics).collect(),
    }));
    let task_ids = |tasks: Vec<TaskIds>| {
        let all = partitions(tasks.iter().map(|it| (&it.subtopology_id, &it.partitions)));
        Vec::from_iter(all.iter().map(|(subtopology, partition)| format!("{subtopology}_{partition}")))
    };
    let members = group.members.into_iter().map(|it| {
        let reads = partitions(it.assignment.active_tasks.iter().flat_map(|tasks| {
            let own = subtopologies.iter().filter(|part| part.id == tasks.subtopology_id);
            own.flat_map(|part| &part.sources).map(|topic| (topic, &tasks.partitions))
        }));
        let [tasks, target] = [it.assignment, it.target_assignment]
            .map(|all| [all.active_tasks, all.standby_tasks, all.warmup_tasks].map(task_ids));
        Member {
            id: it.member_id,
            instance: it.instance_id,
            client: it.client_id,
            host: it.client_host,
            protocol: Kind::Streams,
            reads,
            is_reconciling: tasks != target,
            tasks,
        }
    });
    let assignor = group.assignor_name.unwrap_or_default();
    let found = description(group.group_state, assignor, Some(group.group_epoch), members.collect());
    (group.group_id, group.error_code, Description { subtopologies, ..found })
}
