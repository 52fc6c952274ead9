"""A librdkafka group member that runs until SIGTERM: switching_member.py TOPIC KEY=VALUE...

It prints a line of JSON for each event, with the machine's monotonic time. With a transactional.id, it copies the records to TOPIC-copy.
"""
import json
import signal
import sys
import threading
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition


def report(name: str, values: list[int]) -> None:
    print(json.dumps({"name": name, "time": time.monotonic_ns(), "values": values}), flush=True)


def listener(name: str) -> Callable[[Consumer, list[TopicPartition]], None]:
    return lambda _, partitions: report(name, [it.partition for it in partitions])


def copy(consumer: Consumer, producer: Producer, topic: str, message: Message) -> None:
    producer.begin_transaction()
    try:
        producer.produce(f"{topic}-copy", message.value())
        position = TopicPartition(topic, message.partition(), message.offset() + 1)
        producer.send_offsets_to_transaction([position], consumer.consumer_group_metadata())
        producer.commit_transaction()
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        producer.abort_transaction()
        consumer.seek(TopicPartition(topic, message.partition(), message.offset()))


def main() -> None:
    topic, settings, stop = sys.argv[1], dict(it.split("=", 1) for it in sys.argv[2:]), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    producer = None
    if transactional_id := settings.pop("transactional.id", None):
        producer = Producer({"bootstrap.servers": settings["bootstrap.servers"], "transactional.id": transactional_id, "linger.ms": 0})
        producer.list_topics(f"{topic}-copy")
        producer.init_transactions()
    consumer = Consumer({**settings, "fetch.wait.max.ms": 50})
    consumer.subscribe([topic], on_assign=listener("assigned"), on_revoke=listener("revoked"), on_lost=listener("lost"))
    while not stop.is_set():
        # One at a time: a batch can span a rebalance.
        if (message := consumer.poll(0.05)) is None:
            continue
        if error := message.error():
            # As in Kafka, the group's upgrade ends a waiting JoinGroup with this error. The client joins again.
            if error.code() != KafkaError.REBALANCE_IN_PROGRESS or not error.str().startswith("JoinGroup"):
                raise KafkaException(error)
            report("interrupted", [])
            continue
        report("taken", [int(message.value())])
        if producer is not None:
            copy(consumer, producer, topic, message)
    report("revoked", [it.partition for it in consumer.assignment()])
    consumer.close()


main()
