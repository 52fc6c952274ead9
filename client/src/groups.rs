//! Groups: their members, committed offsets and lag.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::SystemTime;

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

use crate::brokers::{Brokers, LATEST, Position, READ_UNCOMMITTED, Target, only, unix_ms};
use crate::consumer::judged;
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

/// How far a group is behind in a partition that it is assigned or has an offset in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lag {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The group's offset, if it has committed one.
    pub committed: Option<i64>,
    /// The high watermark, if the partition has a leader.
    pub end: Option<i64>,
    /// The age of the oldest record that the group has not consumed, if both offsets are known.
    pub seconds: Option<i64>,
}

impl Lag {
    /// The lag in offsets.
    #[must_use]
    pub fn offsets(&self) -> Option<i64> {
        self.end.zip(self.committed).map(|(end, committed)| (end - committed).max(0))
    }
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

fn list(client: &mut Client) -> Result<Vec<ListedGroup>> {
    let told = client.call(4, &ListGroupsRequest::default())?;
    check(told.error_code, None).map(|()| told.groups)
}

/// The members of a group, asked for in the API of its type; `None` if there is no such group.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn members(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Vec<Member>>> {
    let ids = &[group][..];
    let is_there = |code| {
        if code == ErrorCode::GroupIdNotFound.code() { Ok(false) } else { check(code, None).map(|()| true) }
    };

    brokers.ask(Target::Coordinator(group), |client| {
        let classic = only(
            client.call(5, &DescribeGroupsRequest { groups: ids.into(), ..Default::default() })?.groups,
        )?;
        check(classic.error_code, None)?;
        if classic.group_state != "Dead" {
            return Ok(Some(classic_members(&classic)));
        }
        Ok(match list(client)?.iter().find(|it| it.group_id == group).map(|it| &*it.protocol_type) {
            Some("consumer") => {
                let request = ConsumerGroupDescribeRequest { group_ids: ids.into(), ..Default::default() };
                let told = only(client.call(0, &request)?.groups)?;
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member(
                        [&it.member_id, &it.client_id, &it.client_host, &told.assignor_name],
                        it.instance_id.as_deref(),
                        reads,
                    )
                });
                is_there(told.error_code)?.then(|| rows.collect())
            }
            Some("share") => {
                let request = ShareGroupDescribeRequest { group_ids: ids.into(), ..Default::default() };
                let told = only(client.call(1, &request)?.groups)?;
                let rows = told.members.iter().map(|it| {
                    let reads =
                        it.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
                    member([&it.member_id, &it.client_id, &it.client_host, &told.assignor_name], None, reads)
                });
                is_there(told.error_code)?.then(|| rows.collect())
            }
            _ => None,
        })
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

/// A row for each partition that a group has an offset in or is assigned, with what is known of it; `None` if there is no
/// such group.
///
/// # Errors
/// As [`Brokers::ask`]. A partition without a leader is no error.
pub fn lag(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Vec<Lag>>> {
    let members = members(brokers, group)?;
    let mut offsets: BTreeMap<_, _> =
        members.iter().flatten().flat_map(|it| &it.reads).map(|key| (key.clone(), None)).collect();
    offsets.extend(committed(brokers, group)?.into_iter().map(|(key, offset)| (key, Some(offset))));
    if members.is_none() && offsets.is_empty() {
        return Ok(None);
    }
    let mut rows = Vec::new();
    for ((topic, partition), committed) in offsets {
        let measured = brokers.leader(&topic, partition).and_then(|_| {
            let end = brokers.offset_at(&topic, partition, LATEST)?;
            Ok((Some(end), committed.map(|offset| age_s(brokers, &topic, partition, offset)).transpose()?))
        });
        let (end, seconds) = match measured {
            Err(error) if error.needs_operator() || matches!(error, Error::NoLeader { .. }) => (None, None),
            measured => measured?,
        };
        rows.push(Lag { topic, partition, committed, end, seconds });
    }
    Ok(Some(rows))
}

/// What is read at a time to get past markers.
const PEEK_BYTES: i32 = 4_096;

/// The age of the first batch from an offset on that has anything for a consumer; 0 if there is none.
fn age_s(brokers: &mut Brokers<'_>, topic: &str, partition: i32, offset: i64) -> Result<i64> {
    let mut next = brokers.resolve(topic, partition, Position::Offset(offset))?;
    loop {
        let data = brokers.fetch(topic, partition, next, READ_UNCOMMITTED, PEEK_BYTES)?;
        match model::first_timestamp(judged(&data).map(|(batch, _)| batch)) {
            ControlFlow::Break(time) => {
                return Ok(time.map_or(0, |ms| (unix_ms(SystemTime::now()) - ms).max(0) / 1_000));
            }
            ControlFlow::Continue(behind) => next = behind.0,
        }
    }
}
