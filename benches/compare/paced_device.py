"""The bare device under an open-loop load: one direct, durable write for all records that are due, and no broker or network.

Usage: paced_device.py FILE RATE WARMUP_SECONDS SECONDS. Prints the latency percentiles in microseconds as JSON. Each latency
counts from the time at which its record was due.
"""
import contextlib
import json
import mmap
import os
import pathlib
import sys
import time
from collections.abc import Iterator

PAGE = 4096
RECORD_BYTES = 1000
WRITE_BYTES_MAX = 1 << 20
FILE_BYTES = 32 << 20


def latencies(descriptor: int, buffer: memoryview, rate: int, count: int) -> list[float]:
    result: list[float] = []
    start, position = time.monotonic(), 0
    while (done := len(result)) < count:
        # Polls, so that timer slack does not count as latency.
        due = min(count, int((time.monotonic() - start) * rate) + 1, done + WRITE_BYTES_MAX // RECORD_BYTES)
        if due <= done:
            continue
        size = -(-(due - done) * RECORD_BYTES // PAGE) * PAGE
        position = 0 if position + size > FILE_BYTES else position
        position += os.pwrite(descriptor, buffer[:size], position)
        now = time.monotonic() - start
        result += [now - number / rate for number in range(done, due)]
    return result


@contextlib.contextmanager
def written_file(path: str) -> Iterator[tuple[int, memoryview]]:
    """A file for direct, durable writes whose blocks have all been written once, and a buffer. The file is removed afterwards."""
    buffer = memoryview(mmap.mmap(-1, WRITE_BYTES_MAX))
    buffer[:] = os.urandom(WRITE_BYTES_MAX)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC)
    try:
        overwrite(descriptor, buffer)
        yield descriptor, buffer
    finally:
        os.close(descriptor)
        os.unlink(path)


def overwrite(descriptor: int, buffer: memoryview) -> int:
    return sum(os.pwrite(descriptor, buffer, position) for position in range(0, FILE_BYTES, WRITE_BYTES_MAX))


def percentiles(values: list[float]) -> dict[str, float]:
    ordered, shares = sorted(values), {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}
    return {name: 1e6 * ordered[int(len(ordered) * share)] for name, share in shares.items()}


def megabytes_per_second(descriptor: int, buffer: memoryview) -> float:
    written, began = 0, time.monotonic()
    while (took := time.monotonic() - began) < 1:
        written += overwrite(descriptor, buffer)
    return written / took / 1e6


def bandwidth(directory: pathlib.Path) -> float:
    """MB/s in durable writes of 1 MiB to written blocks, over one second."""
    with written_file(str(directory / f"bare-device-{os.getpid()}")) as (descriptor, buffer):
        return megabytes_per_second(descriptor, buffer)


def describe(directory: pathlib.Path) -> str:
    """One sentence about the device under a directory, for the top of a benchmark's results. Takes about two seconds."""
    with written_file(str(directory / f"bare-device-{os.getpid()}")) as (descriptor, buffer):
        small = percentiles(latencies(descriptor, buffer, 1000, 1000))
        large = megabytes_per_second(descriptor, buffer)
    return (f"Bare device, durable writes to written blocks: p50 {small['p50']:.0f} µs and p99 {small['p99']:.0f} µs at 1,000/s, "
            f"{large:.0f} MB/s in writes of 1 MiB.")


def main() -> None:
    path, rate, warmup, seconds = sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4])
    with written_file(path) as (descriptor, buffer):
        measured = latencies(descriptor, buffer, rate, int(rate * (warmup + seconds)))
    print(json.dumps(percentiles(measured[int(rate * warmup):])))


if __name__ == "__main__":
    main()
