//! What clients and operators do to a [`Site`]. Records are in the topic "t".

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{ErrorCode, Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use net::protocol::RecordsPart;
use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::end_txn::EndTxnRequest;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use net::protocol::offset_fetch::OffsetFetchRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use serde_json::{Value, json};

use super::site::Site;

const LINKS: i8 = 118;

/// A batch of two records from the producer that both clusters have. It is that producer's batch `number`.
pub(super) fn numbered(number: i32, value: &str) -> Bytes {
    let builder =
        RecordBatchBuilder::new(Offset(0)).producer(ProducerId(7), ProducerEpoch(0), Sequence(2 * number));
    builder
        .record(-1, Some(b"k"), Some(value.as_bytes()))
        .record(-1, Some(value.as_bytes()), Some(b""))
        .build()
}

fn settled(code: i16) -> Option<ErrorCode> {
    ErrorCode::try_from(code).ok().filter(|it| !it.is_retriable())
}

/// What a consumer reads of a partition.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Read {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The checksum of each batch by its first offset. Aborted ones are left out for `read_committed`.
    pub(super) batches: BTreeMap<i64, u32>,
}

impl Site {
    /// Create the topic with two partitions, and allow everything explicitly, so that a fence denies only writes.
    pub(crate) async fn create(&self) {
        let topics =
            [CreatableTopic { name: "t", num_partitions: 2, replication_factor: -1, ..Default::default() }];
        let request = CreateTopicsRequest { topics: topics[..].into(), ..Default::default() };
        self.until("a topic", async |node| {
            (self.call(node, 7, &request).await?.topics[0].error_code == 0).then_some(())
        })
        .await;
        let all = [AclCreation {
            resource_type: 2,
            resource_name: "*",
            resource_pattern_type: 3,
            principal: "User:*",
            host: "*",
            operation: 2,
            permission_type: 3,
        }];
        assert_eq!(
            self.call(0, 3, &CreateAclsRequest { creations: all[..].into() }).await.unwrap().results[0]
                .error_code,
            0
        );
    }

    pub(crate) async fn alter(
        &self,
        (resource_type, resource_name): (i8, &str),
        name: &str,
        value: &str,
    ) -> Result<String, String> {
        let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
        let resources = [AlterConfigsResource { resource_type, resource_name, configs: configs[..].into() }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        let response = self
            .until(value, async |node| {
                self.call(node, 1, &request)
                    .await?
                    .responses
                    .pop()
                    .filter(|it| settled(it.error_code).is_some())
            })
            .await;
        (if response.error_code == 0 { Ok } else { Err })(response.error_message.unwrap_or_default())
    }

    /// Run a command on the link "l".
    pub(crate) async fn command(&self, command: Value) -> Result<String, String> {
        self.alter((LINKS, "l"), "command", &command.to_string()).await
    }

    pub(crate) async fn status(&self) -> Value {
        let resources =
            [DescribeConfigsResource { resource_type: LINKS, resource_name: "{}", configuration_keys: None }];
        let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
        let result = self
            .until("a status", async |node| {
                self.call(node, 4, &request).await?.results.pop().filter(|it| it.error_code == 0)
            })
            .await;
        serde_json::from_str::<Value>(
            &result.configs.into_iter().filter_map(|it| it.value).collect::<String>(),
        )
        .unwrap()[0]
            .take()
    }

    /// Wait until a field of the topic's status contains a text, and return that status.
    pub(super) async fn until_topic(&self, field: &str, text: &str) -> Value {
        let mut status = json!(null);
        for _ in 0..600 {
            status = self.status().await;
            if status["topics"][0][field].to_string().contains(text) {
                return status["topics"][0].take();
            }
            crate::quorum::pause(&self.world, 250).await;
        }
        panic!("{field} never has {text}: {status}");
    }

    pub(super) async fn try_write(
        &self,
        node: usize,
        transactional_id: Option<&str>,
        index: i32,
        batch: &[u8],
    ) -> Option<(i16, i64)> {
        let partitions = [PartitionProduceData { index, records: Some(batch) }];
        let topics =
            [TopicProduceData { name: "t", partition_data: partitions[..].into(), ..Default::default() }];
        let request =
            ProduceRequest { transactional_id, acks: -1, timeout_ms: 5_000, topic_data: topics[..].into() };
        self.call(node, 12, &request).await?.responses[0]
            .partition_responses
            .pop()
            .map(|it| (it.error_code, it.base_offset))
    }

    /// Retries as a producer does.
    pub(crate) async fn write(
        &self,
        transactional_id: Option<&str>,
        index: i32,
        batch: &[u8],
    ) -> Result<i64, ErrorCode> {
        self.until("a write", async |node| {
            let (code, offset) = self.try_write(node, transactional_id, index, batch).await?;
            settled(code).map(|code| if code == ErrorCode::None { Ok(offset) } else { Err(code) })
        })
        .await
    }

    /// Write to both partitions in a transaction. With `None` it stays open. Returns whether all of that has worked.
    pub(crate) async fn transact(&self, commits: Option<bool>, transaction_timeout_ms: i32) -> bool {
        let request = InitProducerIdRequest {
            transactional_id: Some("x"),
            transaction_timeout_ms,
            ..Default::default()
        };
        let given = self.until("a producer id", async |node| {
            self.call(node, 3, &FindCoordinatorRequest { key: "x", key_type: 1, ..Default::default() })
                .await?;
            self.call(node, 4, &request).await.filter(|it| it.error_code == 0)
        });
        let InitProducerIdResponse { producer_id, producer_epoch, .. } = given.await;
        let builder = RecordBatchBuilder::new(Offset(0)).attributes(0x10).producer(
            ProducerId(producer_id),
            ProducerEpoch(producer_epoch),
            Sequence(0),
        );
        let batch = builder.record(-1, Some(b"x"), Some(b"x")).build();
        let is_written =
            self.write(Some("x"), 0, &batch).await.is_ok() && self.write(Some("x"), 1, &batch).await.is_ok();
        let Some(committed) = commits.filter(|_| is_written) else { return is_written };
        let request = EndTxnRequest { transactional_id: "x", producer_id, producer_epoch, committed };
        self.until("the end of a transaction", async |node| {
            settled(self.call(node, 5, &request).await?.error_code)
        })
        .await
            == ErrorCode::None
    }

    pub(crate) async fn delete_before(&self, partition_index: i32, offset: i64) -> ErrorCode {
        let partitions = [DeleteRecordsPartition { partition_index, offset }];
        let topics = [DeleteRecordsTopic { name: "t", partitions: partitions[..].into() }];
        let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: 5_000 };
        self.until("a deletion", async |node| {
            settled(self.call(node, 2, &request).await?.topics[0].partitions[0].error_code)
        })
        .await
    }

