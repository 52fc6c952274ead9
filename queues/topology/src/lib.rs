//! Virtual hosts, exchanges, queues, bindings, policies and MQTT subscriptions of the Millrace broker.
//!
//! A [`RoutingTable`] is one version of them. [`decide()`] turns a [`Change`] into the [`Record`]s that lead to the next version, and
//! [`cluster`] brings those to every broker. Nothing here does I/O or reads a clock.
#![forbid(unsafe_code)]

mod apply;
mod change;
mod checks;
pub mod cluster;
mod decide;
mod definitions;
mod error;
mod exchange;
mod hashing;
mod limit;
pub mod mqtt;
pub mod mutant;
pub mod names;
mod ownership;
mod parameter;
mod policy;
mod policy_pattern;
mod queue_arguments;
mod record;
mod routed;
mod routes;
mod routing;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod topic_trie;
mod vhost;

pub use change::{Applied, Change, Naming};
pub use decide::{Capacity, Decision, decide, precheck};
pub use definitions::{
    Binding, Destination, ExchangeSpec, Name, Owner, PolicyKind, PolicySpec, Queue, QueueSpec, VhostSpec,
};
pub use error::{Error, ErrorKind};
pub use exchange::Exchange;
pub use limit::VhostLimit;
pub use ownership::{Author, MAKERS_MAX, Maker, OwnedRoute, Rights, RouteId};
pub use parameter::Parameter;
pub use policy::Policy;
pub use queue_arguments::max_age_ms;
pub use record::{FormatError, Key, Record, decode, encode};
pub use routing::{DELAY_MS_MAX, Hop};
pub use table::RoutingTable;
pub use vhost::Vhost;
