//! The balancer's settings, and the periods that follow from them.

use std::collections::BTreeSet;

use crate::Mode;

/// The `millrace.balancer.*` settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// What the balancer may do.
    pub mode: Mode,
    /// The time over which traffic is averaged.
    pub window_ms: u64,
    /// How far a broker's traffic may be above the mean.
    pub threshold_percent: u32,
    /// Traffic is not balanced while the brokers' mean is below this.
    pub min_traffic_bytes_per_s: u64,
    /// Disk use is not balanced while the brokers' mean is below this.
    pub min_disk_bytes: u64,
    /// The share of a broker's disk space above which replicas are moved away.
    pub disk_max_percent: u32,
    /// How long a partition stays in place after a move.
    pub cooldown_ms: u64,
    /// The least time in which partitions with all the cluster's traffic are moved.
    pub pace_ms: u64,
    /// The most moves in progress.
    pub moves_max: usize,
    /// The lowest copy rate of a broker.
    pub throttle_min_bytes_per_s: u64,
    /// The highest copy rate of a broker.
    pub throttle_max_bytes_per_s: u64,
    /// How long a broker is down before its replicas are replaced; `None` for never.
    pub replace_after_ms: Option<u64>,
    /// Nothing is replaced while more than this share of the brokers, and more than one, is down.
    pub replace_max_percent: usize,
    /// Topics that move only off a broker that is gone.
    pub excluded_topics: BTreeSet<String>,
    /// Whether the controller returns leaderships to the first replicas.
    pub elects_preferred: bool,
}

impl Settings {
    /// The time between two load reports, or two plans, that cover this many partitions.
    #[must_use]
    pub fn report_interval_ms(&self, partitions: usize) -> u64 {
        (self.window_ms / 30).clamp(250, 60_000).max(partitions as u64 / 2)
    }

    /// The time between two progress reports while replicas are copied.
    #[must_use]
    pub fn progress_interval_ms(&self) -> u64 {
        self.report_interval_ms(0).min(1_000)
    }

    /// The period of the short average, and the least time that an imbalance must last.
    pub(crate) fn short_window_ms(&self) -> u64 {
        (self.window_ms / 5).max(750)
    }

    /// How long a copy may make no progress.
    pub(crate) fn stall_ms(&self) -> u64 {
        self.window_ms.clamp(30_000, 600_000)
    }
}
