//! Tries a listener's stores before they are used, as its peers would.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::trust::{self, Role};
use super::{CertificateInfo, certificate, describe};
use crate::Error;

/// Do a handshake in memory between two nodes that have the same stores. The client must not check the host name.
pub(super) fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), Error> {
    let name = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
    let mut ends: [Connection; 2] =
        [ClientConnection::new(client, name)?.into(), ServerConnection::new(server)?.into()];
    let broken = |error: std::io::Error| Error(error.to_string());
    // Enough for TLS 1.2, or for a retried hello.
    for from in [0, 1, 0, 1, 0, 1] {
        let mut wire = Vec::new();
        while ends[from].write_tls(&mut wire).map_err(broken)? > 0 {}
        let mut wire = &wire[..];
        while !wire.is_empty() {
            ends[1 - from].read_tls(&mut wire).map_err(broken)?;
            ends[1 - from].process_new_packets().map_err(|error| {
                let role = if from == 0 { "client" } else { "server" };
                let error = describe(&error);
                Error(format!(
                    "a node with this trust store refuses this certificate as a {role} certificate: {error}"
                ))
            })?;
        }
    }
    Ok(())
}

/// Check that a certificate may be used by a server.
pub(super) fn check_purpose(der: &[u8]) -> Result<(), Error> {
    let parsed = certificate::parse(der)?;
    trust::check_purpose(&parsed, Role::Server).map_err(|cause| {
        Error(format!("clients refuse the certificate {}, because it {cause}", certificate::subject(&parsed)))
    })
}

/// Check that a new certificate is valid for each host of the old one.
pub(super) fn check_hosts(old: &CertificateInfo, new: &CertificateInfo) -> Result<(), Error> {
    match old.hosts.iter().find(|host| !new.hosts.iter().any(|name| certificate::covers(name, host))) {
        Some(host) => Err(Error(format!(
            "the new certificate {} is not valid for {host}; add that name, or restart the broker to drop it",
            new.subject
        ))),
        None => Ok(()),
    }
}
