//! Replication as pure state machines: `step(input, now) -> actions`.
//!
//! [`PartitionReplica`] is one replica of one partition on its broker; [`PartitionRecord`] is what the controller has on
//! record about the partition, with the changes that it may make. Together they are the durability rule
//! (docs/internals/replication.md); tests/model steps both through crashes, lost disks and late messages. [`quorum`] replicates the
//! metadata log among the voters, [`lane`] the records of all other logs, both over connections that begin as [`link`] says.
//!
//! This crate sees no clock, file, socket, thread, hash order or wire type; a `clippy.toml` beside it
//! forbids the common ways in. No other crate computes a high watermark.
#![forbid(unsafe_code)]

mod ack_rule;
mod config;
mod error;
mod follower;
mod input;
mod joining;
mod lag;
pub mod lane;
mod leader;
pub mod link;
mod mutant;
mod partition_record;
mod partition_replica;
mod progress;
pub mod quorum;
mod reassignment;
mod record_requests;
mod requests;
pub mod rollback;
mod sessions;
mod time;

#[cfg(test)]
mod link_test;
#[cfg(test)]
mod partition_record_test;
#[cfg(test)]
mod partition_replica_test;
#[cfg(test)]
mod reassignment_test;

pub use ack_rule::AckRule;
pub use config::{Acks, Durability, ReplicaConfig};
pub use error::{MalformedFrame, RecordError, ReplicationError};
pub use follower::Replacement;
pub use input::{Action, AttachAt, Input, IsrProposal, Role, Settle};
pub use lag::{FollowerLag, LagLimits};
#[cfg(any(test, feature = "mutants"))]
pub use mutant::{Mutant, plant};
pub use partition_record::{BrokerState, Brokers, DurableSet, PartitionRecord, RecoveryReport};
pub use partition_replica::PartitionReplica;
pub use progress::Progress;
pub use reassignment::Moves;
pub use sessions::{BrokerRole, Heartbeat, SessionError, Sessions};
pub use time::Millis;
