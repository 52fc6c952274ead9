"""Cases for the ACL checks that one response does not show, because they prevent a side effect or repeat another check after a wait.

Each takes a broker from beside_kafka and a client id, and returns whether the ACLs held.
"""
import contextlib
import json
import pathlib
import tempfile
import time
import uuid

from . import wire
from .acl_matrix import CLUSTER, OWN, TOPIC, errors, logged_in, member, rule
from .balancing import plan_obeys_acls
from .broker import Broker
from .cluster import until
from .report import check_equal
from .schemas import call, frame, receive

# Millrace's own resource types in the config APIs.
SCRUB, HEALTH, DEPENDENTS, ROUTES, CONNECTIONS, LINKS, BACKUP = 113, 114, 115, 116, 117, 118, 119


def new_name():
    return f"{OWN}-{uuid.uuid4()}"


def as_admin(node, api, version, **fields):
    with wire.Connection(node.address, 60) as admin:
        response = call(admin, api, version, **fields)
    check_equal(errors(response), [], api)
    return response


def topic_ids(node):
    return {it["Name"]: it["TopicId"] for it in as_admin(node, "Metadata", 12, Topics=None)["Topics"]}


def creates_no_topic(node, user, api, version, **fields):
    before = topic_ids(node)
    with logged_in(node.users, user) as connection:
        call(connection, api, version, **fields)
    return topic_ids(node) == before


def no_offsets_topic(node, client_id):
    return creates_no_topic(node, "nobody", "FindCoordinator", 3, client_id=client_id, KeyType=0, Key=OWN)


def no_transaction_topic(node, client_id):
    return creates_no_topic(node, "nobody", "FindCoordinator", 3, client_id=client_id, KeyType=1, Key=OWN)


def no_topic_without_describe(node, client_id):
    return creates_no_topic(node, f"only{TOPIC}Create", "Metadata", 12, client_id=client_id, Topics=[{"Name": new_name()}])


def pattern_hides_topics(node, client_id):
    """From the member, and from a client that describes its group."""
    group, own = new_name(), topic_ids(node)[OWN]
    joining = member(group, [], SubscribedTopicRegex=f"{OWN}|hidden", RebalanceTimeoutMs=60_000, TopicPartitions=[])
    with logged_in(node.users, "owner") as connection:
        def assigned():
            return (call(connection, "ConsumerGroupHeartbeat", 1, client_id=client_id, **joining)["Assignment"] or {}).get("TopicPartitions")
        topics = [it["TopicId"] for it in until("an assignment", assigned, 60)]
        described = call(connection, "ConsumerGroupDescribe", 1, client_id=client_id, GroupIds=[group])
    return topics == [own] and not errors(described) and "'hidden'" not in str(described)


def denied_fetch_does_not_wait(node, client_id):
    """If it did, the time of its response would show when the topic is written."""
    topics = [{"Topic": "hidden", "Partitions": [{"PartitionMaxBytes": 1 << 20}]}]
    with logged_in(node.users, "owner") as connection, contextlib.suppress(TimeoutError):
        connection.socket.settimeout(10)
        return errors(call(connection, "Fetch", 12, client_id=client_id, MaxWaitMs=600_000, MinBytes=1 << 19, Topics=topics)) == [29]
    return False


def share_fetch(node, topic):
    """The fields of the first fetch of a new share group."""
    joining = member(new_name(), [OWN])
    as_admin(node, "ShareGroupHeartbeat", 1, **joining)
    return {"GroupId": joining["GroupId"], "MemberId": joining["MemberId"], "MaxRecords": 1, "BatchSize": 1, "MinBytes": 1,
            "Topics": [{"TopicId": topic_ids(node)[topic], "Partitions": [{}]}]}


def no_share_state(node, client_id):
    fields = share_fetch(node, "hidden")
    with logged_in(node.users, "owner") as connection:
        fetched = call(connection, "ShareFetch", 1, client_id=client_id, **fields)
        offsets = as_admin(node, "DescribeShareGroupOffsets", 0, Groups=[{"GroupId": fields["GroupId"], "Topics": None}])
    return errors(fetched) == [29] and "hidden" not in str(offsets)


@contextlib.contextmanager
def revoked_afterwards(node):
    """Yields a new topic for a request to wait on. Then denies reading it, and writes a record."""
    topic = new_name()
    as_admin(node, "CreateTopics", 7, Topics=[{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1}], timeoutMs=60_000)
    yield topic
    # If the request is not waiting by then, an earlier check denies it, and the case still holds.
    time.sleep(0.5)
    as_admin(node, "CreateAcls", 3, Creations=[rule(TOPIC, "Read", 2, ResourceName=topic, Principal="User:owner")])
    data = [{"Name": topic, "PartitionData": [{"Records": wire.record_batch([(b"k", b"v")])}]}]
    as_admin(node, "Produce", 9, Acks=-1, TimeoutMs=30_000, TopicData=data)


