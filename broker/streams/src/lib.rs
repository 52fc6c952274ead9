//! A streams group (KIP-1071) as a pure state machine. Kafka's requests go in, and its responses and records come out.
//!
//! The members, the topics and the settings give a [`Group`] its epoch. The assignor computes a target for each member in that epoch,
//! and each member moves to its target with its own heartbeats.
//!
//! Invariants, provided that the caller commits [`Group::take_unwritten`] before it sends a response:
//! - a task is active on at most one member;
//! - a process has at most one copy of a task, because its threads share a state directory.
#![forbid(unsafe_code)]

mod assignor;
mod context;
mod describe;
mod description;
mod group;
mod heartbeat;
mod layout;
mod member;
mod mutant;
mod rebalance;
mod records;
mod request;
mod response;
mod targets;
mod task;
mod topology;

#[cfg(test)]
mod tests;

pub use context::{Context, Error, Settings};
pub use description::Description;
pub use group::{Cause, Group, Rebalance};
pub use mutant::Mutant;
#[cfg(any(test, feature = "mutants"))]
pub use mutant::plant;
pub use records::{Entry, Record, group_of};
pub use request::Heartbeat;
pub use response::Reply;
pub use targets::{Job, Targets};
pub use topology::topics_of;
