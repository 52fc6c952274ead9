"""Measures what background work does to end-to-end latency at 1,000 records/s.

The broker has one core and the client the other. Each kind of work is measured right after a run without it. The cold reader runs at idle
priority on the broker's core, because the client leaves no idle time on its own. The bare broker gets the same load, beside bare programs
that do about the same disk work and send as much. Writes interference.md, or interference-volume.md with --volume.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import concurrent.futures
import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator

from background import in_background, set_idle
from brokers import BareDelivery, Broker, NullBroker
from limited_volume import add_volume_arguments, limited_volume
from paired import Build, Table, benchmark, parse_timed, parser_for
from raw_clients import poll_end_offsets
from tools import Tools

WARMUP_SECONDS = 0.5
COLD_RECORDS_PER_S = 100_000
MONITORED_PARTITIONS = 5000
# Without its cache, the broker keeps this many of the newest records in memory.
CACHED_RECORDS = 150_000
# What each kind of work reads, writes and frees, in MB/s.
DISK_WORK = {"cold-reader": (100, 0, 0), "scrub": (100, 0, 0), "compaction": (76, 30, 30), "retention": (0, 0, 90), "deletion": (0, 0, 90)}


def fill(build: Build, topic: str, records: float, *options: object) -> None:
    build.tools.loadgen("produce", build, ["--topic", topic, "--connections", 6, "--records", int(records), *options])


def alter(build: Build, topic: str, setting: str) -> None:
    command = [str(build.binary), "topic", "alter", topic, "--set", setting, "--bootstrap", build.bootstrap]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


@contextlib.contextmanager
def reading(build: Broker, seconds: float, rate: int) -> Iterator[list[float]]:
    """Consume the topic `old` at idle priority on the broker's core. Afterwards, the list has the rate in MB/s."""
    reached: list[float] = []
    load = ["--bootstrap", build.bootstrap, "--topic", "old", "--no-verify", "--rate", rate, "--duration", seconds]
    command = ["chrt", "--idle", 0, "taskset", "-c", build.tools.broker_core, build.tools.loadgen_bin, "consume", "--json", *load]
    with subprocess.Popen([str(part) for part in command], stdout=subprocess.PIPE) as reader:
        yield reached
        report = reader.communicate()[0]
    if reader.returncode != 0:
        raise SystemExit("the cold reader failed")
    reached.append(json.loads(report)["mb_per_s"])


@contextlib.contextmanager
def cold_reader(build: Build, seconds: float, table: Table) -> Iterator[None]:
    with reading(build, seconds, COLD_RECORDS_PER_S) as reached:
        yield
    table.add("cold-reader: rate reached, MB/s", build.name, *reached)


def make_idle(broker: Broker) -> None:
    """Let a process use only the idle time of the broker's core, as the nearest thing to another machine."""
    subprocess.run(["taskset", "-acp", broker.tools.broker_core, str(broker.pid)], capture_output=True, check=False)
    set_idle(broker.pid)


def bare_disk_work(tools: Tools, seconds: float, *rates: int) -> contextlib.AbstractContextManager[None]:
    return in_background("bare_background.py", tools.work_dir, seconds + 2 * WARMUP_SECONDS, *rates, prefix=["taskset", "-c", tools.broker_core])


