//! How fast replicas are copied that an operator has throttled (KIP-73).

use std::time::Duration;

use runtime::{Clock, Effects};

use super::ReplicaManager;
use crate::quotas::{Rate, Usage};

/// What a broker has used of its rates. Shared by all shards.
#[derive(Debug, Default)]
pub struct Throttles([Usage; 3]);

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

impl<E: Effects> ReplicaManager<E> {
    /// Note that so many bytes were copied; yield how long it takes until the rate is kept again.
    pub fn charge(&self, throttle: Throttle, bytes: usize) -> Duration {
        let per_second = match throttle {
            Throttle::Move => self.config().move_bytes_per_s(),
            Throttle::Leader => self.config().leader_bytes_per_s(),
            Throttle::Follower => self.config().follower_bytes_per_s(),
        };
        let rate = Rate { per_second: per_second.max(1) as f64, window: WINDOW, delay_max: DELAY_MAX };
        self.throttles.0[throttle as usize].record(self.effects.clock().now(), bytes as f64, &rate)
    }
}
