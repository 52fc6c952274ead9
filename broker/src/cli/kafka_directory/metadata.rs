//! Replays a metadata log without changing it, and finds out whether Apache Kafka or Millrace has written to it last.
//!
//! | Found | Last writer |
//! |---|---|
//! | A snapshot | Millrace if it has Millrace's index, else Kafka |
//! | A record that only Kafka writes | Kafka |
//! | A broker's registration | Kafka if it lists features but not Millrace's, else Millrace |
//! | After Kafka, a leader change with one voter | Either; this node's registration decides |

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use model::{NodeId, Offset, RecordBatch};
use net::protocol::records::MetadataRecord as Wire;
use net::protocol::records::control_record_type_schema::ControlRecordTypeSchema;
use net::protocol::records::leader_change_message::LeaderChangeMessage;
use net::protocol::{VersionedData, decode_message};

use super::log_files::LogFiles;
use super::{names_in, saved};
use crate::metadata::{CLUSTER_METADATA, ImageBuilder, MetadataImage, Snapshot, SnapshotId, VoterRecords};

/// Kafka's `ControlRecordType`.
const LEADER_CHANGE: i16 = 2;

/// The metadata as Kafka has left it.
pub(super) struct KafkaMetadata {
    /// The owner of the directory.
    pub(super) node: NodeId,
    pub(super) image: MetadataImage,
    /// Empty if no file names them.
    pub(super) voters: BTreeSet<NodeId>,
    /// Why the image is incomplete, if it is.
    pub(super) unreadable: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    Kafka,
    Millrace,
    Either,
}

struct Replay {
    writer: Writer,
    image: ImageBuilder,
    recorded_voters: VoterRecords,
    /// Those of the last leader change.
    electing_voters: BTreeSet<NodeId>,
    /// The first error.
    unreadable: Option<anyhow::Error>,
}

impl KafkaMetadata {
    /// Read the metadata log in `dir`. `None` unless Kafka has written to it last.
    pub(super) fn read(dir: &Path, node: NodeId) -> Option<Self> {
        Replay::of(dir).ok()?.finish(node, &saved::read_text(&dir.join("quorum-state")).unwrap_or_default())
    }
}

/// The metadata in a log directory or in its metadata log, whichever broker has written it.
pub(crate) fn read_image(dir: &Path) -> anyhow::Result<MetadataImage> {
    let inner = dir.join(format!("{CLUSTER_METADATA}-0"));
    let replay = Replay::of(if inner.is_dir() { &inner } else { dir })?;
    let image = replay.unreadable.map_or_else(|| Ok(replay.image.build()), Err)?;
    anyhow::ensure!(
        image.is_of_kafka(),
        "it has no metadata log of Kafka; name the directory with {CLUSTER_METADATA}-0"
    );
    Ok(image)
}

impl Replay {
    fn of(dir: &Path) -> anyhow::Result<Self> {
        let files = LogFiles::list(dir)?;
        let (from, snapshot) = newest_snapshot(dir).unwrap_or((Offset::ZERO, Snapshot::default()));
        let mut replay = Self::after(from, snapshot);
        if files.start().is_some_and(|start| start > from) {
            replay.unreadable =
                Some(anyhow::anyhow!("no snapshot of the records before the first segment is readable"));
        }
        let read = files.read(from, &mut |batch| {
            replay.apply(batch);
            Ok(())
        });
        replay.unreadable = replay.unreadable.or(read.err());
        Ok(replay)
    }

    fn after(end: Offset, snapshot: Snapshot) -> Self {
        // The snapshot at offset 0 is from formatting the directory.
        let is_kafkas = end > Offset::ZERO && snapshot.index == 0 && snapshot.image.is_of_kafka();
        Self {
            writer: if is_kafkas { Writer::Kafka } else { Writer::Millrace },
            image: ImageBuilder::from_image(&snapshot.image),
            recorded_voters: snapshot.voters,
            electing_voters: BTreeSet::new(),
            unreadable: None,
        }
    }

    /// Later batches can still identify the last writer, so an error does not end the replay.
    fn apply(&mut self, batch: &RecordBatch<'_>) {
        let applied = if batch.is_control() { self.apply_control(batch) } else { self.apply_records(batch) };
        if let Err(error) = applied {
            self.unreadable.get_or_insert(error.context(format!("offset {}", batch.base_offset())));
        }
    }

