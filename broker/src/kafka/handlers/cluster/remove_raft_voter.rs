//! RemoveRaftVoter: a broker that does not come back leaves the quorum (KIP-853).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::NodeId;
use net::protocol::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use runtime::Effects;

use crate::kafka::cluster::check_cluster;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: RemoveRaftVoterRequest<'_>,
) -> RemoveRaftVoterResponse {
    let (node, directory) = (NodeId(request.voter_id), request.voter_directory_id);
    let outcome = match check_cluster(shard, request.cluster_id) {
        Ok(()) => {
            let remove = move |shard, controller: Rc<crate::controller::Controller<E>>| async move {
                controller.check_active()?;
                controller.remove_voter(&shard, node, directory).await
            };
            shard.call_controller(remove).await
        }
        refused => refused,
    };
    let error = outcome.err();
    RemoveRaftVoterResponse {
        throttle_time_ms: 0,
        error_code: error.as_ref().map_or(0, |error| error.code.code()),
        error_message: error.and_then(ControllerError::into_message),
    }
}
