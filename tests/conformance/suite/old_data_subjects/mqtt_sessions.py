"""Persistent MQTT sessions with subscriptions, and with messages at each stage of QoS 1 and 2."""
from ..report import check_equal
from .site import new_marker, now_ms

# The protocol level of each subscriber's session, and its filter and QoS.
SUBSCRIBERS = {"old-device": (4, "devices/+/commands", 1), "device": (5, "devices/#", 2), "worker": (5, "$share/pool/work/#", 1)}
UNRELEASED_ID = 77


def connect(site, name, present=1):
    return site.mqtt(name, present, SUBSCRIBERS[name][0])


def write(site):
    for name, (_, topic_filter, qos) in SUBSCRIBERS.items():
        client = connect(site, name, present=0)
        client.subscribe({topic_filter: qos}, subscription_ids=5).subscribe({"unsubscribed": 1}).unsubscribe("unsubscribed")
        client.disconnect()
    return {}


def finish(site, stored):
    """`device` stays connected, and the other subscribers are offline."""
    publisher, device = site.mqtt("publisher"), connect(site, "device")
    for payload in ("completed", "received", "sent"):
        publisher.publish("devices/1/commands", payload, 2)
    device.take(payload="completed")
    received = device.expect("PUBLISH", payload="received")
    device.exchange("PUBREC", received["id"], "PUBREL")
    sent = device.expect("PUBLISH", payload="sent")
    # The broker has this message, but its publisher has not sent PUBREL.
    publisher.send(publisher.codec.publish("devices/2/commands", "unreleased", 2, id=UNRELEASED_ID))
    publisher.expect("PUBREC", id=UNRELEASED_ID, reason=0)
    unreleased = device.expect("PUBLISH", payload="unreleased")
    publisher.publish("work/1", "job")
    publisher.publish(f"$delayed/{(site.soon - now_ms()) // 1000 + 1}/work/2", "delayed job")
    resent = [{name: it[name] for name in ("topic", "payload", "qos", "id", "subscription_ids")} | {"dup": 1} for it in (sent, unreleased)]
    stored |= {"unreleased": UNRELEASED_ID, "awaits_pubcomp": [received["id"]], "pending": {
        "old-device": [{"payload": payload, "qos": 1} for payload in ("completed", "received", "sent", "unreleased")],
        "device": resent, "worker": [{"payload": payload, "qos": 1} for payload in ("job", "delayed job")]}}


def verify(site, stored):
    publisher = site.mqtt("publisher", present=1)
    if packet_id := stored.pop("unreleased", None):
        # The session knows the packet id, so the subscribers get no second copy.
        publisher.publish("devices/2/commands", "unreleased", 2, id=packet_id, dup=True)
    clients = {name: connect(site, name) for name in SUBSCRIBERS}
    for packet_id in stored.pop("awaits_pubcomp", []):
        clients["device"].expect("PUBREL", id=packet_id)
        clients["device"].send(clients["device"].codec.ack("PUBCOMP", packet_id))
    for name, client in clients.items():
        take_all(client, stored["pending"][name])
    # The old subscriptions route new messages, and each is the next in its session.
    marker = new_marker()
    for topic in ("unsubscribed", "devices/3/commands", "work/3"):
        publisher.publish(topic, marker, 2)
    for name, client in clients.items():
        client.take(topic="work/3" if name == "worker" else "devices/3/commands", payload=marker, qos=SUBSCRIBERS[name][2])
        # A SUBACK follows the commit of the acknowledgements before it.
        client.subscribe({"unused": 1}).disconnect()
        check_equal(client.skipped, [], f"further messages for {name}")
    for topic in ("devices/4/commands", "work/4"):
        publisher.publish(topic, "while offline", 2)
    stored["pending"] = {name: [{"payload": "while offline"}] for name in SUBSCRIBERS}


def take_all(client, messages):
    for message in [client.expect("PUBLISH", **fields) for fields in messages]:
        client.acknowledge(message)


def lose_subscription(site):
    client = connect(site, "worker")
    client.unsubscribe(SUBSCRIBERS["worker"][1])
    client.disconnect()


def lose_message(site):
    client = connect(site, "old-device")
    client.take()
    client.subscribe({"unused": 1}).abort()


LOSSES = {
    "a session": lambda site: site.api("DELETE", "/mqtt/sessions/device"),
    "a subscription": lose_subscription,
    "a pending message": lose_message,
    "a QoS 2 packet id": lambda site: site.mqtt("publisher", present=1).exchange("PUBREL", UNRELEASED_ID, "PUBCOMP"),
}
