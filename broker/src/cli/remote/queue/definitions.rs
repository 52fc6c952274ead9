//! Imports and exports RabbitMQ's `definitions.json`.

use std::fs::File;
use std::io;
use std::path::Path;

use admin::http::Method;
use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::api::{Api, Refused, cells, items};
use super::common::print_details;
use super::publish::read_limited;
use crate::cli::remote::print_json;
use crate::cli::remote::table::Table;

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let mib_max = u64::from(admin::BODY_BYTES_MAX >> 20);
    if file == "-" { read_limited(io::stdin(), mib_max) } else { read_limited(File::open(file)?, mib_max) }
}

pub(super) fn export(api: &Api, with_users: bool) -> anyhow::Result<()> {
    print_json(&api.get(&format!("{}?skip_users={}", api.collection("definitions"), !with_users))?)
}

pub(super) fn import(api: &Api, file: &Path, with_users: bool) -> anyhow::Result<()> {
    let text = read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let path = format!("{}?report=true&skip_users={}", api.collection("definitions"), !with_users);
    let report = match api.send(Method::POST, &path, text) {
        Ok((_, report)) => report,
        Err(error) => {
            match error.downcast_ref::<Refused>().filter(|refused| refused.body["failed"].is_array()) {
                Some(refused) => refused.body.clone(),
                None => {
                    return Err(api
                        .explain(error, None)
                        .context(format!("cannot import {}", file.display())));
                }
            }
        }
    };
    let notes = ["failed", "skipped", "adapted"].into_iter().flat_map(|result| {
        items(&report[result])
            .map(move |note| [vec![json!(result)], cells(note, "kind,vhost,name,reason")].concat())
    });
    let commands = items(&report["skipped"])
        .flat_map(|note| items(&note["commands"]))
        .map(|command| vec![Value::clone(command)]);
    print_details(
        api,
        Table::list(
            &["changed", "unchanged", "skipped", "failed"],
            [cells(&report, "changed,unchanged,skipped_count,failed_count")],
        ),
        &[
            ("notes", Table::list(&["result", "kind", "vhost", "name", "reason"], notes)),
            ("commands", Table::list(&["command"], commands)),
        ],
    )?;
    ensure!(
        items(&report["failed"]).next().is_none(),
        "some objects failed; fix them and import the file again"
    );
    Ok(())
}
