//! The settings of one topic as typed values: its own ones over what it inherits from the broker.

use std::collections::{BTreeMap, BTreeSet};

use model::{Compression, NodeId, PartitionId, TimestampType};
use replication::{Durability, ReplicaConfig};
use storage::{CompactionConfig, Packing};

use super::broker_config::BrokerConfig;
use super::definition::{Definition, Scope};
use super::definitions::Definitions;
use super::delivery::{self, DeliverTo};
use super::error::{ConfigError, ConfigErrorKind};
use super::read;
use super::value::{self, Value};

/// A topic's effective settings. An immutable snapshot; resolved anew when the topic or the broker changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// `cleanup.policy` contains `delete`.
    pub cleanup_delete: bool,
    /// `cleanup.policy` contains `compact`.
    pub cleanup_compact: bool,
    /// `min.cleanable.dirty.ratio` and what else says when that happens.
    pub compaction: CompactionConfig,
    /// `compression.type` and its level; `None` keeps the producer's.
    pub packing: Option<Packing>,
    /// `durability`.
    pub durability: Durability,
    /// `unclean.leader.election.enable`.
    pub elects_unclean: bool,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: u64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`.
    pub unpacked_record_bytes_max: u32,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `min.insync.replicas`.
    pub min_insync_replicas: u32,
    /// `retention.bytes`; `None` is no limit.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`; `None` is no limit.
    pub retention_ms: Option<u64>,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
}

impl TopicConfig {
    /// The topic's own settings over the broker's. An own setting that this version does not accept (a newer one may
    /// have stored it) is left out.
    #[must_use]
    pub fn resolve(broker: &BrokerConfig, overrides: &BTreeMap<String, String>) -> TopicConfig {
        let mut config = Self::as_set(broker, overrides);
        if let Some(target) = DeliverTo::of(overrides) {
            // Only the leader knows which records are delivered. It applies retention to those, and the followers adopt its log start.
            (config.retention_ms, config.retention_bytes) = (None, None);
            if matches!(target, DeliverTo::Topic(_)) {
                config.cleanup_compact = false;
            }
        }
        if overrides.contains_key(super::mirrors::MIRROR) {
            // The log start follows the source's.
            (config.retention_ms, config.retention_bytes) = (None, None);
        }
        if overrides.contains_key(super::tiered_topics::TIERED_SINCE) {
            // Retention has to cover both tiers. Compaction, which a changed default or a link could ask for, cannot.
            (config.retention_ms, config.retention_bytes, config.cleanup_compact) = (None, None, false);
        }
        if Self::wants_majority(broker, overrides) {
            // A member of the ISR may still lack a tombstone. By then it has copied it, or has left the ISR, which holds tombstones.
            let lag_ms = 2 * super::millis(broker.replica_lag_max() + broker.broker_session());
            config.compaction.delete_retention_ms = config.compaction.delete_retention_ms.max(lag_ms);
        }
        config
    }

    /// Whether a topic with these settings has `durability=majority-fsync`. Its [`Self::durability`] is then `quorum-fsync`.
    pub(crate) fn wants_majority(broker: &BrokerConfig, overrides: &BTreeMap<String, String>) -> bool {
        Reader { broker, overrides }.text("durability") == super::topic_definitions::MAJORITY_FSYNC
    }

    /// As [`Self::resolve`], but with its retention even if the topic delivers its records elsewhere.
    pub(crate) fn as_set(broker: &BrokerConfig, overrides: &BTreeMap<String, String>) -> TopicConfig {
        let reader = Reader { broker, overrides };
        let cleanup = reader.list("cleanup.policy");
        TopicConfig {
            cleanup_delete: cleanup.iter().any(|policy| policy == "delete"),
            cleanup_compact: cleanup.iter().any(|policy| policy == "compact"),
            compaction: CompactionConfig {
                dirty_ratio_min_ppm: reader.millionths("min.cleanable.dirty.ratio"),
                lag_min_ms: reader.unsigned("min.compaction.lag.ms"),
                lag_max_ms: reader.unless_never("max.compaction.lag.ms"),
                delete_retention_ms: reader.unsigned("delete.retention.ms"),
            },
            packing: reader.packing(),
            durability: match reader.text("durability").as_str() {
                "all-fsync" => Durability::AllFsync,
                "kafka" => Durability::Kafka,
                _ => Durability::QuorumFsync,
            },
            elects_unclean: reader.boolean("unclean.leader.election.enable"),
            throttled_leaders: ThrottledReplicas(
                reader.list("leader.replication.throttled.replicas").into_iter().collect(),
            ),
            throttled_followers: ThrottledReplicas(
                reader.list("follower.replication.throttled.replicas").into_iter().collect(),
            ),
            file_delete_delay_ms: reader.unsigned("file.delete.delay.ms"),
            index_interval_bytes: reader.unsigned("index.interval.bytes"),
            max_message_bytes: reader.integer("max.message.bytes").try_into().expect("INT of at least 0"),
            unpacked_record_bytes_max: (reader.integer("max.decompressed.message.bytes").try_into())
                .expect("INT of at least 1"),
            timestamp_after_max_ms: reader.integer("message.timestamp.after.max.ms"),
            timestamp_before_max_ms: reader.integer("message.timestamp.before.max.ms"),
            timestamp_type: match reader.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_insync_replicas: reader.integer("min.insync.replicas").try_into().expect("INT of at least 1"),
            retention_bytes: reader.integer("retention.bytes").try_into().ok(),
            retention_ms: reader.integer("retention.ms").try_into().ok(),
            segment_bytes: reader.unsigned("segment.bytes"),
            segment_index_bytes: reader.unsigned("segment.index.bytes"),
            segment_jitter_ms: reader.unsigned("segment.jitter.ms"),
            segment_ms: reader.unsigned("segment.ms"),
        }
    }

