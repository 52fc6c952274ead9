//! The TLS and SASL settings of `--command-config`, which apply to every connection that the process opens.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser};
use rustls::ClientConnection;
use security::sasl::SaslClient;
use security::{ClientSecurity, Profile};

use crate::cli::{Cli, Command};

static SECURITY: OnceLock<Arc<ClientSecurity>> = OnceLock::new();
/// The name that each address was last resolved from, which the broker's certificate must have.
static HOSTS: Mutex<BTreeMap<SocketAddr, String>> = Mutex::new(BTreeMap::new());

/// Parse the command line, and apply the profile that it names. The profile's brokers are the default of `--bootstrap`.
pub(crate) fn parse_command() -> Result<Command> {
    let cli = Cli::parse();
    let Some(profile) = cli.command_config.as_deref().map(Profile::load).transpose()? else {
        return Ok(cli.command);
    };
    anyhow::ensure!(
        !matches!(cli.command, Command::NullBroker(_)),
        "null-broker has no TLS or SASL: remove --command-config"
    );
    SECURITY.get_or_init(|| Arc::clone(&profile.security));
    let Ok(servers) = profile.servers() else { return Ok(cli.command) };
    let servers: &str = servers.leak();
    let with_default =
        |arg: clap::Arg| if arg.get_id() == "bootstrap" { arg.default_value(servers) } else { arg };
    let matches = Cli::command().mut_subcommands(|command| command.mut_args(with_default)).get_matches();
    Ok(Cli::from_arg_matches(&matches)?.command)
}

/// Whether connections need a TLS handshake or a login.
pub(crate) fn is_secured() -> bool {
    SECURITY.get().is_some_and(|it| it.tls.is_some() || it.sasl.is_some())
}

/// The user to log in as.
pub(crate) fn sasl() -> Option<&'static SaslClient> {
    SECURITY.get()?.sasl.as_ref()
}

/// Remember that `address` stands for `host`.
pub(crate) fn note_host(address: SocketAddr, host: &str) {
    HOSTS.lock().unwrap_or_else(PoisonError::into_inner).insert(address, host.to_owned());
}

/// The TLS state for a new connection, if TLS is used.
pub(crate) fn tls_session(address: SocketAddr) -> Result<Option<ClientConnection>> {
    let Some(tls) = SECURITY.get().and_then(|it| it.tls.as_ref()) else { return Ok(None) };
    let host = HOSTS.lock().unwrap_or_else(PoisonError::into_inner).get(&address).cloned();
    Ok(Some(tls.connect(&host.unwrap_or_else(|| address.ip().to_string()))?))
}
