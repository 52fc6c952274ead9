//! Proves that questions about what this version does not have are answered as Kafka answers without it, in every version.

use model::{NodeId, PartitionId};
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::describe_acls::DescribeAclsRequest;
use net::protocol::describe_client_quotas::DescribeClientQuotasRequest;
use net::protocol::describe_quorum::{DescribeQuorumRequest, PartitionData, TopicData};
use net::protocol::describe_user_scram_credentials::{DescribeUserScramCredentialsRequest, UserName};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::list_config_resources::ListConfigResourcesRequest;
use net::protocol::list_partition_reassignments::ListPartitionReassignmentsRequest;
use net::protocol::list_transactions::ListTransactionsRequest;

use crate::codes::{
    ELECTION_NOT_NEEDED, INVALID_REPLICA_ASSIGNMENT, INVALID_REQUEST, LOG_DIR_NOT_FOUND,
    NO_REASSIGNMENT_IN_PROGRESS, RESOURCE_NOT_FOUND, SECURITY_DISABLED, UNKNOWN_TOPIC_OR_PARTITION,
};
use crate::every_version::in_every_version;
use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

#[test]
fn access_rules_quotas_and_users() {
    in_world(90, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let c = &mut client;
        in_every_version(
            c,
            |_| DescribeAclsRequest::default(),
            |version, response| {
                let told = (response.error_code, response.resources.len());
                assert_eq!(told, (SECURITY_DISABLED, 0), "version {version}: security is disabled");
                assert_eq!(
                    response.error_message.as_deref(),
                    Some("No Authorizer is configured on the broker")
                );
            },
        )
        .await;
        let rules = [AclCreation::default(); 2];
        let request = |_| CreateAclsRequest { creations: rules[..].into() };
        in_every_version(c, request, |_, response| {
            assert_eq!(
                response.results.iter().map(|result| result.error_code).collect::<Vec<_>>(),
                [SECURITY_DISABLED; 2]
            );
        })
        .await;
        let filters = [DeleteAclsFilter::default()];
        let request = |_| DeleteAclsRequest { filters: filters[..].into() };
        in_every_version(c, request, |_, response| {
            assert_eq!(response.filter_results[0].error_code, SECURITY_DISABLED);
        })
        .await;
        in_every_version(
            c,
            |_| DescribeClientQuotasRequest::default(),
            |version, response| {
                assert_eq!(
                    (response.error_code, response.entries),
                    (0, Some(Vec::new())),
                    "version {version}"
                );
            },
        )
        .await;
        let users = [UserName { name: "alice" }];
        for (users, expected) in
            [(None, vec![]), (Some((&users[..]).into()), vec![("alice", RESOURCE_NOT_FOUND)])]
        {
            let request = |_| DescribeUserScramCredentialsRequest { users };
            in_every_version(c, request, |_, response| {
                let told = response.results.iter().map(|result| (result.user.as_str(), result.error_code));
                assert_eq!((response.error_code, told.collect::<Vec<_>>()), (0, expected.clone()));
            })
            .await;
        }
        broker.stop().await;
    });
}

#[test]
fn the_quorum_and_what_moves() {
    in_world(91, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let c = &mut client;
        create_topic(c, "t", 2).await;
        let zero = [PartitionData { partition_index: 0 }];
        let topics = ["__cluster_metadata", "t"]
            .map(|topic_name| TopicData { topic_name, partitions: (&zero[..]).into() });
        in_every_version(
            c,
            |_| DescribeQuorumRequest { topics: (&topics[..]).into() },
            |version, response| {
                assert_eq!(response.error_code, 0, "version {version}");
                let quorum = &response.topics[0].partitions[0];
                let voters: Vec<_> = quorum.current_voters.iter().map(|voter| voter.replica_id).collect();
                assert_eq!((quorum.error_code, quorum.leader_id, &voters[..]), (0, 1, &[1][..]));
                assert_eq!(quorum.current_voters[0].log_end_offset, quorum.high_watermark);
                assert!(quorum.high_watermark > 0 && quorum.observers.is_empty());
                assert_eq!(
                    response.topics[1].partitions[0].error_code, UNKNOWN_TOPIC_OR_PARTITION,
                    "no other topic has one"
                );
                assert_eq!(response.nodes.len(), usize::from(version >= 2));
            },
        )
        .await;
        in_every_version(
            c,
            |_| ListPartitionReassignmentsRequest::default(),
            |_, response| {
                assert_eq!((response.error_code, response.topics.len()), (0, 0));
            },
        )
        .await;
        let states = ["Ongoing", "Nonsense"];
        let request =
            |_| ListTransactionsRequest { state_filters: (&states[..]).into(), ..Default::default() };
        in_every_version(c, request, |_, response| {
            assert_eq!((response.error_code, response.transaction_states.len()), (0, 0));
            assert_eq!(response.unknown_state_filters, ["Nonsense"]);
        })
        .await;
        let topic = [2];
        for types in [&[][..], &topic[..]] {
            let request = |version| ListConfigResourcesRequest {
                resource_types: if version == 0 { (&[][..]).into() } else { types.into() },
            };
            in_every_version(c, request, |version, response| {
                assert_eq!(response.error_code, 0);
                let names = response.config_resources.iter();
                let names: Vec<_> =
                    names.map(|found| (found.resource_type, found.resource_name.as_str())).collect();
                let expected = match (version, types.is_empty()) {
                    (0, _) => vec![],
                    (_, true) => vec![(4, "1"), (8, "1"), (2, "t")],
                    (_, false) => vec![(2, "t")],
                };
                assert_eq!(names, expected, "version {version}");
            })
            .await;
        }
        broker.stop().await;
    });
}