def waiting_fetch(node, client_id):
    with logged_in(node.users, "owner") as connection:
        with revoked_afterwards(node) as topic:
            topics = [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1000}]}]
            connection.send(frame("Fetch", 12, client_id, MaxWaitMs=30_000, MinBytes=1, Topics=topics))
        return errors(receive(connection, "Fetch", 12)) == [29]


def waiting_share_fetch(node, client_id):
    with logged_in(node.users, "owner") as connection:
        with revoked_afterwards(node) as topic:
            connection.send(frame("ShareFetch", 1, client_id, MaxWaitMs=30_000, **share_fetch(node, topic)))
        return errors(receive(connection, "ShareFetch", 1)) == [29]


def no_hidden_target(node, client_id):
    topic = {"Name": new_name(), "NumPartitions": 1, "ReplicationFactor": 1, "Configs": [{"Name": "millrace.deliver.to", "Value": "hidden"}]}
    return creates_no_topic(node, "owner", "CreateTopics", 7, client_id=client_id, Topics=[topic], timeoutMs=60_000)


def no_scheduled_records(node, client_id):
    resources = [{"ResourceType": 101, "ResourceName": "hidden:0"}]
    with logged_in(node.users, "owner") as connection:
        return all(errors(call(connection, api, 1, client_id=client_id, Resources=resources)) == [29] for api in ("DescribeConfigs", "IncrementalAlterConfigs"))


def no_redrive(node, client_id):
    batch = {"FirstOffset": 0, "LastOffset": 0, "AcknowledgeTypes": [2]}
    topics = [{"TopicId": topic_ids(node)["hidden"], "Partitions": [{"AcknowledgementBatches": [batch]}]}]
    with logged_in(node.users, "owner") as connection:
        response = call(connection, "ShareAcknowledge", 1, client_id=client_id, GroupId=new_name(), MemberId=None, ShareSessionEpoch=-2,
                        Topics=topics)
    return errors(response) == [29]


def last_rebalance(node, user, group, client_id):
    with logged_in(node.users, user) as connection:
        return call(connection, "DescribeConfigs", 1, client_id=client_id, Resources=[{"ResourceType": 110, "ResourceName": group}])


def no_last_rebalance(node, client_id):
    return errors(last_rebalance(node, "nobody", OWN, client_id)) == [30]


def no_reason_of_a_client(node, client_id):
    """It may name topics, so only a user who may describe the cluster sees it."""
    group = new_name()
    joining = {"GroupId": group, "GroupInstanceId": "static", "SessionTimeoutMs": 60_000, "RebalanceTimeoutMs": 100, "ProtocolType": "other"}
    member_id = as_admin(node, "JoinGroup", 9, Protocols=[{"Name": "only", "Metadata": b"1"}], **joining)["MemberId"]
    as_admin(node, "JoinGroup", 9, MemberId=member_id, Protocols=[{"Name": "only", "Metadata": b"2"}], Reason="hidden", **joining)
    shown = ["hidden" in str(last_rebalance(node, user, group, client_id)) for user in ("owner", "wildcard")]
    return shown == [True, False]


def describe(node, user, kind, name, client_id):
    with logged_in(node.users, user) as connection:
        return call(connection, "DescribeConfigs", 1, client_id=client_id, Resources=[{"ResourceType": kind, "ResourceName": name}])


def no_problems(node, client_id):
    return errors(describe(node, "wildcard", HEALTH, "problems/", client_id)) == [31]


def no_support_data(node, client_id):
    return all(errors(describe(node, f"only{CLUSTER}Describe", HEALTH, f"{part}/1", client_id)) == [31] for part in ("settings", "metrics", "log"))


def no_routes_or_connections(node, client_id):
    return all(errors(describe(node, "wildcard", kind, "{}", client_id)) == [31] for kind in (ROUTES, CONNECTIONS))


def no_closed_connections(node, client_id):
    resources = [{"ResourceType": CONNECTIONS, "ResourceName": '{"user": "owner"}', "Configs": [{"Name": "close", "Value": "a test"}]}]
    with logged_in(node.users, f"only{CLUSTER}Describe") as connection:
        return errors(call(connection, "IncrementalAlterConfigs", 1, client_id=client_id, Resources=resources, ValidateOnly=True)) == [31]


def no_scrub(node, client_id):
    resources = [{"ResourceType": SCRUB, "ResourceName": "1", "Configs": [{"Name": "start", "Value": "now"}]}]
    with logged_in(node.users, f"only{CLUSTER}AlterConfigs") as connection:
        return errors(call(connection, "IncrementalAlterConfigs", 1, client_id=client_id, Resources=resources, ValidateOnly=True)) == [31]


