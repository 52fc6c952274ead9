//! The records of the metadata log, in KRaft's schemas, and the changes that they mean to us.

use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use model::{BrokerEpoch, NodeId, Offset, PartitionId, RecordBatch, RecordBatchBuilder, TopicId};
use net::protocol::records::abort_transaction_record::AbortTransactionRecord;
use net::protocol::records::client_quota_record::{ClientQuotaRecord, EntityData};
use net::protocol::records::config_record::ConfigRecord;
use net::protocol::records::feature_level_record::FeatureLevelRecord;
use net::protocol::records::partition_change_record::PartitionChangeRecord;
use net::protocol::records::partition_record::PartitionRecord;
use net::protocol::records::producer_ids_record::ProducerIdsRecord;
use net::protocol::records::remove_topic_record::RemoveTopicRecord;
use net::protocol::records::topic_record::TopicRecord;
use net::protocol::records::unregister_broker_record::UnregisterBrokerRecord;
use net::protocol::{self, EncodeError, encode_metadata};

use super::broker::{BrokerImage, RegistrationChange};
use super::client_quotas::{QuotaEntity, QuotaValue};
use super::features;
use super::partition::PartitionImage;
use crate::config::Scope;

/// One change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataRecord {
    /// A topic came into being.
    Topic {
        /// Its name.
        name: String,
        /// Its id.
        id: TopicId,
    },
    /// A partition came into being or changed.
    Partition {
        /// The topic.
        topic_id: TopicId,
        /// The partition's index.
        partition: PartitionId,
        /// What it is now.
        image: PartitionImage,
    },
    /// A topic is gone.
    RemoveTopic {
        /// The topic.
        topic_id: TopicId,
    },
    /// A topic's own config was set, or removed.
    TopicConfig {
        /// The topic's name.
        topic: String,
        /// The config's name.
        key: String,
        /// The value; `None` removes it.
        value: Option<String>,
    },
    /// A broker's dynamic config was set, or removed.
    BrokerConfig {
        /// The broker; `None` means all.
        node: Option<NodeId>,
        /// The config's name.
        key: String,
        /// The value; `None` removes it.
        value: Option<String>,
    },
    /// A quota was set, or removed.
    ClientQuota {
        /// Whom it is for.
        entity: QuotaEntity,
        /// What it limits.
        key: String,
        /// The value; `None` removes it.
        value: Option<QuotaValue>,
    },
    /// A setting of a group, or of a subscription to clients' metrics.
    NamedConfig {
        /// Whose.
        resource: (Scope, String),
        /// The setting.
        key: String,
        /// `None` removes it.
        value: Option<String>,
    },
    /// A broker has registered, or its registration is another one.
    Broker(Arc<BrokerImage>),
    /// A broker is no longer of the cluster.
    RemoveBroker {
        /// Who.
        id: NodeId,
        /// The registration that ends.
        epoch: BrokerEpoch,
    },
    /// A feature has another level.
    Feature {
        /// The feature.
        name: String,
        /// Its level; 0 is off.
        level: i16,
    },
    /// Producer ids below `next` are taken.
    ProducerIds {
        /// The first free id.
        next: i64,
    },
}

/// Kafka's `ConfigResource.Type`.
const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;

/// What a record of the log says.
pub(super) enum LogRecord {
    /// A change as this version makes them.
    Change(MetadataRecord),
    /// Apache Kafka has changed a part of what is on record about a partition.
    PartitionChange(PartitionChangeRecord),
    /// The same, about a broker.
    RegistrationChange(RegistrationChange),
    /// This version has no use for it.
    Other(protocol::records::MetadataRecord),
}

impl MetadataRecord {
    /// The record of the log.
    pub(super) fn encode(&self) -> Result<Bytes, EncodeError> {
        match self {
            Self::Topic { name, id } => {
                encode_metadata(&TopicRecord { name: name.clone(), topic_id: *id }, 0)
            }
            Self::Partition { topic_id, partition, image } => {
                let (record, version) = image.to_wire();
                let record = PartitionRecord { partition_id: partition.0, topic_id: *topic_id, ..record };
                encode_metadata(&record, version)
            }
            Self::Broker(broker) => {
                let (record, version) = broker.to_wire();
                encode_metadata(&record, version)
            }
            Self::RemoveBroker { id, epoch } => {
                encode_metadata(&UnregisterBrokerRecord { broker_id: id.0, broker_epoch: epoch.0 }, 0)
            }
            Self::RemoveTopic { topic_id } => encode_metadata(&RemoveTopicRecord { topic_id: *topic_id }, 0),
            Self::TopicConfig { topic, key, value } => config(RESOURCE_TOPIC, topic, key, value.as_deref()),
            Self::NamedConfig { resource: (scope, name), key, value } => {
                config(*scope as i8, name, key, value.as_deref())
            }
            Self::BrokerConfig { node, key, value } => {
                let name = node.map(|node| node.to_string()).unwrap_or_default();
                config(RESOURCE_BROKER, &name, key, value.as_deref())
            }
            Self::ClientQuota { entity, key, value } => {
                let named = entity.iter().map(|(entity_type, entity_name)| EntityData {
                    entity_type: entity_type.clone(),
                    entity_name: entity_name.clone(),
                });
                let record = ClientQuotaRecord {
                    entity: named.collect(),
                    key: key.clone(),
                    value: value.map_or(0.0, |value| value.0),
                    remove: value.is_none(),
                };
                encode_metadata(&record, 0)
            }
            Self::Feature { name, level } => {
                let (name, feature_level) = features::to_stored(name, *level);
                encode_metadata(&FeatureLevelRecord { name, feature_level }, 0)
            }
            Self::ProducerIds { next } => {
                let record = ProducerIdsRecord { next_producer_id: *next, ..ProducerIdsRecord::default() };
                encode_metadata(&record, 0)
            }
        }
    }
}

