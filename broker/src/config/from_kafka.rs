//! What becomes of the settings that Apache Kafka has stored in its metadata log. Kafka can change some at run time that Millrace reads only at
//! startup, above all those of listeners and security.

use super::broker_config::BrokerConfig;
use super::definition::{Effect, Scope, UpdateMode};
use super::definitions::{Definitions, is_security};
use super::error::{ConfigError, ConfigErrorKind};
use super::layers::Settings;
use super::value;

/// The stored settings of a broker, by what happens to them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredSettings {
    /// They apply from the metadata log, as in Kafka.
    pub(crate) dynamic: Settings,
    /// They apply only if they are given at startup.
    pub(crate) at_startup: Settings,
    /// Keys that Millrace does not know and that protect nothing, such as those of plugins.
    pub(crate) unknown: Vec<String>,
    /// Why others cannot apply. Secrets are not quoted.
    pub(crate) refused: Vec<String>,
}

impl StoredSettings {
    /// Sort the defaults for all brokers, and the settings of this one.
    pub(crate) fn sort(all_brokers: &Settings, this_broker: &Settings) -> Self {
        let mut sorted = Self::default();
        let defaults = all_brokers.iter().filter(|(key, _)| !this_broker.contains_key(*key));
        // Kafka keeps what Millrace has stored on an earlier visit.
        for (key, text) in defaults.chain(this_broker).filter(|(key, _)| !key.starts_with("millrace.")) {
            match Definitions::require(Scope::Broker, key) {
                Err(error) if is_security(key) => sorted.refused.push(error.to_string()),
                Err(_) => sorted.unknown.push(key.clone()),
                Ok(row) if row.effect != Effect::Active => {}
                Ok(_) if text.contains("${") => {
                    sorted
                        .refused
                        .push(format!("{key} refers to a config provider, which stored settings cannot"));
                }
                Ok(row) => {
                    let is_dynamic = row.mode == UpdateMode::ClusterWide
                        || (row.mode == UpdateMode::PerBroker && this_broker.contains_key(key));
                    let kept = if is_dynamic { &mut sorted.dynamic } else { &mut sorted.at_startup };
                    match value::parse(row, text) {
                        Ok(_) => drop(kept.insert(key.clone(), text.clone())),
                        Err(error) => sorted.refused.push(error.to_string()),
                    }
                }
            }
        }
        sorted
    }
}

/// Check a stored setting of a topic, a group or a subscription. `Ok(false)` if Millrace does not know the key.
///
/// # Errors
/// Millrace knows the key but not this value, so it would silently use the default.
pub(crate) fn check_stored(scope: Scope, key: &str, text: &str) -> Result<bool, ConfigError> {
    match Definitions::require(scope, key).and_then(|row| value::parse(row, text)) {
        Err(error) if error.kind() == ConfigErrorKind::UnknownKey => Ok(false),
        checked => checked.map(|_| true),
    }
}

impl BrokerConfig {
    /// The first snapshot again, with `overrides` in place of what was set at startup. It reads the files that security settings name.
    ///
    /// # Errors
    /// All errors in the resulting settings.
    pub(crate) fn with_overrides(&self, overrides: &Settings) -> Result<Self, Vec<ConfigError>> {
        let mut settings = Settings::clone(&self.layers.fixed);
        settings.extend(overrides.clone());
        Self::check_static(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect()
    }

    #[test]
    fn no_stored_setting_is_lost_silently() {
        let at_startup = [
            ("listener.name.ssl.ssl.truststore.location", "new.pem"),
            ("listener.name.ssl.ssl.client.auth", "required"),
            ("listener.name.sasl.plain.sasl.jaas.config", "module required;"),
            ("listeners", "SSL://:9093"),
        ];
        let refused = [
            ("listener.name.ssl.principal.builder.class", "org.example.Builder"),
            ("listener.name.ssl.max.connections", "5"),
            ("listener.name.ssl.ssl.keystore.password", "${file:/s3cret:key}"),
            ("sasl.kerberos.service.name", "kafka"),
        ];
        let others =
            [("log.retention.ms", "-1"), ("num.io.threads", "9"), ("plugin.url", "x"), ("millrace.new", "1")];
        let own = settings(&[&at_startup[..], &refused, &others].concat());
        let sorted =
            StoredSettings::sort(&settings(&[("log.retention.ms", "5"), ("min.insync.replicas", "1")]), &own);
        assert_eq!(sorted.at_startup, settings(&at_startup));
        assert_eq!(sorted.dynamic, settings(&[("log.retention.ms", "-1"), ("min.insync.replicas", "1")]));
        assert_eq!(sorted.unknown, ["plugin.url"]);
        assert_eq!(sorted.refused.len(), refused.len(), "{:?}", sorted.refused);
        assert!(!sorted.refused.concat().contains("s3cret"));
    }
}
