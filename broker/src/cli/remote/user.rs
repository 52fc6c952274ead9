//! `millrace user`: the users that log in with SCRAM.

use std::io::{BufRead, Read, Write};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::users::{PASSWORD_BYTES_MAX, delete, list, set};
use serde_json::json;

use super::table::Table;
use super::{Remote, one_line};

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
    /// Delete a user's passwords and close its connections. Its ACLs stay.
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
            Verb::List => {
                let users = list(client).context("cannot list the users")?.into_iter();
                Table::list(&["user", "mechanisms"], users.map(|it| vec![json!(it.0), json!(it.1)]))
            }
            Verb::Set { name, password_stdin } => {
                ensure!(!name.starts_with("User:"), "write the name without User:");
                let password = if *password_stdin { read_password()? } else { security::random_text() };
                let is_first = list(client).is_ok_and(|users| users.is_empty());
                set(client, name, &password).with_context(|| format!("cannot set the password of {name}"))?;
                if is_first {
                    note("MQTT clients with an unknown user name are refused from now on, unless millrace.mqtt.allow.unknown.users is true");
                }
                if name == "admin" {
                    note("a password from `millrace security init` stays valid until you change user_admin in each broker's settings");
                }
                Table::list(
                    &["user", "password"],
                    [vec![json!(name), json!((!password_stdin).then_some(password))]],
                )
            }
            Verb::Delete { name } => {
                let existed = delete(client, name).with_context(|| format!("cannot delete user {name}"))?;
                ensure!(existed, "cannot delete user {name}: there is no such user; see `millrace user list`");
                note("the user's ACLs and delegation tokens stay; see `millrace acl list`");
                super::acl::note_paused_routes(client);
                Table::list(&["deleted"], [vec![json!(name)]])
            }
        })
    }
}

fn note(text: &str) {
    let _unread = writeln!(std::io::stderr(), "note: {text}");
}

pub(super) fn read_password() -> anyhow::Result<String> {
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