#[test]
fn leaders_and_replicas_stay() {
    in_world(92, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[("log.dirs", "/a,/b")]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let c = &mut client;
        create_topic(c, "t", 1).await;
        let named = [0, 7];
        let missing = UNKNOWN_TOPIC_OR_PARTITION;
        let topics = ["t", "u"].map(|topic| TopicPartitions { topic, partitions: named[..].into() });
        let stay = [ELECTION_NOT_NEEDED, missing, missing, missing];
        for (election_type, codes) in [(0, stay), (1, stay), (5, [INVALID_REQUEST; 4])] {
            let election_type = |version| if version == 0 { 0 } else { election_type };
            let request = |version| ElectLeadersRequest {
                election_type: election_type(version),
                topic_partitions: Some(topics[..].into()),
                ..ElectLeadersRequest::default()
            };
            in_every_version(c, request, |version, response| {
                let told = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
                let told: Vec<_> = told.map(|partition| partition.error_code).collect();
                let codes = if version == 0 { stay } else { codes };
                assert_eq!(
                    (&told[..], response.error_code),
                    (&codes[..], if codes == [INVALID_REQUEST; 4] { INVALID_REQUEST } else { 0 })
                );
            })
            .await;
        }
        let request = |_| ElectLeadersRequest::default();
        in_every_version(c, request, |_, response| assert_eq!(response.replica_election_results, [])).await;

        let (own, other) = ([1], [2]);
        let wanted = [Some(&own), None, Some(&other)].map(|replicas| ReassignablePartition {
            partition_index: 0,
            replicas: replicas.map(|replicas| replicas[..].into()),
        });
        let topics = [ReassignableTopic { name: "t", partitions: wanted[..].into() }];
        let request = |_| AlterPartitionReassignmentsRequest {
            topics: topics[..].into(),
            ..AlterPartitionReassignmentsRequest::default()
        };
        in_every_version(c, request, |_, response| {
            let told: Vec<_> = response.responses[0].partitions.iter().map(|one| one.error_code).collect();
            assert_eq!(
                (&told[..], response.error_code),
                (&[0, NO_REASSIGNMENT_IN_PROGRESS, INVALID_REPLICA_ASSIGNMENT][..], 0)
            );
        })
        .await;

        let image = broker.shard.image();
        let partition = image.topic("t").and_then(|topic| topic.partition(PartitionId(0))).expect("created");
        let is_in_a = partition.directory(NodeId(1)) == broker.shard.logs.dirs().all()[0].directory_id();
        let (own, other) = if is_in_a { ("/a", "/b") } else { ("/b", "/a") };
        // The last of several counts.
        for (paths, code) in [(&[other, own][..], 0), (&["/nowhere"], LOG_DIR_NOT_FOUND)] {
            let topics = [AlterReplicaLogDirTopic { name: "t", partitions: named[..].into() }];
            let dirs: Vec<_> =
                paths.iter().map(|path| AlterReplicaLogDir { path, topics: topics[..].into() }).collect();
            let request = |_| AlterReplicaLogDirsRequest { dirs: dirs[..].into() };
            in_every_version(c, request, |_, response| {
                let told = response.results[0].partitions.iter();
                let told: Vec<_> = told.map(|partition| partition.error_code).collect();
                let other = if code == LOG_DIR_NOT_FOUND { code } else { missing };
                assert_eq!(told, [code, other], "{paths:?}");
            })
            .await;
        }
        broker.stop().await;
    });
}
