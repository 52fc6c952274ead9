"""Measures share groups beside Apache Kafka 4.4, and delayed records. Writes shares.md.

  drain     a group drains 4 partitions of 100-byte records: 4 or 16 members that fetch 500 records, and 16 that fetch 10. Fetches are limited
            to 64 KiB, which suits Kafka, and in one row to 50 MiB, the default of its consumer
  latency   produce to delivery at 1,000 and at 50,000 records/s, with 4 members
  lateness  how late records arrive at 10,000/s with random delays of 4 to 8 s, by header and through a schedule topic
  delayed   memory for 10 million records with random delays, in the same two ways

The brokers share one core and loadgen has the other. Millrace syncs each record and acknowledgement. Kafka runs with its defaults,
which sync nothing, and as "kafka-fsync" with log.flush.interval.messages=1. Unmeasured runs warm up the JVM.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import itertools
import json
import time

from amqp_loads import Figures
from brokers import Broker, Kafka
from paired import Build, Table, benchmark, parse_timed, parser_for
from queue_rows import LATENCY, RATE, titled

NAMES = ["drain", "latency", "lateness", "delayed"]
# Members, records and KiB in a fetch, records in a batch, records in all, and unmeasured runs.
DRAINS = [(16, 10, 64, 10, 50_000, 6), (4, 500, 64, 100, 1_000_000, 3), (16, 500, 64, 100, 1_000_000, 0), (4, 500, 51_200, 100, 500_000, 1)]
DELAYED = 10_000_000
TOPIC_NUMBERS = itertools.count()


class SyncingKafka(Kafka):
    name = "kafka-fsync"

    def command(self) -> list[str]:
        return [*super().command(), "--override", "log.flush.interval.messages=1"]


def new_topic(broker: Broker, *configs: str) -> str:
    name = f"bench-{next(TOPIC_NUMBERS)}"
    broker.tools.loadgen_text(["create-topic", "--bootstrap", broker.bootstrap, "--topic", name, "--partitions=4",
                               *(f"--config={config}" for config in configs)])
    return name


def share(broker: Broker, *arguments: object) -> Figures:
    return dict(json.loads(broker.tools.loadgen_text(["share", "--bootstrap", broker.bootstrap, "--broker-pid", broker.pid, *arguments])))


def drain(brokers: list[Broker], table: Table, repeats: int) -> None:
    for members, fetched, kib, batch, count, warmups in DRAINS:
        records = {broker: ["--topic", new_topic(broker), "--messages", count] for broker in brokers}
        for broker in brokers:
            share(broker, *records[broker], "--only=publish", "--batch", batch)
        brokers[0].tools.rest()
        load = ["--only=consume", "--members", members, "--max-records", fetched, "--max-bytes", kib << 10]
        for repeat in range(-warmups, repeats):
            results = {broker.name: titled(share(broker, *records[broker], *load), RATE) for broker in brokers}
            if repeat >= 0:
                table.compare(f"drain ({members} members, {fetched} records, {kib:,} KiB)", results)
            brokers.reverse()


def latency(brokers: list[Broker], table: Table, options: argparse.Namespace) -> None:
    for rate, repeat in itertools.product((50_000, 1000), range(-1, options.repeats)):
        load = ["--rate", rate, "--warmup=1", "--duration", options.seconds]
        results = {broker.name: titled(share(broker, "--topic", new_topic(broker), *load), LATENCY) for broker in brokers}
        if repeat >= 0:
            table.compare(f"latency ({rate:,}/s)", results)
        brokers.reverse()


def delaying(broker: Build, way: str) -> list[str]:
    """Creates the topics, and returns the arguments that name them."""
    if way == "header":
        return ["--topic", new_topic(broker, "millrace.queue.headers=true")]
    target = new_topic(broker)
    return ["--topic", target, "--schedule-topic", new_topic(broker, f"millrace.deliver.to={target}")]


def lateness(broker: Build, way: str, seconds: float) -> Figures:
    with broker.fresh():
        return titled(share(broker, *delaying(broker, way), "--rate=10000", "--delay-ms=8000", "--warmup=8", "--duration", seconds), LATENCY)


def delayed(broker: Build, way: str) -> Figures:
    with broker.fresh():
        topics, before, started = delaying(broker, way), broker.resident_bytes(), time.monotonic()
        share(broker, *topics, "--only=publish", "--size=16", "--batch=1000", "--messages", DELAYED, "--delay-ms=86400000")
        # These follow in every partition, so the engine has all delayed records when they arrive.
        share(broker, *topics, "--messages=400")
        seconds = time.monotonic() - started
        # Gauges are updated once a second.
        time.sleep(1.5)
        with_cache = broker.metric("millrace_queue_memory_bytes")
        # A store caches what it wrote for up to 10 s.
        time.sleep(11)
        return {"added per second": DELAYED / seconds, "queue memory after the load, MB": with_cache / 1e6,
                "queue memory at rest, MB": broker.metric("millrace_queue_memory_bytes") / 1e6,
                "growth of resident memory, MB": (broker.resident_bytes() - before) / 1e6}


def main() -> None:
    parser = parser_for("bench-shares", __doc__)
    parser.set_defaults(repeats=3)
    parser.add_argument("--only", nargs="+", choices=NAMES, default=NAMES, metavar="ROW")
    parser.add_argument("--no-kafka", action="store_true")
    options = parse_timed(parser, 2)
    with benchmark(options, "shares.md") as (builds, table):
        brokers: list[Broker] = [*builds]
        if not options.no_kafka and {"drain", "latency"} & set(options.only):
            brokers += [kind(builds[0].tools, options.port) for kind in (Kafka, SyncingKafka)]
        with contextlib.ExitStack() as stack:
            for number, broker in enumerate(brokers):
                broker.port += 2 * number
                stack.enter_context(broker.fresh())
            if "drain" in options.only:
                drain(brokers, table, options.repeats)
            if "latency" in options.only:
                latency(brokers, table, options)
        for way in ("header", "schedule topic"):
            if "lateness" in options.only:
                table.compare(f"lateness ({way})", {build.name: lateness(build, way, options.seconds) for build in builds})
            if "delayed" in options.only:
                table.compare(f"delayed ({way})", {build.name: delayed(build, way) for build in builds})


if __name__ == "__main__":
    main()
