//! The settings of the web console.

use ::console::{OidcSettings, RegistrySettings, Settings, is_console_url, is_protected_url};

use super::broker_config::BrokerConfig;
use super::error::{ConfigError, ConfigErrorKind};
use super::read::Reader;

impl BrokerConfig {
    fn console_text(&self, name: &str) -> Option<String> {
        let text = Reader { layers: &self.layers }.optional_text(&format!("millrace.console.{name}"));
        text.filter(|text| !text.is_empty())
    }

    /// The console's settings, except the node's identity and addresses.
    pub(crate) fn console(&self) -> Settings {
        let (reader, text) = (Reader { layers: &self.layers }, |name| self.console_text(name));
        Settings {
            read_only: reader.boolean("millrace.console.read.only"),
            session_lifetime: reader.milliseconds("millrace.console.session.lifetime.ms"),
            public_url: text("url").map(|url| url.trim_end_matches('/').to_owned()),
            allowed_hosts: self.management_allowed_hosts(),
            oidc: text("oidc.issuer").map(|issuer| OidcSettings {
                issuer,
                client_id: text("oidc.client.id").unwrap_or_default(),
                client_secret: text("oidc.client.secret"),
                scopes: reader.list("millrace.console.oidc.scopes"),
                user_claim: text("oidc.user.claim").unwrap_or_default(),
                user_prefix: text("oidc.user.prefix").unwrap_or_default(),
            }),
            schema_registry: text("schema.registry.url").map(|url| RegistrySettings {
                url,
                user_info: text("schema.registry.basic.auth.user.info"),
                ca_file: text("schema.registry.ssl.ca.location").map(Into::into),
            }),
            ..Settings::default()
        }
    }

    /// Whether the console has an identity provider.
    pub(crate) fn has_console_oidc(&self) -> bool {
        self.console_text("oidc.issuer").is_some()
    }

    /// Whether the console needs no login on a loopback address.
    pub(crate) fn is_console_open(&self) -> bool {
        self.security().is_open() && !self.has_console_oidc()
    }

    /// The errors leave out the values, which may hold passwords.
    pub(super) fn check_console(&self) -> Result<(), ConfigError> {
        let holds = |name, rule: fn(&str) -> bool| self.console_text(name).is_none_or(|text| rule(&text));
        let is_http = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        let has_client = self.console_text("oidc.client.id").is_some();
        let checks = [
            (
                holds("url", is_console_url),
                "url must be a URL such as https://example.com or https://example.com/millrace, whose path is not one of the console's own",
            ),
            (
                holds("oidc.issuer", is_protected_url),
                "oidc.issuer must be an https URL, or an http URL on loopback",
            ),
            (
                has_client == self.has_console_oidc(),
                "oidc.issuer and millrace.console.oidc.client.id must be set together",
            ),
            (
                holds("schema.registry.url", is_http),
                "schema.registry.url must start with http:// or https://",
            ),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, problem)| {
            Err(ConfigError::new(ConfigErrorKind::InvalidValue, format!("millrace.console.{problem}")))
        })
    }
}
