//! The connection of `millrace queue` and `millrace exchange` to a management listener.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ::management::escape;
use admin::http::{Method, Request, StatusCode, Uri, header};
use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use security::sasl::SaslClient;
use security::tls::TlsClient;
use security::{ClientSecurity, Profile, Properties, SecurityProtocol};
use serde_json::Value;

use crate::cli::remote::table::Table;
use crate::cli::remote::{HEADING, suggestion};

const DEFAULT_URL: &str = "http://127.0.0.1:15672";
const TIMEOUT: Duration = Duration::from_mins(1);
/// The listener's own limit, which only an import can reach.
const IMPORT_TIMEOUT: Duration = Duration::from_mins(5);

/// The listener to connect to, and the output format.
#[derive(Debug, Args)]
pub(in crate::cli::remote) struct ApiArgs {
    /// The management listener of any broker [default: the profile's management.url, or port 15672 on 127.0.0.1]
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING)]
    url: Option<String>,
    /// Read management.url, the user, the password and the TLS settings from ~/.config/millrace/NAME.properties, or from the file with this path. Without it, the user is guest.
    #[arg(long, value_name = "NAME", env = "MILLRACE_PROFILE", global = true, help_heading = HEADING)]
    profile: Option<String>,
    /// The virtual host [default: /, or all for list, import and export]
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    vhost: Option<String>,
    /// Print JSON instead of text
    #[arg(long, global = true, help_heading = HEADING)]
    pub(in crate::cli::remote) json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Queue,
    Exchange,
}

impl Kind {
    pub(super) const fn noun(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Exchange => "exchange",
        }
    }

    /// A name in a path, where the default exchange needs its alias.
    pub(super) fn segment(self, name: &str) -> String {
        escape(if self == Self::Exchange && name.is_empty() { "amq.default" } else { name })
    }
}

/// A response with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(in crate::cli::remote) struct Refused {
    pub(super) status: StatusCode,
    pub(in crate::cli::remote) body: Value,
    reason: String,
}

pub(super) fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Refused>().is_some_and(|refused| refused.status == StatusCode::NOT_FOUND)
}

pub(in crate::cli::remote) struct Api {
    url: Uri,
    tls: Option<Arc<rustls::ClientConfig>>,
    authorization: Option<String>,
    vhost: Option<String>,
    pub(super) json: bool,
}

fn parse_url(text: &str, security: &ClientSecurity) -> anyhow::Result<Uri> {
    ensure!(!text.contains('@'), "put the user and password into a profile, not into the URL");
    let (text, has_scheme) = (text.trim(), text.contains("://"));
    let scheme = if security.tls.is_some() { "https" } else { "http" };
    let url = if has_scheme { text.parse::<Uri>() } else { format!("{scheme}://{text}").parse() };
    let is_valid = |url: &Uri| {
        let has_bad_port = url.port().is_none() && url.host() != url.authority().map(|it| it.as_str());
        matches!(url.scheme_str(), Some("http" | "https")) && !has_bad_port
    };
    let url = url.ok().filter(is_valid).with_context(|| format!("{text} is not a URL like {DEFAULT_URL}"))?;
    if url.scheme_str() == Some("http") {
        ensure!(security.tls.is_none(), "the profile uses TLS, so the URL must start with https://");
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        ensure!(
            has_scheme || is_local || security.sasl.is_none(),
            "write https://{text}, or http://{text} to send the password unencrypted"
        );
    }
    Ok(url)
}

impl ApiArgs {
    pub(in crate::cli::remote) fn api(&self) -> anyhow::Result<Api> {
        let profile =
            self.profile.as_deref().filter(|name| !name.is_empty()).map(Profile::load).transpose()?;
        // A profile stands for a cluster, so it never falls back to the local broker.
        let text =
            self.url.as_deref().or(profile.as_ref().map_or(Some(DEFAULT_URL), Profile::management_url));
        let security = profile.as_ref().map(|profile| Arc::clone(&profile.security)).unwrap_or_default();
        let url = parse_url(text.context("add management.url to the profile, or pass --url")?, &security)?;
        let tls = match &security.tls {
            None if url.scheme_str() == Some("https") => {
                ClientSecurity::load(SecurityProtocol::Ssl, &Properties::default())?
                    .tls
                    .as_ref()
                    .map(TlsClient::config)
            }
            tls => tls.as_ref().map(TlsClient::config),
        };
        let has_certificate = tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
        let login = security
            .sasl
            .as_ref()
            .map(SaslClient::credentials)
            .or((!has_certificate).then_some(("guest", "guest")));
        let authorization = login.map(|(user, password)| {
            format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
        });
        Ok(Api { url, tls, authorization, vhost: self.vhost.clone(), json: self.json })
    }
}

