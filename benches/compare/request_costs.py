"""Measures the broker's CPU time, page faults and memory under four closed-loop loads, to compare builds.

The brokers have one core and the client the other. The builds take turns, each on an empty directory, and the order changes with each
repeat. A ratio is to the first baseline in the same repeat. Writes request-costs.md.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import dataclasses
import pathlib

from paired import Build, benchmark, parse_timed, parser_for
from rows import resident_bytes

LARGE = ["--batch-bytes", "64k", "--connections", 6, "--in-flight", 5]
# Enough for a burst of page faults at the start, and for the first write to every partition.
WARMUP_SECONDS = 1


@dataclasses.dataclass(frozen=True)
class Load:
    arguments: list[object]
    partitions: int = 6
    replicas: int = 1


LOADS = {
    "single": Load(["--batch-records", 1, "--in-flight", 16]),
    "keyed": Load(["--record-size", 120, "--batch-records", 1, "--keys", "random:100000", "--partitions-per-request", 10,
                   "--connections", 100, "--in-flight", 2], partitions=1000),
    "batches": Load(LARGE),
    "replicated": Load(LARGE, replicas=3),
}


def page_faults(broker: Build) -> int:
    return int(pathlib.Path(f"/proc/{broker.pid}/stat").read_text().rsplit(")", 1)[1].split()[7])


def measure(brokers: list[Build], load: Load, seconds: float) -> dict[str, float]:
    first = brokers[0]
    first.create("load", load.partitions, replicas=load.replicas)
    arguments = ["--topic", "load", *load.arguments]
    first.tools.loadgen("produce", first, [*arguments, "--duration", WARMUP_SECONDS])
    cpu, faults = sum(broker.cpu_seconds() for broker in brokers), sum(map(page_faults, brokers))
    report = first.tools.loadgen("produce", first, [*arguments, "--duration", seconds])
    if "failed" in report:
        raise SystemExit(f"{first.name}: {report['failed']}")
    records = report["acked_in_all"]
    return {
        "records/s": report["records"] / report["elapsed_s"],
        "CPU for each record, µs": 1e6 * (sum(broker.cpu_seconds() for broker in brokers) - cpu) / records,
        "page faults for 1,000 records": 1e3 * (sum(map(page_faults, brokers)) - faults) / records,
        "resident memory, MB": max(resident_bytes(broker.pid) for broker in brokers) / 1e6,
    }


def main() -> None:
    parser = parser_for("bench-requests", __doc__)
    parser.add_argument("--loads", nargs="+", choices=list(LOADS), default=list(LOADS))
    options = parse_timed(parser, seconds=2)
    with benchmark(options, "request-costs.md") as (builds, table):
        for name in options.loads:
            for repeat in range(options.repeats):
                figures, first = {}, repeat % len(builds)
                for build in builds[first:] + builds[:first]:
                    with build.cluster(LOADS[name].replicas) as brokers:
                        figures[build.name] = measure(brokers, LOADS[name], options.seconds)
                for build in builds:
                    for title, value in figures[build.name].items():
                        table.add(f"{name}: {title}", build.name, value)
                        if "baseline" in figures and title.startswith(("records", "CPU")):
                            table.add(f"{name}: {title}, ratio", build.name, value / figures["baseline"][title])


if __name__ == "__main__":
    main()