    fn apply_control(&mut self, batch: &RecordBatch<'_>) -> anyhow::Result<()> {
        for record in batch.iter() {
            let record = record?;
            if ControlRecordTypeSchema::decode(record.key.unwrap_or_default())?.r#type != LEADER_CHANGE {
                continue;
            }
            let value = record.value.unwrap_or_default();
            let version = value.first_chunk().copied().map_or(0, i16::from_be_bytes);
            let change: LeaderChangeMessage = decode_message(version, value)?;
            self.electing_voters = change.voters.iter().map(|voter| NodeId(voter.voter_id)).collect();
            if self.writer == Writer::Kafka && change.voters.len() == 1 {
                self.writer = Writer::Either;
            }
        }
        self.recorded_voters.apply_batch(batch)
    }

    fn apply_records(&mut self, batch: &RecordBatch<'_>) -> anyhow::Result<()> {
        for record in batch.iter().filter_map(|record| Wire::decode(record.ok()?.value?).ok()) {
            self.writer = match record {
                Wire::RegisterBroker(it) if is_kafkas(it.features.iter().map(|it| &*it.name)) => {
                    Writer::Kafka
                }
                Wire::RegisterBroker(_) => Writer::Millrace,
                Wire::NoOp(_) | Wire::RegisterController(_) | Wire::BrokerRegistrationChange(_) => {
                    Writer::Kafka
                }
                _ => self.writer,
            };
        }
        self.image.apply_batch(batch).map(drop)
    }

    fn finish(self, node: NodeId, quorum_state: &str) -> Option<KafkaMetadata> {
        let image = self.image.build();
        let is_registered_by_kafka =
            image.broker(node).is_some_and(|own| is_kafkas(own.features.iter().map(|it| &*it.name)));
        if self.writer == Writer::Millrace || (self.writer == Writer::Either && !is_registered_by_kafka) {
            return None;
        }
        let [recorded, _] = self.recorded_voters.members().unwrap_or_default();
        let sources = [
            recorded.iter().map(|it| it.node_id).collect(),
            static_voters(quorum_state),
            self.electing_voters,
        ];
        let voters = sources.into_iter().find(|voters| !voters.is_empty()).unwrap_or_default();
        Some(KafkaMetadata {
            node,
            image,
            voters,
            unreadable: self.unreadable.map(|error| format!("{error:#}")),
        })
    }
}

/// Whether a registration with these features is Kafka's. A single Millrace broker lists none.
fn is_kafkas<'a>(mut features: impl ExactSizeIterator<Item = &'a str>) -> bool {
    features.len() > 0 && features.all(|name| !name.starts_with("millrace."))
}

/// The newest snapshot that can be read, and where it ends.
fn newest_snapshot(dir: &Path) -> Option<(Offset, Snapshot)> {
    let ids: BTreeSet<SnapshotId> =
        names_in(dir).filter_map(|name| SnapshotId::of_file_name(&name)).collect();
    ids.into_iter()
        .rev()
        .find_map(|id| Some((id.end, Snapshot::decode(&fs::read(dir.join(id.file_name())).ok()?).ok()?)))
}

/// The voters in a `quorum-state` file. It has them if they come from `controller.quorum.voters`.
fn static_voters(quorum_state: &str) -> BTreeSet<NodeId> {
    let state: serde_json::Value = serde_json::from_str(quorum_state).unwrap_or_default();
    let voters = state["currentVoters"].as_array().into_iter().flatten();
    voters.filter_map(|voter| i32::try_from(voter["voterId"].as_i64()?).ok().map(NodeId)).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use net::protocol::records::no_op_record::NoOpRecord;
    use net::protocol::records::register_broker_record::{BrokerFeature, RegisterBrokerRecord};

    use super::*;
    use crate::metadata::{encode_batch, leader_change};

    fn batch(value: Bytes) -> Bytes {
        encode_batch(&[], &[value], 0).unwrap()
    }

    fn registration(broker_id: i32, features: &[&str]) -> Bytes {
        let features =
            features.iter().map(|name| BrokerFeature { name: (*name).to_owned(), ..Default::default() });
        let record = RegisterBrokerRecord { broker_id, features: features.collect(), ..Default::default() };
        batch(Wire::RegisterBroker(record).encode(1).unwrap())
    }

    fn replayed(log: &[&Bytes]) -> Option<KafkaMetadata> {
        let mut replay = Replay::after(Offset::ZERO, Snapshot::default());
        log.iter().for_each(|batch| replay.apply(&RecordBatch::parse(batch).unwrap()));
        replay.finish(NodeId(1), "")
    }

    #[test]
    fn the_last_writer_decides() {
        let (epoch, idle) =
            (&leader_change(NodeId(1), 0), &batch(Wire::NoOp(NoOpRecord {}).encode(0).unwrap()));
        let (kafka, other) = (&registration(1, &["kraft.version"]), &registration(2, &["kraft.version"]));
        let (alone, member) =
            (&registration(1, &[]), &registration(1, &["kraft.version", "millrace.version"]));
        for (case, log, is_kafkas) in [
            ("formatted", vec![], false),
            ("Kafka", vec![epoch, kafka, idle], true),
            ("Kafka failed to start again", vec![epoch, kafka, idle, epoch], true),
            ("Millrace after Kafka", vec![epoch, kafka, idle, epoch, alone], false),
            ("Millrace again", vec![epoch, kafka, epoch, member, epoch], false),
            ("back to Kafka", vec![epoch, kafka, epoch, alone, epoch, idle], true),
            ("a controller of Kafka", vec![epoch, other, idle], true),
            ("that controller under Millrace", vec![epoch, other, idle, epoch], false),
        ] {
            assert_eq!(replayed(&log).is_some(), is_kafkas, "{case}");
        }
        let unknown_type = &batch(Bytes::from_static(&[1, 120, 0, 0]));
        assert!(replayed(&[epoch, unknown_type, idle]).unwrap().unreadable.is_some());
    }
}
