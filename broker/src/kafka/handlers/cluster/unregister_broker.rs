//! UnregisterBroker: a broker that does not come back leaves the cluster, the quorum included (KIP-500).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::NodeId;
use net::protocol::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use runtime::Effects;
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let node = NodeId(request.broker_id);
    let outcome = shard
        .call_controller(move |shard, controller| async move {
            controller.check_active()?;
            controller.unregister(&shard, node).await
        })
        .await;
    let error = outcome.err();
    let error_code = error.as_ref().map_or(0, |error| error.code.code());
    Access::of(shard, context).audit_attempt("broker_unregistered", error_code, || json!({"broker": node.0}));
    UnregisterBrokerResponse {
        throttle_time_ms: 0,
        error_code,
        error_message: error.and_then(ControllerError::into_message),
    }
}
