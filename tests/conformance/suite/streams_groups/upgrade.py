"""Streams groups become available when the last broker of a cluster is upgraded."""
import contextlib

from ..broker import binary
from ..cluster import until
from ..coordinators import Brokers
from ..report import check_equal
from .application import loopback_cluster
from .members import Group, Member, settle, succeed

UNSUPPORTED_VERSION = 35


def run(previous):
    with loopback_cluster(previous) as cluster:
        nodes = list(cluster.nodes.values())
        cluster.create_topic("two", 2)
        for node in nodes:
            if node is not nodes[0]:
                with nodes[0].client(60) as connection:
                    check_equal(Member(Group(connection, "early"), "m").join()["ErrorCode"], UNSUPPORTED_VERSION, "a join in a mixed cluster")
            node.stop()
            node.executable = binary()
            cluster.start(node)
            cluster.until_whole()
        cluster.ask("elect")
        with contextlib.closing(Brokers([node.address for node in nodes])) as brokers:
            check_equal(brokers.feature_levels("millrace.version")[1], 1, "the level before the first use")
            check_equal({use(cluster, name) for name in "abcde"}, set(cluster.nodes), "coordinators that have created topics")
            check_equal(brokers.feature_levels("millrace.version")[1], 4, "the level afterwards")


def use(cluster, name):
    """Runs a group with an internal topic, and returns its coordinator."""
    with cluster.nodes[1].client(60) as connection:
        number = succeed(connection, "FindCoordinator", 3, Key=name)["NodeId"]
    with cluster.nodes[number].client(60) as connection:
        member = Member(Group(connection, name), "m")
        until("a join", lambda: not member.join({"SourceTopics": ["two"], "StateChangelogTopics": [{"Name": f"{name}-log"}]})["ErrorCode"], 30)
        settle(member)
    return number
