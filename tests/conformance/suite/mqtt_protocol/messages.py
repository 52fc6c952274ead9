"""Publishing, acknowledgements, properties and flow control."""
import time

from ..report import check, check_equal
from .client import case


@case(3, 4, 5)
def qos_levels(t):
    subscribers, publisher = [t.subscriber(qos) for qos in range(3)], t.connect()
    for qos in range(3):
        publisher.publish(t.topic, bytes([qos, 0xFF]), qos, dup=qos > 0)
        for granted, subscriber in enumerate(subscribers):
            subscriber.take(topic=t.topic, payload=f"{qos:c}\xff", qos=min(qos, granted), dup=0, retain=0)


@case()
def packet_id_reuse(t):
    subscriber, publisher = t.subscriber(), t.connect()
    for payload in "ab":
        publisher.publish(t.topic, payload, id=9, dup=True)
    publisher.send(t.codec.publish(t.topic, "c", 2, id=9), t.codec.publish(t.topic, "c", 2, id=9, dup=True))
    for _ in range(2):
        publisher.expect("PUBREC", id=9, reason=0)
    publisher.exchange("PUBREL", 9, "PUBCOMP")
    publisher.publish(t.topic, "d", 2, id=9)
    for payload in "abcd":
        subscriber.take(payload=payload)


@case()
def ordering(t):
    """Retained messages take a longer path, and must not be overtaken."""
    subscriber, publisher, ids = t.subscriber(2), t.session(), range(1, 16)
    for qos in range(3):
        publisher.send(*(t.codec.publish(t.topic, str(id), qos, retain=id % 3 == 1, id=id) for id in ids))
        for id in ids if qos else []:
            publisher.expect("PUBACK" if qos == 1 else "PUBREC", id=id)
        if qos == 2:
            publisher.send(*(t.codec.ack("PUBREL", id) for id in ids))
        messages = [subscriber.expect("PUBLISH", payload=str(id), qos=qos) for id in ids]
        subscriber.send(*(t.codec.ack("PUBACK" if qos == 1 else "PUBREC", message["id"]) for message in messages if qos))
    for message in messages:
        subscriber.expect("PUBREL", id=message["id"])


@case()
def publish_and_hang_up(t):
    subscriber, publisher = t.subscriber(0), t.connect()
    publisher.send(*(t.codec.publish(t.topic, str(number), retain=number == 0) for number in range(50)), t.codec.disconnect())
    publisher.abort()
    for number in range(50):
        subscriber.take(payload=str(number))


@case(5)
def request_and_response(t):
    properties = {"payload_format": 1, "content_type": "text/é", "response_topic": f"reply/{t.topic}", "correlation": b"\0\xff",
                  "user": [("b", "1"), ("a", ""), ("b", "2")]}
    responder, old, requester = t.subscriber(), t.subscriber(version=4), t.connect().subscribe({f"reply/{t.topic}": 1})
    for qos in range(2):
        requester.publish(t.topic, "request", qos, expiry=500, **properties)
        request = responder.take(payload="request", **properties)
        check(400 < request["expiry"] <= 500, f"wrong expiry: {request}")
        old.take(payload="request")
    responder.publish(request["response_topic"], "response", correlation=request["correlation"])
    requester.take(payload="response", correlation=b"\0\xff", expiry=None)


@case(5, timed=True)
def message_expiry(t):
    client, publisher = t.session().subscribe({f"{t.topic}/#": 2}), t.connect()
    if not t.is_mosquitto:
        publisher.publish(t.topic, "begun", 2, expiry=3)
        client.expect("PUBLISH")
    client.disconnect()
    publisher.publish(f"{t.topic}/short", "short", expiry=1, retain=True)
    publisher.publish(f"{t.topic}/long", "long", expiry=100, retain=True)
    publisher.send(t.codec.publish(f"other/{t.topic}", "unreleased", 2, expiry=1))
    publisher.expect("PUBREC")
    time.sleep(4)
    publisher.exchange("PUBREL", 1, "PUBCOMP")
    resumed = t.session(present=1)
    if not t.is_mosquitto:
        resumed.take(payload="begun", dup=1)
    for client in (resumed, t.subscriber()):
        check(60 < client.take(payload="long")["expiry"] <= 96, "the expiry is not reduced by the wait")
        client.expect_no_more()


