//! What clients do with the tiered topic "t".

use bytes::Bytes;
use model::{ErrorCode, Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence};
use net::protocol::RecordsPart;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use runtime::sim::SimWorld;

use crate::links::site::Site;
use crate::quorum::pause;

/// How long a broker may take to learn of a change that another one has, as in the cluster's simulation.
const METADATA_DELAY_MS_MAX: u64 = 2_000;
const POLL_MS: u64 = 20;

pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
pub(crate) const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
pub(crate) const LATEST_TIERED: i64 = -5;
pub(crate) const PENDING_UPLOAD: i64 = -6;

/// An idempotent producer's batch of two records.
pub(crate) fn batch(number: i32, timestamp: i64, bytes: usize) -> Bytes {
    let builder =
        RecordBatchBuilder::new(Offset(0)).producer(ProducerId(7), ProducerEpoch(0), Sequence(2 * number));
    builder.record(timestamp, None, Some(&vec![b'v'; bytes])).record(timestamp, None, None).build()
}

pub(crate) fn records_of(fetched: &PartitionData) -> Bytes {
    match fetched.records.as_ref().map(|it| it.parts()) {
        Some([RecordsPart::Memory(bytes)]) => bytes.clone(),
        _ => Bytes::new(),
    }
}

/// A batch that a consumer has got.
pub(crate) struct Consumed {
    pub(crate) bytes: Bytes,
    /// According to the list in its response.
    pub(crate) is_aborted: bool,
}

impl Consumed {
    pub(crate) fn batch(&self) -> RecordBatch<'_> {
        RecordBatch::parse(&self.bytes).unwrap()
    }
}

impl Site {
    pub(crate) async fn tiered(world: &SimWorld, name: &str, size: usize, settings: &[(&str, &str)]) -> Self {
        let usual = [
            ("millrace.remote.url", "file:///simulated"),
            ("remote.log.manager.task.interval.ms", "100"),
            ("log.local.retention.ms", "200"),
            ("log.roll.ms", "400"),
        ];
        let site = Self::start(world, name, size, &[&usual, settings].concat());
        site.create().await;
        site.set("remote.storage.enable", "true").await.unwrap();
        site
    }

    pub(crate) async fn set(&self, key: &str, value: &str) -> Result<String, String> {
        self.alter((2, "t"), key, value).await
    }

    pub(crate) async fn offset(&self, partition_index: i32, timestamp: i64) -> i64 {
        let partitions = [ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = [ListOffsetsTopic { name: "t", partitions: partitions[..].into() }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: 1,
            topics: topics[..].into(),
            ..Default::default()
        };
        let attempt = async |node| {
            self.call(node, 11, &request).await?.topics[0].partitions.pop().filter(|it| it.error_code == 0)
        };
        self.until("an offset", attempt).await.offset
    }

    pub(crate) async fn until_offset(&self, partition: i32, timestamp: i64, expected: i64) {
        let what = format!("offset {expected} for {timestamp}");
        self.until(&what, async |_| (self.offset(partition, timestamp).await == expected).then_some(()))
            .await;
    }

    pub(crate) async fn epoch_end(&self, partition: i32, leader_epoch: i32) -> (i32, i64) {
        let partitions = [OffsetForLeaderPartition { partition, leader_epoch, ..Default::default() }];
        let topics = [OffsetForLeaderTopic { topic: "t", partitions: partitions[..].into() }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: topics[..].into() };
        let attempt = async |node| {
            self.call(node, 4, &request).await?.topics[0].partitions.pop().filter(|it| it.error_code == 0)
        };
        let found = self.until("the end of an epoch", attempt).await;
        (found.leader_epoch, found.end_offset)
    }

    pub(crate) async fn reassign(&self, partition_index: i32, replicas: &[i32]) {
        let partitions = [ReassignablePartition { partition_index, replicas: Some(replicas.into()) }];
        let topics = [ReassignableTopic { name: "t", partitions: partitions[..].into() }];
        let request = AlterPartitionReassignmentsRequest { topics: topics[..].into(), ..Default::default() };
        self.until("a move", async |node| {
            self.call(node, 0, &request).await?.responses.pop().filter(|it| it.partitions[0].error_code == 0)
        })
        .await;
    }

    /// One fetch with `read_committed`, of these partitions and offsets.
    pub(crate) async fn fetch(
        &self,
        node: usize,
        wanted: &[(i32, i64)],
        max_bytes: i32,
    ) -> Option<Vec<PartitionData>> {
        let partition = |&(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 700,
            ..Default::default()
        };
        let partitions = Vec::from_iter(wanted.iter().map(partition));
        let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..Default::default() }];
        let request = FetchRequest {
            isolation_level: 1,
            rack_id: "any",
            max_bytes,
            topics: topics[..].into(),
            ..Default::default()
        };
        Some(self.call(node, 12, &request).await?.responses.pop()?.partitions)
    }

    /// The leader's log start, once it has reached `start` or has had the time for that. A log start is committed in the metadata, so
    /// another broker can know it first.
    async fn earliest_from(&self, partition: i32, start: i64) -> i64 {
        for _ in 0..METADATA_DELAY_MS_MAX / POLL_MS {
            let earliest = self.offset(partition, EARLIEST).await;
            if earliest >= start {
                return earliest;
            }
            pause(&self.world, POLL_MS).await;
        }
        self.offset(partition, EARLIEST).await
    }

    /// All stable batches, from whichever replicas respond.
    pub(crate) async fn consume(&self, partition: i32) -> Vec<Consumed> {
        self.consume_log(partition, false).await
    }

    /// Only a compacted log may have gaps.
    pub(crate) async fn consume_log(&self, partition: i32, is_compacted: bool) -> Vec<Consumed> {
        let (mut next, end, mut all) =
            (self.offset(partition, EARLIEST).await, self.offset(partition, LATEST).await, Vec::new());
        let is_out_of_range = |it: &PartitionData| it.error_code == ErrorCode::OffsetOutOfRange.code();
        while next < end {
            let attempt = async |node| {
                self.fetch(node, &[(partition, next)], 1 << 20)
                    .await?
                    .pop()
                    .filter(|it| is_out_of_range(it) || !records_of(it).is_empty())
            };
            let fetched = self.until("records", attempt).await;
            if is_out_of_range(&fetched) {
                let start = fetched.log_start_offset;
                let refused = std::mem::replace(&mut next, self.earliest_from(partition, start).await);
                assert!(
                    refused < start && start <= next,
                    "a consumer was reset at {refused} to {next}: {fetched:?}"
                );
                all.clear();
            }
            let (records, mut aborted) =
                (records_of(&fetched), fetched.aborted_transactions.unwrap_or_default());
            for batch in model::batches(&records) {
                let batch = batch.ok().filter(|it| it.verify_crc().is_ok()).expect("a batch has changed");
                assert!(
                    (is_compacted || batch.base_offset().0 <= next) && next < batch.next_offset().0,
                    "offset {next} is missing"
                );
                let listed = aborted.iter().position(|it| {
                    it.producer_id == batch.producer_id().0 && it.first_offset <= batch.base_offset().0
                });
                listed.into_iter().filter(|_| batch.is_control()).for_each(|at| _ = aborted.remove(at));
                all.push(Consumed { bytes: records.slice_ref(batch.bytes()), is_aborted: listed.is_some() });
                next = batch.next_offset().0;
            }
        }
        all
    }
}
