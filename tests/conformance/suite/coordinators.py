"""Requests about transactions, groups and share groups, written by hand so that a test controls every id and epoch."""
# mypy: allow-untyped-calls
import struct
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from . import wire
from .report import check, check_equal
from .wire import array, blob, string

OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP = 8, 9, 10, 11, 14
INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT = 22, 24, 25, 26, 28
DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS, UPDATE_FEATURES = 32, 44, 57
CONSUMER_GROUP_HEARTBEAT, SHARE_GROUP_HEARTBEAT, SHARE_FETCH, SHARE_ACKNOWLEDGE = 68, 76, 78, 79
TOPIC_RESOURCE, GROUP_RESOURCE = 2, 32
ACCEPT, RELEASE, REJECT = 1, 2, 3
TRANSACTIONAL, CONTROL = 0x10, 0x20
# Another broker leads or coordinates, or this one is not ready.
RETRIABLE = {3, 5, 6, 14, 15, 16, 19, 51, 78, 100}
TIMEOUT_S = 60
NO_TAGS = NULL = b"\0"

Record = tuple[int, str | None, str | None]


class Producer(NamedTuple):
    id: int
    epoch: int


class Assigned(NamedTuple):
    """A member's epoch, and the partitions of each topic id (in hex) if the response lists them."""

    epoch: int
    partitions: dict[str, list[int]] | None


def compact(text: str) -> bytes:
    """A string of less than 127 bytes in a flexible version."""
    return bytes([len(text.encode()) + 1]) + text.encode()


def compact_array(items: list[bytes]) -> bytes:
    return bytes([len(items) + 1]) + b"".join(items)


def compact_length(reader: wire.Reader) -> int:
    """The length of a string or an array in a flexible version; 0 for null."""
    # `varint` decodes zigzag, and these lengths are unsigned.
    signed: int = reader.varint()
    return max(((signed << 1) ^ (signed >> 63)) - 1, 0)


def one_partition(topic: str, partition: int, fields: bytes = b"") -> bytes:
    return bytes(array([string(topic) + array([struct.pack(">i", partition) + fields])]))


