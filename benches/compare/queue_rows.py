"""Measures AMQP queues beside RabbitMQ 4.2. Writes queues.md.

  confirms  one queue, 1 KB, persistent, 1,000 confirms in flight, prefetch 1,000, an ack for every 100 messages
  small     16 bytes, transient, no confirms and no acks
  latency   publish to delivery at 1,000 messages/s, each confirmed and acknowledged
  prefetch  draining a queue with prefetch 1
  churn     declare, bind and delete exclusive queues, on one connection and on eight
  lateness  how late delayed messages arrive at 10,000/s, with random delays of 4 to 8 s
  cold      draining a queue from disk, when it is dense in the log and when it has one message in 100
  backlog   memory for 10 million queued messages of 16 bytes; RabbitMQ gets 1 million
  delayed   memory for 10 million messages with random delays
  idle      memory and restart time with 100,000 idle queues; RabbitMQ gets 2,000
  cluster   the load of `confirms` on three brokers, through one that does not lead the queue
  failover  the pause at 1,000 messages/s when the queue's leader is killed

All brokers share one core and the client has the other. The first four rows and `cluster` run with both PerfTest and loadgen.
A client near 100 % CPU is the limit of its run. Subjects take turns, and a ratio compares runs of the same repeat. Cells are
medians with their ranges. Millrace stores classic and quorum queues alike, and syncs both. RabbitMQ has no built-in delay.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import dataclasses
import functools
import pathlib
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence

from amqp_brokers import PORTS, RABBITMQ_VERSION, AmqpBroker, RabbitMq, conda_environment, until
from amqp_loads import QUEUE, Figures, Load, Subject
from paired import Table, benchmark, parse_timed, parser_for

Options = argparse.Namespace
CONFIRMED, PACED, TINY = Load(ack_every=100), Load(rate=1000), Load(size=16, confirms=5000, prefetch=5000, ack_every=100)
RATE = {"per_second": "per second", "broker_cpu_us_each": "broker's CPU for each, µs",
        "broker_cpu_percent": "broker's CPU, %", "client_cpu_percent": "client's CPU, %"}
LATENCY = {"p50_ms": "p50, ms", "p99_ms": "p99, ms", "client_cpu_percent": "client's CPU, %"}
QUORUM, CLASSIC = ("quorum",), ("classic",)


def titled(figures: Figures, titles: dict[str, str]) -> Figures:
    return {title: figures[key] for key, title in titles.items()}


def scaled(count: int, options: Options) -> int:
    return max(1, int(count * options.scale))


def flow(load: Load, tool: str, subject: Subject, options: Options) -> Figures:
    # With prefetch 1, a publisher would take the core from the consumer, so the queue is filled first.
    is_draining = load.prefetch == 1
    with subject.queue():
        if is_draining:
            subject.messages(TINY, "--only=publish", "--messages", int(20_000 * (options.seconds + 5)))
            subject.rest()
        if tool == "PerfTest":
            figures = subject.perf_test(load, options.seconds, *["--producers", "0"] * is_draining)
        else:
            figures = subject.messages(load, "--warmup=1", "--duration", options.seconds, *["--only=consume"] * is_draining)
    return titled(figures, LATENCY if load.rate else RATE)


def churn(connections: int, subject: Subject, options: Options) -> Figures:
    load = ["amqp-queues", "--churn", "--connections", connections, "--count"]
    rate = subject.loadgen(*load, 100)["per_second"]
    return titled(subject.loadgen(*load, int(rate * options.seconds / 2) + 1), RATE)


def lateness(subject: Subject, options: Options) -> Figures:
    with subject.delayed_exchange() as exchange:
        load = Load(rate=scaled(10_000, options), ack_every=100)
        figures = subject.messages(load, "--exchange", exchange, "--delay-ms=8000", "--warmup=8", "--duration", options.seconds)
    return titled(figures, LATENCY)


def restart(subject: Subject, queue: str) -> float:
    """Seconds from the start of the process until a get on the queue is answered."""
    broker, get = subject.gateway, {"count": 1, "ackmode": "ack_requeue_true", "encoding": "base64"}
    broker.stop()
    started = time.monotonic()
    broker.start()
    until(queue, lambda: broker.api("POST", f"/queues/%2F/{queue}/get", get) is not None, 0.01)
    return time.monotonic() - started


def cold(every: int, subject: Subject, options: Options) -> Figures:
    count, name = scaled(1_000_000 if every > 1 else 200_000, options) // every, f"{QUEUE}.cold"
    with subject.queue(), subject.queue(name):
        # Queues share a log only if they are in the same store, so this row runs with one store.
        # RabbitMQ has files for each queue, so it needs no messages for the other one.
        every = 1 if subject.is_rabbitmq else every
        subject.messages(CONFIRMED, "--cold-every", every, "--messages", count * every)
        restart(subject, QUEUE)
        subject.gateway.evict_files()
        return titled(subject.messages(CONFIRMED, "--only=consume", "--messages", count, queue=name), RATE)


def growth(subject: Subject, count: int, fill: Callable[[], Figures]) -> Figures:
    """Resident memory includes buffers and caches, which the broker's own account of its queues leaves out."""
    def memory() -> tuple[float, float]:
        subject.rest()
        # Gauges are updated once a second.
        time.sleep(1.5)
        return subject.gateway.queue_bytes(), subject.gateway.resident_bytes()
    before, filled = memory(), fill()
    accounted, resident = (now - then for now, then in zip(memory(), before))
    return {"count": count, "added per second": filled["per_second"], "queue memory, MB": accounted / 1e6,
            "queue memory for each, bytes": accounted / count, "growth of resident memory, MB": resident / 1e6,
            "growth of resident memory for each, bytes": resident / count}


