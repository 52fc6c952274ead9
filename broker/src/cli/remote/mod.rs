//! The commands that ask a running cluster, Millrace's or Apache Kafka's, by Kafka's protocol.

#![expect(clippy::disallowed_methods, reason = "a command has no shard")]

pub(super) mod cluster;
pub(super) mod group;
mod records;
pub(super) mod settings;
mod table;
pub(super) mod topic;

use std::path::PathBuf;

use ::client::{self, Bootstrap, Client, brokers};
use anyhow::Context;
use clap::Args;

use crate::config::parse_properties;
use crate::logging::{self, escape_json};
use table::Table;

/// Whom to ask, and how to tell the answer.
#[derive(Debug, Args)]
pub struct Remote {
    /// Brokers to ask, the first that answers, separated by commas [default: the profile's, or 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT", global = true)]
    pub bootstrap: Option<String>,
    /// Take bootstrap.servers from ~/.config/millrace/NAME.properties
    #[arg(long, value_name = "NAME", env = "MILLRACE_PROFILE", global = true)]
    pub profile: Option<String>,
    /// Print JSON instead of a table
    #[arg(long, global = true)]
    pub json: bool,
}

impl Remote {
    fn connect(&self) -> anyhow::Result<Client> {
        match (&self.bootstrap, &self.profile) {
            (Some(bootstrap), _) => Client::connect(bootstrap),
            (None, Some(profile)) => Client::connect(&servers_of(profile)?),
            (None, None) => Client::connect("127.0.0.1:9092"),
        }
    }

    fn print(&self, table: &Table) -> anyhow::Result<()> {
        let text = match self.json {
            true => escape_json(&format!("{:#}\n", table.to_json())).into_owned(),
            false => table.to_string(),
        };
        logging::print(&text).context("cannot write to standard output")
    }
}

impl Bootstrap for Remote {
    fn connect(&self) -> anyhow::Result<Client> {
        Self::connect(self)
    }
}

fn servers_of(profile: &str) -> anyhow::Result<String> {
    let home = std::env::var_os("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".config")));
    let path = home.unwrap_or_default().join(format!("millrace/{profile}.properties"));
    let advice = || format!("write bootstrap.servers=HOST:PORT into {}", path.display());
    let properties = parse_properties(profile, &std::fs::read_to_string(&path).with_context(advice)?)?;
    Ok(properties.into_iter().rfind(|it| it.key == "bootstrap.servers").with_context(advice)?.value)
}
