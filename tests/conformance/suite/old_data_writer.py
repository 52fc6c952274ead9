"""Fills the brokers of an earlier release with data, and notes in a manifest what they have acknowledged."""
# mypy: allow-untyped-calls
import time
from collections.abc import Sequence
from typing import Any

from . import wire
from .cluster import until
from .coordinators import (
    ACCEPT,
    GROUP_RESOURCE,
    REJECT,
    RELEASE,
    TOPIC_RESOURCE,
    TRANSACTIONAL,
    Assigned,
    Brokers,
    Producer,
    Record,
    ShareSession,
)
from .report import check_equal

Manifest = dict[str, Any]
Pairs = Sequence[tuple[str | None, str | None]]

# A segment ends at the first append after this time, so a few small records make several segments.
SEGMENT_MS = 200
FOREVER = str(2**62)


def batch_of(pairs: Pairs, producer: Producer | None = None, sequence: int = 0, attributes: int = 0) -> bytes:
    encoded = [(key and key.encode(), value and value.encode()) for key, value in pairs]
    return bytes(wire.record_batch(encoded, attributes=attributes, producer=(*producer, sequence) if producer else (-1, -1, -1)))


class Writer:
    def __init__(self, brokers: Brokers) -> None:
        self.brokers = brokers
        # What a read_committed consumer must get of each partition.
        self.records: dict[str, list[list[Record]]] = {}
        self.manifest: Manifest = {"records": self.records, "settings": {}, "offsets": []}

    def write_basics(self) -> None:
        """What every release can store."""
        until("all brokers", lambda: self.brokers.any.create_topic("deleted", 1, {}, len(self.brokers.connections)) == 0)
        self._plain_topic()
        self._recreated_topic()
        self._idempotent_producer()
        self.brokers.start_coordinator("classic")
        member, generation = self.brokers.join_classic("classic", "all of plain")
        self.manifest["classic_member"] = {"id": member, "generation": generation, "assignment": "all of plain"}
        self._commit("classic", "plain", member, generation)
        self._commit("no-members", "plain")

    def write_newer_features(self) -> None:
        self._compacted_topic()
        self._consumer_group()
        self._share_group()
        self._transactions()

    def _create(self, topic: str, partitions: int, settings: dict[str, str]) -> None:
        replicas = len(self.brokers.connections)
        check_equal(self.brokers.any.create_topic(topic, partitions, settings, replicas), 0, f"creation of {topic}")
        self.records[topic], self.manifest["settings"][topic] = [[] for _ in range(partitions)], settings

    def _append(self, topic: str, partition: int, pairs: Pairs, batch: bytes | None = None) -> None:
        self._note(topic, partition, self.brokers.produce(topic, partition, batch or batch_of(pairs)), pairs)

    def _note(self, topic: str, partition: int, base: int, pairs: Pairs) -> None:
        self.records[topic][partition] += [(offset, *pair) for offset, pair in enumerate(pairs, base)]

    def _commit(self, group: str, topic: str, member: str = "", generation: int = -1) -> None:
        for offset in (5, 6):
            self.brokers.commit(group, topic, offset, member, generation)
        self.manifest["offsets"].append([group, topic, 6])

    def _plain_topic(self) -> None:
        """Several segments, a log start offset inside a batch, an empty partition, and a setting changed later."""
        self._create("plain", 3, {"segment.ms": str(SEGMENT_MS)})
        for segment in range(3):
            time.sleep(2 * SEGMENT_MS / 1000)
            for partition in (0, 1):
                self._append("plain", partition, [(None, f"{segment}.{partition}"), ("key", "größe"), ("tombstone", None)])
        self.brokers.delete_records("plain", 0, 4)
        del self.records["plain"][0][:4]
        changed = {"max.message.bytes": "123456"}
        self.brokers.set_config(TOPIC_RESOURCE, "plain", changed)
        self.manifest["settings"]["plain"] |= changed

    def _recreated_topic(self) -> None:
        self._create("recreated", 1, {})
        for topic in ("deleted", "recreated"):
            self.brokers.produce(topic, 0, batch_of([("old", "gone")]))
            check_equal(self.brokers.any.delete_topic(topic), 0, f"deletion of {topic}")
        self._create("recreated", 1, {})
        self._append("recreated", 0, [("new", "there")])

    def _idempotent_producer(self) -> None:
        self._create("idempotent", 1, {})
        producer = self.brokers.init_producer(None)
        for sequence in range(3):
            pairs = [(None, f"once {sequence}")]
            self._append("idempotent", 0, pairs, batch_of(pairs, producer, sequence))
        self.manifest["idempotent_producer"] = {"id": producer.id, "epoch": producer.epoch, "last_sequence": 2}

    def _compacted_topic(self) -> None:
        """Whole batches and parts of batches are removed; the last segment is not cleaned."""
        self._create("compacted", 1, {"cleanup.policy": "compact", "segment.ms": str(SEGMENT_MS),
                                      "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": FOREVER})
        segments: list[list[Pairs]] = [
            [[("a", "1"), ("kept", "1"), ("b", "1")], [("a", "2")], [("c", "1")]],
            [[("b", "2")], [("a", "3"), ("c", None)], [("b", "3")]],
            [[("last", "1")]],
        ]
        for batches in segments:
            time.sleep(2 * SEGMENT_MS / 1000)
            for pairs in batches:
                self._append("compacted", 0, pairs)
        latest = sorted({record[1]: record for record in self.records["compacted"][0]}.values())
        self.records["compacted"][0] = latest
        until("compaction", lambda: self.brokers.read_committed("compacted", 0) == latest)

    def _consumer_group(self) -> None:
        """A member that is subscribed by a pattern, and stays in the group."""
        pattern, assigned = "pla.n|idem.*", Assigned(0, None)
        while len(assigned.partitions or {}) < 2:
            assigned = self.brokers.consumer_heartbeat("consumer", "member", assigned.epoch, pattern)
        self.manifest["consumer_member"] = {"id": "member", "pattern": pattern, **assigned._asdict()}
        self._commit("consumer", "plain", "member", assigned.epoch)

    def _share_group(self) -> None:
        """Records that are accepted, rejected, released, and still acquired."""
        self._create("queue", 1, {})
        self._append("queue", 0, [(None, f"job {number}") for number in range(7)])
        self.brokers.set_config(GROUP_RESOURCE, "share", {"share.auto.offset.reset": "earliest"})
        # Every broker must know the setting before the group starts.
        time.sleep(1)
        assigned = self.brokers.share_heartbeat("share", "member", 0, "queue")
        [topic_id] = assigned.partitions or {}
        session = ShareSession(self.brokers, "share", "member", topic_id)
        check_equal(session.open_and_fetch(), dict.fromkeys(range(7), 1), "first deliveries")
        session.acknowledge({0: ACCEPT, 1: ACCEPT, 2: RELEASE, 3: REJECT, 5: ACCEPT})
        self.manifest["share_member"] = {"id": "member", "epoch": assigned.epoch, "topic_id": topic_id, "released": [2], "acquired": [4, 6]}

    def _transactions(self) -> None:
        """Committed and aborted transactions over several segments, and one that is still open. All commit an offset."""
        self._create("transactions", 2, {"segment.ms": str(SEGMENT_MS)})
        self.brokers.start_coordinator("ended", is_transactional=True)
        self.manifest["transactional_ids"] = {}
        for number, (name, commits) in enumerate([("ended", True), ("ended", False), ("open", None), ("ended", True)]):
            time.sleep(2 * SEGMENT_MS / 1000)
            producer, pairs = self.brokers.init_producer(name), [(name, f"{number}.{index}") for index in range(2)]
            self.manifest["transactional_ids"][name] = list(producer)
            for partition in (0, 1):
                self.brokers.add_partition(name, producer, "transactions", partition)
                base = self.brokers.produce("transactions", partition, batch_of(pairs, producer, 0, TRANSACTIONAL), name)
                self._note("transactions", partition, base, pairs if commits else [])
            self.brokers.commit_in_transaction(name, producer, f"of-{name}", "plain", number)
            if commits is not None:
                self.brokers.end_transaction(name, producer, commits)
        self.manifest["offsets"] += [["of-ended", "plain", 3], ["of-open", "plain", -1]]
