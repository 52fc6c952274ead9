"""Measures the broker's CPU time for a request whose partition is on its connection's shard, and for one whose partition is not.

The broker has two shards, and one of them shares its core with the client. One connection sends one 1 KB record in each request to one partition.
The kernel chooses the connection's shard, so runs are repeated until there are enough of both kinds. Then the partition
moves back and forth under 1,000 requests/s, and the pauses are taken from the broker's log. The bare broker
gets the same loads, with its writes on the thread that receives them and on a second one. Writes shard-hops.md.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import collections
import itertools
import os
import re
import subprocess
import time
from typing import Any

from brokers import BareLogs
from paired import Build, Table, benchmark, parse_timed, parser_for

LOADS = {"1,000/s": ["--rate", 1000], "16 in flight": ["--in-flight", 16]}
# Metrics are published once a second.
PUBLISHED_SECONDS = 1.1
TRIES_PER_REPEAT = 8


class BareShards(BareLogs):
    """A bare broker that may write on a second thread."""

    hops = False

    def command(self) -> list[str]:
        return [*super().command(), *(["--hop"] if self.hops else [])]


def produce(broker: Build | BareShards, load: list[object], seconds: float) -> Any:
    return broker.tools.loadgen("produce", broker, [
        "--topic", "hop", "--partitions", 1, "--record-size", 1000, "--batch-records", 1, "--warmup", 0.3, "--duration", seconds, *load])


def measure_bare(bare: BareShards, repeats: int, seconds: float, table: Table) -> None:
    for (title, load), _, hops in itertools.product(LOADS.items(), range(repeats), (False, True)):
        bare.hops = hops
        with bare.fresh():
            # As the shards are pinned.
            threads = sorted(map(int, os.listdir(f"/proc/{bare.pid}/task")))
            for thread, core in zip(threads, (bare.tools.broker_core, bare.tools.client_core), strict=False):
                os.sched_setaffinity(thread, {int(core)})
            report = produce(bare, load, seconds)
        column = f"bare broker, {'two threads' if hops else 'one thread'}"
        table.add(f"{title}: CPU for each request, µs", column, 1e6 * report["broker"]["cpu_s"] / report["records"])
        table.add(f"{title}: requests/s", column, report["records"] / report["elapsed_s"])


def run(build: Build, load: list[object], seconds: float) -> tuple[bool, float, float]:
    """Whether the requests crossed shards, the CPU time of each in microseconds, and their rate."""
    before = build.metric("millrace_mesh_messages_total")
    report = produce(build, load, seconds)
    time.sleep(PUBLISHED_SECONDS)
    has_crossed = build.metric("millrace_mesh_messages_total") - before > report["records"]
    return has_crossed, 1e6 * report["broker"]["cpu_s"] / report["records"], report["records"] / report["elapsed_s"]


def measure_moves(build: Build, repeats: int, table: Table) -> None:
    load = ["--topic", "hop", "--record-size", 1000, "--batch-records", 1, "--rate", 1000, "--duration", 2 * repeats + 1]
    log = build.tools.work_dir / f"{build.name}.log"
    earlier = len(log.read_text())
    producer = build.tools.loadgen_beside("produce", build, load)
    for move in range(1, repeats + 1):
        pin = ["config", "set", "--broker", "1", f"millrace.partition.shards=hop-0:{move % 2}", "--bootstrap", build.bootstrap]
        subprocess.run([str(build.binary), *pin], stdout=subprocess.DEVNULL, check=True)
        time.sleep(2)
    if producer.wait() != 0:
        raise SystemExit("the producer failed while its partition moved")
    for pause in re.findall(r"pause_ms=(\d+)", log.read_text()[earlier:]):
        table.add("pause when the partition moves, ms", f"{build.name}, other shard", float(pause))


def measure(build: Build, repeats: int, seconds: float, table: Table) -> None:
    build.cores = f"{build.tools.broker_core},{build.tools.client_core}"
    build.settings = ["millrace.partition.shards=hop-0:0", "millrace.connection.moves.enable=false"]
    with build.fresh():
        build.create("hop", 1)
        build.stop()
        build.start()
        for title, load in LOADS.items():
            runs: collections.Counter[bool] = collections.Counter()
            while min(runs[False], runs[True]) < repeats and runs.total() < TRIES_PER_REPEAT * repeats:
                has_crossed, cpu_us, rate = run(build, load, seconds)
                runs[has_crossed] += 1
                column = f"{build.name}, {'other' if has_crossed else 'same'} shard"
                table.add(f"{title}: CPU for each request, µs", column, cpu_us)
                table.add(f"{title}: requests/s", column, rate)
        if build.name == "millrace":
            measure_moves(build, repeats, table)


def main() -> None:
    parser = parser_for("bench-shards", __doc__)
    options = parse_timed(parser, seconds=2)
    with benchmark(options, "shard-hops.md") as (builds, table):
        for build in builds:
            measure(build, options.repeats, options.seconds, table)
        measure_bare(BareShards(builds[0].tools, options.port), options.repeats, options.seconds, table)


if __name__ == "__main__":
    main()
