//! How far a run can be trusted: whether it kept its rate, how late its sends were, and what became of its records.
//!
//! Every report says so in the same words. What a run cannot know is told as unknown, never as zero.

use hdrhistogram::Histogram;

use crate::clock::{Nanos, SECOND, seconds};
use crate::report::{milliseconds, ratio};
use crate::verify::Violations;

/// What a paced run was asked for and what became of it, in the measured window.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// Records per second.
    pub(crate) asked: u64,
    /// Length of the window.
    pub(crate) elapsed: Nanos,
    /// Records after which the run ends.
    pub(crate) records_max: Option<u64>,
    /// Records sent.
    pub(crate) sent: u64,
    /// Records acknowledged.
    pub(crate) acknowledged: u64,
}

impl Pace {
    /// Whether sending or acknowledging fell behind by more than one percent or, in short runs, a tenth of a second.
    pub(crate) fn is_kept(&self) -> bool {
        let due = u128::from(self.asked) * u128::from(self.elapsed) / u128::from(SECOND);
        let due = u64::try_from(due).unwrap_or(u64::MAX).min(self.records_max.unwrap_or(u64::MAX));
        let tolerance = (due / 100).max(self.asked / 10);
        self.sent.min(self.acknowledged).saturating_add(tolerance) >= due
    }

    /// For people.
    pub(crate) fn words(&self) -> String {
        let (sent, acknowledged) = self.rates();
        let figures = format!("asked {}/s, sent {sent:.0}/s, acknowledged {acknowledged:.0}/s", self.asked);
        if self.is_kept() { figures } else { format!("{figures}: {NOT_KEPT}") }
    }

    /// Members of a JSON object.
    pub(crate) fn json(&self) -> String {
        let (sent, acknowledged) = self.rates();
        let kept = self.is_kept();
        let warning = if kept { String::new() } else { format!(",\"warning\":\"{NOT_KEPT}\"") };
        format!(
            "\"rate_asked\":{},\"rate_sent\":{sent:.1},\"rate_acknowledged\":{acknowledged:.1},\
             \"rate_kept\":{kept}{warning}",
            self.asked
        )
    }

    fn rates(&self) -> (f64, f64) {
        let elapsed_s = seconds(self.elapsed);
        (ratio(self.sent, elapsed_s), ratio(self.acknowledged, elapsed_s))
    }
}

/// How late sends were, for people; `None` in a closed loop.
pub(crate) fn lateness_cells(histogram: Option<&Histogram<u64>>) -> String {
    let Some(histogram) = histogram else {
        return "not applicable: no fixed rate, the broker sets the pace".into();
    };
    if histogram.is_empty() {
        return "unknown: nothing was sent in the window".into();
    }
    let [p50, p99, max] = lateness(histogram);
    format!("p50 {p50:.3} p99 {p99:.3} max {max:.3} ms")
}

/// How late sends were, for machines.
pub(crate) fn lateness_json(histogram: Option<&Histogram<u64>>) -> String {
    let Some(histogram) = histogram.filter(|histogram| !histogram.is_empty()) else { return "null".into() };
    let [p50, p99, max] = lateness(histogram).map(|ms| ms * 1e3);
    format!("{{\"p50\":{p50:.1},\"p99\":{p99:.1},\"max\":{max:.1}}}")
}

/// What became of the records, for people; `None` if nothing was read and judged.
pub(crate) fn loss_cells(violations: Option<&Violations>) -> String {
    match violations.map(Violations::losses) {
        Some([lost, duplicated, reordered]) => {
            format!("{lost} lost, {duplicated} duplicated, {reordered} out of order")
        }
        None => "unknown: no record was read back and verified".into(),
    }
}

/// What became of the records, as members of a JSON object.
pub(crate) fn loss_json(violations: Option<&Violations>) -> String {
    let counts = violations.map(Violations::losses);
    let [lost, duplicated, reordered] =
        counts.map_or(["null"; 3].map(String::from), |counts| counts.map(|count| count.to_string()));
    format!("\"lost\":{lost},\"duplicated\":{duplicated},\"out_of_order\":{reordered}")
}

fn lateness(histogram: &Histogram<u64>) -> [f64; 3] {
    [histogram.value_at_quantile(0.5), histogram.value_at_quantile(0.99), histogram.max()].map(milliseconds)
}

const NOT_KEPT: &str = "this run did not keep its rate, so its latencies reflect overload";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_falls_behind_says_so() {
        let check = |seconds: u64, records_max, sent, acknowledged, kept: bool| {
            let pace = Pace { asked: 1_000, elapsed: seconds * SECOND, records_max, sent, acknowledged };
            assert_eq!(pace.is_kept(), kept, "{pace:?}");
            assert_eq!(pace.words().contains("did not keep its rate"), !kept);
            assert_eq!(pace.json().contains("\"warning\""), !kept);
        };
        check(10, None, 10_000, 10_000, true);
        check(10, None, 10_000, 9_900, true); // What is under way when the window closes.
        check(10, None, 9_800, 9_800, false);
        check(10, None, 10_000, 9_000, false); // Everything was sent, and the broker lags behind.
        check(100, None, 99_000, 99_000, true);
        check(100, None, 98_900, 98_900, false);
        check(10, Some(50), 50, 50, true);
    }

    #[test]
    fn what_is_not_known_is_not_zero() {
        assert_eq!(loss_json(None), "\"lost\":null,\"duplicated\":null,\"out_of_order\":null");
        assert!(loss_cells(None).contains("unknown"));
        let violations =
            Violations { lost: 1, acked_lost: 2, duplicated: 4, reordered: 5, ..Violations::default() };
        assert_eq!(loss_json(Some(&violations)), "\"lost\":3,\"duplicated\":4,\"out_of_order\":5");
        assert_eq!(loss_cells(Some(&violations)), "3 lost, 4 duplicated, 5 out of order");
        let empty = crate::meter::histogram().unwrap();
        assert_eq!((lateness_json(None), lateness_json(Some(&empty))), ("null".into(), "null".into()));
    }
}
