//! The connections of Kafka, AMQP and MQTT clients to all brokers.

use std::net::SocketAddr;

use client::connections::{self, Connection, Filter};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::statistics::require_describe_cluster;
use crate::{Call, Error, Reply, Result};

#[derive(Serialize)]
struct Row {
    broker: i32,
    #[serde(flatten)]
    connection: Connection,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    require_describe_cluster(call)?;
    let (listing, mut filter) = (call.listing()?, Filter::default());
    filter.protocol = call.parse("protocol")?;
    let (mut rows, mut unavailable, mut omitted) = (Vec::new(), Vec::new(), 0);
    for broker in call.nodes()?.iter().map(|node| node.id) {
        let client = call.client_of(broker).ok();
        let Some(listed) = client.and_then(|mut client| connections::list(&mut client, &filter).ok()) else {
            unavailable.push(broker);
            continue;
        };
        omitted += listed.total.saturating_sub(listed.connections.len());
        let is_wanted = |it: &Connection| {
            [&it.user, &it.client_id, &it.address.to_string()].iter().any(|text| listing.matches(text))
        };
        rows.extend(
            listed.connections.into_iter().filter(is_wanted).map(|connection| Row { broker, connection }),
        );
    }
    rows.sort_by_key(|row| row.connection.address);
    listing.sort_by::<Row>(
        &mut rows,
        &[
            ("client_id", |a, b| a.connection.client_id.cmp(&b.connection.client_id)),
            ("user", |a, b| a.connection.user.cmp(&b.connection.user)),
            ("address", |a, b| a.connection.address.cmp(&b.connection.address)),
            ("broker", |a, b| a.broker.cmp(&b.broker)),
        ],
    )?;
    let mut page = json!(listing.page(rows));
    page["unavailable"] = json!(unavailable);
    page["omitted"] = json!(omitted);
    Reply::json(&page)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Close {
    broker: i32,
    address: SocketAddr,
    reason: Option<String>,
}

pub(super) fn close(call: &Call<'_>) -> Result<Reply> {
    let Close { broker, address, reason } = call.json()?;
    let command = call
        .command("connection close")
        .option("--address", address)
        .option_if("--reason", reason.as_deref());
    call.change(command, || {
        let mut filter = Filter::default();
        filter.address = Some(address.to_string());
        let reason = reason.as_deref().unwrap_or("closed by an operator");
        match connections::close(&mut call.client_of(broker)?, &filter, reason)? {
            0 => Err(Error::not_found(format!("broker {broker} has no connection from {address}"))),
            closed => Ok(json!({"closed": closed})),
        }
    })
}