@contextlib.contextmanager
def hidden_schedule(node):
    """Yields a schedule topic that "owner" may not describe, and its target."""
    source, target = f"hidden-{uuid.uuid4()}", new_name()
    for name, configs in [(target, []), (source, [{"Name": "millrace.deliver.to", "Value": target}])]:
        as_admin(node, "CreateTopics", 7, Topics=[{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}], timeoutMs=60_000)
    yield source, target
    as_admin(node, "DeleteTopics", 5, TopicNames=[source], TimeoutMs=60_000)


def problems_hide_topics(node, client_id):
    resources = [{"ResourceType": HEALTH, "ResourceName": "problems/"}]
    with hidden_schedule(node) as (source, target):
        as_admin(node, "DeleteTopics", 5, TopicNames=[target], TimeoutMs=60_000)
        until("the problem", lambda: source in str(as_admin(node, "DescribeConfigs", 1, Resources=resources)), 60)
        shown = str(describe(node, "owner", HEALTH, "problems/", client_id))
    return "target_missing" in shown and source not in shown


def no_dependents(node, client_id):
    return errors(describe(node, "owner", DEPENDENTS, "hidden", client_id)) == [29]


def no_names_of_dependents(node, client_id):
    """Only a user who may describe the cluster sees them."""
    with hidden_schedule(node) as (source, target):
        shown = [source in str(describe(node, user, DEPENDENTS, target, client_id)) for user in ("owner", f"only{TOPIC}Describe")]
    return shown == [True, False]


def command(kind, name, value):
    """The resources of an IncrementalAlterConfigs request that carries a command as JSON."""
    return [{"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": "command", "Value": json.dumps(value)}]}]


def no_backup_or_link_status(node, client_id):
    return all(errors(describe(node, "wildcard", kind, query, client_id)) == [31] for kind, query in [(BACKUP, '"status"'), (LINKS, "{}")])


def no_backup_verification(node, client_id):
    """It reads the whole backup, so it needs Alter."""
    question = json.dumps({"verify": {"token": 1, "choice": "Newest"}})
    return errors(describe(node, f"only{CLUSTER}Describe", BACKUP, question, client_id)) == [31]


def no_backup_or_link_command(node, client_id):
    with logged_in(node.users, f"but{CLUSTER}Alter") as connection:
        return all(errors(call(connection, "IncrementalAlterConfigs", 1, client_id=client_id, Resources=resources)) == [31]
                   for resources in (command(BACKUP, "", "poll"), command(LINKS, "absent", "pause")))


def link_hides_topics_and_groups(node, client_id):
    own, topic, group = new_name(), f"hidden-{uuid.uuid4()}", f"hidden-{uuid.uuid4()}"
    with tempfile.TemporaryDirectory() as home, contextlib.closing(Broker(pathlib.Path(home, "source"), cores="0")) as source:
        source.start()
        as_admin(source, "CreateTopics", 7, Topics=[{"Name": it, "NumPartitions": 1, "ReplicationFactor": 1} for it in (own, topic)], timeoutMs=60_000)
        with wire.Connection(source.address, 60) as admin:
            call(admin, "FindCoordinator", 4, KeyType=0, CoordinatorKeys=[group])
            offsets = [{"Name": own, "Partitions": [{"CommittedOffset": 0}]}]
            until("the commit", lambda: not errors(call(admin, "OffsetCommit", 8, GroupId=group, Topics=offsets)), 60)
        options = {"source": source.address, "topics": ".*", "groups": ".*"}
        as_admin(node, "IncrementalAlterConfigs", 1, Resources=command(LINKS, "link", {"create": options}))
        status = [{"ResourceType": LINKS, "ResourceName": "{}"}]
        until("the link's status", lambda: all(it in str(as_admin(node, "DescribeConfigs", 1, Resources=status)) for it in (own, topic, group)), 60)
        shown = str(describe(node, "owner", LINKS, "{}", client_id))
        as_admin(node, "IncrementalAlterConfigs", 1, Resources=command(LINKS, "link", {"failover": {"topics": None}}))
        with wire.Connection(node.address, 60) as admin:
            delete = command(LINKS, "link", "delete")
            until("the end of the failover", lambda: not errors(call(admin, "IncrementalAlterConfigs", 1, Resources=delete)), 60)
    return own in shown and topic not in shown and group not in shown


def balancer_plan(node, client_id):
    """A plan needs several brokers, so this starts a cluster of its own."""
    return plan_obeys_acls(node.prefix, client_id)


ON_EMPTY_BROKER = [no_offsets_topic, no_transaction_topic, balancer_plan]
AFTER_MATRIX = [no_topic_without_describe, pattern_hides_topics, denied_fetch_does_not_wait, no_share_state, waiting_fetch, waiting_share_fetch,
                no_hidden_target, no_scheduled_records, no_redrive, no_last_rebalance, no_reason_of_a_client, no_problems, no_support_data, no_scrub,
                problems_hide_topics, no_dependents, no_names_of_dependents, no_routes_or_connections, no_closed_connections,
                no_backup_or_link_status, no_backup_verification, no_backup_or_link_command, link_hides_topics_and_groups]
