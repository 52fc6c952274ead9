//! `millrace shovel`.

use ::management::escape;
use ::relay::Kind;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{Control, Creation, Relays};
use crate::cli::remote::queue::api::{ApiArgs, cells};
use crate::cli::remote::queue::common::{Field, field, object};
use crate::cli::remote::table::Table;

/// `millrace shovel`.
#[derive(Debug, Args)]
pub struct ShovelArgs {
    #[command(flatten)]
    api: ApiArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Move the messages of a queue to a queue or an exchange. Each side is this cluster or another AMQP 0-9-1 broker.
    Create(Box<CreateArgs>),
    #[command(flatten)]
    Control(Control),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The source broker, as amqp://USER@HOST:PORT/VHOST or amqps://… [default: this cluster]
    #[arg(long, value_name = "URI")]
    from: Option<String>,
    /// The queue to take the messages from. It must exist.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    from_queue: String,
    /// The target broker [default: this cluster]
    #[arg(long, value_name = "URI")]
    to: Option<String>,
    /// The queue to put them into. It is declared if it is missing.
    #[arg(long, value_name = "NAME", required_unless_present_any = ["to_exchange", "to_key"], conflicts_with_all = ["to_exchange", "to_key"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    to_queue: Option<String>,
    /// The exchange to publish them to.
    #[arg(long, value_name = "NAME")]
    to_exchange: Option<String>,
    /// The routing key for that exchange [default: each message's own]
    #[arg(long, value_name = "KEY", requires = "to_exchange")]
    to_key: Option<String>,
    /// Delete the shovel when the source queue is empty.
    #[arg(long)]
    until_empty: bool,
    /// Any other field of the definition, such as src-prefetch-count=100. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = field)]
    fields: Vec<Field>,
    #[command(flatten)]
    creation: Creation,
}

impl ShovelArgs {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        let paths = [api.collection("shovels"), format!("shovels/vhost/{}", escape(api.vhost()))];
        let shovels = Relays { api, kind: Kind::Shovel, noun: "shovel", paths, table };
        match &self.verb {
            Verb::Create(args) => shovels.create(&args.creation, &args.definition(api.vhost())?),
            Verb::Control(control) => shovels.control(control),
        }
    }
}

impl CreateArgs {
    fn definition(&self, vhost: &str) -> anyhow::Result<Value> {
        let mut uris = [&self.from, &self.to]
            .map(|uri| uri.clone().unwrap_or_else(|| format!("amqp:///{}", escape(vhost))));
        let [source_tls, target_tls] = self.creation.complete(uris.each_mut())?;
        // A misspelled queue would otherwise be declared, and found empty.
        let fields = [&[("src-predeclared".to_owned(), json!(true))], &self.fields[..]].concat();
        let options = [
            ("src-uri", json!(uris[0])),
            ("src-tls", source_tls),
            ("src-queue", json!(self.from_queue)),
            ("src-delete-after", json!(self.until_empty.then_some("empty"))),
            ("dest-uri", json!(uris[1])),
            ("dest-tls", target_tls),
            ("dest-queue", json!(self.to_queue)),
            ("dest-exchange", json!(self.to_exchange)),
            ("dest-exchange-key", json!(self.to_key)),
        ];
        Ok(object(&fields, options))
    }
}

fn table(shovels: &[Value]) -> Table {
    let place = |shovel: &Value, side: &str| {
        let text = |field: &str| shovel[format!("{side}_{field}")].as_str();
        let what = ["queue", "exchange"].into_iter().find_map(|kind| Some(format!("{kind} {}", text(kind)?)));
        let what = what.unwrap_or_else(|| "the same exchange".to_owned());
        json!(match text("vhost") {
            Some(vhost) if shovel["vhost"] == vhost => what,
            Some(vhost) => format!("{what} in {vhost}"),
            None => format!("{what} at {}", text("uri").unwrap_or_default()),
        })
    };
    let row = |it| {
        [
            cells(it, "vhost,name,state"),
            vec![place(it, "src"), place(it, "dest")],
            cells(it, "forwarded,pending,dropped,reason"),
        ]
        .concat()
    };
    Table::list(
        &["vhost", "name", "state", "from", "to", "forwarded", "pending", "dropped", "error"],
        shovels.iter().map(row),
    )
}