    /// What it says about the replicas of a partition that has so many. Kafka counts at most as many in-sync replicas as there are.
    #[must_use]
    pub fn of_replicas(&self, replicas: usize) -> ReplicaConfig {
        let min_insync_replicas = usize::try_from(self.min_insync_replicas).unwrap_or(usize::MAX);
        ReplicaConfig::new(min_insync_replicas.min(replicas), self.durability)
    }

    /// `min.insync.replicas`.
    #[must_use]
    pub fn min_insync_replicas(&self) -> u32 {
        self.min_insync_replicas
    }

    /// `durability`.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.durability
    }
}

/// Replicas whose copying is throttled while they are out of sync: `PARTITION:BROKER` each, or `*` (KIP-73).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ThrottledReplicas(BTreeSet<String>);

impl ThrottledReplicas {
    /// Whether this replica is among them.
    #[must_use]
    pub fn contains(&self, partition: PartitionId, node: NodeId) -> bool {
        self.0.contains("*") || self.0.contains(&format!("{partition}:{node}"))
    }
}

/// Check one topic setting by itself.
pub fn validate_topic_config(name: &str, text: &str) -> Result<(), ConfigError> {
    value::parse(Definitions::require(Scope::Topic, name)?, text).map(|_| ())
}

/// Check all own settings of a topic, each by itself and against the others.
pub fn validate_topic_configs(overrides: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    for (name, text) in overrides {
        validate_topic_config(name, text)?;
    }
    check_together(overrides)
}

/// Check own settings of a topic against each other.
pub(super) fn check_together(overrides: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let number = |name: &str| overrides.get(name).and_then(|text| text.trim().parse::<i64>().ok());
    if let (Some(low), Some(high)) = (number("min.compaction.lag.ms"), number("max.compaction.lag.ms"))
        && low > high
    {
        let message = format!(
            "conflict topic config setting min.compaction.lag.ms ({low}) > max.compaction.lag.ms ({high})"
        );
        return Err(ConfigError::new(ConfigErrorKind::InvalidValue, message));
    }
    delivery::check(overrides)
}

/// Reads topic settings by keys of the table.
pub(super) struct Reader<'a> {
    pub(super) broker: &'a BrokerConfig,
    pub(super) overrides: &'a BTreeMap<String, String>,
}

impl Reader<'_> {
    fn own(&self, definition: &'static Definition) -> Option<Value> {
        let text = self.overrides.get(definition.name)?;
        match value::parse(definition, text) {
            Ok(value) => Some(value),
            Err(error) => {
                tracing::warn!(%error, "ignoring an invalid stored topic setting");
                None
            }
        }
    }

    fn definition(key: &str) -> &'static Definition {
        Definitions::find(Scope::Topic, key).expect("the reader asks for keys of the table only")
    }

    pub(super) fn integer(&self, key: &str) -> i64 {
        let definition = Reader::definition(key);
        match self.own(definition) {
            Some(Value::Integer(number)) => number,
            _ => {
                let found = self.broker.layers.effective(definition);
                read::integer(&found.expect("a test shows that every inherited number has a default"))
            }
        }
    }

    fn packing(&self) -> Option<Packing> {
        let (codec, level) = match self.text("compression.type").as_str() {
            "uncompressed" => (Compression::None, None),
            "snappy" => (Compression::Snappy, None),
            "gzip" => (Compression::Gzip, Some("compression.gzip.level")),
            "lz4" => (Compression::Lz4, Some("compression.lz4.level")),
            "zstd" => (Compression::Zstd, Some("compression.zstd.level")),
            _ => return None,
        };
        Some(Packing { codec, level: level.and_then(|key| self.integer(key).try_into().ok()) })
    }

    pub(super) fn boolean(&self, key: &str) -> bool {
        let definition = Reader::definition(key);
        let inherited = || {
            self.broker
                .layers
                .effective(definition)
                .and_then(|found| value::parse(definition, found.text).ok())
        };
        self.own(definition).or_else(inherited) == Some(Value::Boolean(true))
    }

    fn unsigned(&self, key: &str) -> u64 {
        self.integer(key).try_into().expect("the table bounds it from below by 0")
    }

    /// The largest number stands for none.
    fn unless_never(&self, key: &str) -> Option<u64> {
        Some(self.unsigned(key)).filter(|&number| number < i64::MAX.unsigned_abs())
    }

    /// A part of one, in millionths.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the table bounds it by 0 and 1"
    )]
    fn millionths(&self, key: &str) -> u32 {
        let definition = Reader::definition(key);
        let inherited =
            || self.broker.layers.effective(definition).and_then(|found| found.text.trim().parse().ok());
        let part = match self.own(definition) {
            Some(Value::Double(part)) => part,
            _ => inherited().expect("a test shows that every inherited number has a default"),
        };
        (part * 1_000_000.0).round() as u32
    }

    fn text(&self, key: &str) -> String {
        let definition = Reader::definition(key);
        match self.own(definition) {
            Some(Value::Text(text)) => text,
            _ => {
                let found = self.broker.layers.effective(definition);
                found.map(|found| found.text.trim().to_owned()).unwrap_or_default()
            }
        }
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let definition = Reader::definition(key);
        match self.own(definition) {
            Some(Value::List(items)) => items,
            _ => {
                let found = self.broker.layers.effective(definition);
                found.map(|found| value::list(found.text)).unwrap_or_default()
            }
        }
    }
}
