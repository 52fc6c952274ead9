"""A link's source that sends most of a large Fetch response on every connection, and then stalls."""
import contextlib
import pathlib
import re
import socketserver
import struct
import threading
import time

from . import wire
from .broker import binary, free_address
from .cluster import until
from .report import check, check_equal
from .secured import Configured, run, write_properties
from .secured_clusters import running

FETCH, MIB = b"\0\1", 1 << 20
# Larger than a link's share of the shard's memory, so that it reads one at a time.
RESPONSE_MIB = 64


class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError, EOFError), wire.Connection(self.server.source) as source:
            while size := self.rfile.read(4):
                request = self.rfile.read(int.from_bytes(size))
                if request.startswith(FETCH) and not self.server.healed.is_set():
                    self.stall()
                    return
                source.send(size + request)
                size = source.receive_exactly(4)
                self.wfile.write(size + source.receive_exactly(int.from_bytes(size)))

    def stall(self):
        self.server.begun.append(self)
        self.wfile.write(struct.pack(">i", RESPONSE_MIB * MIB))
        for _ in range(RESPONSE_MIB - 1):
            self.wfile.write(b"x" * MIB)
        self.server.sent.append(self)
        self.server.healed.wait(120)


@contextlib.contextmanager
def relay(source):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.source, server.begun, server.sent, server.healed, server.daemon_threads = source, [], [], threading.Event(), True
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server
        finally:
            server.healed.set()
            server.shutdown()


def broker(home, name, address, advertised):
    settings = {"listeners": f"PLAINTEXT://{address}", "advertised.listeners": f"PLAINTEXT://{advertised}", "millrace.memory.per.shard.bytes": "128MiB"}
    return Configured(home / name, write_properties(home / f"{name}.properties", settings), address, "--cores", "0")


def resident_mib(node):
    return int(re.search(r"RssAnon:\s+(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


def check_bounded(home):
    """The link holds one response, local writes do not wait, and copying resumes."""
    there, here, batch = free_address(), free_address(), wire.record_batch([(b"key", b"value")])
    with relay(there) as proxy:
        advertised = "{}:{}".format(*proxy.server_address)
        old, new = broker(home, "stalling", there, advertised), broker(home, "patient", here, here)
        with running([old, new]), wire.Connection(there) as source, wire.Connection(here) as local:
            source.create_topic("slow", 16)
            source.produce("slow", 0, batch)
            local.create_topic("local")
            before, slowest = resident_mib(new), 0
            run(binary(), "link", "create", "old", "--source", advertised, "-b", here)
            until("stalled responses", lambda: len(proxy.begun) >= 3 and proxy.sent, 30)
            for _ in range(20):
                began = time.monotonic()
                check_equal(local.produce("local", 0, batch)[0], 0, "the error of a local write")
                slowest = max(slowest, time.monotonic() - began)
                time.sleep(0.03)
            grown = resident_mib(new) - before
            check(grown < 1.75 * RESPONSE_MIB, f"{len(proxy.begun)} responses of {RESPONSE_MIB} MiB take {grown} MiB")
            check(slowest < 3, f"a local write took {slowest:.1f} s")
            proxy.healed.set()
            until("the copy", lambda: list(local.read_partition("slow", 0)), 60)
    return f"{len(proxy.begun)} responses of {RESPONSE_MIB} MiB took {grown} MiB"
