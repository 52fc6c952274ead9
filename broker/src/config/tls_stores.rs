//! The settings of a listener's key store and trust store, which can be changed for one broker at run time.
//!
//! They are stored among the broker's dynamic settings, with [`STORED_PREFIX`]. A key without the prefix was left by Apache Kafka, and applies
//! only as `from_kafka` describes.

use security::Properties;

use super::alter::{AlterOp, Alteration};
use super::definition::Definition;
use super::error::{ConfigError, ConfigErrorKind};
use super::layers::Settings;
use super::security_definitions::of_listener;

pub(crate) const STORED_PREFIX: &str = "millrace.tls.";

pub(super) fn is_store_setting(name: &str) -> bool {
    ["ssl.keystore.", "ssl.truststore.", "ssl.key."].iter().any(|start| name.starts_with(start))
}

/// The listener and the row of a key such as `listener.name.NAME.ssl.keystore.location`.
pub(crate) fn parse_key(key: &str) -> Option<(&str, &'static Definition)> {
    of_listener(key).filter(|(_, row)| is_store_setting(row.name))
}

/// The store settings among a broker's dynamic ones, by the keys that clients use.
pub(crate) fn stored(dynamic: &Settings) -> impl Iterator<Item = (&str, &str)> {
    dynamic.iter().filter_map(|(key, value)| Some((key.strip_prefix(STORED_PREFIX)?, value.as_str())))
}

/// Those of one listener, without its prefix.
pub(super) fn overrides(dynamic: &Settings, listener: &str) -> Properties {
    let own = stored(dynamic).filter_map(|(key, value)| {
        parse_key(key)
            .filter(|(name, _)| name.eq_ignore_ascii_case(listener))
            .map(|(_, row)| (row.name, value))
    });
    own.collect()
}

/// Apply a change of such a key to a broker's dynamic settings.
pub(super) fn alter(dynamic: &mut Settings, change: &Alteration) -> Result<(), ConfigError> {
    let key = format!("{STORED_PREFIX}{}", change.name.to_lowercase());
    let refuse = |why| Err(ConfigError::new(ConfigErrorKind::InvalidValue, format!("{} {why}", change.name)));
    match (change.op, &change.value) {
        (AlterOp::Delete, _) => dynamic.retain(|it, _| *it != key && *it != change.name),
        (AlterOp::Set, Some(text)) if text.contains("${") => {
            return refuse("refers to a config provider, which stored settings cannot");
        }
        (AlterOp::Set, Some(text)) => drop(dynamic.insert(key, text.clone())),
        _ => return refuse("can only be set to a value, or deleted"),
    }
    Ok(())
}
