"""Several brokers, each on a host of its own (network.py): Millrace's, or Apache Kafka's to compare with."""
import contextlib
import json
import pathlib
import shutil
import subprocess
import tempfile
import time

from . import wire
from .broker import PROFILE, Broker, binary
from .disk import Disk, run
from .driver import Driver
from .families import java_classpath
from .network import Host
from .report import Failure, check, check_equal

SETTINGS = {
    **PROFILE, "default.replication.factor": "3", "min.insync.replicas": "2", "offsets.topic.num.partitions": "5",
    "transaction.state.log.num.partitions": "5", "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
}
ALONE = {"default.replication.factor": 1, "min.insync.replicas": 1, "offsets.topic.replication.factor": 1,
         "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1}
# For small disks.
SMALL = {"millrace.memory.per.shard.bytes": "64MiB", "millrace.disk.reserve.bytes": "32MiB", "log.segment.bytes": "1MiB",
         "millrace.journal.bytes.per.shard": "4MiB"}
# Who calls itself so may read from any replica.
DEBUGGING_REPLICA = -2


def until(what, condition, patience_s=120, pause_s=0.1):
    """Waits until `condition` returns something, and returns that."""
    deadline = time.monotonic() + patience_s
    while not (found := condition()):
        check(time.monotonic() < deadline, f"not within {patience_s} s: {what}")
        time.sleep(pause_s)
    return found


def wait_for_backlog(is_complete, arrived, pause_s=0.1):
    """Returns when `is_complete`, or after a minute in which the count of distinct messages, `arrived`, has not grown.

    A deadline for the whole backlog would report a busy machine's last messages as lost.
    """
    before = None
    while (count := arrived()) != before:
        before = count
        with contextlib.suppress(Failure):
            until("all messages", is_complete, 60, pause_s)
            return


def go_on(load):
    """Waits until cluster_load.py has more records of each partition acknowledged than can have been on their way."""
    def acked():
        seen = load.call("look")
        check(not seen["wrong"], seen["wrong"])
        return seen["acked"]
    before = acked()
    until("acknowledgements", lambda: all(now > then + 20 for now, then in zip(acked(), before)), 60)


class Node(Broker):
    """A Millrace on its host, and on a disk of its own if `disk_mib` says so."""

    def __init__(self, cluster, number, disk_mib):
        self.id, self.host = number, Host(cluster.hosts_before + number)
        self.disk = Disk(disk_mib, volatile=True) if disk_mib else None
        settings = {**cluster.settings, "node.id": number, "broker.rack": f"rack{number}"}
        super().__init__((self.disk.mount_point if self.disk else cluster.home) / f"data{number}", settings, cluster.home / f"{number}.log",
                         f"{self.host.ip}:9092", prefix=self.host.prefix)
        self.admin_address = f"{self.host.ip}:9644"
        self.arguments = ["--join", cluster.bootstrap] if cluster.count > 1 else []
        self.founders, self.hosts_before = range(1, cluster.count + 1), cluster.hosts_before

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def close(self):
        super().close()
        self.host.close()
        if self.disk:
            self.disk.close()


class KafkaNode(Node):
    """An Apache Kafka that is broker and controller."""

    def command(self):
        ip, file = self.host.ip, self.data_dir.with_suffix(".properties")
        settings = {
            "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER", "log.dirs": self.data_dir,
            "controller.quorum.voters": ",".join(f"{n}@10.77.0.{self.hosts_before + n}:9093" for n in self.founders),
            "listeners": f"PLAINTEXT://{ip}:9092,CONTROLLER://{ip}:9093", **self.settings,
        }
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        java = ["java", "-Xmx1G", "-Xms1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
                "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", java_classpath("tools-pom.xml", "ToolDriver")]
        if not self.data_dir.exists():
            run(*java, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(file))
        return [*java, "kafka.Kafka", str(file)]


class Program:
    """A client that runs by itself, with what it prints in files."""

    def __init__(self, command, path):
        self.out, self.err = path.with_suffix(".out"), path.with_suffix(".err")
        with open(self.out, "wb") as out, open(self.err, "wb") as err:
            self.process = subprocess.Popen(command, stdout=out, stderr=err, stdin=subprocess.DEVNULL)

    def events(self, name):
        """The lines of JSON with this name that it has printed so far."""
        return [json.loads(line) for line in self.out.read_text().split("\n")[:-1] if f'"{name}"' in line]

    def stop(self):
        self.process.terminate()
        self.process.wait(120)

    def close(self):
        self.process.kill()
        self.process.wait()


class Cluster:
    """Invariant: `close` leaves no process, mount or file."""

    # The options with which the `millrace` commands log in.
    login = ()

    def __init__(self, count, kind=Node, settings=None, disk_mib=0, hosts_before=0):
        """`hosts_before` leaves so many addresses to other clusters."""
        self.hosts_before = hosts_before
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="millrace-cluster-"))
        self.kind, self.settings, self.disk_mib = kind, {**SETTINGS, **(ALONE if count == 1 else {}), **(settings or {})}, disk_mib
        self.count, self.nodes, self.drivers = count, {}, []
        self.bootstrap = ",".join(f"10.77.0.{hosts_before + number}:9092" for number in range(1, count + 1))

    def __enter__(self):
        try:
            self.start(*[self.add(number) for number in range(1, self.count + 1)])
            self.until_whole()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        for each in [*self.drivers, *self.nodes.values()]:
            each.close()
        shutil.rmtree(self.home)

    def add(self, number):
        self.nodes[number] = self.kind(self, number, self.disk_mib)
        return self.nodes[number]

    @staticmethod
    def start(*nodes):
        for node, started in [(node, node.spawn()) for node in nodes]:
            node.until_answering(started)

    def driver(self, name, command):
        self.drivers.append(Driver(name, command, self.bootstrap, self.home / f"{name}.log"))
        return self.drivers[-1]

    def program(self, name, command):
        self.drivers.append(Program(command, self.home / f"{name}-{len(self.drivers)}"))
        return self.drivers[-1]

    def ask(self, *arguments, at=None):
        """What `millrace cluster` answers."""
        return self.command("cluster", *arguments, at=at)

    def write(self, topic, lines, at=None):
        """Writes each KEY:VALUE, or VALUE."""
        self.command("topic", "produce", topic, "--key-separator", ":", at=at, text="\n".join(lines))

    def read(self, topic, partition=-1):
        """KEY:VALUE of each committed record, as kcat reads them."""
        command = ["kcat", "-Ceq", "-K:", "-b", self.bootstrap, "-t", topic, "-p", str(partition), "-X", "fetch.wait.max.ms=10"]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=300).stdout.splitlines()

    def command(self, noun, *arguments, at=None, text=""):
        command = [binary(), noun, "--json", "--bootstrap", at.address if at else self.bootstrap, *self.login, *map(str, arguments)]
        done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=300)
        check(done.stdout, f"millrace {noun} {arguments}: {done.stderr}")
        return json.loads(done.stdout)

    def until_whole(self, patience_s=120):
        """Waits until every broker says that all serve, and all replicas are in sync."""
        told = None

        def says_so(node):
            nonlocal told
            check(node.is_running(), f"broker {node.id} has ended")
            try:
                told = self.ask(at=node)
            except Failure as failure:
                told = failure
                return False
            return (told["brokers"] == len(self.nodes) and told["voters"] >= min(len(self.nodes), 3)
                    and not told["fenced_brokers"] and not told["under_replicated"])
        try:
            until("a whole cluster", lambda: all(map(says_so, self.nodes.values())), patience_s)
        except Failure as failure:
            raise Failure(f"{failure}: {told}\n{self.logs()}") from failure

    def logs(self):
        return "\n".join(f"---- broker {node.id}\n{node.log_tail(12)}" for node in self.nodes.values())

    def create_topic(self, topic, partitions, configs=None):
        with next(iter(self.nodes.values())).client(timeout_s=120) as connection:
            check_equal(connection.create_topic(topic, partitions, configs, min(len(self.nodes), 3)), 0, f"creation of {topic}")
        until(f"{topic} everywhere", lambda: all(self.ask("partitions", "--topic", topic, at=node) for node in self.nodes.values()))

    def controller(self):
        return self.nodes[until("a controller", lambda: self.ask()["controller"])]

    def leader(self, topic):
        """One that leads something of the topic, and if there is such a one, is not the controller."""
        controller = self.controller()
        leaders = [self.nodes[row["leader"]] for row in self.ask("partitions", "--topic", topic)]
        return next((leader for leader in leaders if leader is not controller), controller)

    def check_replicas(self, topic):
        """All replicas come to have the same bytes; nobody writes any more."""
        def content(node, partition):
            batches, offset = [], 0
            with self.nodes[node].client() as connection:
                while more := list(wire.parse_batches(connection.fetch(topic, partition, offset, wait_ms=0, replica_id=DEBUGGING_REPLICA)[2])):
                    batches += [bytes(batch) for *_, batch in more]
                    offset = more[-1][0] + more[-1][1]
            return b"".join(batches)

        def are_same(row):
            contents = {content(node, row["partition"]) for node in row["replicas"]}
            return len(contents) == 1 and contents.pop()
        for row in self.ask("partitions", "--topic", topic):
            until(f"the same bytes on all of {row}", lambda row=row: are_same(row), 30)
