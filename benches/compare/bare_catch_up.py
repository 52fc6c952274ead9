"""The I/O of a replica that catches up, with no broker: direct reads, a TCP connection over loopback, and direct, durable appends.

Usage: bare_catch_up.py DIRECTORY SECONDS MB_PER_S. It prints an empty line when its source file is ready.
"""
import mmap
import os
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

# The credit of a follower that is not in sync.
PIECE_BYTES = 512 << 10


def store(connection: socket.socket, directory: str) -> None:
    buffer = mmap.mmap(-1, PIECE_BYTES)
    with connection:
        target = os.open(directory, os.O_RDWR | os.O_TMPFILE | os.O_DIRECT | os.O_DSYNC)
        while connection.recv_into(buffer, PIECE_BYTES, socket.MSG_WAITALL) == PIECE_BYTES:
            os.write(target, buffer)


def main() -> None:
    directory, seconds, rate = sys.argv[1], float(sys.argv[2]), 1e6 * float(sys.argv[3])
    buffer = mmap.mmap(-1, PIECE_BYTES)
    buffer[:] = os.urandom(PIECE_BYTES)
    # Both files are gone when the process ends.
    source = os.open(directory, os.O_RDWR | os.O_TMPFILE | os.O_DIRECT)
    positions = range(0, int(seconds * rate), PIECE_BYTES)
    for position in positions:
        os.pwrite(source, buffer, position)
    os.fsync(source)
    with ThreadPoolExecutor(1) as pool, socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as connection:
            stored = pool.submit(store, server.accept()[0], directory)
            print(flush=True)
            began = time.monotonic()
            for position in positions:
                time.sleep(max(0, began + position / rate - time.monotonic()))
                os.preadv(source, [buffer], position)
                connection.sendall(buffer)
        stored.result()
    if time.monotonic() - began > 1.1 * seconds:
        sys.exit("the copy did not keep up with this rate")


if __name__ == "__main__":
    main()
