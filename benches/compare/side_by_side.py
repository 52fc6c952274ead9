"""What bench-cluster and bench-transactions share: rows, which yield (title, figure), run on one subject after the other."""
import argparse
import collections
import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import sys
import time

from profiles import profiled
from suite import families, network, wire
from suite.broker import binary
from suite.cluster import Cluster, KafkaNode, Node, until

ROOT = pathlib.Path(__file__).resolve().parents[2]
SUBJECTS = {
    "kafka": ("Kafka, no fsync", KafkaNode, {}),
    "kafka-fsync": ("Kafka, fsync per append", KafkaNode, {"log.flush.interval.messages": 1}),
    "millrace": ("Millrace, fsync before ack", Node, {}),
}
SETTINGS = {"log.segment.delete.delay.ms": 1000}


def watched(cluster, title, node=None):
    """Profiles a Millrace, by default the first, if the command line asks for that."""
    node = node or cluster.nodes[1]
    if "--profile" in sys.argv and cluster.kind is Node:
        return profiled(ROOT / "bench-results" / "profiles.md", title, node.pid, node.admin_address)
    return contextlib.nullcontext()


def produce(cluster, topic, *arguments):
    os.sync()
    command = [binary("loadgen"), "produce", "--json", "--bootstrap", cluster.nodes[1].address, "--topic", topic, "--record-size", 1000, *arguments]
    with watched(cluster, " ".join(map(str, ["produce", *arguments]))):
        return json.loads(subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, check=True).stdout)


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
    return {key: us / 1000 for key, us in produce(cluster, topic, "--rate", 1000, "--duration", seconds, "--warmup", 1)["produce_latency_us"].items()}


def compare(name, usage, brokers, subjects, warm, repeated, once, common=None):
    """Measures what the command line asks for. A cold JVM is no comparison: `warm` comes first there."""
    rows = {row.__name__: row for row in [*repeated, *once]}
    parser = argparse.ArgumentParser(description=usage, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(rows), help="%(default)s")
    parser.add_argument("--subjects", default=",".join(subjects), help="%(default)s")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--profile", action="store_true", help="write profiles.md too; needs perf")
    options, figures = parser.parse_args(), collections.defaultdict(lambda: collections.defaultdict(list))
    if "MILLRACE_BIN" not in os.environ:
        subprocess.run(["cargo", "build", "--release", "--locked", "-p", "millrace", "-p", "millrace-loadgen"], cwd=ROOT, check=True)
    families.tool_command()
    (ROOT / "bench-results").mkdir(exist_ok=True)
    if reason := network.enter():
        raise SystemExit(reason)
    try:
        for subject in options.subjects.split(","):
            _, kind, settings = SUBJECTS[subject]
            with Cluster(brokers, kind, SETTINGS | (common or {}) | settings) as cluster:
                if kind is KafkaNode:
                    warm(cluster)
                for row in map(rows.get, options.only.split(",")):
                    # What runs once measures no acknowledgements, and would take long to set up with an fsync each.
                    for _ in range(options.repeats if row in repeated else subject != "kafka-fsync"):
                        for title, value in row(cluster):
                            print(f"{subject:11} {title}: {value:.2f}", file=sys.stderr, flush=True)
                            figures[title][subject].append(value)
    finally:
        write(name, options.subjects.split(","), figures)


def write(name, subjects, figures):
    def cell(values):
        low, middle, high = (f"{value:.3g}" if value < 100 else f"{value:,.0f}" for value in (min(values), statistics.median(values), max(values)))
        return middle if len(values) == 1 else f"{middle} ({low}-{high})"
    lines = [f"| measure | {' | '.join(SUBJECTS[subject][0] for subject in subjects)} |", "|---" * (1 + len(subjects)) + "|"]
    lines += [f"| {title} | {' | '.join(cell(of[subject]) if of[subject] else '' for subject in subjects)} |" for title, of in figures.items()]
    (ROOT / "bench-results" / f"{name}.md").write_text("\n".join(lines) + "\n")
    print("\n".join(lines))
