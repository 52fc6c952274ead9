"""Messages that are ready, unacknowledged, prioritized, dead or paged out, between others that were acknowledged.

The first opening consumes half of each queue, so the other half must also survive what the current release writes.
"""
from ..cluster import until
from ..old_data_checks import eventually_equal
from ..report import check
from .site import new_marker, take

PROPERTIES = {"content_type": "text/plain", "delivery_mode": 2, "correlation_id": "c", "reply_to": "r", "message_id": "m",
              "timestamp": 1_700_000_000, "type": "t", "app_id": "a", "headers": {"text": "größe", "number": 7, "list": [True, "x"]}}
DEAD_LETTERS = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
QUEUES = {"classic": DEAD_LETTERS, "quorum": {"x-queue-type": "quorum", **DEAD_LETTERS}, "priorities": {"x-max-priority": 9},
          "dead": {}, "backlog": {}}
# Enough for several pages of 512 entries.
BACKLOG = 3000


def expected(body, redelivered=False, **properties):
    return {"body": body, "redelivered": redelivered, "properties": properties}


def write(site):
    channel = site.channel()
    for queue, arguments in QUEUES.items():
        channel.declare(queue, arguments)
    for number in range(BACKLOG):
        channel.publish("backlog", str(number))
    priorities = [1, 9, 5, 9, 1, 5]
    for number, priority in enumerate(priorities):
        channel.publish("priorities", str(number), priority=priority)
    queues = {"priorities": [expected(str(number), priority=priority) for number, priority in sorted(enumerate(priorities), key=lambda it: -it[1])],
              "dead": []}
    for queue in ("classic", "quorum"):
        for body in ("open", "acknowledged", "rejected", "requeued", "ready", "last"):
            channel.publish(queue, body, **PROPERTIES)
        check(not channel.wait_confirms(), "a message was refused")
        # This channel stays open, and so does its first delivery.
        consumer = site.channel()
        tags = {(it := consumer.get(queue, no_ack=False)).body.decode(): it.tag for _ in range(4)}
        consumer.ack(tags["acknowledged"])
        consumer.reject(tags["rejected"])
        consumer.reject(tags["requeued"], requeue=True)
        queues[queue] = [expected(body, body in ("open", "requeued"), **PROPERTIES) for body in ("open", "requeued", "ready", "last")]
        queues["dead"].append(expected("rejected", headers={"x-first-death-queue": queue, "x-first-death-reason": "rejected"}))
        until("the dead letter", lambda: channel.depth("dead") == len(queues["dead"]))
    return {"queues": queues, "backlog": [0, BACKLOG]}


def contains(found, wanted):
    """The broker adds headers to redeliveries and dead letters."""
    if isinstance(wanted, dict):
        return all(name in found and contains(found[name], value) for name, value in wanted.items())
    return found == wanted


def verify(site, stored):
    is_last, stored["was_opened"] = stored.get("was_opened", False), True
    for queue, messages in stored["queues"].items():
        until_depth(site, queue, len(messages))
        for delivery in take(site.channel(), queue, len(messages) if is_last else len(messages) // 2):
            wanted = messages.pop(0)
            check(contains(expected(delivery.body.decode(), delivery.redelivered, **delivery.properties), wanted),
                  f"{queue} delivered {delivery} instead of {wanted}")
        messages.append(expected(new_marker()))
        site.publish(queue, messages[-1]["body"])
    first, end = stored["backlog"]
    until_depth(site, "backlog", end - first)
    stored["backlog"][0] = end if is_last else end // 2
    numbers = [int(it.body) for it in take(site.channel(), "backlog", stored["backlog"][0] - first)]
    check(numbers == list(range(first, stored["backlog"][0])), f"the backlog is not in order from {first} on")


def until_depth(site, queue, depth):
    """A store returns the open deliveries of a former broker a moment after its start."""
    channel = site.channel()
    eventually_equal(lambda: channel.depth(queue), depth, f"ready messages in {queue}")


LOSSES = {
    "one message": lambda site: take(site.channel(), "backlog", 1),
    "the dead letters": lambda site: site.channel().call("queue.purge", queue="dead"),
    "the order of a queue": lambda site: (take(site.channel(), "priorities", 1), site.publish("priorities", "1", priority=9)),
}
