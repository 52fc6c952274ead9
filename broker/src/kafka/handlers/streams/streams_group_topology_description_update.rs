//! StreamsGroupTopologyDescriptionUpdate: a member uploads its processor graph (KIP-1331).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::ErrorCode;
use net::protocol::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};
use runtime::Effects;
use streams::{Description, Error};

use super::{check_enabled, unavailable};
use crate::kafka::request::RequestContext;
use crate::partitions::groups::call;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub(crate) const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _: &RequestContext,
    request: Request<'_>,
) -> Response {
    match update(shard, &request).await {
        Ok(()) => Response::default(),
        Err(error) => Response {
            throttle_time_ms: 0,
            error_code: error.code.code(),
            error_message: Some(error.message),
        },
    }
}

async fn update<E: Effects>(shard: &Rc<ShardServices<E>>, request: &Request<'_>) -> Result<(), Error> {
    check_enabled(&shard.image())?;
    if !shard.config().keeps_topology_descriptions() {
        let reason =
            "Topology descriptions are disabled. Set group.streams.topology.description.plugin.class.";
        return Err(Error::new(ErrorCode::UnsupportedVersion, reason));
    }
    if request.group_id.is_empty() || request.member_id.is_empty() {
        return Err(Error::new(ErrorCode::InvalidRequest, "The group id and member id must not be empty."));
    }
    let description = Description::parse(&request.topology_description)?;
    let (id, member, epoch) =
        (request.group_id.to_owned(), request.member_id.to_owned(), request.topology_epoch);
    let called = call(shard, request.group_id, move |groups, token| {
        groups.acknowledge(token);
        groups.set_streams_description(&id, &member, epoch, description)
    });
    called.await.map_err(unavailable)?
}
