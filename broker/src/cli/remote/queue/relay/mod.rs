//! What `millrace shovel` and `millrace mqtt bridge` share.

pub(super) mod bridge;
pub(super) mod shovel;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ::management::escape;
use ::relay::Kind;
use admin::http::Method;
use anyhow::{Context, anyhow, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::{Api, is_not_found, items};
use super::common::object;
use crate::cli::remote::table::Table;
use crate::cli::remote::user::read_password;
use crate::cli::remote::{note, suggestion};

/// How long a command waits for a relay to start or pause.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_PAUSE: Duration = Duration::from_millis(250);
const PEM_BYTES_MAX: u64 = 32 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum Control {
    /// List them, with their state and last error.
    List,
    /// Stop forwarding, after the messages in flight.
    Pause(Named),
    /// Continue after a pause. One that is not paused is restarted.
    Resume(Named),
    /// Stop forwarding, and remove the definition. A bridge also loses the messages that wait for it.
    Delete(Named),
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// Its name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
}

/// The options of `create` for both kinds.
#[derive(Debug, Args)]
struct Creation {
    #[command(flatten)]
    named: Named,
    /// Read the password from standard input: one line for each URI that has a user without one.
    #[arg(long)]
    password_stdin: bool,
    /// Trust these CA certificates, in PEM format, instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Present this certificate chain, in PEM format.
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The unencrypted private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// Replace the definition if the name exists.
    #[arg(long)]
    replace: bool,
}

impl Creation {
    /// Add the passwords to the URIs, and return the TLS field of each.
    fn complete<const N: usize>(&self, mut uris: [&mut String; N]) -> anyhow::Result<[Value; N]> {
        let mut has_read = false;
        for uri in uris.iter_mut().filter(|_| self.password_stdin) {
            if let Some(end) = uri.rfind('@').filter(|end| uri[..*end].matches(':').count() == 1) {
                uri.insert_str(end, &format!(":{}", escape(&read_password()?)));
                has_read = true;
            }
        }
        ensure!(
            has_read == self.password_stdin,
            "--password-stdin needs a URI with a user and no password, as in SCHEME://USER@HOST"
        );
        let [ca, certificate, key] = [&self.ca_file, &self.cert_file, &self.key_file]
            .map(|it| it.as_deref().map(read_pem).transpose());
        let tls =
            object(&[], [("ca", json!(ca?)), ("certificate", json!(certificate?)), ("key", json!(key?))]);
        let has_files = self.ca_file.is_some() || self.cert_file.is_some();
        let takes_files =
            uris.map(|uri| has_files && uri.split_once("://").is_some_and(|it| it.0.ends_with(['s', 'S'])));
        ensure!(
            takes_files.contains(&true) == has_files,
            "certificates need a URI with amqps:// or mqtts://"
        );
        Ok(takes_files.map(|takes| if takes { tls.clone() } else { Value::Null }))
    }
}

fn read_pem(path: &Path) -> anyhow::Result<String> {
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(PEM_BYTES_MAX).read_to_string(&mut text));
    let bytes = read.with_context(|| format!("cannot read {} as PEM text", path.display()))?;
    ensure!(
        (bytes as u64) < PEM_BYTES_MAX && text.contains("-----BEGIN "),
        "{} is not a PEM file of under 32 KiB",
        path.display()
    );
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The relays of one kind.
struct Relays<'a> {
    api: &'a Api,
    kind: Kind,
    /// The command's words.
    noun: &'static str,
    /// The path of the list, and that to which a name is added.
    paths: [String; 2],
    table: fn(&[Value]) -> Table,
}

impl Relays<'_> {
    fn control(&self, control: &Control) -> anyhow::Result<()> {
        let (name, suffix, state) = match control {
            Control::List => {
                return self
                    .api
                    .print(&(self.table)(&Vec::from_iter(items(&self.api.get(&self.paths[0])?).cloned())));
            }
            Control::Pause(Named { name }) => (name, "/pause", "paused"),
            Control::Resume(Named { name }) => (name, "/resume", "running"),
            Control::Delete(Named { name }) => {
                self.send(Method::DELETE, name, "")?.ok_or_else(|| self.missing(name))?;
                return self.api.print(&Table::list(&["deleted"], [vec![json!(name)]]));
            }
        };
        self.send(Method::POST, name, suffix)?.ok_or_else(|| self.missing(name))?;
        self.print_settled(name, state)
    }

    fn create(&self, creation: &Creation, definition: &Value) -> anyhow::Result<()> {
        let (name, noun) = (&creation.named.name, self.noun);
        let old = self.send(Method::GET, name, "")?;
        ensure!(creation.replace || old.is_none(), "{noun} {name} exists; use --replace to change it");
        let path =
            format!("parameters/{}/{}/{}", self.kind.component(), escape(self.api.vhost()), escape(name));
        self.api
            .send(Method::PUT, &path, serde_json::to_vec(&json!({"value": definition}))?)
            .map_err(|error| self.api.explain(error, None))?;
        self.print_settled(
            name,
            if old.is_some_and(|it| it["state"] == "paused") { "paused" } else { "running" },
        )
    }

    /// Wait briefly for a state, so that a wrong address or password shows at once.
    fn print_settled(&self, name: &str, state: &str) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            std::thread::sleep(POLL_PAUSE);
            let Some(status) = self.send(Method::GET, name, "")? else {
                note(format_args!("{} {name} is complete, and has been deleted", self.noun));
                return self.api.print(&(self.table)(&[]));
            };
            let reason = status["reason"].as_str().filter(|_| state == "running");
            if status["state"] == state
                || began.elapsed() >= if reason.is_some() { SETTLE_TIMEOUT / 4 } else { SETTLE_TIMEOUT }
            {
                reason.inspect(|reason| {
                    note(format_args!("{} {name} is saved, but does not forward yet: {reason}", self.noun))
                });
                return self.api.print(&(self.table)(&[status]));
            }
        }
    }

    /// `None` if there is none with this name.
    fn send(&self, method: Method, name: &str, suffix: &str) -> anyhow::Result<Option<Value>> {
        match self.api.send(method, &format!("{}/{}{suffix}", self.paths[1], escape(name)), Vec::new()) {
            Err(error) if is_not_found(&error) => Ok(None),
            response => Ok(Some(response?.1)),
        }
    }

    fn missing(&self, name: &str) -> anyhow::Error {
        let (known, noun) = (self.api.get(&self.paths[0]).unwrap_or_default(), self.noun);
        match items(&known).find(|it| it["name"] == name).and_then(|it| it["vhost"].as_str()) {
            Some(vhost) => anyhow!("{noun} {name} is in another virtual host; add --vhost {vhost}"),
            None => {
                let hint = suggestion(
                    name,
                    items(&known).filter_map(|it| it["name"].as_str()),
                    &format!("millrace {noun} list"),
                );
                anyhow!("{noun} {name} does not exist{hint}")
            }
        }
    }
}
