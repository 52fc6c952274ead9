//! Exchanges.

use queue_types::Target;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Change, Exchange, ExchangeSpec, Name, Vhost};

use crate::call::Call;
use crate::input::{self, Fields, Loose};
use crate::json::{merge, table};
use crate::reply::{self, Reply};
use crate::{Error, Need, Result};

#[derive(Deserialize)]
pub(crate) struct ExchangeInput {
    #[serde(rename = "type")]
    kind: Option<String>,
    pub(crate) durable: Loose<bool>,
    auto_delete: Loose<bool>,
    internal: Loose<bool>,
    arguments: Fields,
}

impl ExchangeInput {
    pub(crate) fn into_change(self, vhost: Name, name: &str) -> Result<Change> {
        let spec = ExchangeSpec {
            kind: self.kind.unwrap_or_else(|| "direct".to_owned()),
            durable: self.durable.0.unwrap_or(false),
            auto_delete: self.auto_delete.0.unwrap_or(false),
            internal: self.internal.0.unwrap_or(false),
            arguments: self.arguments.0,
        };
        Ok(Change::DeclareExchange { vhost, name: input::short("the exchange name", name)?, spec })
    }
}

pub(crate) fn definition(vhost: &Vhost, exchange: &Exchange) -> Json {
    let spec = &exchange.spec;
    json!({
        "vhost": vhost.name, "name": exchange.name, "type": spec.kind, "durable": spec.durable,
        "auto_delete": spec.auto_delete, "internal": spec.internal, "arguments": table(&spec.arguments),
    })
}

fn render(vhost: &Vhost, exchange: &Exchange) -> Json {
    let policy = vhost.exchange_policy(&exchange.name).map(|policy| json!({"policy": policy.name}));
    merge(definition(vhost, exchange), policy.unwrap_or_default())
}

pub(crate) fn visible<'a>(call: &Call<'_>, vhosts: &[&'a Vhost]) -> Result<Vec<(&'a Vhost, &'a Exchange)>> {
    let all = vhosts.iter().flat_map(|&vhost| vhost.exchanges().map(move |exchange| (vhost, exchange)));
    let mut exchanges =
        call.visible(all, |(vhost, exchange)| Need::Exchange(vhost.name.clone(), exchange.name.clone()))?;
    exchanges.sort_unstable_by_key(|&(vhost, exchange)| (&vhost.name, &exchange.name));
    Ok(exchanges)
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list(
        visible(call, &call.vhosts()?)?,
        |(_, exchange)| (*exchange.name).into(),
        |(vhost, exchange)| render(vhost, exchange),
    )
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let (vhost, name) = (call.vhost()?, call.name("EXCHANGE"));
    call.require_sight(Need::Exchange(vhost.name.clone(), name.clone()))?;
    let exchange = vhost.exchange(&name).ok_or_else(Error::not_found)?;
    let mut json = merge(render(vhost, exchange), json!({"incoming": [], "outgoing": []}));
    if exchange.delay_queue.is_some() {
        json["messages_delayed"] = json!(delayed_count(call, exchange)?);
    }
    call.respond(json)
}

/// `None` if the exchange is not a delayed one, or if its leader did not respond.
fn delayed_count(call: &Call<'_>, exchange: &Exchange) -> Result<Option<u64>> {
    let Some(queue) = exchange.delay_queue else { return Ok(None) };
    let stats = call.session.queue_states(vec![Target::Queue(queue)])?.remove(0).stats;
    Ok(stats.map(|stats| stats.delayed + stats.ready + stats.outbox))
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let input: ExchangeInput = input::object(call.body)?;
    call.change(input.into_change(call.vhost()?.name.clone(), &call.name("EXCHANGE"))?).map(reply::created)
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let (vhost, name, wants_report) = (call.vhost()?, call.name("EXCHANGE"), call.flag("report")?);
    let exchange = vhost.exchange(&name).filter(|_| wants_report);
    let delayed = exchange.map(|exchange| delayed_count(call, exchange)).transpose()?.flatten();
    let deleted = call.delete(Change::DeleteExchange {
        vhost: vhost.name.clone(),
        name,
        if_unused: call.flag("if-unused")?,
    })?;
    if wants_report { call.respond(json!({"messages_delayed": delayed})) } else { Ok(deleted) }
}
