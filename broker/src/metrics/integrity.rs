//! Statistics of the scrubber and of repairs.

use super::exposition::{Exposition, Kind};
use super::shard_stats::ShardExtras;

/// The repairs of one shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RepairStats {
    /// Damaged replicas that are being repaired.
    pub(crate) repairing: u64,
    /// Damaged replicas for which no copy is available.
    pub(crate) without_copy: u64,
    /// Ranges restored since the start, and their bytes.
    pub(crate) ranges: u64,
    pub(crate) bytes: u64,
}

/// The scrubber of a node. Only shard 0 reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ScrubStats {
    /// Bytes of the latest pass: verified, and in all.
    pub(crate) pass_done_bytes: u64,
    pub(crate) pass_bytes: u64,
    /// Since the start: bytes verified, damaged ranges and files found, and passes completed.
    pub(crate) bytes: u64,
    pub(crate) damaged: u64,
    pub(crate) passes: u64,
    /// When the last complete pass began, or else the first one.
    pub(crate) verified_since_ms: i64,
}

type Metric = (&'static str, Kind, &'static str, fn(&ShardExtras) -> u64);

#[rustfmt::skip]
const METRICS: [Metric; 10] = [
    ("millrace_scrub_bytes_total", Kind::Counter, "Bytes that the scrubber has verified.", |it| it.scrub.bytes),
    ("millrace_scrub_damage_total", Kind::Counter, "Damaged ranges and files that the scrubber has found.", |it| it.scrub.damaged),
    ("millrace_scrub_passes_total", Kind::Counter, "Passes that the scrubber has completed in all log directories.", |it| it.scrub.passes),
    ("millrace_scrub_pass_bytes", Kind::Gauge, "Size of the scrubber's latest pass.", |it| it.scrub.pass_bytes),
    ("millrace_scrub_pass_verified_bytes", Kind::Gauge, "The part of the latest pass that is verified.", |it| it.scrub.pass_done_bytes),
    ("millrace_scrub_verified_since_seconds", Kind::Gauge, "Unix time at which the last complete pass began, or else the first pass.", |it| u64::try_from(it.scrub.verified_since_ms / 1_000).unwrap_or(0)),
    ("millrace_repaired_ranges_total", Kind::Counter, "Damaged ranges that were restored from other replicas.", |it| it.repair.ranges),
    ("millrace_repaired_bytes_total", Kind::Counter, "Bytes that were restored from other replicas.", |it| it.repair.bytes),
    ("millrace_repairing_replicas", Kind::Gauge, "Damaged replicas that are being repaired.", |it| it.repair.repairing),
    ("millrace_unrepairable_replicas", Kind::Gauge, "Damaged replicas for which no other broker has sent an intact copy.", |it| it.repair.without_copy),
];

pub(super) fn render(out: &mut Exposition, extras: &[ShardExtras]) {
    for (name, kind, help, value) in METRICS {
        out.family(name, kind, help);
        out.sample(name, &[], extras.iter().map(value).sum::<u64>());
    }
}
