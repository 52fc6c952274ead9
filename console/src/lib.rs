//! The web console: its files, its login, and the JSON API under `/api/console/`.
//!
//! It runs on the threads of [`admin::Server`], and reaches the broker through [`Backend`]. Each screen has a module with
//! its own routes. Handlers send ordinary Kafka requests as the logged-in user, so the broker applies ACLs, quotas and auditing.
#![forbid(unsafe_code)]

mod assets;
mod backend;
mod cache;
mod call;
mod command;
mod guard;
mod links;
mod listing;
mod login;
mod prefix;
mod relay;
mod reply;
mod route;
mod service;
mod settings;
mod shared;
mod url;

pub mod cluster;
pub mod groups;
pub mod messages;
pub mod overview;
pub mod queues;
pub mod security;
pub mod statistics;
pub mod topics;

pub use backend::{Attempt, Backend, Event, KAFKA_SUBJECT, Node, Rules, User};
pub use call::Call;
pub use command::Command;
pub use links::MIRRORS_SUBJECT;
pub use listing::{Listing, Page};
pub use login::{LOGIN_SUBJECT, LoginStore};
pub use payload::run_if_decoder;
pub use prefix::is_console_url;
pub use relay::Cluster;
pub use reply::{Error, Int64, Reply, Result};
pub use route::Route;
pub use service::Service;
pub use settings::{Listener, OidcSettings, RegistrySettings, Settings};
pub use shared::{Background, Console};
pub use url::{is_protected_url, is_root_url};
