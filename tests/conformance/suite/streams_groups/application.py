"""Kafka Streams with `group.protocol=streams` counts words exactly once on three brokers."""
import collections
import contextlib
import functools
import random

from .. import cluster_faults, families
from ..broker import binary, free_address
from ..cluster import Cluster, until
from ..java_tools import TOOLS, Tools
from ..releases import ReleaseBroker
from ..report import check, check_equal
from . import members

SETTINGS = members.SETTINGS | {"group.streams.max.size": 100, "group.streams.num.standby.replicas": 1, "group.streams.assignment.interval.ms": 1_000,
                               "group.streams.heartbeat.interval.ms": 500, "group.streams.session.timeout.ms": 10_000}
PARTITIONS = 4


class LoopbackNode(ReleaseBroker):
    def __init__(self, executable, cluster, number, _):
        address = cluster.bootstrap.split(",")[number - 1]
        super().__init__(cluster.home / f"data{number}", {**cluster.settings, "node.id": number}, cluster.home / f"{number}.log", address)
        self.id, self.arguments, self.executable = number, ["--join", cluster.bootstrap], executable

    def is_running(self):
        return self.process is not None and self.process.poll() is None


def loopback_cluster(executable):
    cluster = Cluster(3, functools.partial(LoopbackNode, executable), SETTINGS)
    cluster.bootstrap = ",".join(free_address() for _ in range(3))
    return cluster


class Application:
    def __init__(self, cluster, tools):
        self.cluster, self.tools, self.instances, self.written = cluster, tools, {}, collections.Counter()
        for topic in ("lines", "counts"):
            cluster.create_topic(topic, PARTITIONS)

    def start(self, number):
        arguments = [self.cluster.bootstrap, str(self.cluster.home / f"state{number}"), str(number)]
        self.instances[number] = self.cluster.program("streams", [*families.java_command("streams-pom.xml", "StreamsMember"), *arguments])

    def counts(self):
        return collections.Counter({word: int(count) for word, count in (line.split(":") for line in self.cluster.read("counts"))})

    def keep_busy(self):
        """Returns when the application has committed a part of some new lines."""
        before, lines = self.written.total(), [[f"w{random.randrange(100)}" for _ in range(5)] for _ in range(4_000)]
        self.written.update(word for line in lines for word in line)
        self.cluster.write("lines", (f"{number}:{' '.join(line)}" for number, line in enumerate(lines)))
        counted = until("some of the new words", lambda: max(0, self.counts().total() - before), 300, 0.5)
        return f"{self.written.total() - before - counted} words were open"

    def check_counts(self):
        until("all words", lambda: self.counts() >= self.written, 300, 1)
        check_equal(self.counts(), self.written, "the counts")
        standbys = PARTITIONS * (len(self.instances) - 1)
        wanted = {"name": "metadata", "hosts": len(self.instances), "active": 2 * PARTITIONS, "standby": standbys}
        until(f"every instance knows {wanted}", lambda: all(it.events("metadata")[-1:] == [wanted] for it in self.instances.values()), 180)

    def two_instances_count(self):
        for number in (1, 2):
            self.start(number)
        self.keep_busy()
        self.check_counts()

    def through(self, fault):
        busy = self.keep_busy()
        fault()
        self.cluster.until_whole()
        self.check_counts()
        return busy

    def an_instance_is_killed(self):
        return self.through(self.instances.pop(1).close)

    def the_instance_returns(self):
        return self.through(lambda: self.start(1))

    def the_coordinator_is_killed(self):
        with self.cluster.nodes[1].client() as connection:
            node = self.cluster.nodes[members.succeed(connection, "FindCoordinator", 3, Key="words")["NodeId"]]
        return self.through(lambda: cluster_faults.kill(self.cluster, [node], self.check_counts))

    def all_brokers_and_an_instance_are_killed(self):
        def fault():
            cluster_faults.kill(self.cluster, list(self.cluster.nodes.values()), self.instances[2].close)
            self.start(2)
        return self.through(fault)

    def tool(self, arguments, *expected):
        output = self.tools.client(TOOLS + "streams.StreamsGroupCommand", *arguments.split())
        check(all(it in output for it in expected), f"kafka-streams-groups {arguments} lacks one of {expected}:\n{output}")
        return output

    def the_tool_describes(self):
        until("a stable group", lambda: "Stable" in self.tool("--list --state", "words"))
        self.tool("--describe --group words --state --verbose", "Stable")
        self.tool("--describe --group words --members --verbose", "ACTIVE", "STANDBY")
        self.tool("--describe --group words --offsets --verbose", "lines", "words-counts-repartition")
        until("the topology description", lambda: "KSTREAM-SINK" in self.tool("--describe --group words --topology"), 90, 2)

    def a_failure_stops_every_instance(self):
        self.cluster.write("lines", ["0:fail"])
        until("the end of all instances", lambda: all(it.process.poll() is not None for it in self.instances.values()))
        check_equal(self.counts(), self.written, "the counts")
        return f"{self.written.total()} words counted exactly once"

    def the_tool_resets_and_deletes(self):
        until("an empty group", lambda: "Empty" in self.tool("--list --state", "words"), 60, 1)
        self.tool("--reset-offsets --group words --input-topic lines --to-earliest --execute", "NEW-OFFSET", "lines")
        self.tool("--delete-offsets --group words --input-topic lines", "Successful")
        self.tool("--delete --group words --delete-all-internal-topics", "successful")
        check("words" not in self.tool("--list"), "the group is still listed")
        until("no internal topics", lambda: "words-" not in str(self.cluster.command("topic", "list")), 30)


def run(report):
    families.kcat()
    with loopback_cluster(binary()) as cluster, contextlib.closing(Tools(cluster.bootstrap, "")) as tools:
        app = Application(cluster, tools)
        steps = [app.two_instances_count, app.the_tool_describes, app.an_instance_is_killed, app.the_instance_returns, app.the_coordinator_is_killed,
                 app.all_brokers_and_an_instance_are_killed, app.a_failure_stops_every_instance, app.the_tool_resets_and_deletes]
        if not all(report.case(f"Kafka Streams: {step.__name__.replace('_', ' ')}", step) for step in steps):
            print(cluster.logs(), *(it.out.read_text()[-300:] + it.err.read_text()[-4000:] for it in app.instances.values()), sep="\n")
