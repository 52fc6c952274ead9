//! What Kafka's metadata can hold that Millrace cannot serve as Kafka did. Pure, except that settings are checked with the files that they name.

use std::path::Path;

use security::acl::AddressRange;

use super::metadata::KafkaMetadata;
use crate::config::from_kafka::{StoredSettings, check_stored};
use crate::config::{BrokerConfig, Scope, Settings};
use crate::metadata::MetadataImage;
use crate::metadata::client_quotas::{ENTITY_TYPES, QuotaKey};

pub(super) const MIRROR: &str =
    "run Kafka again, and copy its topics to a new Millrace cluster with MirrorMaker 2";
pub(super) const RECOVER: &str = "Start Kafka and stop it cleanly. If that does not help, or Kafka is newer than 4.4, copy its topics with MirrorMaker 2";
const CHANGE_SETTING: &str = "start Kafka, and change or delete the setting with kafka-configs.sh";

/// Each line has its cure.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// A start would lose data or protection.
    pub(super) refusals: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Check that the metadata is complete, and that the node was the only one in its cluster.
pub(super) fn check_single_node(kafka: &KafkaMetadata, dir: &Path) -> Result<(), String> {
    let KafkaMetadata { node, image, voters, unreadable } = kafka;
    // A broker that was shut down for good stays registered until an operator unregisters it.
    let mut brokers = image.brokers().filter(|it| {
        it.id != *node
            && (!it.is_fenced || image.broker(*node).is_none() || image.partitions_on(it.id).next().is_some())
    });
    let evidence = match (voters.iter().find(|voter| *voter != node), brokers.next(), unreadable) {
        (Some(voter), ..) => format!("node {voter} is a controller"),
        (None, Some(broker), _) => format!("node {} is a broker", broker.id),
        (None, None, Some(error)) => {
            return Err(format!(
                "Kafka's metadata log in {} cannot be read: {error}. If Millrace has already run in this directory, run `millrace repair`. \
                 If not, Kafka must recover it. {RECOVER}",
                dir.display()
            ));
        }
        (None, None, None) => return Ok(()),
    };
    Err(format!(
        "{} belongs to one node of a Kafka cluster: this is node {node}, and {evidence}. Only a single node can be opened in place, \
         because each would become a cluster of its own: {MIRROR}",
        dir.display()
    ))
}

/// Everything else. `stored` has the dynamic settings of this broker.
pub(super) fn find(image: &MetadataImage, config: &BrokerConfig, stored: &StoredSettings) -> Findings {
    let mut found = Findings::default();
    for (name, level) in image.unsupported_levels() {
        found.refusals.push(format!(
            "Kafka has enabled {name} {level}, which this release does not support: lower it with kafka-features.sh, or {MIRROR}"
        ));
    }
    found.add_broker_settings(config, stored);
    for topic in image.topics() {
        found.add_settings(Scope::Topic, &topic.name, &topic.configs);
        if crate::config::tiered_topics::is_enabled(&topic.configs) && topic.generation().is_none() {
            let name = &topic.name;
            found.refusals.push(format!(
                "topic {name} uses tiered storage, and Millrace cannot read its remote segments: {MIRROR}"
            ));
        }
    }
    for scope in Scope::NAMED {
        image.all_named_configs(scope).for_each(|(name, settings)| found.add_settings(scope, name, settings));
    }
    found.add_access(image, config);
    for (entity, quotas) in image.client_quotas().iter() {
        let is_known = entity.iter().all(|(kind, _)| ENTITY_TYPES.contains(&kind.as_str()));
        for key in quotas.keys().filter(|key| !is_known || QuotaKey::ALL.iter().all(|it| it.name() != *key)) {
            found
                .refusals
                .push(format!("the quota {key} of {entity:?} cannot be enforced: {CHANGE_SETTING}"));
        }
    }
    found
}

impl Findings {
    fn add_broker_settings(&mut self, config: &BrokerConfig, stored: &StoredSettings) {
        let all: Settings = stored.dynamic.clone().into_iter().chain(stored.at_startup.clone()).collect();
        let conflicts =
            config.with_overrides(&all).err().into_iter().flatten().map(|error| error.to_string());
        for problem in stored.refused.iter().cloned().chain(conflicts) {
            self.refusals.push(format!(
                "a broker setting that was changed at run time in Kafka cannot be carried over: {}; {CHANGE_SETTING}",
                problem.trim_end_matches('.')
            ));
        }
        let ignored = |key| {
            format!("Kafka has stored the broker setting {key}, which Millrace does not know and ignores")
        };
        self.warnings.extend(stored.unknown.iter().map(ignored));
    }

    fn add_settings(&mut self, scope: Scope, name: &str, settings: &Settings) {
        let kind = scope.name();
        for (key, text) in settings {
            match check_stored(scope, key, text) {
                Ok(true) => {}
                Ok(false) => {
                    self.warnings.push(format!(
                        "{kind} {name} has the setting {key}, which Millrace does not know and ignores"
                    ));
                }
                Err(error) => self.refusals.push(format!(
                    "a setting of {kind} {name} cannot be carried over: {error}; {CHANGE_SETTING}"
                )),
            }
        }
    }

