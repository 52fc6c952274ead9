//! Broker keys that older versions of Apache Kafka or Confluent Platform have, and Kafka 4 does not.

/// Keys that Kafka 4 removed without a replacement.
const REMOVED: &[&str] = &[
    "auto.include.jmx.reporter",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "inter.broker.protocol.version",
    "leader.imbalance.per.broker.percentage",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "offsets.commit.required.acks",
    "reserved.broker.max.id",
];

/// Why a key is not known and what to do about it, as the rest of a sentence that begins with the key.
pub(super) fn reason(key: &str) -> Option<&'static str> {
    Some(match key {
        "zookeeper.connect" => {
            "is a ZooKeeper setting of Kafka 3 and can be removed; brokers find each other through controller.quorum.voters or --join"
        }
        "host.name" | "port" => "is a setting of Kafka 2 and can be removed; use listeners",
        "advertised.host.name" | "advertised.port" => {
            "is a setting of Kafka 2 and can be removed; use advertised.listeners"
        }
        "log.message.timestamp.difference.max.ms" => {
            "is a setting of Kafka 3 and can be removed; use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms"
        }
        _ if key.starts_with("zookeeper.") => "is a ZooKeeper setting of Kafka 3 and can be removed",
        _ if key.starts_with("confluent.") => "is a setting of Confluent Platform and can be removed",
        _ if REMOVED.contains(&key) => "is a setting of Kafka 3 and can be removed",
        _ => return None,
    })
}
