//! The listeners and the memory of queues.

use super::broker_config::BrokerConfig;
use super::error::ConfigError;
use super::listener::{Listener, parse_host_port};
use super::memory_plan::{BESIDE_SHARE, PUBLISH_SHARE, TOPOLOGY_SHARE};
use super::quorum::NodeRole;
use super::read::Reader;

/// What a listener for queues serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueProtocol {
    Amqp,
    Mqtt,
    Management,
}

/// One of the listeners that queues can have.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ListenerKind {
    /// In lower case, so that it differs from the name of every Kafka listener.
    pub(crate) name: &'static str,
    pub(crate) key: &'static str,
    pub(crate) protocol: QueueProtocol,
    pub(crate) has_tls: bool,
    default_port: Option<u16>,
}

#[rustfmt::skip]
pub(super) static KINDS: [ListenerKind; 6] = [
    ListenerKind { name: "amqp", key: "millrace.amqp.listen", protocol: QueueProtocol::Amqp, has_tls: false, default_port: Some(5672) },
    ListenerKind { name: "amqp_tls", key: "millrace.amqp.tls.listen", protocol: QueueProtocol::Amqp, has_tls: true, default_port: None },
    ListenerKind { name: "management", key: "millrace.management.listen", protocol: QueueProtocol::Management, has_tls: false, default_port: Some(15672) },
    ListenerKind { name: "management_tls", key: "millrace.management.tls.listen", protocol: QueueProtocol::Management, has_tls: true, default_port: None },
    ListenerKind { name: "mqtt", key: "millrace.mqtt.listen", protocol: QueueProtocol::Mqtt, has_tls: false, default_port: Some(1883) },
    ListenerKind { name: "mqtt_tls", key: "millrace.mqtt.tls.listen", protocol: QueueProtocol::Mqtt, has_tls: true, default_port: None },
];

/// Devices reconnect in crowds, which Kafka's default of 50 would turn away.
const MQTT_BACKLOG: u32 = 4096;

impl ListenerKind {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.name == name)
    }

    pub(crate) fn url(&self, address: impl std::fmt::Display) -> String {
        let secure = if self.has_tls { "s" } else { "" };
        match self.protocol {
            QueueProtocol::Amqp => format!("amqp{secure}://{address}"),
            QueueProtocol::Mqtt => format!("mqtt{secure}://{address}"),
            QueueProtocol::Management => format!("http{secure}://{address}/api/"),
        }
    }
}

/// A listener for queues that the broker opens.
#[derive(Debug)]
pub(crate) struct QueueListener {
    pub(crate) kind: &'static ListenerKind,
    pub(crate) listener: Listener,
    /// No setting asks for it, so the broker starts without it if its port is taken.
    pub(crate) is_optional: bool,
}

/// The hosts and ports in a setting for a listener. Only AMQP and MQTT take several.
pub(super) fn addresses<'a>(
    key: &str,
    text: &'a str,
) -> impl Iterator<Item = Result<(String, u16), String>> + use<'a> {
    let is_list = KINDS.iter().any(|it| it.key == key && it.protocol != QueueProtocol::Management);
    text.split(move |it| is_list && it == ',').map(|address| parse_host_port(address.trim()))
}

