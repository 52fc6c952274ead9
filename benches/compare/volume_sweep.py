"""Measures end-to-end latency on a rate-limited volume, by default a simulated one with 3,000 operations and 125 MiB a second.

The load is an idempotent producer with a linger time of 5 ms, which counts as latency, and 1 KB records spread evenly over the partitions.
The subjects take turns on the same volume, after a warm-up at each load. A line of its own has the warm-up, in which broker and topic are new.
The bare broker only overwrites one file durably and passes each batch on. Writes volume.{md,svg,jsonl}. Kafka needs java and mvn.

Subjects that wait for their turn are held back, because Millrace's checkpoints would use the volume, and the JVM's compiler the core.
--pause measures a load that resumes: the subject first idles for so long, and Millrace truncates and closes its files meanwhile.

Millrace's cache grows throughout such short runs. --cache-growth shows what the page faults cost, with two more subjects: Millrace with a
cache of 128 MiB, which the warm-up fills, and the bare broker beside a program that touches new memory at the rate of the load.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import collections
import contextlib
import json
import os
import pathlib
import signal
import statistics
import sys
import time
from collections.abc import Iterator

from background import idled, in_background
from brokers import BareDelivery, Broker, Kafka, Millrace
from latency_chart import chart
from limited_volume import add_volume_arguments, limited_volume
from tools import Tools, add_arguments

HERE = pathlib.Path(__file__).resolve().parent
TITLES = {"millrace": "Millrace, fsync", "baseline": "The --baseline build, fsync", "kafka": "Kafka, no fsync", BareDelivery.name: "Bare broker, fsync",
          "full-cache": "Millrace, fsync, full cache", "bare-growing": "Bare broker, fsync, growing memory"}
WARMUP = ", warming up"
LOADS = [(6, 5), (6, 50), (6, 80), (6, 0), (100, 50), (1000, 20), (1000, 50)]
RECORD_BYTES = 1000
SECTOR_BYTES = 512

# Partitions, and MB/s or 0 for as much as possible.
Load = tuple[int, int]
Sample = dict[str, float]


class Baseline(Millrace):
    name = "baseline"
    binary = ""

    def command(self) -> list[str]:
        return [self.binary, *super().command()[1:]]


class FullCache(Millrace):
    name = "full-cache"

    def command(self) -> list[str]:
        return [*super().command(), "--set", f"millrace.read.cache.bytes.per.shard={128 << 20}"]


class BareGrowing(BareDelivery):
    name = "bare-growing"


def device_writes(directory: pathlib.Path) -> tuple[int, int]:
    """The operations and bytes written to the directory's device so far."""
    number = os.stat(directory).st_dev
    fields = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat").read_text().split()
    return int(fields[4]), int(fields[6]) * SECTOR_BYTES


@contextlib.contextmanager
def held_back(brokers: list[Broker]) -> Iterator[None]:
    """A stopped Kafka would fence itself, so it gets the core's idle time instead."""
    with idled(it.pid for it in brokers if isinstance(it, Kafka)), contextlib.ExitStack() as stack:
        for broker in brokers:
            if not isinstance(broker, Kafka):
                os.kill(broker.pid, signal.SIGSTOP)
                stack.callback(os.kill, broker.pid, signal.SIGCONT)
        yield


