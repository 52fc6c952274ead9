"""Paho and librdkafka clients for MQTT sessions, schedule topics, share groups and bridges. bridge_ledger.py checks their history."""
import collections
import importlib
import itertools
import random
import sys
import threading
import time

from .bridge_ledger import (
    DEAD,
    DUE,
    EVENTS,
    JOBS,
    LATECOMERS,
    MQTT,
    SCHEDULE,
    SESSION,
    SLEEPER,
    TOPICS,
    WORKERS,
    Arrival,
    Message,
    violations,
)
from .cluster import wait_for_backlog
from .families import DRIVERS
from .report import check
from .topic_clients import client_module, create, kafka

sys.path.append(str(DRIVERS.parent))
WatchedConsumer = importlib.import_module("drivers.watched_consumer").WatchedConsumer
paho = client_module("paho.mqtt.client", "-mqtt")
MQTT_PORT, PARTITIONS = 1883, 2
SETTINGS = {
    "millrace.mqtt.listen": f"0.0.0.0:{MQTT_PORT}", "group.share.delivery.count.limit": 10, "group.share.assignment.interval.ms": 0,
    **{f"group.share.{bound}{key}.ms": ms for bound in ("", "min.") for key, ms in (("heartbeat.interval", 200), ("record.lock.duration", 2000))},
}


class Client(threading.Thread):
    """Calls `step` until it is stopped. `rounds` counts confirmations and deliveries."""

    def __init__(self, load, name):
        super().__init__(daemon=True, name=name)
        self.load, self.rounds, self.is_stopping, self.error, self.last_loss = load, 0, False, None, None

    def run(self):
        try:
            self.open()
            while not self.is_stopping:
                try:
                    self.step()
                except (OSError, kafka.KafkaException) as error:
                    self.last_loss = repr(error)
                    time.sleep(0.05)
            self.close()
        except Exception as error:
            self.error = error
            raise

    def close(self):
        self.client.close()

    def draw(self, source):
        """A new message and its headers."""
        delay_ms, ttl_ms = random.choice([0, 0, 100, 800]), random.choice([0, 0, 0, 5, 300])
        message = Message(next(self.load.numbers), source, int(time.time() * 1000) / 1000, delay_ms, ttl_ms)
        self.load.messages[message.number] = message
        return message, [(name, str(ms)) for name, ms in (("millrace-delay-ms", delay_ms), ("millrace-ttl-ms", ttl_ms)) if ms]

    def confirm(self, message):
        message.confirmed = time.time()
        self.rounds += 1

    def receive(self, sink, body, asked=None, may_repeat=False):
        self.load.arrivals.append(Arrival(sink, int(body), time.time(), asked, may_repeat))
        self.rounds += 1


