//! The checks that refuse a request as a whole, and Kafka's response for each. Dispatch does not compile for a request type that is missing here.

use net::protocol::{self as wire, ErrorCode, Request};
use runtime::Effects;
use security::acl::Operation;

use super::{Access, THE_CLUSTER, denied};

/// A request that can be refused before its handler sees it.
pub(in crate::kafka) trait Guarded<'a>: Request<'a> {
    /// The response if the client may not make this request at all.
    fn refusal<E: Effects>(&self, _access: &Access<'_, E>) -> Option<Self::Response> {
        None
    }
}

/// Requests that need nothing, or have a result for each resource.
macro_rules! checked_by_handler {
    ($($module:ident::$request:ident),* $(,)?) => {
        $(impl<'a> Guarded<'a> for wire::$module::$request<'a> {})*
    };
}

/// For each request: the check, then the fields of the response that differ from their defaults.
macro_rules! refused {
    (|$it:ident, $access:ident, $code:ident, $message:ident|
        $($module:ident::$request:ident $(<$lifetime:lifetime>)?: $check:expr => { $($field:ident: $value:expr),* $(,)? })*) => {
        $(impl<'a> Guarded<'a> for wire::$module::$request $(<$lifetime>)? {
            #[allow(unused_imports, unused_variables, clippy::wildcard_imports, reason = "each row uses only some of the names")]
            fn refusal<E: Effects>(&self, $access: &Access<'_, E>) -> Option<Self::Response> {
                use wire::$module::*;
                let $it = self;
                let checked: Result<(), ErrorCode> = $check;
                let error = denied(checked.err()?);
                let ($code, $message) = (error.code.code(), Some(error.message));
                let mut response = Self::Response::default();
                $(response.$field = $value;)*
                Some(response)
            }
        })*
    };
}

impl Guarded<'_> for wire::describe_cluster::DescribeClusterRequest {}
impl Guarded<'_> for wire::get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest {}

checked_by_handler! {
    alter_configs::AlterConfigsRequest,
    api_versions::ApiVersionsRequest,
    consumer_group_describe::ConsumerGroupDescribeRequest,
    create_delegation_token::CreateDelegationTokenRequest,
    create_partitions::CreatePartitionsRequest,
    create_topics::CreateTopicsRequest,
    delete_groups::DeleteGroupsRequest,
    delete_records::DeleteRecordsRequest,
    delete_topics::DeleteTopicsRequest,
    describe_configs::DescribeConfigsRequest,
    describe_delegation_token::DescribeDelegationTokenRequest,
    describe_groups::DescribeGroupsRequest,
    describe_producers::DescribeProducersRequest,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequest,
    describe_topic_partitions::DescribeTopicPartitionsRequest,
    describe_transactions::DescribeTransactionsRequest,
    expire_delegation_token::ExpireDelegationTokenRequest,
    find_coordinator::FindCoordinatorRequest,
    incremental_alter_configs::IncrementalAlterConfigsRequest,
    list_groups::ListGroupsRequest,
    list_offsets::ListOffsetsRequest,
    list_transactions::ListTransactionsRequest,
    offset_fetch::OffsetFetchRequest,
    offset_for_leader_epoch::OffsetForLeaderEpochRequest,
    push_telemetry::PushTelemetryRequest,
    renew_delegation_token::RenewDelegationTokenRequest,
    sasl_authenticate::SaslAuthenticateRequest,
    sasl_handshake::SaslHandshakeRequest,
    share_group_describe::ShareGroupDescribeRequest,
    streams_group_describe::StreamsGroupDescribeRequest,
}

refused! {
    |it, access, code, message|

    join_group::JoinGroupRequest<'a>: access.group(it.group_id) => {
        error_code: code,
        protocol_name: (access.context.api_version < 7).then(String::new),
    }
    sync_group::SyncGroupRequest<'a>: access.group(it.group_id) => { error_code: code }
    heartbeat::HeartbeatRequest<'a>: access.group(it.group_id) => { error_code: code }
    leave_group::LeaveGroupRequest<'a>: access.group(it.group_id) => { error_code: code }
    offset_delete::OffsetDeleteRequest<'a>: access.group(it.group_id) => { error_code: code }
    offset_commit::OffsetCommitRequest<'a>: access.group(it.group_id) => {
        topics: each(it.topics, |topic| OffsetCommitResponseTopic {
            name: topic.name.to_owned(),
            topic_id: topic.topic_id,
            partitions: each(topic.partitions, |of| OffsetCommitResponsePartition {
                partition_index: of.partition_index,
                error_code: code,
            }),
        }),
    }
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest<'a>:
        access.group(it.group_id).and_then(|()| access.subscription(it.subscribed_topic_names)) => { error_code: code }
    share_group_heartbeat::ShareGroupHeartbeatRequest<'a>:
        access.group(it.group_id).and_then(|()| access.subscription(it.subscribed_topic_names)) => { error_code: code }
    streams_group_heartbeat::StreamsGroupHeartbeatRequest<'a>:
        access.group(it.group_id).and_then(|()| access.topology(it.topology.as_ref())) => {
        error_code: code,
        error_message: message,
        status: Some(Vec::new()),
    }
    streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest<'a>:
        access.group(it.group_id) => { error_code: code, error_message: message }
    // The handlers refuse a request without a group.
    share_fetch::ShareFetchRequest<'a>: it.group_id.map_or(Ok(()), |id| access.group(id)) => { error_code: code }
    share_acknowledge::ShareAcknowledgeRequest<'a>: it.group_id.map_or(Ok(()), |id| access.group(id)) => { error_code: code }
    alter_share_group_offsets::AlterShareGroupOffsetsRequest<'a>: access.group(it.group_id) => {
        error_code: code,
        error_message: message,
    }
    delete_share_group_offsets::DeleteShareGroupOffsetsRequest<'a>: access.group(it.group_id) => {
        error_code: code,
        error_message: message,
    }

    init_producer_id::InitProducerIdRequest<'a>: match it.transactional_id {
        Some(id) => access.transactional_id(id),
        None if access.has(THE_CLUSTER) || access.may_write_any_topic() => Ok(()),
        None => access.cluster(),
    } => { error_code: code, producer_id: -1, producer_epoch: -1 }
    // In earlier versions the handler checks each topic.
    add_partitions_to_txn::AddPartitionsToTxnRequest<'a>:
        if access.context.api_version >= 4 { access.cluster() } else { Ok(()) } => { error_code: code }
    add_offsets_to_txn::AddOffsetsToTxnRequest<'a>:
        access.transactional_id(it.transactional_id).and_then(|()| access.group(it.group_id)) => { error_code: code }
    end_txn::EndTxnRequest<'a>: access.transactional_id(it.transactional_id) => { error_code: code }
    txn_offset_commit::TxnOffsetCommitRequest<'a>:
        access.transactional_id(it.transactional_id).and_then(|()| access.group(it.group_id)) => {
        topics: each(it.topics, |topic| TxnOffsetCommitResponseTopic {
            name: topic.name.to_owned(),
            topic_id: topic.topic_id,
            partitions: each(topic.partitions, |of| TxnOffsetCommitResponsePartition {
                partition_index: of.partition_index,
                error_code: code,
            }),
        }),
    }
    write_txn_markers::WriteTxnMarkersRequest<'a>:
        if access.may(Operation::Alter, THE_CLUSTER) { Ok(()) } else { access.cluster() } => {
        markers: each(it.markers, |marker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: each(marker.topics, |topic| WritableTxnMarkerTopicResult {
                name: topic.name.to_owned(),
                partitions: each(topic.partition_indexes, |partition_index| {
                    WritableTxnMarkerPartitionResult { partition_index, error_code: code }
                }),
            }),
        }),
    }

    add_raft_voter::AddRaftVoterRequest<'a>: access.cluster() => { error_code: code, error_message: message }
    remove_raft_voter::RemoveRaftVoterRequest<'a>: access.cluster() => { error_code: code, error_message: message }
    unregister_broker::UnregisterBrokerRequest: access.cluster() => { error_code: code, error_message: message }
    update_features::UpdateFeaturesRequest<'a>: access.cluster() => { error_code: code, error_message: message }
    describe_quorum::DescribeQuorumRequest<'a>: access.cluster() => { error_code: code, error_message: message }
    describe_log_dirs::DescribeLogDirsRequest<'a>: access.cluster() => { error_code: code }
    list_config_resources::ListConfigResourcesRequest<'a>: access.cluster() => { error_code: code }
    list_partition_reassignments::ListPartitionReassignmentsRequest<'a>: access.cluster() => {
        error_code: code,
        error_message: message,
    }
    alter_partition_reassignments::AlterPartitionReassignmentsRequest<'a>: access.cluster() => {
        responses: each(it.topics, |topic| ReassignableTopicResponse {
            name: topic.name.to_owned(),
            partitions: each(topic.partitions, |of| ReassignablePartitionResponse {
                partition_index: of.partition_index,
                error_code: code,
                error_message: message.clone(),
            }),
        }),
        error_code: code,
        error_message: message,
    }
    alter_replica_log_dirs::AlterReplicaLogDirsRequest<'a>: access.cluster() => {
        results: each(it.dirs.iter().flat_map(|dir| dir.topics), |topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name.to_owned(),
            partitions: each(topic.partitions, |partition_index| {
                AlterReplicaLogDirPartitionResult { partition_index, error_code: code }
            }),
        }),
    }
    elect_leaders::ElectLeadersRequest<'a>: access.cluster() => {
        error_code: if access.context.api_version > 0 { code } else { 0 },
        replica_election_results: each(it.topic_partitions.unwrap_or_default(), |topic| ReplicaElectionResult {
            topic: topic.topic.to_owned(),
            partition_result: each(topic.partitions, |partition_id| {
                PartitionResult { partition_id, error_code: code, error_message: message.clone() }
            }),
        }),
    }
    describe_client_quotas::DescribeClientQuotasRequest<'a>: access.cluster() => {
        error_code: code,
        error_message: message,
        entries: None,
    }
    alter_client_quotas::AlterClientQuotasRequest<'a>: access.cluster() => {
        entries: each(it.entries, |entry| ResponseEntryData {
            error_code: code,
            error_message: message.clone(),
            entity: each(entry.entity, |named| ResponseEntityData {
                entity_type: named.entity_type.to_owned(),
                entity_name: named.entity_name.map(str::to_owned),
            }),
        }),
    }

    describe_acls::DescribeAclsRequest<'a>: access.cluster() => { error_code: code, error_message: message }
    create_acls::CreateAclsRequest<'a>: access.cluster() => {
        results: each(it.creations, |_| AclCreationResult { error_code: code, error_message: message.clone() }),
    }
    delete_acls::DeleteAclsRequest<'a>: access.cluster() => {
        filter_results: each(it.filters, |_| {
            DeleteAclsFilterResult { error_code: code, error_message: message.clone(), matching_acls: Vec::new() }
        }),
    }
    describe_user_scram_credentials::DescribeUserScramCredentialsRequest<'a>: access.cluster() => {
        results: each(it.users.unwrap_or_default(), |_| DescribeUserScramCredentialsResult {
            error_code: code,
            error_message: message.clone(),
            ..Default::default()
        }),
        error_code: code,
        error_message: message,
    }
    alter_user_scram_credentials::AlterUserScramCredentialsRequest<'a>: access.cluster() => {
        results: {
            let names = it.deletions.iter().map(|of| of.name).chain(it.upsertions.iter().map(|of| of.name));
            each(std::collections::BTreeSet::from_iter(names), |user| {
                AlterUserScramCredentialsResult { user: user.to_owned(), error_code: code, error_message: message.clone() }
            })
        },
    }
}

impl<E: Effects> Access<'_, E> {
    /// Check the topics of a Kafka Streams topology.
    fn topology(
        &self,
        topology: Option<&wire::streams_group_heartbeat::Topology<'_>>,
    ) -> Result<(), ErrorCode> {
        topology.into_iter().flat_map(streams::topics_of).try_for_each(|name| self.topic(name))
    }

    /// Check the topics that a member subscribes to by name.
    fn subscription(&self, names: Option<wire::Array<'_, &str>>) -> Result<(), ErrorCode> {
        names.iter().flat_map(wire::Array::iter).try_for_each(|name| self.topic(name))
    }
}

fn each<T, R>(items: impl IntoIterator<Item = T>, result: impl FnMut(T) -> R) -> Vec<R> {
    items.into_iter().map(result).collect()
}
