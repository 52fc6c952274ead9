//! ElectLeaders: has partitions led by their preferred replicas, or by replicas that are not in sync where no others are left
//! (KIP-460).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use model::PartitionId;
use net::protocol::ErrorCode;
use net::protocol::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use replication::lane::PartitionKey;
use runtime::Effects;
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::decide::Election;
use crate::metadata::{ControllerError, MetadataImage};
use crate::replicas::offline_partitions::Availability;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ElectLeadersRequest<'_>,
) -> ElectLeadersResponse {
    let image = shard.image();
    let election = match request.election_type {
        0 => Ok(Election::Preferred),
        1 => Ok(Election::Unclean),
        other => {
            Err(ControllerError::new(ErrorCode::InvalidRequest, format!("Unknown election type {other}")))
        }
    };
    let asked: Vec<(&str, Vec<i32>)> = match (&request.topic_partitions, &election) {
        (Some(topics), _) => topics.iter().map(|it| (it.topic, it.partitions.iter().collect())).collect(),
        (None, Ok(election)) => needing(shard, &image, *election),
        (None, Err(_)) => Vec::new(),
    };
    let keys = asked
        .iter()
        .flat_map(|(name, indexes)| indexes.iter().flat_map(|index| key_of(&image, name, *index)));
    let keys: BTreeSet<_> = keys.collect();
    let elected = async {
        let election = election.clone()?;
        let elected =
            shard.call_controller_within(request.timeout_ms, move |shard, controller, deadline| async move {
                controller.check_active()?;
                controller.elect(&shard, election, keys, deadline).await
            });
        Ok::<_, ControllerError>((election, elected.await.ok_or_else(ControllerError::timed_out)??))
    };
    let elected = elected.await;
    let outcome = |name: &str, index: i32| {
        let (election, codes) = elected.as_ref().map_err(Clone::clone)?;
        let key = key_of(&image, name, index)?;
        match codes[&key] {
            ErrorCode::None => Ok(()),
            ErrorCode::ElectionNotNeeded if is_offline(shard, &image, key) => {
                Err(refusal(election.failure()))
            }
            code => Err(refusal(code)),
        }
    };
    let results = asked.iter().map(|(name, indexes)| {
        let partitions = indexes.iter().map(|&partition_id| {
            let error = outcome(name, partition_id).err();
            let error_code = error.as_ref().map_or(0, |error| error.code.code());
            PartitionResult {
                partition_id,
                error_code,
                error_message: error.and_then(ControllerError::into_message),
            }
        });
        let result =
            ReplicaElectionResult { partition_result: partitions.collect(), topic: (*name).to_owned() };
        audit(&Access::of(shard, context), &result, matches!(election, Ok(Election::Unclean)));
        result
    });
    ElectLeadersResponse {
        throttle_time_ms: 0,
        error_code: elected
            .as_ref()
            .err()
            .filter(|_| context.api_version > 0)
            .map_or(0, |error| error.code.code()),
        replica_election_results: results.collect(),
    }
}

fn audit<E: Effects>(access: &Access<'_, E>, result: &ReplicaElectionResult, is_unclean: bool) {
    let elected = result.partition_result.iter().filter(|it| it.error_code == 0);
    let partitions = Vec::from_iter(elected.map(|it| it.partition_id));
    if !partitions.is_empty() {
        access.audit(
            "leaders_elected",
            || json!({"topic": result.topic, "partitions": partitions, "unclean": is_unclean}),
        );
    }
}

/// The partitions that need an election, by topic: of all partitions only those are told.
fn needing<'a, E: Effects>(
    shard: &ShardServices<E>,
    image: &'a MetadataImage,
    election: Election,
) -> Vec<(&'a str, Vec<i32>)> {
    let topics = image.topics().map(|topic| {
        let needing = topic.partition_ids().zip(&topic.partitions).filter(|(id, partition)| {
            election.is_needed(image, partition)
                || is_offline(shard, image, PartitionKey { topic: topic.id, partition: *id })
        });
        (&*topic.name, needing.map(|(id, _)| id.0).collect::<Vec<_>>())
    });
    topics.filter(|(_, indexes)| !indexes.is_empty()).collect()
}

/// Whether this broker leads a partition on record, and cannot serve it.
fn is_offline<E: Effects>(shard: &ShardServices<E>, image: &MetadataImage, key: PartitionKey) -> bool {
    shard.replicas.availability(key.topic, key.partition) == Availability::Offline
        && image.partition(key).is_some_and(|partition| partition.leader == shard.identity.node_id)
}

fn key_of(image: &MetadataImage, name: &str, index: i32) -> Result<PartitionKey, ControllerError> {
    let (missing, partition) =
        (|message| ControllerError::new(ErrorCode::UnknownTopicOrPartition, message), PartitionId(index));
    let topic = image.topic(name).ok_or_else(|| missing(format!("No such topic as {name}")))?;
    let key = topic.has_partition(partition).then_some(PartitionKey { topic: topic.id, partition });
    key.ok_or_else(|| missing(format!("No such partition as {name}-{index}")))
}

fn refusal(code: ErrorCode) -> ControllerError {
    let message = match code {
        ErrorCode::ElectionNotNeeded => "Leader election not needed for topic partition.",
        ErrorCode::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        ErrorCode::EligibleLeadersNotAvailable => "Eligible topic partition leaders are not available.",
        _ => "",
    };
    ControllerError::new(code, message)
}
