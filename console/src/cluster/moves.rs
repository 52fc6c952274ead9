//! The moves in progress, with the bytes copied and the time left.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use client::cluster::Key;
use serde::Serialize;
use serde_json::json;

use crate::statistics::{self, REPLICAS_MAX, Replica};
use crate::{Call, Reply, Result};

/// The speed of a move is its average over this time, from samples that are at least [`SPACING`] apart.
const WINDOW: Duration = Duration::from_secs(30);
const SPACING: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
struct Progress {
    /// The leader's size, once for each new replica.
    bytes: f64,
    copied_bytes: f64,
    /// How fast the remainder shrinks, so new records are accounted for.
    bytes_per_s: Option<f64>,
    seconds_left: Option<f64>,
}

impl Progress {
    fn new(bytes: f64, copied_bytes: f64, bytes_per_s: Option<f64>) -> Self {
        let seconds_left =
            bytes_per_s.filter(|speed| *speed > 0.0).map(|speed| ((bytes - copied_bytes) / speed).ceil());
        Self { bytes, copied_bytes, bytes_per_s, seconds_left }
    }

    /// Moves share the bandwidth, so the total assumes that the remaining ones speed up as others finish.
    fn plus(self, other: Self) -> Self {
        let speed = self.bytes_per_s.into_iter().chain(other.bytes_per_s).reduce(|a, b| a + b);
        Self::new(self.bytes + other.bytes, self.copied_bytes + other.copied_bytes, speed)
    }
}

/// The bytes that each move had left when the list was last requested.
#[derive(Default)]
struct Samples(BTreeMap<Key, VecDeque<(Instant, f64)>>);

impl Samples {
    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, samples| {
            samples.retain(|(at, _)| now.duration_since(*at) <= WINDOW);
            !samples.is_empty()
        });
    }

    /// `None` if the partition has no running leader.
    fn measure(
        &mut self,
        now: Instant,
        adding: &[i32],
        replicas: &BTreeMap<i32, Replica>,
    ) -> Option<Progress> {
        let leader = replicas.values().find(|replica| replica.leads)?;
        let size = leader.traffic.disk_bytes;
        // Compaction and retention can leave a complete copy smaller than its leader.
        let copied = |copy: &Replica| {
            if copy.log_end >= leader.log_end { size } else { copy.traffic.disk_bytes.min(size) }
        };
        let bytes = size as f64 * adding.len() as f64;
        let copied_bytes =
            adding.iter().filter_map(|node| replicas.get(node)).map(copied).sum::<u64>() as f64;
        Some(Progress::new(bytes, copied_bytes, self.speed(now, &leader.key, bytes - copied_bytes)))
    }

    fn speed(&mut self, now: Instant, key: &Key, left: f64) -> Option<f64> {
        if self.0.len() >= 2 * REPLICAS_MAX && !self.0.contains_key(key) {
            return None;
        }
        let samples = self.0.entry(key.clone()).or_default();
        if samples.back().is_none_or(|(at, _)| now.duration_since(*at) >= SPACING) {
            samples.push_back((now, left));
        }
        let (at, earlier) = samples.front().filter(|_| samples.len() > 1)?;
        Some((earlier - left) / now.duration_since(*at).as_secs_f64())
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (super::view(call)?, call.listing()?);
    let replicas = statistics::replicas(call, view.moves.keys().cloned())?;
    let samples = call.state::<Mutex<Samples>>();
    let (mut samples, now) = (samples.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
    samples.expire(now);
    let mut rows = Vec::from_iter(view.moves.iter().map(|(key, moving)| {
        (
            key,
            moving,
            replicas.get(key).and_then(|replicas| samples.measure(now, &moving.adding_replicas, replicas)),
        )
    }));
    let total = rows.iter().filter_map(|(.., progress)| *progress).fold(Progress::default(), Progress::plus);
    rows.retain(|((topic, _), ..)| listing.matches(topic));
    let page = listing.page(rows).map(|((topic, partition), moving, progress)| {
        let without =
            |others: &[i32]| Vec::from_iter(moving.replicas.iter().filter(|node| !others.contains(node)));
        json!({
            "topic": topic,
            "partition": partition,
            "from": without(&moving.adding_replicas),
            "to": without(&moving.removing_replicas),
            "progress": progress,
            "waits_for": moving.adding_replicas.iter().find(|node| view.is_unresponsive(**node)),
        })
    });
    let mut reply = json!(page);
    reply["moves"] = json!(view.moves.len());
    reply["progress"] = json!(total);
    reply["throttle"] = json!(view.throttle);
    Reply::json(&reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::Traffic;

    #[test]
    fn the_time_left_accounts_for_new_records() {
        let (mut samples, start) = (Samples::default(), Instant::now());
        let mut measure = |second, leader: u32, copy: u32| {
            let replica = |leads, bytes: u32| {
                let traffic = Traffic { disk_bytes: bytes.into(), ..Traffic::default() };
                Replica { leads, log_end: bytes.into(), traffic, ..Replica::default() }
            };
            let now = start + Duration::from_secs(second);
            samples.expire(now);
            samples
                .measure(now, &[2], &[(1, replica(true, leader)), (2, replica(false, copy))].into())
                .unwrap()
        };
        assert_eq!(measure(0, 1_000, 0).seconds_left, None);
        let gaining = measure(10, 1_100, 300);
        assert_eq!(
            (gaining.copied_bytes, gaining.bytes_per_s, gaining.seconds_left),
            (300.0, Some(20.0), Some(40.0))
        );
        assert_eq!(gaining.plus(Progress::new(200.0, 0.0, None)).seconds_left, Some(50.0));
        let losing = measure(40, 2_000, 900);
        assert_eq!((losing.bytes_per_s, losing.seconds_left), (Some(-10.0), None));
    }
}
