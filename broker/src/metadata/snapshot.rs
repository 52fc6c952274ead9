//! A snapshot: all that the metadata log says up to an offset, in the format of Apache Kafka's checkpoint files. Pure.
//!
//! | batch | its records |
//! |---|---|
//! | the first, of control records | SnapshotHeader; KRaftVersion and KRaftVoters, where they are on record |
//! | any number | what is carried for Kafka, brokers, topics with their partitions and settings, brokers' settings, quotas, producer ids |
//! | the last, of control records | SnapshotFooter |
//!
//! Offsets count the records of the file, and every batch has its checksum; so nothing can be missing in a file that is read
//! to its footer. The header has a tagged field of ours, which Kafka passes over.

use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use model::{LeaderEpoch, Offset, RecordBatch, RecordBatchBuilder, TopicId};
use net::protocol::records::snapshot_footer_record::SnapshotFooterRecord;
use net::protocol::{Decode, DecodeError, Encode, EncodeError, Message, Reader, Writer, decode_message};

use super::control::{ControlBatch, SNAPSHOT_FOOTER, SNAPSHOT_HEADER, VoterRecords, control_records};
use super::image::{ImageBuilder, MetadataImage, TopicImage};
use super::records::MetadataRecord;
use crate::config::Scope;

/// Which part of the log a snapshot stands for. Snapshots are in the order of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// Everything below.
    pub end: Offset,
    /// The epoch of the last record there.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// The name of its file.
    #[must_use]
    pub fn file_name(self) -> String {
        format!("{:020}-{:010}.checkpoint", self.end.0, self.epoch.0)
    }

    /// The snapshot in a file of this name.
    #[must_use]
    pub fn of_file_name(name: &str) -> Option<Self> {
        let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        let id = Self { end: Offset(end.parse().ok()?), epoch: LeaderEpoch(epoch.parse().ok()?) };
        (id.file_name() == name).then_some(id)
    }
}

/// What a snapshot says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The image that all records make.
    pub image: MetadataImage,
    /// What they say of the voters.
    pub voters: VoterRecords,
    /// When the last one was written, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// How the quorum counts the last batch; 0 where it has not counted yet.
    pub index: u64,
}

/// Records go into one batch up to this size.
const BATCH_BYTES: usize = 1 << 20;

impl Snapshot {
    /// The content of its file.
    ///
    /// # Errors
    /// A text that is too long for its field.
    pub fn encode(&self, epoch: LeaderEpoch, now_ms: i64) -> Result<Vec<u8>, EncodeError> {
        let header = Header {
            last_contained_log_timestamp: self.last_timestamp,
            removed_topics: self.image.removed_topics().collect(),
            index: i64::try_from(self.index).unwrap_or(0),
        };
        let first = ControlBatch::new(Offset::ZERO, epoch, now_ms).message(SNAPSHOT_HEADER, &header)?;
        let mut out = Batches::default();
        out.push(&self.voters.add_to(first)?.build());
        let mut batch = out.next_batch(epoch);
        let features = self.image.feature_records().into_iter().map(|record| record.encode());
        let carried = features.chain(self.image.carried_records().cloned().map(Ok));
        for record in carried.chain(records_of(&self.image).map(|record| record.encode())) {
            batch = batch.record(now_ms, None, Some(&record?));
            if batch.size() >= BATCH_BYTES {
                out.push(&batch.build());
                batch = out.next_batch(epoch);
            }
        }
        if batch.count() > 0 {
            out.push(&batch.build());
        }
        let footer = ControlBatch::new(out.next_offset, epoch, now_ms);
        out.push(&footer.message(SNAPSHOT_FOOTER, &SnapshotFooterRecord::default())?.build());
        Ok(out.bytes)
    }

    /// Read the content of a file.
    ///
    /// # Errors
    /// It is damaged, or not whole.
    pub fn decode(file: &[u8]) -> anyhow::Result<Self> {
        let mut next = Offset::ZERO;
        let (mut image, mut voters) = (ImageBuilder::default(), VoterRecords::default());
        let (mut said, mut is_whole) = (None, false);
        for batch in model::batches(file) {
            let batch = batch.with_context(|| format!("after record {next}"))?;
            batch.verify_crc().with_context(|| format!("record {next}"))?;
            ensure!(batch.base_offset() == next && !is_whole, "record {next} is out of order");
            next = batch.next_offset();
            if !batch.is_control() {
                image.apply_batch(&batch)?;
                continue;
            }
            control_records(&batch, |kind, value| {
                match kind {
                    SNAPSHOT_HEADER => {
                        let header: Header = decode_message(0, value)?;
                        header.removed_topics.iter().for_each(|id| image.note_removed(*id));
                        said = Some((header.last_contained_log_timestamp, header.index));
                    }
                    SNAPSHOT_FOOTER => is_whole = true,
                    _ => voters.apply(kind, value),
                }
                Ok(())
            })?;
        }
        ensure!(is_whole, "the snapshot ends after record {next}, without a footer");
        let (last_timestamp, index) = said.context("the snapshot has no header")?;
        Ok(Self { image: image.build(), voters, last_timestamp, index: u64::try_from(index).unwrap_or(0) })
    }

