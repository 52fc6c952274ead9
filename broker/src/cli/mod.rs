//! The command line of `millrace`: what can be typed, and the commands that need no running broker.
//! `main` parses it with [`Cli`] and starts the broker for `serve`.

mod allowed_cores;
mod banner;
mod check;
mod doctor;
mod internal_topics;
pub(crate) mod kafka_directory;
mod listen_flags;
mod place_checks;
pub(crate) mod preflight;
mod queue_flags;
mod remote;
mod repair;
mod security_init;
mod security_renewal;
mod serve_args;
pub mod start_plan;
mod trial_start;

use std::path::PathBuf;
use std::process::ExitCode;

use std::io::Write;

use clap::{Args, CommandFactory, Parser, Subcommand};

pub use allowed_cores::{Cores, allowed_cores};
pub(crate) use banner::QueueBanner;
pub use banner::{Banner, DataPlace, IoMode};
pub use check::{Checked, check};
pub use doctor::{Report, diagnose};
pub use internal_topics::describe as describe_record;
pub use remote::backup::BackupArgs;
pub use remote::cluster::{ClusterArgs, PartitionsArgs, Question, ask as ask_cluster};
pub use remote::connection::ConnectionArgs;
pub use remote::import::ImportArgs;
pub use remote::link::LinkArgs;
pub use remote::queue::ShovelArgs;
pub use remote::queue::StorageArgs;
pub use remote::queue::{PolicyArgs, VhostArgs};
pub use remote::quota::QuotaArgs;
pub use remote::support_bundle::SupportBundleArgs;
pub use remote::{Remote, group::GroupArgs, settings::SettingsCommand, topic::TopicArgs};
pub use remote::{acl::AclArgs, queue::ExchangeArgs, queue::MqttArgs, queue::QueueArgs, user::UserArgs};
pub use repair::RepairArgs;
pub use security_init::SecurityArgs;
pub use serve_args::ServeArgs;

/// The version, and the commit of a release build.
pub const VERSION: &str = env!("MILLRACE_VERSION");

/// What was typed.
#[derive(Debug, Parser)]
#[command(
    name = "millrace",
    version = VERSION,
    about = "A broker for Kafka, AMQP and MQTT clients: every acknowledged record is on stable storage",
    after_help = "Without a command, millrace runs the broker, like `millrace serve`.",
    args_conflicts_with_subcommands = true
)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The flags of `serve`, which may be given without naming it.
    #[command(flatten)]
    pub serve: ServeArgs,
}

impl Cli {
    /// The command to run; `serve` where none is named.
    #[must_use]
    pub fn into_command(self) -> Command {
        self.command.unwrap_or(Command::Serve(self.serve))
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the broker
    Serve(ServeArgs),
    /// Check this machine and the data directory, and suggest fixes
    Doctor(ServeArgs),
    /// Validate the settings, and show each value with its source
    Check(CheckArgs),
    /// Show the state of a running cluster, and manage its brokers and replicas
    Cluster(ClusterArgs),
    /// Manage topics, and produce or consume records
    Topic(TopicArgs),
    /// List consumer, share and streams groups, show their lag and reset their offsets
    Group(GroupArgs),
    /// Print the contents of log segments, even damaged ones, without changing them
    DumpLog(DumpLogArgs),
    /// Explain a setting, list all settings, or get and set those of a running cluster
    Config(ConfigArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Print the manual page, for man -l
    Man,
}

/// What `check` takes.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The options of `serve`
    #[command(flatten)]
    pub serve: ServeArgs,
    /// Also show the settings that have their default values
    #[arg(long)]
    pub all: bool,
}

/// What `completions` takes.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell to print the script for
    pub shell: clap_complete::Shell,
}

/// What makes a shell complete our command lines.
#[must_use]
pub fn complete(shell: clap_complete::Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "millrace", &mut script);
    script
}

/// The manual page, in roff.
///
/// # Errors
/// None while it is written to memory.
pub fn manual() -> std::io::Result<Vec<u8>> {
    let mut page = Vec::new();
    let mut command = command();
    clap_mangen::Man::new(command.clone()).render(&mut page)?;
    // One page for all: what each command takes follows.
    command.build();
    for command in command.get_subcommands().filter(|command| command.get_name() != "help") {
        let part = clap_mangen::Man::new(command.clone());
        writeln!(page, ".SH \"MILLRACE {}\"", command.get_name().to_uppercase())?;
        part.render_description_section(&mut page)?;
        part.render_options_section(&mut page)?;
    }
    Ok(page)
}

