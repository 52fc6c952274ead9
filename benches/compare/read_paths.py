"""Measures a consumer that is 1 GB behind: from the cache of recent appends, and from the disk by direct reads and by sendfile. Writes reads.md.

The cache needs a machine with 12 GiB. For the other two, it is switched off, and the files are dropped from the page cache before the first pass.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import contextlib
import mmap
import pathlib
import re
import time

from amqp_brokers import AmqpBroker
from paired import benchmark, parser_for

RECORDS, RECORD_BYTES = 1_000_000, 1000
NO_CACHE = "millrace.read.cache.bytes.per.shard=0"
PATHS = {"cached": [], "direct": [NO_CACHE, "millrace.fetch.sealed=direct"], "sendfile": [NO_CACHE, "millrace.fetch.sealed=sendfile"]}


def disk_bytes(broker: AmqpBroker) -> int:
    return int(re.findall(r"^read_bytes: (\d+)", pathlib.Path(f"/proc/{broker.pid}/io").read_text(), re.MULTILINE)[0])


def run(broker: AmqpBroker, mode: str, *arguments: object) -> dict[str, float]:
    cpu, read = broker.cpu_seconds(), disk_bytes(broker)
    report = broker.tools.loadgen(mode, broker, ["--topic", "behind", *arguments])
    if "failed" in report:
        raise SystemExit(report["failed"])
    return {"MB/s": RECORDS * RECORD_BYTES / 1e6 / report["elapsed_s"], "CPU for each GB, s": broker.cpu_seconds() - cpu,
            "read from the disk, MB": (disk_bytes(broker) - read) / 1e6}


def first_touch() -> float:
    """The CPU seconds that a bare program needs to get 1 GB of memory from the kernel, as a cache does while it fills."""
    with mmap.mmap(-1, RECORDS * RECORD_BYTES, mmap.MAP_PRIVATE) as memory:
        with contextlib.suppress(OSError):
            memory.madvise(mmap.MADV_HUGEPAGE)
        began = time.process_time()
        memory[::mmap.PAGESIZE] = bytes(len(range(0, len(memory), mmap.PAGESIZE)))
        return time.process_time() - began


def main() -> None:
    options = parser_for("bench reads", __doc__).parse_args()
    with benchmark(options, "reads.md") as ((build, *_), table):
        broker = AmqpBroker(build.tools, build.port, build.name, build.binary)
        for _ in range(options.repeats):
            for name, settings in PATHS.items():
                broker.settings = settings
                with broker.fresh():
                    broker.create("behind", 6, f"segment.bytes={32 << 20}")
                    written = run(broker, "produce", "--records", RECORDS, "--record-size", RECORD_BYTES, "--connections", 6)
                    table.compare("Writing", {name: written})
                    if not settings:
                        table.add("Writing: CPU for each GB, s", "new memory alone", first_touch())
                    broker.evict_files()
                    for label in ("First pass", "Second pass"):
                        table.compare(label, {name: run(broker, "consume", "--no-verify", "--connections", 2)})


if __name__ == "__main__":
    main()
