//! When the queue topics may be created, and how they may change.

use model::ErrorCode;

use super::update_features::is_change;
use super::{Facts, FeatureUpdate};
use crate::metadata::features::{MILLRACE_VERSION, QUEUES_LEVEL};
use crate::metadata::queue_topics::ALTERABLE;
use crate::metadata::{ControllerError, MetadataImage, QUEUE_TOPIC, TOPOLOGY_TOPIC, TopicImage};

/// Check that both names are free, and that every broker supports queues. Creating the topics raises the feature level.
pub(super) fn check_creation(image: &MetadataImage, facts: &Facts) -> Result<(), ControllerError> {
    for name in [QUEUE_TOPIC, TOPOLOGY_TOPIC] {
        if image.topic(name).is_some_and(|topic| !topic.is_for_queues()) {
            let message = format!(
                "queues need the topic name '{name}', which an ordinary topic has; copy its records to another topic and delete it"
            );
            return Err(ControllerError::new(ErrorCode::InvalidTopicException, message));
        }
    }
    if image.has_bridges() {
        return Ok(());
    }
    let update =
        FeatureUpdate { name: MILLRACE_VERSION.to_owned(), level: QUEUES_LEVEL, allows_downgrade: false };
    is_change(image, facts, &update).map_err(|reason| needs_upgrade(&reason))?;
    image.check_not_held(&facts.config, QUEUES_LEVEL)
}

/// The error for a cluster in which some brokers do not support queues.
pub(crate) fn needs_upgrade(reason: &str) -> ControllerError {
    let message = format!("queues need {MILLRACE_VERSION} {QUEUES_LEVEL}, but {reason}; upgrade all brokers");
    ControllerError::new(ErrorCode::UnsupportedVersion, message)
}

/// Refuse to change a setting on which queued messages depend.
pub(super) fn check_alteration(
    topic: &TopicImage,
    key: &str,
    value: Option<&str>,
) -> Result<(), ControllerError> {
    if topic.is_for_queues() && key == "durability" && !value.is_some_and(|it| it.trim().ends_with("-fsync"))
    {
        let message = format!(
            "durability of the internal topic '{}' is fixed to the values that sync: quorum-fsync, majority-fsync or all-fsync.",
            topic.name
        );
        return Err(ControllerError::new(ErrorCode::InvalidConfig, message));
    }
    if !topic.is_for_queues() || ALTERABLE.contains(&key) {
        return Ok(());
    }
    let message = format!(
        "{key} of the internal topic '{}' is fixed. These settings can be changed: {}.",
        topic.name,
        ALTERABLE.join(", ")
    );
    Err(ControllerError::new(ErrorCode::InvalidConfig, message))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Uuid;

    use super::super::test_image::{applied, broker, counted, facts, with_brokers};
    use super::super::{Command, RaiseInternalReplicas, TopicCreation};
    use super::*;
    use crate::metadata::{BrokerImage, FEATURES, MetadataRecord, SupportedFeature, new_queue_topics};

    fn level(image: &MetadataImage) -> i16 {
        image.level_of(FEATURES.iter().find(|it| it.name == MILLRACE_VERSION).expect("it is known"))
    }

    fn refusals(image: &MetadataImage) -> Vec<ErrorCode> {
        let facts = facts();
        let mut creation = TopicCreation::new(image, &facts);
        let topics = new_queue_topics(8, 1 << 20).into_iter();
        topics.filter_map(|topic| Some(creation.create(topic, Uuid([7; 16])).err()?.code)).collect()
    }

    #[test]
    fn replicas_follow_the_number_of_brokers() {
        let empty = MetadataImage::default();
        let replicas = |image: &MetadataImage| {
            [QUEUE_TOPIC, TOPOLOGY_TOPIC]
                .map(|name| image.queue_topic(name).expect("created").partitions[0].replicas.len())
        };
        let alone = applied(&empty, 1, &new_queue_topics(8, 1 << 20));
        alone.check_invariants();
        assert_eq!((level(&empty), level(&alone)), (1, 2));
        for (brokers, wanted) in [(1, 1), (2, 2), (3, 3)] {
            assert_eq!(replicas(&applied(&empty, brokers, &new_queue_topics(8, 1 << 20))), [wanted; 2]);
            let grown = with_brokers(&alone, brokers);
            let raised = RaiseInternalReplicas.decide(&grown, &facts()).expect("never refused");
            assert_eq!(replicas(&grown.with(&raised.records)), [wanted; 2]);
        }
        assert_eq!(replicas(&applied(&empty, 5, &new_queue_topics(8, 1 << 20))), [3; 2]);
    }

    #[test]
    fn a_users_topic_with_the_same_name_stays_ordinary() {
        for name in [QUEUE_TOPIC, TOPOLOGY_TOPIC] {
            let image = applied(&MetadataImage::default(), 3, &[counted(name, 1, 1)]);
            let topic = image.topic(name).expect("created");
            assert!(!topic.internal && image.queue_topic(name).is_none() && level(&image) == 1);
            assert!(check_alteration(topic, "retention.ms", None).is_ok());
            assert_eq!(RaiseInternalReplicas.decide(&image, &facts()).expect("never refused").records, []);
            assert_eq!(refusals(&image), [ErrorCode::InvalidTopicException; 2]);
        }
    }

    #[test]
    fn queues_take_any_durability_that_syncs() {
        let image = applied(&MetadataImage::default(), 3, &new_queue_topics(8, 1 << 20));
        let topic = image.queue_topic(QUEUE_TOPIC).expect("created");
        for (value, is_allowed) in [(Some("majority-fsync"), true), (Some("kafka"), false), (None, false)] {
            assert_eq!(check_alteration(topic, "durability", value).is_ok(), is_allowed, "{value:?}");
        }
    }

    #[test]
    fn an_older_broker_prevents_the_creation() {
        let features = vec![SupportedFeature { name: MILLRACE_VERSION.to_owned(), min: 1, max: 1 }];
        let old = MetadataRecord::Broker(Arc::new(BrokerImage { features, ..broker(2) }));
        let image = with_brokers(&MetadataImage::default(), 3);
        assert_eq!(refusals(&image), []);
        assert_eq!(refusals(&image.with(&[old])), [ErrorCode::UnsupportedVersion; 2]);
    }
}