@contextlib.contextmanager
def scrub(build: Build, seconds: float, table: Table) -> Iterator[None]:
    """Requested passes, one after the other. Those of the period are slower."""
    command = ["chrt", "--idle", 0, "taskset", "-c", build.tools.broker_core, build.binary, "cluster", "scrub", "--json", "--bootstrap", build.bootstrap]
    began = time.monotonic()

    def repeat() -> float:
        verified = 0
        while time.monotonic() < began + seconds:
            done = subprocess.run([str(part) for part in command], capture_output=True, check=True)
            verified += int(json.loads(done.stdout)[0]["size_bytes"])
        return verified / 1e6 / (time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        rate = pool.submit(repeat)
        yield
    table.add("scrub: rate reached, MB/s", build.name, rate.result())


@contextlib.contextmanager
def compaction(build: Build, _seconds: float, _table: Table) -> Iterator[None]:
    alter(build, "old", "cleanup.policy=compact")
    yield


@contextlib.contextmanager
def retention(build: Build, _seconds: float, _table: Table) -> Iterator[None]:
    alter(build, "old", "retention.bytes=1")
    yield


@contextlib.contextmanager
def deletion(build: Build, _seconds: float, _table: Table) -> Iterator[None]:
    build.tools.loadgen_text(["delete-topic", "--bootstrap", build.bootstrap, "--topic", "old"])
    yield


@contextlib.contextmanager
def lag_monitor(build: Build, seconds: float, _table: Table) -> Iterator[None]:
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        polls = pool.submit(poll_end_offsets, build.bootstrap, "wide", MONITORED_PARTITIONS, seconds)
        yield
    polls.result()


WORK: dict[str, Callable[[Build, float, Table], contextlib.AbstractContextManager[None]]] = {
    "cold-reader": cold_reader, "scrub": scrub, "compaction": compaction, "retention": retention, "deletion": deletion, "lag-monitor": lag_monitor,
}


def latency_ms(build: Broker, seconds: float) -> dict[str, float]:
    load = ["--topic", "latency", "--record-size", 1000, "--rate", 1000, "--warmup", WARMUP_SECONDS, "--duration", seconds]
    report = build.tools.loadgen("e2e", build, load)
    if "failed" in report:
        raise SystemExit(f"{build.name}: {report['failed']}")
    end_to_end = {name: report["end_to_end_latency_us"][name] / 1000 for name in ("p50", "p90", "p99")}
    return {**end_to_end, "produce p99": report["produce_latency_us"]["p99"] / 1000}


def add_pair(table: Table, subject: str, kind: str, calm: dict[str, float], beside: dict[str, float]) -> None:
    for label, figures in ((f"before {kind}", calm), (kind, beside)):
        for name, value in figures.items():
            table.add(f"{label}: {name}, ms", subject, value)
    for name in ("p99", "produce p99"):
        table.add(f"{kind}: {name} relative to the run before", subject, beside[name] / calm[name])


def measure(build: Build, kinds: list[str], seconds: float, table: Table) -> None:
    build.settings = ["log.segment.delete.delay.ms=100", "log.cleaner.backoff.ms=100", "millrace.read.cache.bytes.per.shard=0"]
    with build.fresh():
        build.create("latency", 6)
        is_filled = False
        for kind in kinds:
            if kind == "lag-monitor":
                build.create("wide", MONITORED_PARTITIONS)
                build.tools.rest()
            elif not is_filled:
                build.create("old", 6, f"segment.bytes={32 << 20}")
                fill(build, "old", COLD_RECORDS_PER_S * (seconds + 1) + CACHED_RECORDS, "--keys", "random:1000000")
                time.sleep(2)
            calm = latency_ms(build, seconds)
            with WORK[kind](build, seconds + WARMUP_SECONDS, table):
                beside = latency_ms(build, seconds)
            add_pair(table, build.name, kind, calm, beside)
            is_filled = kind in ("cold-reader", "scrub") or (is_filled and kind == "lag-monitor")
            if kind in ("compaction", "retention"):
                build.tools.loadgen_text(["delete-topic", "--bootstrap", build.bootstrap, "--topic", "old"])
            if not is_filled and kind != kinds[-1]:
                build.tools.rest()


def measure_bare(tools: Tools, port: int, kinds: list[str], seconds: float, table: Table) -> None:
    bare, sender = BareDelivery(tools, port), NullBroker(tools, port + 2)
    with bare.fresh(), sender.fresh():
        make_idle(sender)
        for kind in (it for it in kinds if it in DISK_WORK):
            tools.rest()
            calm = latency_ms(bare, seconds)
            sending = reading(sender, seconds + WARMUP_SECONDS, COLD_RECORDS_PER_S) if kind == "cold-reader" else contextlib.nullcontext()
            with bare_disk_work(tools, seconds, *DISK_WORK[kind]), sending:
                add_pair(table, bare.name, kind, calm, latency_ms(bare, seconds))


def main() -> None:
    parser = parser_for("bench-interference", __doc__)
    parser.add_argument("--work", nargs="+", choices=list(WORK), default=list(WORK))
    parser.add_argument("--volume", action="store_true", help="use a simulated cloud volume; needs root")
    add_volume_arguments(parser)
    options = parse_timed(parser, seconds=4)
    with benchmark(options, "interference-volume.md" if options.volume else "interference.md") as (builds, table), contextlib.ExitStack() as stack:
        if options.volume:
            stack.enter_context(limited_volume(builds[0].tools.work_dir, options.gib, options.iops, options.mib << 20))
        for _ in range(options.repeats):
            for build in builds:
                measure(build, options.work, options.seconds, table)
            measure_bare(builds[0].tools, options.port, options.work, options.seconds, table)


if __name__ == "__main__":
    main()
