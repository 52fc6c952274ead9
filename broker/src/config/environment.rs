//! Settings from environment variables, named as Kafka's container images name them.
//!
//! | variable | key | images |
//! |---|---|---|
//! | `KAFKA_NUM_PARTITIONS` | `num.partitions` | Apache, Confluent |
//! | `KAFKA_CFG_NUM_PARTITIONS` | `num.partitions` | Bitnami |
//! | `MILLRACE_NUM_PARTITIONS`, `MILLRACE_CORES` | `num.partitions`, `millrace.cores` | |
//!
//! `_` stands for a dot, `__` for an underscore and `___` for a hyphen.
//! A later row overrides an earlier one. Scripts, clients and Kubernetes use the same prefixes for other purposes, so a variable that
//! names no setting is ignored.

use std::collections::BTreeMap;
use std::fmt;

use super::definition::Scope;
use super::definitions::{Definitions, is_security};
use super::nearest::{is_typo, nearest};
use super::obsolete;

/// The environment variables of a process.
#[derive(Clone, Default)]
pub(crate) struct Environment(BTreeMap<String, String>);

/// What a variable with one of the prefixes means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// It sets this key, or is refused as the key would be in a file.
    Setting(String),
    /// It was probably meant as a setting, and is ignored for this reason.
    Doubtful(String),
    /// It has another purpose.
    Unrelated,
}

/// In ascending order of precedence.
const PREFIXES: [&str; 3] = ["KAFKA_", "KAFKA_CFG_", "MILLRACE_"];

/// Security settings that only a broker has. The others may belong to a client that shares the environment.
const BROKER_SECURITY: [&str; 5] =
    ["authorizer.", "listener.name.", "sasl.enabled.mechanisms", "ssl.client.auth", "super.users"];

/// These stand for flags, and the command line reads them.
const FLAG_VARIABLES: [&str; 7] = [
    "MILLRACE_ADVERTISE",
    "MILLRACE_CONFIG",
    "MILLRACE_DATA_DIR",
    "MILLRACE_JOIN",
    "MILLRACE_LISTEN",
    "MILLRACE_LOG_FORMAT",
    "MILLRACE_LOG_LEVEL",
];

pub(super) const CLUSTER_ID: &str = "millrace.cluster.id";

impl Environment {
    /// The variables of this process. Bytes that are not UTF-8 become U+FFFD.
    pub(crate) fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self(std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect())
    }

    #[cfg(test)]
    pub(crate) fn of(variables: &[(&str, &str)]) -> Self {
        Self(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The name, value and meaning of every variable with one of the prefixes, in ascending order of precedence.
    pub(super) fn prefixed(&self) -> Vec<(&str, &str, Meaning)> {
        let mut found = Vec::new();
        for (name, value) in &self.0 {
            if let Some(rank) = PREFIXES.iter().rposition(|prefix| name.starts_with(prefix)) {
                found.push((rank, name.as_str(), value.as_str()));
            }
        }
        found.sort_unstable();
        let judge = |(rank, name, value)| (name, value, meaning(PREFIXES[rank], name, value));
        found.into_iter().map(judge).collect()
    }
}

/// Variables may hold secrets.
impl fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Environment").finish_non_exhaustive()
    }
}

