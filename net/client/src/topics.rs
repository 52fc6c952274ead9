//! Topics: creating, growing and deleting them, and the offsets and sizes of their partitions.

pub mod dependents;
pub mod purge;
pub mod scheduled;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use net::protocol::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use net::protocol::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::delete_topics::DeleteTopicsRequest;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use net::protocol::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic};

use crate::brokers::{
    Brokers, EARLIEST, LATEST, READ_UNCOMMITTED, STALE_METADATA_TIMEOUT, TIMEOUT_MS, Target, only,
};
use crate::{Client, Error, Result, check};

/// The resource type of topics in DescribeConfigs.
const RESOURCE_TOPIC: i8 = 2;
/// The bit of DescribeConfigs in a topic's authorized operations.
const MAY_DESCRIBE_CONFIGS: i32 = 1 << 10;

/// The first offset and the high watermark of each partition of a topic, or why they are not known.
pub type Ranges = BTreeMap<i32, Result<(i64, i64)>>;

/// A topic's settings, if the user may see them. The permission is looked up first, because brokers audit a denial.
///
/// # Errors
/// The broker does not respond.
pub fn visible_settings(
    client: &mut Client,
    topic: &str,
) -> Result<Option<Vec<DescribeConfigsResourceResult>>> {
    let topics = [MetadataRequestTopic { name: Some(topic), ..Default::default() }];
    let request = MetadataRequest {
        topics: Some(topics[..].into()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    // It is negative if the broker does not report operations.
    let operations = only(client.call(12, &request)?.topics)?.topic_authorized_operations;
    if operations >= 0 && operations & MAY_DESCRIBE_CONFIGS == 0 {
        return Ok(None);
    }
    match client.describe_configs(RESOURCE_TOPIC, topic) {
        Err(Error::Refused { .. }) => Ok(None),
        settings => settings.map(Some),
    }
}

/// Create a topic. The broker's defaults apply to the counts that are not given.
///
/// # Errors
/// The broker refuses.
pub fn create(
    client: &mut Client,
    name: &str,
    partitions: Option<i32>,
    replicas: Option<i16>,
    settings: &[(String, String)],
) -> Result<CreatableTopicResult> {
    let configs: Vec<_> =
        settings.iter().map(|(name, value)| CreatableTopicConfig { name, value: Some(value) }).collect();
    let topics = [CreatableTopic {
        name,
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.unwrap_or(-1),
        configs: configs[..].into(),
        ..Default::default()
    }];
    let request =
        CreateTopicsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS, validate_only: false };
    let told = only(client.change(7, &request)?.topics)?;
    check(told.error_code, told.error_message.as_deref())?;
    Ok(told)
}

/// Raise a topic's number of partitions to `count`, or only check that this is possible.
///
/// # Errors
/// The broker refuses.
pub fn grow(client: &mut Client, name: &str, count: i32, validate_only: bool) -> Result<()> {
    let topics = [CreatePartitionsTopic { name, count, assignments: None }];
    let request =
        CreatePartitionsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS, validate_only };
    let told = only(client.change(3, &request)?.results)?;
    check(told.error_code, told.error_message.as_deref())
}

/// Delete a topic.
///
/// # Errors
/// The broker refuses.
pub fn delete(client: &mut Client, topic: &str) -> Result<()> {
    let names = [topic];
    let request =
        DeleteTopicsRequest { topic_names: names[..].into(), timeout_ms: TIMEOUT_MS, ..Default::default() };
    let told = only(client.change(5, &request)?.responses)?;
    check(told.error_code, told.error_message.as_deref())
}

/// Delete a partition's records before an offset, and return its new first offset.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn delete_records(
    brokers: &mut Brokers<'_>,
    name: &str,
    partition_index: i32,
    offset: i64,
) -> Result<i64> {
    let partitions = [DeleteRecordsPartition { partition_index, offset }];
    let topics = [DeleteRecordsTopic { name, partitions: partitions[..].into() }];
    let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS };
    brokers.ask(Target::Leader(name, partition_index), |client| {
        let told = only(only(client.call(2, &request)?.topics)?.partitions)?;
        check(told.error_code, None).map(|()| told.low_watermark)
    })
}

