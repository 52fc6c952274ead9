"""What benchmarks send without loadgen: ACLs in bulk, large ListOffsets requests, and steady writes from a client that sleeps between them."""
import importlib
import pathlib
import random
import ssl
import struct
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "tests" / "conformance"))
wire = importlib.import_module("suite.wire")

CREATE_ACLS, TOPIC, LITERAL, PREFIXED, ALL, ALLOW = 30, 2, 3, 4, 2, 3
ACLS_PER_REQUEST = 1000
LIST_OFFSETS, CONSUMER, LATEST = 2, -1, -1


def create_acls(address: str, topic: str, count: int) -> None:
    """One ACL opens `topic` to anonymous clients. Of the others, a tenth is for other users of that topic, and half are prefixed."""
    rules = [(topic, LITERAL, "ANONYMOUS")]
    rules += [(f"{topic}-{it}" if it % 10 else topic, PREFIXED if it % 2 else LITERAL, f"user-{it}") for it in range(1, count)]
    encoded = [bytes([TOPIC]) + wire.string(name) + bytes([pattern]) + wire.string(f"User:{user}") + wire.string("*") + bytes([ALL, ALLOW])
               for name, pattern, user in rules]
    with wire.Connection(address) as connection:
        for start in range(0, count, ACLS_PER_REQUEST):
            reply = connection.request(CREATE_ACLS, 1, wire.array(encoded[start:start + ACLS_PER_REQUEST]))
            _throttle_ms, results = reply.unpack("ii")
            for _ in range(results):
                code, message = reply.int16(), reply.string()
                if code:
                    raise SystemExit(f"CreateAcls failed with error {code}: {message}")


def poll_end_offsets(address: str, topic: str, partitions: int, seconds: float) -> None:
    """Ask for the end offsets of all partitions ten times a second."""
    wanted = wire.array([struct.pack(">iq", index, LATEST) for index in range(partitions)])
    end = time.monotonic() + seconds
    with wire.Connection(address) as connection:
        while time.monotonic() < end:
            connection.request(LIST_OFFSETS, 1, struct.pack(">i", CONSUMER) + wire.array([wire.string(topic) + wanted]))
            time.sleep(0.1)


def steady_latencies(address: str, certificate: pathlib.Path, topic: str, rate: int, seconds: float) -> list[float]:
    """Seconds from the intended send to the acknowledgement, for records of 1 KB over TLS.

    loadgen polls before each send, and so would keep a handshaking client on its core from running at just those moments.
    Each send is shifted at random, so that it does not stay in step with the handshakes.
    """
    batch, latencies = wire.record_batch([(None, bytes(1000))]), []
    with wire.Connection(address) as connection:
        connection.socket = ssl.create_default_context(cafile=certificate).wrap_socket(connection.socket, server_hostname="127.0.0.1")
        start = time.monotonic()
        for number in range(max(1, int(rate * seconds))):
            due = start + (number + random.random() / 2) / rate
            if (early := due - time.monotonic()) > 0:
                time.sleep(early)
                # Waking up late is not the broker's doing.
                due = time.monotonic()
            if code := connection.produce(topic, 0, batch)[0]:
                raise SystemExit(f"Produce failed with error {code}")
            latencies.append(time.monotonic() - due)
    return latencies
