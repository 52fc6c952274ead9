"""Packets that break the rules. Each table gives the reason code of MQTT 5."""
from ..report import check
from .client import case
from .wire import NO_LOCAL, Codec, encode, packet

MALFORMED, PROTOCOL_ERROR = 0x81, 0x82
BAD_STRINGS = [b"a\xff", b"a\xed\xa0\x80", b"a\xc0\x80", b"a\0", b"a\n", b"a\xef\xbf\xbf"]


def check_refusals(t, packets, connects=True):
    """Mosquitto must also close the connection. Its other reason codes are returned as a note."""
    wrong, kind = [], "DISCONNECT" if connects else "CONNACK"
    for name, (data, reason) in packets.items():
        client = t.connect() if connects else t.open()
        client.send(data, packet("PINGREQ"))
        found = client.receive()
        check(found["kind"] == "closed" or found["kind"] == kind and found["reason"], f"{name}: found {found}")
        client.expect_close()
        if found.get("reason") != (reason if t.is_v5 else None):
            wrong.append(f"{name}: {found.get('reason', 0):#x}")
    check(t.is_mosquitto or not wrong, f"wrong reason codes: {wrong}")
    return "; ".join(wrong)


@case()
def invalid_connect(t):
    def connect(**options):
        return t.codec.connect(t.topic, **options)
    packets = {
        "other packet first": (packet("PINGREQ"), None),
        "protocol name": (connect().replace(b"MQTT", b"MQXX"), None),
        "header flags": (b"\x11" + connect()[1:], None),
        "reserved flag": (connect(flags=1), MALFORMED),
        "missing will": (connect(flags=4), MALFORMED),
        "will QoS 3": (connect(**t.codec.will("a", qos=3)), MALFORMED),
        "wildcard in will": (connect(**t.codec.will("a/#")), MALFORMED),
        "missing user name": (connect(flags=0x80), MALFORMED),
        "missing password": (connect(flags=0xC0, tail=encode("u")), MALFORMED),
        "unannounced user name": (connect(tail=encode("u")), MALFORMED),
        "unannounced password": (connect(flags=0x80, tail=encode("u") * 2), MALFORMED),
        "missing client id": (packet("CONNECT", t.codec.connect("")[2:-2]), MALFORMED),
        "client id encoding": (t.codec.connect(b"\xff"), MALFORMED),
        "will topic encoding": (connect(**t.codec.will(b"\xff")), MALFORMED),
        "user name encoding": (connect(flags=0x80, tail=encode(b"\xff")), MALFORMED),
    }
    if not t.is_mosquitto:
        packets |= {"will QoS alone": (connect(flags=8), MALFORMED), "will retain alone": (connect(flags=0x20), MALFORMED),
                    "wrong authentication data": (connect(auth_data="x"), PROTOCOL_ERROR)}
    if t.is_v5:
        packets |= {
            "Receive Maximum 0": (connect(receive_max=0), PROTOCOL_ERROR),
            "Maximum Packet Size 0": (connect(packet_max=0), PROTOCOL_ERROR),
            "repeated property": (connect(session_expiry=[1, 1]), PROTOCOL_ERROR),
            "flag property 2": (connect(wants_problems=2), PROTOCOL_ERROR),
            "misplaced property": (connect(alias=1), MALFORMED),
            "authentication method": (connect(auth_method="GS2-KRB5"), 0x8C),
        }
    else:
        packets["wrong authentication data"] = connect(flags=0x40, tail=encode("password alone")), None
    return check_refusals(t, packets, connects=False)


@case(4)
def refused_connect(t):
    subscriber = t.subscriber()
    for connect, code in [(Codec(6).connect("a"), 1), (Codec(4).connect("", clean=False), 2), (Codec(3).connect(""), 2)]:
        client = t.open()
        client.send(connect, t.codec.publish(t.topic, "ignored", 1))
        client.expect("CONNACK", reason=code, present=0)
        client.expect_close()
    subscriber.expect_no_more()


@case()
def invalid_headers(t):
    return check_refusals(t, {
        "type 0": (b"\0\0", PROTOCOL_ERROR),
        "five length bytes": (b"\x30\xff\xff\xff\xff\x01", MALFORMED),
        "second CONNECT": (t.codec.connect(t.topic), PROTOCOL_ERROR),
        "CONNACK": (packet("CONNACK", b"\0\0" + t.codec.properties()), PROTOCOL_ERROR),
        "AUTH": (packet("AUTH"), PROTOCOL_ERROR),
        "PINGREQ with a body": (packet("PINGREQ", b"x"), MALFORMED),
        "short PUBACK": (packet("PUBACK", b"\1"), MALFORMED),
        "PUBREL id 0": (t.codec.ack("PUBREL", 0), PROTOCOL_ERROR),
        "SUBSCRIBE flags": (t.codec.subscribe({"a": 0}, flags=2), MALFORMED),
        "UNSUBSCRIBE flags": (t.codec.unsubscribe(["a"], flags=2), MALFORMED),
        **{f"{kind} flags": (packet(kind, b"\0\1", 2), MALFORMED) for kind in ("PUBACK", "PUBREC", "PUBREL", "PUBCOMP")},
        **{f"{kind} flags": (packet(kind, b"", 1), MALFORMED) for kind in ("PINGREQ", "DISCONNECT", "AUTH")},
    })