@case(5)
def topic_aliases(t):
    subscriber, publisher = t.subscriber(), t.session()
    highest, (a, b, c) = publisher.connack["alias_max"], (f"{t.topic}/{name}" for name in "abc")
    for alias, sent, expected in [(1, a, a), (highest, b, b), (1, "", a), (1, c, c), (highest, "", b), (1, "", c)]:
        publisher.publish(sent, "", alias=alias)
        subscriber.take(topic=expected, alias=None)
    publisher = t.session(present=1)
    publisher.send(t.codec.publish("", alias=1))
    publisher.expect_close(0x82)


@case(5)
def client_receive_maximum(t):
    subscriber, publisher = t.subscriber(2, receive_max=2), t.connect()
    for number, qos in enumerate([2, 1, 1, 1]):
        publisher.publish(t.topic, str(number), qos)
    first, second = subscriber.expect("PUBLISH"), subscriber.expect("PUBLISH")
    subscriber.exchange("PUBREC", first["id"], "PUBREL")
    subscriber.subscribe({f"other/{t.topic}": 0}).ping()
    check_equal(subscriber.skipped, [], "messages beyond Receive Maximum")
    subscriber.send(t.codec.ack("PUBCOMP", first["id"]))
    subscriber.expect("PUBLISH", payload="2")
    subscriber.acknowledge(second)
    subscriber.expect("PUBLISH", payload="3")


@case(5, own=True)
def server_receive_maximum(t):
    client = t.connect()
    ids = range(1, client.connack["receive_max"] + 1)
    client.send(*(t.codec.publish(t.topic, qos=2, id=id) for id in ids))
    for id in ids:
        client.expect("PUBREC", id=id)
    client.send(t.codec.publish(t.topic, qos=2, id=ids.stop))
    client.expect_close(0x93)


@case(5)
def client_maximum_packet_size(t):
    """A dropped message must not use up Receive Maximum, which it does in Mosquitto."""
    subscriber, publisher = t.subscriber(packet_max=100, receive_max=1 + t.is_mosquitto), t.connect()
    for qos in range(2):
        payload = "x" * (100 - len(t.codec.publish(t.topic, qos=qos)))
        # Mosquitto does not count the first byte of a packet.
        publisher.publish(t.topic, payload + "x" * (1 + t.is_mosquitto), qos)
        publisher.publish(t.topic, payload, qos)
        subscriber.take(payload=payload)


@case(5)
def negative_acknowledgements(t):
    client, publisher = t.session().subscribe({t.topic: 2}), t.connect()
    for qos, kind in [(1, "PUBACK"), (2, "PUBREC")]:
        publisher.publish(t.topic, "unwanted", qos)
        client.send(t.codec.ack(kind, client.expect("PUBLISH")["id"], 0x80))
    client.disconnect()
    t.session(present=1).expect_no_more()


@case(5)
def publish_reason_codes(t):
    client = t.connect(wants_problems=0)
    for topic, qos, reason in [(f"${t.topic}", 1, 0x10), ("$SYS/a", 1, 0x87), ("$SYS/a", 2, 0x87)]:
        client.send(t.codec.publish(topic, qos=qos, id=5))
        client.expect("PUBACK" if qos == 1 else "PUBREC", id=5, reason=reason, reason_string=None)
    client.subscribe({t.topic: 0}).publish(t.topic, "new", 2, id=5)
    client.take(payload="new")


@case(own=True)
def refused_publish(t):
    for topic, user, reason in [("$SYS/a", [], 0x87), ("$delayed/soon/a", [], 0x90), ("a", [("millrace-ttl-ms", "x")], 0x83)]:
        client = t.connect()
        client.send(t.codec.publish(topic, qos=1, user=user))
        if t.is_v5:
            check(client.expect("PUBACK", reason=reason).get("reason_string"), "the refusal has no explanation")
        elif not user:
            client.expect_close()


@case(own=True)
def delayed_publish(t):
    subscriber, publisher, started = t.subscriber(2), t.session(), time.monotonic()
    publisher.publish(f"$delayed/3600/{t.topic}", "much later")
    for qos in range(3):
        publisher.publish(f"$delayed/1/{t.topic}", str(qos), qos, retain=qos == 1)
    first = subscriber.take(topic=t.topic)
    check(time.monotonic() - started >= 1, "the message came early")
    found = {(message["qos"], message["payload"]) for message in (first, subscriber.take(), subscriber.take())}
    check_equal(found, {(0, "0"), (1, "1"), (2, "2")}, "the delayed messages")
    t.subscriber().take(payload="1", retain=1)
