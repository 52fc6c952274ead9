//! What somebody has used of a quota. Pure: time in, delay out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::Monotonic;

/// A quota, and how strictly it is kept.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate {
    /// What may be used in a second.
    pub per_second: f64,
    /// Who has used nothing for so long may use all of that time's at once.
    pub window: Duration,
    /// Nobody waits for longer; what would take more is forgotten.
    pub delay_max: Duration,
}

/// What one entity has used of one quota: the moment at which all of it is paid for, if each use costs the time that the quota
/// gives for it. Shared by all shards, without a lock.
#[derive(Debug, Default)]
pub struct Usage {
    paid_at: AtomicU64,
}

impl Usage {
    /// Note that so much is used; yield how long it takes from `now` on until the quota is kept again.
    pub fn record(&self, now: Monotonic, amount: f64, rate: &Rate) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / rate.per_second).unwrap_or(Duration::MAX);
        let latest = now + rate.window + rate.delay_max;
        let pay = |paid_at| Some((Monotonic(paid_at).max(now) + cost).min(latest).0);
        let _before = self.paid_at.try_update(Ordering::Relaxed, Ordering::Relaxed, pay);
        self.delay(now, rate)
    }

    /// How long it takes from `now` on until the quota is kept again.
    pub fn delay(&self, now: Monotonic, rate: &Rate) -> Duration {
        Monotonic(self.paid_at.load(Ordering::Relaxed)).since(now + rate.window)
    }

    /// Whether nothing is left to pay, as at the beginning.
    pub(super) fn is_paid(&self, now: Monotonic) -> bool {
        self.paid_at.load(Ordering::Relaxed) <= now.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUNDRED: Rate =
        Rate { per_second: 100.0, window: Duration::from_secs(10), delay_max: Duration::from_secs(60) };

    /// Record amounts at seconds, and compare the delays in milliseconds.
    fn check(rate: &Rate, rows: &[(u64, f64, u128)]) {
        let usage = Usage::default();
        for (second, amount, expected) in rows {
            let now = Monotonic(0) + Duration::from_secs(*second);
            assert_eq!(usage.record(now, *amount, rate).as_millis(), *expected, "{amount} at {second} s");
            assert_eq!(usage.delay(now, rate).as_millis(), *expected);
        }
    }

    #[test]
    fn who_keeps_the_rate_never_waits() {
        check(&HUNDRED, &(0..1_000).map(|second| (second, 100.0, 0)).collect::<Vec<_>>());
    }

    #[test]
    fn who_uses_more_than_the_window_gives_waits_for_the_rest() {
        check(&HUNDRED, &[(0, 1_000.0, 0), (0, 50.0, 500), (0, 50.0, 1_000), (1, 0.0, 0), (1, 100.0, 1_000)]);
        check(&HUNDRED, &[(100, 1_500.0, 5_000), (103, 0.0, 2_000), (120, 1_000.0, 0)]);
    }

    #[test]
    fn what_a_rest_gives_is_bounded() {
        check(&HUNDRED, &[(0, 100.0, 0), (1_000_000, 1_100.0, 1_000)]);
    }

    #[test]
    fn nobody_waits_for_longer_than_allowed() {
        check(&HUNDRED, &[(0, 1e300, 60_000), (0, f64::INFINITY, 60_000), (60, 100.0, 1_000)]);
        check(&Rate { per_second: f64::INFINITY, ..HUNDRED }, &[(0, 1e300, 0)]);
        check(&Rate { per_second: f64::MIN_POSITIVE, ..HUNDRED }, &[(0, 1.0, 60_000)]);
    }

    #[test]
    fn it_is_as_new_when_all_is_paid() {
        let usage = Usage::default();
        usage.record(Monotonic(5), 100.0, &HUNDRED);
        let paid_at = Monotonic(5) + Duration::from_secs(1);
        assert!(!usage.is_paid(Monotonic(paid_at.0 - 1)) && usage.is_paid(paid_at));
    }
}
