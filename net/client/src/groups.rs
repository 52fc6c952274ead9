//! Groups: their members, committed offsets and lag.

mod bulk;
mod describe;

use std::collections::BTreeMap;

use net::protocol::delete_groups::DeleteGroupsRequest;
use net::protocol::list_groups::{ListGroupsRequest, ListedGroup};
use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use net::protocol::offset_fetch::OffsetFetchRequest;
use net::protocol::{ApiKey, ErrorCode};

pub use self::bulk::{committed_by_many, offsets_at};
pub use self::describe::{Description, Kind, Member, Subtopology, describe, describe_many};
use crate::brokers::{Brokers, Target, only};
pub use crate::lag::{Lag, first_timestamp, lag, lag_of_all};
use crate::{Client, Error, Result, check};

/// Offsets by topic and partition.
pub type Offsets = BTreeMap<(String, i32), i64>;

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

/// The groups that one broker coordinates.
///
/// # Errors
/// The request fails.
pub fn list(client: &mut Client) -> Result<Vec<ListedGroup>> {
    let version = if client.offers(ApiKey::ListGroups, 5) { 5 } else { 4 };
    let told = client.call(version, &ListGroupsRequest::default())?;
    check(told.error_code, None).map(|()| told.groups)
}

/// The members of a group, asked for in the API of its type; `None` if there is no such group.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn members(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Vec<Member>>> {
    Ok(describe(brokers, group)?.map(|it| it.members))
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
