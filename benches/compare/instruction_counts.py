"""Counts the user-space instructions of a Produce request with one 1 KB record, beside the bare broker. Writes instructions.md. Needs valgrind.

Counts vary far less than times. Millrace runs with epoll here, and the count includes its helper threads.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import re
import shutil
import subprocess

from paired import Build, benchmark, parser_for

REQUESTS = 2000


class Counted(Build):
    def command(self) -> list[str]:
        command = [*super().command(), "--set", "millrace.io.backend=epoll"]
        if self.binary == self.tools.loadgen_bin:
            command = [str(self.binary), "null-broker", "--listen", self.bootstrap, "--sync-in", str(self.dir)]
        return ["valgrind", "--tool=callgrind", "--trace-children=yes", f"--callgrind-out-file={self.dir}/counts", *command]

    def instructions(self, in_flight: int) -> float:
        """For each request."""
        subprocess.run(["callgrind_control", "--zero", str(self.pid)], check=True, capture_output=True)
        self.tools.loadgen_text(["produce", "--bootstrap", self.bootstrap, "--topic", "small", "--partitions", 6, "--batch-records", 1,
                                 "--connections", 1, "--in-flight", in_flight, "--records", REQUESTS])
        subprocess.run(["callgrind_control", "--dump", str(self.pid)], check=True, capture_output=True)
        dump = max(self.dir.glob("counts.*"), key=lambda path: int(path.suffix[1:]))
        return int(re.findall(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[0]) / REQUESTS


def main() -> None:
    options = parser_for("bench instructions", __doc__).parse_args()
    if not shutil.which("valgrind"):
        raise SystemExit("this benchmark needs valgrind")
    with benchmark(options, "instructions.md") as (builds, table):
        tools = builds[0].tools
        for name, binary in [*((it.name, it.binary) for it in builds), ("bare", tools.loadgen_bin)]:
            broker = Counted(tools, options.port, name, binary)
            with broker.fresh():
                for in_flight in (1, 16):
                    broker.instructions(in_flight)
                    for _ in range(options.repeats):
                        table.add(f"Instructions for each request, {in_flight} in flight", name, broker.instructions(in_flight))


if __name__ == "__main__":
    main()
