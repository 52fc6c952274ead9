"""Brokers with AMQP and management listeners: one, or a cluster on loopback or in network namespaces."""
import base64
import contextlib
import json
import pathlib
import site
import urllib.error
import urllib.request
import uuid

from . import amqp, families
from .broker import Broker, free_address
from .cluster import Cluster, Node, until
from .report import check


def import_pika():
    """Installs pika into the cache if necessary, and returns the module."""
    venv = pathlib.Path(families.python("", "-amqp")[0]).parents[1]
    site.addsitedir(str(next(venv.glob("lib/python*/site-packages"))))
    import pika
    return pika


class Endpoint:
    """The AMQP and management addresses of a running broker, which may also be a RabbitMQ."""

    def __init__(self, amqp_address, management_address):
        self.amqp_address, self.management_address = amqp_address, management_address

    def amqp(self, *login, **options):
        return amqp.Connection(self.amqp_address, *login, **options)

    def api(self, method, path, body=None, user="guest", password="guest"):
        """The status and the decoded JSON, or None, of a management request. `path` follows /api."""
        headers = {"Content-Type": "application/json",
                   "Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.management_address}/api{path}", data, headers, method=method)
        try:
            reply = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60)
        except urllib.error.HTTPError as error:
            reply = error
        with reply:
            return reply.status, json.loads(reply.read() or "null")

    @contextlib.contextmanager
    def temporary_vhost(self):
        name = f"v{uuid.uuid4().hex[:8]}"
        status, reply = self.api("PUT", f"/vhosts/{name}", {})
        check(status == 201, f"creating a vhost failed with status {status}: {reply}")
        try:
            yield name
        finally:
            self.api("DELETE", f"/vhosts/{name}")


class QueueListeners(Endpoint):
    """Adds both listeners to a `Broker`."""

    def command(self):
        return [*super().command(), "--amqp-listen", self.amqp_address, "--management-listen", self.management_address]

    def until_answering(self, started):
        def is_listening():
            try:
                for address in (self.amqp_address, self.management_address):
                    amqp.Transport(address).abort()
            except OSError as error:
                self._give_up_waiting(started, error)
                return False
            return True
        elapsed_ms = super().until_answering(started)
        until("the AMQP and management listeners", is_listening, pause_s=0.01)
        return elapsed_ms

    def is_running(self):
        return self.process is not None and self.process.poll() is None


class QueueBroker(QueueListeners, Broker):
    """One broker on loopback. Takes the arguments of `Broker`."""

    def __init__(self, *arguments, **options):
        Broker.__init__(self, *arguments, **options)
        Endpoint.__init__(self, free_address(), free_address())

    def metric(self, name):
        return sum(float(line.split()[1]) for line in self.admin("/metrics")[1].splitlines() if line.startswith(f"{name} "))


class QueueNode(QueueListeners, Node):
    """A member of a `Cluster` with a network namespace, and optionally a disk, of its own."""

    def __init__(self, cluster, number, disk_mib):
        Node.__init__(self, cluster, number, disk_mib)
        Endpoint.__init__(self, f"{self.host.ip}:5672", f"{self.host.ip}:15672")


class QueueCluster(Cluster):
    """One or more brokers on loopback, which does not need root."""

    def __init__(self, count, settings=None, kind=QueueBroker):
        super().__init__(count, kind, {"millrace.memory.per.shard.bytes": "256MiB", **(settings or {})})
        self.addresses = [free_address() for _ in range(count)]
        self.bootstrap = ",".join(self.addresses)

    def add(self, number):
        node = self.kind(self.home / f"data{number}", {**self.settings, "node.id": number}, address=self.addresses[number - 1])
        node.id, self.nodes[number] = number, node
        if self.count > 1:
            node.arguments += ["--join", self.bootstrap]
        return node

    def stop(self):
        """Stops all brokers, and checks that none had crashed."""
        for node in self.nodes.values():
            node.process.terminate()
        for node in self.nodes.values():
            check(node.process.wait(60) == 0, f"broker {node.id} ended with status {node.process.returncode}:\n{node.log_tail()}")
