"""librdkafka in one role on the topic `t`, until it is ended: modern_member.py BOOTSTRAP produce|consume|share. Prints a line of JSON for each event."""
import itertools
import json
import sys
import time

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer
from watched_consumer import WatchedConsumer


def tell(name, **fields):
    print(json.dumps({"name": name, **fields}), flush=True)


def produce(settings):
    """Numbers in transactions of 20; every third is aborted, and has negative ones."""
    producer = Producer({**settings, "transactional.id": "writer"})
    producer.init_transactions()
    for number in itertools.count(1):
        values = [value if number % 3 else -value for value in range(20 * number, 20 * number + 20)]
        producer.begin_transaction()
        for value in values:
            producer.produce("t", str(value), key=str(value))
        producer.flush()
        if number % 3:
            producer.commit_transaction()
            tell("written", values=values)
        else:
            producer.abort_transaction()
        time.sleep(0.05)


def consume(settings):
    settings = {**settings, "group.id": "consume", "group.protocol": "consumer", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
    consumer = WatchedConsumer(lambda: Consumer(settings), lambda new: new.subscribe(["^t.*"]))
    while True:
        if values := [int(message.value()) for message in consumer.consume(100, 0.2) if not message.error()]:
            tell("taken", values=values)


def share(settings):
    """Releases every seventh number the first time."""
    consumer = ShareConsumer({**settings, "group.id": "share", "share.acknowledgement.mode": "explicit"})
    consumer.subscribe(["t"])
    while True:
        try:
            taken = []
            for message in consumer.poll(0.2):
                if int(message.value()) % 7 or message.delivery_count() > 1:
                    consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                    taken.append(message)
                else:
                    consumer.acknowledge(message, AcknowledgeType.RELEASE)
            if taken:
                tell("taken", values=[int(message.value()) for message in taken])
                stored = {key.partition for key, error in consumer.commit_sync().items() if error is None}
                tell("confirmed", values=[int(message.value()) for message in taken if message.partition() in stored])
        except KafkaException as error:
            print(error, file=sys.stderr)


{"produce": produce, "consume": consume, "share": share}[sys.argv[2]]({"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 500})
