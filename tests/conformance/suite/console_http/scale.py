"""Lists with 100,000 partitions. Response times and memory are printed, not asserted."""
import contextlib
import pathlib
import re
import statistics
import struct
import time

from .. import wire
from ..cluster import until
from ..console.sites import Single
from ..report import check, check_equal
from .visitor import Visitor, started

PARTITIONS = 100_000
CREATED_AT_ONCE = 1_000
CREATE_TOPICS = 19
RESPONSE_BYTES_MAX = 64 << 10


def resident_mib(node):
    return int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{node.pid}/status").read_text())[1]) >> 10


def create(node, names, partitions):
    topics = [wire.string(name) + struct.pack(">ihii", partitions, 1, 0, 0) for name in names]
    with node.client(600) as kafka:
        kafka.request(CREATE_TOPICS, 2, wire.array(topics) + struct.pack(">ib", 600_000, 0))


def measure(visitor, path, body=None):
    times = []
    for _ in range(6):
        began = time.monotonic()
        response = visitor.send("GET" if body is None else "POST", path, body)
        times.append((time.monotonic() - began) * 1000)
    print(f"  {path:50} first {times[0]:5.0f} ms, then median {statistics.median(times[1:]):5.0f} ms, {len(response.body):6} bytes", flush=True)
    check(len(response.body) < RESPONSE_BYTES_MAX, f"{path} is not paged")
    return response.json


def check_lists(topics):
    names, each = [f"t{number:05}" for number in range(topics)], PARTITIONS // topics
    with contextlib.ExitStack() as cleanup:
        site = started(cleanup, Single({"millrace.memory.per.shard.bytes": "2GiB"}))
        node, visitor, last = site.nodes[0], Visitor(site.nodes[0].url), f"topics/{names[-1]}"
        for first in range(0, topics, CREATED_AT_ONCE):
            create(node, names[first:first + CREATED_AT_ONCE], min(each, CREATED_AT_ONCE))
        for count in range(2 * CREATED_AT_ONCE, each + 1, CREATED_AT_ONCE):
            visitor.send("POST", f"{last}/partitions", {"partitions": count})
        with node.client(600) as kafka:
            until("the last partition", lambda: kafka.produce(names[-1], each - 1, wire.record_batch([(None, b"v")]))[0] == 0, 120)
        before = resident_mib(node)
        check_equal(measure(visitor, "overview")["partitions"], PARTITIONS, "the partitions")
        for path, total in (("topics", topics), ("topics?sort=bytes&order=desc&page=2000", topics), (f"topics?q={names[-1]}", 1), ("cluster/map", topics),
                            (f"{last}/partitions?unhealthy=true", 0), ("cluster/partitions?page=2000", PARTITIONS), ("cluster/brokers", 1)):
            check_equal(measure(visitor, path)["total"], total, path)
        check_equal(measure(visitor, "overview/top")["topics"][0]["name"], names[-1], "the busiest topic")
        check_equal(measure(visitor, last)["partitions"], each, "the topic's partitions")
        check_equal(measure(visitor, f"{last}/partitions?page=2000")["items"][-1]["end"], 1, "the end of the last partition")
        check_equal(len(measure(visitor, f"{last}/browse", {"partitions": f"{max(each - 1000, 0)}-{each}"})["items"]), 1, "the messages")
        print(f"  resident memory: {before} MiB before these requests, {resident_mib(node)} MiB after")


def lists_with_100000_partitions_in_one_topic():
    check_lists(1)


def lists_with_100000_topics():
    check_lists(PARTITIONS)


def cases(_cleanup, options):
    if options.full:
        yield (lists_with_100000_partitions_in_one_topic,)
        yield (lists_with_100000_topics,)