@case()
def invalid_publish(t):
    publish = t.codec.publish
    return check_refusals(t, {
        "QoS 3": (publish("a", qos=3), MALFORMED),
        "DUP at QoS 0": (publish("a", dup=True), MALFORMED),
        "id 0": (publish("a", qos=1, id=0), PROTOCOL_ERROR),
        "empty topic": (publish(""), PROTOCOL_ERROR),
        "truncated topic": (packet("PUBLISH", b"\0\x09a"), MALFORMED),
        "202 levels": (publish("/" * 201), 0x90),
        **{f"topic {topic!r}": (publish(topic), MALFORMED) for topic in ["a/+", "a/#", *BAD_STRINGS]},
    })


@case()
def invalid_subscribe(t):
    subscribe, unsubscribe = t.codec.subscribe, t.codec.unsubscribe
    return check_refusals(t, {
        "no filter": (subscribe({}), PROTOCOL_ERROR),
        "id 0": (subscribe({"a": 0}, 0), MALFORMED),
        "QoS 3": (subscribe({"a": 3}), PROTOCOL_ERROR),
        "reserved options": (subscribe({"a": 0x40}), MALFORMED),
        "Retain Handling 3": (subscribe({"a": 0x30}), PROTOCOL_ERROR),
        "UNSUBSCRIBE without a filter": (unsubscribe([]), PROTOCOL_ERROR),
        "UNSUBSCRIBE id 0": (unsubscribe(["a"], 0), MALFORMED),
        "UNSUBSCRIBE encoding": (unsubscribe([b"\xff"]), MALFORMED),
        **{f"filter {text!r}": (subscribe({text: 0}), MALFORMED) for text in ["", "a#", "#/a", "a+", "+a/b", b"\xff", b"\0"]},
    })


@case(5)
def invalid_properties(t):
    publish = t.codec.publish
    return check_refusals(t, {
        "unknown": (packet("PUBLISH", encode("a") + b"\2\x7f\0"), MALFORMED),
        "no length": (packet("PUBLISH", encode("a")), MALFORMED),
        "padded length": (packet("PUBLISH", encode("a") + b"\x80\0"), MALFORMED),
        "misplaced": (publish("a", session_expiry=1), MALFORMED),
        "repeated": (publish("a", expiry=[1, 1]), PROTOCOL_ERROR),
        "user property encoding": (publish("a", user=[("a", b"\xff")]), MALFORMED),
        "content type encoding": (publish("a", content_type=b"\xff"), MALFORMED),
        "response topic encoding": (publish("a", response_topic=b"\xff"), MALFORMED),
        "alias 0": (publish("a", alias=0), 0x94),
        "alias too high": (publish("a", alias=t.connect().connack["alias_max"] + 1), 0x94),
        "subscription id 0": (t.codec.subscribe({"a": 0}, subscription_ids=0), PROTOCOL_ERROR),
        "session expiry after 0": (t.codec.disconnect(session_expiry=1), PROTOCOL_ERROR),
        **{f"{kind} reason": (t.codec.ack(kind, 1, 0x7F), PROTOCOL_ERROR) for kind in ("PUBACK", "PUBREC", "PUBREL", "PUBCOMP")},
    })


@case(5, own=True)
def invalid_but_tolerated_by_mosquitto(t):
    return check_refusals(t, {
        "wildcard in response topic": (t.codec.publish("a", response_topic="a/#"), PROTOCOL_ERROR),
        "published subscription id": (t.codec.publish("a", subscription_ids=1), PROTOCOL_ERROR),
        "shared No Local": (t.codec.subscribe({"$share/g/a": NO_LOCAL}), PROTOCOL_ERROR),
        **{text: (t.codec.subscribe({text: 0}), MALFORMED) for text in ["$share//a", "$share/+/a", "$share/g", "$share/g/"]},
    })


@case(own=True)
def oversized_packet(t):
    """The header alone is enough for the refusal."""
    check_refusals(t, {"PUBLISH": (b"\x30\xff\xff\xff\x7f", 0x95)})
    check_refusals(t, {"CONNECT": (b"\x10\xff\xff\xff\x7f" + t.codec.connect("a")[2:], 0x95)}, connects=False)
    limit, subscriber = t.connect(version=5).connack["packet_max"], t.subscriber()
    payload = "x" * (limit - len(t.codec.publish(t.topic, qos=1)) - 3)
    t.connect().publish(t.topic, payload)
    subscriber.take(payload=payload)
    check_refusals(t, {"one byte more": (t.codec.publish(t.topic, payload + "x", 1)[:20], 0x95)})
