"""Requests whose responses are compared with Kafka's. Each dialogue gets its own group, and yields labels with responses."""
import json

from ..acl_matrix import errors
from ..cluster import until
from ..schemas import call
from .members import STATEFUL, Group, Member, settle, succeed, topology

# Free text, and a counter whose only meaning is that it changes.
IGNORED = {"ErrorMessage", "StatusDetail", "ThrottleTimeMs", "EndpointInformationEpoch"}


def view(value):
    """What is compared. The order of structures in a list is not, nor which of a subtopology's tasks an assignor picks."""
    if isinstance(value, list):
        items = [view(it) for it in value]
        return sorted(items, key=json.dumps) if all(isinstance(it, dict) for it in items) else items
    if not isinstance(value, dict):
        return value
    if value.get("ErrorCode"):
        return {"ErrorCode": value["ErrorCode"]}
    return {key: len(it) if key == "Partitions" and isinstance(it, list) else view(it) for key, it in value.items() if key not in IGNORED and it is not None}


def rebalance(group):
    first, second = Member(group, "first"), Member(group, "second", version=0)
    yield "join", first.join()
    yield "confirm", first.confirm()
    yield "second joins", second.join(RackId="r")
    yield "first must revoke", first.send()
    yield "second waits", second.send()
    yield "reconciling", group.describe(0)
    yield "first has revoked", first.confirm()
    yield "previous epoch", first.confirm(MemberEpoch=first.epoch - 1)
    yield "previous epoch without tasks", first.send(MemberEpoch=first.epoch - 1)
    yield "future epoch", first.confirm(MemberEpoch=99)
    yield "second gets the task", second.send()
    offsets = [{"SubtopologyId": "0", "Partition": 1, "Offset": 5}]
    yield "task offsets", first.send(TaskOffsets=offsets, TaskEndOffsets=offsets)
    yield "stable", group.describe(IncludeAuthorizedOperations=True)
    yield "listed", [group.listed(TypesFilter=["streams"], StatesFilter=["stable"]), group.listed(TypesFilter=["consumer"])]
    yield "rejoin", second.join()
    yield "delete with members", group.delete()
    yield "leave", second.leave()
    yield "assigning", group.listed()
    yield "first takes over", first.send()
    first.leave()
    yield "empty", group.describe()
    yield "delete", [group.delete(), group.describe(), group.listed()]


def commits(group):
    first, second = Member(group, "first"), Member(group, "second")
    old = first.join()["MemberEpoch"]
    second.join()
    settle(first, second)
    (kept,), (moved,) = first.partitions(), second.partitions()
    producer = succeed(group.connection, "InitProducerId", 4, TransactionalId="t", TransactionTimeoutMs=600_000)
    producer = {"TransactionalId": "t", "ProducerId": producer["ProducerId"], "ProducerEpoch": producer["ProducerEpoch"]}
    succeed(group.connection, "AddOffsetsToTxn", 3, GroupId=group.name, **producer)
    for label, member, epoch, partition in [
        ("current epoch", "first", first.epoch, kept), ("old epoch, kept task", "first", old, kept), ("old epoch, moved task", "first", old, moved),
        ("before the assignment", "second", old, moved), ("future epoch", "first", 99, kept), ("unknown member", "other", 1, 0), ("no member", "", -1, kept),
    ]:
        yield label, group.commit(member, epoch, partition)
        topics = [{"Name": "two", "Partitions": [{"PartitionIndex": partition, "CommittedOffset": 9}]}]
        yield f"{label}, in a transaction", errors(group.call("TxnOffsetCommit", 3, MemberId=member, GenerationIdOrMemberEpoch=epoch, Topics=topics, **producer))
    yield "old version", group.commit("first", first.epoch, version=8)
    yield "fetch", [group.offsets(MemberId=member, MemberEpoch=epoch) for member, epoch in [("first", first.epoch), ("first", old), ("other", 1)]]
    succeed(group.connection, "EndTxn", 3, Committed=True, **producer)
    until("the transaction's offset", lambda: group.offsets() == [0, [9]], 30, 0.02)
    topics = [{"Name": name, "Partitions": [{"PartitionIndex": kept}]} for name in ("two", "three")]
    yield "delete offsets in use", errors(group.call("OffsetDelete", 0, Topics=topics))
    first.leave()
    second.leave()
    yield "delete offsets", [errors(group.call("OffsetDelete", 0, Topics=topics)), group.offsets()]
    yield "reset", group.commit("", -1)


