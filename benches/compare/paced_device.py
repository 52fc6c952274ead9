"""The bare device under an open-loop load: one direct, durable write for all records that are due, and no broker or network.

Usage: paced_device.py FILE RATE WARMUP_SECONDS SECONDS. Prints the latency percentiles in microseconds as JSON. Each latency
counts from the time at which its record was due.
"""
import json
import mmap
import os
import sys
import time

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


def main() -> None:
    path, rate, warmup, seconds = sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4])
    buffer = memoryview(mmap.mmap(-1, WRITE_BYTES_MAX))
    buffer[:] = os.urandom(WRITE_BYTES_MAX)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC)
    for position in range(0, FILE_BYTES, WRITE_BYTES_MAX):
        os.pwrite(descriptor, buffer, position)
    measured = sorted(latencies(descriptor, buffer, rate, int(rate * (warmup + seconds)))[int(rate * warmup):])
    shares = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}
    print(json.dumps({name: 1e6 * measured[int(len(measured) * share)] for name, share in shares.items()}))


if __name__ == "__main__":
    main()