    /// When the last record was written that a file stands for; `None` if its beginning is damaged.
    #[must_use]
    pub fn last_timestamp_in(file: &[u8]) -> Option<i64> {
        let first = RecordBatch::parse(file).ok().filter(|first| first.verify_crc().is_ok())?;
        let header = first.iter().next()?.ok()?.value?;
        decode_message::<Header>(0, header).ok().map(|header| header.last_contained_log_timestamp)
    }
}

/// Changes that make an image, but for what is carried and for removed topics.
fn records_of(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let registrations = image.brokers().map(|broker| MetadataRecord::Broker(Arc::clone(broker)));
    registrations.chain(image.topics().flat_map(|topic| records_of_topic(topic))).chain(settings_of(image))
}

/// The records of all settings other than those of topics, of the quotas, and of the producer ids.
pub(super) fn settings_of(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let configs = image.configured_brokers().flat_map(|node| {
        let configs = image.broker_configs(node).into_iter();
        configs.map(move |(key, value)| MetadataRecord::BrokerConfig { node, key, value: Some(value) })
    });
    let next = image.next_producer_id();
    let producer_ids = (next > 0).then_some(MetadataRecord::ProducerIds { next });
    let quotas = image.client_quotas().iter().flat_map(|(entity, quotas)| {
        quotas.iter().map(|(key, value)| MetadataRecord::ClientQuota {
            entity: entity.clone(),
            key: key.clone(),
            value: Some(*value),
        })
    });
    let named = Scope::NAMED.into_iter().flat_map(|scope| {
        image.all_named_configs(scope).flat_map(move |(name, configs)| {
            configs.clone().into_iter().map(move |(key, value)| MetadataRecord::NamedConfig {
                resource: (scope, name.clone()),
                key,
                value: Some(value),
            })
        })
    });
    configs.chain(named).chain(quotas).chain(producer_ids)
}

fn records_of_topic(topic: &TopicImage) -> impl Iterator<Item = MetadataRecord> {
    let topic_id = topic.id;
    let partitions = topic.partition_ids().zip(&topic.partitions).map(move |(partition, image)| {
        MetadataRecord::Partition { topic_id, partition, image: image.clone() }
    });
    let configs = topic.configs.iter().map(|(key, value)| MetadataRecord::TopicConfig {
        topic: topic.name.to_string(),
        key: key.clone(),
        value: Some(value.clone()),
    });
    let created = MetadataRecord::Topic { name: topic.name.to_string(), id: topic_id };
    [created].into_iter().chain(partitions).chain(configs)
}

/// Batches one behind the other.
#[derive(Default)]
struct Batches {
    bytes: Vec<u8>,
    next_offset: Offset,
}

impl Batches {
    fn push(&mut self, batch: &Bytes) {
        self.bytes.extend_from_slice(batch);
        let batch = RecordBatch::parse(batch).expect("it was just built");
        self.next_offset = batch.next_offset();
    }

    fn next_batch(&self, epoch: LeaderEpoch) -> RecordBatchBuilder {
        RecordBatchBuilder::new(self.next_offset).leader_epoch(epoch)
    }
}

/// Kafka's SnapshotHeaderRecord with fields of ours.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Header {
    last_contained_log_timestamp: i64,
    /// Ids of topics that were removed, the oldest first: directories that they left behind are known by them.
    removed_topics: Vec<TopicId>,
    /// How the quorum counts the last batch.
    index: i64,
}

/// Kafka counts its tags from 0 on.
const REMOVED_TOPICS_TAG: u16 = 100;
const INDEX_TAG: u16 = 101;

impl Encode for Header {
    fn write(&self, w: &mut Writer) {
        w.put(&0_i16);
        w.put(&self.last_contained_log_timestamp);
        let tags = w.begin_tags();
        if !self.removed_topics.is_empty() {
            w.tag(&tags, REMOVED_TOPICS_TAG, &self.removed_topics);
        }
        if self.index > 0 {
            w.tag(&tags, INDEX_TAG, &self.index);
        }
    }
}

impl Decode<'_> for Header {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let _version: i16 = r.get()?;
        let (last_contained_log_timestamp, removed_topics) = (r.get()?, Vec::new());
        let mut header = Self { last_contained_log_timestamp, removed_topics, index: 0 };
        r.tagged_fields(|tag, r| {
            match u16::try_from(tag) {
                Ok(REMOVED_TOPICS_TAG) => header.removed_topics = r.get()?,
                Ok(INDEX_TAG) => header.index = r.get()?,
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok(header)
    }
}

impl Message for Header {
    const NAME: &'static str = "SnapshotHeaderRecord";
    const MIN_VERSION: i16 = 0;
    const MAX_VERSION: i16 = 0;
    const FIRST_FLEXIBLE: Option<i16> = Some(0);
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod snapshot_test;
