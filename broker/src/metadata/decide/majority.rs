//! `durability=majority-fsync`, which brokers of earlier releases cannot follow.

use std::borrow::Cow;

use replication::ReplicaConfig;

use super::Facts;
use super::partition_changes::COPIES_SETTINGS;
use super::update_features::require_level;
use crate::config::{BrokerConfig, Settings, TopicConfig};
use crate::metadata::records::MetadataRecord;
use crate::metadata::{ControllerError, MetadataImage, RECOVERY_LEVEL};

/// How many copies the partitions of a topic need.
#[derive(Debug, Clone)]
pub(super) struct Copies {
    config: TopicConfig,
    is_by_majority: bool,
}

impl Copies {
    /// Until the cluster has the feature level, `majority-fsync` acts as `quorum-fsync`.
    pub(super) fn new(image: &MetadataImage, broker: &BrokerConfig, own: &Settings) -> Self {
        let mut own = Cow::Borrowed(own);
        // A value that was set for the controller's broker must not apply to the partitions of the others.
        for key in COPIES_SETTINGS {
            if let Some((here, shared)) = broker.overridden_here(key)
                && !own.contains_key(key)
                && image.brokers().any(|it| image.broker_config(Some(it.id), key) != Some(here))
            {
                own.to_mut().insert(key.to_owned(), shared.to_owned());
            }
        }
        let is_by_majority = image.has_level(RECOVERY_LEVEL) && TopicConfig::wants_majority(broker, &own);
        Self { config: TopicConfig::resolve(broker, &own), is_by_majority }
    }

    pub(super) fn of_replicas(&self, replicas: usize) -> ReplicaConfig {
        let config = self.config.of_replicas(replicas);
        if self.is_by_majority && replicas > 1 { config.by_majority(replicas) } else { config }
    }
}

/// The records that raise the feature level, if a client's settings for a topic or for brokers need that.
pub(super) fn admit(
    image: &MetadataImage,
    facts: &Facts,
    own: &Settings,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let is_wanted = own.contains_key("durability") && TopicConfig::wants_majority(&facts.config, own);
    if is_wanted { require_level(image, facts, RECOVERY_LEVEL) } else { Ok(Vec::new()) }
}

/// The same for the default of the controller's own settings. During an upgrade there are no such records yet.
pub(super) fn admit_default(image: &MetadataImage, facts: &Facts) -> Vec<MetadataRecord> {
    let is_wanted = TopicConfig::wants_majority(&facts.config, &Settings::new());
    is_wanted.then(|| require_level(image, facts, RECOVERY_LEVEL).ok()).flatten().unwrap_or_default()
}
