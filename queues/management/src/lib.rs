//! The part of RabbitMQ's management HTTP API that tools use: routes, JSON, paging and definitions files.
//!
//! It runs on the threads of [`admin::Server`], and reaches the broker through [`Backend`] and [`Session`].
#![forbid(unsafe_code)]

mod accounts;
mod backend;
mod browser;
mod call;
mod clients;
mod components;
mod definitions;
pub mod embedded;
mod input;
mod json;
mod limits;
mod listing;
mod permissions;
mod rates;
mod reply;
mod resources;
mod routes;
mod service;
mod storage;
mod url;

pub use accounts::{LoginSettings, UserChange};
pub use backend::{
    AccessRules, AclChange, Backend, ConnectionFilter, Consumption, Context, Holder, Login, Need, NodeState,
    QueueState, Removal, Session,
};
pub use browser::BrowserGuard;
pub use clients::{ChannelInfo, ConnectionInfo, ConsumerInfo, MqttClient};
pub use definitions::{load as load_definitions, preview as preview_definitions};
pub use reply::{Error, Result};
pub use service::Management;
pub use storage::{DelayedMessage, DelayedMqtt, Inventory, StorageUsage, UsageKind};
pub use url::escape;
