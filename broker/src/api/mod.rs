//! One file per Kafka API, each with the versions it offers. Which APIs this broker has is what stands here.

pub(crate) mod errors;

use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use net::protocol::{ApiKey, RepairedText, Request, Response};
use runtime::Effects;
use runtime::sync::Permit;

use dispatch::{Handled, admit};

use crate::api::reply::Reply;
use crate::api::request::{CloseReason, RequestContext};
use crate::api::services::ShardServices;

mod answer_room;
pub(crate) mod append;
mod append_sequence;
pub mod appender;
mod brokers;
pub(crate) mod cluster;
mod config_changes;
pub(crate) mod config_resources;
mod controller_requests;
pub mod dispatch;
pub(crate) mod forwarding;
mod groups;
mod growth;
mod internal_topics;
pub mod kafka_state;
pub mod lag;
mod leader_calls;
mod loggers;
pub mod metadata_answers;
mod modern_groups;
mod named_topic;
mod named_twice;
mod owners;
mod pace;
mod partition_state;
pub mod reader;
pub mod reply;
pub mod request;
mod request_limits;
pub mod request_memory;
pub mod response_records;
pub mod services;
pub mod session;
pub mod shard_message;
mod share_session;
mod shares;
mod telemetry;
pub mod throttle;
mod topic_creation;
pub(crate) mod transactions;

/// Declares the handlers: for each API its module and request type.
macro_rules! handlers {
    ($($module:ident: $request:ident),* $(,)?) => {
        $(pub mod $module;)*

        /// Every API that this broker offers, with its versions.
        #[must_use]
        pub fn offered() -> Vec<(ApiKey, RangeInclusive<i16>)> {
            let mut offered = vec![
                (ApiKey::Produce, produce::VERSIONS),
                (ApiKey::Fetch, fetch::VERSIONS),
                (ApiKey::ShareFetch, share_fetch::VERSIONS),
                (ApiKey::Metadata, metadata::VERSIONS),
                (ApiKey::JoinGroup, join_group::VERSIONS),
                (ApiKey::SyncGroup, sync_group::VERSIONS),
                $((<net::protocol::$module::$request as Request>::API_KEY, $module::VERSIONS),)*
            ];
            offered.sort_by_key(|(key, _)| key.code());
            offered
        }

        /// Have the handler of its API answer a request.
        async fn handle<E: Effects>(
            shard: &Rc<ShardServices<E>>,
            context: &RequestContext,
            body: Bytes,
        ) -> Result<Handled<E>, CloseReason> {
            let repaired = RepairedText::default();
            match context.api_key {
                ApiKey::Produce => {
                    let (request, granted) =
                        admit(shard, context, produce::VERSIONS_READ, &body, &repaired).await?;
                    Ok(Handled::Started(produce::start(shard, context, request, granted, &body).await))
                }
                ApiKey::Fetch => {
                    let (request, _granted) =
                        admit(shard, context, fetch::VERSIONS, &body, &repaired).await?;
                    Box::pin(fetch::handle(shard, context, request)).await.map(Handled::Replied)
                }
                ApiKey::ShareFetch => {
                    let (request, granted) =
                        admit(shard, context, share_fetch::VERSIONS, &body, &repaired).await?;
                    Box::pin(share_fetch::handle(shard, context, request, granted)).await.map(Handled::Replied)
                }
                ApiKey::Metadata => {
                    let (request, mut granted) =
                        admit(shard, context, metadata::VERSIONS, &body, &repaired).await?;
                    let handled = Box::pin(metadata::handle(shard, context, request, granted.pop()));
                    handled.await.map(Handled::Replied)
                }
                // Members wait for each other, perhaps for minutes: what they have sent must not stay in memory for so long.
                ApiKey::JoinGroup => {
                    let (request, _) = admit(shard, context, join_group::VERSIONS, &body, &repaired).await?;
                    let join = join_group::read(shard, context, &request);
                    drop((body, repaired));
                    replied(context, &Box::pin(join_group::handle(shard, context, join)).await, Vec::new())
                }
                ApiKey::SyncGroup => {
                    let (request, _) = admit(shard, context, sync_group::VERSIONS, &body, &repaired).await?;
                    let sync = sync_group::read(&request);
                    drop((body, repaired));
                    replied(context, &Box::pin(sync_group::handle(shard, context, sync)).await, Vec::new())
                }
                $(key if key == <net::protocol::$module::$request as Request>::API_KEY => {
                    let (request, granted): (net::protocol::$module::$request, _) =
                        admit(shard, context, $module::VERSIONS, &body, &repaired).await?;
                    replied(context, &Box::pin($module::handle(shard, context, request)).await, granted)
                })*
                key => Err(CloseReason::Unsupported { name: key.name(), version: context.api_version }),
            }
        }
    };
}