def measure(tools: Tools, broker: Broker, load: Load, warmup: float, seconds: float) -> Sample:
    partitions, mb = load
    rate = ["--rate", mb * 1_000_000 // RECORD_BYTES] if mb else []
    producer = ["--linger-ms", 5, "--batch-bytes", 1_000_000, "--keys", "sequential", "--idempotent", "--in-flight", 5]
    before = device_writes(tools.work_dir)
    growth = in_background("bare_cache.py", warmup + seconds, mb, prefix=["taskset", "-c", tools.broker_core])
    with growth if isinstance(broker, BareGrowing) and mb else contextlib.nullcontext():
        report = tools.loadgen("e2e", broker, ["--topic", "volume", "--partitions", partitions, "--record-size", RECORD_BYTES, *rate, *producer,
                                               "--warmup", warmup, "--duration", seconds])
    if "failed" in report:
        raise SystemExit(f"{broker.name} at {load}: {report['failed']}")
    # What a broker leaves in the page cache counts too.
    os.sync()
    operations, written = (now - then for now, then in zip(device_writes(tools.work_dir), before, strict=True))
    latency, payload = report["end_to_end_latency_us"], report["records_per_s"] * RECORD_BYTES
    return {"p50": latency["p50"] / 1000, "p99": latency["p99"] / 1000, "mb": payload / 1e6,
            "operations": operations / (warmup + seconds), "amplification": written / (warmup + seconds) / payload}


def write(tools: Tools, environment: str, samples: dict[tuple[Load, str], list[Sample]]) -> None:
    lines = [environment, "", "| Partitions | MB/s offered | Subject | MB/s | p50, ms | p99, ms (range) | Writes/s | Bytes written for each byte |",
             "|---" * 8 + "|"]
    curves: dict[str, dict[str, dict[int, float]]] = collections.defaultdict(lambda: collections.defaultdict(dict))
    for ((partitions, mb), subject), runs in samples.items():
        median = {name: statistics.median(run[name] for run in runs) for name in runs[0]}
        low, high = (pick(run["p99"] for run in runs) for pick in (min, max))
        lines.append(f"| {partitions:,} | {mb or 'all'} | {subject} | {median['mb']:.0f} | {median['p50']:.1f} "
                     f"| {median['p99']:.1f} ({low:.1f}–{high:.1f}) | {median['operations']:,.0f} | {median['amplification']:.1f} |")
        if mb and not subject.endswith(WARMUP):
            curves[f"p99, {partitions:,} partitions"][subject][mb * 1000] = median["p99"]
    (tools.results / "volume.md").write_text("\n".join([*lines, ""]))
    if curves:
        (tools.results / "volume.svg").write_text(chart(dict(curves)))
    print("\n".join(lines))


def load_of(text: str) -> Load:
    partitions, mb = map(int, text.split(":"))
    if partitions <= 0 or mb < 0:
        raise ValueError(text)
    return partitions, mb


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench volume", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--loads", type=load_of, nargs="+", metavar="PARTITIONS:MB", default=LOADS,
                        help="0 MB/s is as much as possible")
    parser.add_argument("--without-kafka", action="store_true")
    parser.add_argument("--cache-growth", action="store_true")
    parser.add_argument("--baseline", help="also measure this millrace binary")
    parser.add_argument("--real", action="store_true", help="use the device of --work-dir as it is")
    add_volume_arguments(parser)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="the measured time of each run")
    parser.add_argument("--warmup", type=float, default=1.5, help="seconds before each run")
    parser.add_argument("--pause", type=float, default=0, help="seconds without load before that")
    parser.add_argument("--kafka-warmup", type=float, default=20, help="further seconds at each load")
    parser.add_argument("--millrace-warmup", type=float, default=10, help="likewise")
    add_arguments(parser)
    options = parser.parse_args()
    if min(options.repeats, options.seconds) <= 0 or options.pause < 0:
        parser.error("repeats and times must be positive")
    return options


def main() -> None:
    options = arguments()
    tools = Tools(HERE.parents[1], options)
    if not options.no_build:
        tools.build(["millrace", "millrace-loadgen"])
    Baseline.binary = options.baseline
    kinds = [Millrace, BareDelivery, *([Baseline] if options.baseline else []), *([] if options.without_kafka else [Kafka])]
    kinds += [FullCache, BareGrowing] if options.cache_growth else []
    samples: dict[tuple[Load, str], list[Sample]] = collections.defaultdict(list)
    with contextlib.ExitStack() as stack, (tools.results / "volume.jsonl").open("w", buffering=1) as raw:
        if not options.real:
            stack.enter_context(limited_volume(tools.work_dir, options.gib, options.iops, options.mib << 20))
        stack.callback(write, tools, tools.environment(), samples)
        brokers = [kind(tools, options.port + 2 * index) for index, kind in enumerate(kinds)]
        for load in options.loads:
            BareDelivery.partitions = load[0]
            with contextlib.ExitStack() as running:
                for started, broker in enumerate(brokers):
                    seconds = {Kafka.name: options.kafka_warmup, BareDelivery.name: 1, BareGrowing.name: 1}.get(broker.name, options.millrace_warmup)
                    with held_back(brokers[:started]):
                        running.enter_context(broker.fresh())
                        samples[load, TITLES[broker.name] + WARMUP].append(measure(tools, broker, load, 0, max(seconds, 1)))
                for _ in range(options.repeats):
                    for broker in brokers:
                        with held_back([other for other in brokers if other is not broker]):
                            time.sleep(0 if isinstance(broker, BareDelivery) else options.pause)
                            sample = measure(tools, broker, load, options.warmup, options.seconds)
                        samples[load, TITLES[broker.name]].append(sample)
                        for out in (raw, sys.stderr):
                            print(json.dumps({"subject": broker.name, "load": load, **sample}), file=out)


if __name__ == "__main__":
    main()
