//! Shovels and MQTT bridges of the Millrace broker, without I/O. Both are *relays*: clients of two brokers, which acknowledge a message
//! to one after the other has confirmed it. docs/internals/relays.md describes the design.
//!
//! A [`Definition`] is read from JSON. A [`Relay`] runs it: it says which connections must exist, takes their input and returns their output.
#![forbid(unsafe_code)]

mod bridge;
mod definition;
mod endpoint;
mod fields;
mod liveness;
mod machine;
pub mod mutant;
mod relay;
mod shovel;
mod status;
#[cfg(test)]
mod tests;
mod window;

pub use definition::{Definition, Kind};
pub use endpoint::{Endpoint, Remote};
pub use fields::table_from_json;
pub use relay::{Context, Relay};
pub use status::{Counts, State, Status};

/// An error is a clause for the operator. It never contains a secret.
pub type Result<T = ()> = std::result::Result<T, String>;

/// One of a relay's connections. Messages move between 0 and 1, and a bridge reads its cluster's retained messages over 2.
pub type End = usize;

/// The most connections of a relay.
pub const ENDS_MAX: usize = 3;

/// A relay's kind, virtual host and name.
pub type RelayId = (Kind, std::sync::Arc<str>, std::sync::Arc<str>);
