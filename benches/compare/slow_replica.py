"""Measures acknowledgements on three brokers while one follower is slow, with each durability. Writes slow-replica.md.

One partition has three replicas and gets 1,000 records/s with acks=all. The slow follower is stopped for 50 ms in every 60.
The failover is the time from `kill -9` of the leader, which is not the controller, until `millrace topic produce` has written a record.
The brokers share one core and one disk, and the client has the other core.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import concurrent.futures
import json
import os
import re
import signal
import subprocess
import time
from typing import Any

from amqp_brokers import until
from paired import Build, benchmark, parse_timed, parser_for

DURABILITIES = ["quorum-fsync", "majority-fsync"]


def ask(broker: Build, *arguments: str) -> Any:
    return json.loads(subprocess.run([broker.binary, "cluster", "--json", "--bootstrap", broker.bootstrap, *arguments],
                                     stdout=subprocess.PIPE, check=False).stdout)


def node_id(broker: Build) -> int:
    return int(re.findall(r"^node\.id=(\d+)", (broker.dir / "data/meta.properties").read_text(), re.MULTILINE)[0])


def p99(leader: Build, seconds: float, slow: Build | None = None) -> float:
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        load = pool.submit(leader.tools.loadgen, "produce", leader, ["--topic", "t", "--rate", 1000, "--warmup", 1, "--duration", seconds])
        while slow and not load.done():
            for number, pause in ((signal.SIGSTOP, 0.05), (signal.SIGCONT, 0.01)):
                os.kill(slow.pid, number)
                time.sleep(pause)
    if "failed" in (report := load.result()):
        raise SystemExit(report["failed"])
    return float(report["produce_latency_us"]["p99"]) / 1000


def measure(brokers: list[Build], durability: str, seconds: float) -> dict[str, float]:
    until("three voters", lambda: ask(brokers[0])["voters"] == 3)
    active = ask(brokers[0])["controller"]
    leader, follower, controller = sorted(brokers, key=lambda it: node_id(it) == active)
    leader.create("t", 1, f"durability={durability}", "min.insync.replicas=2", replicas=3)
    ask(leader, "reassign", "--topic", "t", "--replicas", ",".join(str(node_id(it)) for it in (leader, follower, controller)))
    ask(leader, "elect")
    time.sleep(1)
    calm, slow = p99(leader, seconds), p99(leader, seconds, follower)
    began = time.monotonic()
    leader.kill()
    subprocess.run([leader.binary, "topic", "produce", "t", "--bootstrap", controller.bootstrap], input=b"x", capture_output=True, check=True)
    return {"p99, ms": calm, "p99 with a slow follower, ms": slow, "Ratio of the two": slow / calm, "Failover, ms": 1e3 * (time.monotonic() - began)}


def main() -> None:
    options = parse_timed(parser_for("bench slow-replica", __doc__), 3)
    with benchmark(options, "slow-replica.md") as ((build, *_), table):
        for durability in DURABILITIES * options.repeats:
            with build.cluster(3) as brokers:
                for title, value in measure(brokers, durability, options.seconds).items():
                    table.add(title, durability, value)


if __name__ == "__main__":
    main()
