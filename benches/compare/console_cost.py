"""Measures what an open console adds to a client's end-to-end latency. Writes console.md.

A client produces and consumes 1,000 records of 1,000 bytes a second, beside 1,000 idle partitions. In each second one screen refreshes, or none.
A row compares the median p99 of a screen's seconds with that of the calm ones, and the row "control" shows the noise. The live tail really
refreshes each second, and the other screens every five. No browser runs, since it would take the client's core. The console's threads share
the broker's only core.
"""
import concurrent.futures
import contextlib
import http.client
import json
import os
import random
import statistics
import tempfile
import time

from paired import Build, benchmark, parse_timed, parser_for

TAIL = "topics/latency/browse"
# What the page asks for under lasting traffic.
TAIL_ROWS = 50
SCREENS: dict[str, list[str]] = {
    "calm": [],
    "control": [],
    "overview": ["overview", "overview/top", "overview/history"],
    "topics": ["topics"],
    "partition map": ["cluster/map"],
    "live tail": [TAIL],
}


class Page:
    def __init__(self, port: int) -> None:
        self.port = port
        self.cursor: str | None = None

    def refresh(self, screen: str) -> None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)) as connection:
            for route in SCREENS[screen]:
                body = json.dumps({"cursor": self.cursor, "limit": TAIL_ROWS}) if route == TAIL else None
                connection.request("POST" if body else "GET", f"/api/console/{route}", body,
                                   {"X-Millrace-Console": "1", "Content-Type": "application/json"})
                response = connection.getresponse()
                text = response.read()
                if response.status != http.HTTPStatus.OK:
                    raise SystemExit(f"{route}: {text!r}")
                if body:
                    self.cursor = json.loads(text)["tail"]


def measure(build: Build, rounds: int) -> dict[str, float]:
    """The median p99 of each screen's seconds, in ms."""
    # The order is random, so that no periodic work of the broker always meets the same screen.
    order = [screen for _ in range(rounds) for screen in random.sample(list(SCREENS), len(SCREENS))]
    page = Page(build.port + 2)
    found: dict[str, list[float]] = {screen: [] for screen in SCREENS}
    with tempfile.NamedTemporaryFile("r", dir="/dev/shm") as timeline:
        client = build.tools.loadgen_beside("e2e", build, ["--topic", "latency", "--record-size", 1000, "--rate", 1000, "--warmup", 3,
                                                           "--duration", len(order) + 2, "--period", 1, "--timeline", timeline.name])

        def next_p99() -> float:
            line = ""
            while not (line := line + timeline.readline()).endswith("\n"):
                if client.poll() is not None:
                    raise SystemExit("loadgen has ended early")
                time.sleep(0.1)
            return float(json.loads(line)["end_to_end_latency_us"]["p99"]) / 1000

        def browse() -> None:
            os.sched_setaffinity(0, {int(build.tools.client_core)})
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
            next_p99()
            for screen in order:
                page.refresh(screen)
                found[screen].append(next_p99())

        # A thread of its own keeps the idle priority from later processes.
        with client, concurrent.futures.ThreadPoolExecutor(1) as pool:
            pool.submit(browse).result()
    if client.returncode:
        raise SystemExit("loadgen has failed")
    return {screen: statistics.median(values) for screen, values in found.items()}


def main() -> None:
    options = parse_timed(parser_for("bench-console", __doc__), 60)
    with benchmark(options, "console.md") as (builds, table):
        for build in builds:
            build.flags = ["--management-listen", f"127.0.0.1:{build.port + 2}"]
            with build.fresh():
                build.create("idle", 1000)
                build.create("latency", 1)
                for _ in range(options.repeats):
                    found = measure(build, max(1, int(options.seconds) // len(SCREENS)))
                    table.add("calm p99, ms", build.name, calm := found.pop("calm"))
                    for screen, p99 in found.items():
                        table.add(f"{screen}: p99 relative to calm", build.name, p99 / calm)


if __name__ == "__main__":
    main()
