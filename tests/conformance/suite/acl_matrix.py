"""Sends every API to Apache Kafka and to Millrace as users with different ACLs, and compares error codes, names and authorized operations.

For each type of resource and operation, one user has only that and another has all but that.
../removed-checks verifies that each check decides at least one response.
"""
import contextlib
import hashlib
import json

from . import wire
from .cluster import until
from .report import check, check_equal
from .schemas import call, log_in

TOPIC, GROUP, CLUSTER, TRANSACTION, TOKEN, USER = 2, 3, 4, 5, 6, 7
OPERATIONS = {"All": 2, "Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Alter": 7, "Describe": 8, "ClusterAction": 9, "DescribeConfigs": 10,
              "AlterConfigs": 11, "IdempotentWrite": 12, "CreateTokens": 13, "DescribeTokens": 14}
USED = {TOPIC: "Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs", GROUP: "Read Delete Describe DescribeConfigs AlterConfigs",
        CLUSTER: "Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite", TRANSACTION: "Write Describe"}
DENIALS = {29, 30, 31, 53, 65}
COMPARED = {"Name", "Topic", "TopicName", "GroupId", "TransactionalId", "ResourceName", "Key", "User", "Principal", "PrincipalName"}
# Resources whose names begin with this are those that the ACLs are about.
OWN = "own"
PASSWORD = "matrix"


def rule(kind, operation, permission=3, **other):
    pattern = {"ResourceName": "kafka-cluster", "ResourcePatternType": 3} if kind == CLUSTER else {"ResourceName": OWN, "ResourcePatternType": 4}
    return {"ResourceType": kind, **pattern, "Host": "*", "Operation": OPERATIONS[operation], "PermissionType": permission, **other}


EVERYTHING = [rule(kind, "All") for kind in USED]
USERS = {
    "nobody": [],
    "owner": EVERYTHING,
    "wildcard": [rule(kind, "All", ResourceName="*", ResourcePatternType=3) for kind in (TOPIC, GROUP, TRANSACTION)],
    "literal": [rule(kind, "All", ResourceName=OWN, ResourcePatternType=3) for kind in (TOPIC, GROUP, TRANSACTION)],
    "here": [rule(kind, "All", Host="127.0.0.1") for kind in USED],
    "elsewhere": [rule(kind, "All", Host="192.0.2.1") for kind in USED],
    "creator": [rule(USER, "CreateTokens", ResourceName="User:owner")],
    "describer": [rule(USER, "DescribeTokens", ResourceName="User:owner")],
    "auditor": [rule(TOKEN, "Describe", ResourceName="*", ResourcePatternType=3)],
    **{f"only{kind}{it}": [rule(kind, it)] for kind, used in USED.items() for it in used.split()},
    **{f"but{kind}{it}": [*EVERYTHING, rule(kind, it, 2)] for kind, used in USED.items() for it in used.split()},
}


def member(group, topics, **other):
    return {"GroupId": group, "MemberId": "AAAAAAAAAAAAAAAAAAAAAQ", "SubscribedTopicNames": topics, **other}


def stream_thread(group, topics):
    return {"GroupId": group, "MemberId": "m", "ProcessId": "p", "RebalanceTimeoutMs": 60_000, "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [],
            "Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": topics}]}}


def errors(value):
    """The error codes in a response that are not 0."""
    if isinstance(value, list):
        return [code for item in value for code in errors(item)]
    if isinstance(value, dict):
        return [code for key, item in value.items() for code in ([item] if key.endswith("ErrorCode") else errors(item)) if code]
    return []


@contextlib.contextmanager
def logged_in(address, user):
    with wire.Connection(address, 60) as connection:
        check_equal(log_in(connection, user, PASSWORD)["ErrorCode"], 0, f"the login of {user}")
        yield connection


