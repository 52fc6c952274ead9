//! Groups: their members, committed offsets and lag.

use std::collections::BTreeMap;

use net::protocol::consumer_group_describe::ConsumerGroupDescribeRequest;
use net::protocol::delete_groups::DeleteGroupsRequest;
use net::protocol::describe_groups::{DescribeGroupsRequest, DescribedGroup};
use net::protocol::list_groups::{ListGroupsRequest, ListedGroup};
use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use net::protocol::offset_fetch::OffsetFetchRequest;
use net::protocol::records::consumer_protocol_assignment::ConsumerProtocolAssignment;
use net::protocol::share_group_describe::ShareGroupDescribeRequest;
use net::protocol::{ErrorCode, VersionedData};

use crate::brokers::{Brokers, Target, only};
pub use crate::lag::{Lag, lag, lag_of_all};
use crate::{Client, Error, Result, check};

/// Offsets by topic and partition.
pub type Offsets = BTreeMap<(String, i32), i64>;

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// The group's assignor.
    pub assignor: String,
    /// Topics and partitions.
    pub reads: Vec<(String, i32)>,
}

/// All groups, each with its coordinator.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn listed(brokers: &mut Brokers<'_>) -> Result<BTreeMap<String, (i32, ListedGroup)>> {
    let mut all = BTreeMap::new();
    for broker in brokers.metadata.brokers.clone() {
        let groups = match brokers.ask(Target::Broker(broker.node_id), list) {
            // Its groups have moved, possibly to brokers that were already asked.
            Err(Error::BrokerDown(_)) => return listed(brokers),
            groups => groups?,
        };
        all.extend(groups.into_iter().map(|it| (it.group_id.clone(), (broker.node_id, it))));
    }
    Ok(all)
}

pub(crate) fn list(client: &mut Client) -> Result<Vec<ListedGroup>> {
    let told = client.call(4, &ListGroupsRequest::default())?;
    check(told.error_code, None).map(|()| told.groups)
}

/// The members of a group, asked for in the API of its type; `None` if there is no such group.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn members(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Vec<Member>>> {
    brokers.ask(Target::Coordinator(group), |client| {
        if let Some(members) = only(describe_classic(client, &[group])?)?.1? {
            return Ok(Some(members));
        }
        let listed = list(client)?.into_iter().find(|it| it.group_id == group);
        let kind = listed.map(|it| it.protocol_type).unwrap_or_default();
        describe_modern(client, &kind, &[group])?.pop().map_or(Ok(None), |(_, members)| members)
    })
}

/// A group id and its members; `None` if it is no group of the kind that was asked for.
pub(crate) type Described = (String, Result<Option<Vec<Member>>>);

pub(crate) fn describe_classic(client: &mut Client, ids: &[&str]) -> Result<Vec<Described>> {
    let told = client.call(5, &DescribeGroupsRequest { groups: ids.into(), ..Default::default() })?;
    let described = told.groups.into_iter().map(|group| {
        let members = check(group.error_code, None)
            .map(|()| (group.group_state != "Dead").then(|| classic_members(&group)));
        (group.group_id, members)
    });
    Ok(described.collect())
}

/// Describe groups whose protocol type is `kind`; nothing unless that is `consumer` or `share`.
pub(crate) fn describe_modern(client: &mut Client, kind: &str, ids: &[&str]) -> Result<Vec<Described>> {
    let if_there = |code, members| {
        if code == ErrorCode::GroupIdNotFound.code() {
            Ok(None)
        } else {
            check(code, None).map(|()| Some(members))
        }
    };
    Ok(match kind {
        "consumer" => {
            let request = ConsumerGroupDescribeRequest { group_ids: ids.into(), ..Default::default() };
            let described = client.call(0, &request)?.groups.into_iter().map(|told| {
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member(
                        [&it.member_id, &it.client_id, &it.client_host, &told.assignor_name],
                        it.instance_id.as_deref(),
                        reads,
                    )
                });
                (told.group_id.clone(), if_there(told.error_code, rows.collect()))
            });
            described.collect()
        }
        "share" => {
            let request = ShareGroupDescribeRequest { group_ids: ids.into(), ..Default::default() };
            let described = client.call(1, &request)?.groups.into_iter().map(|told| {
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member([&it.member_id, &it.client_id, &it.client_host, &told.assignor_name], None, reads)
                });
                (told.group_id.clone(), if_there(told.error_code, rows.collect()))
            });
            described.collect()
        }
        _ => Vec::new(),
    })
}

fn member<'a>(
    names: [&str; 4],
    instance: Option<&str>,
    topics: impl Iterator<Item = (&'a String, &'a Vec<i32>)>,
) -> Member {
    let [id, client, host, assignor] = names.map(str::to_owned);
    let reads = topics.flat_map(|(topic, all)| all.iter().map(|partition| (topic.clone(), *partition)));
    Member { id, instance: instance.map(str::to_owned), client, host, assignor, reads: reads.collect() }
}

fn classic_members(group: &DescribedGroup) -> Vec<Member> {
    let rows = group.members.iter().map(|it| {
        let assigned = ConsumerProtocolAssignment::decode(&it.member_assignment)
            .ok()
            .filter(|_| group.protocol_type == "consumer");
        let topics = assigned.iter().flat_map(|assigned| &assigned.assigned_partitions);
        member(
            [&it.member_id, &it.client_id, &it.client_host, &group.protocol_data],
            it.group_instance_id.as_deref(),
            topics.map(|of| (&of.topic, &of.partitions)),
        )
    });
    rows.collect()
}

/// A group's committed offsets; none if there is no such group.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn committed(brokers: &mut Brokers<'_>, group_id: &str) -> Result<Offsets> {
    brokers.ask(Target::Coordinator(group_id), |client| {
        let told = client.call(7, &OffsetFetchRequest { group_id, topics: None, ..Default::default() })?;
        check(told.error_code, None)?;
        let all = told.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it.committed_offset))
        });
        Ok(all.filter(|(_, offset)| *offset >= 0).collect())
    })
}

/// Commit offsets for a group without joining it. This creates the group if it does not exist.
///
/// # Errors
/// The group has members, or as [`Brokers::ask`].
pub fn commit(brokers: &mut Brokers<'_>, group_id: &str, offsets: &Offsets) -> Result<()> {
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (&(ref topic, partition_index), &committed_offset) in offsets {
        let partition =
            OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() };
        by_topic.entry(topic).or_default().push(partition);
    }
    let topics: Vec<_> = by_topic
        .iter()
        .map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions: partitions[..].into(),
            ..Default::default()
        })
        .collect();
    let request = OffsetCommitRequest { group_id, topics: topics[..].into(), ..Default::default() };
    brokers.ask(Target::Coordinator(group_id), |client| {
        let told = client.call(8, &request)?;
        told.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|it| check(it.error_code, None))
    })
}

/// Delete a group and its offsets.
///
/// # Errors
/// The group does not exist or has members, or as [`Brokers::ask`].
pub fn delete(brokers: &mut Brokers<'_>, group: &str) -> Result<()> {
    brokers.ask(Target::Coordinator(group), |client| {
        let told = only(client.call(2, &DeleteGroupsRequest { groups_names: [group][..].into() })?.results)?;
        match check(told.error_code, None) {
            Err(error) if error.is(ErrorCode::GroupIdNotFound) => Err(Error::UnknownGroup(group.to_owned())),
            outcome => outcome,
        }
    })
}
