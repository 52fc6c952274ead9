//! Peeks, and where scheduled messages wait.

use management::embedded::BATCH;
use queue_types::Target;
use serde::Serialize;
use serde_json::json;
use topology::Name;

use super::{View, is_in_scope};
use crate::{Call, Reply, Result};

const COUNT_DEFAULT: usize = 20;
/// Longer bodies are truncated.
pub(super) const BODY_BYTES_MAX: usize = 1 << 20;

fn peek(call: &Call<'_>, noun: &str, route: &str) -> Result<Reply> {
    let body = json!({"count": call.parse("count")?.unwrap_or(COUNT_DEFAULT), "encoding": "base64", "truncate": BODY_BYTES_MAX});
    Reply::json(&json!({"items": View::of(call)?.manage_named("POST", noun, route, &body)?}))
}

pub(super) fn peek_queue(call: &Call<'_>) -> Result<Reply> {
    peek(call, "queue", if call.flag("delayed") { "delayed/peek" } else { "peek" })
}

pub(super) fn peek_exchange(call: &Call<'_>) -> Result<Reply> {
    peek(call, "exchange", "delayed/peek")
}

#[derive(Clone, Serialize)]
struct Holder {
    kind: &'static str,
    vhost: Name,
    name: Name,
    delayed: u64,
}

fn delayed_exchanges(view: &View<'_>) -> Result<Vec<Holder>> {
    let exchanges = view.exchanges()?;
    let delayed = Vec::from_iter(exchanges.iter().filter_map(|row| Some((row, row.delay_queue?))));
    let holders = view.survey("delayed exchanges", delayed.len(), || {
        let mut holders = Vec::new();
        for batch in delayed.chunks(BATCH) {
            let states =
                view.session.queue_states(batch.iter().map(|&(_, queue)| Target::Queue(queue)).collect())?;
            holders.extend(batch.iter().zip(states).filter_map(|((row, _), state)| {
                Some(Holder {
                    kind: "exchange",
                    vhost: row.vhost.clone(),
                    name: row.name.clone(),
                    delayed: state.stats?.delayed,
                })
            }));
        }
        Ok(holders)
    })?;
    Ok(holders.to_vec())
}

pub(super) fn scheduled(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (View::of(call)?, call.listing()?);
    let mut rows = delayed_exchanges(&view)?;
    rows.extend(view.census()?.rows.iter().filter(|row| row.load.delayed > 0).map(|row| Holder {
        kind: "queue",
        vhost: row.queue.vhost.clone(),
        name: row.queue.name.clone(),
        delayed: row.load.delayed,
    }));
    rows.retain(|row| row.delayed > 0 && is_in_scope(call, &row.vhost) && listing.matches(&row.name));
    listing.sort_by(
        &mut rows,
        &[("name", |a, b| a.name.cmp(&b.name)), ("delayed", |a, b| a.delayed.cmp(&b.delayed))],
    )?;
    Reply::json(&listing.page(rows))
}
