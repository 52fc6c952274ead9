//! Bindings, including the implicit ones of the default exchange.

use std::borrow::Cow;

use admin::http::{HeaderValue, header};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use queue_types::Table;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Binding, Change, Destination, Name, Vhost};

use crate::call::Call;
use crate::input::{self, Fields};
use crate::json::{merge, table};
use crate::reply::{self, Reply};
use crate::url::{escape, unescape};
use crate::{Error, Need, Result};

type Row<'a> = (&'a Vhost, Cow<'a, Binding>);

#[derive(Deserialize)]
pub(crate) struct BindingInput {
    routing_key: Option<String>,
    arguments: Fields,
}

impl BindingInput {
    pub(crate) fn into_binding(self, source: Name, destination: Destination) -> Result<Binding> {
        let key = input::short("the routing key", &self.routing_key.unwrap_or_default())?;
        Ok(Binding { source, destination, key, arguments: self.arguments.0 })
    }
}

pub(crate) fn definition(vhost: &Vhost, binding: &Binding) -> Json {
    let kind = if matches!(binding.destination, Destination::Queue(_)) { "queue" } else { "exchange" };
    json!({
        "vhost": vhost.name, "source": binding.source, "destination": binding.destination.name(),
        "destination_type": kind, "routing_key": binding.key, "arguments": table(&binding.arguments),
    })
}

fn render((vhost, binding): &Row<'_>) -> Json {
    merge(definition(vhost, binding), json!({"properties_key": properties_key(binding)}))
}

/// Terraform stores this hash, so it must never change. It is taken from the JSON, where integers have no width.
fn arguments_hash(arguments: &Table) -> String {
    if arguments.is_empty() {
        return String::new();
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, table(arguments).to_string().as_bytes());
    BASE64_URL_SAFE_NO_PAD.encode(&digest.as_ref()[..9])
}

/// Identifies a binding among those with its source and destination.
#[must_use]
pub fn properties_key(binding: &Binding) -> String {
    let (key, hash) =
        (escape(&binding.key).replace("%20", "+").replace('~', "%7E"), arguments_hash(&binding.arguments));
    if hash.is_empty() && !key.is_empty() { key } else { format!("{key}~{hash}") }
}

fn destination(call: &Call<'_>) -> Option<Destination> {
    let queue = call.parameter("QUEUE").map(|name| Destination::Queue(name.into()));
    queue.or_else(|| Some(Destination::Exchange(call.parameter("EXCHANGE")?.into())))
}

fn candidates<'a>(
    vhost: &'a Vhost,
    source: Option<&str>,
    destination: Option<&Destination>,
) -> Vec<Cow<'a, Binding>> {
    let (queues, explicit): (Vec<_>, Vec<_>) = match (source, destination) {
        (_, Some(to @ Destination::Queue(name))) => {
            (vhost.queue(name).into_iter().collect(), vhost.bindings_to(to).collect())
        }
        (_, Some(to)) => (Vec::new(), vhost.bindings_to(to).collect()),
        (Some(""), None) => (vhost.queues().collect(), Vec::new()),
        (Some(source), None) => (Vec::new(), vhost.bindings_from(source).collect()),
        (None, None) => (vhost.queues().collect(), vhost.bindings().collect()),
    };
    let implicit = queues.into_iter().map(|queue| Binding {
        source: Name::default(),
        destination: Destination::Queue(queue.name.clone()),
        key: queue.name.clone(),
        arguments: Table::new(),
    });
    let all = implicit.map(Cow::Owned).chain(explicit.into_iter().map(Cow::Borrowed));
    all.filter(|binding| source.is_none_or(|source| *binding.source == *source)).collect()
}

/// The bindings that the path selects, if the user may see their sources and destinations.
pub(crate) fn selected<'a>(call: &Call<'a>) -> Result<Vec<Row<'a>>> {
    let mut rows = Vec::new();
    for vhost in call.vhosts()? {
        let mut bindings = candidates(vhost, call.parameter("SOURCE"), destination(call).as_ref());
        bindings.sort_unstable_by(|left, right| (&left.source, left).cmp(&(&right.source, right)));
        rows.extend(bindings.into_iter().map(|binding| (vhost, binding)));
    }
    let rows = call.visible(rows, |(vhost, binding)| match &binding.destination {
        Destination::Queue(name) => Need::Queue(vhost.name.clone(), name.clone()),
        Destination::Exchange(name) => Need::Exchange(vhost.name.clone(), name.clone()),
    })?;
    // Every virtual host has the default exchange, so its name is no secret.
    call.visible(rows, |(vhost, binding)| match &*binding.source {
        "" => Need::Vhost(vhost.name.clone()),
        _ => Need::Exchange(vhost.name.clone(), binding.source.clone()),
    })
}

fn find<'a>(call: &Call<'a>) -> Result<Row<'a>> {
    let name = call.name("KEY");
    let (key, hash) = name.split_once('~').unwrap_or((&name, ""));
    let key = unescape(&key.replace('+', " "))?;
    let is_named = |binding: &Binding| *binding.key == *key && arguments_hash(&binding.arguments) == hash;
    selected(call)?.into_iter().find(|(_, binding)| is_named(binding)).ok_or_else(Error::not_found)
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list_in_batches(selected(call)?, |(_, binding)| (*binding.key).into(), &|rows| {
        let bindings = rows.iter().map(|(vhost, binding)| (vhost.name.clone(), Binding::clone(binding)));
        let with_pause = |(row, cause): (_, Option<String>)| match cause {
            Some(cause) => merge(render(row), json!({"paused": cause})),
            None => render(row),
        };
        Ok(rows.iter().zip(call.session.pauses(bindings.collect())?).map(with_pause).collect())
    })
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    call.respond(render(&find(call)?))
}

pub(crate) fn create(call: &Call<'_>) -> Result<Reply> {
    let destination = destination(call).ok_or_else(Error::not_found)?;
    let binding = input::object::<BindingInput>(call.body)?.into_binding(call.name("SOURCE"), destination)?;
    let location = format!("{}/{}", escape(binding.destination.name()), escape(&properties_key(&binding)));
    call.change(Change::Bind { vhost: call.vhost()?.name.clone(), binding, by: None })?;
    let mut reply = reply::created(true);
    reply.headers_mut().insert(header::LOCATION, HeaderValue::try_from(location).expect("it is escaped"));
    Ok(reply)
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let (vhost, binding) = find(call)?;
    call.delete(Change::Unbind { vhost: vhost.name.clone(), binding: binding.into_owned(), by: None })
}
