"""A share group whose state only a queue store can hold: delays, a TTL and dead letters, besides locks and delivery counts."""
import time

from ..coordinators import ACCEPT, GROUP_RESOURCE, REJECT, RELEASE, ShareSession
from ..old_data_checks import eventually_equal
from ..report import check, check_equal
from .site import YEAR_MS, has_passed, new_marker, now_ms

GROUP, TOPIC, DEAD = "workers", "jobs", "dlq.jobs"


def write(site):
    site.create_topic(TOPIC, {"millrace.queue.headers": "true"})
    site.create_topic(DEAD, {"errors.deadletterqueue.group.enable": "true"})
    site.brokers.set_config(GROUP_RESOURCE, GROUP, {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": DEAD,
                                                    "errors.deadletterqueue.copy.record.enable": "true"})
    # Every broker must know the settings before the group starts.
    time.sleep(1)
    site.brokers.start_coordinator(GROUP)
    assigned = site.brokers.share_heartbeat(GROUP, "member", 0, TOPIC)
    [topic_id] = assigned.partitions
    return {"epoch": assigned.epoch, "topic_id": topic_id}


def finish(site, stored):
    stored["far"] = {"offset": site.produce(TOPIC, "far", {"millrace-delay-ms": YEAR_MS}), "due": now_ms() + YEAR_MS}
    delayed = site.produce(TOPIC, "delayed", {"millrace-deliver-at": site.soon})
    expiring = site.produce(TOPIC, "expired", {"millrace-ttl-ms": site.soon - now_ms()})
    accepted, rejected, released, locked = (site.produce(TOPIC, value) for value in ("accepted", "rejected", "released", "locked"))
    session = ShareSession(site.brokers, GROUP, "member", stored["topic_id"])
    check_equal(session.open_and_fetch(), dict.fromkeys([expiring, accepted, rejected, released, locked], 1), "first deliveries")
    session.acknowledge({expiring: RELEASE, accepted: ACCEPT, rejected: REJECT, released: RELEASE})
    eventually_equal(lambda: site.values(DEAD), ["rejected"], "dead letters")
    unread = site.produce(TOPIC, "unread", {"millrace-priority": 9})
    # The possible counts of each offset's next delivery. A lock counts only if its session ended before its leader did.
    stored |= {"unfinished": [[delayed, [1]], [released, [2]], [locked, [1, 2]], [unread, [1]]], "dead": ["rejected", "expired"]}


def verify(site, stored):
    check_equal(site.brokers.share_heartbeat(GROUP, "member", stored["epoch"], TOPIC).epoch, stored["epoch"], "the member's epoch")
    dead = [*stored["dead"], new_marker()]
    new = site.produce(TOPIC, dead[-1])
    unfinished = dict(stored["unfinished"]) | {new: [1]}
    if "far" in stored and has_passed(stored["far"]["due"]):
        unfinished[stored.pop("far")["offset"]] = [1]
    session = ShareSession(site.brokers, GROUP, "member", stored["topic_id"])
    while unfinished:
        deliveries = session.open_and_fetch()
        for offset, count in deliveries.items():
            check(count in unfinished.pop(offset, []), f"offset {offset} is delivered, with the count {count}")
        session.acknowledge({offset: REJECT if offset == new else ACCEPT for offset in deliveries})
    eventually_equal(lambda: sorted(site.values(DEAD)), sorted(dead), "dead letters")
    stored |= {"unfinished": [], "dead": dead}


def lose_record(site):
    [topic_id] = site.brokers.share_heartbeat(GROUP, "member", 0, TOPIC).partitions
    session = ShareSession(site.brokers, GROUP, "member", topic_id)
    session.acknowledge(dict.fromkeys(session.open_and_fetch(), ACCEPT))


LOSSES = {
    "unfinished records": lose_record,
    "the dead-letter topic": lambda site: site.command(f"config unset --group {GROUP} errors.deadletterqueue.topic.name"),
}
