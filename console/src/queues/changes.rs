//! Changes to queues, exchanges and bindings, each with its equivalent command.

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::exchanges::real_name;
use super::{DEFAULT_VHOST, View, vhost_name};
use crate::{Call, Command, Error, Reply, Result};

type Fields = Map<String, Json>;

fn command(call: &Call<'_>, subcommand: &str, name: &str) -> Command {
    call.queue_command(subcommand)
        .arg(name)
        .option_if("--vhost", Some(vhost_name(call)).filter(|it| *it != DEFAULT_VHOST))
}

/// The command line reads a value as JSON if it can, so a string that looks like JSON keeps its quotes.
fn with_fields(command: Command, option: &str, fields: &Fields) -> Command {
    fields.iter().fold(command, |command, (key, value)| match value {
        Json::String(text) if serde_json::from_str::<Json>(text).is_err() => {
            command.option(option, format!("{key}={text}"))
        }
        _ => command.option(option, format!("{key}={value}")),
    })
}

/// Refuse the names that `KEY=VALUE` cannot express.
fn checked(fields: &Fields) -> Result<&Fields> {
    match fields.keys().find(|key| key.is_empty() || key.contains('=') || key.trim() != *key) {
        Some(key) => Err(Error::bad_request(format!(
            "the name '{key}' is empty, contains = or has a space at one end"
        ))),
        None => Ok(fields),
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewQueue {
    #[serde(rename = "type")]
    kind: Option<String>,
    ttl_ms: Option<u64>,
    dead_letter_queue: Option<String>,
    arguments: Fields,
}

pub(super) fn declare_queue(call: &Call<'_>) -> Result<Reply> {
    let (view, NewQueue { kind, ttl_ms, dead_letter_queue, mut arguments }) = (View::of(call)?, call.json()?);
    let command = command(call, "queue declare", call.text("name")?)
        .option_if("--type", kind.as_ref())
        .option_if("--ttl", ttl_ms.map(|ms| format!("{ms}ms")))
        .option_if("--dead-letter-queue", dead_letter_queue.as_ref());
    call.change(with_fields(command, "--arg", checked(&arguments)?), || {
        if let Some(target) = dead_letter_queue {
            let vhost = view.vhost()?;
            view.require_sight(management::Need::Queue(vhost.name.clone(), target.as_str().into()))?;
            vhost
                .queue(&target)
                .ok_or_else(|| Error::not_found(format!("declare the dead-letter queue {target} first")))?;
            arguments.insert("x-dead-letter-exchange".into(), "".into());
            arguments.insert("x-dead-letter-routing-key".into(), target.into());
        }
        arguments.extend(kind.map(|kind| ("x-queue-type".into(), kind.into())));
        arguments.extend(ttl_ms.map(|ms| ("x-message-ttl".into(), ms.into())));
        view.manage_named("PUT", "queue", "", &json!({"durable": true, "arguments": arguments}))
    })
}

pub(super) fn delete_queue(call: &Call<'_>) -> Result<Reply> {
    let (if_empty, if_unused) = (call.flag("if_empty"), call.flag("if_unused"));
    let command = command(call, "queue delete", call.text("name")?)
        .flag_if("--if-empty", if_empty)
        .flag_if("--if-unused", if_unused);
    let options = format!("?report=true&if-empty={if_empty}&if-unused={if_unused}");
    call.change(command, || View::of(call)?.manage_named("DELETE", "queue", &options, &Json::Null))
}

pub(super) fn purge(call: &Call<'_>) -> Result<Reply> {
    let command = command(call, "queue purge", call.text("name")?);
    call.change(command, || {
        View::of(call)?.manage_named("DELETE", "queue", "contents?report=true", &Json::Null)
    })
}

pub(super) fn redrive(call: &Call<'_>) -> Result<Reply> {
    let count = call.parse::<u64>("count")?;
    let command = command(call, "queue redrive", call.text("name")?).option_if("--count", count);
    call.change(command, || {
        View::of(call)?.manage_named("POST", "queue", "redrive", &json!({"count": count}))
    })
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewExchange {
    #[serde(rename = "type")]
    kind: Option<String>,
    delayed: bool,
    internal: bool,
    arguments: Fields,
}

pub(super) fn declare_exchange(call: &Call<'_>) -> Result<Reply> {
    let NewExchange { kind, delayed, internal, mut arguments } = call.json()?;
    let kind = kind.as_deref().unwrap_or("direct");
    let command = command(call, "exchange declare", call.text("name")?)
        .option("--type", kind)
        .flag_if("--delayed", delayed)
        .flag_if("--internal", internal);
    call.change(with_fields(command, "--arg", checked(&arguments)?), || {
        arguments.extend(delayed.then(|| ("x-delayed-type".into(), kind.into())));
        let kind = if delayed { "x-delayed-message" } else { kind };
        let body = json!({"type": kind, "durable": true, "internal": internal, "arguments": arguments});
        View::of(call)?.manage_named("PUT", "exchange", "", &body)
    })
}

pub(super) fn delete_exchange(call: &Call<'_>) -> Result<Reply> {
    let command = command(call, "exchange delete", call.text("name")?);
    call.change(command, || View::of(call)?.manage_named("DELETE", "exchange", "", &Json::Null))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewMessage {
    routing_key: String,
    body: String,
    content_type: Option<String>,
    priority: Option<u8>,
    headers: Fields,
}

pub(super) fn publish(call: &Call<'_>) -> Result<Reply> {
    let NewMessage { routing_key, body, content_type, priority, headers } = call.json()?;
    let command = match real_name(call.text("name")?) {
        "" => command(call, "queue publish", &routing_key),
        exchange => command(call, "exchange publish", exchange).option("--key", &routing_key),
    };
    let command = command
        .arg(&body)
        .option_if("--content-type", content_type.as_ref())
        .option_if("--priority", priority);
    call.change(with_fields(command, "--header", checked(&headers)?), || {
        let headers = Some(headers).filter(|it| !it.is_empty());
        let properties = json!({"delivery_mode": 2, "content_type": content_type, "priority": priority, "headers": headers});
        let message = json!({"routing_key": routing_key, "payload": body, "properties": properties});
        View::of(call)?.manage_named("POST", "exchange", "publish", &message)
    })
}

/// The management API's path of the bindings between the two ends, and the command for one of them.
fn ends<'a>(call: &'a Call<'_>, verb: &str) -> Result<(Vec<&'a str>, Command)> {
    let noun = match (call.optional("queue"), call.optional("exchange")) {
        (Some(_), None) => "queue",
        (None, Some(_)) => "exchange",
        _ => return Err(Error::bad_request("name the destination with either queue or exchange")),
    };
    let (source, destination) = (call.text("source")?, call.text(noun)?);
    let path = vec!["bindings", vhost_name(call), "e", source, &noun[..1], destination];
    Ok((path, command(call, &format!("{noun} {verb}"), destination).arg(source)))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Rule {
    routing_key: String,
    arguments: Fields,
}

impl Rule {
    fn add_to(&self, command: Command) -> Command {
        with_fields(
            command.option_if("--key", Some(&self.routing_key).filter(|key| !key.is_empty())),
            "--arg",
            &self.arguments,
        )
    }
}

pub(super) fn bind(call: &Call<'_>) -> Result<Reply> {
    let ((path, command), rule) = (ends(call, "bind")?, call.json::<Rule>()?);
    let body = json!({"routing_key": rule.routing_key, "arguments": checked(&rule.arguments)?});
    call.change(rule.add_to(command), || View::of(call)?.manage("POST", &path, "", &body))
}

pub(super) fn unbind(call: &Call<'_>) -> Result<Reply> {
    let ((mut path, command), view) = (ends(call, "unbind")?, View::of(call)?);
    path.push(call.text("id")?);
    let rule = Rule::deserialize(view.manage("GET", &path, "columns=routing_key,arguments", &Json::Null)?)
        .map_err(Error::internal)?;
    call.change(rule.add_to(command), || view.manage("DELETE", &path, "", &Json::Null))
}
