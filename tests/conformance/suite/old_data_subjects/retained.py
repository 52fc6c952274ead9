"""Retained messages that were replaced, were cleared, expire before the opening, and expire in a century."""
from ..report import check, check_equal
from .site import new_marker, now_ms

CENTURY_S = 100 * 365 * 86_400
MARGIN_S = 600


def write(site):
    client = site.mqtt()
    properties = {"content_type": "text/plain", "response_topic": "replies"}
    for topic, payload in [("replaced", "old"), ("replaced", "new"), ("cleared", "old"), ("cleared", "")]:
        client.publish(f"state/{topic}", payload, retain=True)
    client.publish("state/properties", "on", 2, retain=True, **properties)
    client.publish("state/lasting", "on", retain=True, expiry=CENTURY_S)
    messages = {"state/replaced": {"payload": "new", "qos": 1}, "state/properties": {"payload": "on", "qos": 2, **properties},
                "state/lasting": {"payload": "on"}}
    return {"messages": messages, "lasts_until": now_ms() // 1000 + CENTURY_S}


def finish(site, _stored):
    site.mqtt().publish("state/expired", "on", retain=True, expiry=(site.soon - now_ms()) // 1000)


def verify(site, stored):
    client, marker, found = site.mqtt().subscribe({"state/#": 2}), new_marker(), {}
    # Retained messages come before new ones.
    site.mqtt().publish("state/replaced", marker, 2, retain=True)
    while (message := client.take())["retain"]:
        found[message["topic"]] = message
    check_equal(sorted(found), sorted(stored["messages"]), "retained topics")
    for topic, fields in stored["messages"].items():
        check(fields.items() <= found[topic].items(), f"{found[topic]} is retained instead of {fields}")
    left_s = stored["lasts_until"] - now_ms() // 1000
    check(abs(found["state/lasting"]["expiry"] - left_s) < MARGIN_S, f"{found['state/lasting']} should expire in {left_s} s")
    stored["messages"]["state/replaced"] = {"payload": marker, "qos": 2}


LOSSES = {
    "a message": lambda site: site.mqtt().publish("state/properties", "", retain=True),
    "the time that has passed": lambda site: site.mqtt().publish("state/lasting", "on", retain=True, expiry=CENTURY_S + MARGIN_S),
}
