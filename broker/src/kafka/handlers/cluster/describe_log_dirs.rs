//! DescribeLogDirs: how much each partition takes on disk (KIP-113), and how much room is left (KIP-827).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use model::DirectoryId;
use net::protocol::ErrorCode;
use net::protocol::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};
use runtime::hash::HashSet;
use runtime::{Disk, Effects};
use storage::LogDir;

use crate::kafka::request::RequestContext;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=5;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: DescribeLogDirsRequest<'_>,
) -> DescribeLogDirsResponse {
    let asked: Option<HashSet<(&str, i32)>> = request.topics.map(|topics| {
        let named =
            topics.iter().flat_map(|topic| topic.partitions.iter().map(move |index| (topic.topic, index)));
        named.collect()
    });
    let wanted =
        |topic: &str, partition: i32| asked.as_ref().is_none_or(|asked| asked.contains(&(topic, partition)));
    let sizes = shard
        .call_all(|shard| async move {
            shard.replicas.all_opened().await;
            let mut sizes = Vec::new();
            let size_of = |partition: &Partition<E>| {
                let (name, log) = (&partition.name, &partition.log);
                let own = (log.log_dir().directory_id(), Some(Rc::clone(log)));
                for ((directory, copy), is_future_key) in
                    [Some(own), shard.replicas.future_of(partition)].into_iter().flatten().zip([false, true])
                {
                    let (bytes, end) =
                        copy.map_or((0, 0), |copy| (copy.size_bytes(), copy.log_end_offset().0));
                    let told = DescribeLogDirsPartition {
                        partition_index: name.partition.0,
                        partition_size: bytes.cast_signed(),
                        offset_lag: (log.log_end_offset().0 - end).max(0),
                        is_future_key,
                    };
                    sizes.push((directory, Arc::clone(&name.topic), told));
                }
            };
            shard.replicas.for_each(size_of).await;
            sizes
        })
        .await;
    let mut topics: BTreeMap<DirectoryId, Topics> = BTreeMap::new();
    for (directory, topic, told) in
        sizes.into_iter().flatten().filter(|(_, topic, told)| wanted(topic, told.partition_index))
    {
        topics.entry(directory).or_default().entry(topic).or_default().push(told);
    }
    let (dirs, mut results) = (shard.logs.dirs(), Vec::new());
    for dir in dirs.all().iter().filter(|dir| !dirs.is_for_metadata_only(dir)) {
        let mut topics = topics.remove(&dir.directory_id()).unwrap_or_default();
        for (topic, offline) in offline_partitions(shard, dir, &wanted).await {
            let told = topics.entry(topic).or_default();
            // A log may be open and its partition offline all the same.
            if told.iter().all(|open| open.partition_index != offline.partition_index) {
                told.push(offline);
            }
        }
        results.push(describe(shard, dir, topics).await);
    }
    results.extend(dirs.unopened().iter().map(|dir| DescribeLogDirsResult {
        error_code: ErrorCode::KafkaStorageError.code(),
        log_dir: shard.effects.disk().display(&dir.path).display().to_string(),
        total_bytes: -1,
        usable_bytes: -1,
        ..DescribeLogDirsResult::default()
    }));
    DescribeLogDirsResponse { throttle_time_ms: 0, error_code: 0, results }
}

/// What is told of the partitions of each topic.
type Topics = BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>>;

async fn describe<E: Effects>(
    shard: &ShardServices<E>,
    dir: &LogDir,
    topics: Topics,
) -> DescribeLogDirsResult {
    let space = shard.effects.disk().space(dir.path()).await;
    let bytes = |value: Option<u64>| value.map_or(-1, |value| i64::try_from(value).unwrap_or(i64::MAX));
    let failed = if dir.is_failed() { ErrorCode::KafkaStorageError } else { ErrorCode::None };
    DescribeLogDirsResult {
        error_code: failed.code(),
        log_dir: shard.effects.disk().display(dir.path()).display().to_string(),
        topics: topics
            .into_iter()
            .map(|(name, mut partitions)| {
                partitions.sort_by_key(|partition| partition.partition_index);
                DescribeLogDirsTopic { name: name.to_string(), partitions }
            })
            .collect(),
        total_bytes: bytes(space.as_ref().ok().map(|space| space.total)),
        usable_bytes: bytes(space.as_ref().ok().map(|space| space.available)),
        is_cordoned: shard
            .image()
            .broker(shard.identity.node_id)
            .is_some_and(|own| own.is_cordoned(dir.directory_id())),
    }
}

/// The partitions of a directory whose logs are not open, with what their files take and, as in Kafka, without a lag.
async fn offline_partitions<E: Effects>(
    shard: &ShardServices<E>,
    dir: &LogDir,
    wanted: impl Fn(&str, i32) -> bool,
) -> Vec<(Arc<str>, DescribeLogDirsPartition)> {
    let offline = shard.replicas.offline().some(usize::MAX);
    let closed = offline.into_iter().filter(|offline| !offline.is_readable);
    let mut found = Vec::new();
    for name in closed.map(|offline| offline.name).filter(|name| wanted(&name.topic, name.partition.0)) {
        // What cannot be looked at has no size that could be told; where there are others it may be in one of them.
        let files = match shard.effects.disk().list_dir(&dir.path().join(name.dir_name())).await {
            Ok(files) => files,
            Err(_) if shard.logs.dirs().are_several() => continue,
            Err(_) => Vec::new(),
        };
        let bytes: u64 =
            files.iter().filter(|file| file.name.ends_with(".log")).map(|file| file.length).sum();
        let described = DescribeLogDirsPartition {
            partition_index: name.partition.0,
            partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
            offset_lag: -1,
            is_future_key: false,
        };
        found.push((name.topic, described));
    }
    found
}