impl LogRecord {
    fn decode(value: &[u8]) -> anyhow::Result<Self> {
        use protocol::records::MetadataRecord as Wire;
        Ok(Self::Change(match Wire::decode(value)? {
            Wire::Topic(record) => MetadataRecord::Topic { name: record.name, id: record.topic_id },
            Wire::Partition(record) => MetadataRecord::Partition {
                topic_id: record.topic_id,
                partition: PartitionId(record.partition_id),
                image: PartitionImage::from_wire(record),
            },
            Wire::RegisterBroker(record) => MetadataRecord::Broker(Arc::new(BrokerImage::from_wire(record))),
            Wire::UnregisterBroker(record) => MetadataRecord::RemoveBroker {
                id: NodeId(record.broker_id),
                epoch: BrokerEpoch(record.broker_epoch),
            },
            Wire::BrokerRegistrationChange(record) => return Ok(Self::RegistrationChange(record.into())),
            Wire::FenceBroker(record) => return Ok(Self::RegistrationChange(record.into())),
            Wire::UnfenceBroker(record) => return Ok(Self::RegistrationChange(record.into())),
            Wire::RemoveTopic(record) => MetadataRecord::RemoveTopic { topic_id: record.topic_id },
            Wire::Config(record) if record.resource_type == RESOURCE_TOPIC => MetadataRecord::TopicConfig {
                topic: record.resource_name,
                key: record.name,
                value: record.value,
            },
            Wire::Config(record) if record.resource_type == RESOURCE_BROKER => {
                let node = match record.resource_name.as_str() {
                    "" => None,
                    name => Some(NodeId(name.parse().context("broker id of a config record")?)),
                };
                MetadataRecord::BrokerConfig { node, key: record.name, value: record.value }
            }
            Wire::Config(record) => match Scope::named(record.resource_type) {
                Some(scope) => MetadataRecord::NamedConfig {
                    resource: (scope, record.resource_name),
                    key: record.name,
                    value: record.value,
                },
                None => return Ok(Self::Other(Wire::Config(record))),
            },
            Wire::ClientQuota(record) => MetadataRecord::ClientQuota {
                entity: record
                    .entity
                    .into_iter()
                    .map(|named| (named.entity_type, named.entity_name))
                    .collect(),
                key: record.key,
                value: (!record.remove).then_some(QuotaValue(record.value)),
            },
            Wire::FeatureLevel(record) => {
                let (name, level) = features::from_stored(record.name, record.feature_level);
                MetadataRecord::Feature { name, level }
            }
            Wire::ProducerIds(record) => MetadataRecord::ProducerIds { next: record.next_producer_id },
            Wire::PartitionChange(record) => return Ok(Self::PartitionChange(record)),
            other => return Ok(Self::Other(other)),
        }))
    }
}

fn config(resource_type: i8, name: &str, key: &str, value: Option<&str>) -> Result<Bytes, EncodeError> {
    let record = ConfigRecord {
        resource_type,
        resource_name: name.to_owned(),
        name: key.to_owned(),
        value: value.map(str::to_owned),
    };
    encode_metadata(&record, 0)
}

/// One batch with all of `records` and then those that are `encoded` already, to be appended to the metadata log.
///
/// # Errors
/// A text that is too long for its field.
pub(crate) fn encode_batch(
    records: &[MetadataRecord],
    encoded: &[Bytes],
    timestamp: i64,
) -> Result<Bytes, EncodeError> {
    let mut builder = RecordBatchBuilder::new(Offset::ZERO);
    for record in records {
        builder = builder.record(timestamp, None, Some(&record.encode()?));
    }
    Ok(encoded.iter().fold(builder, |builder, value| builder.record(timestamp, None, Some(value))).build())
}

/// A batch that undoes a transaction which Apache Kafka has not ended.
///
/// # Panics
/// Never: the reason is short enough.
pub(crate) fn abort_transaction(timestamp: i64) -> Bytes {
    let record = AbortTransactionRecord { reason: Some("Its controller is gone.".to_owned()) };
    let value = encode_metadata(&record, 0).expect("a short text fits");
    RecordBatchBuilder::new(Offset::ZERO).record(timestamp, None, Some(&value)).build()
}

