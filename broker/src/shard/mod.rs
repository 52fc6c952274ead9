//! What a shard offers to every protocol front end, and the messages between shards.

pub(crate) mod access_changes;
pub(crate) mod append_gate;
pub(crate) mod controller_requests;
pub(crate) mod growth;
pub mod memory;
pub mod services;
pub mod shard_message;
