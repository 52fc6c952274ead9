"""Encodes and decodes AMQP 0-9-1 frames, independently of the broker and of any client library."""
import io
import struct

PROTOCOL_HEADER = b"AMQP\0\0\x09\x01"
METHOD, HEADER, BODY, HEARTBEAT, FRAME_END = 1, 2, 3, 8, 0xCE
BASIC = 60

# A field is NAME:TYPE, or NAME for a short string. The types are ? (bit), S (long string), F (table) and those of `struct`.
_CLOSE = "code:H text class_id:H method_id:H"
_TUNE = "channel_max:H frame_max:I heartbeat:H"
_EXCHANGE_BINDING = "_:H destination source routing_key nowait:? arguments:F"
_METHODS = {
    "connection.start": (10, 10, "major:B minor:B properties:F mechanisms:S locales:S"),
    "connection.start-ok": (10, 11, "properties:F mechanism response:S locale"),
    "connection.secure": (10, 20, "challenge:S"),
    "connection.secure-ok": (10, 21, "response:S"),
    "connection.tune": (10, 30, _TUNE),
    "connection.tune-ok": (10, 31, _TUNE),
    "connection.open": (10, 40, "vhost _ _:?"),
    "connection.open-ok": (10, 41, "_"),
    "connection.close": (10, 50, _CLOSE),
    "connection.close-ok": (10, 51, ""),
    "connection.blocked": (10, 60, "reason"),
    "connection.unblocked": (10, 61, ""),
    "connection.update-secret": (10, 70, "secret:S reason"),
    "connection.update-secret-ok": (10, 71, ""),
    "channel.open": (20, 10, "_"),
    "channel.open-ok": (20, 11, "_:S"),
    "channel.flow": (20, 20, "active:?"),
    "channel.flow-ok": (20, 21, "active:?"),
    "channel.close": (20, 40, _CLOSE),
    "channel.close-ok": (20, 41, ""),
    "access.request": (30, 10, "realm exclusive:? passive:? active:? write:? read:?"),
    "access.request-ok": (30, 11, "ticket:H"),
    "exchange.declare": (40, 10, "_:H exchange type passive:? durable:? auto_delete:? internal:? nowait:? arguments:F"),
    "exchange.declare-ok": (40, 11, ""),
    "exchange.delete": (40, 20, "_:H exchange if_unused:? nowait:?"),
    "exchange.delete-ok": (40, 21, ""),
    "exchange.bind": (40, 30, _EXCHANGE_BINDING),
    "exchange.bind-ok": (40, 31, ""),
    "exchange.unbind": (40, 40, _EXCHANGE_BINDING),
    "exchange.unbind-ok": (40, 51, ""),
    "queue.declare": (50, 10, "_:H queue passive:? durable:? exclusive:? auto_delete:? nowait:? arguments:F"),
    "queue.declare-ok": (50, 11, "queue messages:I consumers:I"),
    "queue.bind": (50, 20, "_:H queue exchange routing_key nowait:? arguments:F"),
    "queue.bind-ok": (50, 21, ""),
    "queue.purge": (50, 30, "_:H queue nowait:?"),
    "queue.purge-ok": (50, 31, "messages:I"),
    "queue.delete": (50, 40, "_:H queue if_unused:? if_empty:? nowait:?"),
    "queue.delete-ok": (50, 41, "messages:I"),
    "queue.unbind": (50, 50, "_:H queue exchange routing_key arguments:F"),
    "queue.unbind-ok": (50, 51, ""),
    "basic.qos": (60, 10, "size:I count:H is_global:?"),
    "basic.qos-ok": (60, 11, ""),
    "basic.consume": (60, 20, "_:H queue consumer no_local:? no_ack:? exclusive:? nowait:? arguments:F"),
    "basic.consume-ok": (60, 21, "consumer"),
    "basic.cancel": (60, 30, "consumer nowait:?"),
    "basic.cancel-ok": (60, 31, "consumer"),
    "basic.publish": (60, 40, "_:H exchange routing_key mandatory:? immediate:?"),
    "basic.return": (60, 50, "code:H text exchange routing_key"),
    "basic.deliver": (60, 60, "consumer tag:Q redelivered:? exchange routing_key"),
    "basic.get": (60, 70, "_:H queue no_ack:?"),
    "basic.get-ok": (60, 71, "tag:Q redelivered:? exchange routing_key messages:I"),
    "basic.get-empty": (60, 72, "_"),
    "basic.ack": (60, 80, "tag:Q multiple:?"),
    "basic.reject": (60, 90, "tag:Q requeue:?"),
    "basic.recover-async": (60, 100, "requeue:?"),
    "basic.recover": (60, 110, "requeue:?"),
    "basic.recover-ok": (60, 111, ""),
    "basic.nack": (60, 120, "tag:Q multiple:? requeue:?"),
    "confirm.select": (85, 10, "nowait:?"),
    "confirm.select-ok": (85, 11, ""),
    "tx.select": (90, 10, ""),
    "tx.select-ok": (90, 11, ""),
    "tx.commit": (90, 20, ""),
    "tx.commit-ok": (90, 21, ""),
    "tx.rollback": (90, 30, ""),
    "tx.rollback-ok": (90, 31, ""),
}


def _fields(text):
    return [(field + ":s").split(":")[:2] for field in text.split()]


METHODS = {name: (struct.pack(">HH", class_id, method_id), _fields(text)) for name, (class_id, method_id, text) in _METHODS.items()}
NAMES = {ids: name for name, (ids, _) in METHODS.items()}
WITH_CONTENT = {"basic.return", "basic.deliver", "basic.get-ok"}
PROPERTIES = _fields("content_type content_encoding headers:F delivery_mode:B priority:B correlation_id reply_to expiration "
                     "message_id timestamp:Q type user_id app_id cluster_id")
