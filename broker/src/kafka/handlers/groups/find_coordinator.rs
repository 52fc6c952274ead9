//! FindCoordinator: which broker coordinates a group or a transactional id: the one that leads its partition.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};
use runtime::{Clock, Effects};
use security::acl::ResourceType;

use crate::kafka::access::{Access, denied};
use crate::kafka::cluster::{Entrance, ReachableBroker};
use crate::kafka::request::RequestContext;
use crate::partitions::errors::is_beyond_repair;
use crate::partitions::internal_topics::{ensure, locate};
use crate::shard::services::ShardServices;

use crate::metadata::{ControllerError, GROUP_TOPIC, TRANSACTION_TOPIC};

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=6;

/// From this version on a request asks for many keys.
const VERSION_BATCH: i16 = 4;

/// The kinds of coordinators.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

const NO_LEASE: &str = "This broker has lost contact with the controller; ask another broker.";

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: FindCoordinatorRequest<'_>,
) -> FindCoordinatorResponse {
    shard.replicas.await_lease().await;
    let (access, is_batch) = (Access::of(shard, context), context.api_version >= VERSION_BATCH);
    let resource_type =
        if request.key_type == GROUP { ResourceType::Group } else { ResourceType::TransactionalId };
    let mut keys = request.coordinator_keys.iter().chain((!is_batch).then_some(request.key));
    // A client that is denied every key must not make the broker create the internal topic.
    let there_is_one = match request.key_type {
        GROUP | TRANSACTION if !keys.any(|key| access.has((resource_type, key))) => {
            Err(ControllerError::new(ErrorCode::CoordinatorNotAvailable, ""))
        }
        key_type => topic_of(shard, key_type).await,
    };
    let entrance = Entrance::of(shard, context);
    let find = |key: &str| {
        let allowed = if matches!(request.key_type, GROUP | TRANSACTION) {
            access.check((resource_type, key))
        } else {
            Ok(())
        };
        let found = allowed
            .map_err(denied)
            .and(there_is_one.clone())
            .and_then(|topic| coordinator(shard, &entrance, topic, key));
        let (node_id, host, port, code, problem) = match found {
            Ok(broker) => (broker.id.0, broker.host, broker.port, ErrorCode::None, String::new()),
            Err(error) => (-1, String::new(), -1, error.code, error.message),
        };
        // As in Kafka, success has a message, too: in the old form its name, in the new one nothing.
        let message = if code == ErrorCode::None && !is_batch { code.name().to_owned() } else { problem };
        Coordinator {
            key: key.to_owned(),
            node_id,
            host,
            port,
            error_code: code.code(),
            error_message: Some(message),
        }
    };
    if !is_batch {
        let found = find(request.key);
        return FindCoordinatorResponse {
            error_code: found.error_code,
            error_message: found.error_message,
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        };
    }
    FindCoordinatorResponse {
        coordinators: request.coordinator_keys.iter().map(find).collect(),
        ..FindCoordinatorResponse::default()
    }
}

/// The broker that leads a group's partition. Groups whose partition is offline, or led by nobody, are refused, as in Kafka: clients
/// wait for it, and can tell why.
fn coordinator<E: Effects>(
    shard: &ShardServices<E>,
    entrance: &Entrance,
    topic: &str,
    key: &str,
) -> Result<ReachableBroker, ControllerError> {
    let (image, here) = (shard.image(), shard.identity.node_id);
    let refuse = |message| ControllerError::new(ErrorCode::CoordinatorNotAvailable, message);
    let located = locate(shard, topic, key);
    let mut leader = here;
    if let Some((topic_id, id)) = located {
        let partition = image.topic_by_id(topic_id).and_then(|topic| topic.partition(id));
        leader = partition.map_or(here, |partition| partition.leader);
        let is_replicated = partition.is_some_and(|partition| partition.replicas.len() > 1);
        if leader == here && is_replicated && !shard.replicas.has_lease() {
            return Err(refuse(NO_LEASE.to_owned()));
        }
        if leader == here
            && let Some(offline) = shard.replicas.offline().find(topic_id, id)
        {
            let message = format!("{} is offline: {}", offline.name, offline.reason);
            // Admin clients give up at once on this code. Consumers report it, and keep trying.
            if is_beyond_repair(shard, topic_id, id) {
                return Err(ControllerError::new(ErrorCode::KafkaStorageError, message));
            }
            return Err(refuse(message));
        }
    }
    entrance.serving(shard, &image, leader).ok_or_else(|| {
        let partition = located.map(|(_, id)| id.to_string()).unwrap_or_default();
        refuse(format!("Partition {partition} of {topic} has no reachable leader."))
    })
}

/// The topic with the coordinators of a kind.
async fn topic_of<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key_type: i8,
) -> Result<&'static str, ControllerError> {
    let topic = match key_type {
        GROUP => GROUP_TOPIC,
        TRANSACTION => TRANSACTION_TOPIC,
        other => {
            return Err(ControllerError::new(
                ErrorCode::InvalidRequest,
                format!("There is no coordinator of key type {other}."),
            ));
        }
    };
    if !shard.replicas.has_lease() && shard.image().topic(topic).is_none() {
        return Err(ControllerError::new(ErrorCode::CoordinatorNotAvailable, NO_LEASE.to_owned()));
    }
    ensure(shard, topic).await.map(|()| topic).map_err(|error| {
        if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
            tracing::error!(%error, left_out, "{topic} could not be created");
        }
        ControllerError::new(ErrorCode::CoordinatorNotAvailable, error.message)
    })
}
