//! Load for any AMQP 0-9-1 broker. Each command logs in as guest and prints one line of JSON.

mod connection;
pub(crate) mod fleet;
mod flow;
mod frame;
pub(crate) mod messages;
pub(crate) mod queues;

use clap::Args;

/// The broker under load.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The broker's AMQP listener.
    #[arg(long, default_value = "127.0.0.1:5672")]
    address: String,
    /// The virtual host.
    #[arg(long, default_value = "/")]
    vhost: String,
    /// Report the CPU time of these processes.
    #[arg(long, value_delimiter = ',')]
    broker_pid: Vec<u32>,
}