impl Api {
    pub(super) fn vhost(&self) -> &str {
        self.vhost.as_deref().unwrap_or("/")
    }

    /// The path of a collection: of the chosen virtual host, or else of all.
    pub(in crate::cli::remote) fn collection(&self, name: &str) -> String {
        self.vhost.as_ref().map_or_else(|| name.to_owned(), |vhost| format!("{name}/{}", escape(vhost)))
    }

    pub(super) fn print(&self, table: &Table) -> anyhow::Result<()> {
        crate::cli::remote::print(table, self.json)
    }

    pub(in crate::cli::remote) fn send(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let (url, base) = (&self.url, self.url.path().trim_end_matches('/').trim_end_matches("/api"));
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{base}/api/{path}"))
            .header(header::HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let address = (
            url.host().unwrap_or_default(),
            url.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 }),
        );
        let limit =
            if path.starts_with("definitions") || path == "mqtt/import" { IMPORT_TIMEOUT } else { TIMEOUT };
        let advice = "--url must name a broker's --management-listen or --management-tls-listen address";
        let response = admin::send(address, self.tls.clone(), request.body(body)?, limit)
            .map_err(|error| anyhow!("no response from {url}: {error}; {advice}"))?;
        let status = response.status();
        let body = if response.body().is_empty() {
            Ok(Value::Null)
        } else {
            serde_json::from_slice(response.body())
        };
        let body = body.map_err(|_| anyhow!("{url} responded with {status} and no JSON; {advice}"))?;
        let reason = match (body["error"].as_str(), body["reason"].as_str()) {
            _ if status.is_success() => return Ok((status, body)),
            (Some("not_authorized"), _) => {
                "login failed; use a --profile with a valid user and password".to_owned()
            }
            (_, reason) => reason.map_or_else(|| status.to_string(), str::to_owned),
        };
        bail!(Refused { status, body, reason })
    }

    /// Call a route that has no object in its path, and that release 0.2.0 lacks.
    pub(super) fn call_new_route(&self, method: Method, path: &str) -> anyhow::Result<Value> {
        match self.send(method, path, Vec::new()) {
            Err(error) if is_not_found(&error) => {
                bail!("the broker at {} runs an earlier release, which lacks this command", self.url)
            }
            response => Ok(response?.1),
        }
    }

    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.send(Method::GET, path, Vec::new()).map_err(|error| self.explain(error, None))?.1)
    }

    /// A request about one queue or exchange. `suffix` follows its name in the URL.
    pub(super) fn on(
        &self,
        (kind, name): (Kind, &str),
        method: Method,
        suffix: &str,
        body: &Value,
    ) -> anyhow::Result<(StatusCode, Value)> {
        ensure!(kind == Kind::Exchange || !name.is_empty(), "the queue name is empty");
        let path = format!("{}s/{}/{}{suffix}", kind.noun(), escape(self.vhost()), kind.segment(name));
        let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? };
        self.send(method, &path, body).map_err(|error| self.explain(error, Some((kind, name))))
    }

    /// Say what is missing, which the API's 404 does not.
    pub(super) fn explain(&self, mut error: anyhow::Error, object: Option<(Kind, &str)>) -> anyhow::Error {
        let Some(refused) = error.downcast_mut::<Refused>().filter(|it| it.status == StatusCode::NOT_FOUND)
        else {
            return error;
        };
        let (vhost, noun) = (self.vhost(), object.map_or(Kind::Exchange, |(kind, _)| kind).noun());
        match (
            self.send(
                Method::GET,
                &format!("{noun}s/{}?columns=name&disable_stats=true", escape(vhost)),
                Vec::new(),
            ),
            object,
        ) {
            (Err(cause), _) if is_not_found(&cause) => {
                refused.reason = format!("virtual host {vhost} does not exist")
            }
            (Ok((_, known)), Some((_, name))) => {
                let hint = suggestion(
                    name,
                    items(&known).filter_map(|it| it["name"].as_str()),
                    &format!("millrace {noun} list"),
                );
                refused.reason = format!("{noun} {name} does not exist in virtual host {vhost}{hint}");
            }
            _ => {}
        }
        error
    }
}

pub(in crate::cli::remote) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The values at these dotted paths, which are separated by commas as in the API's `columns`.
pub(super) fn cells(object: &Value, paths: &str) -> Vec<Value> {
    paths.split(',').map(|path| path.split('.').fold(object, |inner, name| &inner[name]).clone()).collect()
}