def prepare(address, users):
    """Creates tokens, and as a super user topics, offsets, members, a transaction and the ACLs. Returns the ids of the topics."""
    for user in ("owner", "nobody"):
        with logged_in(users, user) as connection:
            check_equal(errors(call(connection, "CreateDelegationToken", 3)), [], "creating a token")
    with wire.Connection(address, 60) as admin:
        def succeed(api, version, accept=lambda _: True, **fields):
            return until(f"{api} succeeds", lambda: (it := call(admin, api, version, **fields)) and not errors(it) and accept(it) and it, 60)
        names = [OWN, "hidden", *(f"{OWN}-{how}-{user}" for user in USERS for how in ("name", "id"))]
        created = call(admin, "CreateTopics", 7, Topics=[{"Name": it, "NumPartitions": 1, "ReplicationFactor": 1} for it in names], timeoutMs=60_000)
        check_equal(errors(created), [], "creating the topics")
        both = [OWN, "hidden"]
        for kind in (0, 1):
            succeed("FindCoordinator", 4, KeyType=kind, CoordinatorKeys=[OWN])
        for name in both:
            succeed("Produce", 9, Acks=-1, TimeoutMs=30_000, TopicData=[{"Name": name, "PartitionData": [{"Records": wire.record_batch([(b"k", b"v")])}]}])
            succeed("OffsetCommit", 8, GroupId=name, Topics=[{"Name": it, "Partitions": [{"CommittedOffset": 1}]} for it in both])
            producer = succeed("InitProducerId", 4, TransactionalId=f"{name}-open", TransactionTimeoutMs=900_000)
            succeed("AddPartitionsToTxn", 3, V3AndBelowTransactionalId=f"{name}-open", V3AndBelowProducerId=producer["ProducerId"],
                    V3AndBelowProducerEpoch=producer["ProducerEpoch"], V3AndBelowTopics=[{"Name": it, "Partitions": [0]} for it in both])
        def is_assigned(count):
            return lambda it: len((it["Assignment"] or {}).get("TopicPartitions", [])) == count
        for suffix, topics in [("one", [OWN]), ("both", both)]:
            succeed("ConsumerGroupHeartbeat", 1, is_assigned(len(topics)), **member(f"{OWN}-consumer-{suffix}", topics, RebalanceTimeoutMs=60_000, TopicPartitions=[]))
            succeed("ShareGroupHeartbeat", 1, is_assigned(len(topics)), **member(f"{OWN}-share-{suffix}", topics))
            succeed("StreamsGroupHeartbeat", 1, **stream_thread(f"{OWN}-streams-{suffix}", topics))
        succeed("AlterShareGroupOffsets", 0, GroupId=f"{OWN}-share-offsets", Topics=[{"TopicName": it, "Partitions": [{}]} for it in both])
        succeed("CreateAcls", 3, Creations=[{**it, "Principal": f"User:{user}"} for user, rules in USERS.items() for it in rules])
        every = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None, "Operation": 1, "PermissionType": 1}
        succeed("DescribeAcls", 3, lambda it: sum(len(resource["Acls"]) for resource in it["Resources"]) == sum(map(len, USERS.values())), **every)
        return {it["Name"]: it["TopicId"] for it in created["Topics"]}


