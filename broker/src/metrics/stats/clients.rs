//! What clients have last pushed of their own metrics (KIP-714).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::Uuid;
use runtime::Monotonic;

use crate::metrics::Sample;

/// What is kept of one client, and of all; the rest is left out.
pub(super) const CLIENT_BYTES_MAX: usize = 1 << 20;
const BYTES_MAX: usize = 32 << 20;

/// Samples by the instance ids of clients.
#[derive(Debug, Default)]
pub struct ClientMetrics {
    pushed: BTreeMap<Uuid, Pushed>,
    bytes: usize,
}

#[derive(Debug)]
struct Pushed {
    samples: Arc<[Sample]>,
    bytes: usize,
    at: Monotonic,
    until: Monotonic,
}

impl ClientMetrics {
    /// Keep samples for three intervals, as far as there is room; `false` if they come too soon.
    pub fn push(
        &mut self,
        client: Uuid,
        mut samples: Vec<Sample>,
        interval: Duration,
        is_last: bool,
        now: Monotonic,
    ) -> bool {
        if !is_last && self.pushed.get(&client).is_some_and(|before| now < before.at + interval / 2) {
            return false;
        }
        self.bytes -= self.pushed.remove(&client).map_or(0, |before| before.bytes);
        samples.sort_by(|a, b| a.labels.cmp(&b.labels));
        samples.dedup_by(|a, b| a.labels == b.labels);
        let bytes = samples.iter().map(Sample::bytes).sum();
        if bytes > 0 && self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            self.pushed.insert(
                client,
                Pushed { samples: samples.into(), bytes, at: now, until: now + interval * 3 },
            );
        }
        true
    }

    /// Forget clients that have gone; yield the samples of each other one.
    pub fn current(&mut self, now: Monotonic) -> Vec<Arc<[Sample]>> {
        self.pushed.retain(|_, pushed| now < pushed.until);
        self.bytes = self.pushed.values().map(|pushed| pushed.bytes).sum();
        self.pushed.values().map(|pushed| Arc::clone(&pushed.samples)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushes_are_bounded_in_rate_room_and_time() {
        let (mut metrics, second) = (ClientMetrics::default(), Duration::from_secs(1));
        let sample = Sample { labels: [("a".into(), "x".repeat(BYTES_MAX / 3))].into(), value: 1.0 };
        let taken = [1, 1, 2, 3].map(|client| {
            metrics.push(Uuid([client; 16]), vec![sample.clone(); 2], second, false, Monotonic(0))
        });
        assert_eq!(taken, [true, false, true, true]);
        assert_eq!(
            [2, 3].map(|seconds| metrics.current(Monotonic(0) + second * seconds).concat().len()),
            [2, 0]
        );
    }
}
