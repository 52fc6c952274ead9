//! A node from its start to its stop: what it may use, its process, its shards.

mod address;
mod admin_access;
mod cluster_view;
mod contacts;
mod cordon;
mod dedicated_controller;
mod disk_watch;
mod formatted;
mod founding;
mod join;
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
mod securing;
pub mod shard;
pub mod simulated;
pub mod start;
pub mod stats_publisher;
pub mod stop;
mod supervisor;
