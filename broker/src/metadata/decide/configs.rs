//! Changed settings of topics, brokers, groups and client metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::NodeId;

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::records::MetadataRecord;
use super::partition_changes::{COPIES_SETTINGS, PartitionChanges, has_own};
use super::queue_topics::check_alteration;
use super::{Command, Decision, Facts, required_topic};
use crate::config::delivery::{DELIVERY_OWNER, DeliverTo};
use crate::config::{
    Alteration, BrokerConfig, BrokerScope, ConfigError, GroupSettings, Scope, Settings, alter_broker,
    alter_named, alter_topic,
};
use crate::metadata::BRIDGES_LEVEL;

/// How a resource's own settings change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// One by one.
    Incremental(Vec<Alteration>),
    /// All at once: what is not named goes back to its default (AlterConfigs).
    Replace(Vec<Alteration>),
}

impl ConfigChange {
    fn apply(
        &self,
        current: &Settings,
        alter: impl FnOnce(&Settings, &[Alteration]) -> Result<Settings, ConfigError>,
    ) -> Result<Settings, ConfigError> {
        match self {
            Self::Incremental(changes) => alter(current, changes),
            Self::Replace(changes) => alter(&Settings::new(), changes),
        }
    }
}

/// Changes a topic's own settings; all or nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterTopicConfigs {
    /// The topic.
    pub name: String,
    /// How they change.
    pub change: ConfigChange,
}

impl Command for AlterTopicConfigs {
    type Outcome = ();

    fn decide(mut self, image: &MetadataImage, facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let topic = required_topic(image, &self.name)?;
        let (ConfigChange::Incremental(changes) | ConfigChange::Replace(changes)) = &mut self.change;
        let owner = changes.pop_if(|it| it.name == DELIVERY_OWNER).and_then(|it| it.value);
        let alter = |current: &Settings, changes: &[Alteration]| alter_topic(&facts.config, current, changes);
        let altered = self.change.apply(&topic.configs, alter);
        let mut altered = altered.map_err(|error| ControllerError::of_config(Scope::Topic, &error))?;
        super::mirrors::keep_settings(topic, &mut altered)?;
        if let Some(owner) = owner {
            altered.insert(DELIVERY_OWNER.to_owned(), owner);
        } else if DeliverTo::of(&altered) != DeliverTo::of(&topic.configs) {
            altered.remove(DELIVERY_OWNER);
        }
        difference(&topic.configs, &altered)
            .try_for_each(|(key, value)| check_alteration(topic, &key, value.as_deref()))?;
        if super::leader_rack(&altered) != super::leader_rack(&topic.configs) {
            super::preferred_leaders::check_leader_rack(image, &altered)?;
        }
        let record = |(key, value)| MetadataRecord::TopicConfig { topic: self.name.clone(), key, value };
        let mut records = super::deliveries::admit(image, facts, &self.name, &altered)?;
        records.extend(super::majority::admit(image, facts, &altered)?);
        records.extend(super::tiers::admit(image, facts, &self.name, &mut altered)?);
        records.extend(difference(&topic.configs, &altered).map(record));
        let after = image.with(&records);
        let mut partitions = PartitionChanges::new(&after, facts);
        if let Some(topic) = after.topic(&self.name) {
            partitions.configure(topic);
        }
        records.extend(partitions.into_records());
        Ok(Decision { records, outcome: () })
    }
}

/// Changes the settings of a group, or of a subscription to clients' metrics; all or nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterNamedConfigs {
    /// Whose.
    pub resource: (Scope, String),
    /// How they change.
    pub change: ConfigChange,
}

impl Command for AlterNamedConfigs {
    type Outcome = ();

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let (scope, before) = (self.resource.0, image.named_configs(&self.resource));
        let altered = self
            .change
            .apply(&before, |current, changes| alter_named(scope, &facts.config, current, changes));
        let altered = altered.map_err(|error| ControllerError::of_config(scope, &error))?;
        let needs_store = |own: &Settings| {
            let group = GroupSettings { broker: &facts.config, own: own.clone() };
            group.dead_letter_topic().is_some() || group.retry_backoff_ms().0 > 0
        };
        // At a lower level these settings would have no effect.
        if scope == Scope::Group && needs_store(&altered) && !needs_store(&before) {
            image.check_not_held(&facts.config, BRIDGES_LEVEL)?;
        }
        let record =
            |(key, value)| MetadataRecord::NamedConfig { resource: self.resource.clone(), key, value };
        Ok(Decision { records: difference(&before, &altered).map(record).collect(), outcome: () })
    }
}

/// Changes the dynamic settings of a broker; all or nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterBrokerConfigs {
    /// The broker; `None` means all.
    pub node: Option<NodeId>,
    /// How they change.
    pub change: ConfigChange,
}

impl Command for AlterBrokerConfigs {
    type Outcome = ();

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let Self { node, change } = self;
        let scope = if node.is_some() { BrokerScope::ThisBroker } else { BrokerScope::AllBrokers };
        let mut before = image.broker_configs(node);
        // The balancer's moves in progress are stored among the settings. Without its entry, a copy is not throttled.
        before.retain(|key, _| !key.starts_with(balancer::MOVE_PREFIX));
        let alter =
            |current: &Settings, changes: &[Alteration]| alter_broker(&facts.config, scope, current, changes);
        let altered = change.apply(&before, alter);
        let altered = altered.map_err(|error| ControllerError::of_config(Scope::Broker, &error))?;
        let record = |(key, value)| MetadataRecord::BrokerConfig { node, key, value };
        let mut records = super::majority::admit(image, facts, &altered)?;
        records.extend(difference(&before, &altered).map(record));
        if COPIES_SETTINGS.iter().any(|key| before.get(*key) != altered.get(*key)) {
            let after = image.with(&records);
            let [all, own] = [None, Some(facts.here.node)].map(|node| after.broker_configs(node));
            let config = BrokerConfig::with_dynamic(&facts.config, &all, &own);
            let config = config.map_or_else(|| Arc::clone(&facts.config), Arc::new);
            let facts = Facts { config, ..facts.clone() };
            let mut partitions = PartitionChanges::new(&after, &facts);
            after.topics().filter(|topic| !has_own(topic)).for_each(|topic| partitions.configure(topic));
            records.extend(partitions.into_records());
        }
        Ok(Decision { records, outcome: () })
    }
}

