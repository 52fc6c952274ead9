//! `millrace exchange`.

use admin::http::Method;
use anyhow::ensure;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::Kind::Exchange;
use super::api::{Api, ApiArgs, cells, items};
use super::common::{self, BindArgs, Field, field, milliseconds};
use super::publish::MessageArgs;
use crate::cli::remote::table::Table;

const DELAYED: &str = "x-delayed-message";

/// `millrace exchange`.
#[derive(Debug, Args)]
pub struct ExchangeArgs {
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the exchanges.
    List,
    /// Show an exchange and its bindings.
    Describe {
        /// The exchange.
        exchange: String,
    },
    /// Create a durable exchange, or check that it exists with the same properties.
    #[command(alias = "create")]
    Declare(DeclareArgs),
    /// Route messages from one exchange to another.
    Bind(BindArgs),
    /// Remove a binding between two exchanges.
    Unbind(BindArgs),
    /// Publish one message and wait for its confirm. Fails if no binding matches.
    Publish {
        /// The exchange.
        exchange: String,
        /// The routing key.
        #[arg(long, short, default_value = "", hide_default_value = true)]
        key: String,
        /// Route the message after this long, such as 10m. Needs a delayed exchange.
        #[arg(long, value_name = "TIME", value_parser = milliseconds)]
        delay: Option<u64>,
        #[command(flatten)]
        message: MessageArgs,
    },
    /// Delete an exchange with its bindings and delayed messages.
    Delete {
        /// The exchange.
        exchange: String,
        /// Fail if it is the source of a binding.
        #[arg(long)]
        if_unused: bool,
        /// Succeed if it does not exist.
        #[arg(long)]
        if_exists: bool,
        /// Do not ask for confirmation on a terminal.
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct DeclareArgs {
    /// The exchange.
    exchange: String,
    /// How it routes.
    #[arg(long = "type", value_name = "TYPE", default_value = "direct")]
    #[arg(value_parser = ["direct", "fanout", "topic", "headers", "x-consistent-hash"])]
    kind: String,
    /// Hold each message for the time in its x-delay header.
    #[arg(long)]
    delayed: bool,
    /// Declare it as non-durable, for clients that do.
    #[arg(long)]
    transient: bool,
    /// Delete it when its last binding is removed.
    #[arg(long)]
    auto_delete: bool,
    /// Accept messages only from other exchanges.
    #[arg(long)]
    internal: bool,
    /// An argument, such as alternate-exchange=unrouted. Can be repeated.
    #[arg(long = "arg", value_name = "KEY=VALUE", value_parser = field)]
    arguments: Vec<Field>,
}

impl DeclareArgs {
    fn properties(&self) -> Value {
        json!({
            "type": if self.delayed { DELAYED } else { &self.kind },
            "durable": !self.transient, "auto_delete": self.auto_delete, "internal": self.internal,
            "arguments": common::object(&self.arguments, [("x-delayed-type", json!(self.delayed.then_some(&self.kind)))]),
        })
    }
}

impl ExchangeArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        api.print(&match &self.verb {
            Verb::List => {
                let exchanges = api.get(&api.collection("exchanges"))?;
                let rows = items(&exchanges).map(|exchange| {
                    let name =
                        if exchange["name"] == "" { json!("amq.default") } else { exchange["name"].clone() };
                    [vec![name], cells(exchange, "vhost,type,durable")].concat()
                });
                Table::list(&["exchange", "vhost", "type", "durable"], rows)
            }
            Verb::Describe { exchange } => return describe(api, exchange),
            Verb::Declare(args) => common::declare(api, (Exchange, &args.exchange), &args.properties())?,
            Verb::Bind(args) => args.bind(api, Exchange)?,
            Verb::Unbind(args) => args.unbind(api, Exchange)?,
            Verb::Publish { exchange, key, delay, message } => {
                ensure!(
                    delay.is_none() || get(api, exchange, "")?["type"] == DELAYED,
                    "--delay needs an exchange that was declared with --delayed"
                );
                message.publish(api, exchange, key, *delay)?
            }
            Verb::Delete { exchange, if_unused, if_exists, yes } => Table::list(
                &["deleted"],
                common::deleted(delete(api, exchange, *if_unused, *yes), *if_exists)?,
            ),
        })
    }
}

fn get(api: &Api, name: &str, suffix: &str) -> anyhow::Result<Value> {
    Ok(api.on((Exchange, name), Method::GET, suffix, &Value::Null)?.1)
}

fn describe(api: &Api, name: &str) -> anyhow::Result<()> {
    let summary = Table::list(
        &[
            "exchange",
            "vhost",
            "type",
            "durable",
            "auto_delete",
            "internal",
            "arguments",
            "policy",
            "delayed",
        ],
        [cells(
            &get(api, name, "")?,
            "name,vhost,type,durable,auto_delete,internal,arguments,policy,messages_delayed",
        )],
    );
    let (from, to) = (get(api, name, "/bindings/source")?, get(api, name, "/bindings/destination")?);
    let bindings = items(&from).chain(items(&to).filter(|binding| binding["source"] != name));
    common::print_details(api, summary, &[("bindings", common::bindings_table(bindings))])
}

fn delete(api: &Api, name: &str, if_unused: bool, yes: bool) -> anyhow::Result<Vec<Value>> {
    common::confirm(yes, || {
        let is_delayed = get(api, name, "")?["type"] == DELAYED;
        let is_bound = !if_unused && items(&get(api, name, "/bindings/source")?).next().is_some();
        Ok((is_delayed || is_bound)
            .then(|| format!("exchange {name} with its bindings and any delayed messages")))
    })?;
    let (_, report) = api.on(
        (Exchange, name),
        Method::DELETE,
        &format!("?report=true&if-unused={if_unused}"),
        &Value::Null,
    )?;
    if let Some(count @ 1..) = report["messages_delayed"].as_u64() {
        crate::cli::remote::note(format_args!("warning: exchange {name} had {count} delayed messages"));
    }
    Ok(vec![json!(name)])
}
