//! What brokers of this version understand, and how much of that a cluster has agreed to use (KIP-584).

use std::ops::RangeInclusive;

use model::{ErrorCode, NodeId, RecordBatch};

use super::decide::FeatureUpdate;
use super::records::{LogRecord, decode_batch};
use super::{BrokerImage, ControllerError, MetadataImage, MetadataRecord};
use crate::config::BrokerConfig;

/// Something that has levels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feature {
    /// Kafka's name, where Kafka has it.
    pub name: &'static str,
    /// The levels that this version understands.
    pub supported: RangeInclusive<i16>,
    /// The level of a cluster that has none on record. It never changes: a later one has to be asked for.
    pub default: i16,
    /// Whether nothing is written at a level that a lower one cannot go on with.
    pub can_downgrade: bool,
}

/// The features of release 0.1.0, in the order of their names.
pub static FEATURES: [Feature; 7] = [
    Feature { name: "eligible.leader.replicas.version", supported: 1..=1, default: 1, can_downgrade: false },
    Feature { name: "group.version", supported: 0..=1, default: 1, can_downgrade: true },
    Feature { name: "kraft.version", supported: 0..=1, default: 1, can_downgrade: false },
    // From Kafka's 3.3-IV3 to 4.4-IV2.
    Feature { name: "metadata.version", supported: 7..=33, default: 33, can_downgrade: false },
    // Records and fields of our own: docs/internals/replication.md.
    Feature { name: MILLRACE_VERSION, supported: 1..=RECOVERY_LEVEL, default: 1, can_downgrade: false },
    Feature { name: SHARE_VERSION, supported: 0..=DEAD_LETTERS_LEVEL, default: 1, can_downgrade: true },
    // At 2 clients that can add partitions by writing to them, and have an epoch for each transaction (KIP-890).
    Feature { name: "transaction.version", supported: 0..=2, default: 2, can_downgrade: true },
];

/// Separate from [`FEATURES`], whose length is part of its public type.
static STREAMS: Feature =
    Feature { name: "streams.version", supported: 0..=1, default: 1, can_downgrade: true };

/// Every feature, in the order of their names.
pub(crate) fn all_features() -> impl Iterator<Item = &'static Feature> {
    let (before, after) = FEATURES.split_at(FEATURES.partition_point(|it| it.name < STREAMS.name));
    before.iter().chain([&STREAMS]).chain(after)
}

pub(super) const MILLRACE_VERSION: &str = "millrace.version";

/// The level of [`MILLRACE_VERSION`] that queues need.
pub(super) const QUEUES_LEVEL: i16 = 2;

/// The level of [`MILLRACE_VERSION`] for share groups in queue stores, schedule topics, bridges and MQTT.
pub(crate) const BRIDGES_LEVEL: i16 = 3;

/// The level of [`MILLRACE_VERSION`] for streams groups, and for consumer groups with classic members.
pub(crate) const MIXED_GROUPS_LEVEL: i16 = 4;

/// The level of [`MILLRACE_VERSION`] for what release 0.2.0 cannot read, such as ACLs for address ranges. Like the others, it is raised at its first use or by the
/// operator. The start of a single broker counts as a use if Kafka has left such an ACL.
pub(crate) const RECOVERY_LEVEL: i16 = 5;

/// The setting that holds [`MILLRACE_VERSION`]. A broker that has it also lists this name among the features of its registration, which
/// older controllers store unread. So one broker holds the level for the whole cluster.
pub(crate) const VERSION_HOLD: &str = "millrace.version.hold";

/// The entry in the features of a registration request that reports [`VERSION_HOLD`].
pub(crate) fn hold_as_feature(config: &BrokerConfig) -> Option<(String, i16, i16)> {
    config.holds_version().then(|| (VERSION_HOLD.to_owned(), 0, 1))
}

/// The controller adds this to the features of a registration during an upgrade from 0.1.0. The level alone does not show where an
/// upgrade began, because a cluster of 0.2.0 can have level 1 too.
pub(super) const FROM_FIRST_RELEASE: &str = "millrace.upgraded.from.0.1.0";

const SHARE_VERSION: &str = "share.version";

/// The level of [`SHARE_VERSION`] with dead-letter topics (KIP-1191).
const DEAD_LETTERS_LEVEL: i16 = 2;

/// The metadata has a level of [`MILLRACE_VERSION`] that this release does not support.
#[derive(Debug, thiserror::Error)]
#[error(
    "a later release has raised millrace.version to {level}, but this release supports at most {highest}; start the later release, or restore a backup from before the upgrade"
)]
pub(crate) struct LaterRelease {
    level: i16,
    highest: i16,
}

impl LaterRelease {
    fn check(level: Option<i16>) -> Result<(), Self> {
        let feature = FEATURES.iter().find(|it| it.name == MILLRACE_VERSION);
        let highest = *feature.expect("it is in the table").supported.end();
        level.filter(|level| *level > highest).map_or(Ok(()), |level| Err(Self { level, highest }))
    }

    /// Refuse an image with such a level. Kafka's features are not checked: earlier releases ran at any level of them.
    pub(crate) fn check_image(image: &MetadataImage) -> Result<(), Self> {
        Self::check(image.recorded_level(MILLRACE_VERSION))
    }

    /// Refuse a batch of the metadata log that sets such a level.
    pub(crate) fn check_batch(batch: &RecordBatch<'_>) -> Result<(), Self> {
        if batch.is_control() {
            return Ok(());
        }
        let mut highest = None;
        // The level precedes the records that need it, which this release may be unable to decode.
        let _undecoded = decode_batch(batch, |record, _| {
            if let LogRecord::Change(MetadataRecord::Feature { name, level }) = record
                && name == MILLRACE_VERSION
            {
                highest = highest.max(Some(level));
            }
        });
        Self::check(highest)
    }
}

