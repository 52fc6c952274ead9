//! The adaptive throttle: brokers watch their clients' latency, and the balancer sets their copy rates.

use crate::Settings;
use crate::mutant::{Mutant, planted};

/// Latency is high above this multiple of its usual value, plus [`SLACK_US`].
const TOLERANCE: f64 = 1.25;
const SLACK_US: f64 = 250.0;
/// Fewer requests say nothing about a percentile.
const REQUESTS_MIN: u64 = 10;

/// The 99th percentile of a histogram, given each bucket's upper bound and the count up to it. `None` if there are too few values.
#[must_use]
pub fn p99(cumulative: &[(u64, u64)]) -> Option<f64> {
    let rank = cumulative.last().filter(|(_, total)| *total >= REQUESTS_MIN)?.1 as f64 * 0.99;
    let at = cumulative.iter().position(|(_, count)| *count as f64 >= rank)?;
    let ((low, below), (high, count)) =
        (at.checked_sub(1).map_or((0, 0), |it| cumulative[it]), cumulative[at]);
    Some(low as f64 + (high - low) as f64 * (rank - below as f64) / (count - below) as f64)
}

/// Learns a broker's usual latency. It runs on the broker, so a new controller need not learn it again.
#[derive(Debug, Default)]
pub struct LatencyWatch {
    /// An average of logarithms, which a single stall hardly moves.
    usual: Option<f64>,
}

impl LatencyWatch {
    /// Take the p99 of the last interval, in microseconds, and return whether it is high.
    pub fn is_slow(&mut self, p99_us: f64, is_copying: bool) -> bool {
        let sample = p99_us.max(1.0).ln();
        let usual = self.usual.get_or_insert(sample);
        let is_slow = p99_us > usual.exp() * TOLERANCE + SLACK_US;
        // During copies it rises very slowly, so that only a lasting change in the workload becomes the usual value.
        *usual += (sample - *usual) * if is_copying { 0.001 } else { 0.2 };
        is_slow
    }
}

/// The bytes per second that one broker may copy, beyond the records that arrive meanwhile.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Budget(f64);

impl Budget {
    pub(crate) fn rate(self, settings: &Settings) -> f64 {
        self.0.max(settings.throttle_min_bytes_per_s as f64).min(settings.throttle_max_bytes_per_s as f64)
    }

    pub(crate) fn adjust(&mut self, is_slow: bool, settings: &Settings) {
        self.0 = self.rate(settings) * if is_slow && !planted(Mutant::NeverBacksOff) { 0.5 } else { 1.25 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_is_interpolated_within_its_bucket() {
        assert_eq!(p99(&[(8, 0), (16, 98), (32, 100), (64, 100)]), Some(24.0));
        assert_eq!((p99(&[(8, 1), (16, 9)]), p99(&[])), (None, None));
    }
}
