//! Puts the broker together: shards, one handler per Kafka API, coordinators, controller, settings,
//! admin HTTP. Wire types stop at the handlers' door; inside, `model` nouns.
#![forbid(unsafe_code)]

mod access;
mod amqp;
mod backup;
pub mod cli;
pub mod config;
mod console;
pub mod controller;
pub mod coordination;
mod diagnosis;
mod health;
pub mod kafka;
pub mod lanes;
mod legacy;
pub mod listeners;
pub mod logging;
mod management;
pub mod mesh;
pub mod metadata;
pub mod metrics;
mod mirrors;
mod mqtt;
mod mutant;
pub mod node;
pub mod partitions;
pub mod peers;
mod queues;
pub mod quotas;
pub mod replicas;
pub mod shard;
mod tiers;
pub mod transport;

#[doc(hidden)]
pub use legacy::{admin, api, clients, stats};
#[cfg(any(test, feature = "mutants"))]
pub use mutant::{
    Mutant,
    backup::{Mutant as BackupMutant, plant as plant_in_backup},
    links::{Mutant as LinkMutant, plant as plant_in_links},
    plant,
    probe::{Probe, set_probe},
};
