//! StreamsGroupHeartbeat: a stream thread joins, stays or leaves, and learns its tasks.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::ErrorCode;
use net::protocol::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use runtime::Effects;
use runtime::sync::Permit;
use streams::{Error, Heartbeat, topics_of};

use super::{check_enabled, internal_topics, unavailable};
use crate::kafka::answer_room::charge_told;
use crate::kafka::handlers::groups::join_group::client_host;
use crate::kafka::request::RequestContext;
use crate::metadata::{MIXED_GROUPS_LEVEL, is_reserved, validate_topic_name};
use crate::partitions::features::ensure_level;
use crate::partitions::groups::call;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub(crate) const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest<'_>,
    granted: Vec<Permit>,
) -> StreamsGroupHeartbeatResponse {
    heartbeat(shard, context, &request, granted).await.unwrap_or_else(|error| StreamsGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: Some(error.message),
        status: Some(Vec::new()),
        ..Default::default()
    })
}

async fn heartbeat<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &StreamsGroupHeartbeatRequest<'_>,
    granted: Vec<Permit>,
) -> Result<StreamsGroupHeartbeatResponse, Error> {
    check_enabled(&shard.image())?;
    let (parsed, id) = (parse(context, request)?, request.group_id.to_owned());
    if parsed.joins() {
        ensure_level(shard, MIXED_GROUPS_LEVEL).await.map_err(|error| match error.code {
            ErrorCode::UnsupportedVersion => Error::new(error.code, error.message),
            _ => Error::new(ErrorCode::CoordinatorNotAvailable, error.message),
        })?;
    }
    let called =
        call(shard, request.group_id, move |groups, token| groups.streams_heartbeat(token, &id, *parsed));
    let reply = called.await.map_err(unavailable)??;
    // Two requests that wait for memory while they hold some could block each other.
    drop(granted);
    charge_told(shard, context, reply.bytes()).await;
    if !reply.topics_to_create.is_empty() {
        internal_topics::start_creation(shard, context, request.group_id, reply.topics_to_create);
    }
    Ok(reply.response)
}

fn parse(
    context: &RequestContext,
    request: &StreamsGroupHeartbeatRequest<'_>,
) -> Result<Box<Heartbeat>, Error> {
    let invalid = |message| Error::new(ErrorCode::StreamsInvalidTopology, message);
    for name in request.topology.iter().flat_map(topics_of) {
        validate_topic_name(name).map_err(invalid)?;
        if is_reserved(name) {
            return Err(invalid(format!("A topology must not use the broker's internal topic {name}.")));
        }
    }
    let client_id = context.client_id.as_deref().unwrap_or_default().to_owned();
    Heartbeat::parse(request, context.api_version, (client_id, client_host(context.session.peer_addr.ip())))
        .map(Box::new)
}
