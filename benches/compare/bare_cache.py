"""Touches new memory at a fixed rate, as a cache does while it grows. Usage: bare_cache.py SECONDS MB_PER_S. It prints an empty line when it starts."""
import contextlib
import mmap
import os
import sys
import time

HUGE_PAGE_BYTES = 2 << 20


def main() -> None:
    seconds, rate = float(sys.argv[1]), 1e6 * float(sys.argv[2])
    memory = mmap.mmap(-1, int(seconds * rate) + 1, mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):
        memory.madvise(mmap.MADV_HUGEPAGE)
    # So that it delays the broker as little as a program can.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    print(flush=True)
    began = time.monotonic()
    for start in range(0, len(memory), HUGE_PAGE_BYTES):
        time.sleep(max(0, began + start / rate - time.monotonic()))
        for page in range(start, min(start + HUGE_PAGE_BYTES, len(memory)), mmap.PAGESIZE):
            memory[page] = 1


if __name__ == "__main__":
    main()
