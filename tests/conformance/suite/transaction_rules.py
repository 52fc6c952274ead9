"""Transactions by raw requests, right and wrong, in both protocols: what a cluster answers, and what its cleaner leaves of them."""
import functools
import random
import struct
import time

from . import wire
from .cluster import until

# Leaders and coordinators that are not there yet, and markers on their way.
PASSING = {5, 6, 14, 15, 16, 19, 51}
# Each state of a transactional id by the steps that lead there, and what is tried in each.
STATES = ["init init", "init init add write", "init init add write commit", "init init add write abort", "init add write init"]
TRIES = [f"{who}{step}" for step in ("add", "write", "offset", "commit", "abort", "again") for who in ("", "older-", "newer-", "other-")]
TRIES += ["gap", "plain", "control", "lasting", "nowhere", "wordy"]


def text(value):
    """A compact string of less than 16,383 bytes."""
    size = len(value) + 1
    return bytes([size] if size < 128 else [size & 127 | 128, size >> 7]) + value.encode()


@functools.cache
def connection_to(cluster, node):
    return wire.Connection(cluster.nodes[node].address, timeout_s=60)


class Writer:
    """A producer that writes to partition 0 of a topic which broker 1 leads. Each step returns an error code."""

    def __init__(self, cluster, name, topic, bumps):
        self.cluster, self.name, self.topic, self.bumps = cluster, name, topic, bumps
        self.own, self.claimed, self.sequence = (-1, -1), (-1, -1), 0

    def play(self, steps):
        codes = []
        for who, _, step in (each.rpartition("-") for each in steps.split()):
            self.claimed = (self.own[0] + 999_999 * (who == "other"), self.own[1] + (who == "newer") - (who == "older"))
            codes += until(f"{step} of {self.name}", lambda step=step: {getattr(self, step)()} - PASSING, 20, 0.02)
            if step in ("commit", "abort"):
                until("the markers", lambda: not self.state().startswith("Prepare"), 20, 0.005)
        self.claimed = self.own
        return codes

    def ask(self, api, version, body, key_type=1):
        """Asks a coordinator in a flexible version; the answer from behind its throttle time on."""
        def find():
            found = connection_to(self.cluster, 1).request(10, 1, wire.string(self.name) + bytes([key_type]))
            return max((found.unpack("ih"), found.string(), found.int32())[2], 0)
        reader = connection_to(self.cluster, until("a coordinator", find)).request(api, version, b"\0" + body + b"\0")
        reader.take(5)
        return reader

    def who(self):
        return struct.pack(">qh", *self.claimed)

    def become(self, reader):
        code, *told = reader.unpack("hqh")
        if code == 0 and tuple(told) != self.own:
            self.own, self.sequence = tuple(told), 0
        return code

    def state(self):
        reader = self.ask(65, 0, b"\2" + text(self.name))
        reader.take(3 + len(text(self.name)))
        return bytes(reader.take(reader.int8() - 1)).decode()

    def init(self):
        self.claimed = (-1, -1)
        return self.again()

    def again(self, timeout_ms=600_000):
        return self.become(self.ask(22, 5, text(self.name) + struct.pack(">i", timeout_ms) + self.who()))

    def lasting(self):
        return self.again(1 << 30)

    def add(self, partition=0):
        reader = self.ask(24, 3, text(self.name) + self.who() + b"\2" + text(self.topic) + struct.pack(">bib", 2, partition, 0))
        return reader.unpack(f"{len(self.topic) + 7}xh")[0]

    def nowhere(self):
        return self.add(9)

    def write(self, records=((b"k", b"v"),), attributes=0x10, skipped=0):
        batch = wire.record_batch(records, attributes=attributes, producer=(*self.claimed, self.sequence + skipped))
        assert len(batch) < 127
        body = text(self.name) + struct.pack(">hib", -1, 10_000, 2) + text(self.topic) + struct.pack(">bib", 2, 0, len(batch) + 1) + batch
        code, = connection_to(self.cluster, 1).request(0, 11 + self.bumps, b"\0" + body + b"\0\0\0").unpack(f"{len(self.topic) + 8}xh")
        self.sequence += len(records) * (code == 0)
        return code

    def gap(self):
        return self.write(skipped=5)

    def plain(self):
        return self.write(attributes=0)

    def control(self):
        return self.write([(b"\0\0\0\1", bytes(6))], attributes=0x30)

    def offset(self, metadata=""):
        body = text(self.name) * 2 + self.who() + struct.pack(">ibbb", -1, 1, 0, 2) + text(self.topic) + struct.pack(">biqi", 2, 0, 1, -1)
        return self.ask(28, 4 + self.bumps, body + text(metadata) + b"\0\0", key_type=0).unpack(f"{len(self.topic) + 7}xh")[0]

    def wordy(self):
        return self.offset("x" * 5_000)

    def commit(self, commits=True):
        reader = self.ask(26, 4 + self.bumps, text(self.name) + self.who() + bytes([commits]))
        return self.become(reader) if self.bumps else reader.int16()

    def abort(self):
        return self.commit(False)


def answers(cluster):
    """Each try in each state, with the codes and the state that come of it."""
    told = {}
    for bumps in (False, True):
        for state in STATES:
            lines = told.setdefault(f"transaction.version {1 + bumps} behind {state}", [])
            for step in TRIES:
                writer = Writer(cluster, f"w{len(told)}{step}", "open", bumps)
                lines.append(f"{step}: {writer.play(f'{state} {step}')} {writer.state()}")
    return told


def survivors(cluster):
    """Records and markers by offset, when keys, tombstones, commits and aborts of three producers have been cleaned."""
    lot, topic, leader = random.Random(12), "cleaned", connection_to(cluster, 1)
    writers = [Writer(cluster, f"c{number}", topic, bumps=number == 0) for number in range(3)]
    for writer in writers:
        writer.play("init")
    for _ in range(600):
        writer = lot.choice(writers)
        writer.play("add")
        records = [(b"%d" % lot.randrange(200), lot.choice([None, b"a", b"b", b"c"])) for _ in range(lot.randint(1, 3))]
        until("a write", lambda: writer.write(records) == 0)
        writer.play(lot.choice(["", "", "commit", "commit", "abort"]))
    for writer in writers:
        writer.play("add commit")
    end = leader.list_offset(topic, 0, -1)[2]
    # What is due goes with a later pass, and markers with the one behind their records: each of these makes one.
    for _ in range(10):
        time.sleep(2)
        leader.produce(topic, 0, wire.record_batch([(b"later", b"")]))
    found, offset = [], 0
    while offset < end:
        data = leader.fetch(topic, 0, offset)[2]
        found += [f"{at} {key} {value and value[:2]}" for at, key, value in wire.parse_records(data) if offset <= at < end]
        base, _, last = list(wire.parse_batches(data))[-1]
        offset = base + struct.unpack_from(">i", last, 23)[0] + 1
    return found
