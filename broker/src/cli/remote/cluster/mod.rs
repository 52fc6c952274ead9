//! `millrace cluster`: how a running cluster is, and where its partitions are to be, asked of any of its brokers by Kafka's protocol.

mod moves;
mod plan;
mod seen;

use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};

use super::Remote;
use seen::Seen;

/// What `cluster` takes.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Whom to ask
    #[command(flatten)]
    pub remote: Remote,
    /// What to tell; `status` where nothing is named
    #[command(subcommand)]
    pub question: Option<Question>,
}

/// What can be asked.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum Question {
    /// Say whether the cluster is whole; the exit status is 1 if it is not
    Status,
    /// List the brokers, with what they lead and have
    Brokers,
    /// List who agrees on the metadata
    Quorum,
    /// List partitions with their leaders and replicas
    Partitions(PartitionsArgs),
    /// Move partitions to other brokers and wait until they are there; without options, list those on their way
    Reassign(moves::ReassignArgs),
    /// Move all partitions off a broker; if it is stopped, take it out of the cluster then
    Decommission(moves::DecommissionArgs),
    /// Have partitions led by their first replicas
    Elect(moves::ElectArgs),
}

/// What `partitions` takes.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct PartitionsArgs {
    /// Only those without a leader, or of which not all replicas are in sync
    #[arg(long)]
    pub under_replicated: bool,
    /// Only those of this topic
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
}

/// Ask the cluster and print its answer; fail if it is not as it should be, where that was asked.
///
/// # Errors
/// No broker answers, or what it says cannot be read.
pub fn ask(args: &ClusterArgs) -> anyhow::Result<ExitCode> {
    let mut client = args.remote.connect()?;
    let seen = Seen::ask(&mut client).with_context(|| format!("{} gives no answer", client.address()))?;
    let (table, is_good) = match args.question.as_ref().unwrap_or(&Question::Status) {
        Question::Status => (seen.status(), seen.is_whole()),
        Question::Brokers => (seen.brokers(), true),
        Question::Reassign(args) => (moves::reassign(&mut client, &seen, args)?, true),
        Question::Decommission(args) => (moves::decommission(&mut client, &seen, args)?, true),
        Question::Elect(args) => moves::elect(&mut client, &seen, args)?,
        Question::Quorum => (seen.quorum(), true),
        Question::Partitions(which) => (seen.partitions(which), true),
    };
    args.remote.print(&table)?;
    Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