def standbys(group):
    for key, value in [("num.standby.replicas", 3), ("num.standby.replicas", 1), ("rack.aware.assignment.tags", "a,a"), ("rack.aware.assignment.tags", "zone"),
                       ("assignor.name", "other"), ("assignor.name", "sticky"), ("session.timeout.ms", 10), ("heartbeat.interval.ms", 6000)]:
        yield f"{key}={value}", group.configure(key, value)
    first, second = Member(group, "first"), Member(group, "second", version=0)
    yield "missing tag", first.join(UserEndpoint={"Host": "a", "Port": 1})
    yield "missing tag, version 0", second.join(UserEndpoint={"Host": "b", "Port": 65535})
    for member in (first, second):
        member.send(ClientTags=[{"Key": "zone", "Value": member.name}])
    settle(first, second)
    yield "stable", group.describe()
    yield "endpoints", first.confirm(EndpointInformationEpoch=-5)
    yield "endpoints are known", first.confirm()
    second.leave()
    settle(first)
    yield "promoted", first.tasks


def role_changes(group):
    group.configure("num.standby.replicas", 1)
    first, second = Member(group, "first"), Member(group, "second")
    first.join()
    both_active = dict(first.tasks)
    yield "second joins", second.join()
    yield "first must demote a task", first.send()
    yield "the task is still active", [first.send(**both_active)["MemberEpoch"], second.confirm()]
    yield "first has demoted it", first.confirm()
    yield "second gets it", second.confirm()
    second.leave()
    yield "first promotes it", first.send()
    yield "first has promoted it", first.confirm()


def statuses(group):
    joined = {"SourceTopics": ["two", "three"], "CopartitionGroups": [{"SourceTopics": [0, 1]}]}
    for name, subtopology in [("missing source", {**STATEFUL, "SourceTopics": ["absent"]}), ("not copartitioned", joined),
                              ("wrong changelog", {**STATEFUL, "SourceTopics": ["three"]})]:
        other = Group(group.connection, name)
        yield name, Member(other, "m").join(subtopology)
        yield f"{name}, described", other.describe()
    delayed = Group(group.connection, "delayed")
    delayed.configure("initial.rebalance.delay.ms", 500_000)
    yield "initial delay", [Member(delayed, "m").join(), delayed.listed()]
    first, second, newer = Member(group, "first"), Member(group, "second"), topology(STATEFUL, epoch=1)
    first.join(Topology=newer)
    yield "stale topology", second.join()
    yield "shutdown request", second.leave(ShutdownApplication=True)
    yield "shutdown", first.send()
    first.leave()
    yield "restart", first.join(Topology=newer)


def internal_topics(group):
    member, changelog = Member(group, "m"), {"Name": "counts", "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]}
    yield "join", member.join(
        {"SourceTopics": ["three"], "RepartitionSinkTopics": ["keyed", "joined", "fixed"]},
        {"RepartitionSourceTopics": [{"Name": "keyed"}], "StateChangelogTopics": [changelog]},
        {"SourceTopics": ["two"], "RepartitionSourceTopics": [{"Name": "joined"}], "CopartitionGroups": [{"SourceTopics": [0], "RepartitionSourceTopics": [0]}]},
        {"RepartitionSourceTopics": [{"Name": "fixed", "Partitions": 1, "ReplicationFactor": 1}]})
    settle(member)
    yield "tasks", member.tasks
    yield "topology", group.describe()["Topology"]
    described = call(group.connection, "DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": "counts", "ConfigurationKeys": ["cleanup.policy"]}])
    yield "settings", described["Results"][0]["Configs"][0]["Value"]


def static_members(group):
    first, second = Member(group, "first", InstanceId="i"), Member(group, "second", InstanceId="i")
    yield "join", first.join()
    # Kafka describes the partition counts of internal topics only after a group's second heartbeat.
    first.confirm()
    yield "instance in use", second.join()
    yield "leave for now", first.send(MemberEpoch=-2)
    yield "away", group.describe()
    yield "return", second.join(ProcessId="first")
    yield "predecessor", first.send(MemberEpoch=second.epoch)
    yield "unknown instance", second.send(InstanceId="other")
    yield "LeaveGroup", errors(group.call("LeaveGroup", 4, Members=[{"GroupInstanceId": "i"}]))
    yield "leave", [second.leave(), group.listed()]


