//! What takes the disk space of the brokers.

use serde::Deserialize;
use serde_json::Value as Json;

use super::View;
use crate::{Call, Reply, Result};

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let query = call.parse::<u16>("count")?.map(|count| format!("count={count}")).unwrap_or_default();
    Reply::json(&View::of(call)?.manage("GET", &["storage"], &query, &Json::Null)?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Directory {
    broker: i32,
    name: String,
}

pub(super) fn remove(call: &Call<'_>) -> Result<Reply> {
    let Directory { broker, name } = call.json()?;
    let broker = broker.to_string();
    call.change(call.queue_command("storage remove").arg(&broker).arg(&name), || {
        View::of(call)?.manage("DELETE", &["storage", &broker, &name], "", &Json::Null)
    })
}
