//! Groups whose coordinator assigns, which Kafka calls modern: consumer groups (KIP-848) and share groups (KIP-932).
//!
//! Members, their subscriptions and the topics give the group an epoch; an assignor computes a target for each member in that epoch; each
//! member moves to its target by its own heartbeats.
//!
//! Invariant:
//! - in a consumer group no partition is assigned to, or being revoked from, two members;
//! - a member hears of nothing that is not committed: each change names its [`Entry`], which stays due until an append of it has succeeded.

mod assignors;
mod classic_members;
mod downgrade;
mod group;
mod heartbeat;
mod life;
mod patterns;
mod records;
mod targets;
mod upgrade;

pub(super) use downgrade::Inherited;
pub(super) use group::{Entry, ModernGroup};
pub(crate) use patterns::{MatchJob, MatchResult};
