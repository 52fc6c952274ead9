"""A client that sends and expects single packets, and the context in which a case runs."""
import contextlib
import itertools
import socket
import uuid

from ..report import check, check_equal
from .wire import Codec, packet

TIMEOUT_S = 30
CASES = []


def case(*versions, timed=False, own=False):
    """Registers a case for these protocol levels, by default 4 and 5. `own` means that it does not apply to Mosquitto."""
    def register(function):
        function.versions, function.is_timed, function.is_own = versions or (4, 5), timed, own
        CASES.append(function)
        return function
    return register


class Client:
    def __init__(self, address, codec):
        host, port = address.rsplit(":", 1)
        self.socket, self.codec = socket.create_connection((host, int(port)), TIMEOUT_S), codec
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream, self.ids, self.skipped, self.connack = self.socket.makefile("rb"), itertools.count(300), [], None

    def abort(self):
        self.stream.close()
        self.socket.close()

    def send(self, *packets):
        self.socket.sendall(b"".join(packets))

    def read(self, length):
        if len(data := self.stream.read(length)) < length:
            raise EOFError
        return data

    def receive(self):
        try:
            return self.codec.read(self.read)
        except (EOFError, ConnectionResetError):
            return {"kind": "closed"}

    def expect(self, kind, **fields):
        """The next packet of this kind. Only messages may come before it, and they are kept. `None` matches an absent field."""
        found = self.skipped.pop(0) if kind == "PUBLISH" and self.skipped else self.receive()
        while kind != "PUBLISH" and found["kind"] == "PUBLISH":
            self.skipped.append(found)
            found = self.receive()
        matches = found["kind"] == kind and all(found.get(name) == value for name, value in fields.items())
        check(matches, f"expected {kind} {fields!s:.300}, found {found!s:.300}")
        return found

    def expect_close(self, reason=None):
        if reason and self.codec.version == 5:
            self.expect("DISCONNECT", reason=reason, session_expiry=None)
        self.expect("closed")

    def disconnect(self, *reason, **properties):
        self.send(self.codec.disconnect(*reason, **properties))
        self.expect_close()

    def ping(self):
        self.send(packet("PINGREQ"))
        self.expect("PINGRESP")

    def subscribe(self, filters, **properties):
        self.send(self.codec.subscribe(filters, id := next(self.ids), **properties))
        self.expect("SUBACK", id=id, reasons=[options & 3 for options in filters.values()])
        return self

    def unsubscribe(self, *filters):
        self.send(self.codec.unsubscribe(filters, id := next(self.ids)))
        return self.expect("UNSUBACK", id=id)["reasons"]

    def publish(self, topic, payload, qos=1, **options):
        id = options.pop("id", next(self.ids))
        self.send(self.codec.publish(topic, payload, qos, id=id, **options))
        if qos:
            reply = self.expect("PUBACK" if qos == 1 else "PUBREC", id=id)
            check(reply["reason"] in (0, 0x10), f"the publish was refused: {reply}")
        if qos == 2:
            self.exchange("PUBREL", id, "PUBCOMP")

    def exchange(self, kind, id, reply):
        self.send(self.codec.ack(kind, id))
        self.expect(reply, id=id, reason=0)

    def acknowledge(self, message):
        if message["qos"] == 2:
            self.exchange("PUBREC", message["id"], "PUBREL")
        if message["qos"]:
            self.send(self.codec.ack("PUBACK" if message["qos"] == 1 else "PUBCOMP", message["id"]))
        return message

    def take(self, **fields):
        """Expects a message and acknowledges it."""
        return self.acknowledge(self.expect("PUBLISH", **fields))

    def expect_no_more(self):
        """A marker that is published now must be the next message."""
        topic = f"marker/{uuid.uuid4().hex}"
        self.subscribe({topic: 1}).publish(topic, "")
        self.take(topic=topic)
        check_equal(self.skipped, [], "further messages")


class Context(contextlib.ExitStack):
    """Each case has its own topic and client ids. Its connections go to the brokers in turn."""

    def __init__(self, addresses, version, is_mosquitto):
        super().__init__()
        self.addresses, self.codec, self.is_mosquitto = itertools.cycle(addresses), Codec(version), is_mosquitto
        self.is_v5, self.topic = version == 5, f"T{uuid.uuid4().hex[:12]}"

    def open(self, version=None, kind=Client):
        client = kind(next(self.addresses), Codec(version) if version else self.codec)
        self.callback(client.abort)
        return client

    def connect(self, client_id=None, present=0, version=None, **options):
        client = self.open(version)
        client.send(client.codec.connect(uuid.uuid4().hex[:23] if client_id is None else client_id, **options))
        client.connack = client.expect("CONNACK", reason=0, present=present)
        check_equal(client.skipped, [], "messages before CONNACK")
        return client

    def session(self, present=0, **options):
        """Connects to the persistent session of this case."""
        return self.connect(self.topic, present, **{"clean": False, "session_expiry": 300, **options})

    def subscriber(self, options=1, **connect):
        return self.connect(**connect).subscribe({f"{self.topic}/#": options})
