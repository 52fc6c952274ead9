//! Reads the files of RabbitMQ and Mosquitto, and translates them into settings and requests for Millrace.
//!
//! A translation never grants more than its source: a listener or rule whose restriction has no equivalent is left out. Notes and errors
//! name files, lines and keys, but no value that could be a secret.
#![forbid(unsafe_code)]

mod files;
mod mosquitto;
mod rabbitmq;
mod translation;

pub use files::{Error, read_definitions};
pub use mosquitto::Mosquitto;
pub use rabbitmq::Rabbitmq;
pub use translation::Translation;
