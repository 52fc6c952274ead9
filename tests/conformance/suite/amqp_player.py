"""Plays one scripted session in a virtual host of its own, to record the replies or to compare them."""
import contextlib
import re
import select
import time

from . import amqp
from . import amqp_notation as notation
from . import amqp_wire as wire
from .amqp_transcript import KINDS, split
from .report import check

# How long a step waits for replies beyond those that it expects. A later one is noticed in the next step.
RECORDING_QUIET_S, REPLAY_QUIET_S = 1.0, 0.02
# RabbitMQ answers some pipelined requests out of order, so it gets a pause after each. Millrace gets a whole step at once.
PACE_S = 0.3
GENERATED = {"queue": r"amq\.gen-[\w.-]+", "consumer": r"amq\.ctag-[\w.-]+", "reply": r"amq\.rabbitmq\.reply-to\.[\w./+=-]{12,}"}


class ChannelState:
    def __init__(self):
        self.published, self.unconfirmed = None, set()
        # Consumers that have not had their consume-ok, or have had their cancel-ok.
        self.inactive = set()


class Player:
    def __init__(self, endpoint, vhost, kind, timeout_s, is_paced):
        self.endpoint, self.timeout_s, self.is_paced = endpoint, timeout_s, is_paced
        self.vhost = vhost
        self.kind, self.names = KINDS.get(kind, ""), {"$vhost": self.vhost}
        # Connections by letter, and open channels by (letter, number).
        self.connections, self.channels = {}, {}
        # Of the current step: bytes by connection, (sort key, text) of each reply, and the replies that its requests ask for.
        self.unsent, self.replies, self.requested = {}, [], 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for connection in self.connections.values():
            connection.abort()

    def play(self, request, expected=None):
        """Returns the normalized replies. Without `expected`, it waits until the broker is quiet."""
        self.replies, self.requested = [], 0
        for name, value in {"$kind": self.kind, **self.names}.items():
            request = request.replace(name, value)
        for command in split(request, ";"):
            letter, number, text = re.fullmatch(r"(?:([a-z])(\d+): )?(.*)", command).groups()
            self.command((letter or "a", int(number or not text.startswith("connection."))), *split(text, " "))
            if self.is_paced:
                self.flush()
                time.sleep(PACE_S)
        self.flush()
        deadline = time.monotonic() + self.timeout_s
        while len(self.replies) < (self.requested if expected is None else len(expected)) and time.monotonic() < deadline:
            self.poll(0.1)
        while self.poll(RECORDING_QUIET_S if expected is None else REPLAY_QUIET_S):
            check(len(self.replies) < 1000, f"endless replies: {self.replies[-1]}")
        return [self.normalize(text) for _, text in sorted(self.replies, key=lambda reply: reply[0])]

    def normalize(self, text):
        for stem, pattern in GENERATED.items():
            for found in re.findall(pattern, text):
                if found not in self.names.values():
                    self.names[f"${stem}{1 + sum(stem in name for name in self.names)}"] = found
        for name, value in self.names.items():
            text = text.replace(value, name)
        return text

    def command(self, place, verb, *words):
        letter = place[0]
        match verb:
            case "eventually":
                self.command(place, *words)
            case "socket":
                self.disconnect(letter)
                self.connections[letter] = amqp.Transport(self.endpoint.amqp_address)
            case "connect":
                self.connect(letter, **notation.parse_fields([["options", "F"]], words)["options"])
            case "abort":
                self.disconnect(letter)
            case "raw":
                self.send(place, b"".join(map(notation.parse_value, words)))
            case "wait":
                self.requested += 1
            case "sleep":
                self.flush()
                time.sleep(float(words[0]))
            case "PUT" | "DELETE":
                self.note(place, f"HTTP {self.endpoint.api(verb, words[0], *map(notation.parse_value, words[1:]))[0]}")
            case "publish":
                self.publish(place, words)
            case "fill":
                for body in words[1:]:
                    self.publish(place, ["''", words[0], body])
            case "route":
                for key in words[1:]:
                    self.publish(place, [words[0], key, key])
            case "drain":
                for queue in words:
                    self.drain(place, queue)
            case _:
                self.method(place, verb, notation.parse_fields(wire.METHODS[verb][1], words))

    def connect(self, letter, **options):
        self.disconnect(letter)
        self.connections[letter] = self.endpoint.amqp(self.vhost, **options)

    def disconnect(self, letter):
        if letter in self.connections:
            self.connections.pop(letter).abort()
        self.channels = {place: state for place, state in self.channels.items() if place[0] != letter}

    def open(self, place):
        """Connections and channels are opened at their first use, and again after they were closed."""
        letter, number = place
        if letter not in self.connections:
            self.connect(letter)
        if place not in self.channels:
            self.channels[place] = ChannelState()
            if number and isinstance(self.connections[letter], amqp.Connection):
                self.call(place, "channel.open")
        return self.channels[place]

    def send(self, place, data):
        self.open(place)
        self.unsent[place[0]] = self.unsent.get(place[0], b"") + data

    def flush(self):
        for letter, data in self.unsent.items():
            # The next read reports a closed socket.
            with contextlib.suppress(ConnectionError):
                self.connections[letter].write(data)
        self.unsent = {}

    def call(self, place, name, **fields):
        """A request whose reply is not part of the transcript."""
        self.send(place, wire.method_frame(place[1], name, **fields))
        self.flush()
        while not (reply := self.connections[place[0]].read(self.timeout_s)).name.startswith(name):
            self.receive(place[0], reply)
            check(place in self.channels, f"{name} failed: {reply}")
        return reply

    def method(self, place, name, fields):
        state = self.open(place)
        if name == "confirm.select":
            state.published = state.published or 0
        if name == "basic.consume" and not fields.get("nowait"):
            state.inactive.add(fields.get("consumer"))
        self.requested += f"{name}-ok" in wire.METHODS and not fields.get("nowait")
        self.send(place, wire.method_frame(place[1], name, **fields))

    def publish(self, place, words):
        state = self.open(place)
        if state.published is not None:
            state.published += 1
            state.unconfirmed.add(state.published)
            self.requested += 1
        self.send(place, self.connections[place[0]].message(place[1], **notation.parse_fields(notation.PUBLISH_FIELDS, words)))

    def drain(self, place, queue):
        words = [queue, "holds"]
        while (reply := self.call(place, "basic.get", queue=queue, no_ack=True)).name == "basic.get-ok":
            words.append(notation.show_body(reply.body) + "(redelivered)" * reply.redelivered)
        self.note(place, " ".join(words) + " nothing" * (len(words) == 2))

    def poll(self, timeout_s):
        """Reads what has arrived. Returns whether there was anything."""
        ready = [letter for letter, connection in self.connections.items() if connection.buffer]
        if not ready:
            letters = {connection.socket: letter for letter, connection in self.connections.items()}
            ready = [letters[each] for each in select.select(letters, [], [], timeout_s)[0]]
        for letter in ready:
            connection = self.connections[letter]
            try:
                self.receive(letter, connection.read(0.05))
            except TimeoutError:
                pass  # A heartbeat, or part of a message.
            except amqp.WrongProtocol as refused:
                self.note((letter, 0), f"protocol header {refused}")
                self.disconnect(letter)
            except ConnectionError:
                self.note((letter, 0), "disconnected" + " after heartbeats" * bool(connection.heartbeats))
                self.disconnect(letter)
        return bool(ready)

    def note(self, place, text, is_delivery=False):
        """The protocol fixes no order between channels, or between deliveries and other replies."""
        prefix = "" if place in (("a", 0), ("a", 1)) else f"{place[0]}{place[1]}: "
        self.replies.append(((place, is_delivery), prefix + text))

    def receive(self, letter, method):
        place, name = (letter, method.channel), method.name
        state = self.channels.get(place, ChannelState())
        if name in ("basic.ack", "basic.nack"):
            for tag in sorted({method.tag} | {tag for tag in state.unconfirmed if method.multiple and tag < method.tag}):
                state.unconfirmed.discard(tag)
                self.note(place, f"{name} tag={tag}")
            return
        self.note(place, notation.show_method(method), name == "basic.deliver")
        if name == "basic.deliver":
            check(method.consumer not in state.inactive, f"a delivery before consume-ok or after cancel-ok: {method}")
        elif name == "basic.consume-ok":
            state.inactive.discard(method.consumer)
        elif name == "basic.cancel-ok":
            state.inactive.add(method.consumer)
        elif name.endswith(".close"):
            self.requested = 0
            with contextlib.suppress(ConnectionError):
                self.connections[letter].write(wire.method_frame(method.channel, f"{name}-ok"))
        if name.startswith("channel.close"):
            self.channels.pop(place, None)
        elif name.startswith("connection.close"):
            self.disconnect(letter)
