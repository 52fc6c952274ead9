"""Steady load on a cluster by librdkafka, and its judgement: an idempotent producer, a consumer in a rack, and a member of a group.

Commands: `start` {topic, partitions, rate, readers}; `look` tells how many records of each partition are acknowledged; `stall` the longest
that one has waited since it was last asked; `finish` ends the load, reads everything once more and names what is wrong.
`configure` {settings}, before `start`, adds librdkafka settings.
"""
import itertools
import json
import sys
import threading
import time
import traceback

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition, libversion
from watched_consumer import WatchedConsumer

# A client that waits for a broker which says nothing finds the next leader only by these.
COMMON = {"bootstrap.servers": sys.argv[1], "topic.metadata.refresh.interval.ms": 500, "metadata.max.age.ms": 300_000, "socket.timeout.ms": 2_000,
          "reconnect.backoff.max.ms": 500, "retry.backoff.ms": 20, "retry.backoff.max.ms": 100, "socket.connection.setup.timeout.ms": 1_000}
READER = {**COMMON, "enable.auto.commit": False, "auto.offset.reset": "earliest", "session.timeout.ms": 6_000, "heartbeat.interval.ms": 500}
PATIENCE_S = 60


class Load:
    def __init__(self):
        self.topic, self.acked, self.wrong, self.threads = None, [], [], []
        self.stall_s, self.commits, self.from_followers = 0, 0, 0
        self.ending, self.tailed, self.consumers = threading.Event(), [], []

    def hello(self):
        return {"client": f"librdkafka {libversion()[0]}", "cannot": []}

    def configure(self, settings):
        COMMON.update(settings)
        READER.update(settings)
        return {}

    def start(self, topic, partitions, rate, readers=True):
        self.topic, self.acked = topic, [[] for _ in range(partitions)]
        works = [lambda: self.produce(rate)] + [lambda: self.tailed.append(self.read("rack2")), self.commit] * readers
        threading.excepthook = lambda failure: self.wrong.append(repr(failure.exc_value))
        self.threads = [threading.Thread(target=work, daemon=True) for work in works]
        for thread in self.threads:
            thread.start()
        return {}

    def look(self):
        return {"acked": [len(some) for some in self.acked], "wrong": self.wrong[:5], "commits": self.commits}

    def stall(self):
        stall_s, self.stall_s = self.stall_s, 0
        return {"seconds": stall_s}

    def finish(self):
        self.ending.set()
        # Shorter than the time that the caller waits for a reply.
        deadline = time.monotonic() + PATIENCE_S + 20
        for thread in self.threads:
            thread.join(deadline - time.monotonic())
            if thread.is_alive():
                return {"error": "a client is stuck at\n" + "".join(traceback.format_stack(sys._current_frames()[thread.ident]))}
        for partition, acked in enumerate(self.acked):
            if acked != sorted(acked, key=lambda record: record[1]):
                self.wrong.append(f"partition {partition}: acknowledged out of order")
        for read in [*self.tailed, self.read("")]:
            for partition, pair in enumerate(zip(self.acked, read)):
                # librdkafka takes the acknowledgement of a batch for one of those before it, and has no offsets for them.
                differs = [(told, found) for told, found in itertools.zip_longest(*pair) if not found or told not in (found, (None, found[1]))]
                self.wrong += [f"partition {partition}: (offset, number) acknowledged and read: {differs[:3]}"] * bool(differs)
        return {**self.look(), "from_followers": self.from_followers,
                "deadlocks": sum(consumer.was_replaced for consumer in self.consumers)}

    def consumer(self, settings, resume):
        consumer = WatchedConsumer(lambda: Consumer({**READER, **settings}), resume)
        self.consumers.append(consumer)
        return consumer

    def produce(self, rate):
        # A batch is given up for another try after the shorter of the two timeouts.
        producer = Producer({**COMMON, "enable.idempotence": True, "linger.ms": 1, "request.timeout.ms": 2_000, "message.timeout.ms": 0, "debug": "eos"})

        def delivered(error, message):
            if error:
                self.wrong.append(f"not acknowledged: {error}")
                return
            self.acked[message.partition()].append((message.offset(), int(message.value())))
            self.stall_s = max(self.stall_s, message.latency())
        began, number = time.monotonic(), 0
        while not self.ending.wait(0.005):
            while number < (time.monotonic() - began) * rate:
                producer.produce(self.topic, b"%100d" % number, partition=number % len(self.acked), on_delivery=delivered)
                number += 1
            producer.poll(0)
        if left := producer.flush(PATIENCE_S):
            self.wrong.append(f"{left} records are never acknowledged")

    def read(self, rack):
        """All records as (offset, number), until the producer is done and they are as many, or no more come."""
        def note(statistics):
            partitions = json.loads(statistics)["topics"].get(self.topic, {}).get("partitions", {}).values()
            self.from_followers += any(0 <= each["broker"] != each["leader"] >= 0 for each in partitions)

        def resume(consumer):
            consumer.assign([TopicPartition(self.topic, partition, some[-1][0] + 1 if some else 0) for partition, some in enumerate(read)])
        read, deadline = [[] for _ in self.acked], time.monotonic() + PATIENCE_S
        consumer = self.consumer({"group.id": "none", "client.rack": rack, "statistics.interval.ms": 1_000, "stats_cb": note}, resume)
        while True:
            is_done, messages = not self.threads[0].is_alive(), consumer.consume(10_000, 0.2)
            for message in messages:
                if not message.error():
                    read[message.partition()].append((message.offset(), int(message.value())))
            if not is_done:
                deadline = time.monotonic() + PATIENCE_S
            elif time.monotonic() > deadline or not messages and all(len(some) >= len(acked) for some, acked in zip(read, self.acked)):
                consumer.close()
                return read

    def commit(self):
        settings = {"group.id": f"of-{self.topic}", "debug": "cgrp"}
        consumer, committed = self.consumer(settings, lambda new: new.subscribe([self.topic])), {}
        while not self.ending.is_set():
            ends = {message.partition(): message.offset() + 1 for message in consumer.consume(10_000, 0.2) if not message.error()}
            further = [TopicPartition(self.topic, partition, end) for partition, end in ends.items() if end > committed.get(partition, 0)]
            try:
                told = consumer.committed([TopicPartition(self.topic, partition) for partition in committed], 2) if committed else []
                self.wrong += [f"{each} was committed at {committed[each.partition]}" for each in told
                               if not each.error and each.offset < committed[each.partition]]
                if further:
                    committed.update({each.partition: each.offset for each in consumer.commit(offsets=further, asynchronous=False) if not each.error})
                    self.commits += 1
            except KafkaException:
                continue  # The coordinator is on its way to another broker.
        consumer.close()


if __name__ == "__main__":
    load = Load()
    for line in sys.stdin:
        command = json.loads(line)
        print(json.dumps(getattr(load, command.pop("op"))(**command)), flush=True)
