"""Round trips over TLS and SASL with librdkafka or kafka-python, as the first argument says. The command is in ../README.md."""
import contextlib
import logging.handlers
import time
import types

import confluent_kafka
import kafka
from driver_loop import serve
from kafka.net.sasl.oauth import AbstractTokenProvider

TIMEOUT_S = 20


def given(settings):
    return {key: value for key, value in settings.items() if value}


def with_librdkafka(command):
    settings = given({
        "bootstrap.servers": command.address, "security.protocol": command.protocol, "ssl.ca.location": command.ca,
        "ssl.certificate.location": command.identity and f"{command.identity}.pem",
        "ssl.key.location": command.identity and f"{command.identity}.key",
        "sasl.mechanism": command.mechanism, "sasl.username": command.user, "sasl.password": command.secret,
        "oauth_cb": command.mechanism == "OAUTHBEARER" and (lambda _: (command.secret, time.time() + 600)),
    })
    outcomes = []
    producer = confluent_kafka.Producer({**settings, "error_cb": outcomes.append})
    for value in command.values:
        producer.produce(command.topic, value, on_delivery=lambda error, _: outcomes.append(error))
        while not outcomes:
            producer.poll(0.1)
        if error := outcomes.pop(0):
            raise confluent_kafka.KafkaException(error)
        time.sleep(command.pause_ms / 1000)
    reading = {**settings, "group.id": command.topic, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
    with contextlib.closing(confluent_kafka.Consumer(reading)) as consumer:
        consumer.subscribe([command.topic])
        return [message.value().decode() for message in consumer.consume(len(command.values), TIMEOUT_S)]


def kafka_python_producer(settings):
    """kafka-python retries a failed login until its timeout, and gives the cause only in its log."""
    log = logging.handlers.BufferingHandler(1000)
    logging.getLogger("kafka").handlers = [log]
    try:
        return kafka.KafkaProducer(bootstrap_timeout_ms=5000, **settings)
    except kafka.errors.KafkaTimeoutError as error:
        raise ConnectionError([record.getMessage() for record in log.buffer]) from error


def with_kafka_python(command):
    class Tokens(AbstractTokenProvider):
        def token(self):
            return command.secret
    settings = given({
        "bootstrap_servers": command.address, "security_protocol": command.protocol, "ssl_cafile": command.ca,
        "ssl_certfile": command.identity and f"{command.identity}.pem",
        "ssl_keyfile": command.identity and f"{command.identity}.key",
        "sasl_mechanism": command.mechanism, "sasl_plain_username": command.user, "sasl_plain_password": command.secret,
        "sasl_oauth_token_provider": Tokens(),
    })
    with contextlib.closing(kafka_python_producer(settings)) as producer:
        for value in command.values:
            producer.send(command.topic, value.encode()).get(TIMEOUT_S)
            time.sleep(command.pause_ms / 1000)
    reading = {**settings, "group_id": command.topic, "auto_offset_reset": "earliest", "consumer_timeout_ms": TIMEOUT_S * 1000}
    with contextlib.closing(kafka.KafkaConsumer(command.topic, **reading)) as consumer:
        return [next(consumer).value.decode() for _ in command.values]


class Logins:
    def __init__(self, family):
        self.family = family

    def hello(self):
        return {"client": self.family, "cannot": []}

    def round_trip(self, **command):
        run = {"librdkafka": with_librdkafka, "kafka-python": with_kafka_python}[self.family]
        return {"values": run(types.SimpleNamespace(**command))}


if __name__ == "__main__":
    serve(Logins)
