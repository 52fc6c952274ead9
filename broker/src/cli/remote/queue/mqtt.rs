//! `millrace mqtt`.

use ::management::escape;
use admin::http::Method;
use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::{Api, ApiArgs, cells, is_not_found, items};
use super::common::{confirm, print_details};
use super::relay::bridge::BridgeArgs;
use crate::cli::remote::note;
use crate::cli::remote::table::{SIZE, Table};

const SESSION_COLUMNS: &[&str] = &[
    "client_id",
    "user",
    "broker",
    "persistent",
    "expires_in_ms",
    "will",
    "queued",
    "in_flight",
    "dropped",
    "subscriptions",
];

/// `millrace mqtt`.
#[derive(Debug, Args)]
#[command(mut_arg("vhost", |it| it.hide(true)))]
pub struct MqttArgs {
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the sessions by client id. One without a broker is offline.
    Sessions(RangeArgs),
    /// List the retained messages by topic.
    Retained {
        /// A topic filter.
        #[arg(default_value = "#")]
        filter: String,
        #[command(flatten)]
        range: RangeArgs,
    },
    /// Show how many delayed messages wait, how much disk space they take, and the first that are due.
    Delayed(DelayedArgs),
    /// Create, list, pause and delete bridges to other MQTT brokers.
    Bridge(BridgeArgs),
    /// Delete a session with its subscriptions and messages. Its client is disconnected, and its will is published.
    DeleteSession {
        /// The client id.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        client_id: String,
        /// Do not ask for confirmation on a terminal.
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete the retained message of a topic, if it has one. Subscribers are not notified.
    DeleteRetained {
        /// The topic, without wildcards.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        topic: String,
    },
}

#[derive(Debug, Args)]
struct DelayedArgs {
    /// Show at most this many.
    #[arg(long, short = 'n', default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,
    /// Drop all delayed messages of all clients, and free their disk space.
    #[arg(long, conflicts_with = "count")]
    cancel_all: bool,
    /// Do not ask for confirmation on a terminal.
    #[arg(long, short, requires = "cancel_all")]
    yes: bool,
}

impl DelayedArgs {
    fn run(&self, api: &Api) -> anyhow::Result<()> {
        if self.cancel_all {
            confirm(self.yes, || Ok(Some("the delayed messages of all MQTT clients".to_owned())))?;
            let report = api.call_new_route(Method::DELETE, "mqtt/delayed")?;
            return api.print(&Table::list(&["cancelled"], [cells(&report, "cancelled")]));
        }
        let delayed = api.call_new_route(Method::GET, &format!("mqtt/delayed?count={}", self.count))?;
        let rows = items(&delayed["items"]).map(|it| cells(it, "topic,qos,retain,payload_bytes,due_in_ms"));
        print_details(
            api,
            Table::list(&["messages", SIZE], [cells(&delayed, "messages,size_bytes")]),
            &[("items", Table::list(&["topic", "qos", "retain", SIZE, "due_in_ms"], rows))],
        )
    }
}

#[derive(Debug, Args)]
struct RangeArgs {
    /// Start at this name.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    from: String,
    /// Show at most this many.
    #[arg(long, short = 'n', default_value_t = 1000)]
    count: usize,
}

impl RangeArgs {
    /// The first of the `fields` is the name by which the list is sorted.
    fn rows(&self, api: &Api, path: &str, fields: &str) -> anyhow::Result<Vec<Vec<Value>>> {
        let (mut rows, mut next) = (Vec::new(), Some(escape(&self.from)));
        while let Some(from) = next.filter(|_| rows.len() <= self.count) {
            let page = api.get(&format!("{path}from={from}"))?;
            rows.extend(items(&page["items"]).map(|item| cells(item, fields)));
            next = page["next"].as_str().map(escape);
        }
        if let Some(left_out) = rows.get(self.count) {
            note(format_args!("the list continues at {}; use --from or --count to see more", left_out[0]));
        }
        rows.truncate(self.count);
        Ok(rows)
    }
}

impl MqttArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        api.print(&match &self.verb {
            Verb::Sessions(range) => {
                Table::list(SESSION_COLUMNS, range.rows(api, "mqtt/sessions?", &SESSION_COLUMNS.join(","))?)
            }
            Verb::Retained { filter, range } => {
                let path = format!("mqtt/retained?filter={}&", escape(filter));
                let rows = range.rows(api, &path, "topic,qos,payload_bytes,expires_in_ms")?;
                Table::list(&["topic", "qos", SIZE, "expires_in_ms"], rows)
            }
            Verb::Bridge(args) => return args.run(api),
            Verb::Delayed(args) => return args.run(api),
            Verb::DeleteSession { client_id, yes } => {
                confirm(*yes, || Ok(Some(format!("the subscriptions and messages of client {client_id}"))))?;
                match delete(api, "sessions", client_id) {
                    Err(error) if is_not_found(&error) => bail!("client {client_id} has no session"),
                    result => result?,
                }
            }
            Verb::DeleteRetained { topic } => delete(api, "retained", topic)?,
        })
    }
}

fn delete(api: &Api, collection: &str, name: &str) -> anyhow::Result<Table> {
    api.send(Method::DELETE, &format!("mqtt/{collection}/{}", escape(name)), Vec::new())?;
    Ok(Table::list(&["deleted"], [vec![json!(name)]]))
}