    /// Commit an offset of partition 0, with a leader epoch that the other cluster does not have.
    pub(crate) async fn commit(&self, group_id: &str, committed_offset: i64, metadata: &str) {
        let partitions = [OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset,
            committed_leader_epoch: 99,
            committed_metadata: Some(metadata),
        }];
        let topics =
            [OffsetCommitRequestTopic { name: "t", partitions: partitions[..].into(), ..Default::default() }];
        let request = OffsetCommitRequest { group_id, topics: topics[..].into(), ..Default::default() };
        self.until("a commit", async |node| {
            self.call(node, 3, &FindCoordinatorRequest { key: group_id, ..Default::default() }).await?;
            (self.call(node, 8, &request).await?.topics[0].partitions[0].error_code == 0).then_some(())
        })
        .await;
    }

    /// That offset, with its leader epoch and its metadata.
    pub(crate) async fn committed(&self, group_id: &str) -> Option<(i64, i32, String)> {
        let response = self.until("an offset", async |node| {
            self.call(node, 3, &FindCoordinatorRequest { key: group_id, ..Default::default() }).await?;
            self.call(node, 7, &OffsetFetchRequest { group_id, topics: None, ..Default::default() })
                .await
                .filter(|it| it.error_code == 0)
        });
        response
            .await
            .topics
            .pop()?
            .partitions
            .pop()
            .map(|it| (it.committed_offset, it.committed_leader_epoch, it.metadata.unwrap()))
    }

    pub(super) async fn read(&self, partition: i32, isolation_level: i8) -> Read {
        self.until("a read", async |node| self.try_read(node, partition, isolation_level).await).await
    }

    async fn try_read(&self, node: usize, partition: i32, isolation_level: i8) -> Option<Read> {
        let bound = async |timestamp| {
            let partitions =
                [ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() }];
            let topics = [ListOffsetsTopic { name: "t", partitions: partitions[..].into() }];
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level,
                topics: topics[..].into(),
                ..Default::default()
            };
            self.call(node, 7, &request).await?.topics[0]
                .partitions
                .pop()
                .filter(|it| it.error_code == 0)
                .map(|it| it.offset)
        };
        let mut read = Read { start: bound(-2).await?, end: bound(-1).await?, ..Read::default() };
        let mut fetch_offset = read.start;
        while fetch_offset < read.end {
            let partitions = [FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }];
            let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..Default::default() }];
            let mut response = self
                .call(
                    node,
                    12,
                    &FetchRequest { isolation_level, topics: topics[..].into(), ..Default::default() },
                )
                .await?;
            let fetched = response.responses.pop()?.partitions.pop().filter(|it| it.error_code == 0)?;
            let (records, mut aborted) = (fetched.records?, fetched.aborted_transactions.unwrap_or_default());
            let [RecordsPart::Memory(bytes)] = records.parts() else { return None };
            for batch in
                model::batches(bytes).map_while(Result::ok).take_while(|it| it.base_offset().0 < read.end)
            {
                match aborted.iter().position(|it| {
                    it.producer_id == batch.producer_id().0 && it.first_offset <= batch.base_offset().0
                }) {
                    Some(at) if batch.is_control() => drop(aborted.remove(at)),
                    None if batch.record_count() > 0 && !(batch.is_control() && isolation_level == 1) => {
                        read.batches.insert(batch.base_offset().0, batch.crc());
                    }
                    _ => {}
                }
                fetch_offset = batch.next_offset().0;
            }
        }
        Some(read)
    }
}
