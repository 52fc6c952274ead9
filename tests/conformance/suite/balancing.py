"""A cluster on loopback for the balancer's tests and benchmark. It needs no root."""
import re

from . import families
from .acl_matrix import PASSWORD, logged_in
from .broker import Broker, free_address
from .cluster import Cluster, until
from .schemas import call
from .secured import AUTHORIZER, PLAIN

TOPIC, RESOURCE_TYPE = "skewed", 103
# Each partition's share of the records. Broker 1 leads the first eight.
WEIGHTS = [12, 10, 8, 7, 6, 5, 4, 4, 3, 3, 3, 2, 2, 2, 2, 2, 1, 1, 1, 1, 1, 1, 1, 1]
LEADERS = [1] * 8 + [2, 3] * 8


def settings(**values):
    """`window_ms=1` stands for `millrace.balancer.window.ms=1`."""
    return {"millrace.balancer." + key.replace("_", "."): value for key, value in values.items()}


class LocalNode(Broker):
    def __init__(self, cluster, number, _disk_mib):
        address = cluster.bootstrap.split(",")[number - 1] if number <= cluster.count else None
        own = {**cluster.settings, "node.id": number, **{f"millrace.{name}.listen": "" for name in ("amqp", "mqtt", "management")}}
        super().__init__(cluster.home / f"data{number}", own, address=address, cores=cluster.cores, prefix=cluster.prefix)
        self.id, self.arguments = number, ["--join", cluster.bootstrap]
        if "sasl.enabled.mechanisms" in own:
            self.users = free_address()
            self.arguments += ["--listen", f"SASL_PLAINTEXT://{self.users}"]

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def metric(self, name):
        return sum(map(float, re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", self.admin("/metrics")[1])))


class LocalCluster(Cluster):
    def __init__(self, own_settings, cores="0,1", prefix=()):
        super().__init__(3, LocalNode, own_settings)
        self.bootstrap, self.cores, self.prefix = ",".join(free_address() for _ in range(3)), cores, prefix

    def configure(self, **values):
        self.command("config", "set", *(f"{key}={value}" for key, value in settings(**values).items()))

    def create_assigned(self, topic, replicas):
        assignments = [{"PartitionIndex": index, "BrokerIds": brokers} for index, brokers in enumerate(replicas)]
        with self.nodes[1].client(60) as connection:
            call(connection, "CreateTopics", 7, timeoutMs=60_000,
                 Topics=[{"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}])
        until(f"{topic} everywhere", lambda: all(self.ask("partitions", "--topic", topic, at=node) for node in self.nodes.values()))

    def skewed_load(self):
        self.create_assigned(TOPIC, [[leader, *{1, 2, 3} - {leader}] for leader in LEADERS])
        load = self.driver(TOPIC, families.python("skewed_load.py"))
        load.call("skew", weights=WEIGHTS)
        return load

    def until_status(self, what, condition, timeout_s=120, pause_s=0.25):
        status = {}

        def holds():
            status.update(self.ask("balancer"))
            return condition(status)
        try:
            until(what, holds, timeout_s, pause_s)
        except Exception:
            print(status, self.logs(), sep="\n")
            raise
        return status

    def placement(self, *options):
        return {(row["topic"], row["partition"]): (row["leader"], row["replicas"]) for row in self.ask("partitions", *options)}

    def busiest(self, consumers):
        """The traffic of the busiest broker as a multiple of the mean, from the known load and not from the balancer's figures."""
        traffic = dict.fromkeys(self.nodes, 0)
        for (_, partition), (leader, replicas) in self.placement("--topic", TOPIC).items():
            for node in replicas:
                traffic[node] += WEIGHTS[partition] * (len(replicas) + consumers if node == leader else 1)
        return max(traffic.values()) * len(traffic) / sum(traffic.values())


def plan_obeys_acls(prefix=(), client_id="raw"):
    """Whether the plan hides a topic that the client may not describe, and cannot be applied without Alter on the cluster."""
    secured = {"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS", "sasl.enabled.mechanisms": "PLAIN", "min.insync.replicas": 1,
               "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} user_viewer="{PASSWORD}";'}
    with LocalCluster({**secured, **settings(window_ms=1_000, min_disk_bytes=0)}, "0", prefix) as cluster:
        cluster.create_assigned("hidden", [[1]] * 6)
        cluster.write("hidden", [f"{key}:value" for key in range(100)])
        plan = cluster.until_status("a plan", lambda it: it["plan"])["plan_id"]
        cluster.command("acl", "allow", "viewer", "DescribeConfigs,AlterConfigs", "--cluster", at=cluster.nodes[2])
        resource = {"ResourceType": RESOURCE_TYPE, "ResourceName": ""}
        with logged_in(cluster.nodes[2].users, "viewer") as connection:
            shown = str(call(connection, "DescribeConfigs", 4, client_id=client_id, Resources=[resource]))
            applied = call(connection, "IncrementalAlterConfigs", 1, client_id=client_id,
                           Resources=[{**resource, "Configs": [{"Name": "apply", "Value": plan}]}])
        return "plan_id" in shown and "hidden" not in shown and applied["Responses"][0]["ErrorCode"] == 31
