//! Proves that a snapshot has all that an image has, and that a damaged one is never taken for a whole one.

use std::collections::BTreeSet;

use model::{NodeId, PartitionId, Uuid};

use super::super::client_quotas::QuotaValue;
use super::super::control::QuorumMember;
use super::super::partition::PartitionImage;
use super::*;

fn topic(number: u8, partitions: i32) -> Vec<MetadataRecord> {
    let id = Uuid([number; 16]);
    let partition = |index| MetadataRecord::Partition {
        topic_id: id,
        partition: PartitionId(index),
        image: PartitionImage::sample(),
    };
    let created = MetadataRecord::Topic { name: format!("t.{number}"), id };
    [created].into_iter().chain((0..partitions).map(partition)).collect()
}

fn sample(partitions: i32) -> Snapshot {
    let config = |key: &str| (key.to_owned(), Some("v".to_owned()));
    let (key, value) = config("retention.ms");
    let topic_config = MetadataRecord::TopicConfig { topic: "t.2".to_owned(), key, value };
    let (key, value) = config("a");
    let others = [
        topic_config,
        MetadataRecord::NamedConfig {
            resource: (Scope::Group, "g".into()),
            key: key.clone(),
            value: value.clone(),
        },
        MetadataRecord::BrokerConfig { node: None, key: key.clone(), value: value.clone() },
        MetadataRecord::BrokerConfig { node: Some(NodeId(1)), key, value },
        MetadataRecord::ClientQuota {
            entity: [("client-id".to_owned(), None)].into(),
            key: "producer_byte_rate".to_owned(),
            value: Some(QuotaValue(1.5)),
        },
        MetadataRecord::ProducerIds { next: 5_000 },
        MetadataRecord::Broker(Arc::default()),
        MetadataRecord::RemoveTopic { topic_id: Uuid([1; 16]) },
        MetadataRecord::RemoveTopic { topic_id: Uuid([7; 16]) },
    ];
    let records: Vec<_> = topic(1, 1).into_iter().chain(topic(2, partitions)).chain(others).collect();
    let voters = VoterRecords::of(
        &[QuorumMember { node_id: NodeId(1), directory: Uuid([9; 16]), endpoint: None }],
        &[],
    )
    .unwrap();
    Snapshot { image: MetadataImage::default().with(&records), voters, last_timestamp: 77, index: 5 }
}

#[test]
fn names_of_files_are_kafkas() {
    let id = SnapshotId { end: Offset(47), epoch: LeaderEpoch(1) };
    assert_eq!(id.file_name(), "00000000000000000047-0000000001.checkpoint");
    assert_eq!(SnapshotId::of_file_name(&id.file_name()), Some(id));
    for other in ["47-1.checkpoint", "00000000000000000047-0000000001.checkpoint.tmp", "quorum-state"] {
        assert_eq!(SnapshotId::of_file_name(other), None, "{other}");
    }
}

#[test]
fn all_of_an_image_reads_back() {
    // The second takes several batches.
    for partitions in [1, 20_000] {
        let snapshot = sample(partitions);
        let file = snapshot.encode(LeaderEpoch(2), 80).expect("encodes");
        let read = Snapshot::decode(&file).expect("decodes");
        assert_eq!(read, snapshot);
        read.image.check_invariants();
        assert!(read.image.was_removed(Uuid([7; 16])));
        assert_eq!(Snapshot::last_timestamp_in(&file), Some(77));
        assert_eq!(model::batches(&file).count() > 3, partitions > 1);
    }
}

#[test]
fn damage_and_a_missing_part_are_noticed() {
    let file = sample(2).encode(LeaderEpoch(2), 80).expect("encodes");
    for end in 0..file.len() {
        assert!(Snapshot::decode(&file[..end]).is_err(), "cut at {end}");
    }
    let epoch_of = |at: usize| {
        let mut start = 0;
        model::batches(&file).any(|batch| {
            let place = at.wrapping_sub(start);
            start += batch.expect("it is whole").size();
            (12..16).contains(&place)
        })
    };
    for at in (0..file.len()).filter(|at| !epoch_of(*at)) {
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        assert!(Snapshot::decode(&damaged).is_err(), "byte {at}");
    }
}

/// Written by Apache Kafka 4.4.0, one node, behind the creation of a topic and a change of its settings.
const OF_KAFKA: &[u8] = include_bytes!(
    "../../tests/fixtures/kafka-4/__cluster_metadata-0/00000000000000000047-0000000001.checkpoint"
);

/// The records of a file that the image has, in any order, but for their versions: we take the oldest that says it all.
fn records_in(file: &[u8]) -> BTreeSet<Vec<u8>> {
    let batches = model::batches(file).map(|batch| batch.expect("whole")).filter(|batch| !batch.is_control());
    let mut records = BTreeSet::new();
    for batch in batches {
        records.extend(batch.iter().map(|record| {
            let mut value = record.expect("good").value.expect("a value").to_vec();
            value[2] = 0;
            value
        }));
    }
    records
}

#[test]
fn a_snapshot_of_kafkas_is_understood_and_given_back() {
    let read = Snapshot::decode(OF_KAFKA).expect("decodes");
    let names: Vec<&str> = read.image.topics().map(|topic| &*topic.name).collect();
    assert_eq!(names, ["gone", "orders"]);
    let orders = read.image.topic("orders").expect("it is there");
    assert_eq!((orders.partitions.len(), orders.configs["retention.ms"].as_str()), (3, "123456789"));
    assert_eq!(read.image.broker_configs(None)["min.insync.replicas"], "1");
    // Six features, a controller.
    let features = read.image.feature_records();
    assert_eq!((features.len(), read.image.carried_records().count()), (6, 1));
    assert!(matches!(&features[0], MetadataRecord::Feature { name, .. } if name == "metadata.version"));
    let broker = read.image.broker(NodeId(1)).expect("it has registered");
    assert_eq!((broker.endpoints.len(), broker.directories.len()), (1, 1), "{broker:?}");
    assert!(!read.voters.is_empty());
    let ours = read.encode(LeaderEpoch(1), 80).expect("encodes");
    assert_eq!(Snapshot::decode(&ours).expect("decodes"), read);
    assert_eq!(records_in(&ours), records_in(OF_KAFKA), "record for record");
}
