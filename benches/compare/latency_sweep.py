"""Measures end-to-end latency at several offered rates for Millrace, Kafka and the bare device, in one run.

The broker has one core and the client the other. Records are 1 KB, one for each request, over six partitions with acks=all.
At each rate Kafka is warmed up first, and then the subjects take turns. The table shows medians, and the share of all cores' time that a
hypervisor withheld (steal), warm-up included. Writes latency-by-rate.{md,svg,jsonl}. Kafka needs java and mvn.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import collections
import contextlib
import functools
import json
import os
import pathlib
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator

from background import idled
from brokers import BareDelivery, Broker, Kafka, Millrace
from latency_chart import chart
from tools import Tools, add_arguments

HERE = pathlib.Path(__file__).resolve().parent
PERCENTILES = ["p50", "p99", "p99.9"]
TITLES = {
    "millrace": "Millrace, fsync",
    "unpaced": "Millrace, fsync, commit pacing off",
    "kafka": "Kafka, no fsync",
    "bare": "bare broker, fsync",
    "device": "bare device, other core idle",
    "device-busy": "bare device, other core busy",
}
WARMUP_SECONDS = 2

# Microseconds by percentile.
Sample = dict[str, float]
# Takes a rate and seconds.
Measure = Callable[[int, float], Sample]


class Unpaced(Millrace):
    name = "unpaced"

    def command(self) -> list[str]:
        return [*super().command(), "--set", "millrace.commit.interval.max.us=0"]


def end_to_end(tools: Tools, broker: Broker, rate: int, seconds: float) -> Sample:
    load = ["--topic", "latency", "--partitions", 6, "--record-size", 1000, "--rate", rate]
    report = tools.loadgen("e2e", broker, [*load, "--warmup", WARMUP_SECONDS, "--duration", seconds])
    if "failed" in report:
        raise SystemExit(f"{broker.name} at {rate}/s: {report['failed']}")
    return {name: report["end_to_end_latency_us"][name] for name in PERCENTILES}


def device(tools: Tools, is_busy: bool, rate: int, seconds: float) -> Sample:
    path = tools.work_dir / "device"
    os.sync()
    with contextlib.ExitStack() as stack:
        if is_busy:
            spin = ["taskset", "-c", tools.client_core, sys.executable, "-c", "while True: pass"]
            stack.callback(stack.enter_context(subprocess.Popen(spin)).kill)
        command = ["taskset", "-c", tools.broker_core, sys.executable, HERE / "paced_device.py", path, rate, 0.2, seconds]
        sample: Sample = json.loads(subprocess.check_output([str(part) for part in command]))
        return sample


@contextlib.contextmanager
def started(tools: Tools, subject: str, port: int, pids: dict[str, int]) -> Iterator[Measure]:
    """A broker is listed in `pids` while it runs."""
    if subject.startswith("device"):
        yield functools.partial(device, tools, subject == "device-busy")
        return
    broker = {"millrace": Millrace, "unpaced": Unpaced, "kafka": Kafka, "bare": BareDelivery}[subject](tools, port)
    with broker.fresh():
        pids[subject] = broker.pid
        yield functools.partial(end_to_end, tools, broker)
        del pids[subject]


def cpu_ticks() -> tuple[int, int]:
    """Stolen ticks and all ticks, of all cores."""
    ticks = [int(field) for field in pathlib.Path("/proc/stat").read_text().split()[1:9]]
    return ticks[7], sum(ticks)


def with_steal(measure: Measure, rate: int, seconds: float) -> Sample:
    before = cpu_ticks()
    sample = measure(rate, seconds)
    stolen, total = (now - then for now, then in zip(cpu_ticks(), before, strict=True))
    return {**sample, "steal": 100 * stolen / total}


def write(tools: Tools, environment: str, samples: dict[str, dict[int, list[Sample]]]) -> None:
    def median(runs: list[Sample], name: str) -> float:
        return statistics.median(run[name] for run in runs)

    def ms(micros: float) -> str:
        return f"{micros / 1000:.2f}" if micros < 10_000 else f"{micros / 1000:,.0f}"

    if not any(samples.values()):
        return
    lines = [environment, "", "| Records/s | Subject | p50, ms | p99, ms (range) | p99.9, ms | Steal |", "|---" * 6 + "|"]
    for rate in sorted({rate for by_rate in samples.values() for rate in by_rate}):
        for subject, by_rate in samples.items():
            if not (runs := by_rate.get(rate)):
                continue
            p50, p99, p999 = (ms(median(runs, name)) for name in PERCENTILES)
            low, high = (ms(pick(run["p99"] for run in runs)) for pick in (min, max))
            steal = median(runs, "steal")
            lines.append(f"| {rate:,} | {TITLES[subject]} | {p50} | {p99} ({low}–{high}) | {p999} | {steal:.0f} % |")
    (tools.results / "latency-by-rate.md").write_text("\n".join([*lines, ""]))
    (tools.results / "latency-by-rate.svg").write_text(chart({
        name: {TITLES[subject]: {rate: median(runs, name) / 1000 for rate, runs in by_rate.items()}
               for subject, by_rate in samples.items()}
        for name in PERCENTILES
    }))
    print("\n".join(lines))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench-latency", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rates", type=int, nargs="+", default=[1000, 2000, 3000, 5000, 10000, 15000], help="%(default)s")
    parser.add_argument("--subjects", nargs="+", choices=list(TITLES), default=list(TITLES))
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="the measured time of each run")
    parser.add_argument("--kafka-warmup", type=float, default=45, help="seconds at each rate")
    parser.add_argument("--kafka-rate-max", type=int, help="leave Kafka out above this rate; overloaded, it takes minutes")
    add_arguments(parser)
    options = parser.parse_args()
    if min(*options.rates, options.repeats, options.seconds, options.kafka_warmup) <= 0:
        parser.error("rates, repeats and times must be positive")
    return options


def main() -> None:
    options = arguments()
    tools = Tools(HERE.parents[1], options)
    if not options.no_build:
        tools.build(["millrace", "millrace-loadgen"])
    environment = tools.environment()
    samples: dict[str, dict[int, list[Sample]]] = {subject: collections.defaultdict(list) for subject in options.subjects}
    with contextlib.ExitStack() as stack, (tools.results / "latency-by-rate.jsonl").open("w", buffering=1) as raw:
        # Also after a failure: what was measured until then is worth reading.
        stack.callback(write, tools, environment, samples)
        stacks = {subject: stack.enter_context(contextlib.ExitStack()) for subject in samples}
        pids: dict[str, int] = {}
        measures = {subject: own.enter_context(started(tools, subject, options.port + 2 * index, pids))
                    for index, (subject, own) in enumerate(stacks.items())}
        for rate in sorted(set(options.rates)):
            if rate > (options.kafka_rate_max or rate) and measures.pop("kafka", None):
                stacks["kafka"].close()
            if "kafka" in measures:
                measures["kafka"](rate, options.kafka_warmup)
            for _ in range(options.repeats):
                for subject, measure in measures.items():
                    with idled(pid for other, pid in pids.items() if other != subject):
                        sample = with_steal(measure, rate, options.seconds)
                    samples[subject][rate].append(sample)
                    for out in (raw, sys.stderr):
                        print(json.dumps({"subject": subject, "rate": rate, **sample}), file=out)


if __name__ == "__main__":
    main()
