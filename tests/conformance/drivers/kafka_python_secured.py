"""A pytest plugin for kafka-python's TLS and SASL tests: they use the listeners of client-suites, and start no broker."""
import contextlib
import os

from kafka import KafkaAdminClient
from test.integration.fixtures import KafkaFixture

PORTS = {"PLAINTEXT": 9092, "SASL_PLAINTEXT": 9093, "SSL": 9094}


def instance(broker_id, transport="PLAINTEXT", **options):
    fixture = KafkaFixture("localhost", PORTS[transport], broker_id, transport=transport, external=True, **options)
    fixture.ssl_dir = os.environ["SSL_DIR"]
    return fixture


def topic_names(_fixture):
    """The original runs kafka-topics.sh."""
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=f"localhost:{PORTS['PLAINTEXT']}")) as admin:
        return admin.list_topics()


def pytest_configure():
    KafkaFixture.instance, KafkaFixture.get_topic_names = staticmethod(instance), topic_names