def backlog(subject: Subject, options: Options) -> Figures:
    count = scaled(1_000_000 if subject.is_rabbitmq else 10_000_000, options)
    with subject.queue():
        figures = growth(subject, count, lambda: subject.messages(TINY, "--only=publish", "--messages", count))
        return figures | {"drained per second": subject.messages(TINY, "--only=consume", "--messages", count)["per_second"]}


def delayed(subject: Subject, options: Options) -> Figures:
    count = scaled(10_000_000, options)
    with subject.delayed_exchange() as exchange:
        arguments = ["--only=publish", "--messages", count, "--exchange", exchange, "--delay-ms=86400000"]
        return growth(subject, count, lambda: subject.messages(TINY, *arguments))


def idle(subject: Subject, options: Options) -> Figures:
    count = scaled(2000 if subject.is_rabbitmq else 100_000, options)
    with subject.queue():
        figures = growth(subject, count, lambda: subject.loadgen("amqp-queues", "--count", count, "--connections=64"))
    return figures if subject.is_rabbitmq else figures | {"restart, s": restart(subject, f"loadgen-{count - 1}")}


def failover(subject: Subject, _options: Options) -> Figures:
    with subject.queue():
        killer = threading.Timer(2, subject.leader.kill)
        killer.start()
        try:
            figures = subject.messages(PACED, "--warmup=1", "--duration=3", with_cpu=False)
        finally:
            killer.join()
            subject.leader.start()
            subject.wait_until_whole()
    return titled(figures, {"longest_pause_ms": "pause, ms", "redelivered": "redelivered"})


@dataclasses.dataclass
class Row:
    name: str
    measure: Callable[[Subject, Options], Figures]
    # The queue types of RabbitMQ that it runs on.
    rivals: Sequence[str] = ()
    variant: str = ""
    is_repeated: bool = True

    def repeats(self, options: Options) -> int:
        if self.name not in options.only:
            return 0
        return int(options.perf_test_repeats if self.variant == "PerfTest" else options.repeats if self.is_repeated else 1)


def with_both_tools(name: str, load: Load, rivals: Sequence[str]) -> list[Row]:
    return [Row(name, functools.partial(flow, load, tool), rivals, tool) for tool in ("loadgen", "PerfTest")]


