//! Scenarios and properties of the group coordinator.

mod admin;
mod consumer_groups;
mod copied_offsets;
mod migration;
mod offsets;
mod patterns;
mod properties;
mod rebalances;
mod recovery;
mod share_state;
mod static_members;
mod streams_groups;
mod world;
