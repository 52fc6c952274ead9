//! The rates at which new connections are accepted (KIP-612).

use std::net::IpAddr;
use std::time::Duration;

use runtime::{Clock, Effects};

use crate::metadata::client_quotas::QuotaKey;
use crate::quotas::Limit;
use crate::shard::services::ShardServices;

/// Note a connection; yield for how long it is to be held before it is closed, if there are too many from its address.
pub fn refuse_connection<E: Effects>(shard: &ShardServices<E>, address: IpAddr) -> Option<Duration> {
    if !shard.current.has_client_quotas() {
        return None;
    }
    let (image, now) = (shard.image(), shard.effects.clock().now());
    let limit = Limit::of_address(&shard.quota_usage, image.client_quotas(), &shard.config(), address, now)?;
    let delay = limit.delay(now);
    if delay.is_zero() {
        limit.record(now, 1.0);
        return None;
    }
    shard.stats.throttled(QuotaKey::ConnectionCreationRate, delay);
    Some(delay)
}

/// Note a connection; complete when `max.connection.creation.rate` allows it (KIP-612).
pub async fn pace_connection<E: Effects>(shard: &ShardServices<E>) {
    let clock = shard.effects.clock();
    let Some(limit) = Limit::of_connections(&shard.quota_usage, &shard.config(), clock.now()) else { return };
    let delay = limit.record(clock.now(), 1.0);
    if !delay.is_zero() {
        shard.stats.throttled(QuotaKey::ConnectionCreationRate, delay);
        clock.sleep(delay).await;
    }
}
