//! `millrace connection`: lists and closes the connections of Kafka, AMQP and MQTT clients.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::Client;
use client::brokers::Brokers;
use client::connections::{self, Filter};
use serde_json::json;

use super::table::Table;
use super::{Remote, note, one_line};

/// `millrace connection`.
#[derive(Debug, Args)]
pub struct ConnectionArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the connections of clients to all brokers.
    List(FilterArgs),
    /// Close the connections that meet all the given conditions. Clients usually connect again.
    Close {
        #[command(flatten)]
        filter: FilterArgs,
        /// The text that AMQP and MQTT 5 clients get.
        #[arg(long, default_value = "closed by an operator")]
        reason: String,
    },
}

#[derive(Debug, Args)]
struct FilterArgs {
    /// Only those of this protocol.
    #[arg(long, value_parser = ["kafka", "amqp", "mqtt"])]
    protocol: Option<String>,
    /// Only those of this user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only those from this address.
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    address: Option<String>,
    /// Only those with this Kafka or MQTT client id, or this AMQP connection name.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok();
    is_valid.then(|| text.to_owned()).ok_or("expected an IP address, with or without a port")
}

impl FilterArgs {
    fn filter(&self) -> Filter {
        let mut filter = Filter::default();
        filter.user = self.user.as_deref().map(|it| it.strip_prefix("User:").unwrap_or(it).to_owned());
        filter.protocol.clone_from(&self.protocol);
        filter.address.clone_from(&self.address);
        filter.client_id.clone_from(&self.client_id);
        filter
    }
}

impl ConnectionArgs {
    /// Run the command.
    ///
    /// # Errors
    /// A broker cannot be reached, or refuses. The others have then been asked.
    pub fn run(&self) -> anyhow::Result<()> {
        self.execute().map_err(one_line)
    }

    fn execute(&self) -> anyhow::Result<()> {
        match &self.verb {
            Verb::List(filter) => self.on_each_broker(
                &["broker", "protocol", "user", "address", "client_id", "listener"],
                |id, client| {
                    let mut listed = connections::list(client, &filter.filter())?;
                    if listed.total > listed.connections.len() {
                        note(format_args!(
                            "broker {id} has {} connections; select some to see the rest",
                            listed.total
                        ));
                    }
                    listed.connections.sort();
                    let row = |it: connections::Connection| {
                        vec![
                            json!(id),
                            json!(it.protocol),
                            json!(it.user),
                            json!(it.address),
                            json!(it.client_id),
                            json!(it.listener),
                        ]
                    };
                    Ok(listed.connections.into_iter().map(row).collect())
                },
            ),
            Verb::Close { filter, reason } => {
                let filter = filter.filter();
                ensure!(
                    filter != Filter::default(),
                    "select connections with --user, --address, --client-id or --protocol"
                );
                self.on_each_broker(&["broker", "closed"], |id, client| {
                    Ok(vec![vec![json!(id), json!(connections::close(client, &filter, reason)?)]])
                })
            }
        }
    }

    /// Print the rows of all brokers that respond, and then fail if one does not.
    fn on_each_broker(
        &self,
        columns: &'static [&'static str],
        ask: impl Fn(i32, &mut Client) -> client::Result<Vec<Vec<serde_json::Value>>>,
    ) -> anyhow::Result<()> {
        let brokers = Brokers::connect_for(&self.remote, &[])?;
        let (mut rows, mut outcome) = (Vec::new(), Ok(()));
        for id in brokers.metadata.brokers.iter().map(|it| it.node_id) {
            match brokers.open(id).and_then(|mut client| ask(id, &mut client)) {
                Ok(more) => rows.extend(more),
                Err(error) => outcome = outcome.and(Err(error).with_context(|| format!("broker {id}"))),
            }
        }
        if outcome.is_ok() || !rows.is_empty() {
            self.remote.print(&Table::list(columns, rows))?;
        }
        outcome
    }
}
