//! A user's byte-rate quotas, which its Kafka clients share.

use std::time::Duration;

use runtime::{Clock, Effects};

use super::User;
use crate::metadata::client_quotas::QuotaKey;
use crate::quotas::ClientLimits;
use crate::shard::services::ShardServices;

impl User {
    /// Count published bytes, and return how long to stop reading from the client.
    pub(crate) fn published<E: Effects>(&self, shard: &ShardServices<E>, bytes: usize) -> Duration {
        self.charge(shard, QuotaKey::ProducerByteRate, bytes)
    }

    /// Count delivered bytes, and return how long to stop delivering.
    pub(crate) fn delivered<E: Effects>(&self, shard: &ShardServices<E>, bytes: usize) -> Duration {
        self.charge(shard, QuotaKey::ConsumerByteRate, bytes)
    }

    fn charge<E: Effects>(&self, shard: &ShardServices<E>, key: QuotaKey, bytes: usize) -> Duration {
        if bytes == 0 || !shard.current.has_client_quotas() {
            return Duration::ZERO;
        }
        let (image, now) = (shard.image(), shard.effects.clock().now());
        let (quotas, names, mut kept) =
            (image.client_quotas(), [self.name(), self.client_id()], self.caches().limits.borrow_mut());
        kept.take_if(|limits| !limits.are_of(quotas, names));
        let limits = kept.get_or_insert_with(|| {
            Box::new(ClientLimits::find(&shard.quota_usage, quotas, &shard.config(), names, now))
        });
        let amount = f64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
        let delay = limits.of(key).map_or(Duration::ZERO, |limit| limit.record(now, amount));
        if !delay.is_zero() {
            shard.stats.throttled(key, delay);
        }
        delay
    }
}
