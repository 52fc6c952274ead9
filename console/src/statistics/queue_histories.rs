//! The last hour of a shard's queues. Pure. Above a limit, only the longest and busiest queues have a history.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use queue_types::{QueueRef, QueueStats};
use serde::{Deserialize, Serialize};

use super::figures::{History, Merge, SPAN_S, STEP_S};

/// The subject of a question that is a [`QueueRef`]. The answer has each shard's history of that queue.
pub const QUEUE_HISTORY_SUBJECT: &str = "queue-history";

/// A history takes up to 16 KiB.
const QUEUES_MAX: usize = 250;
/// A queue's weight falls by one part in so many with each sample, so that a burst stays visible for a while.
const FADING: u64 = 64;

/// One sample of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct QueuePoint {
    /// Ready, unacknowledged and delayed messages.
    pub(crate) depths: [u32; 3],
    /// Published, delivered and acknowledged messages in ten seconds.
    pub(crate) flows: [u32; 3],
}

impl Merge for QueuePoint {
    /// A queue is in one place at a time.
    fn merge(&mut self, other: &Self) {
        *self = *other;
    }
}

#[derive(Debug, Default)]
struct Tracked {
    history: History<QueuePoint>,
    weight: u64,
}

/// The part of a queue's statistics that its history needs.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct QueueSample {
    queue: QueueRef,
    depths: [u32; 3],
    counters: [u64; 3],
}

impl QueueSample {
    /// Take it from the statistics.
    #[must_use]
    pub fn new(queue: QueueRef, stats: &QueueStats) -> Self {
        let depths =
            [stats.ready, stats.unacked, stats.delayed].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        Self { queue, depths, counters: [stats.published, stats.delivered, stats.acked] }
    }
}

/// The histories of one shard.
#[derive(Debug, Default)]
pub struct QueueHistories {
    tracked: BTreeMap<QueueRef, Tracked>,
    /// The counters in the last sample, sorted by queue. Queues without traffic are left out.
    counters: Vec<(QueueRef, [u64; 3])>,
}

impl QueueHistories {
    /// Add a sample of all queues, which was taken `elapsed` after the last one.
    pub fn record(&mut self, unix_s: i64, elapsed: Duration, queues: &[QueueSample]) {
        self.tracked.retain(|_, it| it.history.end() > Some(unix_s - SPAN_S));
        self.tracked.values_mut().for_each(|it| it.weight -= it.weight.div_ceil(FADING));
        let mut others = Vec::new();
        for sample in queues {
            let point = self.point(sample, elapsed);
            match self.tracked.get_mut(&sample.queue) {
                Some(tracked) => tracked.add(unix_s, point),
                None => others.push((sample.queue, point)),
            }
            if others.len() == 8 * QUEUES_MAX {
                keep_heaviest(&mut others);
            }
        }
        keep_heaviest(&mut others);
        self.admit(unix_s, others);
        let used = queues.iter().map(|it| (it.queue, it.counters)).filter(|(_, it)| *it != [0; 3]);
        self.counters = used.collect();
        self.counters.sort_unstable();
    }

    fn point(&self, sample: &QueueSample, elapsed: Duration) -> QueuePoint {
        let found = self.counters.binary_search_by_key(&sample.queue, |it| it.0);
        let (before, now) = (found.map_or([0; 3], |at| self.counters[at].1), sample.counters);
        let flows = std::array::from_fn(|at| {
            // The counters restart when a store gets a new leader.
            let count = now[at].checked_sub(before[at]).unwrap_or(now[at]);
            let ms = elapsed.as_millis().max(1);
            u32::try_from((u128::from(count) * 10_000 + ms / 2) / ms).unwrap_or(u32::MAX)
        });
        QueuePoint { depths: sample.depths, flows }
    }

    /// A queue displaces one that is gone, or has less than half its weight. Similar queues would otherwise keep displacing each other.
    fn admit(&mut self, unix_s: i64, heaviest_first: Vec<(QueueRef, QueuePoint)>) {
        let exists = |it: &Tracked| it.history.end() > Some(unix_s - STEP_S);
        let mut spare = Vec::from_iter(
            self.tracked.iter().map(|(queue, it)| (exists(it).then_some(2 * it.weight), *queue)),
        );
        spare.sort_unstable_by_key(|it| Reverse(*it));
        for (queue, point) in heaviest_first {
            if self.tracked.len() == QUEUES_MAX {
                let Some((_, displaced)) = spare.pop_if(|it| it.0 < Some(weight(&point))) else { return };
                self.tracked.remove(&displaced);
            }
            self.tracked.entry(queue).or_default().add(unix_s, point);
        }
    }

    /// This shard's part of the answer to [`QUEUE_HISTORY_SUBJECT`].
    #[must_use]
    pub fn history(&self, queue: QueueRef) -> impl Serialize + use<> {
        self.tracked.get(&queue).map(|it| it.history.clone()).unwrap_or_default()
    }
}

impl Tracked {
    fn add(&mut self, unix_s: i64, point: QueuePoint) {
        self.weight = self.weight.max(weight(&point));
        self.history.set(unix_s, point);
    }
}

fn weight(point: &QueuePoint) -> u64 {
    point.depths.into_iter().chain(point.flows).map(u64::from).sum()
}

fn keep_heaviest(queues: &mut Vec<(QueueRef, QueuePoint)>) {
    queues.sort_by_key(|(_, point)| Reverse(weight(point)));
    queues.truncate(QUEUES_MAX);
}

#[cfg(test)]
mod tests {
    use queue_types::{QueueId, StoreId};

    use super::*;

    #[test]
    fn a_long_and_a_busy_queue_get_histories_among_100_000() {
        let queue = |id| QueueRef { store: StoreId::Shared(0), id: QueueId(id) };
        let stats = QueueStats { ready: 1, ..QueueStats::default() };
        let mut all = Vec::from_iter((0..100_000).map(|id| QueueSample::new(queue(id), &stats)));
        let (mut histories, step) = (QueueHistories::default(), Duration::from_secs(10));
        for time in [0, 10, 20] {
            histories.record(time, step, &all);
            all[70_000].depths[0] += 50;
            all[90_000].counters[0] += 30;
        }
        let history = |id| &histories.tracked[&queue(id)].history;
        assert_eq!((histories.tracked.len(), history(100).times()), (QUEUES_MAX, vec![0, 10, 20]));
        assert_eq!(history(70_000).at(10).unwrap().depths, [51, 0, 0]);
        assert_eq!(history(90_000).at(20).unwrap().flows, [30, 0, 0]);
        histories.record(20 + SPAN_S, step, &[]);
        assert!(histories.tracked.is_empty() && histories.counters.is_empty());
    }
}
