//! Open transactions.

use std::time::{Duration, SystemTime};

use client::brokers::unix_ms;
use client::cluster::transactions;
use serde::Deserialize;
use serde_json::json;

use crate::{Call, Reply, Result};

const AGE_MAX: Duration = Duration::from_secs(1);
/// The most topics that are named for one transaction.
const TOPICS_MAX: usize = 20;

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let listing = call.listing()?;
    let listed = call.cached("transactions", AGE_MAX, || Ok(transactions::list(&call.brokers_for(&[])?)))?;
    let mut rows = Vec::from_iter(listed.open.iter().filter(|it| listing.matches(&it.id)));
    listing.sort_by(
        &mut rows,
        &[("open_ms", |a, b| b.started_ms.cmp(&a.started_ms)), ("id", |a, b| a.id.cmp(&b.id))],
    )?;
    let page = listing.page(rows).map(|it| {
        json!({
            "id": it.id,
            "state": it.state,
            "open_ms": it.age_ms(unix_ms(SystemTime::now())),
            "timeout_ms": it.timeout_ms,
            "producer": it.producer_id,
            "coordinator": it.coordinator,
            "topics": Vec::from_iter(it.partitions.keys().take(TOPICS_MAX)),
            "partitions": it.partitions.values().map(Vec::len).sum::<usize>(),
        })
    });
    let mut reply = json!(page);
    reply["gaps"] = json!(listed.gaps);
    Reply::json(&reply)
}

pub(super) fn abort(call: &Call<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    struct Body {
        id: String,
    }
    let Body { id } = call.json()?;
    call.change(call.command("cluster abort-transaction").arg(&id), || {
        transactions::abort(&mut call.brokers_for(&[])?, &id)?;
        Ok(json!({}))
    })
}
