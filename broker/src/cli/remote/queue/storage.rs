//! `millrace storage`.

use std::collections::BTreeMap;

use ::management::escape;
use admin::http::Method;
use anyhow::{Context, bail};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::{Api, ApiArgs, cells, is_not_found, items};
use super::common::confirm;
use crate::cli::remote::table::{SIZE, Table};
use crate::cli::remote::{note, print_json};

/// `millrace storage`.
#[derive(Debug, Args)]
#[command(mut_arg("vhost", |it| it.hide(true)))]
pub struct StorageArgs {
    #[command(flatten)]
    api: ApiArgs,
    /// Name the N largest owners of each kind, and sum up the others.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=200))]
    count: u16,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Delete a directory that a broker has set aside, or whose topic the cluster does not know.
    Remove {
        /// The broker's id.
        broker: i32,
        /// The directory, as `millrace storage` names it.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Do not ask for confirmation on a terminal.
        #[arg(long, short)]
        yes: bool,
    },
}

impl StorageArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let api = &self.api.api()?;
        let Some(Verb::Remove { broker, name, yes }) = &self.verb else { return list(api, self.count) };
        confirm(*yes, || Ok(Some(format!("the directory {name} of broker {broker} with all its records"))))?;
        let (_, removed) =
            match api.send(Method::DELETE, &format!("storage/{broker}/{}", escape(name)), Vec::new()) {
                Err(error) if is_not_found(&error) => {
                    bail!("broker {broker} has no directory {name}; see `millrace storage`")
                }
                response => response?,
            };
        api.print(&Table::list(&["removed", SIZE], [vec![json!(name), removed[SIZE].clone()]]))
    }
}

fn list(api: &Api, count: u16) -> anyhow::Result<()> {
    let usage = api.call_new_route(Method::GET, &format!("storage?count={count}"))?;
    for gap in items(&usage["gaps"]).filter_map(Value::as_str) {
        note(format_args!("warning: the lists are incomplete: {gap}"));
    }
    if api.json {
        return print_json(&usage);
    }
    let table = |list: &str, columns: &'static [&'static str]| {
        let rows = items(&usage[list]).cloned().map(|mut row| {
            if row["others"] == true {
                row["name"] = json!("(others)");
            }
            cells(&row, &columns.join(","))
        });
        Table::list(columns, rows)
    };
    let rows = items(&usage["files"]).chain(items(&usage["messages"]));
    let remedies = BTreeMap::from_iter(rows.map(|row| (row["kind"].as_str(), cells(row, "kind,remedy"))));
    let tables = [
        table("files", &["broker", "kind", "name", SIZE]),
        table("messages", &["kind", "vhost", "name", "messages", SIZE]),
        Table::list(&["kind", "how_to_free_it"], remedies.into_values()),
    ];
    let texts = tables.iter().filter(|table| !table.rows.is_empty()).map(Table::to_string);
    crate::logging::print(&Vec::from_iter(texts).join("\n")).context("cannot write to standard output")
}
