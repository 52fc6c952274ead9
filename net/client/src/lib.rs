//! A blocking Kafka-protocol client and its queries, for the command line and the console.
//!
//! [`Client`] is one connection. [`brokers::Brokers`] finds leaders and coordinators and retries while they change; the
//! other modules build on it. They work with Millrace and with Apache Kafka.
//!
//! The crate prints nothing and escapes nothing: names in results and errors are exactly as the broker sent them.
#![forbid(unsafe_code)]

pub mod acls;
mod address;
pub mod backup;
pub mod balancer;
pub mod brokers;
mod changes;
mod channel;
mod client;
pub mod cluster;
pub mod connections;
pub mod consumer;
mod duration;
mod error;
pub mod feature_level;
pub mod groups;
mod lag;
pub mod links;
mod position;
pub mod producer;
pub mod quotas;
pub mod rebalances;
pub mod routes;
pub mod share_groups;
pub mod topics;
pub mod users;
mod voters;

pub use channel::Relay;
pub use client::Client;
pub use duration::parse_duration;
pub use error::{Error, Result, check, name_of};

/// Where the first connection to a cluster goes.
pub trait Bootstrap {
    /// Connect to any broker of the cluster.
    ///
    /// # Errors
    /// No broker can be reached.
    fn connect(&self) -> Result<Client>;

    /// Called once for a request that has been failing for two seconds and is still being retried.
    fn on_delay(&self, _cause: &Error) {}

    /// How long a leader or a coordinator is waited for.
    fn retry_timeout(&self) -> std::time::Duration {
        std::time::Duration::from_secs(15)
    }
}

/// Addresses as [`Client::connect`] takes them.
impl Bootstrap for String {
    fn connect(&self) -> Result<Client> {
        Client::connect(self)
    }
}

#[cfg(test)]
mod mock_broker;