class Session(Client):
    """A persistent MQTT session that drops its connection about once a second, and resumes on any broker."""

    def open(self):
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, self.name, protocol=paho.MQTTv5)
        self.client.connect_timeout, self.slowness = 1, 1

    def close(self):
        self.client.disconnect()

    def step(self):
        # After two connections in a row without a CONNACK, Paho would send PUBLISH again instead of PUBREL, which the standard forbids.
        for message in self.client._out_messages.values():
            if message.state == paho.mqtt_ms_resend_pubrel:
                message.state = paho.mqtt_ms_wait_for_pubcomp
        properties = paho.Properties(paho.PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 86400
        self.connected, lifetime_s, rounds = time.time(), random.uniform(0.3, 1.5) * self.slowness, self.rounds
        self.client.connect(random.choice(self.load.nodes).host.ip, MQTT_PORT, clean_start=False, properties=properties)
        while not self.is_stopping and time.time() < self.connected + lifetime_s:
            if code := self.client.loop(0.05):
                raise ConnectionError(paho.error_string(code))
            if self.client.is_connected():
                self.work()
        # On a slow machine, a connection needs longer to achieve anything.
        self.slowness = 1 if self.rounds > rounds else min(1.5 * self.slowness, 10)


class Publisher(Session):
    def open(self):
        super().open()
        self.waiting, self.next_burst = {}, 0
        self.client.on_publish = lambda _client, _data, packet_id, *_: self.confirm(self.waiting.pop(packet_id))

    def work(self):
        if self.waiting or time.time() < self.next_burst:
            return
        self.next_burst = time.time() + random.uniform(0, 0.1)
        for _ in range(3):
            message, headers = self.draw(MQTT)
            message.released, properties = message.sent, paho.Properties(paho.PacketTypes.PUBLISH)
            for header in headers:
                properties.UserProperty = header
            self.waiting[self.client.publish(f"data/{message.number}", str(message.number), 2, properties=properties).mid] = message


class Subscriber(Session):
    """SESSION has QoS 2. SLEEPER has QoS 1, and stays away for long enough that messages expire."""

    def __init__(self, load, name):
        super().__init__(load, name)
        self.subscribed, self.asked_on = threading.Event(), None

    def open(self):
        super().open()
        self.client.on_subscribe = lambda *_: self.subscribed.set()
        self.client.on_message = self.on_message

    def step(self):
        super().step()
        if self.name == SLEEPER:
            self.close()
            time.sleep(0.4)

    def work(self):
        if not self.subscribed.is_set() and self.asked_on != self.connected:
            self.asked_on = self.connected
            self.client.subscribe("data/#", 1 if self.name == SLEEPER else 2)

    def on_message(self, _client, _data, message):
        if self.name == SLEEPER:
            self.receive(SLEEPER, message.payload, None if message.dup else self.connected, message.dup)
        else:
            self.receive(SESSION, message.payload)


class Producer(Client):
    """Writes to all three source topics in each transaction, and aborts one in four."""

    def open(self):
        self.client, self.aborts = None, itertools.cycle([False, False, True, False])

    def close(self):
        self.client = None

    def step(self):
        # A new producer ends the transaction of one that has failed.
        client, self.client = self.client, None
        if client is None:
            client = kafka.Producer({**self.load.kafka, "transactional.id": self.name})
            client.init_transactions(60)
        client.begin_transaction()
        drawn = [self.draw(topic) for topic in (SCHEDULE, JOBS, EVENTS) * 3]
        for message, headers in drawn:
            client.produce(message.source, str(message.number), f"data.{message.number}", headers=headers, timestamp=round(message.sent * 1000))
        client.flush(60)
        time.sleep(random.uniform(0, 0.1))
        if next(self.aborts):
            client.abort_transaction(60)
        else:
            for message, _ in drawn:
                message.released = time.time()
            client.commit_transaction(60)
            for message, _ in drawn:
                self.confirm(message)
        self.client = client


class Reader(Client):
    def open(self):
        settings = {**self.load.kafka, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error",
                    "fetch.error.backoff.ms": 50}
        self.next_offsets = {(topic, index): 0 for topic in TOPICS for index in range(PARTITIONS)}
        self.offset_error = None
        self.client = WatchedConsumer(lambda: kafka.Consumer(settings), self.resume)

    def resume(self, consumer):
        check(self.offset_error is None, f"a new consumer would hide this error: {self.offset_error}")
        consumer.assign([kafka.TopicPartition(*partition, offset) for partition, offset in self.next_offsets.items()])

    def step(self):
        if (record := self.client.poll(0.1)) is not None:
            if record.error():
                if record.error().name() in ("_AUTO_OFFSET_RESET", "_LOG_TRUNCATION"):
                    self.offset_error = record.error()
                raise kafka.KafkaException(record.error())
            self.next_offsets[record.topic(), record.partition()] = record.offset() + 1
            self.receive(record.topic(), record.value())


class Worker(Client):
    """A member of the share group of its name."""

    def open(self):
        self.joined = time.time()
        self.client = kafka.ShareConsumer({**self.load.kafka, "group.id": self.name, "share.acknowledgement.mode": "explicit"})
        self.client.subscribe([JOBS])

    def step(self):
        for record in self.client.poll(0.1):
            self.receive(self.name, record.value(), self.joined, may_repeat=True)
            is_rejected = self.load.messages[int(record.value())].is_rejected
            self.client.acknowledge(record, kafka.AcknowledgeType.REJECT if is_rejected else kafka.AcknowledgeType.ACCEPT)


class BridgeLoad:
    """EVENTS is bound to the exchange that it delivers to, so a loop would show as a duplicate."""

    def __init__(self, cluster):
        self.cluster, self.nodes = cluster, list(cluster.nodes.values())
        self.messages, self.arrivals, self.numbers = {}, [], itertools.count()
        self.kafka = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
        self.subscribers = [Subscriber(self, SESSION), Subscriber(self, SLEEPER)]
        self.sources = [Publisher(self, "publisher"), Producer(self, "producer")]
        self.reader = Reader(self, "reader")
        self.clients = [*self.subscribers, *self.sources, self.reader, Worker(self, WORKERS)]

    def __enter__(self):
        for client in self.subscribers:
            client.start()
        for topic in ([DUE], [SCHEDULE, f"millrace.deliver.to={DUE}"], [EVENTS, "millrace.deliver.to.exchange=amq.topic"],
                      [JOBS, "millrace.queue.headers=true"], [DEAD, "errors.deadletterqueue.group.enable=true"]):
            create(self.cluster, *topic, partitions=PARTITIONS)
        dead_letters = [f"errors.deadletterqueue.topic.name={DEAD}", "errors.deadletterqueue.copy.record.enable=true"]
        for group in ([WORKERS, *dead_letters], [LATECOMERS]):
            self.cluster.command("config", "set", "--group", *group, "share.auto.offset.reset=earliest", "share.isolation.level=read_committed",
                                 "millrace.share.retry.backoff.ms=20", "millrace.share.retry.backoff.max.ms=100")
        with self.nodes[0].amqp(timeout_s=60) as connection:
            channel = connection.channel()
            channel.declare(EVENTS, {"x-queue-type": "stream"})
            channel.bind(EVENTS, "amq.topic", "data.#")
        for client in self.subscribers:
            check(client.subscribed.wait(60), f"{client.name} got no SUBACK: {client.last_loss}")
        for client in self.clients[len(self.subscribers):]:
            client.start()
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.is_stopping = True

    def drain(self):
        """Starts the second share group, which must skip all that has expired by now."""
        self.clients.append(Worker(self, LATECOMERS))
        self.clients[-1].start()

    def judge(self, stop):
        """After `drain`: waits for the last messages, calls `stop` with the clients and checks the history. Returns a summary."""
        wait_for_backlog(lambda: "lost" not in violations(self.messages, self.arrivals[:]),
                         lambda: len({(it.sink, it.number) for it in self.arrivals[:]}), 0.2)
        stop(self.clients)
        broken = [f"{len(found)} {rule}, such as {found[:3]}" for rule, found in violations(self.messages, self.arrivals).items()]
        check(not broken, "\n".join(broken))
        return ", ".join(f"{count} at {sink}" for sink, count in sorted(collections.Counter(it.sink for it in self.arrivals).items()))
