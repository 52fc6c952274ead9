//! The partitions that a shard hosts, what this node is to each, and everybody who waits for them.

mod acks;
mod census;
mod changes;
mod deferred;
mod error;
mod feed;
pub mod fetch_waits;
mod handover;
mod lease;
mod load;
mod log_changes;
mod moves;
pub mod offline_partitions;
mod opening;
mod partition;
mod producer_starts;
mod readded;
mod reopening;
mod repairs;
mod replica_manager;
mod replica_state;
#[cfg(test)]
mod replica_state_test;
mod replica_stats;
mod replica_tasks;
mod review;
mod stale_logs;
mod strays;
mod throttles;
mod transactions;
mod unrouted_batches;

pub use acks::AckWait;
pub use changes::Changes;
pub use error::{CurrentLeader, PartitionError};
pub use feed::{Attach, Batches, LaneId, News, read_batches};
pub use fetch_waits::FetchWait;
pub(crate) use handover::Released;
pub use moves::move_note;
pub use partition::Partition;
pub use producer_starts::{ProducerStarts, SentBatch};
pub(crate) use repairs::Damaged;
pub use replica_manager::{LeadershipSubscriber, Owns, ReplicaManager};
pub use replica_stats::ReplicaStats;
pub use replica_tasks::ControllerRequests;
pub use throttles::{Throttle, Throttles};
pub use transactions::Verified;
