//! AddRaftVoter: a broker that copies the metadata votes, too (KIP-853). Where it is it has said itself when it joined.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::NodeId;
use net::protocol::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use runtime::Effects;

use crate::kafka::cluster::check_cluster;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: AddRaftVoterRequest<'_>,
) -> AddRaftVoterResponse {
    let (node, directory) = (NodeId(request.voter_id), request.voter_directory_id);
    let outcome = match check_cluster(shard, request.cluster_id) {
        Ok(()) => {
            let add = move |shard, controller: Rc<crate::controller::Controller<E>>, _| async move {
                controller.add_voter(&shard, node, directory).await
            };
            let added = shard.call_controller_within(request.timeout_ms, add).await;
            added.unwrap_or_else(|| Err(ControllerError::timed_out()))
        }
        refused => refused,
    };
    let error = outcome.err();
    AddRaftVoterResponse {
        throttle_time_ms: 0,
        error_code: error.as_ref().map_or(0, |error| error.code.code()),
        error_message: error.and_then(ControllerError::into_message),
    }
}