class Brokers:
    """Connections to all brokers. A request goes to each in turn until one is responsible for it."""

    def __init__(self, addresses: list[str]) -> None:
        self.connections = [wire.Connection(address, timeout_s=TIMEOUT_S) for address in addresses]
        self.any = self.connections[0]

    def close(self) -> None:
        for connection in self.connections:
            connection.close()

    def attempts(self, what: str) -> Iterator[wire.Connection]:
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            yield from self.connections
            check(time.monotonic() < deadline, f"no broker has served {what} within {TIMEOUT_S} s")
            time.sleep(0.02)

    def ask(self, api: int, version: int, body: bytes, error_at: int) -> wire.Reader:
        """The successful response, read up to the end of the error code at `error_at` in its body (from the end if negative)."""
        attempts = self.attempts(f"API {api}")
        while True:
            reader: wire.Reader = next(attempts).request(api, version, body)
            reader.at = error_at + (reader.at if error_at >= 0 else len(reader.data))
            if (error := reader.int16()) not in RETRIABLE:
                check_equal(error, 0, f"error code of API {api}")
                return reader

    def start_coordinator(self, key: str, is_transactional: bool = False) -> None:
        """Creates the internal topic if it does not exist."""
        self.ask(FIND_COORDINATOR, 1, string(key) + bytes([is_transactional]), 4)

    def produce(self, topic: str, partition: int, batch: bytes, transactional_id: str | None = None) -> int:
        """The base offset."""
        body = string(transactional_id) + struct.pack(">hi", -1, 30_000) + one_partition(topic, partition, blob(batch))
        return int(self.ask(wire.PRODUCE, 7, body, 14 + len(topic)).int64())

    def offset(self, topic: str, partition: int, timestamp: int) -> int:
        body = struct.pack(">i", -1) + one_partition(topic, partition, struct.pack(">q", timestamp))
        return int(self.ask(wire.LIST_OFFSETS, 1, body, -18).unpack("qq")[1])

    def delete_records(self, topic: str, partition: int, before: int) -> None:
        body = one_partition(topic, partition, struct.pack(">q", before)) + struct.pack(">i", 30_000)
        self.ask(wire.DELETE_RECORDS, 0, body, -2)

    def read_committed(self, topic: str, partition: int) -> list[Record]:
        """What a read_committed consumer gets, from the log start offset to the last stable offset."""
        records: list[Record] = []
        offset = self.offset(topic, partition, -2)
        while True:
            wanted = one_partition(topic, partition, struct.pack(">qi", offset, 1 << 20))
            reader = self.ask(wire.FETCH, 4, struct.pack(">iiiib", -1, 0, 1, 1 << 20, 1) + wanted, 18 + len(topic))
            if offset >= reader.unpack("qq")[1]:
                return records
            aborted = [reader.unpack("qq") for _ in range(reader.int32())]
            batches = list(wire.parse_batches(reader.nullable_bytes() or b""))
            check(batches, f"{topic}-{partition} has no batch at offset {offset}")
            for base, _, batch in batches:
                attributes, last_delta, _, _, producer = struct.unpack_from(">hiqqq", batch, wire.CRC_FROM)
                begun = [each for each in aborted if each[0] == producer and each[1] <= base]
                if attributes & CONTROL:
                    aborted = [each for each in aborted if each not in begun]
                elif not (begun and attributes & TRANSACTIONAL):
                    records += [(at, key and key.decode(), value and value.decode())
                                for at, key, value in wire.parse_records(batch) if at >= offset]
                offset = base + last_delta + 1

    def topic_setting(self, topic: str, name: str) -> str:
        body = array([bytes([TOPIC_RESOURCE]) + string(topic) + array([string(name)])])
        reader = self.ask(DESCRIBE_CONFIGS, 1, body + b"\0", 8)
        _message, _type, _topic, _count, _name = reader.string(), reader.int8(), reader.string(), reader.int32(), reader.string()
        return str(reader.string())

    def set_config(self, resource: int, name: str, settings: dict[str, str]) -> None:
        changes = array([string(key) + b"\0" + string(value) for key, value in settings.items()])
        self.ask(INCREMENTAL_ALTER_CONFIGS, 0, array([bytes([resource]) + string(name) + changes]) + b"\0", 8)

    def feature_levels(self, feature: str) -> tuple[int, int]:
        """The highest level that the first broker supports, and the finalized level (0 if there is none)."""
        response = self.ask(wire.API_VERSIONS, 3, NO_TAGS + compact("raw") + compact("1") + NO_TAGS, 0).data
        # Both lists have the name and two levels: the supported features come first, with the highest level last.
        _, supported, *finalized = response.split(compact(feature))
        return int.from_bytes(supported[2:4], "big"), int.from_bytes(b"".join(finalized)[:2], "big")

    def finalize_feature(self, feature: str, level: int) -> None:
        updates = compact_array([compact(feature) + struct.pack(">h?", level, False) + NO_TAGS])
        self.ask(UPDATE_FEATURES, 0, NO_TAGS + struct.pack(">i", 30_000) + updates + NO_TAGS, 5)

    def init_producer(self, transactional_id: str | None) -> Producer:
        return Producer(*self.ask(INIT_PRODUCER_ID, 1, string(transactional_id) + struct.pack(">i", 60_000), 4).unpack("qh"))

    def add_partition(self, transactional_id: str, producer: Producer, topic: str, partition: int) -> None:
        body = string(transactional_id) + struct.pack(">qh", *producer) + one_partition(topic, partition)
        self.ask(ADD_PARTITIONS_TO_TXN, 1, body, -2)

    def commit_in_transaction(self, transactional_id: str, producer: Producer, group: str, topic: str, offset: int) -> None:
        owner = struct.pack(">qh", *producer)
        self.ask(ADD_OFFSETS_TO_TXN, 1, string(transactional_id) + owner + string(group), -2)
        offsets = one_partition(topic, 0, struct.pack(">q", offset) + string(""))
        self.ask(TXN_OFFSET_COMMIT, 1, string(transactional_id) + string(group) + owner + offsets, -2)

    def end_transaction(self, transactional_id: str, producer: Producer, commits: bool) -> None:
        self.ask(END_TXN, 1, string(transactional_id) + struct.pack(">qh?", *producer, commits), -2)

    def commit(self, group: str, topic: str, offset: int, member: str = "", generation: int = -1) -> None:
        """Commits for partition 0, by the first version that consumer groups may use."""
        partition = struct.pack(">iqi", 0, offset, -1) + compact("") + NO_TAGS
        topics = compact_array([compact(topic) + compact_array([partition]) + NO_TAGS])
        body = compact(group) + struct.pack(">i", generation) + compact(member) + NULL + topics
        self.ask(OFFSET_COMMIT, 9, NO_TAGS + body + NO_TAGS, -5)

    def committed(self, group: str, topic: str) -> int:
        """The committed offset in partition 0."""
        reader = self.ask(OFFSET_FETCH, 2, string(group) + one_partition(topic, 0), -2)
        return int(struct.unpack_from(">q", reader.data, 18 + len(topic))[0])

    def join_classic(self, group: str, assignment: str) -> tuple[str, int]:
        """Forms a group of one; returns the member id and the generation."""
        protocols = string("test") + array([string("only") + blob(b"")])
        reader = self.ask(JOIN_GROUP, 2, string(group) + struct.pack(">ii", 300_000, 300_000) + string("") + protocols, 4)
        generation, _protocol, _leader, member = reader.int32(), reader.string(), reader.string(), reader.string()
        self.sync_classic(group, member, generation, [string(member) + blob(assignment.encode())])
        return member, generation

    def sync_classic(self, group: str, member: str, generation: int, assignments: list[bytes]) -> str:
        """The member's assignment."""
        body = string(group) + struct.pack(">i", generation) + string(member) + array(assignments)
        return str(self.ask(SYNC_GROUP, 1, body, 4).nullable_bytes().decode())

    def consumer_heartbeat(self, group: str, member: str, epoch: int, pattern: str) -> Assigned:
        subscription = struct.pack(">i", 300_000) + NULL + compact(pattern) + NULL + (NULL if epoch else compact_array([]))
        return self._heartbeat(CONSUMER_GROUP_HEARTBEAT, compact(group) + compact(member), epoch, NULL + NULL + subscription)

    def share_heartbeat(self, group: str, member: str, epoch: int, topic: str) -> Assigned:
        return self._heartbeat(SHARE_GROUP_HEARTBEAT, compact(group) + compact(member), epoch, NULL + compact_array([compact(topic)]))

    def _heartbeat(self, api: int, ids: bytes, epoch: int, rest: bytes) -> Assigned:
        reader = self.ask(api, 1, NO_TAGS + ids + struct.pack(">i", epoch) + rest + NO_TAGS, 5)
        for _message_and_member in range(2):
            reader.take(compact_length(reader))
        epoch, _interval, has_assignment = reader.unpack("iib")
        if has_assignment < 0:
            return Assigned(epoch, None)
        partitions = {}
        for _ in range(compact_length(reader)):
            topic_id = reader.take(16).hex()
            partitions[topic_id] = [reader.int32() for _ in range(compact_length(reader))]
            reader.take(len(NO_TAGS))
        return Assigned(epoch, partitions)


