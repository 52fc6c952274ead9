//! GetTelemetrySubscriptions: which of its metrics a client is to push (KIP-714).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Uuid;
use net::protocol::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use runtime::Effects;

use crate::kafka::handlers::cluster::telemetry::subscription_of;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let is_new = request.client_instance_id.is_zero();
    let client_instance_id =
        if is_new { Uuid::random(|| shard.effects.random()) } else { request.client_instance_id };
    let subscription = subscription_of(shard, context, client_instance_id).await;
    GetTelemetrySubscriptionsResponse {
        client_instance_id,
        subscription_id: subscription.id(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: shard.config().telemetry_bytes_max(),
        requested_metrics: subscription.metrics.into_iter().collect(),
        ..Default::default()
    }
}
