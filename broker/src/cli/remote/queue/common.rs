//! The options and steps that queues and exchanges share.

use std::io::{self, IsTerminal};

use ::management::escape;
use admin::http::{Method, StatusCode};
use anyhow::{Context, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::api::{Api, Kind, cells, is_not_found, items};
use crate::cli::remote::note;
use crate::cli::remote::table::Table;

pub(super) type Field = (String, Value);

/// `KEY=VALUE`. The value is JSON if it parses as JSON, and otherwise text.
pub(super) fn field(text: &str) -> Result<Field, &'static str> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    // Identifiers such as 12e3 or 1.10 would change if they became numbers.
    let parsed = serde_json::from_str::<Value>(value)
        .ok()
        .filter(|json| json.as_number().is_none_or(|number| number.to_string() == value));
    Ok((key.trim().to_owned(), parsed.unwrap_or_else(|| value.into())))
}

pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    let duration = client::parse_duration(text).ok_or("write a time such as 500ms, 30s or 2h")?;
    duration.as_millis().try_into().map_err(|_| "it is too long".to_owned())
}

/// An object of the free-form `fields`, and of the `options` that are set.
pub(super) fn object<const N: usize>(fields: &[Field], options: [(&str, Value); N]) -> Value {
    let set =
        options.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.to_owned(), value));
    fields.iter().cloned().chain(set).collect()
}

/// On a terminal, ask before destroying what `loss` describes. Scripts are not asked.
pub(super) fn confirm(
    yes: bool,
    loss: impl FnOnce() -> anyhow::Result<Option<String>>,
) -> anyhow::Result<()> {
    if yes || !io::stdin().is_terminal() {
        return Ok(());
    }
    let Some(loss) = loss()? else { return Ok(()) };
    note(format_args!("this removes {loss}. Continue? [y/N]"));
    let mut reply = String::new();
    io::stdin().read_line(&mut reply).context("cannot read the reply")?;
    ensure!(matches!(&*reply.trim().to_lowercase(), "y" | "yes"), "cancelled: nothing was changed");
    Ok(())
}

pub(super) fn declare(api: &Api, (kind, name): (Kind, &str), properties: &Value) -> anyhow::Result<Table> {
    let (status, _) = api.on((kind, name), Method::PUT, "", properties)?;
    Ok(Table::list(&["declared", "created"], [vec![json!(name), json!(status == StatusCode::CREATED)]]))
}

/// The row of a deletion, or none if the object was missing and that is allowed.
pub(super) fn deleted(
    outcome: anyhow::Result<Vec<Value>>,
    if_exists: bool,
) -> anyhow::Result<Option<Vec<Value>>> {
    match outcome {
        Err(error) if if_exists && is_not_found(&error) => Ok(None),
        other => other.map(Some),
    }
}

pub(super) fn bindings_table<'a>(bindings: impl IntoIterator<Item = &'a Value>) -> Table {
    const COLUMNS: &[&str] =
        &["source", "destination_type", "destination", "routing_key", "arguments", "paused"];
    let bindings = Vec::from_iter(bindings);
    let has_paused = bindings.iter().any(|binding| binding["paused"].is_string());
    let columns = &COLUMNS[..COLUMNS.len() - usize::from(!has_paused)];
    let paths = columns.join(",");
    Table::list(columns, bindings.into_iter().map(|binding| cells(binding, &paths)))
}

/// Print one object, and then each of its lists that has rows. In JSON, the lists are fields of the object.
pub(super) fn print_details(api: &Api, summary: Table, lists: &[(&str, Table)]) -> anyhow::Result<()> {
    let summary = Table { is_single: true, ..summary };
    if api.json {
        let mut json = summary.to_json();
        lists.iter().for_each(|(name, list)| json[name] = list.to_json());
        return crate::cli::remote::print_json(&json);
    }
    let tables = [&summary]
        .into_iter()
        .chain(lists.iter().map(|(_, list)| list))
        .filter(|table| !table.rows.is_empty());
    crate::logging::print(&tables.map(Table::to_string).collect::<Vec<_>>().join("\n"))
        .context("cannot write to standard output")
}

#[derive(Debug, Args)]
pub(super) struct BindArgs {
    /// The queue or exchange that receives the messages.
    destination: String,
    /// The exchange that they come from.
    source: String,
    /// The binding key, such as orders.* for a topic exchange.
    #[arg(long, short, default_value = "", hide_default_value = true)]
    key: String,
    /// A binding argument, such as x-match=any. Can be repeated.
    #[arg(long = "arg", value_name = "KEY=VALUE", value_parser = field)]
    arguments: Vec<Field>,
}

impl BindArgs {
    fn path(&self, api: &Api, kind: Kind) -> String {
        let (vhost, source) = (escape(api.vhost()), Kind::Exchange.segment(&self.source));
        format!("bindings/{vhost}/e/{source}/{}/{}", &kind.noun()[..1], kind.segment(&self.destination))
    }

    pub(super) fn bind(&self, api: &Api, kind: Kind) -> anyhow::Result<Table> {
        let binding = json!({
            "source": self.source, "destination_type": kind.noun(), "destination": self.destination,
            "routing_key": self.key, "arguments": object(&self.arguments, []),
        });
        api.send(Method::POST, &self.path(api, kind), serde_json::to_vec(&binding)?)
            .map_err(|error| api.explain(error, None))?;
        Ok(bindings_table([&binding]))
    }

    pub(super) fn unbind(&self, api: &Api, kind: Kind) -> anyhow::Result<Table> {
        let (path, arguments) = (self.path(api, kind), object(&self.arguments, []));
        let existing = api.get(&path)?;
        let binding =
            items(&existing).find(|it| it["routing_key"] == self.key && it["arguments"] == arguments);
        let binding = binding.with_context(|| {
            format!("no binding has this source, key and arguments; see `millrace {} describe`", kind.noun())
        })?;
        let key = binding["properties_key"].as_str().context("the binding has no properties_key")?;
        api.send(Method::DELETE, &format!("{path}/{}", escape(key)), Vec::new())?;
        Ok(bindings_table([binding]))
    }
}
