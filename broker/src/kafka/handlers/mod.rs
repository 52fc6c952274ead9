//! One file per Kafka API, each with the versions it offers. Which APIs this broker has is what stands here.

use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use net::protocol::{ApiKey, RepairedText, Request, Response};
use runtime::Effects;
use runtime::sync::Permit;

use self::groups::{join_group, sync_group};
use self::records::{fetch, produce};
use self::share::share_fetch;
use self::streams::streams_group_heartbeat;
use self::topics::metadata;
use crate::kafka::access::{Access, Guarded};
use crate::kafka::dispatch::{Handled, admit};
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::shard::services::ShardServices;

pub mod cluster;
pub mod configs;
pub mod groups;
pub mod records;
pub mod security;
pub mod share;
mod streams;
pub mod topics;
pub mod transactions;

/// Lists the handlers: for each API its module and request type.
macro_rules! handlers {
    ($($subject:ident::$module:ident: $request:ident),* $(,)?) => {
        /// Every API that this broker offers, with its versions.
        #[must_use]
        pub fn offered() -> Vec<(ApiKey, RangeInclusive<i16>)> {
            let mut offered = vec![
                (ApiKey::Produce, produce::VERSIONS),
                (ApiKey::Fetch, fetch::VERSIONS),
                (ApiKey::ShareFetch, share_fetch::VERSIONS),
                (ApiKey::Metadata, metadata::VERSIONS),
                (ApiKey::StreamsGroupHeartbeat, streams_group_heartbeat::VERSIONS),
                (ApiKey::JoinGroup, join_group::VERSIONS),
                (ApiKey::SyncGroup, sync_group::VERSIONS),
                $((<net::protocol::$module::$request as Request>::API_KEY, $subject::$module::VERSIONS),)*
            ];
            offered.sort_by_key(|(key, _)| key.code());
            offered
        }

        /// Have the handler of its API answer a request.
        pub(super) async fn handle<E: Effects>(
            shard: &Rc<ShardServices<E>>,
            context: &RequestContext,
            body: Bytes,
        ) -> Result<Handled<E>, CloseReason> {
            let (repaired, access) = (RepairedText::default(), Access::of(shard, context));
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
                    if let Some(refusal) = Guarded::refusal(&request, &access) {
                        return replied(context, &refusal, granted);
                    }
                    Box::pin(share_fetch::handle(shard, context, request, granted)).await.map(Handled::Replied)
                }
                ApiKey::Metadata => {
                    let (request, mut granted) =
                        admit(shard, context, metadata::VERSIONS, &body, &repaired).await?;
                    let handled = Box::pin(metadata::handle(shard, context, request, granted.pop()));
                    handled.await.map(Handled::Replied)
                }
                ApiKey::StreamsGroupHeartbeat => {
                    let (request, granted) =
                        admit(shard, context, streams_group_heartbeat::VERSIONS, &body, &repaired).await?;
                    if let Some(refusal) = Guarded::refusal(&request, &access) {
                        return replied(context, &refusal, granted);
                    }
                    let handled = Box::pin(streams_group_heartbeat::handle(shard, context, request, granted));
                    replied(context, &handled.await, Vec::new())
                }
                // Members wait for each other, perhaps for minutes: what they have sent must not stay in memory for so long.
                ApiKey::JoinGroup => {
                    let (request, _) = admit(shard, context, join_group::VERSIONS, &body, &repaired).await?;
                    if let Some(refusal) = Guarded::refusal(&request, &access) {
                        return replied(context, &refusal, Vec::new());
                    }
                    let join = join_group::read(shard, context, &request);
                    drop((body, repaired));
                    replied(context, &Box::pin(join_group::handle(shard, context, join)).await, Vec::new())
                }
                ApiKey::SyncGroup => {
                    let (request, _) = admit(shard, context, sync_group::VERSIONS, &body, &repaired).await?;
                    if let Some(refusal) = Guarded::refusal(&request, &access) {
                        return replied(context, &refusal, Vec::new());
                    }
                    let sync = sync_group::read(&request);
                    drop((body, repaired));
                    replied(context, &Box::pin(sync_group::handle(shard, context, sync)).await, Vec::new())
                }
                $(key if key == <net::protocol::$module::$request as Request>::API_KEY => {
                    let (request, granted): (net::protocol::$module::$request, _) =
                        admit(shard, context, $subject::$module::VERSIONS, &body, &repaired).await?;
                    if let Some(refusal) = Guarded::refusal(&request, &access) {
                        return replied(context, &refusal, granted);
                    }
                    replied(context, &Box::pin($subject::$module::handle(shard, context, request)).await, granted)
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

handlers! {
    transactions::add_offsets_to_txn: AddOffsetsToTxnRequest,
    transactions::add_partitions_to_txn: AddPartitionsToTxnRequest,
    cluster::add_raft_voter: AddRaftVoterRequest,
    configs::alter_client_quotas: AlterClientQuotasRequest,
    configs::alter_configs: AlterConfigsRequest,
    cluster::alter_partition_reassignments: AlterPartitionReassignmentsRequest,
    cluster::alter_replica_log_dirs: AlterReplicaLogDirsRequest,
    share::alter_share_group_offsets: AlterShareGroupOffsetsRequest,
    security::alter_user_scram_credentials: AlterUserScramCredentialsRequest,
    cluster::api_versions: ApiVersionsRequest,
    groups::consumer_group_describe: ConsumerGroupDescribeRequest,
    groups::consumer_group_heartbeat: ConsumerGroupHeartbeatRequest,
    security::create_acls: CreateAclsRequest,
    security::create_delegation_token: CreateDelegationTokenRequest,
    topics::create_partitions: CreatePartitionsRequest,
    topics::create_topics: CreateTopicsRequest,
    security::delete_acls: DeleteAclsRequest,
    groups::delete_groups: DeleteGroupsRequest,
    records::delete_records: DeleteRecordsRequest,
    share::delete_share_group_offsets: DeleteShareGroupOffsetsRequest,
    topics::delete_topics: DeleteTopicsRequest,
    security::describe_acls: DescribeAclsRequest,
    configs::describe_client_quotas: DescribeClientQuotasRequest,
    cluster::describe_cluster: DescribeClusterRequest,
    configs::describe_configs: DescribeConfigsRequest,
    security::describe_delegation_token: DescribeDelegationTokenRequest,
    groups::describe_groups: DescribeGroupsRequest,
    cluster::describe_log_dirs: DescribeLogDirsRequest,
    transactions::describe_producers: DescribeProducersRequest,
    cluster::describe_quorum: DescribeQuorumRequest,
    share::describe_share_group_offsets: DescribeShareGroupOffsetsRequest,
    topics::describe_topic_partitions: DescribeTopicPartitionsRequest,
    transactions::describe_transactions: DescribeTransactionsRequest,
    security::describe_user_scram_credentials: DescribeUserScramCredentialsRequest,
    cluster::elect_leaders: ElectLeadersRequest,
    transactions::end_txn: EndTxnRequest,
    security::expire_delegation_token: ExpireDelegationTokenRequest,
    groups::find_coordinator: FindCoordinatorRequest,
    cluster::get_telemetry_subscriptions: GetTelemetrySubscriptionsRequest,
    groups::heartbeat: HeartbeatRequest,
    configs::incremental_alter_configs: IncrementalAlterConfigsRequest,
    transactions::init_producer_id: InitProducerIdRequest,
    groups::leave_group: LeaveGroupRequest,
    configs::list_config_resources: ListConfigResourcesRequest,
    groups::list_groups: ListGroupsRequest,
    records::list_offsets: ListOffsetsRequest,
    cluster::list_partition_reassignments: ListPartitionReassignmentsRequest,
    transactions::list_transactions: ListTransactionsRequest,
    groups::offset_commit: OffsetCommitRequest,
    groups::offset_delete: OffsetDeleteRequest,
    groups::offset_fetch: OffsetFetchRequest,
    records::offset_for_leader_epoch: OffsetForLeaderEpochRequest,
    cluster::push_telemetry: PushTelemetryRequest,
    cluster::remove_raft_voter: RemoveRaftVoterRequest,
    security::renew_delegation_token: RenewDelegationTokenRequest,
    security::sasl_authenticate: SaslAuthenticateRequest,
    security::sasl_handshake: SaslHandshakeRequest,
    share::share_acknowledge: ShareAcknowledgeRequest,
    share::share_group_describe: ShareGroupDescribeRequest,
    share::share_group_heartbeat: ShareGroupHeartbeatRequest,
    streams::streams_group_describe: StreamsGroupDescribeRequest,
    streams::streams_group_topology_description_update: StreamsGroupTopologyDescriptionUpdateRequest,
    transactions::txn_offset_commit: TxnOffsetCommitRequest,
    cluster::unregister_broker: UnregisterBrokerRequest,
    cluster::update_features: UpdateFeaturesRequest,
    transactions::write_txn_markers: WriteTxnMarkersRequest,
}
