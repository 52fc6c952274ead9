//! What the broker tells the console when it starts.

use std::path::PathBuf;
use std::time::Duration;

/// The settings that all listeners of a node share.
#[derive(Clone, Default)]
pub struct Settings {
    /// This node's id.
    pub node: i32,
    /// The cluster's id.
    pub cluster: String,
    /// The broker's version.
    pub version: &'static str,
    /// `HOST:PORT` of this node for Kafka clients.
    pub bootstrap: String,
    /// This node's URL for AMQP clients.
    pub amqp: Option<String>,
    /// This node's URL for MQTT clients.
    pub mqtt: Option<String>,
    /// Whether changes are refused.
    pub read_only: bool,
    /// How long a login lasts.
    pub session_lifetime: Duration,
    /// The console's URL behind a reverse proxy, without a final slash. Its path is the prefix of all pages.
    pub public_url: Option<String>,
    /// `millrace.management.allowed.hosts`.
    pub allowed_hosts: Vec<String>,
    /// The host names in this node's listener settings, which are accepted too.
    pub own_hosts: Vec<String>,
    /// The identity provider.
    pub oidc: Option<OidcSettings>,
    /// Where the schemas of Avro and Protobuf records are.
    pub schema_registry: Option<RegistrySettings>,
}

/// The console's registration at an OpenID Connect provider.
#[derive(Clone, Default)]
pub struct OidcSettings {
    /// The provider's issuer URL.
    pub issuer: String,
    /// The console's client id.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// The claim of the ID token that holds the user name.
    pub user_claim: String,
    /// Put before that name.
    pub user_prefix: String,
}

/// A schema registry with Confluent's API.
#[derive(Clone, Default)]
pub struct RegistrySettings {
    /// Its base URL.
    pub url: String,
    /// `USER:PASSWORD` for basic authentication.
    pub user_info: Option<String>,
    /// A PEM file with the CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}

/// A listener that serves the console.
#[derive(Debug, Clone, Copy)]
pub struct Listener {
    /// Its name in settings and in the audit log.
    pub name: &'static str,
    /// Whether it serves HTTPS.
    pub has_tls: bool,
    /// If not, a request without credentials is made as `User:ANONYMOUS`.
    pub requires_login: bool,
}
