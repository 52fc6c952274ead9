"""A streams group with a topology, a changelog topic, a member that owns a task, and a committed offset."""
from ..cluster import until
from ..report import check_equal
from ..streams_groups.members import Group, Member, settle, succeed

GROUP = "application"
GROUP_ID_NOT_FOUND = 69
SUBTOPOLOGY = {"SourceTopics": ["lines"], "StateChangelogTopics": [{"Name": "application-changelog"}]}


def group_of(site):
    """The group, at its coordinator."""
    def loaded():
        groups = [Group(connection, GROUP) for connection in site.brokers.connections]
        return next((group for group in groups if group.describe()["ErrorCode"] in (0, GROUP_ID_NOT_FOUND)), None)
    succeed(site.brokers.any, "FindCoordinator", 3, Key=GROUP)
    return until("the group's coordinator", loaded)


def described(group):
    found = group.describe()
    members = [[it["MemberId"], it["MemberEpoch"], it["ProcessId"], it["Assignment"]] for it in found["Members"]]
    return {"state": found["GroupState"], "epoch": found["GroupEpoch"], "topology": found["Topology"], "members": members}


def write(site):
    site.create_topic("lines")
    member = Member(group_of(site), "member")
    check_equal(member.join(SUBTOPOLOGY)["ErrorCode"], 0, "the error code of the join")
    site.note_topic("application-changelog")
    settle(member)
    check_equal(member.partitions(), [0], "the member's tasks")
    site.brokers.commit(GROUP, "lines", 7, member.name, member.epoch)
    return {"group": described(member.group), "epoch": member.epoch, "tasks": member.tasks, "offset": 7}


def verify(site, stored):
    member = Member(group_of(site), "member")
    check_equal(described(member.group), stored["group"], "the streams group")
    member.epoch, member.tasks = stored["epoch"], dict(stored["tasks"])
    check_equal(member.confirm()["ErrorCode"], 0, "the error code of the old member's heartbeat")
    check_equal((member.epoch, member.tasks), (stored["epoch"], stored["tasks"]), "the member's epoch and tasks")
    check_equal(site.brokers.committed(GROUP, "lines"), stored["offset"], "the committed offset")
    stored["offset"] += 1
    site.brokers.commit(GROUP, "lines", stored["offset"], member.name, member.epoch)


LOSSES = {"the member": lambda site: Member(group_of(site), "member").leave()}
