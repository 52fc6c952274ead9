//! `millrace import`: the users, permissions and settings of other brokers. The crate `import` reads their files.

mod files;
mod kafka;

use clap::{Args, Subcommand};

/// `millrace import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(subcommand)]
    source: Source,
}

#[derive(Debug, Subcommand)]
enum Source {
    /// Apply the users, permissions and topology of definitions files, and print the settings for rabbitmq.conf.
    Rabbitmq(files::FileArgs),
    /// Apply the users and rules of password and ACL files, and print the settings for mosquitto.conf.
    Mosquitto(files::FileArgs),
    /// Copy the SCRAM users from a copy of Kafka's metadata directory.
    Kafka(kafka::DirectoryArgs),
}

impl ImportArgs {
    /// Run the command.
    ///
    /// # Errors
    /// A file is malformed, or the broker cannot be reached or refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        match &self.source {
            Source::Rabbitmq(args) => args.rabbitmq(),
            Source::Mosquitto(args) => args.mosquitto(),
            Source::Kafka(args) => args.run(),
        }
    }
}
