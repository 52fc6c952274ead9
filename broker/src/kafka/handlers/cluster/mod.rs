//! The APIs for brokers, the quorum, replica placement and client telemetry.

pub mod add_raft_voter;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod describe_cluster;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod elect_leaders;
pub mod get_telemetry_subscriptions;
pub mod list_partition_reassignments;
pub mod push_telemetry;
pub mod remove_raft_voter;
pub(crate) mod telemetry;
pub mod unregister_broker;
pub mod update_features;