/// The offsets of all partitions of a topic. Leaders are asked at the same time and retried for 2 s in all, so the time
/// that this takes does not grow with the number of partitions that are unavailable.
///
/// # Errors
/// There is no such topic.
pub fn ranges(brokers: &mut Brokers<'_>, topic: &str) -> Result<Ranges> {
    let (began, mut attempt) = (Instant::now(), 0);
    loop {
        let (mut ranges, mut led) = (Ranges::new(), BTreeMap::<i32, Vec<i32>>::new());
        for partition in brokers.chosen(topic, None)? {
            match brokers.leader(topic, partition) {
                Ok(leader) => led.entry(leader).or_default().push(partition),
                Err(error) => drop(ranges.insert(partition, Err(error))),
            }
        }
        let responses = brokers.survey(&led.keys().copied().collect(), |id, client| {
            let mut at = |time| offsets(client, topic, &led[&id], time, READ_UNCOMMITTED);
            Ok([at(EARLIEST)?, at(LATEST)?])
        });
        for (id, response) in responses {
            for &partition in &led[&id] {
                let of = |at: usize| {
                    let found = response.as_ref().map_err(Error::clone)?[at].get(&partition).cloned();
                    only(Vec::from_iter(found))?
                };
                let range = of(0).and_then(|start| Ok((start, of(1)?)));
                ranges.insert(
                    partition,
                    range.map_err(|error| Target::Leader(topic, partition).unavailable(error)),
                );
            }
        }
        match ranges.values().filter_map(|range| range.as_ref().err()).find(|error| !error.needs_operator()) {
            Some(error) if began.elapsed() < STALE_METADATA_TIMEOUT => brokers.prepare_retry(error, attempt),
            _ => return Ok(ranges),
        }
        attempt += 1;
    }
}

/// Ask a leader for the first offset at or after a time in each partition, which is -1 if there is none.
///
/// # Errors
/// The request fails as a whole.
pub fn offsets(
    client: &mut Client,
    name: &str,
    partitions: &[i32],
    timestamp: i64,
    isolation_level: i8,
) -> Result<BTreeMap<i32, Result<i64>>> {
    let asked = |&partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
    let partitions: Vec<_> = partitions.iter().map(asked).collect();
    let topics = [ListOffsetsTopic { name, partitions: partitions[..].into() }];
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics: topics[..].into(),
        ..Default::default()
    };
    let found = only(client.call(7, &request)?.topics)?.partitions.into_iter();
    Ok(found.map(|it| (it.partition_index, check(it.error_code, None).map(|()| it.offset))).collect())
}

/// The size in bytes of the largest replica of each partition, by topic and partition: of one topic, or of all. A
/// partition is left out if no broker that has it responds.
#[must_use]
pub fn sizes(brokers: &Brokers<'_>, topic: Option<&str>) -> BTreeMap<String, BTreeMap<i32, i64>> {
    let partitions = topic.and_then(|topic| brokers.partitions(topic).ok()).unwrap_or_default();
    let indexes: Vec<i32> = partitions.iter().map(|it| it.partition_index).collect();
    let ids: BTreeSet<i32> = match topic {
        Some(_) => partitions.iter().flat_map(|it| it.replica_nodes.iter().copied()).collect(),
        None => brokers.metadata.brokers.iter().map(|it| it.node_id).collect(),
    };
    let responses = brokers.survey(&ids, |_, client| {
        let asked = topic.map(|topic| [DescribableLogDirTopic { topic, partitions: indexes[..].into() }]);
        client.call(2, &DescribeLogDirsRequest { topics: asked.as_ref().map(|asked| asked[..].into()) })
    });
    let mut sizes = BTreeMap::<String, BTreeMap<i32, i64>>::new();
    for found in
        responses.into_values().flatten().flat_map(|it| it.results).flat_map(|directory| directory.topics)
    {
        let of_topic = sizes.entry(found.name).or_default();
        for replica in found.partitions {
            let size = of_topic.entry(replica.partition_index).or_default();
            *size = replica.partition_size.max(*size);
        }
    }
    sizes
}
