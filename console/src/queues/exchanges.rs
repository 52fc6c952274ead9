//! Exchanges.

use std::sync::Arc;

use management::Need;
use queue_types::QueueRef;
use serde::Serialize;
use serde_json::Value as Json;
use topology::Name;

use super::{View, is_in_scope};
use crate::{Call, Reply, Result};

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) name: Name,
    pub(super) vhost: Name,
    #[serde(rename = "type")]
    kind: String,
    internal: bool,
    /// The bindings from it, without the implicit ones of the default exchange.
    bindings: usize,
    #[serde(skip)]
    pub(super) delay_queue: Option<QueueRef>,
}

/// The default exchange has an empty name, which the API spells as the management API does.
pub(super) fn api_name(name: &str) -> &str {
    if name.is_empty() { "amq.default" } else { name }
}

pub(super) fn real_name(name: &str) -> &str {
    if name == api_name("") { "" } else { name }
}

impl View<'_> {
    /// All exchanges that the user may see.
    pub(super) fn exchanges(&self) -> Result<Arc<Vec<Row>>> {
        let size = self.table().vhosts().map(|vhost| vhost.exchange_count() + vhost.binding_count()).sum();
        self.survey("exchanges", size, || {
            let all = self
                .table()
                .vhosts()
                .flat_map(|vhost| vhost.exchanges().map(move |exchange| (vhost, exchange)));
            let mut all = self.visible(all, |(vhost, exchange)| {
                Need::Exchange(vhost.name.clone(), exchange.name.clone())
            })?;
            all.sort_by_key(|&(_, exchange)| &exchange.name);
            let rows = all.into_iter().map(|(vhost, exchange)| Row {
                name: api_name(&exchange.name).into(),
                vhost: vhost.name.clone(),
                kind: exchange.spec.kind.clone(),
                internal: exchange.spec.internal,
                bindings: vhost.bindings_from(&exchange.name).count(),
                delay_queue: exchange.delay_queue,
            });
            Ok(rows.collect())
        })
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (listing, all) = (call.listing()?, View::of(call)?.exchanges()?);
    let mut rows =
        Vec::from_iter(all.iter().filter(|row| is_in_scope(call, &row.vhost) && listing.matches(&row.name)));
    listing.sort_by(
        &mut rows,
        &[
            ("name", |a, b| a.name.cmp(&b.name)),
            ("type", |a, b| a.kind.cmp(&b.kind)),
            ("bindings", |a, b| a.bindings.cmp(&b.bindings)),
        ],
    )?;
    Reply::json(&listing.page(rows))
}

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let columns = "?columns=type,durable,auto_delete,internal,arguments,policy,messages_delayed";
    Reply::json(&View::of(call)?.manage_named("GET", "exchange", columns, &Json::Null)?)
}
