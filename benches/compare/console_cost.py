"""Measures what an open console adds to a client's end-to-end latency. Writes console.md.

A client produces and consumes 1,000 records of 1,000 bytes a second, beside 1,000 idle partitions. Each screen's requests are sent at the
page's own intervals, without a browser, which would take the client's core. The console's threads share the broker's only core.
Each run is compared with the mean of the calm runs before and after it. The row "none" shows the noise.
"""
import concurrent.futures
import contextlib
import http.client
import json
import os
import threading

from interference import latency_ms
from paired import Build, benchmark, parse_timed, parser_for

TAIL = "topics/latency/browse"
# The seconds between polls, and their routes.
SCREENS: dict[str, tuple[float, list[str]]] = {
    "none": (5, []),
    "overview": (5, ["overview", "overview/top", "overview/history"]),
    "topics": (5, ["topics"]),
    "partition map": (5, ["cluster/map"]),
    "live tail": (1, [TAIL]),
}


def poll(build: Build, screen: str, done: threading.Event) -> None:
    os.sched_setaffinity(0, {int(build.tools.client_core)})
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    (interval, routes), cursor = SCREENS[screen], None
    while not done.is_set():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", build.port + 2, timeout=10)) as connection:
            for route in routes:
                body = json.dumps({"cursor": cursor, "limit": 200}) if route == TAIL else None
                connection.request("POST" if body else "GET", f"/api/console/{route}", body,
                                   {"X-Millrace-Console": "1", "Content-Type": "application/json"})
                response = connection.getresponse()
                text = response.read()
                if response.status != http.HTTPStatus.OK:
                    raise SystemExit(f"{route}: {text!r}")
                cursor = json.loads(text)["tail"] if body else None
        done.wait(interval)


def p99_beside(build: Build, screen: str, seconds: float) -> float:
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        done = threading.Event()
        polling = pool.submit(poll, build, screen, done)
        try:
            return latency_ms(build, seconds)["p99"]
        finally:
            done.set()
            polling.result()


def main() -> None:
    options = parse_timed(parser_for("bench-console", __doc__), 5)
    with benchmark(options, "console.md") as (builds, table):
        for build in builds:
            build.flags = ["--management-listen", f"127.0.0.1:{build.port + 2}"]
            with build.fresh():
                build.create("idle", 1000)
                build.create("latency", 1)
                latency_ms(build, options.seconds)
                before = p99_beside(build, "none", options.seconds)
                for screen in list(SCREENS) * options.repeats:
                    beside, after = (p99_beside(build, it, options.seconds) for it in (screen, "none"))
                    table.add("calm p99, ms", build.name, after)
                    table.add(f"{screen}: p99 relative to calm", build.name, 2 * beside / (before + after))
                    before = after


if __name__ == "__main__":
    main()
