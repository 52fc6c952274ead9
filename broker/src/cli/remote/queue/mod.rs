//! `millrace queue` and `millrace exchange`, which use the management API.

pub(super) mod api;
mod common;
mod definitions;
mod exchange;
mod mqtt;
mod policy;
mod publish;
mod relay;
mod storage;
mod vhost;

use std::path::PathBuf;

use admin::http::Method;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::api::Kind::Queue;
use self::api::{Api, ApiArgs, cells, items};
use self::common::{BindArgs, Field, field, milliseconds};
pub use self::exchange::ExchangeArgs;
pub use self::mqtt::MqttArgs;
pub use self::policy::PolicyArgs;
use self::publish::MessageArgs;
pub use self::relay::shovel::ShovelArgs;
pub use self::storage::StorageArgs;
pub use self::vhost::VhostArgs;
use super::print_json;
use super::table::{SIZE, Table};

/// A table shows this much of a body.
const PREVIEW_CHARS: usize = 200;

/// `millrace queue`.
#[derive(Debug, Args)]
pub struct QueueArgs {
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the queues with their sizes.
    List,
    /// Show a queue with its rates, bindings and consumers.
    Describe {
        /// The queue.
        queue: String,
    },
    /// Create a durable queue, or check that it exists with the same properties.
    #[command(alias = "create")]
    Declare(DeclareArgs),
    /// Route messages from an exchange to a queue.
    Bind(BindArgs),
    /// Remove a binding of a queue.
    Unbind(BindArgs),
    /// Publish one message to a queue and wait for its confirm.
    Publish {
        /// The queue.
        queue: String,
        #[command(flatten)]
        message: MessageArgs,
    },
    /// Show the next messages without changing the queue. --json prints whole bodies and all properties.
    Peek {
        /// The queue.
        queue: String,
        /// Show at most this many.
        #[arg(long, short = 'n', default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
        count: u16,
    },
    /// Move dead letters back to the queues where they died. Other messages go to the end of the queue.
    Redrive {
        /// The dead-letter queue.
        queue: String,
        /// Take at most this many [default: all that are ready now]
        #[arg(long, short = 'n')]
        count: Option<u64>,
    },
    /// Drop a queue's messages, except those that await an acknowledgement.
    Purge {
        /// The queue.
        queue: String,
        /// Do not ask for confirmation on a terminal.
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete a queue with its messages and bindings.
    Delete(DeleteArgs),
    /// Print the virtual hosts, exchanges, queues, bindings and policies as RabbitMQ's definitions.json.
    Export {
        /// Also print the tags and limits of users. Passwords are never exported.
        #[arg(long)]
        users: bool,
    },
    /// Create the objects of a definitions.json, and list what cannot be taken over. Safe to repeat.
    Import {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Also create the users, with their passwords, permissions and limits.
        #[arg(long)]
        users: bool,
    },
}

#[derive(Debug, Args)]
struct DeclareArgs {
    /// The queue.
    queue: String,
    /// Its type [default: the virtual host's, or classic]
    #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "quorum", "stream"])]
    kind: Option<String>,
    /// Expire messages after this long, such as 30s.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    ttl: Option<u64>,
    /// Give a classic queue the priorities from 0 to this one.
    #[arg(long, value_name = "N")]
    max_priority: Option<u8>,
    /// Send dead letters to this queue, through the default exchange.
    #[arg(long, value_name = "QUEUE")]
    dead_letter_queue: Option<String>,
    /// Declare it as non-durable, for clients that do.
    #[arg(long)]
    transient: bool,
    /// Delete it when its last consumer leaves.
    #[arg(long)]
    auto_delete: bool,
    /// An argument, such as x-max-length=1000. Can be repeated.
    #[arg(long = "arg", value_name = "KEY=VALUE", value_parser = field)]
    arguments: Vec<Field>,
}

#[derive(Debug, Args)]
struct DeleteArgs {
    /// The queue.
    queue: String,
    /// Fail if it has messages.
    #[arg(long)]
    if_empty: bool,
    /// Fail if it has consumers.
    #[arg(long)]
    if_unused: bool,
    /// Succeed if it does not exist.
    #[arg(long)]
    if_exists: bool,
    /// Do not ask for confirmation on a terminal.
    #[arg(long, short)]
    yes: bool,
}

impl QueueArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        api.print(&match &self.verb {
            Verb::List => list(api)?,
            Verb::Describe { queue } => return describe(api, queue),
            Verb::Declare(args) => declare(api, args)?,
            Verb::Bind(args) => args.bind(api, Queue)?,
            Verb::Unbind(args) => args.unbind(api, Queue)?,
            Verb::Publish { queue, message } => message.publish(api, "", queue, None)?,
            Verb::Peek { queue, count } => return peek(api, queue, *count),
            Verb::Redrive { queue, count } => {
                let (_, response) =
                    api.on((Queue, queue), Method::POST, "/redrive", &json!({"count": count}))?;
                Table::list(
                    &["redriving", "messages"],
                    [vec![json!(queue), response["message_count"].clone()]],
                )
            }
            Verb::Purge { queue, yes } => {
                Table::list(&["purged", "messages"], [remove(api, queue, "/contents?report=true", *yes)?])
            }
            Verb::Delete(DeleteArgs { queue, if_empty, if_unused, if_exists, yes }) => {
                let outcome = remove(
                    api,
                    queue,
                    &format!("?report=true&if-empty={if_empty}&if-unused={if_unused}"),
                    *yes,
                );
                Table::list(&["deleted", "messages"], common::deleted(outcome, *if_exists)?)
            }
            Verb::Export { users } => return definitions::export(api, *users),
            Verb::Import { file, users } => return definitions::import(api, file, *users),
        })
    }
}

