"""A blocking AMQP 0-9-1 client that hides nothing: no reconnects, no heartbeats of its own and no threads."""
import collections
import socket
import struct

from . import amqp_wire as wire
from .report import Failure, check

CAPABILITIES = dict.fromkeys(["publisher_confirms", "exchange_exchange_bindings", "basic.nack", "consumer_cancel_notify",
                              "connection.blocked", "authentication_failure_close"], True)
FRAME_OVERHEAD = 8


class Closed(Failure):
    """The broker closed the channel or the connection with a reply code."""

    def __init__(self, method):
        super().__init__(f"{method.name} {method.code} {method.text}")
        self.method, self.code, self.text = method, method.code, method.text


class WrongProtocol(Failure):
    """The broker answered with the header of the protocol that it supports."""


class Transport:
    """A socket that returns whole methods. A timeout loses nothing, even in the middle of a message."""

    def __init__(self, address, timeout_s=30, tls=None):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.timeout_s, self.frame_max, self.heartbeats = timeout_s, 131072, 0
        self.buffer = bytearray()
        # By channel: the method whose content is arriving, and the bytes that it still lacks.
        self.incomplete = {}

    def write(self, data):
        self.socket.settimeout(self.timeout_s)
        self.socket.sendall(data)

    def _fill(self, size, timeout_s):
        while len(self.buffer) < size:
            self.socket.settimeout(timeout_s or self.timeout_s)
            if not (data := self.socket.recv(1 << 16)):
                raise ConnectionAbortedError("the broker closed the socket")
            self.buffer += data

    def _frame(self, timeout_s):
        self._fill(FRAME_OVERHEAD, timeout_s)
        if self.buffer.startswith(b"AMQP"):
            raise WrongProtocol("-".join(map(str, self.buffer[4:8])))
        kind, channel, size = struct.unpack_from(">BHI", self.buffer)
        check(size + FRAME_OVERHEAD <= self.frame_max, f"a frame of {size} bytes exceeds frame_max {self.frame_max}")
        self._fill(size + FRAME_OVERHEAD, timeout_s)
        check(self.buffer[7 + size] == wire.FRAME_END, "a frame lacks its end marker")
        payload = bytes(self.buffer[7:7 + size])
        del self.buffer[:size + FRAME_OVERHEAD]
        return kind, channel, payload

    def read(self, timeout_s=None):
        """The next method of any channel. Raises TimeoutError or ConnectionError."""
        while True:
            kind, channel, payload = self._frame(timeout_s)
            if kind == wire.HEARTBEAT:
                self.heartbeats += 1
                continue
            method, missing = self.incomplete.pop(channel, (None, None))
            expected = wire.METHOD if method is None else wire.HEADER if missing is None else wire.BODY
            check(kind == expected, f"frame type {kind} instead of {expected} on channel {channel}")
            if kind == wire.METHOD:
                method = wire.Reader(payload).method(channel)
                if method.name not in wire.WITH_CONTENT:
                    return method
            elif kind == wire.HEADER:
                (missing, method["properties"]), method["body"] = wire.Reader(payload).header(), bytearray()
            else:
                method["body"] += payload
                missing -= len(payload)
            if missing == 0:
                method["body"] = bytes(method["body"])
                return method
            self.incomplete[channel] = method, missing

    def message(self, channel, routing_key, body=b"", exchange="", mandatory=False, immediate=False, **properties):
        """The frames of one publish."""
        body, step = wire.as_bytes(body), self.frame_max - FRAME_OVERHEAD
        return b"".join([
            wire.method_frame(channel, "basic.publish", exchange=exchange, routing_key=routing_key, mandatory=mandatory,
                              immediate=immediate),
            wire.header_frame(channel, len(body), **properties),
            *(wire.frame(wire.BODY, channel, body[start:start + step]) for start in range(0, len(body), step)),
        ])

    def abort(self):
        """Closes the socket without a word, as a crashed client does."""
        self.socket.close()


def login_response(mechanism, user, password):
    responses = {"PLAIN": f"\0{user}\0{password}", "AMQPLAIN": wire.encode("F", {"LOGIN": user, "PASSWORD": password})[4:]}
    return responses.get(mechanism, "")


