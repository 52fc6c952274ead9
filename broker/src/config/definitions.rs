//! The table of all settings and how to find a row.

use super::broker_definitions::BROKER;
use super::definition::{Definition, Scope};
use super::error::{ConfigError, ConfigErrorKind};
use super::nearest::{is_typo, nearest};
use super::obsolete;
use super::queue_definitions::QUEUES;
use super::remote::{ANY_OPTION, OPTION};
use super::remote_definitions::REMOTE;
use super::resource_definitions::{CLIENT_METRICS, GROUP};
use super::security_definitions::{SECURITY, of_listener};
use super::stored_broker_definitions::STORED_BROKER;
use super::topic_definitions::TOPIC;

/// Access to the table. Every setting is declared in it once.
#[derive(Debug, Clone, Copy)]
pub struct Definitions;

/// Beginnings of keys that configure encryption, authentication or authorization. One that is not supported is refused, because a
/// broker that started without what its file asks for would be open without anybody noticing.
const SECURITY_PREFIXES: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "authorizer.",
    "connection.failed.authentication.",
    "connections.max.reauth.ms",
    "delegation.token.",
    "java.security.",
    "listener.name.",
    "password.encoder.",
    "principal.builder.class",
    "sasl.",
    "security.providers",
    "ssl.",
    "super.users",
];

impl Definitions {
    /// Every topic setting, by name.
    pub fn topic() -> impl Iterator<Item = &'static Definition> {
        TOPIC.iter()
    }

    /// Every broker setting; the general ones, those for queues, tiering and security, then those without effect, each part by name.
    pub fn broker() -> impl Iterator<Item = &'static Definition> {
        BROKER.iter().chain(QUEUES).chain(REMOTE).chain(SECURITY).chain(STORED_BROKER)
    }

    /// Every setting of this scope.
    pub fn of(scope: Scope) -> impl Iterator<Item = &'static Definition> {
        Self::parts(scope).into_iter().flatten()
    }

    const fn parts(scope: Scope) -> [&'static [Definition]; 5] {
        match scope {
            Scope::Topic => [TOPIC, &[], &[], &[], &[]],
            Scope::Broker => [BROKER, QUEUES, REMOTE, SECURITY, STORED_BROKER],
            Scope::ClientMetrics => [CLIENT_METRICS, &[], &[], &[], &[]],
            Scope::Group => [GROUP, &[], &[], &[], &[]],
        }
    }

    /// The row of a key, if there is one.
    pub fn find(scope: Scope, name: &str) -> Option<&'static Definition> {
        let name = if name.starts_with(OPTION) { ANY_OPTION } else { name };
        Self::parts(scope).into_iter().find_map(|rows| {
            let index = rows.binary_search_by(|row| row.name.cmp(name)).ok()?;
            rows.get(index)
        })
    }

    /// The row of a key that a person or client named, or an error that suggests the nearest known key.
    pub fn require(scope: Scope, name: &str) -> Result<&'static Definition, ConfigError> {
        if let Some(definition) = Definitions::find(scope, name) {
            return Ok(definition);
        }
        if scope == Scope::Broker {
            if let Some((_, definition)) = of_listener(name) {
                return Ok(definition);
            }
            refuse_security(name)?;
            refuse_obsolete(name)?;
        }
        Err(unknown(&format!("{} config", scope.name()), name, Definitions::of(scope)))
    }

    /// The rows of a key that may be set on topics, on the broker or on both, or an error that suggests the nearest
    /// known key.
    pub fn require_anywhere(name: &str) -> Result<Vec<&'static Definition>, ConfigError> {
        let found =
            [Scope::Topic, Scope::Broker].into_iter().filter_map(|scope| Definitions::find(scope, name));
        let rows: Vec<_> = found.chain(of_listener(name).map(|(_, row)| row)).collect();
        if rows.is_empty() {
            refuse_security(name)?;
            refuse_obsolete(name)?;
            return Err(unknown("config", name, Definitions::topic().chain(Definitions::broker())));
        }
        Ok(rows)
    }
}

/// Whether a key configures encryption, authentication or authorization.
pub(super) fn is_security(name: &str) -> bool {
    SECURITY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn refuse_obsolete(name: &str) -> Result<(), ConfigError> {
    let refusal = |reason| ConfigError::new(ConfigErrorKind::UnknownKey, format!("{name} {reason}"));
    obsolete::reason(name).map(refusal).map_or(Ok(()), Err)
}

fn refuse_security(name: &str) -> Result<(), ConfigError> {
    if !is_security(name) {
        return Ok(());
    }
    let unsupported = [
        ("kerberos", "GSSAPI (Kerberos)"),
        ("gssapi", "GSSAPI (Kerberos)"),
        ("oauthbearer", "fetching OAuth tokens, only validating them"),
    ];
    let cause = match (
        unsupported.iter().find(|(word, _)| name.contains(word)),
        nearest(name, SECURITY.iter().map(|row| row.name)),
    ) {
        (_, Some(known)) if is_typo(name, known) => {
            format!("there is no such setting (did you mean {known}?)")
        }
        (Some((_, feature)), _) => format!("Millrace does not support {feature}"),
        _ if name.ends_with(".sasl.jaas.config") => {
            "write listener.name.LISTENER.MECHANISM.sasl.jaas.config, in lower case".to_owned()
        }
        _ => "Millrace does not have this setting".to_owned(),
    };
    let message = format!("{name} cannot be set: {cause}. A security setting is never ignored.");
    Err(ConfigError::new(ConfigErrorKind::UnknownKey, message))
}

fn unknown(what: &str, name: &str, rows: impl Iterator<Item = &'static Definition>) -> ConfigError {
    // A line of a PEM key whose previous line lacks its backslash.
    if name.len() >= 16
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
        && name.bytes().any(|byte| byte.is_ascii_uppercase())
    {
        let message = format!(
            "Unknown {what} name that looks like part of a key; end every line of a long value but the last with a backslash"
        );
        return ConfigError::new(ConfigErrorKind::UnknownKey, message);
    }
    let mut message = format!("Unknown {what} name: {name}");
    if let Some(known) = nearest(name, rows.map(|row| row.name)) {
        message.push_str(&format!(" (did you mean {known}?)"));
    }
    ConfigError::new(ConfigErrorKind::UnknownKey, message)
}

/// Whether the value of a key must not be shown. A key that is not known may be a misspelled secret one.
pub(crate) fn is_secret(name: &str) -> bool {
    let name = name.strip_prefix(super::tls_stores::STORED_PREFIX).unwrap_or(name);
    Definitions::require(Scope::Broker, name).map_or_else(
        |_| {
            is_security(name)
                || ["password", "secret", "_key", "remote.opt"].iter().any(|word| name.contains(word))
        },
        |row| row.sensitive,
    )
}
