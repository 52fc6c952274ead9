//! The admin HTTP listener: /metrics for Prometheus, and the routes under /health.
//!
//! It runs on threads of its own and never waits for a shard. Admin reads statistics, it never changes them. It has
//! TLS and authentication only if `millrace.admin.security.protocol` asks for them.

mod balancer;
mod client_stats;
mod cluster_stats;
mod exposition;
mod gate;
mod health;
mod integrity;
mod latency_histogram;
pub(crate) mod links;
mod process;
mod queues;
pub(crate) mod rabbitmq;
mod recent;
mod relays;
mod render;
mod server;
mod shard_stats;
pub mod stats;
mod stats_board;
mod thread_clock;
pub(crate) mod tiers;

pub use client_stats::{GroupLag, Sample};
pub use cluster_stats::{ClusterStats, FollowerStats, ReplicationStats};
pub(crate) use health::Assessment;
pub(crate) use integrity::{RepairStats, ScrubStats};
pub use latency_histogram::LatencyHistogram;
pub(crate) use process::descriptors;
pub(crate) use queues::{AmqpCounters, FeedMetrics, FeedSize, MqttCounters, NamedQueue, QueueMetrics};
pub(crate) use recent::{Flow, Intervals, Recent, Tick};
pub use render::{TOPICS_MAX, render_metrics};
pub(crate) use server::metrics_page;
pub use server::{AdminServer, Readiness};
pub use shard_stats::{
    ApiStats, ErrorStats, OfflineStats, PartitionStats, ShardExtras, ShardStats, StatsSource, TopicStats,
};
pub use stats_board::StatsBoard;

#[cfg(test)]
mod grammar;