/// Encode an answer, which keeps the memory that was granted for it.
fn replied<E: Effects, R: Response>(
    context: &RequestContext,
    response: &R,
    granted: Vec<Permit>,
) -> Result<Handled<E>, CloseReason> {
    let mut memory = context.session.take_for_answer();
    memory.extend(granted);
    Reply::encode(context, response).map(|reply| Handled::Replied(reply.keeping(memory)))
}

pub mod fetch;
pub mod join_group;
pub mod metadata;
pub mod produce;
pub mod share_fetch;
pub mod sync_group;

handlers! {
    add_offsets_to_txn: AddOffsetsToTxnRequest,
    add_partitions_to_txn: AddPartitionsToTxnRequest,
    add_raft_voter: AddRaftVoterRequest,
    alter_client_quotas: AlterClientQuotasRequest,
    alter_configs: AlterConfigsRequest,
    alter_partition_reassignments: AlterPartitionReassignmentsRequest,
    alter_replica_log_dirs: AlterReplicaLogDirsRequest,
    alter_share_group_offsets: AlterShareGroupOffsetsRequest,
    api_versions: ApiVersionsRequest,
    consumer_group_describe: ConsumerGroupDescribeRequest,
    consumer_group_heartbeat: ConsumerGroupHeartbeatRequest,
    create_acls: CreateAclsRequest,
    create_partitions: CreatePartitionsRequest,
    create_topics: CreateTopicsRequest,
    delete_acls: DeleteAclsRequest,
    delete_groups: DeleteGroupsRequest,
    delete_records: DeleteRecordsRequest,
    delete_share_group_offsets: DeleteShareGroupOffsetsRequest,
    delete_topics: DeleteTopicsRequest,
    describe_acls: DescribeAclsRequest,
    describe_client_quotas: DescribeClientQuotasRequest,
    describe_cluster: DescribeClusterRequest,
    describe_configs: DescribeConfigsRequest,
    describe_groups: DescribeGroupsRequest,
    describe_log_dirs: DescribeLogDirsRequest,
    describe_producers: DescribeProducersRequest,
    describe_quorum: DescribeQuorumRequest,
    describe_share_group_offsets: DescribeShareGroupOffsetsRequest,
    describe_topic_partitions: DescribeTopicPartitionsRequest,
    describe_transactions: DescribeTransactionsRequest,
    describe_user_scram_credentials: DescribeUserScramCredentialsRequest,
    elect_leaders: ElectLeadersRequest,
    end_txn: EndTxnRequest,
    find_coordinator: FindCoordinatorRequest,
    get_telemetry_subscriptions: GetTelemetrySubscriptionsRequest,
    heartbeat: HeartbeatRequest,
    incremental_alter_configs: IncrementalAlterConfigsRequest,
    init_producer_id: InitProducerIdRequest,
    leave_group: LeaveGroupRequest,
    list_config_resources: ListConfigResourcesRequest,
    list_groups: ListGroupsRequest,
    list_offsets: ListOffsetsRequest,
    list_partition_reassignments: ListPartitionReassignmentsRequest,
    list_transactions: ListTransactionsRequest,
    offset_commit: OffsetCommitRequest,
    offset_delete: OffsetDeleteRequest,
    offset_fetch: OffsetFetchRequest,
    offset_for_leader_epoch: OffsetForLeaderEpochRequest,
    push_telemetry: PushTelemetryRequest,
    remove_raft_voter: RemoveRaftVoterRequest,
    share_acknowledge: ShareAcknowledgeRequest,
    share_group_describe: ShareGroupDescribeRequest,
    share_group_heartbeat: ShareGroupHeartbeatRequest,
    txn_offset_commit: TxnOffsetCommitRequest,
    unregister_broker: UnregisterBrokerRequest,
    update_features: UpdateFeaturesRequest,
    write_txn_markers: WriteTxnMarkersRequest,
}