/// The brokers that a batch registers, up to a record that cannot be read.
pub(crate) fn registrations_in(batch: &RecordBatch<'_>) -> Vec<Arc<BrokerImage>> {
    let mut brokers = Vec::new();
    let _reported_when_applied = decode_batch(batch, |record, _| {
        if let LogRecord::Change(MetadataRecord::Broker(broker)) = record {
            brokers.push(broker);
        }
    });
    brokers
}

/// The changes to one broker's dynamic settings in a batch, as far as it can be read.
pub(crate) fn settings_in(batch: &RecordBatch<'_>, broker: NodeId) -> Vec<(String, Option<String>)> {
    let mut found = Vec::new();
    let _reported_when_applied = decode_batch(batch, |record, _| {
        if let LogRecord::Change(MetadataRecord::BrokerConfig { node, key, value }) = record
            && node == Some(broker)
        {
            found.push((key, value));
        }
    });
    found
}

/// Pass every record of a batch to `apply`, with its bytes.
///
/// # Errors
/// A record that cannot be read.
pub(super) fn decode_batch(
    batch: &RecordBatch<'_>,
    mut apply: impl FnMut(LogRecord, &[u8]),
) -> anyhow::Result<()> {
    for record in batch.iter() {
        let record = record?;
        let Some(value) = record.value else { continue };
        apply(LogRecord::decode(value)?, value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::Uuid;
    use replication::{DurableSet, Moves};

    use super::super::broker::{Endpoint, SupportedFeature};
    use super::*;

    #[test]
    fn every_change_reads_back() {
        let id = Uuid([7; 16]);
        let partition = PartitionImage::sample();
        let durable = DurableSet { among: [Uuid([4; 16]), Uuid([5; 16])].into(), copies: 1 };
        let replicated = PartitionImage {
            replicas: vec![NodeId(2), NodeId(1)],
            directories: vec![Uuid([4; 16]), Uuid([3; 16])],
            elr: vec![NodeId(2)],
            durable: Some(Arc::new(durable)),
            moves: Some(Arc::new(Moves { adding: [NodeId(2)].into(), removing: [NodeId(1)].into() })),
            ..partition.clone()
        };
        let broker = BrokerImage {
            id: NodeId(1),
            epoch: BrokerEpoch(5),
            incarnation: Uuid([1; 16]),
            directories: vec![Uuid([3; 16])],
            cordoned: Some(Vec::new()),
            endpoints: vec![Endpoint {
                listener: "OUT".into(),
                host: "a".into(),
                port: 1,
                security_protocol: 1,
            }],
            features: vec![SupportedFeature { name: "f".into(), min: 1, max: 2 }],
            rack: Some("r".into()),
            is_fenced: true,
            is_leaving: true,
        };
        let changes = vec![
            MetadataRecord::Topic { name: "t".into(), id },
            MetadataRecord::Partition { topic_id: id, partition: PartitionId(0), image: partition.clone() },
            MetadataRecord::Partition {
                topic_id: id,
                partition: PartitionId(0),
                image: PartitionImage { directories: Vec::new(), ..partition },
            },
            MetadataRecord::Partition { topic_id: id, partition: PartitionId(0), image: replicated },
            MetadataRecord::TopicConfig { topic: "t".into(), key: "a".into(), value: Some("b".into()) },
            MetadataRecord::TopicConfig { topic: "t".into(), key: "a".into(), value: None },
            MetadataRecord::BrokerConfig { node: None, key: "a".into(), value: Some("b".into()) },
            MetadataRecord::BrokerConfig { node: Some(NodeId(1)), key: "a".into(), value: None },
            MetadataRecord::ClientQuota {
                entity: [("user".into(), None), ("client-id".into(), Some("app".into()))].into(),
                key: "producer_byte_rate".into(),
                value: Some(QuotaValue(1.5)),
            },
            MetadataRecord::ClientQuota {
                entity: [("ip".into(), Some("::1".into()))].into(),
                key: "a".into(),
                value: None,
            },
            MetadataRecord::ProducerIds { next: 1_000 },
            MetadataRecord::RemoveTopic { topic_id: id },
            MetadataRecord::Broker(Arc::default()),
            MetadataRecord::Broker(Arc::new(broker)),
            MetadataRecord::RemoveBroker { id: NodeId(1), epoch: BrokerEpoch(5) },
        ];
        let bytes = encode_batch(&changes, &[], 5).expect("encodes");
        let batch = RecordBatch::parse(&bytes).expect("a batch");
        let mut read = Vec::new();
        let take = |record, _: &[u8]| match record {
            LogRecord::Change(change) => read.push(change),
            _ => panic!("this version knows them all"),
        };
        decode_batch(&batch, take).expect("decodes");
        assert_eq!(read, changes);
    }
}
