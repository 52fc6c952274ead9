//! Other levels of features, which all brokers have to understand (KIP-584, KIP-778).

use net::protocol::ErrorCode;

use super::{Command, Decision, Facts};
use crate::metadata::{ControllerError, MetadataImage, MetadataRecord, all_features};

/// What a client wants of one feature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The feature.
    pub name: String,
    /// Its level from now on; 0 turns it off.
    pub level: i16,
    /// Whether that may be a lower one.
    pub allows_downgrade: bool,
}

/// Changes the levels of features: all of them, or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateFeatures(pub Vec<FeatureUpdate>);

impl Command for UpdateFeatures {
    type Outcome = ();

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let mut records = Vec::new();
        for update in self.0 {
            let checked = is_change(image, facts, &update);
            let FeatureUpdate { name, level, .. } = update;
            match checked {
                Ok(is_change) => records.extend(is_change.then_some(MetadataRecord::Feature { name, level })),
                Err(reason) => {
                    let message = format!(
                        "No feature is updated. Invalid update version {level} for feature {name}: {reason}."
                    );
                    return Err(ControllerError::new(ErrorCode::InvalidUpdateVersion, message));
                }
            }
        }
        Ok(Decision { records, outcome: () })
    }
}

/// The records that raise `millrace.version` to `level` at its first use, unless the cluster has it.
pub(super) fn require_level(
    image: &MetadataImage,
    facts: &Facts,
    level: i16,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    if image.has_level(level) {
        return Ok(Vec::new());
    }
    let update = FeatureUpdate::to_level(level);
    is_change(image, facts, &update).map_err(|reason| update.refused(&reason))?;
    image.check_not_held(&facts.config, level)?;
    Ok(vec![MetadataRecord::Feature { name: update.name, level: update.level }])
}

impl FeatureUpdate {
    /// The error for a client that needs this level, which the cluster cannot have yet.
    pub(crate) fn refused(&self, reason: &str) -> ControllerError {
        let message =
            format!("this feature needs {} {}, but {reason}; upgrade all brokers", self.name, self.level);
        ControllerError::new(ErrorCode::UnsupportedVersion, message)
    }
}

/// Whether an update changes anything, or why it cannot be made.
pub(super) fn is_change(
    image: &MetadataImage,
    facts: &Facts,
    update: &FeatureUpdate,
) -> Result<bool, String> {
    let FeatureUpdate { name, level, allows_downgrade } = update;
    let Some(feature) = all_features().find(|feature| feature.name == name) else {
        return if *level == 0 {
            Ok(false)
        } else {
            Err("the controller does not support this feature".into())
        };
    };
    let current = image.level_of(feature);
    // One that has always been alone has not told.
    let others = image.brokers().filter(|broker| broker.id != facts.here.node && !broker.features.is_empty());
    let others = others.map(|broker| {
        let told = broker.features.iter().find(|told| told.name == *name);
        (broker.id, told.map_or(0..=0, |told| told.min..=told.max))
    });
    let mut all = std::iter::once((facts.here.node, feature.supported.clone())).chain(others);
    if let Some((node, levels)) = all.find(|(_, levels)| !levels.contains(level)) {
        return Err(format!("broker {node} only supports versions {}-{}", levels.start(), levels.end()));
    }
    match *level < current {
        true if !feature.can_downgrade => {
            Err(format!("the current version is {current}, and this feature cannot be downgraded"))
        }
        true if !allows_downgrade => {
            Err(format!("the current version is {current}; request a downgrade to lower it"))
        }
        _ => Ok(*level != current),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Uuid;
    use security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

    use super::super::test_image::{applied, broker, counted, facts, with_brokers};
    use super::super::{AlterNamedConfigs, AlterTopicConfigs, ConfigChange, ServeAlone, TopicCreation};
    use super::*;
    use crate::config::{AlterOp, Alteration, BrokerConfig, Scope};
    use crate::metadata::{
        AccessChange, BrokerImage, RECOVERY_LEVEL, SupportedFeature, VERSION_HOLD, new_queue_topics,
    };

    fn set(name: &str, value: &str) -> ConfigChange {
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        ConfigChange::Incremental(vec![Alteration { name, op: AlterOp::Set, value }])
    }

    /// The error of each change that needs a level above 1.
    fn first_uses(image: &MetadataImage, facts: &Facts) -> [Option<ControllerError>; 3] {
        let queues = new_queue_topics(8, 1 << 20).into_iter().next().expect("there are two");
        let schedule = AlterTopicConfigs { name: "t".into(), change: set("millrace.queue.headers", "true") };
        let change = set("millrace.share.retry.backoff.ms", "100");
        [
            TopicCreation::new(image, facts).create(queues, Uuid([7; 16])).err(),
            schedule.decide(image, facts).err(),
            AlterNamedConfigs { resource: (Scope::Group, "g".into()), change }.decide(image, facts).err(),
        ]
    }

    #[test]
    fn an_inherited_range_raises_the_level_unless_it_is_held() {
        for (host, hold, is_raised) in
            [("10.0.0.0/8", "false", true), ("10.0.0.0/8", "true", false), ("10.0.0.1", "false", false)]
        {
            let acl = Acl {
                resource_type: ResourceType::Topic,
                pattern_type: PatternType::Literal,
                name: "t".into(),
                principal: "User:ann".into(),
                host: host.into(),
                operation: Operation::All,
                permission: Permission::Deny,
            };
            let image = with_brokers(&MetadataImage::default(), 1);
            let (image, _) = image.with_access(vec![AccessChange::AddAcl([1; 16], acl)]).expect("it fits");
            let config =
                BrokerConfig::from_static([(VERSION_HOLD.into(), hold.into())].into()).expect("valid");
            let facts = Facts { config: Arc::new(config), ..facts() };
            let served = ServeAlone { broker: broker(1), was_clean: true }.decide(&image, &facts);
            let image = image.with(&served.expect("the broker serves").records);
            assert_eq!(image.has_level(RECOVERY_LEVEL), is_raised, "{host}, hold={hold}");
        }
    }

    #[test]
    fn a_held_level_rises_only_on_request() {
        let free = applied(&MetadataImage::default(), 2, &[counted("t", 1, 1)]);
        assert!(first_uses(&free, &facts()).iter().all(Option::is_none));

        let listed = [("millrace.version", 1, 5), (VERSION_HOLD, 0, 1)];
        let features = listed.map(|(name, min, max)| SupportedFeature { name: name.into(), min, max }).into();
        let holder = MetadataRecord::Broker(Arc::new(BrokerImage { features, ..broker(2) }));
        let config = BrokerConfig::from_static([(VERSION_HOLD.into(), "true".into())].into()).expect("valid");
        let holding = Facts { config: Arc::new(config), ..facts() };
        for (image, facts) in [(free.with(&[holder]), facts()), (free.clone(), holding)] {
            for refusal in first_uses(&image, &facts) {
                let message = refusal.expect("the level is held").message;
                assert!(message.contains("`millrace cluster version finalize`"), "{message}");
            }
            let finalized = UpdateFeatures(vec![FeatureUpdate::to_level(3)]).decide(&image, &facts);
            let image = image.with(&finalized.expect("the operator may raise it").records);
            assert!(first_uses(&image, &facts).iter().all(Option::is_none));
            assert!(image.check_not_held(&facts.config, 4).is_err());
        }
    }
}