impl BrokerConfig {
    /// The configured listeners for queues, and the default ones of a broker that has neither configured listeners nor security.
    pub(crate) fn queue_listeners(&self) -> Vec<QueueListener> {
        let reader = Reader { layers: &self.layers };
        let has_defaults = !self.is_set("listeners") && !self.security().is_restricted();
        let listener = |kind: &'static ListenerKind| {
            let is_optional = !KINDS.iter().any(|it| it.protocol == kind.protocol && self.is_set(it.key));
            let text = if is_optional {
                format!("127.0.0.1:{}", kind.default_port.filter(|_| has_defaults)?)
            } else {
                reader.listen_address(kind.key)?
            };
            Some(Vec::from_iter(addresses(kind.key, &text).flatten().map(|(host, port)| QueueListener {
                kind,
                listener: Listener { name: kind.name.to_owned(), host, port },
                is_optional,
            })))
        };
        let kinds = KINDS.iter().filter(|_| self.quorum().role != NodeRole::Controller);
        kinds.filter_map(listener).flatten().collect()
    }

    /// Shards bind with SO_REUSEPORT, so the kernel would let two of our own listeners share a port.
    pub(super) fn check_queue_ports(&self) -> Result<(), ConfigError> {
        let all = self.queue_listeners();
        let configured = || all.iter().filter(|it| !it.is_optional && it.listener.port != 0);
        for QueueListener { kind, listener, .. } in configured() {
            let mut others = self.opened_listeners().chain(configured().map(|it| &it.listener));
            let is_repeated = |it: &Listener| it.host == listener.host && !std::ptr::eq(it, listener);
            if let Some(other) =
                others.find(|it| it.port == listener.port && (it.name != listener.name || is_repeated(it)))
            {
                let problem = format!("The listener {} has the same port", other.name);
                return Err(ConfigError::invalid_value(kind.key, &listener.address(), problem));
            }
        }
        Ok(())
    }

    /// `millrace.definitions.path`, unless this node serves no queues.
    pub(crate) fn definitions_path(&self) -> Option<std::path::PathBuf> {
        let path = Reader { layers: &self.layers }.optional_text("millrace.definitions.path");
        path.filter(|it| !it.is_empty() && self.quorum().role != NodeRole::Controller).map(Into::into)
    }

    /// `millrace.management.allowed.hosts`.
    pub(crate) fn management_allowed_hosts(&self) -> Vec<String> {
        Reader { layers: &self.layers }.list("millrace.management.allowed.hosts")
    }

    /// How many connections may wait to be accepted at a listener.
    pub(crate) fn backlog_of(&self, listener: &str) -> u32 {
        let is_mqtt = ListenerKind::named(listener).is_some_and(|it| it.protocol == QueueProtocol::Mqtt);
        if is_mqtt && !self.is_set("socket.listen.backlog.size") {
            MQTT_BACKLOG
        } else {
            self.socket_backlog()
        }
    }

    /// Whether MQTT clients may connect without a login.
    pub(crate) fn mqtt_allows_anonymous(&self) -> bool {
        let chosen = Reader { layers: &self.layers }.optional_text("millrace.mqtt.allow.anonymous");
        chosen.and_then(|it| it.parse().ok()).unwrap_or_else(|| self.security().is_open())
    }

    /// Whether MQTT clients can log in with a certificate.
    pub(crate) fn mqtt_takes_certificates(&self) -> bool {
        let tls = self.security().listeners.get("mqtt_tls").and_then(|it| it.server.tls.as_ref());
        tls.is_some_and(security::tls::TlsServer::asks_for_certificates)
    }

    /// `millrace.mqtt.allowed.origins`.
    pub(crate) fn mqtt_allowed_origins(&self) -> Vec<String> {
        Reader { layers: &self.layers }.list("millrace.mqtt.allowed.origins")
    }

    /// The largest packet, within the same bounds as an AMQP message.
    pub(crate) fn mqtt_packet_bytes_max(&self) -> usize {
        self.chosen_packet_bytes_max()
            .min(self.memory_per_shard_bytes() / 4)
            .min(self.socket_request_bytes_max())
    }

    /// The largest body. It must fit into a shard's memory for requests, and its batch into that for appends.
    pub(crate) fn amqp_message_bytes_max(&self) -> usize {
        self.chosen_message_bytes_max()
            .min(self.memory_per_shard_bytes() / 4)
            .min(self.socket_request_bytes_max())
    }

    /// The larger of the two settings for the size of a message.
    pub(crate) fn largest_message_bytes(&self) -> usize {
        self.chosen_message_bytes_max().max(self.chosen_packet_bytes_max())
    }

    /// Each setting for the size of a message that is set higher than what applies, with the size that does.
    pub(crate) fn lowered_message_limits(&self) -> impl Iterator<Item = (&'static str, usize)> {
        let limits = [
            (
                "millrace.amqp.message.max.bytes",
                self.chosen_message_bytes_max(),
                self.amqp_message_bytes_max(),
            ),
            ("millrace.mqtt.packet.max.bytes", self.chosen_packet_bytes_max(), self.mqtt_packet_bytes_max()),
        ];
        limits
            .into_iter()
            .filter(|(key, chosen, used)| self.is_set(key) && used < chosen)
            .map(|it| (it.0, it.2))
    }

    /// The largest transaction, which is held in the same memory and is one batch too.
    pub(crate) fn amqp_transaction_bytes_max(&self) -> usize {
        self.chosen_transaction_bytes_max()
            .min(self.memory_per_shard_bytes() / 4)
            .min(self.socket_request_bytes_max())
    }

    /// The memory for the state of all stores of one shard.
    pub(crate) fn queue_memory_bytes(&self) -> usize {
        self.or_default_share(self.chosen_queue_memory_bytes(), BESIDE_SHARE)
    }

    /// The bytes that one shard's publishers may have on their way to stores. The same amount applies to topics.
    pub(crate) fn queue_publish_bytes(&self) -> usize {
        self.memory_per_shard_bytes() / PUBLISH_SHARE
    }

    /// The memory for the routing table, which all shards share.
    pub(crate) fn topology_memory_bytes(&self) -> usize {
        self.or_default_share(self.chosen_topology_memory_bytes(), TOPOLOGY_SHARE)
    }

    fn or_default_share(&self, chosen: Option<u64>, share: usize) -> usize {
        let chosen = chosen.and_then(|bytes| bytes.try_into().ok());
        chosen.unwrap_or_else(|| self.memory_per_shard_bytes() / share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::AUTHORIZER;

    fn config(settings: &[(&str, &str)]) -> Result<BrokerConfig, ConfigError> {
        BrokerConfig::from_static(settings.iter().map(|&(key, value)| (key.into(), value.into())).collect())
    }

    #[test]
    fn only_a_broker_without_listeners_and_security_has_default_ports() {
        let secured_admin_port = [
            ("millrace.admin.security.protocol", "SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ];
        for (settings, expected) in [
            (&[][..], &[5672, 15672, 1883][..]),
            (&[("millrace.amqp.listen", "")], &[15672, 1883]),
            (&[("millrace.mqtt.listen", "")], &[5672, 15672]),
            (&[("millrace.management.listen", ":1")], &[5672, 1, 1883]),
            (&[("listeners", "PLAINTEXT://:2")], &[]),
            (&[("listeners", "PLAINTEXT://:0"), ("millrace.amqp.listen", ":0")], &[0]),
            (&[("authorizer.class.name", AUTHORIZER)], &[]),
            (&secured_admin_port, &[]),
        ] {
            let listeners = config(settings).unwrap().queue_listeners();
            assert_eq!(Vec::from_iter(listeners.iter().map(|it| it.listener.port)), expected, "{settings:?}");
        }
    }

    #[test]
    fn off_disables_a_listener_as_the_empty_value_does() {
        let listeners = |key, value| {
            let config = config(&[(key, value)]).unwrap();
            let ports = Vec::from_iter(config.queue_listeners().iter().map(|it| it.listener.port));
            (config.admin_listen().map(str::to_owned), ports)
        };
        for key in KINDS.iter().map(|kind| kind.key).chain(["millrace.admin.listen"]) {
            for value in ["off", " OFF "] {
                assert_eq!(listeners(key, value), listeners(key, ""), "{key}={value}");
            }
            assert!(config(&[(key, "of")]).is_err(), "{key}");
        }
    }

    /// A larger one would wait for memory that it can never get, and hold up other clients.
    #[test]
    fn messages_and_transactions_are_no_larger_than_a_request() {
        let config = config(&[("socket.request.max.bytes", "4194304")]).unwrap();
        assert_eq!([config.amqp_message_bytes_max(), config.amqp_transaction_bytes_max()], [4 << 20; 2]);
    }

    #[test]
    fn a_secured_broker_has_a_default_user_only_with_a_chosen_password() {
        let accepts = |settings: &[_], password| {
            let config = config(settings).unwrap();
            config.security().default_user.as_ref().is_some_and(|user| user.accepts(password))
        };
        let acls = ("authorizer.class.name", AUTHORIZER);
        let logins = [("listeners", "SASL_PLAINTEXT://:1"), ("sasl.enabled.mechanisms", "SCRAM-SHA-256")];
        assert!(accepts(&[], "guest") && !accepts(&[], "other"));
        assert!(!accepts(&[acls], "guest") && !accepts(&logins, "guest"));
        assert!(!accepts(&[("millrace.amqp.default.user", "")], "guest"));
        for password in ["", "guest"] {
            assert!(!accepts(&[("millrace.amqp.default.password", "")], password));
        }
        assert!(accepts(&[acls, ("millrace.amqp.default.password", "chosen")], "chosen"));
    }

    #[test]
    fn a_shared_port_and_a_missing_certificate_are_refused() {
        for (key, address, text) in [
            ("millrace.amqp.listen", ":9092", "PLAINTEXT has the same port"),
            ("millrace.amqp.tls.listen", ":1", "ssl.keystore"),
        ] {
            let error = config(&[(key, address)]).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }
}
