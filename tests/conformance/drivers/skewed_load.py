"""The load of cluster_load.py with uneven partitions, and a variant that measures latency.

Further commands: `skew` {weights}, before the load begins, gives each partition's share of the records. `measure` {topic, rate} runs
a producer and a consumer with librdkafka's default backoffs. `latencies` returns their percentiles in ms since the last call.
"""
import gc
import json
import random
import sys
import threading
import time

from cluster_load import COMMON, PATIENCE_S, Load
from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition


class SkewedLoad(Load):
    def __init__(self):
        super().__init__()
        self.order, self.waits = [], {"ack": [], "delivery": []}

    def skew(self, weights):
        self.order = [partition for partition, weight in enumerate(weights) for _ in range(weight)]
        random.Random(1).shuffle(self.order)
        return {}

    def send(self, settings, rate, value_of, on_ack):
        """Sends 1,000-byte records on a fixed schedule. `value_of` takes a record's number and its due time."""
        def delivered(error, message):
            if error:
                self.wrong.append(f"not acknowledged: {error}")
            else:
                on_ack(message)
        producer = Producer({**settings, "enable.idempotence": True, "socket.nagle.disable": True})
        began, number = time.monotonic(), 0
        while not self.ending.is_set():
            while (due := began + number / rate) < time.monotonic():
                partition = self.order[number % len(self.order)]
                producer.produce(self.topic, b"%1000d" % value_of(number, due), partition=partition, on_delivery=delivered)
                number += 1
            producer.poll(0.001)
        if left := producer.flush(PATIENCE_S):
            self.wrong.append(f"{left} records are never acknowledged")

    def produce(self, rate):
        self.send({**COMMON, "linger.ms": 50, "message.timeout.ms": 0}, rate, lambda number, _: number,
                  lambda message: self.acked[message.partition()].append((message.offset(), int(message.value()))))

    def measure(self, topic, rate):
        self.topic, settings = topic, {"bootstrap.servers": sys.argv[1]}

        def note(kind, message):
            self.waits[kind].append(time.monotonic() * 1e3 - int(message.value()) / 1e3)

        def consume():
            consumer = Consumer({**settings, "group.id": "none", "enable.auto.commit": False})
            consumer.assign([TopicPartition(topic, partition, OFFSET_END) for partition in set(self.order)])
            while True:
                if (message := consumer.poll(1)) is not None and not message.error():
                    note("delivery", message)
        gc.disable()
        for work in (consume, lambda: self.send(settings, rate, lambda _, due: due * 1e6, lambda message: note("ack", message))):
            threading.Thread(target=work, daemon=True).start()
        return {}

    def latencies(self):
        waits, self.waits = self.waits, {"ack": [], "delivery": []}
        shares = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "max": 1}
        return {kind: {"records": len(some), **{name: some[int(share * (len(some) - 1))] for name, share in shares.items()}}
                for kind in waits if (some := sorted(waits[kind]))}


if __name__ == "__main__":
    load = SkewedLoad()
    for line in sys.stdin:
        command = json.loads(line)
        print(json.dumps(getattr(load, command.pop("op"))(**command)), flush=True)
