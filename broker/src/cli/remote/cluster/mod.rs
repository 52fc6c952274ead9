//! `millrace cluster`: inspects a running cluster and moves its partitions, over the Kafka protocol.

/// Write a line to standard error. Unlike `eprintln!`, this does not panic when the reader has gone.
macro_rules! note {
    ($($argument:tt)*) => {{
        use std::io::Write;
        let _reader_gone = writeln!(std::io::stderr(), $($argument)*);
    }};
}

mod balancer;
mod drain;
mod elections;
mod factor;
mod moves;
mod progress;
mod scrub;
mod status;
mod tables;
mod transactions;
mod version;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::cluster::Seen;

use super::Remote;
pub(super) use factor::{check_replication_factor, set_replication_factor};
pub(super) use status::documents;

/// The arguments of `cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// The brokers to connect to
    #[command(flatten)]
    pub remote: Remote,
    /// The subcommand; `status` by default
    #[command(subcommand)]
    pub question: Option<Question>,
}

/// The subcommands of `cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum Question {
    /// Show the cluster's problems with their causes and cures; exit with 1 if it is not healthy
    Status,
    /// List the brokers with their state, leaderships and replicas
    Brokers,
    /// List the members of the metadata quorum
    Quorum,
    /// List partitions with their leaders and replicas
    Partitions(PartitionsArgs),
    /// Move partitions to other brokers and wait for completion; without options, list the moves in progress
    Reassign(moves::ReassignArgs),
    /// The subcommands that take a broker out of service or bring it back.
    #[command(flatten)]
    Decommission(BrokerCommand),
    /// The subcommands that give partitions a leader.
    #[command(flatten)]
    Elect(LeaderCommand),
}

/// Subcommands about brokers and their work.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
#[non_exhaustive]
pub enum BrokerCommand {
    /// Drain a broker and move all its replicas away; if it is stopped, also remove it from the cluster
    Decommission(drain::DecommissionArgs),
    /// Put a broker into maintenance: it keeps its replicas, but gets no new ones and hands over its leaderships
    Drain(drain::BrokerArgs),
    /// End a broker's maintenance, or call off its decommissioning
    Undrain(drain::BrokerArgs),
    /// Show the balancer's plan and its reasons, apply it, or change the mode
    Balancer(balancer::BalancerArgs),
    /// Limit the traffic of the moves in progress, until the limit is removed with --off
    Throttle(moves::ThrottleArgs),
    /// Verify the brokers' stored data now and repair it from other replicas; exit with 1 if damage remains
    Scrub(scrub::ScrubArgs),
    /// List the open transactions, oldest first
    Transactions,
    /// Abort an open transaction and fence its producer
    AbortTransaction(transactions::AbortArgs),
    /// Show the feature level, which decides what releases can run the cluster, or finalize an upgrade
    Version(version::VersionArgs),
}

/// Subcommands about the leaders of partitions.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
#[non_exhaustive]
pub enum LeaderCommand {
    /// Elect the preferred replicas as leaders
    Elect(elections::ElectArgs),
    /// Give up the records of a lost partition and restart it empty
    ResetPartition(elections::ResetArgs),
}

/// The arguments of `partitions`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct PartitionsArgs {
    /// Only partitions that have no leader, or a replica that is out of sync
    #[arg(long)]
    pub under_replicated: bool,
    /// Only partitions of this topic
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
}

/// Run a subcommand and print its result. The exit code is a failure if `status` finds a problem or an election fails.
///
/// # Errors
/// No broker responds, or the cluster refuses the change.
pub fn ask(args: &ClusterArgs) -> anyhow::Result<ExitCode> {
    let remote = &args.remote;
    let mut client = remote.connect()?;
    let question = args.question.as_ref().unwrap_or(&Question::Status);
    let seen = match question {
        // These need neither the partitions nor the Describe permission on the cluster.
        Question::Decommission(
            BrokerCommand::Balancer(_) | BrokerCommand::Transactions | BrokerCommand::AbortTransaction(_),
        ) => Seen::default(),
        _ => Seen::ask(&mut client)?,
    };
    let (table, is_good) = match question {
        Question::Status => return status::run(remote, &mut client, &seen),
        Question::Brokers => (tables::brokers(&seen), true),
        Question::Quorum => (tables::quorum(&seen), true),
        Question::Partitions(which) => (tables::partitions(&seen, which), true),
        Question::Reassign(args) => (moves::reassign(remote, &mut client, &seen, args)?, true),
        Question::Decommission(BrokerCommand::Decommission(args)) => {
            (drain::decommission(remote, &mut client, &seen, args)?, true)
        }
        Question::Elect(LeaderCommand::Elect(args)) => elections::elect(&mut client, &seen, args)?,
        Question::Decommission(BrokerCommand::Drain(args)) => {
            (drain::drain(remote, &mut client, &seen, args)?, true)
        }
        Question::Decommission(BrokerCommand::Undrain(args)) => {
            (drain::undrain(&mut client, &seen, args)?, true)
        }
        Question::Decommission(BrokerCommand::Balancer(which)) => {
            return balancer::run(remote, &mut client, which).map(|()| ExitCode::SUCCESS);
        }
        Question::Decommission(BrokerCommand::Throttle(args)) => {
            (moves::set_throttle(&mut client, &seen, args)?, true)
        }
        Question::Decommission(BrokerCommand::Version(args)) => {
            (version::run(&mut client, &seen, args)?, true)
        }
        Question::Decommission(BrokerCommand::Scrub(which)) => scrub::run(remote, &seen, which)?,
        Question::Decommission(BrokerCommand::Transactions) => transactions::list(remote)?,
        Question::Decommission(BrokerCommand::AbortTransaction(which)) => {
            (transactions::abort(remote, which)?, true)
        }
        Question::Elect(LeaderCommand::ResetPartition(args)) => {
            (elections::reset(remote, &mut client, &seen, args)?, true)
        }
    };
    remote.print(&table)?;
    if let (Question::Brokers | Question::Partitions(_), Some(cause)) = (question, seen.staleness()) {
        note!("warning: {cause}");
    }
    if let Question::Partitions(which) = question {
        // After the empty list: scripts poll it until a new topic appears.
        seen.assignment(which.topic.as_deref(), None)?;
    }
    Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
