//! A node from its start to its stop: what it may use, its process, its shards.

mod address;
mod admin_access;
mod ballast;
mod blocked_threads;
mod cache_shares;
mod contacts;
mod cordon;
mod dedicated_controller;
mod disk_watch;
mod exposure;
mod formatted;
mod founding;
mod health_watch;
mod join;
mod kafka_shares;
mod load_reports;
mod metadata_repair;
mod newcomer;
mod partition_moves;
mod presence;
pub mod process;
mod publishing;
mod queue_ports;
mod queue_stats;
mod queues;
mod registration;
mod replica_places;
mod rollback;
mod securing;
pub mod shard;
pub mod simulated;
#[cfg(feature = "mutants")]
pub mod simulated_operator;
pub mod start;
pub mod stats_publisher;
pub mod stop;
mod supervisor;
