//! The settings that stand for a configuration file, and the lines that have none.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::files::{Result, Setting};

pub(crate) const NO_EQUIVALENT: &str = "has no equivalent";
pub(crate) const MESSAGE_BYTES_MAX: i64 = 128 << 20;

/// What a configuration means for Millrace.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Translation {
    /// The equivalent broker settings.
    pub settings: BTreeMap<String, String>,
    /// The lines that have no equivalent or need a step by hand, each with its file and number.
    pub notes: Vec<String>,
}

impl Translation {
    pub(crate) fn set(&mut self, key: &str, value: impl ToString) {
        self.settings.insert(key.to_owned(), value.to_string());
    }

    pub(crate) fn note(&mut self, setting: &Setting, text: &str) {
        self.notes.push(setting.line.locate(format!("{} {text}", setting.key)));
    }

    pub(crate) fn enable_acls(&mut self) {
        self.set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    }

    /// Take over a limit. Zero or less means none, unless the range has that value.
    pub(crate) fn limit(&mut self, setting: &Setting, key: &str, range: RangeInclusive<i64>) -> Result<()> {
        let number = if setting.value == "infinity" { -1 } else { setting.number()? };
        let is_unlimited = number <= 0 && !range.contains(&number);
        let value = if is_unlimited { *range.end() } else { number.clamp(*range.start(), *range.end()) };
        if value != number && value != i64::MAX {
            self.note(setting, &format!("becomes {value}, the nearest value that Millrace accepts"));
        }
        self.set(key, value);
        Ok(())
    }

    /// Add an address to a listener such as `mqtt_tls`.
    pub(crate) fn listen(&mut self, listener: &str, host: &str, port: u16) {
        let address = match host.trim_matches(['[', ']']) {
            "" => format!("0.0.0.0:{port}"),
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        };
        let list =
            self.settings.entry(format!("millrace.{}.listen", listener.replace('_', "."))).or_default();
        if !list.split(',').any(|it| it == address) {
            list.extend([if list.is_empty() { "" } else { "," }, &address]);
        }
    }

    pub(crate) fn set_tls(&mut self, listener: &str, key: &str, value: &str) {
        self.set(&format!("listener.name.{listener}.ssl.{key}"), value);
    }

    pub(crate) fn key_store(&mut self, listener: &str, certificate: &Setting, key: &str) {
        self.set_tls(listener, "keystore.location", &certificate.value);
        if key != certificate.value {
            self.set_tls(listener, "key.location", key);
        }
    }

    /// Name a client after the common name of its certificate.
    pub(crate) fn use_common_name(&mut self, listener: &str) {
        self.set_tls(
            listener,
            "principal.mapping.rules",
            r"RULE:^(?:[^\\]*,)?CN=([^,\\]+)(?:,.*)?$/$1/,DEFAULT",
        );
    }
}