# Each group gets fresh clusters: their size, Millrace's settings, and the rows.
GROUPS: list[tuple[int, list[str], list[Row]]] = [
    (1, [], [*with_both_tools("confirms", CONFIRMED, QUORUM + CLASSIC),
             *with_both_tools("small", Load(size=16, confirms=0, prefetch=0), CLASSIC),
             *with_both_tools("latency", PACED, QUORUM + CLASSIC),
             *with_both_tools("prefetch", Load(size=16, prefetch=1), QUORUM),
             Row("churn", functools.partial(churn, 1), CLASSIC, "1 connection"),
             Row("churn", functools.partial(churn, 8), CLASSIC, "8 connections"),
             Row("lateness", lateness, is_repeated=False)]),
    (1, ["millrace.queue.stores=1"], [Row("cold", functools.partial(cold, 1), CLASSIC, "dense", is_repeated=False),
                                      Row("cold", functools.partial(cold, 100), CLASSIC, "1 in 100")]),
    (1, [], [Row("backlog", backlog, QUORUM, is_repeated=False)]),
    (1, [], [Row("delayed", delayed, is_repeated=False)]),
    (1, [], [Row("idle", idle, CLASSIC, is_repeated=False)]),
    (3, [], [*with_both_tools("cluster", CONFIRMED, QUORUM), Row("failover", failover, QUORUM, is_repeated=False)]),
]
NAMES = list(dict.fromkeys(row.name for _, _, rows in GROUPS for row in rows))


def measure(row: Row, subjects: list[Subject], table: Table, options: Options) -> bool:
    """Runs one repeat on each subject. Returns whether all runs succeeded."""
    label, results = row.name + (row.variant and f" ({row.variant})"), {}
    for subject in subjects:
        try:
            results[subject.name] = row.measure(subject, options)
        except (subprocess.CalledProcessError, OSError, RuntimeError) as error:
            print(f"FAILED {subject.name}: {label}: {error}", file=sys.stderr, flush=True)
            table.add(f"{label}: FAILED", subject.name, 1)
    table.compare(label, results)
    return len(results) == len(subjects)


def run_group(brokers: list[AmqpBroker], size: int, rows: list[Row], table: Table, options: Options) -> bool:
    subjects, is_clean = [], True
    with contextlib.ExitStack() as stack:
        for broker in brokers:
            types = {each: None for row in rows for each in row.rivals} if isinstance(broker, RabbitMq) else QUORUM
            if types:
                members = stack.enter_context(broker.cluster(size))
                subjects += [Subject(members, each) for each in types]
                subjects[-1].wait_until_whole()
                subjects[-1].rest()
        for row in rows:
            chosen = [subject for subject in subjects if not subject.is_rabbitmq or subject.queue_type in row.rivals]
            for _ in range(row.repeats(options)):
                is_clean &= measure(row, chosen, table, options)
                chosen.reverse()
    return is_clean


def main() -> int:
    parser = parser_for("bench-queues", __doc__)
    parser.set_defaults(repeats=3)
    parser.add_argument("--only", nargs="+", choices=NAMES, default=NAMES, metavar="ROW")
    parser.add_argument("--perf-test-repeats", type=int, default=1, help="0 leaves PerfTest out")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the counts of messages and queues")
    parser.add_argument("--no-rabbitmq", action="store_true")
    parser.add_argument("--rabbitmq", type=pathlib.Path, metavar="DIR",
                        help="a conda environment with rabbitmq-server; by default micromamba installs one from conda-forge")
    options, is_clean = parse_timed(parser, 3), True
    rabbitmq = None if options.no_rabbitmq else (options.rabbitmq or conda_environment("rabbitmq-server", RABBITMQ_VERSION, "--rabbitmq")).resolve()
    with benchmark(options, "queues.md") as (builds, table):
        brokers = [AmqpBroker(each.tools, each.port + PORTS * number, each.name, each.binary) for number, each in enumerate(builds)]
        if rabbitmq:
            brokers.append(RabbitMq(builds[0].tools, options.port + PORTS * len(builds), "rabbitmq", rabbitmq))
        for size, settings, rows in GROUPS:
            for broker in brokers:
                broker.settings = settings
            if chosen := [row for row in rows if row.repeats(options)]:
                is_clean &= run_group(brokers, size, chosen, table, options)
    return int(not is_clean)


if __name__ == "__main__":
    sys.exit(main())
