"""Bridges from MQTT to a topic, from a topic to an exchange and to MQTT, and from a topic to a queue.

Each has carried a message before. It must carry new ones, and must not start again at the oldest record.
"""
from ..old_data_checks import eventually_equal
from ..report import check_equal
from .site import new_marker


def write(site):
    channel = site.channel()
    channel.declare("readings", {"x-queue-type": "stream"})
    channel.bind("readings", "amq.topic", "sensors.#")
    site.note_topic("readings")
    channel.declare("alert-queue")
    channel.bind("alert-queue", "amq.topic", "alerts.#")
    site.mqtt("pager").subscribe({"alerts/#": 1}).disconnect()
    site.create_topic("alerts", {"millrace.deliver.to.exchange": "amq.topic"})
    site.create_topic("orders")
    channel.declare("billing", {"x-millrace-topic": "orders"})
    stored = {"readings": [], "alerts": [], "orders": []}
    verify(site, stored)
    return stored


def finish(site, stored):
    """One message of each bridge waits at its destination, and one waits for its delay."""
    for topic in ("alerts", "orders"):
        site.produce(topic, "arrived", key="alerts.old")
        site.produce(topic, "delayed", {"millrace-deliver-at": site.soon}, key="alerts.old")
        stored[topic] += ["arrived", "delayed"]
    channel = site.channel()
    eventually_equal(lambda: [channel.depth("alert-queue"), channel.depth("billing")], [1, 1], "messages that have crossed")


def verify(site, stored):
    marker = new_marker()
    site.mqtt().publish("sensors/pump", marker)
    stored["readings"].append(marker)
    eventually_equal(lambda: site.values("readings"), stored["readings"], "records from MQTT")
    for topic in ("alerts", "orders"):
        site.produce(topic, marker, key="alerts.new")
    alerts, orders = sorted([*stored["alerts"], marker]), sorted([*stored["orders"], marker])
    check_equal(sorted(site.bodies("alert-queue", len(alerts))), alerts, "records that reach the exchange")
    check_equal(sorted(site.bodies("billing", len(orders))), orders, "records that reach the queue")
    pager = site.mqtt("pager", present=1)
    check_equal(sorted(pager.take()["payload"] for _ in alerts), alerts, "records that reach MQTT")
    # A SUBACK follows the commit of the acknowledgements before it.
    pager.subscribe({"unused": 1}).disconnect()
    check_equal(pager.skipped, [], "further records that reach MQTT")
    stored |= {"alerts": [], "orders": []}


LOSSES = {
    "the bridge to a topic": lambda site: site.channel().call("queue.unbind", queue="readings", exchange="amq.topic", routing_key="sensors.#"),
    "the bridge to an exchange": lambda site: site.command("config unset --topic alerts millrace.deliver.to.exchange"),
    "a bridge's position": lambda site: site.produce("orders", "arrived"),
}
