//! The URI of a broker.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::{Kind, Result};

/// The heartbeat timeout or keep alive, unless the URI has one.
const HEARTBEAT_S: [u16; 2] = [10, 30];
/// Parameters of RabbitMQ's URIs that have no effect here. Certificates are always verified.
const IGNORED: [&str; 7] =
    ["channel_max", "connection_timeout", "depth", "fail_if_no_peer_cert", "frame_max", "verify", "versions"];
const LOGIN_BYTES_MAX: usize = 16 << 10;

/// Where one connection of a relay goes.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// `None` for this cluster.
    pub remote: Option<Remote>,
    /// The URI without its password.
    pub(crate) shown: String,
    pub(crate) vhost: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) heartbeat_s: u16,
    /// It logs in with its certificate.
    pub(crate) is_external: bool,
}

/// The address of another broker.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remote {
    /// A name or an IP address.
    pub host: String,
    /// Its TCP port.
    pub port: u16,
    /// The name that its certificate must have.
    pub server_name: String,
    /// With TLS, the settings for `security::ClientSecurity::from_portable`.
    pub tls: Option<BTreeMap<String, String>>,
}

impl Endpoint {
    /// Errors do not quote the URI, because a malformed one may have its password anywhere.
    pub(crate) fn parse(kind: Kind, uri: &str, tls: &BTreeMap<String, String>) -> Result<Self> {
        let (scheme, ports) =
            if kind == Kind::Shovel { ("amqp", [5672, 5671]) } else { ("mqtt", [1883, 8883]) };
        let malformed = || {
            format!(
                "expected {scheme}://USER:PASSWORD@HOST:PORT or {scheme}s://…, with special characters percent-encoded"
            )
        };
        let (given, rest) = uri.trim().split_once("://").ok_or_else(malformed)?;
        let has_tls = match given.to_ascii_lowercase().strip_prefix(scheme) {
            Some(suffix @ ("" | "s")) => suffix == "s",
            _ => return Err(malformed()),
        };
        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, password) = login.map_or((None, None), |it| {
            it.split_once(':').map_or((login, None), |it| (Some(it.0), Some(it.1)))
        });
        let decode =
            |text: &str| percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| malformed());
        let (host, port) = split_authority(authority).ok_or_else(malformed)?;
        let vhost = decode(if path.is_empty() { "/" } else { path })?;
        if login.is_some_and(|it| it.len() > LOGIN_BYTES_MAX || it.contains(['/', '?']))
            || vhost.len() > 255
            || (kind != Kind::Shovel && !path.is_empty())
        {
            return Err(malformed());
        }
        let remote = (!host.is_empty()).then(|| Remote {
            host: host.to_owned(),
            port: port.unwrap_or(ports[usize::from(has_tls)]),
            server_name: host.to_owned(),
            tls: has_tls.then(|| tls.clone()),
        });
        let mut endpoint = Self {
            remote,
            shown: without_password(uri),
            vhost,
            user: user.map(decode).transpose()?,
            password: password.map(decode).transpose()?,
            heartbeat_s: HEARTBEAT_S[usize::from(kind != Kind::Shovel)],
            is_external: false,
        };
        query.split('&').filter(|it| !it.is_empty()).try_for_each(|parameter| endpoint.set(parameter))?;
        Ok(endpoint)
    }

    fn set(&mut self, parameter: &str) -> Result {
        match parameter.split_once('=').unwrap_or((parameter, "")) {
            // Without heartbeats, a dead connection would stop the relay for good.
            ("heartbeat", "0") | ("server_name_indication", "disable") => {}
            ("heartbeat", seconds) => {
                self.heartbeat_s =
                    seconds.parse::<u16>().map_err(|_| "heartbeat must be a number of seconds")?.max(2)
            }
            ("auth_mechanism", mechanism) => self.is_external = mechanism.eq_ignore_ascii_case("external"),
            ("server_name_indication", name) => {
                self.remote.iter_mut().for_each(|it| name.clone_into(&mut it.server_name))
            }
            (key @ ("cacertfile" | "certfile" | "keyfile" | "password"), _) => {
                return Err(format!(
                    "the broker reads no file for a URI; replace {key} with --ca-file, --cert-file or --key-file, or with the tls fields"
                ));
            }
            (key, _) if IGNORED.contains(&key) => {}
            (key, _) => return Err(format!("the parameter {key:.40} is unknown")),
        }
        Ok(())
    }

    pub(crate) fn describe(&self) -> &str {
        if self.remote.is_some() { &self.shown } else { "this cluster" }
    }

    pub(crate) fn is_same_place(&self, other: &Self) -> bool {
        let [own, theirs] =
            [self, other].map(|it| (it.remote.as_ref().map(|it| (&it.host, it.port)), &it.vhost));
        own == theirs
    }
}

fn split_authority(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            rest.split_once(']').filter(|(address, _)| address.parse::<std::net::Ipv6Addr>().is_ok())?
        }
        None => authority.split_at(
            authority
                .find(|it: char| !it.is_ascii_alphanumeric() && !"-._".contains(it))
                .unwrap_or(authority.len()),
        ),
    };
    if port.is_empty() {
        return Some((host, None));
    }
    let port = port.strip_prefix(':')?.parse().ok().filter(|port| *port > 0 && !host.is_empty())?;
    Some((host, Some(port)))
}

pub(crate) fn without_password(uri: &str) -> String {
    let parts = uri.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?)));
    parts.map_or_else(
        || uri.to_owned(),
        |(scheme, (login, rest))| {
            format!("{scheme}://{}@{rest}", login.split(':').next().unwrap_or_default())
        },
    )
}
