//! `millrace cluster version`: shows the level of `millrace.version`, and finalizes an upgrade.

use anyhow::Context;
use clap::{Args, Subcommand};
use client::Client;
use client::cluster::Seen;
use client::feature_level::FeatureLevel;
use serde_json::json;

use crate::cli::remote::table::Table;

/// The arguments of `version`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct VersionArgs {
    #[command(subcommand)]
    command: Option<VersionCommand>,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
enum VersionCommand {
    /// Raise the feature level after all brokers are upgraded. Releases that lack the level cannot join the cluster afterwards
    Finalize {
        /// The new level [default: the highest that a broker supports]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
        level: Option<i16>,
    },
}

pub(super) fn run(client: &mut Client, seen: &Seen, args: &VersionArgs) -> anyhow::Result<Table> {
    let (own, brokers) = (client.feature_level()?, client.feature_levels(seen));
    let reports: Vec<FeatureLevel> = brokers.iter().filter_map(|(_, report)| *report).collect();
    let mut level = reports.iter().map(|it| it.level).fold(own.level, i16::max);
    let highest = reports.iter().map(|it| it.supported).fold(own.supported, i16::max);
    let common = reports.iter().map(|it| it.supported).fold(own.supported, i16::min);
    let is_held = own.is_held || reports.iter().any(|it| it.is_held);
    if let Some(VersionCommand::Finalize { level: wanted }) = args.command {
        level = wanted.unwrap_or(highest);
        client.raise_feature_level(level).context("cannot finalize the upgrade")?;
    }
    for (id, report) in &brokers {
        match report {
            Some(report) if report.supported < highest => {
                note!("broker {id} runs an older release, which supports levels up to {}", report.supported);
            }
            Some(_) => {}
            None => note!("broker {id} is down or cannot be reached, so its release is unknown"),
        }
    }
    if is_held && level < highest && common == highest {
        note!(
            "the upgrade is not finalized; `millrace cluster version finalize` raises the level to {highest}"
        );
    }
    let rows = vec![vec![json!(level), json!(common), json!(is_held)]];
    Ok(Table { columns: &["level", "supported", "held"], rows, is_single: true })
}
