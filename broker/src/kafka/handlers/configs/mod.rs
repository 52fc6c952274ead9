//! The APIs for settings and quotas.

pub mod alter_client_quotas;
pub mod alter_configs;
mod backup;
mod balancer;
pub(crate) mod config_changes;
pub(crate) mod config_resources;
pub(crate) mod connections;
mod dependents;
pub mod describe_client_quotas;
pub mod describe_configs;
mod health;
pub mod incremental_alter_configs;
mod last_rebalance;
mod links;
pub mod list_config_resources;
pub(crate) mod loggers;
mod routes;
pub(crate) mod scheduled;
pub(crate) mod scrub;
pub(crate) mod store_trial;
