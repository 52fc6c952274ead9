//! The commands that ask a running cluster, Millrace's or Apache Kafka's, by Kafka's protocol. The requests themselves
//! are in the crate `client`; here are the options, the tables and the messages.

#![expect(clippy::disallowed_methods, reason = "a command has no shard")]

pub(super) mod acl;
pub(super) mod backup;
pub(super) mod cluster;
pub(super) mod connection;
mod consume;
pub(super) mod group;
pub(super) mod import;
mod lines;
pub(super) mod link;
mod poll;
mod produce;
pub(super) mod queue;
pub(super) mod quota;
mod scheduled;
pub(super) mod settings;
pub(super) mod support_bundle;
mod table;
mod timing;
pub(super) mod topic;
pub(super) mod user;

use std::fmt::Display;
use std::sync::Arc;

use ::client::{self, Bootstrap, Client, brokers};
use anyhow::Context;
use clap::Args;
use security::{ClientSecurity, Profile};

use crate::config::nearest;
use crate::logging::{self, Escaped, escape_json};
use brokers::Brokers;
use table::Table;

const HEADING: &str = "Connection and output";
const DEFAULT_BROKER: &str = "127.0.0.1:9092";

/// The cluster to connect to, and the output format.
#[derive(Debug, Args)]
pub struct Remote {
    /// Brokers to connect to, separated by commas [default: the profile's, or 127.0.0.1:9092]
    #[arg(long, short, value_name = "HOST:PORT", global = true, help_heading = HEADING)]
    #[arg(visible_alias = "bootstrap-server", alias = "bootstrap-servers")]
    pub bootstrap: Option<String>,
    /// Read the brokers and the TLS and SASL settings from ~/.config/millrace/NAME.properties, or from the client properties file with this path.
    #[arg(long, value_name = "NAME", env = "MILLRACE_PROFILE", global = true, help_heading = HEADING)]
    #[arg(visible_alias = "command-config")]
    pub profile: Option<String>,
    /// Print JSON instead of text
    #[arg(long, global = true, help_heading = HEADING)]
    pub json: bool,
}

impl Remote {
    fn connect(&self) -> client::Result<Client> {
        let (servers, security) =
            self.target().map_err(|error| client::Error::Invalid(format!("{error:#}")))?;
        match Client::connect_with(servers.as_deref().unwrap_or(DEFAULT_BROKER), &security) {
            Err(client::Error::Unreachable(reason)) if servers.is_none() => Err(client::Error::Unreachable(
                format!("{reason}; start a broker with `millrace serve`, or name one with -b HOST:PORT"),
            )),
            outcome => outcome,
        }
    }

    fn target(&self) -> anyhow::Result<(Option<String>, Arc<ClientSecurity>)> {
        // The profile's security settings apply even if --bootstrap replaces its brokers.
        let profile =
            self.profile.as_deref().filter(|name| !name.is_empty()).map(Profile::load).transpose()?;
        let security = profile.as_ref().map(|profile| Arc::clone(&profile.security)).unwrap_or_default();
        match &self.bootstrap {
            Some(bootstrap) => Ok((Some(bootstrap.clone()), security)),
            None => Ok((profile.map(Profile::servers).transpose()?, security)),
        }
    }

    fn print(&self, table: &Table) -> anyhow::Result<()> {
        print(table, self.json)
    }
}

impl Bootstrap for Remote {
    fn connect(&self) -> client::Result<Client> {
        Self::connect(self)
    }

    fn on_delay(&self, cause: &client::Error) {
        note(format_args!("{cause}; retrying"));
    }
}

fn print(table: &Table, as_json: bool) -> anyhow::Result<()> {
    match as_json {
        true => print_json(&table.to_json()),
        false => logging::print(&table.to_string()).context("cannot write to standard output"),
    }
}

fn print_json(json: &serde_json::Value) -> anyhow::Result<()> {
    logging::print(&escape_json(&format!("{json:#}\n"))).context("cannot write to standard output")
}

/// Write one line to standard error, where it does not mix with the result.
fn note(text: impl Display) {
    logging::say(&format!("millrace: {}", Escaped(text)));
}

/// Flatten an error to one line, whatever the names in it contain.
pub(super) fn one_line(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let advice = if text.ends_with("_AUTHORIZATION_FAILED)") {
        "; the broker's log names the missing ACL"
    } else {
        ""
    };
    anyhow::anyhow!("{}{advice}", Escaped(text))
}

/// Fail unless the topic exists.
fn require_topic(brokers: &Brokers<'_>, topic: &str) -> anyhow::Result<()> {
    let names = brokers.metadata.topics.iter().filter_map(|it| it.name.as_deref());
    let found = brokers.topic(topic).map(drop);
    found.map_err(|error| match nearest(topic, names) {
        Some(similar) => anyhow::anyhow!("{error}; did you mean {similar}?"),
        None => {
            anyhow::anyhow!("{error}; see `millrace topic list`, which omits topics that ACLs hide from you")
        }
    })
}

/// The end of a message about an unknown name: the most similar known name, or the command that lists them.
fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a str>, list_command: &str) -> String {
    match nearest(name, known) {
        Some(similar) => format!("; did you mean {similar}?"),
        None => format!("; see `{list_command}`"),
    }
}