impl MetadataImage {
    /// Whether the cluster has [`BRIDGES_LEVEL`].
    pub(crate) fn has_bridges(&self) -> bool {
        self.has_level(BRIDGES_LEVEL)
    }

    /// Whether the cluster has this level of [`MILLRACE_VERSION`], which must be 3 or higher.
    pub(crate) fn has_level(&self, level: i16) -> bool {
        self.recorded_level(MILLRACE_VERSION) >= Some(level)
    }

    /// Whether only the operator may raise [`MILLRACE_VERSION`]. `config` has the settings of this node.
    pub(crate) fn is_level_held(&self, config: &BrokerConfig) -> bool {
        config.holds_version()
            || self.brokers().any(|broker| broker.features.iter().any(|it| it.name == VERSION_HOLD))
    }

    /// Refuse the first use of `level` while the cluster is held at a lower one. Every automatic upgrade must pass this check.
    pub(crate) fn check_not_held(&self, config: &BrokerConfig, level: i16) -> Result<(), ControllerError> {
        let feature = FEATURES.iter().find(|it| it.name == MILLRACE_VERSION);
        let current = self.level_of(feature.expect("it is in the table"));
        if current >= level || !self.is_level_held(config) {
            return Ok(());
        }
        let message = format!(
            "this feature needs {MILLRACE_VERSION} {level}, but {VERSION_HOLD} keeps the cluster at {current}; \
             finalize the upgrade with `millrace cluster version finalize`"
        );
        Err(ControllerError::new(ErrorCode::UnsupportedVersion, message))
    }

    /// The recorded features whose levels are too high for this release, or that it does not know.
    pub(crate) fn unsupported_levels(&self) -> impl Iterator<Item = (String, i16)> {
        self.feature_records().into_iter().filter_map(|record| {
            let MetadataRecord::Feature { name, level } = record else { return None };
            let highest = all_features().find(|it| it.name == name).map_or(0, |it| *it.supported.end());
            (level > highest).then_some((name, level))
        })
    }

    /// Whether `streams.version` enables streams groups.
    pub(crate) fn has_streams_groups(&self) -> bool {
        self.level_of(&STREAMS) > 0
    }

    /// Whether share groups write to their dead-letter topics.
    pub(crate) fn has_share_dead_letters(&self) -> bool {
        self.recorded_level(SHARE_VERSION).map_or(self.has_bridges(), |level| level >= DEAD_LETTERS_LEVEL)
    }

    /// The level that a feature has unless an operator sets it.
    pub(super) fn default_level(&self, feature: &Feature) -> i16 {
        match feature.name {
            SHARE_VERSION if self.has_bridges() => DEAD_LETTERS_LEVEL,
            name if name == STREAMS.name && !self.supports_level(MIXED_GROUPS_LEVEL) => 0,
            _ => feature.default,
        }
    }

    /// Whether every registered broker supports [`BRIDGES_LEVEL`].
    pub(crate) fn supports_bridges(&self) -> bool {
        self.supports_level(BRIDGES_LEVEL)
    }

    /// Whether every registered broker supports this level of [`MILLRACE_VERSION`].
    pub(crate) fn supports_level(&self, level: i16) -> bool {
        self.has_level(level) || self.brokers().all(|broker| supports(broker, level))
    }

    /// Whether a registered broker runs 0.1.0, or the upgrade from that release is held so that a broker can go back.
    pub(crate) fn expects_first_release(&self) -> bool {
        let is_listed = |name| self.brokers().flat_map(|it| &it.features).any(|it| it.name == name);
        let has_first_level =
            || FEATURES.iter().any(|it| it.name == MILLRACE_VERSION && self.level_of(it) < QUEUES_LEVEL);
        !self.supports_level(QUEUES_LEVEL)
            || (has_first_level() && is_listed(FROM_FIRST_RELEASE) && is_listed(VERSION_HOLD))
    }

    /// Whether a broker is registered and supports this level of [`MILLRACE_VERSION`].
    pub(crate) fn broker_supports_level(&self, node: NodeId, level: i16) -> bool {
        self.broker(node).is_some_and(|broker| supports(broker, level))
    }
}

/// A broker that has always been alone lists no features.
fn supports(broker: &BrokerImage, level: i16) -> bool {
    broker.features.iter().all(|it| it.name != MILLRACE_VERSION || it.max >= level)
}

impl FeatureUpdate {
    /// The upgrade of [`MILLRACE_VERSION`] to a level.
    pub(crate) fn to_level(level: i16) -> Self {
        Self { name: MILLRACE_VERSION.to_owned(), level, allows_downgrade: false }
    }
}

/// The name and level in a FeatureLevelRecord. Apache Kafka refuses to start if an unknown feature has a level above 0, so the level of
/// Millrace's own feature is stored in its name.
pub(super) fn to_stored(name: &str, level: i16) -> (String, i16) {
    if name == MILLRACE_VERSION { (format!("{name}={level}"), 0) } else { (name.to_owned(), level) }
}

/// The inverse of [`to_stored`].
pub(super) fn from_stored(name: String, level: i16) -> (String, i16) {
    let own = name.strip_prefix(MILLRACE_VERSION).and_then(|rest| rest.strip_prefix('=')?.parse().ok());
    own.map_or((name, level), |level| (MILLRACE_VERSION.to_owned(), level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_sees_only_its_own_features_enabled() {
        for feature in all_features() {
            let (name, level) = to_stored(feature.name, 2);
            assert_eq!(level == 0, feature.name == MILLRACE_VERSION);
            assert_eq!(from_stored(name, level), (feature.name.to_owned(), 2));
        }
    }
}
