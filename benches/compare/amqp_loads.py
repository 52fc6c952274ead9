"""Runs one load on one broker or cluster, with loadgen or with RabbitMQ's PerfTest."""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import contextlib
import dataclasses
import json
import pathlib
import re
import statistics
import subprocess
import time
from collections.abc import Iterator

from amqp_brokers import CACHE, AmqpBroker, RabbitMq, until

QUEUE = "bench"
# The JVM compiles on the client's one core.
PERF_TEST_WARMUP_S = 5

Figures = dict[str, float]


@dataclasses.dataclass
class Load:
    """Both generators read these the same way. See `loadgen amqp --help`."""

    size: int = 1000
    confirms: int = 1000
    prefetch: int = 1000
    ack_every: int = 1
    rate: int | None = None

    def for_loadgen(self) -> list[str]:
        return [f"--{name.replace('_', '-')}={value}" for name, value in vars(self).items() if value is not None]

    def for_perf_test(self) -> list[str]:
        words = f"--size {self.size}" + (f" --rate {self.rate}" if self.rate else "")
        words += f" --confirm {self.confirms} --flag persistent" if self.confirms else ""
        words += f" --qos {self.prefetch} --multi-ack-every {self.ack_every}" if self.prefetch else " --autoack"
        return words.split()


def perf_test_libraries() -> pathlib.Path:
    pom = pathlib.Path(__file__).with_name("perf-test") / "pom.xml"
    libraries = CACHE / f"perf-test-{re.findall('<version>(.*)<', pom.read_text())[-1]}"
    if not (libraries / ".complete").exists():
        subprocess.run(["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={libraries}"], check=True)
        (libraries / ".complete").touch()
    return libraries


class Subject:
    """One column of the table: a cluster and a queue type."""

    def __init__(self, members: list[AmqpBroker], queue_type: str) -> None:
        self.members, self.queue_type, self.tools = members, queue_type, members[0].tools
        self.is_rabbitmq = isinstance(members[0], RabbitMq)
        self.name = f"RabbitMQ {queue_type}" if self.is_rabbitmq else members[0].name
        # The broker that leads the queue, and the one that clients connect to. They differ in a cluster.
        self.leader = self.gateway = members[0]

    def wait_until_whole(self) -> None:
        until(self.name, lambda: all(member.sees(len(self.members)) for member in self.members))

    def cpu_seconds(self) -> float:
        return sum(member.cpu_seconds() for member in self.members)

    def rest(self) -> None:
        """Waits, for 10 s at most, until the brokers have finished their background work."""
        for _ in range(50):
            before = self.cpu_seconds()
            time.sleep(0.2)
            if self.cpu_seconds() - before < 0.02:
                return

    @contextlib.contextmanager
    def queue(self, name: str = QUEUE) -> Iterator[None]:
        path = f"/queues/%2F/{name}"
        self.gateway.api("PUT", path, {"durable": True, "arguments": {"x-queue-type": self.queue_type}})
        try:
            if len(self.members) > 1:
                by_name = {member.api("GET", "/overview")["node"]: member for member in self.members}
                self.leader = by_name.pop(self.gateway.api("GET", path)["node"])
                self.gateway = by_name.popitem()[1]
            yield
        finally:
            self.gateway.api("DELETE", path)
            self.rest()

    @contextlib.contextmanager
    def delayed_exchange(self) -> Iterator[str]:
        definition = {"type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "fanout"}}
        with self.queue():
            self.gateway.api("PUT", "/exchanges/%2F/delayed", definition)
            self.gateway.api("POST", f"/bindings/%2F/e/delayed/q/{QUEUE}", {})
            yield "delayed"
            self.gateway.api("DELETE", "/exchanges/%2F/delayed")

    def loadgen(self, *arguments: object, with_cpu: bool = True) -> Figures:
        pids = [f"--broker-pid={member.pid}" for member in self.members if with_cpu]
        return dict(json.loads(self.tools.loadgen_text([*arguments, "--address", self.gateway.amqp_address, *pids])))

    def messages(self, load: Load, *arguments: object, queue: str = QUEUE, with_cpu: bool = True) -> Figures:
        return self.loadgen("amqp", "--queue", queue, *load.for_loadgen(), *arguments, with_cpu=with_cpu)

    def perf_test(self, load: Load, seconds: float, *arguments: str) -> Figures:
        """PerfTest reports each second. The latencies here are the medians of those reports."""
        command = ["taskset", "-c", self.tools.client_core, "java", "-Xms1G", "-Xmx1G", "-cp", f"{perf_test_libraries()}/*",
                   "com.rabbitmq.perf.PerfTest", "--uri", f"amqp://guest:guest@{self.gateway.amqp_address}", "--predeclared",
                   "--queue", QUEUE, "--exchange", "amq.direct", "--time", str(int(seconds) + 60), *load.for_perf_test(), *arguments]
        samples: list[tuple[float, ...]] = []
        latencies, count, previous_s, line = [], 0.0, 0.0, ""
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client, contextlib.ExitStack() as stack:
            stack.callback(client.kill)
            for line in client.stdout or ():
                if not (found := re.search(r"time:? ([\d.]+) ?s.*received: ([\d.]+)", line)):
                    continue
                now_s, rate = map(float, found.groups())
                count, previous_s = count + rate * (now_s - previous_s), now_s
                if samples and (found := re.search(r"consumer latency: \d+/(\d+)/\d+/\d+/(\d+)", line)):
                    latencies.append([int(microseconds) / 1000 for microseconds in found.groups()])
                if round(now_s) >= PERF_TEST_WARMUP_S:
                    samples.append((now_s, count, self.cpu_seconds(), time.clock_gettime((~client.pid << 3) | 2)))
                    if round(now_s - samples[0][0]) >= seconds:
                        break
        if len(samples) < 2 or samples[0][1] == count:
            raise RuntimeError(f"PerfTest received no messages from {self.name}: {line}")
        elapsed, count, broker, client_cpu = (last - first for first, last in zip(samples[0], samples[-1]))
        return {"per_second": count / elapsed, "broker_cpu_us_each": 1e6 * broker / count,
                "broker_cpu_percent": 100 * broker / elapsed, "client_cpu_percent": 100 * client_cpu / elapsed,
                **dict(zip(("p50_ms", "p99_ms"), map(statistics.median, zip(*latencies))))}