# The integer types of table values, with their `struct` formats. T is a timestamp.
INTEGERS = {"b": "b", "B": "B", "s": "h", "u": "H", "I": "i", "i": "I", "l": "q", "L": "q", "T": "Q"}


class Integer(int):
    """A table value that keeps its wire type."""

    def __new__(cls, kind, value):
        integer = super().__new__(cls, value)
        integer.kind = kind
        return integer


class Encoded(bytes):
    """A table value that is already encoded, including its type. Decimals and 32-bit floats are decoded to this."""


class Method(dict):
    """The fields of a method, also as attributes. A method with content also has `properties` and `body`."""

    def __init__(self, name, channel):
        super().__init__()
        self.name, self.channel = name, channel

    def __getattr__(self, field):
        try:
            return self[field]
        except KeyError:
            raise AttributeError(f"{self!r} has no {field}") from None

    def __bool__(self):
        return True

    def __repr__(self):
        return f"{self.name} {super().__repr__()[:500]}"

    @property
    def headers(self):
        return self["properties"].get("headers", {})


def as_bytes(text):
    return text.encode(errors="surrogateescape") if isinstance(text, str) else text


def sized(data):
    return struct.pack(">I", len(data)) + data


def encode(kind, value):
    if kind == "s":
        return bytes([len(as_bytes(value or ""))]) + as_bytes(value or "")
    if kind == "S":
        return sized(as_bytes(value or ""))
    if kind == "F":
        return sized(b"".join(encode("s", key) + encode_value(each) for key, each in (value or {}).items()))
    return struct.pack(">" + kind, value or 0)


def encode_value(value):
    match value:
        case Encoded():
            return value
        case None:
            return b"V"
        case bool():
            return b"t" + bytes([value])
        case int():
            kind = getattr(value, "kind", "I" if abs(value) < 1 << 31 else "l")
            return kind.encode() + encode(INTEGERS[kind], value)
        case float():
            return b"d" + encode("d", value)
        case str():
            return b"S" + encode("S", value)
        case bytes():
            return b"x" + sized(value)
        case list():
            return b"A" + sized(b"".join(map(encode_value, value)))
    return b"F" + encode("F", value)


def frame(kind, channel, payload=b""):
    return struct.pack(">BH", kind, channel) + sized(payload) + bytes([FRAME_END])


def method_frame(channel, name, /, **values):
    """Fields that are left out are zero, false or empty."""
    ids, fields = METHODS[name]
    payload, bit = bytearray(ids), 0
    for field, kind in fields:
        value = values.pop(field, None)
        if kind == "?":
            payload += bytes(bit == 0)
            payload[-1] |= bool(value) << bit
            bit += 1
        else:
            payload += encode(kind, value)
            bit = 0
    if values:
        raise TypeError(f"{name} has no field {', '.join(values)}")
    return frame(METHOD, channel, bytes(payload))


def header_frame(channel, body_size, /, **properties):
    flags, encoded = 0, b""
    for position, (name, kind) in enumerate(PROPERTIES):
        if name in properties:
            flags |= 0x8000 >> position
            encoded += encode(kind, properties.pop(name))
    if properties:
        raise TypeError(f"no such property: {', '.join(properties)}")
    return frame(HEADER, channel, struct.pack(">HHQH", BASIC, 0, body_size, flags) + encoded)


class Reader(io.BytesIO):
    """Decodes a frame's payload, and refuses one that is too short or too long."""

    def take(self, size):
        data = self.read(size)
        if len(data) < size:
            raise ValueError(f"truncated payload: {self.getvalue()[:200]!r}")
        return data

    def finish(self, result):
        if self.read():
            raise ValueError(f"bytes after the last field: {self.getvalue()[:200]!r}")
        return result

    def field(self, kind):
        if kind in "sS":
            return self.take(self.field("B" if kind == "s" else "I")).decode(errors="surrogateescape")
        if kind == "F":
            entries = self.items(lambda: (self.field("s"), self.value()))
            if len(dict(entries)) < len(entries):
                raise ValueError(f"a table has a key twice: {entries}")
            return dict(entries)
        return struct.unpack(">" + kind, self.take(struct.calcsize(">" + kind)))[0]

    def items(self, item):
        items, end = [], self.field("I") + self.tell()
        while self.tell() < end:
            items.append(item())
        return items

    def value(self):
        match kind := self.take(1).decode():
            case "V":
                return None
            case "t":
                return self.field("?")
            case "S" | "F" | "d":
                return self.field(kind)
            case "x":
                return self.take(self.field("I"))
            case "A":
                return self.items(self.value)
            case "f" | "D":
                return Encoded(kind.encode() + self.take(4 if kind == "f" else 5))
        return Integer(kind, self.field(INTEGERS[kind]))

    def method(self, channel):
        method, bits, bit = Method(NAMES[self.take(4)], channel), 0, 0
        for field, kind in METHODS[method.name][1]:
            if kind == "?":
                bits = bits if bit else self.field("B")
                method[field], bit = bool(bits >> bit & 1), bit + 1
            else:
                method[field], bit = self.field(kind), 0
        method.pop("_", None)
        return self.finish(method)

    def header(self):
        """The body's size and the properties."""
        _, _, size, flags = struct.unpack(">HHQH", self.take(14))
        present = [field for position, field in enumerate(PROPERTIES) if flags & 0x8000 >> position]
        return self.finish((size, {name: self.field(kind) for name, kind in present}))
