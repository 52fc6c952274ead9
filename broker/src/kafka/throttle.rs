//! Client quotas on the way of every request (KIP-13, KIP-124, KIP-219, KIP-599): who is over one is answered at once and told for how
//! long to wait, and so long nothing is taken from the connection. Nobody comes here while there are no quotas.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use net::protocol::{ApiKey, ErrorCode};
use runtime::{Clock, Effects};

use crate::kafka::dispatch::Handled;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::listeners::session::SHARED_BYTES_MAX;
use crate::metadata::ControllerError;
use crate::metadata::client_quotas::QuotaKey;
use crate::metadata::decide::PARTITIONS_MAX;
use crate::quotas::ClientLimits;
use crate::shard::services::ShardServices;

/// Have a request handled, and note what it uses.
pub(super) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    body: Bytes,
) -> Result<Handled<E>, CloseReason> {
    let limits = limits(shard, context);
    if context.api_key == ApiKey::Produce {
        use_up(shard, context, &limits, QuotaKey::ProducerByteRate, counted(body.len()));
    }
    let spent = Cell::new(Duration::ZERO);
    let handled =
        timed(shard.effects.clock(), &spent, crate::kafka::handlers::handle(shard, context, body)).await?;
    // Who gets no records owes nothing for that.
    if let (ApiKey::Fetch | ApiKey::ShareFetch, Handled::Replied(reply)) = (context.api_key, &handled)
        && context.throttle_time.get().is_zero()
    {
        use_up(shard, context, &limits, QuotaKey::ConsumerByteRate, counted(reply.bytes()));
    }
    let percent_seconds = spent.get().as_secs_f64() * 100.0;
    use_up(shard, context, &limits, QuotaKey::RequestPercentage, percent_seconds);
    Ok(handled)
}

/// How many bytes of records a fetch may yield; `None` if its client has to wait before it gets any.
pub(super) fn fetch_bytes_max<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
) -> Option<usize> {
    if !shard.current.has_client_quotas() {
        return Some(usize::MAX);
    }
    let limits = limits(shard, context);
    let Some(limit) = limits.of(QuotaKey::ConsumerByteRate) else { return Some(usize::MAX) };
    let delay = limit.delay(shard.effects.clock().now());
    throttle(shard, context, QuotaKey::ConsumerByteRate, delay);
    delay.is_zero().then(|| limit.at_once_max())
}

/// Note that so many partitions are to be created or deleted. From version `strict_since` on, a client that is over its quota is
/// refused that; before, it is throttled. More partitions than a topic can have cost nothing: they are refused anyway.
///
/// # Errors
/// The client is over its quota.
pub(super) fn mutate<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    strict_since: i16,
    partitions: usize,
) -> Result<(), ControllerError> {
    if !shard.current.has_client_quotas() || !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Ok(());
    }
    let (limits, key) = (limits(shard, context), QuotaKey::ControllerMutationRate);
    let Some(limit) = limits.of(key) else { return Ok(()) };
    let now = shard.effects.clock().now();
    if context.api_version < strict_since {
        throttle(shard, context, key, limit.record(now, counted(partitions)));
        return Ok(());
    }
    let delay = limit.delay(now);
    if delay.is_zero() {
        limit.record(now, counted(partitions));
        return Ok(());
    }
    throttle(shard, context, key, delay);
    Err(ControllerError::new(ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."))
}

/// The limits of a request's client, which its session keeps.
fn limits<E: Effects>(shard: &ShardServices<E>, context: &RequestContext) -> Rc<ClientLimits> {
    let image = shard.image();
    let (quotas, session) = (image.client_quotas(), &context.session);
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let user = session.user();
    let names = [user.name(), client_id];
    let mut kept = session.quota_limits.borrow_mut();
    if let Some(kept) = kept.as_ref().filter(|kept| kept.are_of(quotas, names)) {
        return Rc::clone(kept);
    }
    let now = shard.effects.clock().now();
    let found = Rc::new(ClientLimits::find(&shard.quota_usage, quotas, &shard.config(), names, now));
    *kept = (client_id.len() <= SHARED_BYTES_MAX).then(|| Rc::clone(&found));
    found
}

fn use_up<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    limits: &ClientLimits,
    key: QuotaKey,
    amount: f64,
) {
    if let Some(limit) = limits.of(key) {
        throttle(shard, context, key, limit.record(shard.effects.clock().now(), amount));
    }
}

/// Have the answer tell the longest delay, and the connection wait for it.
fn throttle<E: Effects>(shard: &ShardServices<E>, context: &RequestContext, key: QuotaKey, delay: Duration) {
    if delay > context.throttle_time.get() {
        shard.stats.throttled(key, delay - context.throttle_time.get());
        context.throttle_time.set(delay);
        context.session.mute_until(shard.effects.clock().now() + delay);
    }
}

/// No request and no answer has more than fits.
fn counted(amount: usize) -> f64 {
    f64::from(u32::try_from(amount).unwrap_or(u32::MAX))
}

/// Add up the time that a future takes of the shard's thread.
async fn timed<F: Future>(clock: &impl Clock, spent: &Cell<Duration>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let began = clock.now();
        let polled = future.as_mut().poll(context);
        spent.set(spent.get() + clock.now().since(began));
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use runtime::{Monotonic, yield_now};

    use super::*;

    /// Goes on by a second whenever it is looked at.
    #[derive(Clone, Default)]
    struct Ticking(Rc<Cell<Duration>>);

    impl Clock for Ticking {
        fn now(&self) -> Monotonic {
            self.0.set(self.0.get() + Duration::from_secs(1));
            Monotonic(0) + self.0.get()
        }

        fn unix_ms(&self) -> i64 {
            0
        }

        fn sleep_until(&self, _: Monotonic) -> impl Future<Output = ()> + 'static {
            std::future::pending()
        }
    }

    #[test]
    fn the_time_between_polls_does_not_count() {
        let (clock, spent) = (Ticking::default(), Cell::default());
        let mut work = Box::pin(timed(&clock, &spent, yield_now()));
        assert_eq!((&mut work).now_or_never(), None);
        clock.0.set(Duration::from_secs(1_000));
        assert_eq!((&mut work).now_or_never(), Some(()));
        drop(work);
        assert_eq!(spent.get(), Duration::from_secs(2));
    }
}