def reads(ids):
    """(API, version, fields) of requests that leave alone what any user can list."""
    names, groups = [OWN, "hidden", f"{OWN}-missing", "missing"], [OWN, "hidden"]
    known = [ids[OWN], ids["hidden"], b"\x07" * 16]
    def named(key="Name", inner="Partitions", item=None):
        return [{key: name, inner: [{} if item is None else item]} for name in names]
    def by_id(inner="Partitions", item=None):
        return [{"TopicId": it, inner: [{} if item is None else item]} for it in known]
    operations = {"IncludeTopicAuthorizedOperations": True, "IncludeClusterAuthorizedOperations": True, "AllowAutoTopicCreation": False}
    yield "Metadata", 10, {"Topics": None, **operations}
    yield "Metadata", 12, {"Topics": [{"Name": it} for it in names], **operations}
    yield "Metadata", 12, {"Topics": [{"TopicId": it, "Name": None} for it in known], **operations}
    yield "DescribeTopicPartitions", 0, {}
    yield "DescribeTopicPartitions", 0, {"Topics": [{"Name": it} for it in names]}
    yield "DescribeCluster", 1, {"IncludeClusterAuthorizedOperations": True}
    batch = {"Records": wire.record_batch([(b"k", b"v")])}
    yield "Produce", 9, {"Acks": 1, "TimeoutMs": 30_000, "TopicData": named(inner="PartitionData", item=batch)}
    yield "Produce", 13, {"Acks": 1, "TimeoutMs": 30_000, "TopicData": by_id("PartitionData", batch)}
    yield "Fetch", 12, {"Topics": named("Topic", item={"PartitionMaxBytes": 1})}
    yield "Fetch", 16, {"Topics": by_id(item={"PartitionMaxBytes": 1})}
    yield "ListOffsets", 7, {"ReplicaId": -1, "Topics": named(item={"Timestamp": -2})}
    yield "OffsetForLeaderEpoch", 4, {"ReplicaId": -1, "Topics": named("Topic")}
    yield "DeleteRecords", 2, {"Topics": named(), "TimeoutMs": 30_000}
    yield "DescribeProducers", 0, {"Topics": named(inner="PartitionIndexes", item=0)}
    yield "CreateTopics", 7, {"Topics": [{"Name": it, "NumPartitions": 1, "ReplicationFactor": 1} for it in names], "validateOnly": True}
    yield "CreatePartitions", 3, {"Topics": [{"Name": it, "Count": 2, "Assignments": None} for it in names], "TimeoutMs": 30_000, "ValidateOnly": True}
    resources = [{"ResourceType": kind, "ResourceName": name} for kind, some in [(2, names), (4, ["1"]), (32, groups), (16, ["s"])] for name in some]
    yield "DescribeConfigs", 4, {"Resources": [{**it, "ConfigurationKeys": ["retention.ms"]} for it in [*resources, {"ResourceType": 8, "ResourceName": "1"}]]}
    yield "AlterConfigs", 2, {"Resources": resources[:7], "ValidateOnly": True}
    yield "IncrementalAlterConfigs", 1, {"Resources": [*resources, {"ResourceType": 8, "ResourceName": "1"}], "ValidateOnly": True}
    yield "ListConfigResources", 1, {"ResourceTypes": [2]}
    for kind in (0, 1):
        yield "FindCoordinator", 4, {"KeyType": kind, "CoordinatorKeys": groups}
        yield "FindCoordinator", 3, {"KeyType": kind, "Key": OWN}
    yield "ListGroups", 5, {}
    yield "DescribeGroups", 5, {"Groups": groups, "IncludeAuthorizedOperations": True}
    for api, kind in [("ConsumerGroupDescribe", "consumer"), ("ShareGroupDescribe", "share"), ("StreamsGroupDescribe", "streams")]:
        yield api, 1, {"GroupIds": [f"{OWN}-{kind}-one", f"{OWN}-{kind}-both", "missing"], "IncludeAuthorizedOperations": True}
    indexes = named(inner="PartitionIndexes", item=0)
    yield from (("OffsetFetch", version, {"GroupId": OWN, "Topics": topics}) for version, topics in [(1, indexes), (7, indexes), (7, None)])
    yield from (("OffsetFetch", version, {"Groups": [{"GroupId": it, "Topics": topics} for it in groups]})
                for version, topics in [(9, indexes), (9, None), (10, by_id("PartitionIndexes", 0))])
    yield "OffsetCommit", 8, {"GroupId": OWN, "Topics": named()}
    yield "OffsetCommit", 10, {"GroupId": OWN, "Topics": by_id()}
    yield "OffsetDelete", 0, {"GroupId": OWN, "Topics": named(item={"PartitionIndex": 5})}
    yield "DeleteGroups", 2, {"GroupsNames": [f"{OWN}-missing", "missing"]}
    yield from (("JoinGroup", version, {"GroupId": OWN, "SessionTimeoutMs": 1, "ProtocolType": "consumer"}) for version in (5, 9))
    yield from ((api, 4, {"GroupId": OWN, "MemberId": "m"}) for api in ("SyncGroup", "Heartbeat"))
    yield "LeaveGroup", 4, {"GroupId": OWN, "Members": [{"MemberId": "m"}]}
    for topics in ([OWN], groups):
        yield "ConsumerGroupHeartbeat", 1, {**member(f"{OWN}-consumer-one", topics, MemberEpoch=9), "MemberId": "other"}
        yield "ShareGroupHeartbeat", 1, {**member(f"{OWN}-share-one", topics, MemberEpoch=9), "MemberId": "other"}
        yield "StreamsGroupHeartbeat", 1, stream_thread(f"{OWN}-streams-one", topics)
    yield "StreamsGroupTopologyDescriptionUpdate", 0, {"GroupId": f"{OWN}-streams-one", "MemberId": "m", "TopologyDescription": {}}
    yield "DescribeShareGroupOffsets", 0, {"Groups": [{"GroupId": it, "Topics": named("TopicName", item=0)[:2]} for it in (f"{OWN}-share-both", "missing")]}
    yield "DescribeShareGroupOffsets", 0, {"Groups": [{"GroupId": f"{OWN}-share-offsets", "Topics": None}]}
    yield "ListTransactions", 1, {}
    yield "DescribeTransactions", 0, {"TransactionalIds": [f"{OWN}-open", "hidden-open", f"{OWN}-missing"]}
    yield "InitProducerId", 4, {"TransactionalId": None}
    yield "InitProducerId", 4, {"TransactionalId": OWN, "TransactionTimeoutMs": 2_000_000_000}
    yield "AddPartitionsToTxn", 3, {"V3AndBelowTransactionalId": OWN, "V3AndBelowTopics": named(item=0)}
    yield "AddPartitionsToTxn", 4, {"Transactions": [{"TransactionalId": OWN, "Topics": named(item=0)}]}
    yield "AddOffsetsToTxn", 3, {"TransactionalId": OWN, "GroupId": OWN}
    yield "EndTxn", 3, {"TransactionalId": OWN}
    yield "TxnOffsetCommit", 3, {"TransactionalId": OWN, "GroupId": OWN, "Topics": named()}
    yield "WriteTxnMarkers", 1, {"Markers": [{"ProducerId": 99, "Topics": indexes[2:]}]}
    yield from administration(named)


