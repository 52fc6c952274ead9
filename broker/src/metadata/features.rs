//! What brokers of this version understand, and how much of that a cluster has agreed to use (KIP-584).

use std::ops::RangeInclusive;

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

/// In the order of their names.
pub static FEATURES: [Feature; 7] = [
    Feature { name: "eligible.leader.replicas.version", supported: 1..=1, default: 1, can_downgrade: false },
    Feature { name: "group.version", supported: 0..=1, default: 1, can_downgrade: true },
    Feature { name: "kraft.version", supported: 0..=1, default: 1, can_downgrade: false },
    // From Kafka's 3.3-IV3 to 4.4-IV2.
    Feature { name: "metadata.version", supported: 7..=33, default: 33, can_downgrade: false },
    // Records and fields of our own: docs/internals/replication.md.
    Feature { name: MILLRACE_VERSION, supported: 1..=QUEUES_LEVEL, default: 1, can_downgrade: false },
    Feature { name: "share.version", supported: 0..=1, default: 1, can_downgrade: true },
    // At 2 clients that can add partitions by writing to them, and have an epoch for each transaction (KIP-890).
    Feature { name: "transaction.version", supported: 0..=2, default: 2, can_downgrade: true },
];

pub(super) const MILLRACE_VERSION: &str = "millrace.version";

/// The level of [`MILLRACE_VERSION`] that queues need.
pub(super) const QUEUES_LEVEL: i16 = 2;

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
        for feature in &FEATURES {
            let (name, level) = to_stored(feature.name, 2);
            assert_eq!(level == 0, feature.name == MILLRACE_VERSION);
            assert_eq!(from_stored(name, level), (feature.name.to_owned(), 2));
        }
    }
}
