//! `millrace import rabbitmq` and `millrace import mosquitto`. All files are checked before anything is applied.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ::import::{Mosquitto, Rabbitmq, Translation};
use ::management::{escape, preview_definitions};
use admin::http::Method;
use anyhow::{Context, anyhow, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::cli::remote::print_json;
use crate::cli::remote::queue::api::{ApiArgs, Refused, items};
use crate::logging::{self, Escaped};

#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// The files, in any order. Those that they name are read too.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check the files and print the settings, but do not connect.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    api: ApiArgs,
}

impl FileArgs {
    pub(super) fn rabbitmq(&self) -> anyhow::Result<()> {
        let source = Rabbitmq::read(&self.files)?;
        let local_users = Vec::from_iter(source.local_users).join(",");
        let (mut reports, mut found) = (Vec::new(), BTreeMap::new());
        for (path, text) in &source.definitions {
            let report = preview_definitions(text, &local_users)
                .map_err(|it| anyhow!("{}: {}", path.display(), it.reason))?;
            for (kind, count) in report["objects"].as_object().into_iter().flatten() {
                *found.entry(kind.clone()).or_default() += count.as_u64().unwrap_or(0);
            }
            reports.push(report);
        }
        if !self.dry_run {
            let api = self.api.api()?;
            let route = format!(
                "{}?report=true&strict=true&local_users={}",
                api.collection("definitions"),
                escape(&local_users)
            );
            for ((path, text), report) in source.definitions.into_iter().zip(&mut reports) {
                *report = match api.send(Method::POST, &route, text) {
                    Ok((_, report)) => report,
                    Err(error) => match error.downcast_ref::<Refused>() {
                        Some(refused) if refused.body["failed"].is_array() => refused.body.clone(),
                        _ => return Err(error.context(format!("cannot import {}", path.display()))),
                    },
                };
            }
        }
        self.print(source.translation, &found, &reports)
    }

    pub(super) fn mosquitto(&self) -> anyhow::Result<()> {
        let source = Mosquitto::read(&self.files)?;
        let mut reports = Vec::new();
        if !self.dry_run {
            let response =
                self.api.api()?.send(Method::POST, "mqtt/import", source.request.to_string().into());
            reports.push(response.context("cannot import the users and rules")?.1);
        }
        let users = || items(&source.request["users"]);
        let found = [
            ("passwords", users().filter(|it| it["password_hash"].is_string()).count()),
            ("rules", users().flat_map(|it| items(&it["rules"])).count()),
            ("patterns", items(&source.request["patterns"]).count()),
        ];
        self.print(
            source.translation,
            &found.map(|(kind, count)| (kind.to_owned(), count as u64)).into(),
            &reports,
        )
    }

    /// The text is a properties file, with everything but the settings in comments.
    fn print(
        &self,
        translation: Translation,
        found: &BTreeMap<String, u64>,
        reports: &[Value],
    ) -> anyhow::Result<()> {
        let Translation { settings, mut notes, .. } = translation;
        for list in ["failed", "skipped", "adapted"] {
            notes.extend(reports.iter().flat_map(|report| items(&report[list])).map(|note| {
                let [kind, name, reason] =
                    ["kind", "name", "reason"].map(|it| note[it].as_str().unwrap_or_default());
                let vhost = note["vhost"].as_str().map(|it| format!(" in {it}")).unwrap_or_default();
                // The name is that of the policy, and the reason names the key.
                let kind = if kind == "policy key" { "a key of policy" } else { kind };
                format!("{list} {kind} '{name}'{vhost}: {reason}")
            }));
        }
        let [changed, unchanged, skipped, failed] = ["changed", "unchanged", "skipped_count", "failed_count"]
            .map(|field| reports.iter().filter_map(|report| report[field].as_u64()).sum::<u64>());
        if self.api.json {
            let counts =
                json!({"changed": changed, "unchanged": unchanged, "skipped": skipped, "failed": failed});
            print_json(
                &json!({"settings": settings, "notes": notes, "found": found, "applied": (!self.dry_run).then_some(counts)}),
            )?;
        } else {
            let found = Vec::from_iter(found.iter().map(|(kind, count)| format!("{kind} {count}")));
            notes.extend((!found.is_empty()).then(|| format!("Found: {}.", found.join(", "))));
            notes.push(match self.dry_run {
                true => "Dry run: nothing was applied.".to_owned(),
                false => format!(
                    "Applied: {changed} changed, {unchanged} unchanged, {skipped} skipped, {failed} failed."
                ),
            });
            let settings =
                settings.iter().map(|(key, value)| format!("{key}={}\n", value.replace('\\', r"\\")));
            let text: String =
                settings.chain(notes.iter().map(|note| format!("# {}\n", Escaped(note)))).collect();
            logging::print(&text).context("cannot write to standard output")?;
        }
        ensure!(failed == 0, "some objects failed; fix them and import the files again");
        Ok(())
    }
}
