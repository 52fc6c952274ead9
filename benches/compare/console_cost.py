"""Measures what an open console adds to a client's end-to-end latency. Writes console.md, and each build's samples as JSON.

A client produces and consumes 1,000 records of 1,000 bytes a second, beside 1,000 idle partitions. In each period one screen refreshes, or none.
Each period's p99 is divided by that of the calm period of the same round, which cancels the machine's drift. A cell is the median of all rounds,
with its 95 % confidence interval, and the row "control" shows the noise. A busy live tail really refreshes every two seconds, and the other screens
every five. No browser runs, since it would take the client's core. The console's threads share the broker's only core.

A disk's tail latency can hide the console's cost. To leave it out, put --work-dir on tmpfs, which has direct I/O from Linux 6.6 on.
"""
import concurrent.futures
import contextlib
import http.client
import json
import math
import os
import random
import statistics
import tempfile
import time

from paired import Build, benchmark, parse_timed, parser_for

TAIL = "topics/latency/browse"
# What the page asks for under lasting traffic.
TAIL_ROWS = 50
# A live tail with a search reads all records since its last refresh.
SEARCH = {"search": "no record has this", "order": "oldest", "from": "2s"}
# Fewer give no 95 % interval.
ROUNDS_MIN = 6
SCREENS: dict[str, list[str]] = {
    "calm": [],
    "control": [],
    "overview": ["overview", "overview/top", "overview/history"],
    "topics": ["topics"],
    "partition map": ["cluster/map"],
    "live tail": [TAIL],
    "live search": [TAIL],
}


class Page:
    def __init__(self, port: int) -> None:
        self.port = port
        self.cursor: str | None = None

    def refresh(self, screen: str) -> None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)) as connection:
            for route in SCREENS[screen]:
                query = SEARCH if screen == "live search" else {"cursor": self.cursor, "limit": TAIL_ROWS}
                body = json.dumps(query) if route == TAIL else None
                connection.request("POST" if body else "GET", f"/api/console/{route}", body,
                                   {"X-Millrace-Console": "1", "Content-Type": "application/json"})
                response = connection.getresponse()
                text = response.read()
                if response.status != http.HTTPStatus.OK:
                    raise SystemExit(f"{route}: {text!r}")
                if route != TAIL:
                    continue
                page = json.loads(text)
                if not page["scanned"]["records"]:
                    raise SystemExit(f"{screen}: no record was read")
                if screen == "live tail":
                    self.cursor = page["tail"]


def measure(build: Build, screens: list[str], period: float, seconds: float) -> list[dict[str, float]]:
    """Each round's p99 by screen, in ms."""
    rounds = max(ROUNDS_MIN, int(seconds / period / len(screens)))
    # The order is random, so that no periodic work of the broker always meets the same screen.
    order = [screen for _ in range(rounds) for screen in random.sample(screens, len(screens))]
    page = Page(build.port + 2)
    found: dict[str, list[float]] = {screen: [] for screen in screens}
    with tempfile.NamedTemporaryFile("r", dir="/dev/shm") as timeline:
        client = build.tools.loadgen_beside("e2e", build, ["--topic", "latency", "--record-size", 1000, "--rate", 1000, "--warmup", 3,
                                                           "--duration", (len(order) + 2) * period, "--period", period, "--timeline", timeline.name])

        def next_p99() -> float:
            line = ""
            while not (line := line + timeline.readline()).endswith("\n"):
                if client.poll() is not None:
                    raise SystemExit("loadgen has ended early")
                time.sleep(0.1)
            return float(json.loads(line)["end_to_end_latency_us"]["p99"]) / 1000

        def browse() -> None:
            # loadgen spins. On its core, this thread would fall behind, and would delay the client whenever it ran.
            os.sched_setaffinity(0, {int(build.tools.broker_core)})
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
            next_p99()
            for screen in order:
                page.refresh(screen)
                if os.fstat(timeline.fileno()).st_size > timeline.tell():
                    raise SystemExit(f"{screen}: the refresh did not end within its period; is the machine busy?")
                found[screen].append(next_p99())

        # A thread of its own keeps the idle priority from later processes.
        with client, concurrent.futures.ThreadPoolExecutor(1) as pool:
            if error := pool.submit(browse).exception():
                client.terminate()
                raise error
    if client.returncode:
        raise SystemExit("loadgen has failed")
    return [dict(zip(found, values, strict=True)) for values in zip(*found.values(), strict=True)]


def median_with_interval(values: list[float]) -> list[float]:
    """The median between the ends of its 95 % confidence interval, which come from ranks. It needs six or more independent values."""
    ordered = sorted(values)
    outside = max(0, math.floor((len(values) - 1.96 * math.sqrt(len(values))) / 2) - 1)
    return [ordered[outside], statistics.median(ordered), ordered[-1 - outside]]


def main() -> None:
    parser, screens = parser_for("bench-console", __doc__), [it for it in SCREENS if it != "calm"]
    parser.add_argument("--screens", nargs="+", choices=screens, default=screens)
    parser.add_argument("--period", type=int, choices=range(1, 6), default=2, help="the seconds for each refresh")
    options = parse_timed(parser, 180)
    with benchmark(options, "console.md") as (builds, table):
        for build in builds:
            build.flags = ["--management-listen", f"127.0.0.1:{build.port + 2}"]
            with build.fresh():
                build.create("idle", 1000)
                build.create("latency", 1)
                rounds: list[dict[str, float]] = []
                for _ in range(options.repeats):
                    rounds += measure(build, ["calm", *options.screens], options.period, options.seconds)
                    (build.tools.results / f"console-{build.name}.json").write_text(json.dumps(rounds))
            rows = {"calm p99, ms": [it["calm"] for it in rounds]}
            rows |= {f"{screen}: p99 relative to calm": [it[screen] / it["calm"] for it in rounds] for screen in options.screens}
            for title, values in rows.items():
                for value in median_with_interval(values):
                    table.add(title, f"{build.name}: median (95 % interval)", value)


if __name__ == "__main__":
    main()