fn get(api: &Api, name: &str, suffix: &str) -> anyhow::Result<Value> {
    Ok(api.on((Queue, name), Method::GET, suffix, &Value::Null)?.1)
}

fn list(api: &Api) -> anyhow::Result<Table> {
    let fields = "name,vhost,type,state,messages_ready,messages_unacknowledged,messages_delayed,consumers,message_bytes";
    let queues = api.get(&format!("{}?columns={fields}", api.collection("queues")))?;
    let rows = items(&queues).map(|queue| cells(queue, fields));
    Ok(Table::list(
        &["queue", "vhost", "type", "state", "ready", "unacked", "delayed", "consumers", SIZE],
        rows,
    ))
}

fn describe(api: &Api, name: &str) -> anyhow::Result<()> {
    let (queue, bindings) = (get(api, name, "")?, get(api, name, "/bindings")?);
    let columns = &[
        "queue",
        "vhost",
        "type",
        "durable",
        "auto_delete",
        "exclusive",
        "arguments",
        "policy",
        "state",
        "leader",
        "in_sync",
        "ready",
        "unacked",
        "delayed",
        SIZE,
        "publish_rate",
        "ack_rate",
    ];
    let fields = "name,vhost,type,durable,auto_delete,exclusive,arguments,policy,state,leader,online,\
                  messages_ready,messages_unacknowledged,messages_delayed,message_bytes,\
                  message_stats.publish_details.rate,message_stats.ack_details.rate";
    let consumers = items(&queue["consumer_details"]).map(|consumer| {
        cells(consumer, "consumer_tag,channel_details.user,prefetch_count,channel_details.name")
    });
    let lists = [
        ("bindings", common::bindings_table(items(&bindings).filter(|binding| binding["source"] != ""))),
        ("consumers", Table::list(&["consumer", "user", "prefetch", "channel"], consumers)),
    ];
    common::print_details(api, Table::list(columns, [cells(&queue, fields)]), &lists)
}

fn declare(api: &Api, args: &DeclareArgs) -> anyhow::Result<Table> {
    if let Some(target) = &args.dead_letter_queue {
        // Dead letters for a misspelled queue would be dropped.
        get(api, target, "?disable_stats=true")?;
    }
    let options = [
        ("x-queue-type", json!(args.kind)),
        ("x-message-ttl", json!(args.ttl)),
        ("x-max-priority", json!(args.max_priority)),
        ("x-dead-letter-exchange", json!(args.dead_letter_queue.as_ref().map(|_| ""))),
        ("x-dead-letter-routing-key", json!(args.dead_letter_queue)),
    ];
    let arguments = common::object(&args.arguments, options);
    common::declare(
        api,
        (Queue, &args.queue),
        &json!({"durable": !args.transient, "auto_delete": args.auto_delete, "arguments": arguments}),
    )
}

fn peek(api: &Api, name: &str, count: u16) -> anyhow::Result<()> {
    let (_, messages) = api.on((Queue, name), Method::POST, "/peek", &json!({"count": count}))?;
    if api.json {
        return print_json(&messages);
    }
    let fields = "routing_key,properties.priority,properties.headers.x-last-death-queue,properties.headers.x-last-death-reason,payload_bytes";
    let rows = items(&messages).map(|message| {
        let payload = message["payload"].as_str().unwrap_or_default();
        let prefix = if message["payload_encoding"] == "base64" { "base64:" } else { "" };
        let suffix = if payload.chars().nth(PREVIEW_CHARS).is_some() { "..." } else { "" };
        [cells(message, fields), vec![json!(format!("{prefix}{payload:.PREVIEW_CHARS$}{suffix}"))]].concat()
    });
    api.print(&Table::list(&["routing_key", "priority", "died_in", "reason", SIZE, "body"], rows))
}

fn remove(api: &Api, name: &str, suffix: &str, yes: bool) -> anyhow::Result<Vec<Value>> {
    common::confirm(yes, || {
        Ok(match get(api, name, "?columns=messages")?["messages"].as_u64() {
            Some(0) => None,
            Some(count) => Some(format!("the messages of queue {name}, currently {count}")),
            None => Some(format!("the messages of queue {name}")),
        })
    })?;
    let (_, response) = api.on((Queue, name), Method::DELETE, suffix, &Value::Null)?;
    Ok(vec![json!(name), response["message_count"].clone()])
}
