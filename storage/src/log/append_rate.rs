//! How fast a log grows. Pure.

const PERIOD_MS: u64 = 500;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AppendRate {
    since_ms: u64,
    bytes: u64,
    bytes_per_s: Option<u64>,
}

impl AppendRate {
    /// The rate in the last complete period, but at least half of the rate before. So a load that resumes after a pause is not mistaken
    /// for a slow one.
    pub(crate) const fn bytes_per_s(self) -> Option<u64> {
        self.bytes_per_s
    }

    #[must_use]
    pub(crate) fn with(self, bytes: u64, now_ms: u64) -> Self {
        match now_ms.saturating_sub(self.since_ms) {
            _ if self.bytes == 0 => Self { since_ms: now_ms, bytes, ..self },
            ..PERIOD_MS => Self { bytes: self.bytes + bytes, ..self },
            elapsed => {
                let rate = (self.bytes * 1_000 / elapsed).max(self.bytes_per_s.unwrap_or(0) / 2);
                Self { since_ms: now_ms, bytes, bytes_per_s: Some(rate) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pause_halves_the_rate_and_a_slow_load_replaces_it() {
        let steady = (0..100).fold(AppendRate::default(), |rate, tick| rate.with(1_000, tick * 20));
        assert_eq!(steady.bytes_per_s(), Some(50_000));
        assert_eq!(steady.with(1_000, 60_000).bytes_per_s(), Some(25_000));
        let slow = (1..=10).fold(steady, |rate, tick| rate.with(1_000, tick * 10_000));
        assert_eq!(slow.bytes_per_s(), Some(100));
    }
}
