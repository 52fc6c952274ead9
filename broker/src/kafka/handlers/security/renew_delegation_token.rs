//! RenewDelegationToken: extends a token's validity, up to its maximum lifetime.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::renew_delegation_token::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use runtime::Effects;

use super::tokens::{alter, error_timestamp};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: RenewDelegationTokenRequest<'_>,
) -> RenewDelegationTokenResponse {
    let period_ms = request.renew_period_ms;
    let renewed =
        alter(shard, context, request.hmac, "token_renewed", move |issuer, token, client, now_ms| {
            issuer.renew(token, client, period_ms, now_ms).map(Some)
        });
    let (error_code, expiry_timestamp_ms) = match renewed.await {
        Ok(expiry_ms) => (0, expiry_ms.unwrap_or_default()),
        Err(code) => (code.code(), error_timestamp(code)),
    };
    RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, throttle_time_ms: 0 }
}
