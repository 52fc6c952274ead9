"""librdkafka's producer and consumer in the test's own process, and the `millrace topic` command."""
import importlib
import pathlib
import site
import time

from . import families
from .broker import binary
from .cluster import until
from .report import check
from .secured import run


def client_module(name, variant=""):
    """Installs the clients of one requirements file into the cache if necessary, and returns a module."""
    venv = pathlib.Path(families.python("", variant)[0]).parents[1]
    site.addsitedir(str(next(venv.glob("lib/python*/site-packages"))))
    return importlib.import_module(name)


kafka = client_module("confluent_kafka")
QUICK = {"log_level": 0, "retry.backoff.ms": 10, "topic.metadata.refresh.fast.interval.ms": 10}


def now_ms():
    return int(time.time() * 1000)


def topic_command(cluster, *arguments, **options):
    return run(binary(), "topic", *arguments, "--bootstrap", cluster.bootstrap, **options)


def create(cluster, topic, *settings, partitions=1):
    """Returns when every broker knows the topic."""
    topic_command(cluster, "create", topic, "--partitions", partitions, "--replicas", cluster.count, *(f"--set={it}" for it in settings))
    for node in cluster.nodes.values():
        with node.client() as client:
            until(f"broker {node.id} knows {topic}", lambda client=client: topic in client.metadata(), 30, 0.005)


def producer(cluster, **settings):
    own = {name.replace("_", "."): value for name, value in settings.items()}
    return kafka.Producer({"bootstrap.servers": cluster.bootstrap, "partitioner": "murmur2", **QUICK, **own})


def send(client, topic, records):
    """Each record has the keyword arguments of `Producer.produce`. Returns their errors, in order."""
    errors = {}
    client.list_topics(topic, 30)
    for index, record in enumerate(records):
        client.produce(topic, on_delivery=lambda error, _, index=index: errors.update({index: error}), **record)
    check(client.flush(60) == 0, "some records got no response")
    return [error for _, error in sorted(errors.items())]


def write(client, topic, *records):
    errors = [error for error in send(client, topic, records) if error]
    check(not errors, f"records were refused: {errors[:3]}")


def read(cluster, topic, count, partitions=1):
    """The first `count` committed records."""
    consumer = kafka.Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                               "fetch.wait.max.ms": 10, "fetch.error.backoff.ms": 10, **QUICK})
    try:
        consumer.list_topics(topic, 30)
        consumer.assign([kafka.TopicPartition(topic, index, 0) for index in range(partitions)])
        records = consumer.consume(count, 60)
    finally:
        consumer.close()
    check(len(records) == count and not any(it.error() for it in records), f"{topic} has {len(records)} of {count} records")
    return records


def values(cluster, topic, count):
    return [it.value().decode() for it in read(cluster, topic, count)]


def record_count(cluster, topic):
    return sum(it["end"] - it["start"] for it in cluster.command("topic", "describe", topic))


def until_delivered(cluster, topic):
    def is_done():
        return not any(it["waiting"] + it["sending"] + it["unread"] for it in cluster.command("topic", "scheduled", topic, "--summary"))
    until(f"{topic} has delivered everything", is_done, 60, 0.02)
