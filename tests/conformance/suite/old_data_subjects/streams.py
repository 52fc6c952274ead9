"""A streams group with a topology, a changelog topic, a member that owns a task, and a committed offset."""
from ..acl_matrix import errors
from ..report import check_equal
from ..schemas import call
from ..streams_groups.members import Group, Member, settle

GROUP = "application"
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
COORDINATOR_ERRORS = {14, 15, 16}
SUBTOPOLOGY = {"SourceTopics": ["lines"], "StateChangelogTopics": [{"Name": "application-changelog"}]}


class MovingGroup(Group):
    """Follows its coordinator, which moves to the preferred replica ten seconds after the brokers start."""

    def __init__(self, brokers):
        super().__init__(brokers.any, GROUP)
        self.brokers = brokers
        brokers.start_coordinator(GROUP)

    def ask_coordinator(self, api, version, **fields):
        responses = (call(connection, api, version, **fields) for connection in self.brokers.attempts(api))
        return next(it for it in responses if COORDINATOR_ERRORS.isdisjoint(errors(it)))


def described(group):
    found = group.describe()
    members = [[it["MemberId"], it["MemberEpoch"], it["ProcessId"], it["Assignment"]] for it in found["Members"]]
    return {"state": found["GroupState"], "epoch": found["GroupEpoch"], "topology": found["Topology"], "members": members}


def write(site):
    site.create_topic("lines")
    member = Member(MovingGroup(site.brokers), "member")
    check_equal(member.join(SUBTOPOLOGY)["ErrorCode"], 0, "the error code of the join")
    site.note_topic("application-changelog")
    settle(member)
    check_equal(member.partitions(), [0], "the member's tasks")
    site.brokers.commit(GROUP, "lines", 7, member.name, member.epoch)
    return {"group": described(member.group), "epoch": member.epoch, "tasks": member.tasks, "offset": 7}


def verify(site, stored):
    member = Member(MovingGroup(site.brokers), "member")
    check_equal(described(member.group), stored["group"], "the streams group")
    member.epoch, member.tasks = stored["epoch"], dict(stored["tasks"])
    check_equal(member.confirm()["ErrorCode"], 0, "the error code of the old member's heartbeat")
    check_equal((member.epoch, member.tasks), (stored["epoch"], stored["tasks"]), "the member's epoch and tasks")
    check_equal(site.brokers.committed(GROUP, "lines"), stored["offset"], "the committed offset")
    stored["offset"] += 1
    site.brokers.commit(GROUP, "lines", stored["offset"], member.name, member.epoch)


LOSSES = {"the member": lambda site: Member(MovingGroup(site.brokers), "member").leave()}