def administration(named):
    yield "DescribeLogDirs", 4, {"Topics": []}
    yield "AlterReplicaLogDirs", 2, {"Dirs": [{"Path": "/missing", "Topics": named(item=0)[:1]}]}
    yield "ElectLeaders", 2, {"TopicPartitions": named("Topic", item=0)[:1]}
    yield "AlterPartitionReassignments", 0, {"Topics": named()[:1]}
    yield "ListPartitionReassignments", 0, {}
    yield "DescribeQuorum", 1, {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}
    yield "UnregisterBroker", 0, {"BrokerId": 9}
    yield "UpdateFeatures", 2, {"FeatureUpdates": [{"Feature": "missing", "MaxVersionLevel": 1}], "ValidateOnly": True}
    yield from ((api, 0, {"ClusterId": "other", "VoterId": 9}) for api in ("AddRaftVoter", "RemoveRaftVoter"))
    yield "DescribeClientQuotas", 1, {}
    yield "AlterClientQuotas", 1, {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": "u"}], "Ops": [{"Key": "producer_byte_rate", "Value": 1}]}],
                                   "ValidateOnly": True}
    yield from (("DescribeUserScramCredentials", 0, {"Users": users}) for users in ([], [{"Name": "missing"}]))
    yield "AlterUserScramCredentials", 0, {"Deletions": [{"Name": "missing", "Mechanism": 1}], "Upsertions": [{"Name": "weak", "Mechanism": 1, "Iterations": 1}]}
    selected = {"ResourceTypeFilter": TOPIC, "ResourceNameFilter": OWN, "PrincipalFilter": None, "HostFilter": "*", "Operation": 2, "PermissionType": 3}
    yield from (("DescribeAcls", 3, {**selected, "PatternTypeFilter": pattern}) for pattern in (1, 2, 3, 4))
    yield "DeleteAcls", 3, {"Filters": [{**selected, "PatternTypeFilter": 1, "PrincipalFilter": "User:missing"}]}
    yield "CreateAcls", 3, {"Creations": [{**rule(TOPIC, "All"), "Principal": "User:owner"}, {**rule(CLUSTER, "All", ResourceName="other"), "Principal": "User:u"}]}
    yield "DescribeDelegationToken", 3, {"Owners": None}
    yield from ((api, 2, {"Hmac": b"missing"}) for api in ("RenewDelegationToken", "ExpireDelegationToken"))
    yield "GetTelemetrySubscriptions", 0, {}
    yield "PushTelemetry", 0, {}
    yield "SaslHandshake", 0, {"Mechanism": "PLAIN"}


