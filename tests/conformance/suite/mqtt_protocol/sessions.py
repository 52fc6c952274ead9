"""Connecting, sessions and wills."""
import time

from ..report import check
from .client import case
from .wire import encode, packet


@case(3, 4, 5)
def pipelined_connect(t):
    client = t.open()
    will = t.codec.will(t.topic)
    connect = t.codec.connect(t.topic, flags=will["flags"] | 0xC0, tail=will["tail"] + encode("user") + encode(b"\xff"))
    client.send(connect, t.codec.subscribe({t.topic: 0}), t.codec.publish(t.topic, "hello"))
    absent = ["response_information", "auth_method", "qos_max", "retain_available", "assigned_id", "user"]
    client.expect("CONNACK", present=0, reason=0, **dict.fromkeys(absent))
    client.expect("SUBACK")
    client.take(payload="hello")
    client.ping()


@case()
def assigned_client_id(t):
    first, second = (t.connect("", session_expiry=60) for _ in range(2))
    first.ping()
    if t.is_v5:
        check(first.connack["assigned_id"] != second.connack["assigned_id"], "two clients got the same id")
        t.connect(first.connack["assigned_id"], present=1, clean=False)


@case()
def persistent_session(t):
    t.session().subscribe({t.topic: 2}).disconnect()
    publisher = t.connect()
    for qos in (1, 2):
        publisher.publish(t.topic, str(qos), qos)
    client = t.session(present=1)
    for qos in (1, 2):
        client.take(payload=str(qos), qos=qos, dup=0)
    publisher.publish(t.topic, "live", 0)
    client.take(payload="live")
    client.disconnect()
    t.session(present=1).expect_no_more()


@case()
def clean_start(t):
    t.session().subscribe({t.topic: 1}).disconnect()
    t.connect().publish(t.topic, "queued")
    client = t.connect(t.topic)
    client.publish(t.topic, "later")
    client.expect_no_more()
    client.disconnect()
    t.session(present=0)


@case()
def takeover(t):
    watcher = t.subscriber()
    old = t.connect(t.topic, **t.codec.will(t.topic))
    new = t.session(clean=t.is_v5).subscribe({f"{t.topic}/a": 1})
    old.expect_close(0x8E)
    watcher.take(payload="gone")
    watcher.publish(f"{t.topic}/a", "unacknowledged")
    message = new.expect("PUBLISH")
    t.session(present=1).take(id=message["id"], dup=1)
    new.expect_close(0x8E)


@case(5)
def disconnect_ends_session(t):
    t.session().disconnect(session_expiry=0)
    t.session(present=0).disconnect()
    t.session(present=1, session_expiry=0).disconnect()
    t.session(present=0)


@case(5, timed=True)
def session_expiry(t):
    client = t.session(session_expiry=1).subscribe({t.topic: 1})
    time.sleep(2)
    client.publish(t.topic, "still subscribed")
    client.take()
    client.disconnect()
    time.sleep(4)
    t.session(present=0)


@case()
def resend_after_reconnect(t):
    client, publisher = t.session().subscribe({t.topic: 2}), t.connect()
    for number, qos in enumerate([2, 2, 1, 1, 1]):
        publisher.publish(t.topic, str(number), qos)
    sent = [client.expect("PUBLISH", dup=0) for _ in range(5)]
    check(len({message["id"] for message in sent}) == 5, f"packet ids repeat: {sent}")
    released = next(message for message in sent if message["qos"] == 2)
    done = client.acknowledge(next(message for message in sent if message["payload"] == "3"))
    client.exchange("PUBREC", released["id"], "PUBREL")
    client.abort()
    client = t.session(present=1)
    client.expect("PUBREL", id=released["id"])
    client.send(t.codec.ack("PUBCOMP", released["id"]))
    for message in sent:
        if message not in (released, done):
            client.take(dup=1, id=message["id"], qos=message["qos"], payload=message["payload"])
    client.disconnect()
    t.session(present=1).expect_no_more()


@case()
def exactly_once_across_reconnects(t):
    subscriber = t.subscriber(2)
    for present in (0, 1):
        client = t.session(present)
        client.send(t.codec.publish(t.topic, "first", 2, dup=present, id=7))
        client.expect("PUBREC", id=7, reason=0)
        client.abort()
    for _ in range(2):
        t.session(present=1).exchange("PUBREL", 7, "PUBCOMP")
    t.session(present=1).publish(t.topic, "second", 2, id=7)
    subscriber.take(payload="first")
    subscriber.take(payload="second")


@case()
def will(t):
    properties = {"user": [("b", "1"), ("a", "2")], "content_type": "text/plain"} if t.is_v5 else {}
    watcher = t.subscriber(2)
    for qos in range(3):
        t.session(present=qos > 0, **t.codec.will(t.topic, str(qos), qos, will_delay=0, **properties)).abort()
        watcher.take(payload=str(qos), qos=qos, retain=0, will_delay=None, **properties)
    t.session(present=1).abort()
    t.session(present=1, **t.codec.will(t.topic, "discarded")).disconnect()
    t.session(present=1, **t.codec.will(t.topic, "error")).send(packet("PINGREQ", flags=1))
    watcher.take(payload="error")
    if t.is_v5:
        t.connect(**t.codec.will(t.topic, "asked for")).disconnect(0x04)
        watcher.take(payload="asked for")
    t.subscriber().expect_no_more()


@case()
def retained_will(t):
    watcher = t.subscriber()
    t.connect(**t.codec.will(t.topic, retain=True)).abort()
    watcher.take(retain=0)
    t.subscriber().take(payload="gone", retain=1)


@case(5)
def will_delay(t):
    watcher = t.subscriber()
    t.session(**t.codec.will(t.topic, "cancelled", will_delay=200)).abort()
    client = t.session(present=1, **t.codec.will(t.topic, "delayed", will_delay=1))
    started = time.monotonic()
    client.abort()
    watcher.take(payload="delayed")
    check(time.monotonic() - started >= 1, "the will came early")
    t.session(present=1, **t.codec.will(t.topic, "session ended", will_delay=200)).disconnect(0x04, session_expiry=1)
    watcher.take(payload="session ended")


@case()
def keep_alive(t):
    watcher, started = t.subscriber(), time.monotonic()
    t.connect(keep_alive=1, **t.codec.will(t.topic)).expect_close(None if t.is_mosquitto else 0x8D)
    check(time.monotonic() - started >= 1, "the connection was closed early")
    watcher.take(payload="gone")
