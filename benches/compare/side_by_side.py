"""What bench-cluster and bench-transactions share: rows, which yield (title, figure), and the turns that the subjects take."""
import argparse
import collections
import contextlib
import functools
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

import paced_device
from profiles import profiled
from suite import families, network, wire
from suite.broker import binary
from suite.cluster import Cluster, KafkaNode, Node, until
from suite_options import parse_and_build

ROOT = pathlib.Path(__file__).resolve().parents[2]
SUBJECTS = {
    "kafka": ("Kafka, no fsync", KafkaNode, {}),
    "kafka-fsync": ("Kafka, fsync per append", KafkaNode, {"log.flush.interval.messages": 1}),
    "millrace": ("Millrace, fsync before ack", Node, {}),
}
SETTINGS = {"log.segment.delete.delay.ms": 1000}
# For what the run before has left to do in the background.
REST_SECONDS = 2


def watched(cluster, title, node=None):
    """Profiles a Millrace, by default the first, if the command line asks for that."""
    node = node or cluster.nodes[1]
    if "--profile" in sys.argv and cluster.kind is Node:
        return profiled(ROOT / "bench-results" / "profiles.md", title, node.pid, node.admin_address)
    return contextlib.nullcontext()


def produce(cluster, topic, *arguments):
    os.sync()
    with watched(cluster, " ".join(map(str, ["produce", *arguments]))):
        return produce_to(cluster.nodes[1].address, topic, *arguments)


def produce_to(address: str, topic: str, *arguments: object) -> dict[str, Any]:
    command = [binary("loadgen"), "produce", "--json", "--bootstrap", address, "--topic", topic, "--record-size", 1000, *arguments]
    return json.loads(subprocess.check_output(list(map(str, command)), timeout=600))


def topic_on(cluster, replicas=None):
    topic = f"t{time.monotonic_ns()}"
    cluster.create_topic(topic, 6)
    if replicas:
        cluster.ask("reassign", "--topic", topic, "--replicas", replicas)
        cluster.ask("elect")
    time.sleep(2)
    return topic


def drop(cluster, topic):
    with wire.Connection(cluster.nodes[1].address, timeout_s=60) as connection:
        connection.delete_topic(topic)
    until("its files are gone", lambda: not list(cluster.home.glob(f"*/{topic}-*")), 600, 1)


def steady(cluster, topic, seconds=10):
    return steady_with(functools.partial(produce, cluster, topic), seconds)


def steady_with(run: Callable[..., dict[str, Any]], seconds: int = 10) -> dict[str, float]:
    """Latency percentiles in ms at 1,000 records/s. `run` takes the arguments of the load generator."""
    return {key: us / 1000 for key, us in run("--rate", 1000, "--duration", seconds, "--warmup", 1)["produce_latency_us"].items()}


def compare(name, usage, brokers, subjects, repeated, once, common=None, without_fsync=()):
    """Measures what the command line asks for. For the `repeated` rows, all clusters run and one at a time has load. Each row that runs
    `once` gets a new cluster, alone. Kafka with fsync is left out of the rows `without_fsync`, which measure no acknowledgements
    and would take long to set up."""
    rows = {row.__name__: row for row in [*repeated, *once]}
    parser = argparse.ArgumentParser(description=usage, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(rows), help="%(default)s")
    parser.add_argument("--subjects", default=",".join(subjects), help="%(default)s")
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--kafka-warmup", type=float, default=45, help="seconds on each repeated row; a cold JVM is no comparison")
    parser.add_argument("--profile", action="store_true", help="write profiles.md too; needs perf")
    options, figures = parse_and_build(parser), collections.defaultdict(lambda: collections.defaultdict(list))
    families.tool_command()
    (ROOT / "bench-results").mkdir(exist_ok=True)
    if reason := network.enter():
        raise SystemExit(reason)
    device = paced_device.describe(pathlib.Path(tempfile.gettempdir()))
    names, chosen = options.subjects.split(","), [rows[row] for row in options.only.split(",")]

    def takes_part(subject, row):
        return subject != "kafka-fsync" or row not in without_fsync

    def started(subject):
        _, kind, settings = SUBJECTS[subject]
        return Cluster(brokers, kind, SETTINGS | (common or {}) | settings, hosts_before=names.index(subject) * brokers)

    def measure(subject, cluster, row):
        os.sync()
        time.sleep(REST_SECONDS)
        for title, value in row(cluster):
            print(f"{subject:11} {title}: {value:.2f}", file=sys.stderr, flush=True)
            figures[title][subject].append(value)

    def measure_in_turns(clusters, row):
        turns = [(subject, cluster) for subject, cluster in clusters.items() if takes_part(subject, row)]
        for _, cluster in turns:
            end = time.monotonic() + options.kafka_warmup
            while cluster.kind is KafkaNode and time.monotonic() < end:
                list(row(cluster))
        for _ in range(options.repeats):
            for subject, cluster in turns:
                measure(subject, cluster, row)
            turns.reverse()

    try:
        if some := [row for row in chosen if row in repeated]:
            with contextlib.ExitStack() as stack:
                clusters = {subject: stack.enter_context(started(subject)) for subject in names}
                for row in some:
                    measure_in_turns(clusters, row)
        for subject in names:
            for row in (row for row in chosen if row in once and takes_part(subject, row)):
                with started(subject) as cluster:
                    measure(subject, cluster, row)
    finally:
        write(options.results / f"{name}.md", device, names, figures)


def write(path, device, subjects, figures):
    def cell(values):
        low, middle, high = (f"{value:.3g}" if value < 100 else f"{value:,.0f}" for value in (min(values), statistics.median(values), max(values)))
        return middle if len(values) == 1 else f"{middle} ({low}-{high})"
    lines = [device, "", f"| measure | {' | '.join(SUBJECTS[subject][0] for subject in subjects)} |", "|---" * (1 + len(subjects)) + "|"]
    lines += [f"| {title} | {' | '.join(cell(of[subject]) if of[subject] else '' for subject in subjects)} |" for title, of in figures.items()]
    path.write_text("\n".join(lines) + "\n")
    print("\n".join(lines))