/// Has partitions follow the settings with which the active controller has started: the last one may have had others. Yields whether that
/// is done: else it is to be asked for again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowSettings;

impl Command for FollowSettings {
    type Outcome = bool;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let raised = super::majority::admit_default(image, facts);
        if !raised.is_empty() {
            return Ok(Decision { records: raised, outcome: false });
        }
        let mut partitions = PartitionChanges::new(image, facts);
        for topic in image.topics() {
            if partitions.is_full() {
                break;
            }
            partitions.configure(topic);
        }
        let (records, outcome) = partitions.into_batch(Vec::new());
        Ok(Decision { records, outcome })
    }
}

/// What turns `before` into `after`.
fn difference<'a>(
    before: &'a BTreeMap<String, String>,
    after: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = (String, Option<String>)> + 'a {
    let removed = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (key.clone(), None));
    let set = after
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
        .map(|(key, value)| (key.clone(), Some(value.clone())));
    removed.chain(set)
}

#[cfg(test)]
mod tests {
    use net::protocol::ErrorCode;

    use super::super::test_image::{applied, counted, facts};
    use super::*;
    use crate::config::AlterOp;

    fn set(name: &str, value: &str) -> Alteration {
        Alteration { name: name.to_owned(), op: AlterOp::Set, value: Some(value.to_owned()) }
    }

    fn of_topic(name: &str, change: ConfigChange) -> AlterTopicConfigs {
        AlterTopicConfigs { name: name.to_owned(), change }
    }

    fn record(key: &str, value: Option<&str>) -> MetadataRecord {
        MetadataRecord::TopicConfig { topic: "t".into(), key: key.into(), value: value.map(str::to_owned) }
    }

    #[test]
    fn a_topic_gets_what_differs() {
        let image = applied(&MetadataImage::default(), 1, &[counted("t", 1, 1)]);
        let two = ConfigChange::Incremental(vec![set("retention.ms", "5"), set("retention.bytes", "7")]);
        let decision = of_topic("t", two.clone()).decide(&image, &facts()).expect("good values");
        assert_eq!(
            decision.records,
            [record("retention.bytes", Some("7")), record("retention.ms", Some("5"))]
        );
        let image = image.with(&decision.records);
        assert_eq!(of_topic("t", two).decide(&image, &facts()).expect("good values").records, []);
        let other = ConfigChange::Replace(vec![set("retention.ms", "6")]);
        let decision = of_topic("t", other).decide(&image, &facts()).expect("good values");
        assert_eq!(decision.records, [record("retention.bytes", None), record("retention.ms", Some("6"))]);
    }

    #[test]
    fn bad_values_change_nothing() {
        let image = applied(&MetadataImage::default(), 1, &[counted("t", 1, 1)]);
        let code = |refused: Result<Decision<()>, ControllerError>| refused.expect_err("refused").code;
        let bad = ConfigChange::Incremental(vec![set("retention.ms", "5"), set("retention.ms", "6")]);
        assert_eq!(code(of_topic("t", bad).decide(&image, &facts())), ErrorCode::InvalidRequest);
        let bad = ConfigChange::Incremental(vec![set("retention.ms", "a week")]);
        assert_eq!(code(of_topic("t", bad.clone()).decide(&image, &facts())), ErrorCode::InvalidConfig);
        let unknown = of_topic("x", bad.clone()).decide(&image, &facts());
        assert_eq!(
            unknown.expect_err("refused"),
            ControllerError::new(ErrorCode::UnknownTopicOrPartition, "The topic 'x' does not exist.")
        );
        for node in [None, Some(NodeId(1))] {
            let change = ConfigChange::Incremental(vec![set("log.retention.ms", "a week")]);
            let refused = AlterBrokerConfigs { node, change }.decide(&image, &facts());
            assert_eq!(code(refused), ErrorCode::InvalidRequest);
        }
    }

    #[test]
    fn replacing_all_settings_keeps_the_balancers_moves() {
        let (key, value) = (format!("{}t.0", balancer::MOVE_PREFIX), Some("1 disk 1 2".to_owned()));
        let image = MetadataImage::default().with(&[MetadataRecord::BrokerConfig { node: None, key, value }]);
        let replace = AlterBrokerConfigs { node: None, change: ConfigChange::Replace(Vec::new()) };
        assert_eq!(replace.decide(&image, &facts()).expect("good values").records, []);
    }

    #[test]
    fn a_broker_gets_what_differs() {
        let change = || ConfigChange::Incremental(vec![set("log.retention.ms", "5")]);
        for node in [None, Some(NodeId(1))] {
            let image = MetadataImage::default();
            let decision = AlterBrokerConfigs { node, change: change() }.decide(&image, &facts());
            let records = decision.expect("good values").records;
            let (key, value) = ("log.retention.ms".to_owned(), Some("5".to_owned()));
            assert_eq!(records, [MetadataRecord::BrokerConfig { node, key, value }]);
            let image = image.with(&records);
            let again = AlterBrokerConfigs { node, change: change() }.decide(&image, &facts());
            assert_eq!(again.expect("good values").records, []);
        }
    }
}
