"""What the benchmarks share that compare Millrace with itself: a second build, and a table of medians."""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import collections
import concurrent.futures
import contextlib
import os
import pathlib
import re
import statistics
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Self

from brokers import Millrace
from tools import Tools, add_arguments

ROOT = pathlib.Path(__file__).resolve().parents[2]


class Build(Millrace):
    """One binary, with default settings apart from `settings`."""

    def __init__(self, tools: Tools, port: int, name: str, binary: pathlib.Path) -> None:
        self.name = name
        super().__init__(tools, port)
        self.binary, self.cores = binary, tools.broker_core
        self.settings: list[str] = []
        self.flags: list[str] = []

    def command(self) -> list[str]:
        settings = [part for setting in self.settings for part in ("--set", setting)]
        return ["taskset", "-c", self.cores, str(self.binary), "serve", "--cores", self.cores, "--data-dir", str(self.dir / "data"),
                "--listen", self.bootstrap, "--admin-listen", f"127.0.0.1:{self.port + 1}", *self.flags, *settings]

    def admin(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port + 1}{path}", timeout=10) as reply:
            return str(reply.read().decode())

    def metric(self, name: str) -> float:
        """The sum of a metric's samples."""
        return sum(float(value) for value in re.findall(rf"^{name}\b.* (\S+)$", self.admin("/metrics"), re.MULTILINE))

    def cpu_seconds(self) -> float:
        """To the nanosecond. The clock's number is what clock_getcpuclockid returns."""
        return time.clock_gettime((~self.pid << 3) | 2)

    def resident_bytes(self) -> int:
        return int(pathlib.Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def create(self, topic: str, partitions: int, *configs: str, replicas: int = 1) -> None:
        options = [part for config in configs for part in ("--config", config)]
        self.tools.loadgen_text([
            "create-topic", "--bootstrap", self.bootstrap, "--topic", topic, "--partitions", partitions, "--replication", replicas, *options])

    @contextlib.contextmanager
    def cluster(self, size: int) -> Iterator[list[Self]]:
        """Run so many brokers of this build as one cluster, on empty directories and the same cores."""
        members = [type(self)(self.tools, self.port + 2 * number, self.name + (f"-{number}" if number else ""), self.binary) for number in range(size)]
        for member in members:
            member.cores, member.settings = self.cores, self.settings
            member.flags = ["--join", ",".join(other.bootstrap for other in members)] if size > 1 else []
        # No member answers before the others have started.
        with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(size) as pool:
            for started in [pool.submit(stack.enter_context, member.fresh()) for member in members]:
                started.result()
            yield members


class Table:
    """Figures by row and column."""

    def __init__(self) -> None:
        self.cells: dict[str, dict[str, list[float]]] = collections.defaultdict(lambda: collections.defaultdict(list))

    def add(self, row: str, column: str, value: float) -> None:
        self.cells[row][column].append(value)
        print(f"{column}: {row}: {value:.4g}", file=sys.stderr, flush=True)

    def compare(self, label: str, results: dict[str, dict[str, float]]) -> None:
        """Adds one repeat's figures by subject and title, and Millrace's ratios to the other subjects."""
        for name, figures in results.items():
            for title, value in figures.items():
                self.add(f"{label}: {title}", name, value)
        ours = results.get("millrace", {})
        for name, figures in results.items():
            for title, value in figures.items():
                if figures is not ours and title in ours and value > 0 and not title.endswith(("%", "MB", "count")):
                    self.add(f"{label}: {title}", f"millrace ÷ {name.split()[-1]}", ours[title] / value)

    def markdown(self) -> str:
        def number(value: float) -> str:
            return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"

        def cell(values: list[float]) -> str:
            spread = f" ({number(min(values))}–{number(max(values))})" if len(values) > 1 else ""
            return number(statistics.median(values)) + spread if values else ""

        columns = list(dict.fromkeys(column for row in self.cells.values() for column in row))
        rows = [" | ".join([title, *(cell(row[column]) for column in columns)]) for title, row in self.cells.items()]
        return "".join(f"| {line} |\n" for line in [" | ".join(["Measure", *columns]), " | ".join(["---"] * (len(columns) + 1)), *rows])


def parser_for(name: str, description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=name, description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--baseline", type=pathlib.Path, action="append", default=[],
                        help="another millrace binary, which takes turns with this one; may be repeated")
    add_arguments(parser)
    return parser


def parse_timed(parser: argparse.ArgumentParser, seconds: float) -> argparse.Namespace:
    """Parse the command line of a benchmark whose runs take `seconds` by default."""
    parser.add_argument("--seconds", type=float, default=seconds, help="the measured time of each run")
    options = parser.parse_args()
    if min(options.repeats, options.seconds) <= 0:
        parser.error("repeats and times must be positive")
    return options


@contextlib.contextmanager
def benchmark(options: argparse.Namespace, file_name: str) -> Iterator[tuple[list[Build], Table]]:
    """The builds to measure and an empty table, which is printed and written to `file_name` afterwards, also after a failure."""
    tools, table = Tools(ROOT, options), Table()
    if not options.no_build:
        tools.build(["millrace", "millrace-loadgen"])
    environment = tools.environment()
    binaries = {"millrace": tools.millrace}
    binaries |= {f"baseline{number or ''}": binary for number, binary in enumerate(options.baseline)}
    try:
        yield [Build(tools, options.port, name, binary) for name, binary in binaries.items()], table
    finally:
        text = f"{environment}\n\n{table.markdown()}"
        (tools.results / file_name).write_text(text)
        print(text)
