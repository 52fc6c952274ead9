//! ExpireDelegationToken: sets a token's expiry, or removes the token.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::expire_delegation_token::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use runtime::{Clock, Effects};

use super::tokens::{alter, error_timestamp};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ExpireDelegationTokenRequest<'_>,
) -> ExpireDelegationTokenResponse {
    let period_ms = request.expiry_time_period_ms;
    let expired = alter(shard, context, request.hmac, "token_expired", move |_, token, client, now_ms| {
        token.expire(client, period_ms, now_ms)
    });
    let (error_code, expiry_timestamp_ms) = match expired.await {
        Ok(expiry_ms) => (0, expiry_ms.unwrap_or_else(|| shard.effects.clock().unix_ms())),
        Err(code) => (code.code(), error_timestamp(code)),
    };
    ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, throttle_time_ms: 0 }
}