fn meaning(prefix: &str, name: &str, value: &str) -> Meaning {
    let key =
        name[prefix.len()..].to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    let is_known = |key: &str| Definitions::find(Scope::Broker, key).is_some();
    let own = format!("millrace.{key}");
    // Compose passes an unset variable as an empty one. Only these two have a use for the empty value.
    if value.trim().is_empty()
        && !name.ends_with("MILLRACE_ADMIN_LISTEN")
        && !name.ends_with("_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM")
    {
        return Meaning::Unrelated;
    }
    if FLAG_VARIABLES.contains(&name) || super::images::reads(name) {
        return Meaning::Unrelated;
    }
    if prefix == "MILLRACE_" && is_known(&own) {
        return Meaning::Setting(own);
    }
    if matches!(key.as_str(), "cluster.id" | "kraft.cluster.id") {
        return Meaning::Setting(CLUSTER_ID.to_owned());
    }
    // Bitnami's image restores the underscore in these two listener names.
    let joined = key.replacen("listener.name.sasl.ssl.", "listener.name.sasl_ssl.", 1);
    let joined = joined.replacen("listener.name.sasl.plaintext.", "listener.name.sasl_plaintext.", 1);
    if !is_known(&key) && is_known(&joined) {
        return Meaning::Setting(joined);
    }
    if is_known(&key)
        || key.starts_with("config.providers.")
        || BROKER_SECURITY.iter().any(|start| key.starts_with(start))
    {
        return Meaning::Setting(key);
    }
    // Kubernetes describes every service by variables such as KAFKA_PORT=tcp://... and KAFKA_SERVICE_HOST.
    if value.starts_with("tcp://") || name.contains("_SERVICE_") || name.contains("_PORT_") {
        return Meaning::Unrelated;
    }
    if is_security(&key) {
        return Meaning::Doubtful("this security setting is not supported".to_owned());
    }
    if let Some(reason) = obsolete::reason(&key) {
        return Meaning::Doubtful(format!("{key} {reason}"));
    }
    let suggested = |key: &str| {
        nearest(key, Definitions::broker().map(|row| row.name).filter(|known| is_typo(key, known)))
    };
    match suggested(&key).or_else(|| suggested(&own)) {
        Some(known) => Meaning::Doubtful(format!("there is no setting {key} (did you mean {known}?)")),
        None if prefix == "KAFKA_CFG_" => Meaning::Doubtful(format!("there is no setting {key}")),
        None => Meaning::Unrelated,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{StaticSettings, effective_settings};
    use super::*;

    fn read(variables: &[(&str, &str)]) -> StaticSettings {
        let mut settings = StaticSettings::in_environment(Environment::of(variables));
        settings.add_text("f", "num.partitions=2\nbroker.rack=file\n");
        settings.add_variables();
        settings
    }

    /// The value of a key and its source, as `millrace check` shows them.
    fn shown(variables: &[(&str, &str)], key: &str) -> String {
        let settings = read(variables);
        let all = effective_settings(&settings.clone().build().unwrap(), &settings);
        let setting = all.into_iter().find(|setting| setting.name == key).unwrap();
        format!("{} [{}]", setting.value, setting.origin)
    }

    #[test]
    fn variables_override_the_file_in_the_order_of_their_prefixes() {
        let all = [
            ("KAFKA_NUM_PARTITIONS", "3"),
            ("KAFKA_CFG_NUM_PARTITIONS", "4"),
            ("MILLRACE_NUM_PARTITIONS", "5"),
        ];
        assert_eq!(shown(&[], "num.partitions"), "2 [f:1]");
        for (count, (name, value)) in (1..).zip(all) {
            assert_eq!(shown(&all[..count], "num.partitions"), format!("{value} [variable {name}]"));
        }
    }

    #[test]
    fn variables_are_read_as_the_images_read_them() {
        for (name, value, key, expected) in [
            ("KAFKA_LOG_RETENTION_MS", "7d", "log.retention.ms", "604800000"),
            ("KAFKA_BROKER_ID", "7", "node.id", "7"),
            ("MILLRACE_CORES", "0", "millrace.cores", "0"),
            ("KAFKA_MILLRACE_SPIN_US", "0", "millrace.spin.us", "0"),
            ("MILLRACE_ADMIN_LISTEN", "", "millrace.admin.listen", ""),
            ("MILLRACE_AMQP_LISTEN", "off", "millrace.amqp.listen", "off"),
            ("KAFKA_KRAFT_CLUSTER_ID", "abc", CLUSTER_ID, "abc"),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://k:29092", "listeners", "PLAINTEXT://:29092"),
        ] {
            let shown = shown(&[(name, value)], key);
            assert!(shown.starts_with(&format!("{expected} [")) && shown.contains(name), "{shown}");
        }
        assert_eq!(shown(&[("KAFKA_BROKER_RACK", "")], "broker.rack"), "file [f:2]");
        assert_eq!(shown(&[("CLUSTER_ID", "abc")], CLUSTER_ID), " [default]");
        let image = [("CLUSTER_ID", "abc"), ("KAFKA_NODE_ID", "1")];
        assert_eq!(shown(&image, CLUSTER_ID), "abc [variable CLUSTER_ID]");
    }

    #[test]
    fn variables_with_other_purposes_are_ignored_silently() {
        let settings = read(&[
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_HOME", "/opt/kafka"),
            ("KAFKA_OPTS", "-Dx=y"),
            ("KAFKA_VERSION", "4.0.0"),
            ("KAFKA_JMX_PORT", "9101"),
            ("KAFKA_LOG4J_LOGGERS", "kafka=WARN"),
            ("KAFKA_BROKERS", "a:9092"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_PORT_9092_TCP_PORT", "9092"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("KAFKA_ZOOKEEPER_SERVICE_PORT", "2181"),
            ("KAFKA_", "x"),
            ("MILLRACE_BIN", "/x"),
            ("MILLRACE_CACHE", "/x"),
            ("MILLRACE_PROFILE", "dev"),
        ]);
        assert_eq!(settings.warnings(), [""; 0]);
        assert_eq!(settings.build(), read(&[]).build());
    }

    #[test]
    fn likely_mistakes_are_reported_without_their_values() {
        for (name, expected) in [
            ("KAFKA_NUM_PARTITONS", "did you mean num.partitions?"),
            ("MILLRACE_CORE", "did you mean millrace.cores?"),
            ("KAFKA_CFG_GADGET", "there is no setting gadget"),
            ("KAFKA_ZOOKEEPER_CONNECT", "ZooKeeper"),
            ("KAFKA_SASL_PASSWORD", "not supported"),
        ] {
            let settings = read(&[(name, "secret")]);
            let warning = settings.warnings().concat();
            assert!(warning.contains(name) && warning.contains(expected), "{warning}");
            assert!(!warning.contains("secret") && settings.build().is_ok(), "{warning}");
        }
    }

    #[test]
    fn invalid_values_and_broker_security_stop_the_start() {
        for name in
            ["KAFKA_NUM_PARTITIONS", "KAFKA_AUTHORIZER_CLASS_NAME", "KAFKA_CFG_LISTENER_NAME_A_GADGET"]
        {
            let error = read(&[(name, "x")]).build().unwrap_err().to_string();
            assert!(error.starts_with(&format!("variable {name}: ")), "{error}");
        }
    }
}
