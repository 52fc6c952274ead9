//! PushTelemetry: a client's metrics, to be shown at /metrics (KIP-714).

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use net::protocol::ErrorCode;
use net::protocol::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};
use runtime::{Clock, Effects};

use crate::kafka::handlers::cluster::telemetry::subscription_of;
use crate::kafka::request::RequestContext;
use crate::metrics::stats::otlp;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: PushTelemetryRequest<'_>,
) -> PushTelemetryResponse {
    PushTelemetryResponse {
        throttle_time_ms: 0,
        error_code: take(shard, context, &request).await.map_or_else(ErrorCode::code, |()| 0),
    }
}

async fn take<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &PushTelemetryRequest<'_>,
) -> Result<(), ErrorCode> {
    let (instance, is_last) = (request.client_instance_id, request.terminating);
    let subscription = subscription_of(shard, context, instance).await;
    match request {
        _ if instance.is_zero() => return Err(ErrorCode::InvalidRequest),
        it if it.subscription_id != subscription.id() => return Err(ErrorCode::UnknownSubscriptionId),
        it if it.compression_type != 0 => return Err(ErrorCode::UnsupportedCompressionType),
        it if it.metrics.len() > shard.config().telemetry_bytes_max().unsigned_abs() as usize => {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        _ => {}
    }
    let interval = Duration::from_millis(subscription.interval_ms.unsigned_abs().into());
    let client = [
        ("client_id", context.client_id.as_deref().unwrap_or_default().to_owned()),
        ("client_instance_id", instance.to_string()),
    ];
    let pushed = request.metrics.to_vec();
    let samples =
        shard.effects.compute(move || otlp::samples(&pushed, &client, |name| subscription.wants(name))).await;
    let samples = samples.ok().flatten().ok_or(ErrorCode::InvalidRecord)?;
    // One shard has them all: a client's next connection may be another's.
    let is_taken = shard.call(0, move |shard| async move {
        shard.stats.clients.borrow_mut().push(
            instance,
            samples,
            interval,
            is_last,
            shard.effects.clock().now(),
        )
    });
    is_taken.await.then_some(()).ok_or(ErrorCode::ThrottlingQuotaExceeded)
}
