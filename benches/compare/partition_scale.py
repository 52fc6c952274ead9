"""Measures how start, stop and idle CPU grow with the number of partitions.

The broker has one core. Ten small records are written to every partition just before each stop. A start is timed until the first Metadata
response, until the last partition has acknowledged a record, and until /health/ready succeeds. The page cache is warm. Writes partitions.md.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import signal
import subprocess
import threading
import time

from paired import Build, Table, benchmark, parser_for

TOPICS = [f"topic-{number}" for number in range(10)]
STOP_SECONDS_MAX = 600


def write_to_all(build: Build, partitions: int) -> None:
    load = ["--record-size", 100, "--batch-records", 1, "--partitions-per-request", 100, "--records", 10 * partitions // len(TOPICS)]
    writers = [build.tools.loadgen_beside("produce", build, ["--topic", topic, *load]) for topic in TOPICS]
    statuses = [writer.wait() for writer in writers]
    if any(statuses):
        raise SystemExit(f"not all of {partitions:,} partitions could be written to")


def stop(build: Build) -> float:
    process, began = build.process, time.monotonic()
    assert process is not None
    process.send_signal(signal.SIGTERM)
    # Popen.wait with a timeout polls, which would add up to 50 ms.
    waiter = threading.Thread(target=process.wait, daemon=True)
    waiter.start()
    waiter.join(STOP_SECONDS_MAX)
    if process.returncode != 0:
        raise SystemExit("the broker did not stop cleanly")
    return time.monotonic() - began


def is_ready(build: Build) -> bool:
    try:
        return bool(build.admin("/health/ready"))
    except OSError:
        return False


def start(build: Build, partitions: int) -> dict[str, float]:
    began = time.monotonic()
    figures = {"first Metadata response": build.start() / 1000}
    produce = [build.binary, "topic", "produce", TOPICS[-1], "--partition", partitions // len(TOPICS) - 1, "--bootstrap", build.bootstrap]
    subprocess.run(["taskset", "-c", build.tools.client_core, *map(str, produce)], input=b"v", capture_output=True, check=True)
    figures["first acknowledgement"] = time.monotonic() - began
    while not is_ready(build):
        time.sleep(0.02)
    return {**figures, "all logs open": time.monotonic() - began}


def measure(build: Build, partitions: int, repeats: int, idle_seconds: float, table: Table) -> None:
    column = f"{build.name}, {partitions:,}"
    with build.fresh():
        for topic in TOPICS:
            build.create(topic, partitions // len(TOPICS))
        for _ in range(repeats):
            write_to_all(build, partitions)
            table.add("stop after writes to all partitions, s", column, stop(build))
            for what, seconds in start(build, partitions).items():
                table.add(f"start until {what}, s", column, seconds)
        time.sleep(idle_seconds)
        before = build.cpu_seconds()
        time.sleep(idle_seconds)
        table.add("idle CPU, % of a core", column, 100 * (build.cpu_seconds() - before) / idle_seconds)
        table.add("stop when idle, s", column, stop(build))


def main() -> None:
    parser = parser_for("bench-partitions", __doc__)
    parser.add_argument("--partitions", type=int, nargs="+", default=[2_000, 20_000, 100_000], help="%(default)s")
    parser.add_argument("--idle-seconds", type=float, default=15, help="waited for, and then measured")
    options = parser.parse_args()
    if min(options.partitions) < len(TOPICS) or min(options.repeats, options.idle_seconds) <= 0:
        parser.error(f"there must be at least {len(TOPICS)} partitions, and repeats and times must be positive")
    with benchmark(options, "partitions.md") as (builds, table):
        for partitions in options.partitions:
            for build in builds:
                measure(build, partitions, options.repeats, options.idle_seconds, table)


if __name__ == "__main__":
    main()
