"""Delays, TTLs and retry backoff of AMQP messages.

Most fall due between the old release's end and the opening. The longest delay and the longest TTL are judged by today's date.
"""
from ..old_data_checks import eventually_equal
from ..report import check, check_equal
from .site import MARGIN_MS, YEAR_MS, has_passed, now_ms

TTL_MAX_MS = 10 * YEAR_MS
# More than a store keeps in memory, so that it writes a run of timers.
MANY = 33_000


def write(site):
    channel = site.channel()
    for queue in ("due", "many", "next-year", "ten-years"):
        channel.declare(queue)
    channel.declare("expiring", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "due"})
    channel.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"})
    for queue in ("due", "next-year"):
        channel.bind(queue, "later", queue)
    site.publish("next-year", "delayed", "later", headers={"x-delay": YEAR_MS})
    site.publish("ten-years", "expiring", expiration=str(TTL_MAX_MS))
    return {"delay_ends": now_ms() + YEAR_MS, "ttl_ends": now_ms() + TTL_MAX_MS}


def finish(site, stored):
    channel, at_soon = site.channel(), {"millrace-deliver-at": str(site.soon)}
    channel.publish("many", "", copies=MANY, headers=at_soon)
    channel.publish("due", "by header", headers=at_soon)
    channel.publish("due", "by exchange", "later", headers={"x-delay": site.soon - now_ms()})
    channel.publish("expiring", "expired", expiration=str(site.soon - now_ms()))
    backoff_ms = site.soon - now_ms()
    channel.declare("retried", {"x-queue-type": "quorum", "x-delayed-retry-type": "all", "x-delayed-retry-min": backoff_ms})
    channel.publish("retried", "retried")
    check(not channel.wait_confirms(), "a message was refused")
    channel.reject(channel.get("retried", no_ack=False).tag, requeue=True)
    channel.close()
    channel = site.channel()
    check_equal([channel.depth(queue) for queue in ("due", "many", "retried")], [0, 0, 0], "messages that are ready too early")
    stored |= {"due": {"due": ["by exchange", "by header", "expired"], "retried": ["retried"]}, "many": MANY}


def verify(site, stored):
    channel = site.channel()
    for queue, bodies in stored["due"].items():
        site.publish(queue, "new delay", headers={"millrace-delay-ms": 50})
        check_equal(sorted(site.bodies(queue, len(bodies) + 1)), sorted([*bodies, "new delay"]), f"the messages in {queue}")
        bodies.clear()
    check_equal(channel.depth("expiring"), 0, "expired messages that are still ready")
    eventually_equal(lambda: channel.depth("many"), stored["many"], "messages from a run of timers")
    has_expired, is_due = has_passed(stored["ttl_ends"]), has_passed(stored["delay_ends"])
    eventually_equal(lambda: channel.depth("ten-years"), int(not has_expired), "messages with a TTL of ten years")
    eventually_equal(lambda: channel.depth("next-year"), int(is_due), "messages that were delayed by a year")
    waiting = site.api("POST", "/exchanges/%2F/later/delayed/peek", {"count": 10, "encoding": "auto"})
    check_equal(len(waiting), int(not is_due), "messages that still wait for a year to pass")
    left_ms = stored["delay_ends"] - now_ms()
    check(all(abs(it["due_in_ms"] - left_ms) < MARGIN_MS for it in waiting), f"{waiting} should be due in {left_ms} ms")


def lose_long_timer(site):
    channel = site.channel()
    channel.call("exchange.delete", exchange="later")
    channel.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"})
    channel.call("queue.purge", queue="next-year")


LOSSES = {"a message that fell due": lambda site: site.bodies("retried", 1), "a long timer": lose_long_timer}
