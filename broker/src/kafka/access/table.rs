//! What each API needs. Handlers take the operation from here and supply the name.

use net::protocol::ApiKey;
use security::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, Write,
};
use security::acl::ResourceType::{self, Cluster, DelegationToken, Group, Topic, TransactionalId, User};

/// The operation that an API needs on each type of resource that its requests name. `None` for an API that is not offered.
///
/// A few handlers also accept an alternative, as Kafka does. The comments name it.
pub(super) const fn needs(api: ApiKey) -> Option<&'static [(ResourceType, Operation)]> {
    use ApiKey as Api;
    Some(match api {
        Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate | Api::DescribeCluster => &[],
        Api::GetTelemetrySubscriptions | Api::PushTelemetry => &[],

        Api::Produce => &[(Topic, Write), (TransactionalId, Write)],
        // The cluster is for requests with a replica id.
        Api::Fetch => &[(Topic, Read), (Cluster, ClusterAction)],
        // Creating a topic on first use needs what CreateTopics needs.
        Api::Metadata | Api::DescribeTopicPartitions | Api::ListOffsets => &[(Topic, Describe)],
        Api::DeleteRecords => &[(Topic, Delete)],
        Api::DescribeProducers => &[(Topic, Read)],
        Api::CreatePartitions => &[(Topic, Alter)],

        // Either one is enough.
        Api::OffsetForLeaderEpoch => &[(Topic, Describe), (Cluster, ClusterAction)],
        Api::CreateTopics => &[(Topic, Create), (Cluster, Create)],
        Api::DeleteTopics => &[(Topic, Delete), (Cluster, Delete)],
        Api::ListGroups => &[(Group, Describe), (Cluster, Describe)],

        Api::JoinGroup | Api::SyncGroup | Api::Heartbeat | Api::LeaveGroup => &[(Group, Read)],
        Api::ConsumerGroupHeartbeat | Api::ShareGroupHeartbeat => &[(Group, Read), (Topic, Describe)],
        // Creating the internal topics needs what CreateTopics needs.
        Api::StreamsGroupHeartbeat => &[(Group, Read), (Topic, Describe)],
        Api::StreamsGroupTopologyDescriptionUpdate => &[(Group, Read)],
        Api::OffsetCommit | Api::ShareFetch | Api::ShareAcknowledge | Api::AlterShareGroupOffsets => {
            &[(Group, Read), (Topic, Read)]
        }
        Api::OffsetDelete | Api::DeleteShareGroupOffsets => &[(Group, Delete), (Topic, Read)],
        Api::OffsetFetch
        | Api::ConsumerGroupDescribe
        | Api::ShareGroupDescribe
        | Api::StreamsGroupDescribe
        | Api::DescribeShareGroupOffsets => &[(Group, Describe), (Topic, Describe)],
        Api::DescribeGroups => &[(Group, Describe)],
        Api::DeleteGroups => &[(Group, Delete)],
        Api::FindCoordinator => &[(Group, Describe), (TransactionalId, Describe)],

        // The cluster is for producers without a transactional id. Write on any topic does too.
        Api::InitProducerId => &[(TransactionalId, Write), (Cluster, IdempotentWrite)],
        // From version 4 on, only the cluster counts.
        Api::AddPartitionsToTxn => &[(TransactionalId, Write), (Topic, Write), (Cluster, ClusterAction)],
        Api::AddOffsetsToTxn => &[(TransactionalId, Write), (Group, Read)],
        Api::TxnOffsetCommit => &[(TransactionalId, Write), (Group, Read), (Topic, Read)],
        Api::EndTxn => &[(TransactionalId, Write)],
        Api::DescribeTransactions => &[(TransactionalId, Describe), (Topic, Describe)],
        Api::ListTransactions => &[(TransactionalId, Describe)],
        // Alter does too.
        Api::WriteTxnMarkers => &[(Cluster, ClusterAction)],

        Api::DescribeConfigs => {
            &[(Topic, DescribeConfigs), (Group, DescribeConfigs), (Cluster, DescribeConfigs)]
        }
        Api::AlterConfigs | Api::IncrementalAlterConfigs => {
            &[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)]
        }
        Api::DescribeClientQuotas | Api::ListConfigResources => &[(Cluster, DescribeConfigs)],
        Api::AlterClientQuotas => &[(Cluster, AlterConfigs)],

        // Only for a token whose owner is another user.
        Api::CreateDelegationToken => &[(User, CreateTokens)],
        // Either one is enough. The token's owner, requester and renewers need neither.
        Api::DescribeDelegationToken => &[(DelegationToken, Describe), (User, DescribeTokens)],
        // Only the token's owner and renewers may, whatever the ACLs say.
        Api::RenewDelegationToken | Api::ExpireDelegationToken => &[],

        Api::DescribeAcls
        | Api::DescribeUserScramCredentials
        | Api::DescribeLogDirs
        | Api::DescribeQuorum
        | Api::ListPartitionReassignments => &[(Cluster, Describe)],
        Api::CreateAcls
        | Api::DeleteAcls
        | Api::AlterUserScramCredentials
        | Api::AlterPartitionReassignments
        | Api::AlterReplicaLogDirs
        | Api::ElectLeaders
        | Api::UpdateFeatures
        | Api::UnregisterBroker
        | Api::AddRaftVoter
        | Api::RemoveRaftVoter => &[(Cluster, Alter)],
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_offered_api_has_a_row() {
        let missing: Vec<_> = crate::kafka::handlers::offered()
            .into_iter()
            .filter(|(api, _)| super::needs(*api).is_none())
            .collect();
        assert_eq!(missing, []);
    }
}
