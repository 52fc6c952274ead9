"""Writes and reads with the TLS and SASL settings of a Python client, given as JSON.

secured_client.py kafka-python SETTINGS TOPIC: writes a record, reads it back and prints it.
secured_client.py load SETTINGS TOPIC: writes 200 numbers a second with librdkafka until standard input ends, then prints how many were acknowledged.
"""
import json
import select
import sys


def round_trip(settings, topic):
    import kafka
    producer = kafka.KafkaProducer(**settings)
    offset = producer.send(topic, b"from kafka-python", partition=0).get(30).offset
    producer.close()
    consumer, partition = kafka.KafkaConsumer(consumer_timeout_ms=30_000, **settings), kafka.TopicPartition(topic, 0)
    consumer.assign([partition])
    consumer.seek(partition, offset)
    print(next(consumer).value.decode())


def load(settings, topic):
    import confluent_kafka
    producer, outcomes, sent = confluent_kafka.Producer({**settings, "enable.idempotence": True, "reconnect.backoff.max.ms": 200}), [], 0
    while not select.select([sys.stdin], [], [], 0.005)[0]:
        producer.produce(topic, str(sent), on_delivery=lambda error, _: outcomes.append(error))
        producer.poll(0)
        sent += 1
    producer.flush(60)
    print(json.dumps({"sent": sent, "acknowledged": outcomes.count(None)}))


if __name__ == "__main__":
    {"kafka-python": round_trip, "load": load}[sys.argv[1]](json.loads(sys.argv[2]), sys.argv[3])
