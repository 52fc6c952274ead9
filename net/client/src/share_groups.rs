//! Share groups: their progress, resets, and the redrive of dead letters.

mod dead_letters;

use std::collections::{BTreeMap, BTreeSet};

use model::Record;
use net::protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use net::protocol::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use net::protocol::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};

pub use self::dead_letters::{DEAD_LETTER_SETTING, Redrive, Redriven, dead_letter_topic};
use crate::brokers::{Brokers, Target, only};
use crate::groups::{Offsets, list};
use crate::{Client, Result, check};

/// The session epoch that makes a ShareAcknowledge request a redrive. Only Millrace knows it.
const REDRIVE: i32 = -2;
const REDRIVEN_AT_ONCE: usize = 2_000;
const RELEASE: &[i8] = &[2];

/// The start offset and the number of unfinished records, by topic and partition.
pub type Progress = BTreeMap<(String, i32), (i64, i64)>;

/// Whether a share group has this id.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn exists(brokers: &mut Brokers<'_>, group: &str) -> Result<bool> {
    let groups = brokers.ask(Target::Coordinator(group), list)?;
    Ok(groups.iter().any(|it| it.group_id == group && it.protocol_type == "share"))
}

/// A group's progress in the partitions where it is known.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn progress(brokers: &mut Brokers<'_>, group_id: &str) -> Result<Progress> {
    brokers.ask(Target::Coordinator(group_id), |client| progress_at(client, group_id))
}

/// The same, from the group's coordinator and without retries.
///
/// # Errors
/// The request fails.
pub fn progress_at(client: &mut Client, group_id: &str) -> Result<Progress> {
    let groups = [DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }];
    let group =
        only(client.call(1, &DescribeShareGroupOffsetsRequest { groups: groups[..].into() })?.groups)?;
    check(group.error_code, group.error_message.as_deref())?;
    let all = group.topics.iter().flat_map(|topic| {
        let known = topic.partitions.iter().filter(|it| it.error_code == 0 && it.lag >= 0);
        known.map(|it| ((topic.topic_name.clone(), it.partition_index), (it.start_offset, it.lag)))
    });
    Ok(all.collect())
}

/// Set a group's start offsets, which discards its acknowledgements and delivery counts there.
///
/// # Errors
/// The group has members, or as [`Brokers::ask`].
pub fn reset(brokers: &mut Brokers<'_>, group_id: &str, offsets: &Offsets) -> Result<()> {
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (&(ref topic, partition_index), &start_offset) in offsets {
        by_topic
            .entry(topic)
            .or_default()
            .push(AlterShareGroupOffsetsRequestPartition { partition_index, start_offset });
    }
    let topics = Vec::from_iter(by_topic.iter().map(|(topic_name, partitions)| {
        AlterShareGroupOffsetsRequestTopic { topic_name, partitions: partitions[..].into() }
    }));
    brokers.ask(Target::Coordinator(group_id), |client| {
        let response =
            client.call(0, &AlterShareGroupOffsetsRequest { group_id, topics: topics[..].into() })?;
        check(response.error_code, response.error_message.as_deref())?;
        response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
            .try_for_each(|it| check(it.error_code, None))
    })
}

/// The topic, partition and offset of the original, if this is a dead letter of the group.
#[must_use]
pub fn origin<'a>(letter: &Record<'a>, group: &str) -> Option<(&'a str, i32, i64)> {
    let header = |name| {
        let found = letter.headers.iter().rfind(|it| it.key.strip_prefix("__dlq.errors.") == Some(name))?;
        str::from_utf8(found.value?).ok()
    };
    let origin = (header("topic")?, header("partition")?.parse().ok()?, header("offset")?.parse().ok()?);
    (header("group")? == group).then_some(origin)
}

/// Offer finished records of a partition to a group again. Apache Kafka refuses this.
///
/// # Errors
/// `INVALID_RECORD_STATE` if no queue store has the group's state for the partition, or as [`Brokers::ask`].
pub fn redrive(
    brokers: &mut Brokers<'_>,
    group: &str,
    (topic, partition_index): (&str, i32),
    offsets: &BTreeSet<i64>,
) -> Result<()> {
    let topic_id = brokers.topic(topic)?.topic_id;
    let batch = |&offset| AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: RELEASE.into(),
    };
    Vec::from_iter(offsets.iter().map(batch)).chunks(REDRIVEN_AT_ONCE).try_for_each(|batches| {
        let partitions = [AcknowledgePartition { partition_index, acknowledgement_batches: batches.into() }];
        let topics = [AcknowledgeTopic { topic_id, partitions: partitions[..].into() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(group),
            member_id: None,
            share_session_epoch: REDRIVE,
            is_renew_ack: false,
            topics: topics[..].into(),
        };
        brokers.ask(Target::Leader(topic, partition_index), |client| {
            let response = client.call(1, &request)?;
            check(response.error_code, response.error_message.as_deref())?;
            check(only(only(response.responses)?.partitions)?.error_code, None)
        })
    })
}
