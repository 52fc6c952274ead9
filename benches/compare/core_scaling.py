"""Measures one-record requests on 1, 2, 4 and more cores, with a shared journal and with one for each shard. Writes cores.md.

The broker gets up to half of the cores, and at least two. For each of them, a loadgen process on the other cores keeps 16 requests in flight
to a topic of 8 partitions. On a machine with two cores, the second shard shares its core with the clients.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import concurrent.futures
import os

from paired import Build, benchmark, parse_timed, parser_for
from volume_sweep import device_writes

JOURNALS = {"default": [], "a journal for each shard": ["millrace.disk.operations.per.second=1000000000"]}


def measure(build: Build, clients: int, seconds: float) -> dict[str, float]:
    def produce(number: int) -> int:
        report = build.tools.loadgen("produce", build, ["--topic", f"t{number}", "--partitions", 8, "--batch-records", 1, "--in-flight", 16,
                                                        "--duration", seconds])
        if "failed" in report:
            raise SystemExit(report["failed"])
        return int(report["records"])

    with build.fresh(), concurrent.futures.ThreadPoolExecutor(clients) as pool:
        # The journals are created during this first run.
        list(pool.map(produce, range(clients)))
        cpu, writes = build.cpu_seconds(), device_writes(build.dir)[0]
        requests = sum(pool.map(produce, range(clients)))
        return {"Requests/s": requests / seconds, "CPU for each request, µs": 1e6 * (build.cpu_seconds() - cpu) / requests,
                "Device writes for 1,000 requests": 1e3 * (device_writes(build.dir)[0] - writes) / requests}


def main() -> None:
    options, cores = parse_timed(parser_for("bench cores", __doc__), 2), [str(core) for core in sorted(os.sched_getaffinity(0))]
    options.client_core = ",".join(cores[len(cores) // 2:])
    counts = [1 << power for power in range(min(len(cores), max(2, len(cores) // 2)).bit_length())]
    with benchmark(options, "cores.md") as ((build, *_), table):
        for _ in range(options.repeats):
            for count in counts:
                for name, settings in list(JOURNALS.items())[:count]:
                    build.cores, build.settings = ",".join(cores[:count]), settings
                    for title, value in measure(build, count, options.seconds).items():
                        table.add(title, "1 core" if count == 1 else f"{count} cores, {name}", value)


if __name__ == "__main__":
    main()
