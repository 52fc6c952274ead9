//! `millrace user`: the users that log in with SCRAM.

use std::io::{BufRead, Read, Write};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::{Client, check};
use net::protocol::ErrorCode;
use net::protocol::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use net::protocol::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use security::sasl::{ITERATIONS, Mechanism, ScramHash};
use serde_json::json;

use super::table::Table;
use super::{Remote, one_line};

const PASSWORD_BYTES_MAX: usize = 1_024;

/// `millrace user`.
#[derive(Debug, Args)]
pub struct UserArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the users and their mechanisms.
    List,
    /// Create a user or change its password, for both SCRAM mechanisms. Prints a random password unless one is given.
    Set {
        /// The name, without `User:`.
        name: String,
        /// Read the password from the first line of standard input.
        #[arg(long)]
        password_stdin: bool,
    },
    /// Delete a user's passwords. Its ACLs and its open Kafka connections stay.
    Delete {
        /// The name, without `User:`.
        name: String,
    },
}

impl UserArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        self.execute().map_err(one_line)
    }

    fn execute(&self) -> anyhow::Result<()> {
        let client = &mut self.remote.connect()?;
        self.remote.print(&match &self.verb {
            Verb::List => list(client).context("cannot list the users")?,
            Verb::Set { name, password_stdin } => {
                ensure!(!name.starts_with("User:"), "write the name without User:");
                let password = if *password_stdin { read_password()? } else { security::random_text() };
                set(client, name, &password).with_context(|| format!("cannot set the password of {name}"))?;
                if name == "admin" {
                    note("a password from `millrace security init` stays valid until you change user_admin in each broker's settings");
                }
                Table::list(
                    &["user", "password"],
                    [vec![json!(name), json!((!password_stdin).then_some(password))]],
                )
            }
            Verb::Delete { name } => {
                delete(client, name).with_context(|| format!("cannot delete user {name}"))?;
                note("the user's ACLs, delegation tokens and open Kafka connections stay; see `millrace acl list`");
                Table::list(&["deleted"], [vec![json!(name)]])
            }
        })
    }
}

fn note(text: &str) {
    let _unread = writeln!(std::io::stderr(), "note: {text}");
}

fn read_password() -> anyhow::Result<String> {
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .take(2 * PASSWORD_BYTES_MAX as u64)
        .read_line(&mut line)
        .context("cannot read the password")?;
    let password = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ensure!(
        (1..=PASSWORD_BYTES_MAX).contains(&password.len()),
        "a password has 1 to {PASSWORD_BYTES_MAX} bytes"
    );
    Ok(password.to_owned())
}

fn list(client: &mut Client) -> anyhow::Result<Table> {
    let response = client.call(0, &DescribeUserScramCredentialsRequest { users: None })?;
    check(response.error_code, response.error_message.as_deref())?;
    let rows = response.results.into_iter().map(|user| {
        let hashes = user.credential_infos.iter().filter_map(|info| ScramHash::from_code(info.mechanism));
        vec![json!(user.user), hashes.map(|hash| Mechanism::Scram(hash).name()).collect()]
    });
    Ok(Table::list(&["user", "mechanisms"], rows))
}

/// A request can change only one credential of a user.
fn set(client: &mut Client, name: &str, password: &str) -> client::Result<()> {
    ScramHash::VALUES.into_iter().try_for_each(|hash| {
        let (salt, iterations) = (security::random_bytes::<24>(), *ITERATIONS.start());
        let salted_password = &hash.salted_password(password, &salt, iterations);
        let upsertions = [ScramCredentialUpsertion {
            name,
            mechanism: hash as i8,
            iterations: iterations.cast_signed(),
            salt: &salt,
            salted_password,
        }];
        alter(
            client,
            &AlterUserScramCredentialsRequest { upsertions: upsertions[..].into(), ..Default::default() },
        )
    })
}

fn delete(client: &mut Client, name: &str) -> anyhow::Result<()> {
    let mut has_deleted = false;
    for hash in ScramHash::VALUES {
        let deletions = [ScramCredentialDeletion { name, mechanism: hash as i8 }];
        match alter(
            client,
            &AlterUserScramCredentialsRequest { deletions: deletions[..].into(), ..Default::default() },
        ) {
            Err(error) if error.is(ErrorCode::ResourceNotFound) => {}
            deleted => has_deleted = deleted.map(|()| true)?,
        }
    }
    ensure!(has_deleted, "there is no such user; see `millrace user list`");
    Ok(())
}

fn alter(client: &mut Client, request: &AlterUserScramCredentialsRequest<'_>) -> client::Result<()> {
    client
        .call(0, request)?
        .results
        .iter()
        .try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
}
