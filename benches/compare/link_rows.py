"""Measures links: catching up from Kafka beside MirrorMaker 2, a long round trip, latency, and the time of a promotion. Writes links.md.

The source runs on the client's core, and the target on the broker's. In the row interference, the source gets the idle time of the
broker's core instead, so that it does not delay the client. MirrorMaker 2 writes to a second Kafka, and may use both cores.
Its rate is taken between 20 % and the end of each topic, after one topic as a warm-up. Needs java, mvn and kcat.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import importlib
import json
import os
import pathlib
import selectors
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

from brokers import BareDelivery, Broker, Kafka
from interference import WARMUP_SECONDS, add_pair, bare_disk_work, latency_ms, make_idle, reading
from limited_volume import add_volume_arguments, limited_volume
from paired import Build, Table, benchmark, parser_for

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "tests" / "conformance"))
families = importlib.import_module("suite.families")

RECORD_BYTES = 1000


class SecondKafka(Kafka):
    name, cluster_id = "kafka-target", "NkU3OEVBNTcwNTJENDM2Qg"


def millrace(broker: Broker, line: str, check: bool = True) -> Any:
    command = [str(broker.tools.millrace), *line.split(), "-b", broker.bootstrap, "--json"]
    return json.loads(subprocess.run(command, capture_output=True, check=check).stdout or "[]")


@contextlib.contextmanager
def as_source(broker: Broker) -> Iterator[None]:
    with broker.fresh():
        subprocess.run(["taskset", "-acp", broker.tools.client_core, str(broker.pid)], capture_output=True, check=False)
        yield


@contextlib.contextmanager
def running(command: Sequence[str], stdout: int = subprocess.DEVNULL) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=stdout, stderr=subprocess.DEVNULL, bufsize=0) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def delaying_proxy(build: Broker, *arguments: object) -> Iterator[None]:
    script = pathlib.Path(__file__).with_name("delaying_proxy.py")
    with running(["taskset", "-c", build.tools.client_core, sys.executable, *map(str, (script, *arguments))], subprocess.PIPE) as process:
        if not (process.stdout and process.stdout.readline()):
            raise SystemExit("the proxy did not start")
        yield


def fill(source: Broker, topic: str, partitions: int, records: int) -> None:
    millrace(source, f"topic create {topic} --partitions {partitions}")
    source.tools.loadgen("produce", source, ["--topic", topic, "--records", records, "--record-size", RECORD_BYTES, "--connections", 2])


def copying(target: Broker, topic: str, records: int, *other_pids: int) -> dict[str, float]:
    """The figures between the first look that finds a fifth of the records, and the first that finds all."""
    def until(wanted: float) -> tuple[float, float, float]:
        deadline = time.monotonic() + 300
        while (count := sum(it["end"] or 0 for it in millrace(target, f"topic describe {topic}", check=False))) < wanted:
            if time.monotonic() > deadline:
                raise SystemExit(f"{target.name} has only {count} records of {topic}")
            time.sleep(0.1)
        return count * RECORD_BYTES / 1e6, time.monotonic(), sum(time.clock_gettime((~pid << 3) | 2) for pid in (target.pid, *other_pids))
    megabytes, seconds, cpu = (after - before for before, after in zip(until(records / 5), until(records), strict=True))
    if not megabytes:
        raise SystemExit("the copy was too quick to measure; raise --records")
    return {"MB/s": megabytes / seconds, "CPU for each GB, s": 1000 * cpu / megabytes}


def until_caught_up(target: Broker, link: str) -> None:
    while [it["lag_records"] for it in millrace(target, f"link status {link}")["topics"]] != [0]:
        time.sleep(0.2)


def mirror_maker(source: Broker, target: Broker) -> list[str]:
    kinds = ("", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage.")
    settings = {"clusters": "a,b", "a.bootstrap.servers": source.bootstrap, "b.bootstrap.servers": target.bootstrap, "a->b.enabled": "true",
                "a->b.topics": "t.*", "b->a.emit.heartbeats.enabled": "false", "plugin.discovery": "service_load", "refresh.topics.interval.seconds": 1,
                "b.producer.batch.size": 1 << 18, "b.producer.linger.ms": 10, **{f"{kind}replication.factor": 1 for kind in kinds}}
    file = target.dir / "mirror-maker.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    classpath = families.java_classpath("platform-pom.xml", "WordCount")
    return ["java", "-Xmx1G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", classpath, "org.apache.kafka.connect.mirror.MirrorMaker", str(file)]


def catch_up(build: Build, _: Build, options: argparse.Namespace, table: Table) -> None:
    source, target = Kafka(build.tools, options.port + 20), SecondKafka(build.tools, options.port + 30)
    with as_source(source), target.fresh(), running(mirror_maker(source, target)) as maker:
        for topic in (f"t{number}" for number in range(options.repeats + 1)):
            maker.send_signal(signal.SIGSTOP)
            fill(source, topic, 6, options.records)
            maker.send_signal(signal.SIGCONT)
            theirs = copying(target, f"a.{topic}", options.records, maker.pid)
            with build.fresh():
                millrace(build, f"link create l --source {source.bootstrap} --topics {topic}")
                ours = copying(build, topic, options.records)
            if topic != "t0":
                table.compare("Catching up from Kafka", {"millrace": ours, "MirrorMaker": theirs})


def round_trip(build: Build, source: Build, options: argparse.Namespace, table: Table) -> None:
    port, rates = source.port + 5, {}
    source.settings = [f"advertised.listeners=PLAINTEXT://127.0.0.1:{port}", f"millrace.memory.per.shard.bytes={options.source_memory}"]
    with as_source(source):
        with delaying_proxy(build, port, source.port, 0):
            fill(source, "t", 64, options.records)
        for _ in range(options.repeats):
            for ms in (0, 50):
                with delaying_proxy(build, port, source.port, ms), build.fresh():
                    millrace(build, f"link create l --source {source.bootstrap}")
                    rates[ms] = copying(build, "t", options.records)["MB/s"]
                table.add(f"64 partitions through a proxy, round trip of {ms} ms: MB/s", build.name, rates[ms])
            table.add("The rate with 50 ms relative to that without", build.name, rates[50] / rates[0])


def added_ms(build: Build, source: Build) -> list[float]:
    """How much later each record of 3,000 a second reaches a consumer of the mirror than one of the source."""
    arrivals: tuple[list[float], list[float]] = ([], [])
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for broker, times in zip((source, build), arrivals, strict=True):
            reader = stack.enter_context(running(["kcat", "-Cqu", "-b", broker.bootstrap, "-t", "live", "-o", "end", "-f", "."], subprocess.PIPE))
            selector.register(reader.stdout or -1, selectors.EVENT_READ, times)
        time.sleep(1.5)
        stack.enter_context(build.tools.loadgen_beside("produce", source, ["--topic", "live", "--rate", 3000, "--duration", 3]))
        while ready := selector.select(1):
            for key, _ in ready:
                key.data.extend([time.monotonic()] * len(os.read(key.fd, 1 << 16)))
    return [1000 * (later - first) for first, later in zip(*arrivals, strict=True)]


def latency(build: Build, source: Build, options: argparse.Namespace, table: Table) -> None:
    with as_source(source):
        source.create("live", 1)
        for _ in range(options.repeats):
            with build.fresh():
                millrace(build, f"link create live --source {source.bootstrap} --topics live")
                until_caught_up(build, "live")
                added = statistics.quantiles(added_ms(build, source), n=100)
            table.add("Added at 3,000 records/s: p50, ms", build.name, added[49])
            table.add("Added at 3,000 records/s: p99, ms", build.name, added[98])


def interference(build: Build, source: Build, options: argparse.Namespace, table: Table) -> None:
    """Beside the bare broker, one program fetches as much from the same source, and another writes as much without syncing."""
    bare, seconds, mb = BareDelivery(build.tools, build.port), 2, 50
    volume = limited_volume(build.tools.work_dir, options.gib, options.iops, options.mib << 20) if options.volume else contextlib.nullcontext()
    with volume, as_source(source):
        fill(source, "old", 6, 400_000)
        make_idle(source)
        for _ in range(options.repeats):
            with build.fresh():
                build.create("latency", 6)
                latency_ms(build, 1)
                calm = latency_ms(build, seconds)
                millrace(build, f"link create old --source {source.bootstrap} --topics old --throttle {mb * 1_000_000}")
                began = time.monotonic()
                table.add("first seconds of the catch-up: p99, ms", build.name, latency_ms(build, seconds)["p99"])
                add_pair(table, build.name, "catch-up", calm, latency_ms(build, seconds))
                copied = sum(it["end"] for it in millrace(build, "topic describe old")) * RECORD_BYTES / 1e6
                table.add("catch-up: rate reached, MB/s", build.name, copied / (time.monotonic() - began))
            with bare.fresh():
                calm = latency_ms(bare, seconds)
                both = 2 * (seconds + WARMUP_SECONDS)
                with bare_disk_work(build.tools, both, 0, mb, 0), reading(source, both, mb * 1000) as reached:
                    table.add("first seconds of the catch-up: p99, ms", bare.name, latency_ms(bare, seconds)["p99"])
                    add_pair(table, bare.name, "catch-up", calm, latency_ms(bare, seconds))
                table.add("catch-up: rate reached, MB/s", bare.name, *reached)


def promotion(build: Build, source: Build, options: argparse.Namespace, table: Table) -> None:
    with as_source(source):
        fill(source, "t", 1000, 70_000)
        for command in ("promote l", "failover l --accept-data-loss") * options.repeats:
            with build.fresh():
                millrace(build, f"link create l --source {source.bootstrap}")
                until_caught_up(build, "l")
                began = time.monotonic()
                millrace(build, f"link {command}")
                table.add(f"1,000 partitions: {command.split()[0]}, s", build.name, time.monotonic() - began)


ROWS = {"catch-up": catch_up, "round-trip": round_trip, "latency": latency, "interference": interference, "promotion": promotion}


def main() -> None:
    parser = parser_for("bench links", __doc__)
    parser.add_argument("--only", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--records", type=int, default=600_000, help="in each topic that is caught up with")
    parser.add_argument("--source-memory", default="256MiB", help="for the row round-trip; a fetch response has at most a 64th of it")
    parser.add_argument("--volume", action="store_true", help="use a simulated cloud volume for the row interference; needs root")
    add_volume_arguments(parser)
    options = parser.parse_args()
    with benchmark(options, "links.md") as ((build, *_), table):
        for name in options.only:
            source = Build(build.tools, build.port + 10, "source", build.binary)
            source.cores = build.tools.client_core
            ROWS[name](build, source, options, table)


if __name__ == "__main__":
    main()
