"""Compares what brokers serve with the manifest of the data directories that they have opened."""
# mypy: allow-untyped-calls
from collections.abc import Callable

from .cluster import until
from .coordinators import ACCEPT, Brokers, Producer, ShareSession
from .old_data_writer import Manifest, batch_of
from .report import Failure, check, check_equal


def eventually_equal(find: Callable[[], object], expected: object, what: str) -> None:
    """Markers and high watermarks arrive a moment after a start."""
    try:
        until(what, lambda: find() == expected, 20)
    except Failure:
        check_equal(find(), expected, what)


def check_stored_state(brokers: Brokers, manifest: Manifest) -> None:
    """Everything that does not expire. Aborts the open transaction, and changes nothing else that the manifest names."""
    if "transactional_ids" in manifest:
        check_transactional_id(brokers, manifest, "open")
    for topic, partitions in manifest["records"].items():
        for partition, records in enumerate(partitions):
            check_partition(brokers, topic, partition, records)
        for name, value in manifest["settings"][topic].items():
            check_equal(brokers.topic_setting(topic, name), value, f"{name} of {topic}")
    topics = {topic: len(leaders) for topic, (_, leaders) in brokers.any.metadata().items() if not topic.startswith("__")}
    expected = {topic: len(partitions) for topic, partitions in manifest["records"].items()} | manifest.get("other_topics", {})
    check_equal(topics, expected, "topics and partitions")
    for group, topic, offset in manifest["offsets"]:
        check_offset(brokers, group, topic, offset)
    member = manifest["classic_member"]
    check_equal(brokers.sync_classic("classic", member["id"], member["generation"], []), member["assignment"], "classic assignment")
    if member := manifest.get("consumer_member"):
        assigned = brokers.consumer_heartbeat("consumer", member["id"], member["epoch"], member["pattern"])
        check_equal(tuple(assigned), (member["epoch"], member["partitions"]), "epoch and partitions of the consumer")


def check_partition(brokers: Brokers, topic: str, partition: int, records: list[list[object]]) -> None:
    expected = [tuple(record) for record in records]
    eventually_equal(lambda: brokers.read_committed(topic, partition), expected, f"records of {topic}-{partition}")


def check_offset(brokers: Brokers, group: str, topic: str, offset: int) -> None:
    eventually_equal(lambda: brokers.committed(group, topic), offset, f"committed offset of {group}")


def check_transactional_id(brokers: Brokers, manifest: Manifest, name: str) -> None:
    before, after = Producer(*manifest["transactional_ids"][name]), brokers.init_producer(name)
    check(after.id == before.id and after.epoch > before.epoch, f"transactional id {name} was {before} and is {after}")


def check_expiring_state(brokers: Brokers, manifest: Manifest) -> None:
    """Sequence numbers and idle transactional ids, which no setting keeps for more than 25 days."""
    stored, (offset, key, value) = manifest["idempotent_producer"], manifest["records"]["idempotent"][0][-1]
    retry = batch_of([(key, value)], Producer(stored["id"], stored["epoch"]), stored["last_sequence"])
    check_equal(brokers.produce("idempotent", 0, retry), offset, "offset of a batch that is sent again")
    if "transactional_ids" in manifest:
        check_transactional_id(brokers, manifest, "ended")


def check_share_group(brokers: Brokers, manifest: Manifest) -> None:
    """Exactly the unfinished records are delivered again. Accepts them."""
    member = manifest["share_member"]
    check_equal(brokers.share_heartbeat("share", member["id"], member["epoch"], "queue").epoch, member["epoch"], "share member epoch")
    session = ShareSession(brokers, "share", member["id"], member["topic_id"])
    deliveries = session.open_and_fetch()
    check_equal(sorted(deliveries), sorted(member["released"] + member["acquired"]), "offsets that are delivered again")
    check(all(deliveries[offset] == 2 for offset in member["released"]), f"delivery counts: {deliveries}")
    session.acknowledge(dict.fromkeys(deliveries, ACCEPT))


def append_everywhere(brokers: Brokers, manifest: Manifest) -> None:
    """A new producer writes to every partition. Adds its records to the manifest."""
    producer = brokers.init_producer(None)
    used = [manifest["idempotent_producer"]["id"], *(stored[0] for stored in manifest.get("transactional_ids", {}).values())]
    check(producer.id not in used, f"producer id {producer.id} is given out again")
    for topic, partitions in manifest["records"].items():
        for partition, records in enumerate(partitions):
            offset = brokers.produce(topic, partition, batch_of([("upgraded", "yes")], producer))
            records.append([offset, "upgraded", "yes"])
