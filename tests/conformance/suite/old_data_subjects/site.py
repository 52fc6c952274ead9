"""The listeners of the brokers that write or open a fixture, and the clients for them."""
import contextlib
import itertools
import struct
import time
import uuid

from .. import wire
from ..broker import free_address
from ..cluster import Node, until
from ..mqtt_protocol.client import Client
from ..mqtt_protocol.wire import Codec, encode
from ..queue_brokers import Endpoint
from ..report import Skipped, check, check_equal
from ..secured import AUTHORIZER, run

NEVER_EXPIRES = 2**32 - 1
# The tests administer the brokers as these two super users. Only `access` logs in as another user.
SETTINGS = {
    "authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS;User:guest", "millrace.amqp.default.password": "guest",
    "millrace.mqtt.allow.anonymous": "true", "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    "millrace.mqtt.session.expiry.max.seconds": str(NEVER_EXPIRES),
    # Few stores, whose logs have checkpoints despite their size.
    "millrace.queue.stores": "3", "millrace.queue.segment.bytes": str(1 << 20), "millrace.queue.checkpoint.bytes": "4096",
    # Members send no heartbeats while other subjects are written or verified.
    **{f"group.{kind}.{bound}session.timeout.ms": "600000" for kind in ("consumer", "share", "streams") for bound in ("", "max.")},
}
PORTS = {"amqp": 5672, "management": 15672, "mqtt": 1883, "sasl": 9094}
# About the longest delay that a broker accepts.
YEAR_MS = 365 * 86_400_000
# A check takes less time than this. Closer to a timer's deadline, it cannot know whether the timer has fired.
MARGIN_MS = 600_000


def add_listeners(node):
    """Gives a broker that has not started yet the listeners of `PORTS`, and notes their addresses in `node.listeners`."""
    node.listeners = {name: f"{node.host.ip}:{port}" if isinstance(node, Node) else free_address() for name, port in PORTS.items()}
    node.arguments += ["--listen", f"SASL_PLAINTEXT://{node.listeners['sasl']}"]
    node.arguments += [f"--{name}-listen={node.listeners[name]}" for name in ("amqp", "management", "mqtt")]


def now_ms():
    return int(time.time() * 1000)


def has_passed(deadline_ms):
    """Whether a long timer must have fired by today's date."""
    if abs(deadline_ms - now_ms()) < MARGIN_MS:
        raise Skipped("a long timer of the fixture falls due within minutes")
    return deadline_ms < now_ms()


def new_marker():
    """The body of a message that no earlier opening has sent."""
    return f"new {uuid.uuid4().hex[:8]}"


def batch_with_headers(key, value, headers, timestamp):
    fields = [wire.varbytes(str(part).encode()) for header in headers.items() for part in header]
    record = bytes(3) + wire.varbytes(key.encode()) + wire.varbytes(value.encode()) + wire.varint(len(headers)) + b"".join(fields)
    checked = struct.pack(">hiqqqhii", 0, 0, timestamp, timestamp, -1, -1, -1, 1) + wire.varbytes(record)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, wire.crc32c(checked)) + checked


def take(channel, queue, count):
    """Acknowledges the next `count` messages, and returns them once the acknowledgement is committed. Closes the channel."""
    consumer = channel.consume(queue, prefetch=count)
    deliveries = [channel.delivery() for _ in range(count)]
    channel.call("basic.cancel", consumer=consumer)
    channel.ack(deliveries[-1].tag, multiple=True)
    channel.close()
    return deliveries


class Site(contextlib.ExitStack):
    """Connections go to the brokers in turn, and stay open until the site is closed."""

    def __init__(self, nodes, brokers):
        super().__init__()
        self.nodes, self.brokers, self.turns = nodes, brokers, itertools.cycle(nodes)
        self.topics = {}
        # While writing: a time in ms after the old release has ended and before the fixture is opened.
        self.soon = None

    def endpoint(self):
        listeners = next(self.turns).listeners
        return Endpoint(listeners["amqp"], listeners["management"])

    def api(self, method, path, body=None):
        status, reply = self.endpoint().api(method, path, body)
        check(status < 300, f"{method} {path}: status {status}: {reply}")
        return reply

    def channel(self, vhost="/", *login):
        """An AMQP channel in confirm mode, on a connection of its own."""
        connection = self.endpoint().amqp(vhost, *login)
        self.callback(connection.abort)
        return connection.channel(confirms=True)

    def publish(self, key, body, exchange="", vhost="/", **properties):
        channel = self.channel(vhost)
        channel.publish(key, body, exchange, **properties)
        check(not channel.wait_confirms(), f"the message to {exchange}/{key} was refused")

    def drain(self, queue, count, vhost="/"):
        """Takes exactly `count` messages, which must leave the queue empty."""
        deliveries = take(self.channel(vhost), queue, count)
        check_equal(self.channel(vhost).depth(queue), 0, f"further messages in {queue}")
        return deliveries

    def bodies(self, queue, count, vhost="/"):
        return [it.body.decode() for it in self.drain(queue, count, vhost)]

    def mqtt(self, client_id=None, present=0, version=5, login=(), reason=0):
        """A client id selects a session that never expires."""
        client = Client(next(self.turns).listeners["mqtt"], Codec(version))
        self.callback(client.abort)
        client.send(client.codec.connect(client_id or "", clean=not client_id, session_expiry=NEVER_EXPIRES if client_id else 0,
                                         flags=0xC0 if login else 0, tail=b"".join(map(encode, login))))
        client.expect("CONNACK", reason=reason, present=present)
        return client

    def command(self, words, **options):
        """Runs a command of the brokers' own release."""
        return run(self.nodes[0].executable, *words.split(), "--bootstrap", self.nodes[0].address, **options)

    def create_topic(self, topic, settings=None):
        check_equal(self.brokers.any.create_topic(topic, 1, settings, len(self.nodes)), 0, f"creation of {topic}")
        self.note_topic(topic)

    def note_topic(self, topic):
        """Adds a topic of one partition to the manifest, once every broker knows it."""
        until(f"{topic} on every broker", lambda: all(topic in each.metadata() for each in self.brokers.connections))
        self.topics[topic] = 1

    def produce(self, topic, value, headers=None, key="key"):
        return self.brokers.produce(topic, 0, batch_with_headers(key, value, headers or {}, now_ms()))

    def values(self, topic):
        return [value for _, _, value in self.brokers.read_committed(topic, 0)]
