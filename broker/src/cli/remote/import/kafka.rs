//! `millrace import kafka`. Kafka's protocol cannot export SCRAM credentials, so they come from its metadata log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use client::{acls, users};
use net::protocol::ErrorCode;
use security::Principal;
use security::sasl::{Mechanism, ScramHash, ScramUsers};
use serde_json::json;

use crate::cli::kafka_directory::read_image;
use crate::cli::remote::Remote;
use crate::cli::remote::table::Table;

#[derive(Debug, Args)]
pub(super) struct DirectoryArgs {
    /// The directory with __cluster_metadata-0, from any controller or broker. It is only read.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// List the users, and do not connect.
    #[arg(long)]
    dry_run: bool,
    /// Also import those whose names belong to existing users or super users.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    remote: Remote,
}

impl DirectoryArgs {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let image = read_image(&self.dir).with_context(|| format!("cannot read {}", self.dir.display()))?;
        let found = &image.access().users;
        let skipped = if self.dry_run { BTreeSet::new() } else { self.store(found)? };
        let rows = BTreeSet::from_iter(found.names()).into_iter().map(|name| {
            let hashes = ScramHash::VALUES.into_iter().filter(|hash| found.get(name, *hash).is_some());
            let result = match (self.dry_run, skipped.contains(name)) {
                (true, _) => "found",
                (_, true) => "skipped: the name is in use; see --replace",
                _ => "imported",
            };
            vec![json!(name), hashes.map(|hash| Mechanism::Scram(hash).name()).collect(), json!(result)]
        });
        self.remote.print(&Table::list(&["user", "mechanisms", "result"], rows))
    }

    /// Returns the users that were skipped.
    fn store<'a>(&self, found: &'a ScramUsers) -> anyhow::Result<BTreeSet<&'a str>> {
        let client = &mut self.remote.connect()?;
        let existing = users::list(client).context("cannot list the users")?;
        let authorizer = acls::authorizer(client).context("cannot read super.users")?.unwrap_or_default();
        let is_taken =
            |name: &&str| existing.contains_key(*name) || authorizer.is_super_user(&Principal::user(name));
        let skipped = BTreeSet::from_iter(found.names().filter(|name| !self.replace && is_taken(name)));
        for hash in ScramHash::VALUES {
            let credentials = Vec::from_iter(found.credentials(hash).filter(|it| !skipped.contains(it.0)));
            match users::restore(client, hash, &credentials) {
                Err(error) if error.is(ErrorCode::UnsupportedSaslMechanism) => {
                    anyhow::bail!(
                        "the target cluster runs Kafka or an older release, which cannot import users"
                    )
                }
                outcome => outcome.context("cannot store the users")?,
            }
        }
        Ok(skipped)
    }
}