def changes(ids, user):
    """Requests that change what there is. Except for DeleteTopics, only denials are compared, because other results depend on timing."""
    topics, group = [{"TopicId": ids[it], "Partitions": [{}]} for it in (OWN, "hidden")], f"{OWN}-share-{user}"
    session = {"GroupId": group, "MemberId": "AAAAAAAAAAAAAAAAAAAAAQ"}
    yield "Metadata", 12, {"Topics": [{"Name": f"{OWN}-auto-{user}"}, {"Name": f"auto-{user}"}]}
    yield "DeleteTopics", 5, {"TopicNames": [f"{OWN}-name-{user}", f"{OWN}-missing", "missing"], "TimeoutMs": 30_000}
    yield "DeleteTopics", 6, {"Topics": [{"TopicId": it, "Name": None} for it in (ids[f"{OWN}-id-{user}"], b"\x07" * 16)], "TimeoutMs": 30_000}
    batch = wire.record_batch([(b"k", b"v")], attributes=0x10, producer=(99, 0, 0))
    yield "Produce", 9, {"TransactionalId": OWN, "Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": OWN, "PartitionData": [{"Records": batch}]}]}
    yield "Fetch", 12, {"ReplicaId": 9, "Topics": [{"Topic": OWN, "Partitions": [{}]}]}
    yield "AlterShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": it, "Partitions": [{}]} for it in (OWN, "hidden")]}
    yield "DeleteShareGroupOffsets", 0, {"GroupId": f"{OWN}-share-offsets", "Topics": [{"TopicName": it} for it in (OWN, "hidden")]}
    yield "ShareFetch", 1, {**session, "MaxRecords": 1, "BatchSize": 1, "MaxWaitMs": 1, "Topics": topics}
    acknowledged = [{**it, "Partitions": [{"AcknowledgementBatches": [{"AcknowledgeTypes": [1]}]}]} for it in topics]
    yield "ShareAcknowledge", 1, {**session, "ShareSessionEpoch": 1, "Topics": acknowledged}
    yield "ShareFetch", 1, {**session, "ShareSessionEpoch": 2, "MaxRecords": 1, "BatchSize": 1, "MaxWaitMs": 1, "Topics": acknowledged}
    yield "CreateDelegationToken", 3, {"OwnerPrincipalType": "User", "OwnerPrincipalName": "owner"}


def view(value, only_denials):
    """What is compared of a response. The order of lists is not."""
    if isinstance(value, list):
        items = [view(item, only_denials) for item in value]
        return sorted((item for item in items if item), key=json.dumps)
    if not isinstance(value, dict) or str(value.get("Name") or value.get("ResourceName")).startswith("__"):
        return None
    kept = {key: item for key, item in value.items() if key in COMPARED or key.endswith(("ErrorCode", "AuthorizedOperations")) or key == "NumPartitions"}
    if only_denials:
        kept = {key: item for key, item in kept.items() if key.endswith("ErrorCode") and item in DENIALS}
    nested = {key: view(item, only_denials) for key, item in value.items() if isinstance(item, list) and key not in ("Configs", "ResourceTypes")}
    nested = {key: item for key, item in nested.items() if item}
    return kept | nested | ({"Configs": bool(value["Configs"])} if "NumPartitions" in value and not only_denials else {})


# Their results without a denial differ for reasons that have nothing to do with ACLs.
ONLY_DENIALS = {"AddRaftVoter", "RemoveRaftVoter", "UpdateFeatures", "PushTelemetry"}


PHASES = [lambda ids, _: reads(ids), changes]


def response(connection, phase, request, **options):
    api, version, fields = request
    return view(call(connection, api, version, **options, **fields), (phase == 1 and api != "DeleteTopics") or api in ONLY_DENIALS)


def responses_of_phase(address, ids, phase):
    """Yields (API, version, (phase, number of the request), user) with each response."""
    for user in USERS:
        with logged_in(address, user) as connection:
            for number, request in enumerate(PHASES[phase](ids, user)):
                yield (*request[:2], (phase, number), user), response(connection, phase, request)


def responses(address, ids):
    return {key: found for phase in range(len(PHASES)) for key, found in responses_of_phase(address, ids, phase)}


def compare(kafka, millrace):
    """Each is the address for a super user and the one for PLAIN. Returns the number of responses."""
    theirs, ours = (responses(users, prepare(admin, users)) for admin, users in (kafka, millrace))
    with wire.Connection(millrace[0]) as connection:
        offered = len(call(connection, "ApiVersions", 0)["ApiKeys"])
    check_equal(len({api for api, *_ in ours} | {"ApiVersions", "SaslAuthenticate"}), offered, "APIs in the matrix")
    check_same(theirs, ours)
    return len(ours)


def check_same(theirs, ours):
    differences = {}
    for key, found in ours.items():
        if found != theirs[key]:
            differences.setdefault(key[:3], []).append(key[3])
    lines = [f"{request} for {len(users)} users such as {users[0]}:\n  Kafka    {str(theirs[*request, users[0]])[:900]}\n  Millrace {str(ours[*request, users[0]])[:900]}"
             for request, users in differences.items()]
    check(not lines, "\n" + "\n".join(lines))


def add_scram_user(address, user, password):
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), b"salt", 4096)
    with wire.Connection(address, 60) as admin:
        upsertion = {"Name": user, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": salted}
        check_equal(errors(call(admin, "AlterUserScramCredentials", 0, Upsertions=[upsertion])), [], f"adding {user}")
