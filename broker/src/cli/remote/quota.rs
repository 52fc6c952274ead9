//! `millrace quota`.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::quotas::{self, ENTITY_TYPES, Entity};
use serde_json::{Value, json};

use super::{Remote, Table};
use crate::metadata::client_quotas::QuotaKey;

/// `millrace quota`.
#[derive(Debug, Args)]
pub struct QuotaArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the quotas
    List,
    /// Set quotas of a user, a client id, both together, or an address
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate; for an address,
        /// connection_creation_rate
        #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = assignment)]
        quotas: Vec<(String, Option<f64>)>,
    },
    /// Remove quotas
    Remove {
        #[command(flatten)]
        entity: EntityArgs,
        /// The quotas to remove [default: all]
        #[arg(value_name = "QUOTA", value_parser = key)]
        quotas: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[group(required = true)]
struct EntityArgs {
    /// A user, without `User:`
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// A client address
    #[arg(long)]
    ip: Option<String>,
    /// Each address that has no quota of its own
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

impl EntityArgs {
    fn get(&self) -> Entity {
        let parts = [
            (&self.user, self.default_user),
            (&self.client_id, self.default_client_id),
            (&self.ip, self.default_ip),
        ];
        let named = ENTITY_TYPES
            .into_iter()
            .zip(parts)
            .filter(|(_, (name, is_default))| name.is_some() || *is_default);
        named.map(|(kind, (name, _))| (kind.to_owned(), name.clone())).collect()
    }
}

fn key(text: &str) -> Result<String, String> {
    let names = QuotaKey::ALL.map(QuotaKey::name);
    names
        .contains(&text)
        .then(|| text.to_owned())
        .ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

fn assignment(text: &str) -> Result<(String, Option<f64>), String> {
    let (name, value) =
        text.split_once('=').ok_or("write QUOTA=VALUE, such as producer_byte_rate=1048576")?;
    let value = value.parse().ok().filter(|it: &f64| it.is_finite() && *it > 0.0);
    Ok((key(name)?, Some(value.ok_or("the value must be a number above 0, without a unit")?)))
}

impl QuotaArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        let client = &mut self.remote.connect()?;
        let mut all = || quotas::list(client).context("cannot list the quotas");
        let (entity, changes): (_, BTreeMap<_, _>) = match &self.verb {
            Verb::List => {
                let all = all()?;
                return self.print(all.iter().flat_map(|(entity, values)| {
                    values.iter().map(|(key, value)| row(entity, key, Some(*value)))
                }));
            }
            Verb::Set { entity, quotas } => {
                ensure!(
                    !entity.user.as_ref().is_some_and(|it| it.starts_with("User:")),
                    "write the name without User:"
                );
                (entity.get(), quotas.iter().cloned().collect())
            }
            Verb::Remove { entity, quotas } => {
                let present = all()?.remove(&entity.get()).unwrap_or_default().into_keys();
                let chosen = present.filter(|key| quotas.is_empty() || quotas.contains(key));
                (entity.get(), chosen.map(|key| (key, None)).collect())
            }
        };
        ensure!(!changes.is_empty(), "there is no such quota; see `millrace quota list`");
        quotas::alter(client, &entity, &changes).context("cannot change the quotas")?;
        self.print(changes.iter().map(|(key, value)| row(&entity, key, *value)))
    }

    fn print(&self, rows: impl Iterator<Item = Vec<Value>>) -> anyhow::Result<()> {
        self.remote.print(&Table::list(&["user", "client_id", "ip", "quota", "value"], rows))
    }
}

fn row(entity: &Entity, key: &str, value: Option<f64>) -> Vec<Value> {
    let names =
        ENTITY_TYPES.map(|kind| json!(entity.get(kind).map(|name| name.as_deref().unwrap_or("<default>"))));
    // By way of text, so that a whole number has no fraction.
    let value = value.and_then(|it| it.to_string().parse().ok()).unwrap_or_default();
    names.into_iter().chain([json!(key), value]).collect()
}
