//! `millrace mqtt bridge`.

use ::relay::Kind;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{Control, Creation, Relays};
use crate::cli::remote::queue::api::{Api, cells};
use crate::cli::remote::queue::common::object;
use crate::cli::remote::table::Table;

#[derive(Debug, Args)]
pub(in crate::cli::remote::queue) struct BridgeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Copy messages between this cluster and another MQTT broker.
    Create(Box<CreateArgs>),
    #[command(flatten)]
    Control(Control),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The other broker, as mqtt://USER@HOST:PORT or mqtts://…
    #[arg(long, value_name = "URI")]
    remote: String,
    /// Bring the messages with these topics here. Can be repeated.
    #[arg(long = "in", value_name = "FILTER", required_unless_present = "outward")]
    inward: Vec<String>,
    /// Send the messages with these topics there. Can be repeated.
    #[arg(long = "out", value_name = "FILTER")]
    outward: Vec<String>,
    /// What precedes the topics at the other broker, such as site1/.
    #[arg(long, value_name = "PREFIX")]
    remote_prefix: Option<String>,
    /// What precedes the topics in this cluster.
    #[arg(long, value_name = "PREFIX")]
    local_prefix: Option<String>,
    /// The client id at the other broker [default: derived from the cluster and the name]
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The version of MQTT [default: the first of these that the other broker does not refuse]
    #[arg(long, value_name = "VERSION", value_parser = ["5", "3.1.1-bridge", "3.1.1"])]
    protocol: Option<String>,
    /// Drop outgoing messages with larger packets. Before MQTT 5, a broker cannot announce its limit.
    #[arg(long, value_name = "BYTES")]
    max_packet_size: Option<u32>,
    #[command(flatten)]
    creation: Creation,
}

impl BridgeArgs {
    pub(in crate::cli::remote::queue) fn run(&self, api: &Api) -> anyhow::Result<()> {
        let bridges = Relays {
            api,
            kind: Kind::Bridge,
            noun: "mqtt bridge",
            paths: ["mqtt/bridges"; 2].map(str::to_owned),
            table,
        };
        match &self.verb {
            Verb::Create(args) => bridges.create(&args.creation, &args.definition()?),
            Verb::Control(control) => bridges.control(control),
        }
    }
}

impl CreateArgs {
    fn definition(&self) -> anyhow::Result<Value> {
        let mut remote = self.remote.clone();
        let [tls] = self.creation.complete([&mut remote])?;
        let options = [
            ("remote", json!(remote)),
            ("tls", tls),
            ("in", json!(self.inward)),
            ("out", json!(self.outward)),
            ("remote_prefix", json!(self.remote_prefix)),
            ("local_prefix", json!(self.local_prefix)),
            ("client_id", json!(self.client_id)),
            ("protocol", json!(self.protocol)),
            ("max_packet_size", json!(self.max_packet_size)),
        ];
        Ok(object(&[], options))
    }
}

fn table(bridges: &[Value]) -> Table {
    const FIELDS: &str =
        "name,state,remote,protocol,in,out,local_prefix,remote_prefix,received,sent,pending,dropped,reason";
    #[rustfmt::skip]
    const COLUMNS: &[&str] = &["name", "state", "remote", "protocol", "in", "out", "local_prefix", "remote_prefix", "received", "sent", "pending", "dropped", "error"];
    Table::list(COLUMNS, bridges.iter().map(|it| cells(it, FIELDS)))
}