def other_protocols(group):
    member = Member(group, "m")
    classic = {"SessionTimeoutMs": 600_000, "RebalanceTimeoutMs": 600_000, "ProtocolType": "consumer", "Protocols": [{"Name": "stream"}]}
    modern = {"MemberId": "AAAAAAAAAAAAAAAAAAAAAQ", "SubscribedTopicNames": ["two"]}
    group.commit("", -1)
    joined = group.call("JoinGroup", 3, **classic)
    yield "running classic group", [member.join(), group.describe()]
    group.call("LeaveGroup", 2, MemberId=joined["MemberId"])
    yield "empty classic group", [member.join(), group.listed(), group.offsets()]
    yield "classic member", group.call("JoinGroup", 3, **classic)
    yield "classic requests", [errors(group.call(api, 3, MemberId="m")) for api in ("Heartbeat", "SyncGroup")]
    yield "other describes", [errors(call(group.connection, api, version, **{field: [group.name]})) for api, version, field in
                              [("DescribeGroups", 6, "Groups"), ("ConsumerGroupDescribe", 1, "GroupIds"), ("ShareGroupDescribe", 1, "GroupIds")]]
    member.leave()
    yield "consumer", group.call("ConsumerGroupHeartbeat", 1, RebalanceTimeoutMs=1, TopicPartitions=[], **modern)
    yield "share consumer", group.call("ShareGroupHeartbeat", 1, **modern)
    yield "back to classic", [errors(group.call("JoinGroup", 3, **classic)), group.listed(), group.offsets()]


def descriptions(group):
    nodes = [{"Name": "source", "NodeType": 1, "SourceTopics": ["two"], "Successors": ["count"]}, {"Name": "count", "NodeType": 2, "Stores": ["store"]}]

    def upload(**fields):
        graph = {"Subtopologies": [{"SubtopologyId": "0", "Nodes": nodes}]}
        return group.call("StreamsGroupTopologyDescriptionUpdate", 0, **({"MemberId": "m", "TopologyDescription": graph} | fields))
    yield "no group", upload()
    yield "requested", Member(group, "m").join()["TopologyDescriptionRequired"]
    yield "not stored", group.describe(IncludeTopologyDescription=True)["TopologyDescriptionStatus"]
    yield "unknown member", upload(MemberId="other")
    yield "wrong epoch", upload(TopologyEpoch=1)
    yield "upload", upload()
    yield "not requested again", Member(group, "m").join()["TopologyDescriptionRequired"]
    yield "stored", {key: it for key, it in group.describe(IncludeTopologyDescription=True).items() if key.startswith("TopologyDescription")}


def bad_requests(group):
    member = Member(group, "m")
    yield "no group", [member.send(MemberEpoch=1), member.leave()]
    yield "empty group id", [Member(Group(group.connection, ""), "m").join(), errors(Group(group.connection, "").describe())]
    for fields in [{"MemberId": ""}, {"InstanceId": ""}, {"RackId": " "}, {"RebalanceTimeoutMs": -1}, {"Topology": None}, {"StandbyTasks": None},
                   {"ActiveTasks": [{"SubtopologyId": "0", "Partitions": [0]}]}]:
        yield f"join with {fields}", member.join(**fields)
    for change in [{"SourceTopics": ["__consumer_offsets"]}, {"SourceTopics": ["a b"]}, {"SourceTopicRegex": ["t.*"]}, {"SourceTopics": []},
                   {"StateChangelogTopics": [{"Name": "log", "Partitions": 2}]}, {"RepartitionSourceTopics": [{"Name": "unfed"}]}]:
        yield f"topology with {change}", member.join(STATEFUL | change)
    yield "nothing was created", group.listed()
    member.join()
    for fields in [{"MemberId": "other"}, {"MemberEpoch": -2}, {"MemberEpoch": -3}, {"Topology": topology()}, {"WarmupTasks": None},
                   {"ActiveTasks": [{"SubtopologyId": "0", "Partitions": [2]}]}, {"StandbyTasks": [{"SubtopologyId": "9", "Partitions": [0]}]},
                   {"TaskOffsets": [{"SubtopologyId": "0"}] * 2}]:
        yield f"heartbeat with {fields}", member.confirm(**fields)
    yield "other topology", Member(group, "n").join({"SourceTopics": ["three"]})
    yield "newer topology", Member(group, "n").join(Topology=topology(STATEFUL, epoch=1))
    yield "full group", [Member(group, name).join()["ErrorCode"] for name in "abcm"]


DIALOGUES = [rebalance, commits, standbys, role_changes, statuses, internal_topics, static_members, other_protocols, descriptions, bad_requests]


def play(dialogue, connection):
    return {f"{dialogue.__name__}: {label}": view(response) for label, response in dialogue(Group(connection, dialogue.__name__))}
