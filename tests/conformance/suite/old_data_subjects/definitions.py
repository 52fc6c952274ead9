"""A vhost with every type of exchange, bindings and policies, and without the objects that were deleted."""
from ..report import check, check_equal
from .site import new_marker

VHOST = "shop"
KINDS = ("vhosts", "queues", "exchanges", "bindings", "policies")
# The exchange, routing key and headers of a message, and the only queue that gets it.
ROUTES = [("direct", "red", {}, "by-key"), ("topic", "order.eu.created", {}, "by-pattern"), ("headers", "", {"size": "large"}, "by-header"),
          ("hash", "any", {}, "by-hash"), ("topic", "chained", {}, "by-exchange"), ("direct", "unbound", {}, "unrouted")]


def write(site):
    site.api("PUT", f"/vhosts/{VHOST}", {"description": "größe"})
    channel = site.channel(VHOST)
    for queue in [route[-1] for route in ROUTES] + ["capped", "overflow", "limited", "deleted"]:
        channel.declare(queue)
    channel.exchange("direct", "direct", {"alternate-exchange": "alternate"})
    for exchange, kind in {"topic": "topic", "headers": "headers", "hash": "x-consistent-hash", "fanout": "fanout",
                           "alternate": "fanout", "deleted": "fanout"}.items():
        channel.exchange(exchange, kind)
    for binding in [("by-key", "direct", "red"), ("by-key", "direct", "unbound"), ("by-pattern", "topic", "order.*.created"),
                    ("by-header", "headers", "", {"x-match": "all", "size": "large"}), ("by-hash", "hash", "1"),
                    ("by-exchange", "fanout"), ("unrouted", "alternate"), ("deleted", "fanout"), ("by-key", "deleted")]:
        channel.bind(*binding)
    channel.call("exchange.bind", destination="fanout", source="topic", routing_key="chained")
    channel.call("queue.unbind", queue="by-key", exchange="direct", routing_key="unbound")
    channel.call("queue.delete", queue="deleted")
    channel.call("exchange.delete", exchange="deleted")
    dead_letters = {"dead-letter-exchange": "", "dead-letter-routing-key": "overflow"}
    site.api("PUT", f"/policies/{VHOST}/cap", {"pattern": "^capped$", "apply-to": "queues", "definition": {"max-length": 1, **dead_letters}})
    site.api("PUT", f"/operator-policies/{VHOST}/limit", {"pattern": "^limited$", "apply-to": "queues", "definition": {"max-length": 1}})
    return {}


def finish(site, stored):
    """The export includes the queues and exchanges of the other subjects."""
    stored.update(exported(site))


def exported(site):
    definitions = site.api("GET", "/definitions")
    return {kind: definitions[kind] for kind in KINDS} | {"operator-policies": site.api("GET", "/operator-policies")}


def verify(site, stored):
    for kind, found in exported(site).items():
        # A later release may add fields.
        missing = [old for old in stored[kind] if not any(old.items() <= new.items() for new in found)]
        check(not missing, f"these {kind} are missing or changed: {missing}")
        check_equal(len(found), len(stored[kind]), f"the number of {kind}")
    markers = {queue: new_marker() for *_, queue in ROUTES}
    for exchange, key, headers, queue in ROUTES:
        site.publish(key, markers[queue], exchange, VHOST, headers=headers)
    for queue, marker in markers.items():
        check_equal(site.bodies(queue, 1, VHOST), [marker], f"the messages in {queue}")
    for queue in ("capped", "limited"):
        for body in ("first", "second"):
            site.publish(queue, body, vhost=VHOST)
        check_equal(site.bodies(queue, 1, VHOST), ["second"], f"the messages that the policy leaves in {queue}")
    check_equal(site.bodies("overflow", 1, VHOST), ["first"], "the dead letters of the policy")


LOSSES = {
    "a binding": lambda site: site.channel(VHOST).call("queue.unbind", queue="by-key", exchange="direct", routing_key="red"),
    "a policy": lambda site: site.api("DELETE", f"/policies/{VHOST}/cap"),
}
