"""The disk work of a cold reader, a compaction or a deletion, with no broker: direct I/O in small pieces, at fixed rates.

Usage: bare_background.py DIRECTORY SECONDS READ_MB_PER_S WRITE_MB_PER_S FREE_MB_PER_S. It prints an empty line when its files are ready.
"""
import mmap
import os
import sys
import time

PIECE_BYTES = 128 << 10
FREE_PIECE_BYTES = 512 << 10


def main() -> None:
    directory, seconds = sys.argv[1], float(sys.argv[2])
    read_rate, write_rate, free_rate = (1e6 * float(rate) for rate in sys.argv[3:6])
    buffer = mmap.mmap(-1, PIECE_BYTES)
    buffer[:] = os.urandom(PIECE_BYTES)
    # Both files are gone when the process ends.
    old, new = (os.open(directory, os.O_RDWR | os.O_TMPFILE | os.O_DIRECT) for _ in range(2))
    size = 0
    # Reads begin at the start and truncation at the end. Both run a little ahead of their rates, and must not meet.
    while size < seconds * (read_rate + free_rate) + 2 * FREE_PIECE_BYTES:
        size += os.pwrite(old, buffer, size)
    os.fsync(old)
    print(flush=True)
    read = written = freed = 0
    began = time.monotonic()
    while (elapsed := time.monotonic() - began) < seconds:
        while read < elapsed * read_rate:
            read += os.preadv(old, [buffer], read)
        while written < elapsed * write_rate:
            written += os.pwrite(new, buffer, written)
        while freed < elapsed * free_rate:
            freed += FREE_PIECE_BYTES
            os.ftruncate(old, max(0, size - freed))
        time.sleep(0.001)
    if elapsed > 1.1 * seconds:
        sys.exit("the disk did not keep up with these rates")


if __name__ == "__main__":
    main()