/// What `dump-log` takes.
#[derive(Debug, Args)]
pub struct DumpLogArgs {
    /// Segment, index or snapshot files, or partition directories
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Print every record, not only the batches
    #[arg(long)]
    pub records: bool,
    /// Print keys and values too
    #[arg(long)]
    pub values: bool,
}

/// What `config` takes.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// The key to explain
    #[arg(value_name = "KEY")]
    pub key: Option<String>,
    /// The cluster to connect to
    #[command(flatten)]
    pub remote: Remote,
    /// What to do in a running cluster
    #[command(subcommand)]
    pub command: Option<SettingsCommand>,
}

impl ConfigArgs {
    /// The text to print.
    pub fn answer(&self) -> Result<String, crate::config::ConfigError> {
        match &self.key {
            Some(key) => crate::config::explain(key),
            None => Ok(crate::config::reference_page()),
        }
    }
}

#[cfg(test)]
mod cli_test;

/// The commands beside those of [`Command`], which programs may match exhaustively.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum MoreCommands {
    /// Salvage the damaged data directories of a stopped broker, and report what is lost.
    Repair(RepairArgs),
    /// Set up TLS, logins and ACLs for a new cluster.
    Security(SecurityArgs),
    /// List, create and delete the users that log in with SCRAM.
    User(UserArgs),
    /// Bring over the users, permissions and settings of RabbitMQ, Mosquitto or Kafka.
    Import(ImportArgs),
    /// List and close the connections of Kafka, AMQP and MQTT clients.
    Connection(ConnectionArgs),
    /// Mirror topics from another Kafka-protocol cluster, and promote them.
    Link(LinkArgs),
    /// List, declare, inspect and redrive queues, and import RabbitMQ's definitions.
    Queue(QueueArgs),
    /// List, declare and bind exchanges, and publish to them.
    Exchange(ExchangeArgs),
    /// Move messages between the queues of this cluster and of other AMQP brokers.
    Shovel(ShovelArgs),
    /// List, change and explain ACLs.
    Acl(AclArgs),
    /// List and delete MQTT sessions, retained messages and delayed messages, and manage bridges.
    Mqtt(MqttArgs),
    /// List, set and remove client quotas.
    Quota(QuotaArgs),
    /// Collect the cluster's settings, health, metrics and recent logs, without secrets.
    SupportBundle(SupportBundleArgs),
    /// Show what takes the disk space of each broker, and how to free it.
    Storage(StorageArgs),
    /// List, create and delete virtual hosts.
    Vhost(VhostArgs),
    /// List, set and delete the policies of queues and exchanges.
    Policy(PolicyArgs),
    /// Take, list and verify the recovery points of a cluster.
    Backup(BackupArgs),
}

impl MoreCommands {
    /// Run the command.
    ///
    /// # Errors
    /// It has failed.
    pub fn run(&self) -> anyhow::Result<ExitCode> {
        let result = match self {
            Self::Repair(args) => return args.run(),
            Self::Security(args) => return args.run().map(|()| ExitCode::SUCCESS),
            Self::Connection(args) => return args.run().map(|()| ExitCode::SUCCESS),
            Self::User(args) => return args.run().map(|()| ExitCode::SUCCESS),
            Self::Acl(args) => return args.run(),
            Self::Backup(args) => args.run(),
            Self::Import(args) => args.run(),
            Self::Link(args) => args.run(),
            Self::Queue(args) => args.run(),
            Self::Exchange(args) => args.run(),
            Self::Vhost(args) => args.run(),
            Self::Policy(args) => args.run(),
            Self::Shovel(args) => args.run(),
            Self::Mqtt(args) => args.run(),
            Self::Quota(args) => args.run(),
            Self::SupportBundle(args) => args.run(),
            Self::Storage(args) => args.run(),
        };
        result.map(|()| ExitCode::SUCCESS).map_err(remote::one_line)
    }
}

/// The definition of the whole command line: [`Cli`] with [`MoreCommands`].
#[must_use]
pub fn command() -> clap::Command {
    let more = MoreCommands::augment_subcommands(clap::Command::new("more"));
    // Help lists them after the other commands for a running cluster.
    queue_flags::add_to(Cli::command())
        .subcommands(more.get_subcommands().cloned().map(|command| command.display_order(5)))
}
