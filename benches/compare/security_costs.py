"""Measures what TLS, ACLs, handshakes and the epoll backend cost. Writes security.md.

  tls-produce, tls-fetch  Millrace beside Kafka, both with TLS 1.3, AES-128-GCM and the same certificate
  epoll                   the epoll backend beside io_uring and Kafka, on plain listeners
  plain                   plain listeners beside the binaries of --baseline
  acls                    instructions for each one-record request with 10,000 ACLs and with one; needs valgrind
  handshakes              latency at 500 records/s with and without 1,000 TLS handshakes a second

The brokers have one core and the clients the other. Millrace syncs before it acknowledges, and Kafka does not. Subjects take turns, and
a ratio compares runs of the same repeat. Cells are medians with their ranges. $KAFKA_LIBS can name a directory with Kafka's jars.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import functools
import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import paced_device
from brokers import Broker
from paired import Build, Table, benchmark, parse_timed, parser_for
from raw_clients import create_acls, steady_latencies
from request_costs import LOADS
from tls_brokers import KEYS, Stores, TlsKafka, TlsMillrace, tls_address

ROWS = ["tls-produce", "tls-fetch", "epoll", "plain", "acls", "handshakes"]
WITH_KAFKA = {"tls-produce", "tls-fetch", "epoll"}
# The ACLs of the measured topic decide, while the script may create topics and ACLs.
AUTHORIZER = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found=true"]
STEADY_RATE = 500
HANDSHAKE_RATE = 1000
COUNTED_REQUESTS = 3000
# Figures about the run itself, which get no ratio.
CLIENT_CPU, HANDSHAKES = "client's CPU, %", "achieved handshakes/s"

Figures = dict[str, float]


class Counted(Build):
    """A broker under callgrind, which cannot run io_uring. CPU times vary too much to show a difference of 2 %."""

    def command(self) -> list[str]:
        counter = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={self.dir}/counts", "--trace-children=yes"]
        return [*counter, *super().command(), "--set", "millrace.io.backend=epoll"]

    def instructions(self) -> int:
        """Those in user space since the last call."""
        subprocess.run(["callgrind_control", "--dump", str(self.pid)], check=True, capture_output=True)
        [dump] = self.dir.glob("counts.*")
        [count] = re.findall(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)
        dump.unlink()
        return int(count)


class Comparison:
    def __init__(self, options: argparse.Namespace, builds: list[Build], table: Table) -> None:
        self.options, self.table, self.tools = options, table, builds[0].tools
        self.stores = Stores(self.tools.work_dir, options.key)
        self.millrace = TlsMillrace(self.tools, options.port, self.stores)
        self.epoll = Build(self.tools, options.port + 3, "epoll", self.tools.millrace)
        self.epoll.settings = ["millrace.io.backend=epoll"]
        if "epoll" in options.only:
            self.millrace.settings.append("millrace.io.backend=io_uring")
        self.baselines = [Build(self.tools, options.port + 9 + 2 * at, it.name, it.binary) for at, it in enumerate(builds[1:])]
        for build in (self.millrace, self.epoll, *self.baselines):
            build.settings.append("log.segment.delete.delay.ms=1000")
        self.warmup = options.seconds / 4

    def run(self) -> None:
        only = set(self.options.only)
        kafka = [TlsKafka(self.tools, self.options.port + 6, self.stores)] if only & WITH_KAFKA and not self.options.no_kafka else []
        epoll, baselines = [self.epoll] * ("epoll" in only), self.baselines * ("plain" in only)
        with contextlib.ExitStack() as stack:
            for broker in (self.millrace, *kafka, *epoll, *baselines):
                stack.enter_context(broker.fresh())
            if "tls-produce" in only:
                self.produce("TLS produce", [self.millrace, *kafka], "batches", tls=True)
            if "tls-fetch" in only:
                self.fetch("TLS fetch", [self.millrace, *kafka], tls=True)
            if epoll or baselines:
                subjects = [self.millrace, *epoll, *(kafka if epoll else []), *baselines]
                self.produce("plain, 64 KiB batches", subjects, "batches", tls=False)
                self.produce("plain, one-record requests", subjects, "single", tls=False)
            if baselines:
                self.fetch("plain fetch", [self.millrace, *baselines], tls=False)
        if "acls" in only:
            self.in_turns("10,000 ACLs", {"millrace": lambda: self.with_acls(10_000), "one ACL": lambda: self.with_acls(1)})
        if "handshakes" in only:
            self.handshakes()

    def in_turns(self, title: str, subjects: Mapping[str, Callable[[], Figures]]) -> None:
        """Measure each subject once in each repeat, in an order that changes."""
        names, end = list(subjects), time.monotonic() + self.options.kafka_warmup
        while "kafka" in subjects and time.monotonic() < end:
            subjects["kafka"]()
        pairs = [("millrace", other) for other in names[1:] if other != "epoll"]
        pairs += [("epoll", other) for other in ("millrace", "kafka") if {"epoll", other} <= set(names)]
        for repeat in range(self.options.repeats):
            first = repeat % len(names)
            figures = {name: subjects[name]() for name in names[first:] + names[:first]}
            for measure in figures["millrace"]:
                for name in names:
                    self.table.add(f"{title}: {measure}", name, figures[name][measure])
                for name, other in pairs:
                    if measure not in (CLIENT_CPU, HANDSHAKES) and figures[other][measure]:
                        self.table.add(f"{title}: {measure}, ratio to {other}", name, figures[name][measure] / figures[other][measure])

    def connection(self, broker: Broker, tls: bool) -> list[object]:
        return ["--bootstrap", tls_address(broker), "--command-config", self.stores.client] if tls else ["--bootstrap", broker.bootstrap]

    def load(self, mode: str, broker: Broker, tls: bool, *arguments: object) -> Any:
        return json.loads(self.tools.loadgen_text([mode, "--json", "--broker-pid", broker.pid, *self.connection(broker, tls), *arguments]))

    def timed(self, mode: str, broker: Broker, tls: bool, arguments: Sequence[object], by_request: bool = False) -> Figures:
        os.sync()
        report = self.load(mode, broker, tls, *arguments, "--warmup", self.warmup, "--duration", self.options.seconds)
        client = {CLIENT_CPU: 100 * report["own_cpu_s"] / report["elapsed_s"]}
        if by_request:
            return {"requests/s": report["requests_per_s"], "CPU µs per request": report["broker"]["cpu_us_per_request"], **client}
        return {"MB/s": report["mb_per_s"], "CPU s per GB": report["broker"]["cpu_s_per_gb"], **client}

    @contextlib.contextmanager
    def topic(self, broker: Broker) -> Iterator[str]:
        name = f"load-{time.monotonic_ns()}"
        self.tools.loadgen_text(["create-topic", "--bootstrap", broker.bootstrap, "--topic", name, "--partitions", 6])
        yield name
        self.tools.loadgen_text(["delete-topic", "--bootstrap", broker.bootstrap, "--topic", name])
        # Its files go before the next sync would write them, and not during the next run.
        end = time.monotonic() + 30
        while any(broker.dir.glob(f"data/{name}-*")) and time.monotonic() < end:
            time.sleep(0.05)

    def produce(self, title: str, brokers: Sequence[Broker], load: str, tls: bool) -> None:
        def measure(broker: Broker) -> Figures:
            with self.topic(broker) as topic:
                return self.timed("produce", broker, tls, ["--topic", topic, *LOADS[load].arguments], by_request=load == "single")

        self.in_turns(title, {broker.name: functools.partial(measure, broker) for broker in brokers})
        if load == "batches":
            os.sync()
            self.table.add(f"{title}: MB/s", "bare device", paced_device.bandwidth(self.tools.work_dir))

    def fetch(self, title: str, brokers: Sequence[Broker], tls: bool) -> None:
        with contextlib.ExitStack() as stack:
            subjects = {}
            for broker in brokers:
                topic = ["--topic", stack.enter_context(self.topic(broker))]
                written = self.load("produce", broker, tls, *topic, "--records", self.options.fetch_records, "--connections", 6, "--duration", 120)
                # Millrace caches what is read for the second time.
                for _ in range(2):
                    self.load("consume", broker, tls, *topic, "--expect-records", written["acked_in_all"])
                arguments = [*topic, "--no-verify", "--repeat", "--connections", 2]
                subjects[broker.name] = functools.partial(self.timed, "consume", broker, tls, arguments)
            self.in_turns(title, subjects)

    def with_acls(self, count: int) -> Figures:
        broker = Counted(self.tools, self.options.port, "acls", self.tools.millrace)
        broker.settings = AUTHORIZER
        produce = functools.partial(self.load, "produce", broker, False, "--topic", "load", "--batch-records", 1, "--connections", 1,
                                    "--in-flight", 1, "--records", COUNTED_REQUESTS, "--duration", 120)
        with broker.fresh():
            broker.create("load", 6)
            create_acls(broker.bootstrap, "load", count)
            produce()
            broker.instructions()
            requests = produce()["acked_in_all"]
            return {"instructions per request": broker.instructions() / requests}

    def handshakes(self) -> None:
        seconds = 2 * self.options.seconds
        # At idle priority, so that it gives way to the steady client on their core.
        storm = ["chrt", "--idle", 0, self.tools.loadgen_bin, "handshakes", *self.connection(self.millrace, tls=True),
                 "--rate", HANDSHAKE_RATE, "--duration", 2 * self.warmup + seconds]

        def steady() -> Figures:
            all_latencies = steady_latencies(tls_address(self.millrace), self.stores.certificate, "steady", STEADY_RATE, self.warmup + seconds)
            latency = paced_device.percentiles(all_latencies[int(STEADY_RATE * self.warmup):])
            return {"p50, µs": latency["p50"], "p99, µs": latency["p99"], HANDSHAKES: 0}

        def disturbed() -> Figures:
            with subprocess.Popen([str(part) for part in storm], stdout=subprocess.PIPE) as process:
                figures, achieved = steady(), process.communicate()[0]
            if process.returncode != 0:
                raise SystemExit("loadgen handshakes failed")
            return figures | {HANDSHAKES: float(achieved)}

        with self.millrace.fresh():
            self.millrace.create("steady", 1)
            subprocess.run(["taskset", "-pc", self.tools.client_core, str(os.getpid())], check=True, stdout=subprocess.DEVNULL)
            self.in_turns(f"beside handshakes, {self.options.key}", {"millrace": disturbed, "no handshakes": steady})


def main() -> None:
    parser = parser_for("bench-security", __doc__)
    parser.add_argument("--only", type=lambda text: text.split(","), metavar="ROW,...", help="default: all; plain only with --baseline")
    parser.add_argument("--no-kafka", action="store_true", help="leave Kafka out")
    parser.add_argument("--kafka-warmup", type=float, default=30, help="seconds of unmeasured runs before each of Kafka's four loads")
    parser.add_argument("--fetch-records", type=int, default=500_000, help="records of 1 KB in the topic that is read again and again")
    parser.add_argument("--key", choices=list(KEYS), default="p256", help="the type of the brokers' key")
    options = parse_timed(parser, seconds=2)
    options.only = options.only or [row for row in ROWS if row != "plain" or options.baseline]
    if not set(options.only) <= set(ROWS):
        parser.error(f"the rows are {','.join(ROWS)}")
    if "plain" in options.only and not options.baseline:
        parser.error("the row plain needs --baseline")
    if options.profile:
        parser.error("this benchmark does not write profiles")
    with benchmark(options, "security.md") as (builds, table):
        Comparison(options, builds, table).run()


if __name__ == "__main__":
    main()
