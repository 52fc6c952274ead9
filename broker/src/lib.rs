//! Puts the broker together: shards, one handler per Kafka API, coordinators, controller, settings,
//! admin HTTP. Wire types stop at the handlers' door; inside, `model` nouns.
#![forbid(unsafe_code)]

pub mod admin;
pub mod api;
pub mod cli;
pub mod clients;
pub mod config;
pub mod controller;
pub mod coordination;
pub mod lanes;
mod legacy;
pub mod logging;
pub mod mesh;
pub mod metadata;
mod mutant;
pub mod node;
pub mod peers;
pub mod quotas;
pub mod replicas;
pub mod stats;
pub mod transport;

#[cfg(any(test, feature = "mutants"))]
pub use mutant::{Mutant, plant};
