//! Publishes one message and waits for its confirm.

use std::io::{self, IsTerminal, Read};

use admin::http::Method;
use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use serde_json::{Value, json};

use super::api::{Api, Kind};
use super::common::{Field, field, milliseconds, object};
use crate::cli::remote::note;
use crate::cli::remote::table::Table;

/// As base64, this still fits into a request.
const BODY_MIB_MAX: u64 = 23;

#[derive(Debug, Args)]
pub(super) struct MessageArgs {
    /// The body. Without it, all of standard input is the body.
    body: Option<String>,
    /// A header. Numbers and other JSON values keep their type. Can be repeated.
    #[arg(long = "header", short = 'H', value_name = "KEY=VALUE", value_parser = field)]
    headers: Vec<Field>,
    /// Higher priorities are delivered first.
    #[arg(long, value_name = "0-255")]
    priority: Option<u8>,
    /// Expire the message after this long in a queue, such as 30s.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    ttl: Option<u64>,
    /// The body's MIME type.
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Links a reply to its request.
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// The queue for a reply.
    #[arg(long, value_name = "QUEUE")]
    reply_to: Option<String>,
}

/// Read to the end, and fail as soon as there is too much.
pub(super) fn read_limited(input: impl Read, mib_max: u64) -> anyhow::Result<Vec<u8>> {
    let (mut limited, mut bytes) = (input.take((mib_max << 20) + 1), Vec::new());
    limited.read_to_end(&mut bytes)?;
    ensure!(limited.limit() > 0, "it is larger than {mib_max} MiB");
    Ok(bytes)
}

impl MessageArgs {
    fn body(&self) -> anyhow::Result<Vec<u8>> {
        if let Some(text) = &self.body {
            return Ok(text.clone().into());
        }
        if io::stdin().is_terminal() {
            note("reading the body from standard input; end it with Ctrl-D");
        }
        read_limited(io::stdin(), BODY_MIB_MAX).context("cannot read the body")
    }

    pub(super) fn publish(
        &self,
        api: &Api,
        exchange: &str,
        key: &str,
        delay_ms: Option<u64>,
    ) -> anyhow::Result<Table> {
        let (body, headers) = (self.body()?, object(&self.headers, [("x-delay", json!(delay_ms))]));
        let properties = [
            ("delivery_mode", json!(2)),
            ("headers", if headers == json!({}) { Value::Null } else { headers }),
            ("priority", json!(self.priority)),
            ("expiration", json!(self.ttl.map(|ms| ms.to_string()))),
            ("content_type", json!(self.content_type)),
            ("correlation_id", json!(self.correlation_id)),
            ("reply_to", json!(self.reply_to)),
        ];
        let request = json!({
            "routing_key": key, "properties": object(&[], properties),
            "payload": BASE64_STANDARD.encode(&body), "payload_encoding": "base64",
        });
        let (_, response) = api.on((Kind::Exchange, exchange), Method::POST, "/publish", &request)?;
        if response["routed"] != true && exchange.is_empty() {
            // This reports the missing queue, and suggests a similar name.
            api.on((Kind::Queue, key), Method::GET, "?disable_stats=true", &Value::Null)?;
        }
        ensure!(
            response["routed"] == true,
            "no binding matches, so the message was dropped; see `millrace exchange describe`"
        );
        Ok(Table::list(&["published", "size_bytes"], [vec![json!(1), json!(body.len())]]))
    }
}
