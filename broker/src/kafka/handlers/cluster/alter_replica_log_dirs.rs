//! AlterReplicaLogDirs: moves replicas to other log directories of their broker (KIP-113). The answer comes when they set out.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{DirectoryId, PartitionId};
use net::protocol::ErrorCode;
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use runtime::{Disk, Effects};

use crate::kafka::pace::Pace;
use crate::kafka::request::RequestContext;
use crate::replicas::AppendFlow;
use crate::shard::append_gate::{close_gates, open_gates};
use crate::shard::controller_requests::ask_to_alter;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: AlterReplicaLogDirsRequest<'_>,
) -> AlterReplicaLogDirsResponse {
    let mut pace = Pace::default();
    // Of a replica that is named several times the last directory counts, as in Kafka.
    let mut topics: BTreeMap<&str, BTreeMap<i32, ErrorCode>> = BTreeMap::new();
    for asked in request.dirs.iter() {
        let directory = directory(shard, asked.path);
        for topic in asked.topics.iter() {
            let told = topics.entry(topic.name).or_default();
            for index in topic.partitions.iter() {
                told.insert(
                    index,
                    begin_move(shard, directory, (topic.name, PartitionId(index)))
                        .await
                        .err()
                        .unwrap_or(ErrorCode::None),
                );
                pace.worked(1).await;
            }
        }
    }
    let results = topics.into_iter().map(|(name, partitions)| AlterReplicaLogDirTopicResult {
        topic_name: name.to_owned(),
        partitions: partitions
            .into_iter()
            .map(|(partition_index, code)| AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: code.code(),
            })
            .collect(),
    });
    AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() }
}

/// The log directory of this path, as DescribeLogDirs tells it.
fn directory<E: Effects>(shard: &ShardServices<E>, path: &str) -> Result<DirectoryId, ErrorCode> {
    let (dirs, disk) = (shard.logs.dirs(), shard.effects.disk());
    let is_named = |own| disk.display(own).to_str() == Some(path);
    let mut of_partitions = dirs.all().iter().filter(|dir| !dirs.is_for_metadata_only(dir));
    match of_partitions.find(|dir| is_named(dir.path())) {
        Some(dir) if dir.is_failed() => Err(ErrorCode::KafkaStorageError),
        Some(dir) => Ok(dir.directory_id()),
        None if dirs.unopened().iter().any(|dir| is_named(&dir.path)) => Err(ErrorCode::KafkaStorageError),
        None => Err(ErrorCode::LogDirNotFound),
    }
}

async fn begin_move<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    directory: Result<DirectoryId, ErrorCode>,
    (topic, partition): (&str, PartitionId),
) -> Result<(), ErrorCode> {
    let directory = directory?;
    let topic = shard
        .image()
        .topic(topic)
        .filter(|it| it.has_partition(partition))
        .ok_or(ErrorCode::UnknownTopicOrPartition)?
        .id;
    let begun = shard.call(shard.owner(topic, partition), move |shard| async move {
        shard.replicas.opened([(topic, partition)]).await;
        // Kafka's tool asks again for this code, until a reassignment has brought the replica.
        let hosted = shard.replicas.hosted(topic, partition).ok_or(ErrorCode::ReplicaNotAvailable)?;
        let is_cordoned =
            shard.image().broker(shard.identity.node_id).is_some_and(|own| own.is_cordoned(directory));
        // Naming its present directory cancels a move.
        if is_cordoned && hosted.log.log_dir().directory_id() != directory {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }
        let key = hosted.key();
        let (replicas, gates) = (Rc::clone(&shard.replicas), Rc::clone(&shard));
        let ask = async move |alteration| ask_to_alter(&shard, key, alteration).await;
        replicas.move_replica_holding(key, directory, ask, async move |appends| match appends {
            // A batch that is still on its way gets a retriable error.
            AppendFlow::Hold => close_gates(&gates, (topic, partition)).await.is_some(),
            AppendFlow::Resume => {
                open_gates(&gates).await;
                true
            }
        });
        Ok(())
    });
    begun.await
}
