//! Message rates, from the counters that earlier requests saw. Nothing is sampled while no client asks.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use queue_types::{QueueId, QueueStats};
use serde_json::{Value as Json, json};
use topology::Queue;

use crate::embedded::Flow;
use crate::json::merge;
use crate::{QueueState, Result, Session};

/// A request that finds no earlier sample takes two, this far apart.
const FIRST_INTERVAL: Duration = Duration::from_millis(200);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLE_LIFETIME: Duration = Duration::from_mins(5);
const QUEUES_MAX: usize = 100_000;

const GAUGES: [&str; 3] = ["messages", "messages_ready", "messages_unacknowledged"];
const COUNTERS: [&str; 4] = ["publish", "deliver_get", "redeliver", "ack"];
const FIGURES: usize = GAUGES.len() + COUNTERS.len();

/// The gauges and counters of one or more queues, and their change per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Figures {
    values: [u64; FIGURES],
    rates: [f64; FIGURES],
}

impl Figures {
    pub(crate) fn add(&mut self, other: &Self) {
        for at in 0..FIGURES {
            self.values[at] += other.values[at];
            self.rates[at] += other.rates[at];
        }
    }

    fn render(&self, names: &[&str], first: usize) -> Json {
        let fields = names.iter().zip(first..).flat_map(|(&name, at)| {
            let rate = (self.rates[at] * 10.0).round() / 10.0;
            [(name.to_owned(), json!(self.values[at])), (format!("{name}_details"), json!({"rate": rate}))]
        });
        fields.collect()
    }

    pub(crate) const fn flow(&self) -> Flow {
        let [.., publish_rate, deliver_rate, _, ack_rate] = self.rates;
        Flow { publish_rate, deliver_rate, ack_rate }
    }

    pub(crate) fn gauges(&self) -> Json {
        self.render(&GAUGES, 0)
    }

    pub(crate) fn counters(&self) -> Json {
        self.render(&COUNTERS, GAUGES.len())
    }

    pub(crate) fn to_json(self) -> Json {
        merge(self.gauges(), json!({"message_stats": self.counters()}))
    }
}

/// Add the `samples` that `lengths_age` asks for to a queue. No history is kept, so each length has only the current one.
pub(crate) fn add_length_samples(queue: &mut Json) {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * 1000;
    for name in GAUGES {
        if let Some(length) = queue[name].as_u64() {
            queue[format!("{name}_details")]["samples"] = json!([{"sample": length, "timestamp": now_ms}]);
        }
    }
}

#[derive(Clone, Copy)]
struct Sample {
    time: Instant,
    values: [u64; FIGURES],
}

#[derive(Default)]
struct History {
    /// The baseline of each queue's rates, and the sample that will replace it.
    queues: BTreeMap<QueueId, [Sample; 2]>,
    pruned: Option<Instant>,
}

impl History {
    /// Also returns whether this is the first sample of a queue that has been used.
    fn observe(&mut self, queue: QueueId, stats: &QueueStats, now: Instant) -> (Figures, bool) {
        if self.pruned.is_none_or(|time| now - time > SAMPLE_INTERVAL) {
            self.queues.retain(|_, [_, newer]| now - newer.time < SAMPLE_LIFETIME);
            self.pruned = Some(now);
        }
        let &QueueStats { ready, unacked, published, delivered, redelivered, acked, .. } = stats;
        let values =
            [ready + unacked + stats.delayed, ready, unacked, published, delivered, redelivered, acked];
        let (sample, mut figures) = (Sample { time: now, values }, Figures { values, ..Figures::default() });
        // Counters restart when a store gets a new leader.
        let continues = |earlier: &Sample| (GAUGES.len()..FIGURES).all(|at| earlier.values[at] <= values[at]);
        let Some([older, newer]) = self.queues.get_mut(&queue).filter(|[_, newer]| continues(newer)) else {
            self.queues.remove(&queue);
            let is_kept = values != [0; FIGURES] && self.queues.len() < QUEUES_MAX;
            self.queues.extend(is_kept.then_some((queue, [sample; 2])));
            return (figures, is_kept);
        };
        if now - newer.time >= SAMPLE_INTERVAL {
            *older = std::mem::replace(newer, sample);
        }
        let seconds = (now - older.time).max(FIRST_INTERVAL).as_secs_f64();
        figures.rates = std::array::from_fn(|at| (values[at] as f64 - older.values[at] as f64) / seconds);
        (figures, false)
    }
}

#[derive(Default)]
pub(crate) struct Rates(Mutex<History>);

impl Rates {
    pub(crate) const fn for_request(&self) -> RequestRates<'_> {
        RequestRates { shared: self, has_waited: Cell::new(false) }
    }
}

pub(crate) struct RequestRates<'a> {
    shared: &'a Rates,
    has_waited: Cell<bool>,
}

impl RequestRates<'_> {
    /// The state and the figures of each queue. If it `needs_rates`, a request may pause once for a second sample.
    pub(crate) fn measure(
        &self,
        session: &dyn Session,
        queues: &[&Arc<Queue>],
        needs_rates: bool,
    ) -> Result<Vec<(QueueState, Figures)>> {
        let states = session.queue_states(queues.iter().map(|queue| queue.target.clone()).collect())?;
        let mut history = self.shared.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, mut lacks_baseline, mut measured) = (Instant::now(), false, Vec::new());
        for (queue, state) in queues.iter().zip(states) {
            let (figures, is_first) =
                state.stats.map(|stats| history.observe(queue.id, &stats, now)).unwrap_or_default();
            lacks_baseline |= is_first;
            measured.push((state, figures));
        }
        drop(history);
        if needs_rates && lacks_baseline && !self.has_waited.replace(true) {
            std::thread::sleep(FIRST_INTERVAL);
            return self.measure(session, queues, false);
        }
        Ok(measured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_the_counters_and_restart_with_them() {
        let (mut history, start) = (History::default(), Instant::now());
        for (second, published, rate, is_first) in [
            (0, 0, 0.0, false),
            (1, 100, 0.0, true),
            (3, 120, 10.0, false),
            (31, 700, 20.0, false),
            (61, 700, 0.0, false),
            (62, 5, 0.0, true),
            (64, 10, 2.5, false),
            (1000, 99, 0.0, true),
        ] {
            let stats = QueueStats { published, ..QueueStats::default() };
            let (figures, first) = history.observe(QueueId(1), &stats, start + Duration::from_secs(second));
            assert_eq!(
                (figures.counters()["publish_details"]["rate"].as_f64(), first),
                (Some(rate), is_first),
                "{second}"
            );
        }
    }
}