class Connection(Transport):
    def __init__(self, address, vhost="/", user="guest", password="guest", *, mechanism="PLAIN", heartbeat=0, frame_max=131072,
                 properties=None, timeout_s=30, tls=None):
        super().__init__(address, timeout_s, tls)
        self.control = Channel(self, 0)
        self.channels, self.frame_max = {0: self.control}, frame_max
        try:
            self.write(wire.PROTOCOL_HEADER)
            self.start = self.control.wait("connection.start")
            self.control.send("connection.start-ok", properties={"capabilities": CAPABILITIES, **(properties or {})},
                              mechanism=mechanism, response=login_response(mechanism, user, password), locale="en_US")
            tune = self.control.wait("connection.tune")
            self.control.send("connection.tune-ok", channel_max=tune.channel_max, frame_max=frame_max, heartbeat=heartbeat)
            self.control.call("connection.open", vhost=vhost)
        except BaseException:
            self.abort()
            raise

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if error or self.control.closed or self.socket.fileno() < 0:
            self.abort()
        else:
            self.close()

    def channel(self, confirms=False):
        channel = self.channels[len(self.channels)] = Channel(self, len(self.channels))
        channel.call("channel.open")
        if confirms:
            channel.call("confirm.select")
            channel.published = 0
        return channel

    def dispatch(self, timeout_s=None):
        """Reads one method and hands it to its channel."""
        method = self.read(timeout_s)
        self.channels[method.channel].receive(method)

    def close(self):
        try:
            self.control.call("connection.close", code=200)
        finally:
            self.abort()


class Channel:
    def __init__(self, connection, number):
        self.connection, self.number = connection, number
        self.inbox, self.closed = collections.deque(), None
        # `published` is None unless the channel is in confirm mode.
        self.published, self.unconfirmed, self.nacked = None, set(), set()

    def receive(self, method):
        if method.name in ("channel.close", "connection.close"):
            self.closed = method
            try:
                self.send(f"{method.name}-ok")
            except ConnectionError:
                pass  # The broker need not wait for it.
        elif method.name in ("basic.ack", "basic.nack") and self.published is not None:
            check(method.tag in self.unconfirmed, f"{method} confirms a message that is not outstanding")
            tags = {tag for tag in self.unconfirmed if tag <= method.tag} if method.multiple else {method.tag}
            self.unconfirmed -= tags
            if method.name == "basic.nack":
                self.nacked |= tags
        else:
            self.inbox.append(method)

    def _read(self, timeout_s):
        if closed := self.closed or self.connection.control.closed:
            raise Closed(closed)
        self.connection.dispatch(timeout_s)

    def send(self, name, /, **fields):
        self.connection.write(wire.method_frame(self.number, name, **fields))

    def wait(self, *names, timeout_s=None):
        """The next method with one of these names. Other methods stay in the inbox."""
        position = 0
        while True:
            while position == len(self.inbox):
                self._read(timeout_s)
            if (method := self.inbox[position]).name in names:
                del self.inbox[position]
                return method
            position += 1

    def call(self, name, /, **fields):
        self.send(name, **fields)
        return self.wait(f"{name}-ok", f"{name}-empty")

    def declare(self, queue="", arguments=None, durable=True, **flags):
        return self.call("queue.declare", queue=queue, arguments=arguments, durable=durable, **flags)

    def exchange(self, exchange, kind="direct", arguments=None, durable=True, **flags):
        return self.call("exchange.declare", exchange=exchange, type=kind, arguments=arguments, durable=durable, **flags)

    def bind(self, queue, exchange, routing_key="", arguments=None):
        return self.call("queue.bind", queue=queue, exchange=exchange, routing_key=routing_key, arguments=arguments)

    def depth(self, queue):
        """The number of ready messages."""
        return self.declare(queue, passive=True).messages

    def publish(self, routing_key, body=b"", exchange="", *, copies=1, **options):
        """Returns the last sequence number in confirm mode. `options` are `mandatory` and the properties."""
        if self.published is not None:
            self.unconfirmed.update(range(self.published + 1, self.published + copies + 1))
            self.published += copies
        self.connection.write(self.connection.message(self.number, routing_key, body, exchange, **options) * copies)
        return self.published

    def wait_confirms(self, outstanding=0, timeout_s=None):
        """Waits until at most `outstanding` messages are unconfirmed. Returns the numbers of all that were nacked so far."""
        while len(self.unconfirmed) > outstanding:
            self._read(timeout_s)
        return self.nacked

    def get(self, queue, no_ack=True):
        """A message, or None."""
        reply = self.call("basic.get", queue=queue, no_ack=no_ack)
        return reply if reply.name == "basic.get-ok" else None

    def consume(self, queue, prefetch=0, **fields):
        """Returns the consumer tag."""
        self.call("basic.qos", count=prefetch)
        return self.call("basic.consume", queue=queue, **fields).consumer

    def delivery(self, timeout_s=None):
        return self.wait("basic.deliver", timeout_s=timeout_s)

    def ack(self, tag, multiple=False):
        self.send("basic.ack", tag=tag, multiple=multiple)

    def reject(self, tag, requeue=False):
        self.send("basic.reject", tag=tag, requeue=requeue)

    def close(self):
        self.call("channel.close", code=200)


def refusal(function, *arguments, **options):
    """Calls a function that the broker must refuse, and returns the `Closed`."""
    try:
        result = function(*arguments, **options)
    except Closed as closed:
        return closed
    raise Failure(f"the broker did not refuse {function.__name__}{arguments}: {result}")
