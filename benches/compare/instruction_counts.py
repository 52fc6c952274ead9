"""Counts the user-space instructions of a Produce request with one 1 KB record, beside the bare broker. Writes instructions.md. Needs valgrind.

Counts vary far less than times. Millrace runs with epoll here, and the count includes its helper threads.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import shutil

from paired import benchmark, parser_for
from security_costs import Counted

REQUESTS = 2000


class Bare(Counted):
    def command(self) -> list[str]:
        command = super().command()
        return [*command[:command.index("serve")], "null-broker", "--listen", self.bootstrap, "--sync-in", str(self.dir)]


def for_each_request(broker: Counted, in_flight: int) -> float:
    broker.instructions()
    broker.tools.loadgen_text(["produce", "--bootstrap", broker.bootstrap, "--topic", "small", "--partitions", 6, "--batch-records", 1,
                               "--connections", 1, "--in-flight", in_flight, "--records", REQUESTS])
    return broker.instructions() / REQUESTS


def main() -> None:
    options = parser_for("bench instructions", __doc__).parse_args()
    if not shutil.which("valgrind"):
        raise SystemExit("this benchmark needs valgrind")
    with benchmark(options, "instructions.md") as (builds, table):
        tools = builds[0].tools
        for broker in [*(Counted(tools, it.port, it.name, it.binary) for it in builds), Bare(tools, options.port, "bare", tools.loadgen_bin)]:
            with broker.fresh():
                for in_flight in (1, 16):
                    for_each_request(broker, in_flight)
                    for _ in range(options.repeats):
                        table.add(f"Instructions for each request, {in_flight} in flight", broker.name, for_each_request(broker, in_flight))


if __name__ == "__main__":
    main()
