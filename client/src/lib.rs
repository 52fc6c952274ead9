//! A blocking Kafka-protocol client and its queries, for the command line and the console.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "these items were private to the command line")]

pub mod brokers;
mod client;

pub use client::{Client, Refused, check, name_of};

/// Where the first connection to a cluster goes.
pub trait Bootstrap {
    /// Connect to any broker of the cluster.
    ///
    /// # Errors
    /// No broker can be reached.
    fn connect(&self) -> anyhow::Result<Client>;
}
