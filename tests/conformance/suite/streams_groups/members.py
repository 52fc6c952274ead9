"""Members of streams groups that send their requests one by one."""
from ..acl_matrix import errors
from ..cluster import until
from ..report import check_equal
from ..schemas import call

SETTINGS = {
    "group.streams.initial.rebalance.delay.ms": 0, "group.streams.assignment.interval.ms": 0, "group.initial.rebalance.delay.ms": 0,
    "group.streams.max.size": 3, "auto.create.topics.enable": "false",
    "group.streams.topology.description.plugin.class": "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
}
ROLES = ("ActiveTasks", "StandbyTasks", "WarmupTasks")
TOPICS = {"two": 2, "three": 3, "log": 2, "own": 2}


def topology(*subtopologies, epoch=0):
    return {"Epoch": epoch, "Subtopologies": [{"SubtopologyId": str(number), **it} for number, it in enumerate(subtopologies)]}


STATEFUL = {"SourceTopics": ["two"], "StateChangelogTopics": [{"Name": "log"}]}


def succeed(connection, api, version, **fields):
    """Repeats a request while a coordinator loads or metadata spreads."""
    return until(f"{api} succeeds", lambda: not errors(it := call(connection, api, version, **fields)) and it, 60, 0.02)


def prepare(connection):
    topics = [{"Name": name, "NumPartitions": count, "ReplicationFactor": 1} for name, count in TOPICS.items()]
    check_equal(errors(call(connection, "CreateTopics", 7, Topics=topics)), [], "creating the topics")
    for kind in (0, 1):
        succeed(connection, "FindCoordinator", 4, KeyType=kind, CoordinatorKeys=["any"])
    succeed(connection, "OffsetFetch", 7, GroupId="any", Topics=None)


class Group:
    def __init__(self, connection, name):
        self.connection, self.name = connection, name

    def ask_coordinator(self, api, version, **fields):
        return call(self.connection, api, version, **fields)

    def call(self, api, version, **fields):
        return self.ask_coordinator(api, version, GroupId=self.name, **fields)

    def describe(self, version=1, **fields):
        return self.ask_coordinator("StreamsGroupDescribe", version, GroupIds=[self.name], **fields)["Groups"][0]

    def listed(self, **filters):
        return [it for it in call(self.connection, "ListGroups", 5, **filters)["Groups"] if it["GroupId"] == self.name]

    def delete(self):
        return errors(call(self.connection, "DeleteGroups", 2, GroupsNames=[self.name]))

    def configure(self, key, value):
        resource = {"ResourceType": 32, "ResourceName": self.name}
        configs = [{"Name": f"streams.{key}", "Value": str(value)}]
        refused = errors(call(self.connection, "IncrementalAlterConfigs", 1, Resources=[{**resource, "Configs": configs}]))

        def current():
            described = call(self.connection, "DescribeConfigs", 4, Resources=[{**resource, "ConfigurationKeys": [f"streams.{key}"]}])
            return described["Results"][0]["Configs"][0]["Value"]
        until(f"{key} is set", lambda: refused or current() == str(value), 30)
        return refused

    def commit(self, member, epoch, partition=0, version=9):
        topics = [{"Name": "two", "Partitions": [{"PartitionIndex": partition, "CommittedOffset": 7}]}]
        return errors(self.call("OffsetCommit", version, MemberId=member, GenerationIdOrMemberEpoch=epoch, Topics=topics))

    def offsets(self, **member):
        found = call(self.connection, "OffsetFetch", 9, Groups=[{"GroupId": self.name, "Topics": None, **member}])["Groups"][0]
        return [found["ErrorCode"], [it["CommittedOffset"] for topic in found["Topics"] for it in topic["Partitions"]]]


class Member:
    """`identity` goes into every heartbeat."""

    def __init__(self, group, name, version=1, **identity):
        self.group, self.name, self.version, self.identity = group, name, version, identity
        self.epoch, self.endpoint_epoch, self.tasks = 0, 0, {role: [] for role in ROLES}

    def send(self, **fields):
        known = {"MemberId": self.name, "MemberEpoch": self.epoch, "EndpointInformationEpoch": self.endpoint_epoch}
        response = self.group.call("StreamsGroupHeartbeat", self.version, **(known | self.identity | fields))
        if not response["ErrorCode"]:
            self.epoch, self.endpoint_epoch = response["MemberEpoch"], response["EndpointInformationEpoch"]
            self.tasks |= {role: response[role] for role in ROLES if response[role] is not None}
        return response

    def join(self, *subtopologies, **fields):
        first = {"MemberEpoch": 0, "ProcessId": self.name, "RebalanceTimeoutMs": 600_000, "ClientTags": [], "Topology": topology(*subtopologies or [STATEFUL])}
        return self.send(**(first | {role: [] for role in ROLES} | fields))

    def confirm(self, **fields):
        return self.send(**(self.tasks | fields))

    def leave(self, **fields):
        return self.send(MemberEpoch=-1, **fields)

    def partitions(self, role="ActiveTasks"):
        return [partition for it in self.tasks[role] for partition in it["Partitions"]]


def settle(*members):
    def is_stable():
        for member in members:
            check_equal(member.confirm()["ErrorCode"], 0, f"the heartbeat of {member.name}")
        return members[0].group.describe()["GroupState"] == "Stable"
    until("a stable group", is_stable, 60, 0.02)
