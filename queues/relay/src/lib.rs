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

/// One of a relay's two connections: 0 or 1.
pub type End = usize;

/// A relay's kind, virtual host and name.
pub type RelayId = (Kind, std::sync::Arc<str>, std::sync::Arc<str>);
