//! How fast replicas are copied that an operator has throttled (KIP-73), or that the balancer moves.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use runtime::{Clock, Effects};

use super::ReplicaManager;
use crate::quotas::{Rate, Usage};

/// What a broker has used of its rates. Shared by all shards.
#[derive(Debug, Default)]
pub struct Throttles {
    configured: [Usage; 3],
    balancer: Usage,
    /// By the id of the link.
    links: Mutex<BTreeMap<u64, Arc<Usage>>>,
    /// The rate that the balancer has given this broker, or 0.
    balancer_bytes_per_s: AtomicU64,
}

/// One of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Throttle {
    /// `leader.replication.throttled.rate`.
    Leader,
    /// `follower.replication.throttled.rate`.
    Follower,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    Move,
}

/// What a rate gives for so long may be used at once.
const WINDOW: Duration = Duration::from_millis(250);
/// So a rate of 0 that is raised counts soon; one below a batch in this time is exceeded.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The same two for the balancer. Its bursts are shorter, and its rate changes every second.
const BALANCER_WINDOW: Duration = Duration::from_millis(50);
const BALANCER_DELAY_MAX: Duration = Duration::from_secs(5);

impl<E: Effects> ReplicaManager<E> {
    /// What all shards have used of a link's throttle.
    pub(crate) fn link_usage(&self, link: u64) -> Arc<Usage> {
        let mut links = self.throttles.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|_, usage| Arc::strong_count(usage) > 1);
        Arc::clone(links.entry(link).or_default())
    }

    /// Set the rate at which this broker receives the balancer's copies. Without one, the minimum applies.
    pub(crate) fn set_balancer_rate(&self, bytes_per_s: Option<u64>) {
        self.throttles.balancer_bytes_per_s.store(bytes_per_s.unwrap_or(0), Ordering::Relaxed);
    }

    /// As [`ReplicaManager::charge`], for that rate.
    pub(crate) fn charge_balancer(&self, bytes: usize) -> Duration {
        let settings = &self.config().balancer;
        let per_second = match self.throttles.balancer_bytes_per_s.load(Ordering::Relaxed) {
            0 => settings.throttle_min_bytes_per_s.min(settings.throttle_max_bytes_per_s),
            given => given,
        };
        let rate =
            Rate { per_second: per_second as f64, window: BALANCER_WINDOW, delay_max: BALANCER_DELAY_MAX };
        self.throttles.balancer.record(self.effects.clock().now(), bytes as f64, &rate)
    }

    /// Note that so many bytes were copied; yield how long it takes until the rate is kept again.
    pub fn charge(&self, throttle: Throttle, bytes: usize) -> Duration {
        let per_second = match throttle {
            Throttle::Move => self.config().move_bytes_per_s(),
            Throttle::Leader => self.config().leader_bytes_per_s(),
            Throttle::Follower => self.config().follower_bytes_per_s(),
        };
        let rate = Rate { per_second: per_second.max(1) as f64, window: WINDOW, delay_max: DELAY_MAX };
        self.throttles.configured[throttle as usize].record(self.effects.clock().now(), bytes as f64, &rate)
    }
}
