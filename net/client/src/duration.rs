//! Durations in text that a broker gets from its clients.

use std::time::Duration;

/// Even as years, this is less than [`Duration::MAX`].
const SUM_MAX: u64 = 500_000_000_000;

/// A duration such as `90s` or `1h 30m`. `None` if it is malformed or too long.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    // `humantime` panics if several terms add up to exactly 2^64 seconds. It skips spaces within a number.
    let compact = text.replace(char::is_whitespace, "");
    let numbers = compact.split(|it: char| !it.is_ascii_digit()).filter(|it| !it.is_empty());
    let sum = numbers.clone().try_fold(0_u64, |sum, it| sum.checked_add(it.parse().ok()?))?;
    if sum > SUM_MAX && numbers.count() > 1 {
        return None;
    }
    humantime::parse_duration(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_that_overflows_is_refused() {
        for text in
            ["18446744073709551615s 1000ms", "18446744073709551615.5s 0.5s", "1844674407 3709551615s 1000ms"]
        {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        for (text, ms) in [("1h 30m", 5_400_000), ("1.5s", 1_500), ("600000000000s", 600_000_000_000_000)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
    }
}
