//! DescribeQuorum: who decides about the metadata (KIP-595).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Offset;
use net::protocol::ErrorCode;
use net::protocol::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, ReplicaState, ResponsePartitionData,
    ResponseTopicData,
};
use runtime::{Clock, Effects};

use crate::kafka::cluster::advertised;
use crate::kafka::request::RequestContext;
use crate::metadata::{CLUSTER_METADATA, QuorumMember};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// From this version on the response tells when a voter was last heard of.
const VERSION_TIMES: i16 = 1;

/// From this version on the response tells where the voters are.
const VERSION_NODES: i16 = 2;

/// Kafka's word for what is not known.
const UNKNOWN: i64 = -1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeQuorumRequest<'_>,
) -> DescribeQuorumResponse {
    let asked = shard.call_controller(|_, controller| async move {
        (controller.current_log_progress(), controller.is_alone())
    });
    let (progress, is_alone) = asked.await;
    let node_id = shard.identity.node_id;
    let now = shard.effects.clock().unix_ms();
    // Where Apache Kafka has its voters from its settings, none is on record.
    let itself = || {
        let directory = shard.identity.directory;
        vec![(QuorumMember { node_id, directory, endpoint: None }, Some(progress.log_end))]
    };
    let voters = if progress.voters.is_empty() { itself() } else { progress.voters.clone() };
    let replica = |(member, log_end): &(QuorumMember, Option<Offset>)| {
        let log_end = if member.node_id == node_id { Some(progress.log_end) } else { *log_end };
        let log_end_offset = log_end.map_or(UNKNOWN, |end| end.0);
        let mut state =
            ReplicaState { replica_id: member.node_id.0, log_end_offset, ..ReplicaState::default() };
        if context.api_version >= VERSION_TIMES {
            let time = if log_end.is_some() { now } else { UNKNOWN };
            (state.last_fetch_timestamp, state.last_caught_up_timestamp) = (time, time);
        }
        if context.api_version >= VERSION_NODES {
            state.replica_directory_id = member.directory;
        }
        state
    };
    let describe = |topic: &str, partition_index: i32| {
        if topic != CLUSTER_METADATA || partition_index != 0 {
            let error_code = ErrorCode::UnknownTopicOrPartition.code();
            return ResponsePartitionData { partition_index, error_code, ..ResponsePartitionData::default() };
        }
        ResponsePartitionData {
            partition_index,
            leader_id: progress.leader.or(is_alone.then_some(node_id)).map_or(-1, |leader| leader.0),
            leader_epoch: progress.leader_epoch.0,
            high_watermark: progress.high_watermark.0,
            current_voters: voters.iter().map(replica).collect(),
            observers: progress.learners.iter().map(replica).collect(),
            ..ResponsePartitionData::default()
        }
    };
    let topics = request.topics.iter().map(|topic| ResponseTopicData {
        topic_name: topic.topic_name.to_owned(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| describe(topic.topic_name, partition.partition_index))
            .collect(),
    });
    let here = advertised(shard, context);
    let node = |(member, _): &(QuorumMember, Option<Offset>)| {
        let told = member.endpoint.clone().filter(|_| member.node_id != node_id);
        let (host, port) = told.unwrap_or_else(|| (here.0.clone(), u16::try_from(here.1).unwrap_or(0)));
        let listener = Listener { name: "CONTROLLER".to_owned(), host, port };
        Node { node_id: member.node_id.0, listeners: vec![listener] }
    };
    DescribeQuorumResponse {
        topics: topics.collect(),
        nodes: if context.api_version >= VERSION_NODES {
            voters.iter().chain(&progress.learners).map(node).collect()
        } else {
            Vec::new()
        },
        ..DescribeQuorumResponse::default()
    }
}
