"""Share consumers of librdkafka and Java behind one interface."""
import collections
import subprocess

from . import families
from .cluster import until
from .report import check
from .topic_clients import QUICK, kafka, now_ms

Delivery = collections.namedtuple("Delivery", "value count at_ms")


class Member:
    """A subclass has `poll(judge)`, which commits the acknowledgement type that `judge(value, delivery count)` names for each record."""

    def __enter__(self):
        return self

    def take(self, count, verdict=lambda _: "ACCEPT"):
        """At least `count` deliveries."""
        found = []

        def judge(value, deliveries):
            found.append(Delivery(value, deliveries, now_ms()))
            return verdict(found[-1])
        until(f"{count} deliveries", lambda: self.poll(judge) or len(found) >= count, 60, 0)
        return found

    def values(self, count, verdict=lambda _: "ACCEPT"):
        return [it.value for it in self.take(count, verdict)]


class Librdkafka(Member):
    def __init__(self, bootstrap, group, topic):
        self.consumer = kafka.ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit",
                                             "fetch.wait.max.ms": 20, **QUICK})
        self.consumer.subscribe([topic])

    def poll(self, judge):
        records = self.consumer.poll(0.02)
        for record in records:
            check(not record.error(), record.error())
            self.consumer.acknowledge(record, getattr(kafka.AcknowledgeType, judge(record.value().decode(), record.delivery_count())))
        errors = [error for error in self.consumer.commit_sync().values() if error] if records else []
        check(not errors, f"acknowledgements were refused: {errors}")

    def __exit__(self, *_):
        self.consumer.close()


class Java(Member):
    def __init__(self, *arguments):
        command = [*families.java_command("pom.xml", "ShareMember"), *arguments]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, line):
        print(line, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        check(answer, "the Java consumer has failed")
        return answer.split()

    def poll(self, judge):
        fields = self.ask("poll")
        self.ask(" ".join(map(judge, fields[::2], map(int, fields[1::2]))))

    def __exit__(self, *_):
        try:
            self.process.communicate(timeout=60)
        finally:
            self.process.kill()