class ShareSession:
    """A session in partition 0 of a topic, at the broker that leads it."""

    def __init__(self, brokers: Brokers, group: str, member: str, topic_id: str) -> None:
        self.brokers, self.ids, self.topic_id = brokers, compact(group) + compact(member), bytes.fromhex(topic_id)
        self.leader, self.epoch = brokers.any, 0

    def open_and_fetch(self) -> dict[int, int]:
        """The delivery count of each acquired offset. Waits until there is one."""
        attempts = self.brokers.attempts("ShareFetch")
        while True:
            self.leader, self.epoch = next(attempts), 0
            limits = struct.pack(">iiiii", 100, 1, 1 << 20, 1000, 1000)
            reader = self._request(SHARE_FETCH, limits + self._topics([]) + compact_array([]))
            reader.int32()
            error = self._partition_error(reader)
            check(error in {0, *RETRIABLE}, f"ShareFetch has failed with error {error}")
            if not error and (acquired := self._acquired(reader)):
                return acquired

    def acknowledge(self, outcomes: dict[int, int]) -> None:
        check_equal(self.try_acknowledge(outcomes), 0, "error code of ShareAcknowledge")

    def try_acknowledge(self, outcomes: dict[int, int]) -> int:
        """Returns the partition's error code."""
        batches = [struct.pack(">qq", offset, offset) + compact_array([bytes([outcome])]) + NO_TAGS
                   for offset, outcome in sorted(outcomes.items())]
        return self._partition_error(self._request(SHARE_ACKNOWLEDGE, self._topics(batches)))

    def _topics(self, batches: list[bytes]) -> bytes:
        return compact_array([self.topic_id + compact_array([struct.pack(">i", 0) + compact_array(batches) + NO_TAGS]) + NO_TAGS])

    def _request(self, api: int, body: bytes) -> Any:
        reader = self.leader.request(api, 1, NO_TAGS + self.ids + struct.pack(">i", self.epoch) + body + NO_TAGS)
        self.epoch += 1
        check_equal(reader.unpack("bih")[2], 0, f"error code of API {api}")
        reader.take(compact_length(reader))
        return reader

    @staticmethod
    def _partition_error(reader: wire.Reader) -> int:
        check_equal(compact_length(reader), 1, "topics in the response")
        reader.take(16)
        check_equal(compact_length(reader), 1, "partitions in the response")
        error: int = reader.unpack("ih")[1]
        reader.take(compact_length(reader))
        return error

    @staticmethod
    def _acquired(reader: wire.Reader) -> dict[int, int]:
        _acknowledge_error, _message = reader.int16(), reader.take(compact_length(reader))
        _leader, _records = reader.unpack("iib"), reader.take(compact_length(reader))
        ranges = [reader.unpack("qqhb") for _ in range(compact_length(reader))]
        return {offset: count for first, last, count, _ in ranges for offset in range(first, last + 1)}