    fn add_access(&mut self, image: &MetadataImage, config: &BrokerConfig) {
        const REMOVE: &str = "start Kafka, and remove it with kafka-acls.sh";
        let (access, security) = (image.access(), config.security());
        if security.token_issuer.is_none() && access.tokens.iter().next().is_some() {
            self.warnings.push(
                "Kafka's delegation tokens do not work, because delegation.token.secret.key is not set"
                    .to_owned(),
            );
        }
        if security.authorizer.is_none() {
            if access.acls.iter().next().is_some() {
                self.warnings.push(
                    "Kafka's ACLs are not enforced, because authorizer.class.name is not set".to_owned(),
                );
            }
            return;
        }
        for name in image.unknown_acls() {
            self.refusals.push(format!(
                "an ACL for {name} has a type or an operation that Millrace does not know: {REMOVE}"
            ));
        }
        for (_, acl) in access.acls.iter() {
            if acl.host.contains('/') && AddressRange::parse(&acl.host).is_none() {
                self.refusals.push(format!("the address range of the ACL `{acl}` cannot be read: {REMOVE}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{NodeId, RecordBatch, Uuid};
    use net::protocol::records::MetadataRecord as Wire;
    use net::protocol::records::access_control_entry_record::AccessControlEntryRecord;
    use net::protocol::records::partition_record::PartitionRecord;

    use super::*;
    use crate::config::AUTHORIZER;
    use crate::metadata::client_quotas::QuotaValue;
    use crate::metadata::{BrokerImage, ImageBuilder, MetadataRecord, encode_batch};

    const TOPIC: Uuid = Uuid([7; 16]);

    fn image(records: &[MetadataRecord], wire: &[Wire]) -> MetadataImage {
        let records = [&[MetadataRecord::Topic { name: "t".into(), id: TOPIC }], records].concat();
        let encoded = Vec::from_iter(wire.iter().map(|record| record.encode(0).unwrap()));
        let mut builder = ImageBuilder::default();
        builder
            .apply_batch(&RecordBatch::parse(&encode_batch(&records, &encoded, 0).unwrap()).unwrap())
            .unwrap();
        builder.build()
    }

    #[test]
    fn only_a_node_without_others_is_opened() {
        let broker = |id, is_fenced| {
            MetadataRecord::Broker(Arc::new(BrokerImage {
                id: NodeId(id),
                is_fenced,
                ..BrokerImage::default()
            }))
        };
        for (case, voters, brokers, replica, is_single) in [
            ("alone", vec![1], vec![broker(1, true)], 1, true),
            ("a former broker", vec![1], vec![broker(1, true), broker(2, true)], 1, true),
            ("a running broker", vec![1], vec![broker(1, true), broker(2, false)], 1, false),
            ("a stopped broker with replicas", vec![1], vec![broker(1, true), broker(2, true)], 2, false),
            ("another voter", vec![1, 2], vec![broker(1, true)], 1, false),
            ("broker only", vec![2], vec![broker(1, true)], 1, false),
            ("controller only", vec![1], vec![broker(2, true)], 1, false),
        ] {
            let partition = PartitionRecord {
                topic_id: TOPIC,
                partition_id: 0,
                replicas: vec![replica],
                isr: vec![replica],
                ..Default::default()
            };
            let (image, voters) =
                (image(&brokers, &[Wire::Partition(partition)]), voters.into_iter().map(NodeId).collect());
            let kafka = KafkaMetadata { node: NodeId(1), image, voters, unreadable: None };
            assert_eq!(check_single_node(&kafka, Path::new("data")).is_ok(), is_single, "{case}");
        }
    }

    #[test]
    fn what_cannot_be_carried_over_is_refused() {
        let config =
            BrokerConfig::from_static([("authorizer.class.name".into(), AUTHORIZER.into())].into()).unwrap();
        let check = |records: &[MetadataRecord], wire: &[Wire], cause: &str| {
            let image = image(records, wire);
            let stored = StoredSettings::sort(&image.broker_configs(None), &Settings::new());
            let refusals = find(&image, &config, &stored).refusals;
            assert!(
                refusals.len() == usize::from(!cause.is_empty()) && refusals.concat().contains(cause),
                "{cause}: {refusals:?}"
            );
        };
        let topic = |key: &str, value: &str| MetadataRecord::TopicConfig {
            topic: "t".into(),
            key: key.into(),
            value: Some(value.into()),
        };
        let feature = |name: &str, level| MetadataRecord::Feature { name: name.into(), level };
        let quota = |key: &str| MetadataRecord::ClientQuota {
            entity: [("user".to_owned(), None)].into_iter().collect(),
            key: key.into(),
            value: Some(QuotaValue(1.0)),
        };
        let acl = |host: &str, operation| {
            let (resource_name, host) = ("pay".to_owned(), host.to_owned());
            let of_topic = AccessControlEntryRecord {
                resource_type: 2,
                pattern_type: 3,
                permission_type: 2,
                ..Default::default()
            };
            Wire::AccessControlEntry(AccessControlEntryRecord { resource_name, host, operation, ..of_topic })
        };
        let usual = [
            topic("cleanup.policy", ""),
            feature("metadata.version", 33),
            feature("new.version", 0),
            quota("producer_byte_rate"),
        ];
        check(&usual, &[acl("10.0.0.0/8", 3)], "");
        check(&[topic("remote.storage.enable", "true")], &[], "tiered storage");
        check(&[topic("cleanup.policy", "archive")], &[], "cleanup.policy");
        check(&[feature("metadata.version", 34)], &[], "metadata.version 34");
        check(&[feature("new.version", 1)], &[], "new.version 1");
        check(&[quota("new_rate")], &[], "new_rate");
        check(&[], &[acl("010.0.0.0/8", 3)], "010.0.0.0/8");
        check(&[], &[acl("*", 99)], "an ACL for pay");
        let (key, value) = ("max.connections.per.ip.overrides".to_owned(), Some("nonsense".to_owned()));
        check(
            &[MetadataRecord::BrokerConfig { node: None, key, value }],
            &[],
            "max.connections.per.ip.overrides",
        );
    }
}
