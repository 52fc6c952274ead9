"""MQTT packets as bytes, independent of the broker's codec. A version is a protocol level: 3, 4 or 5."""
import io

from ..report import check, check_equal

KINDS = [None, "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE", "SUBACK", "UNSUBSCRIBE",
         "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH"]
# The identifier and the type of each property. A number is the width of an integer.
PROPERTIES = {
    "payload_format": (0x01, 1), "expiry": (0x02, 4), "content_type": (0x03, "text"), "response_topic": (0x08, "text"),
    "correlation": (0x09, "bytes"), "subscription_ids": (0x0B, "varint"), "session_expiry": (0x11, 4),
    "assigned_id": (0x12, "text"), "server_keep_alive": (0x13, 2), "auth_method": (0x15, "text"), "auth_data": (0x16, "bytes"),
    "wants_problems": (0x17, 1), "will_delay": (0x18, 4), "response_information": (0x1A, "text"), "reason_string": (0x1F, "text"),
    "receive_max": (0x21, 2), "alias_max": (0x22, 2), "alias": (0x23, 2), "qos_max": (0x24, 1), "retain_available": (0x25, 1),
    "user": (0x26, "pair"), "packet_max": (0x27, 4),
}
PROPERTY_NAMES = {number: name for name, (number, _) in PROPERTIES.items()}
NO_LOCAL, AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20


def binary(value):
    return value.encode() if isinstance(value, str) else value


def encode(value, kind="text"):
    if kind == "varint":
        return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + encode(value >> 7, kind)
    if kind == "pair":
        return encode(value[0]) + encode(value[1])
    return value.to_bytes(kind, "big") if isinstance(kind, int) else encode(len(binary(value)), 2) + binary(value)


def decode(read, kind):
    if kind == "varint":
        byte = decode(read, 1)
        high = decode(read, kind) if byte >= 128 else 0
        check(high or byte < 128, "a Variable Byte Integer is longer than necessary")
        return byte & 127 | high << 7
    if kind == "pair":
        return decode(read, "text"), decode(read, "text")
    length = kind if isinstance(kind, int) else decode(read, 2)
    data = read(length)
    check_equal(len(data), length, "the length of a field")
    return data.decode() if kind == "text" else data if kind == "bytes" else int.from_bytes(data, "big")


def first_byte(kind):
    return KINDS.index(kind) << 4 | 2 * (kind in ("PUBREL", "SUBSCRIBE", "UNSUBSCRIBE"))


def packet(kind, body=b"", flags=0):
    """`flags` are inverted in the first byte."""
    return bytes([first_byte(kind) ^ flags]) + encode(len(body), "varint") + body


class Codec:
    """Keyword arguments beyond the named ones are properties. A list repeats a property."""

    def __init__(self, version):
        self.version = version

    def properties(self, **values):
        data = b"".join(bytes([PROPERTIES[name][0]]) + encode(item, PROPERTIES[name][1]) for name, value in values.items()
                        for item in (value if isinstance(value, list) else [value]))
        return encode(len(data), "varint") + data if self.version == 5 else b""

    def will(self, topic, payload="gone", qos=1, retain=False, **properties):
        """Arguments for `connect`."""
        return {"flags": 4 | qos << 3 | retain << 5, "tail": self.properties(**properties) + encode(topic) + encode(payload)}

    def connect(self, client_id, clean=True, keep_alive=0, flags=0, tail=b"", **properties):
        start = encode("MQIsdp" if self.version == 3 else "MQTT") + bytes([self.version, flags | clean << 1])
        return packet("CONNECT", start + encode(keep_alive, 2) + self.properties(**properties) + encode(client_id) + tail)

    def publish(self, topic, payload="", qos=0, retain=False, dup=False, id=1, **properties):
        body = encode(topic) + (encode(id, 2) if qos else b"") + self.properties(**properties) + binary(payload)
        return packet("PUBLISH", body, dup << 3 | qos << 1 | retain)

    def ack(self, kind, id, reason=0):
        return packet(kind, encode(id, 2) + (bytes([reason]) if reason else b""))

    def subscribe(self, filters, id=1, flags=0, **properties):
        body = b"".join(encode(text) + bytes([options]) for text, options in filters.items())
        return packet("SUBSCRIBE", encode(id, 2) + self.properties(**properties) + body, flags)

    def unsubscribe(self, filters, id=1, flags=0):
        return packet("UNSUBSCRIBE", encode(id, 2) + self.properties() + b"".join(map(encode, filters)), flags)

    def disconnect(self, reason=0, **properties):
        return packet("DISCONNECT", bytes([reason]) + self.properties(**properties) if reason or properties else b"")

    def read(self, read):
        """A server's packet, with its fields and properties in one dictionary."""
        first, length = decode(read, 1), decode(read, "varint")
        kind, body = KINDS[first >> 4], io.BytesIO(read(length))
        found = {"kind": kind}
        if kind == "PUBLISH":
            found.update(dup=first >> 3 & 1, qos=first >> 1 & 3, retain=first & 1, topic=decode(body.read, "text"))
        else:
            check_equal(first, first_byte(kind), f"the first byte of {kind}")
        if kind == "CONNACK":
            found.update(present=decode(body.read, 1), reason=decode(body.read, 1))
        elif kind not in ("PINGRESP", "DISCONNECT") and found.get("qos") != 0:
            found["id"] = decode(body.read, 2)
            check(found["id"], "the packet id is 0")
        may_end = kind not in ("CONNACK", "PUBLISH", "SUBACK", "UNSUBACK")
        if may_end:
            found["reason"] = decode(body.read, 1) if self.version == 5 and body.tell() < length else 0
        if self.version == 5 and (body.tell() < length or not may_end):
            found.update(read_properties(body))
        if kind == "PUBLISH":
            found["payload"] = body.read().decode("latin-1")
        elif kind in ("SUBACK", "UNSUBACK"):
            found["reasons"] = list(body.read())
        check_equal(body.read(), b"", f"the bytes after the last field of {kind}")
        return found


def read_properties(body):
    found, end = {}, decode(body.read, "varint") + body.tell()
    while body.tell() < end:
        name = PROPERTY_NAMES[decode(body.read, 1)]
        value = decode(body.read, PROPERTIES[name][1])
        if name in ("user", "subscription_ids"):
            found.setdefault(name, []).append(value)
        else:
            check(name not in found, f"property {name} occurs twice")
            found[name] = value
    return found
