"""The brokers that the browser visits."""
import base64
import json
import os
import pathlib
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request

from ..broker import GIVEN, PROFILE, binary, free_address
from ..cluster import until
from ..queue_brokers import Endpoint, QueueBroker
from ..secured import Configured, run, write_properties
from ..secured_clusters import HOSTS, until_whole

SETTINGS = {**PROFILE, "millrace.memory.per.shard.bytes": "256MiB", "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
PASSWORD = "s3cret"


def is_listening(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


class Site:
    """Invariant: `close` leaves no process or file."""

    def __init__(self):
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="millrace-console-"))
        self.nodes, self.passwords, self.tls = [], {}, None
        self.profile = self.home / "admin.properties"
        (self.home / "millrace").symlink_to(binary().resolve())

    @property
    def bootstrap(self):
        return ",".join(node.address for node in self.nodes)

    def close(self):
        for node in self.nodes:
            node.close()
        shutil.rmtree(self.home)

    def stopped(self):
        return [node for node in self.nodes if node.process is None or node.process.poll() is not None]

    def cli(self, *words, **options):
        """Runs `millrace` as the administrator, and returns its output."""
        return run("env", f"MILLRACE_PROFILE={self.profile}", binary(), *words, **options)

    def shell(self, command, **options):
        """The same for a command line that the console has shown."""
        return run("env", f"MILLRACE_PROFILE={self.profile}", f"PATH={self.home}:{os.environ['PATH']}", "bash", "-c", command, **options)

    def api(self, method, url, body=None, user="admin", node=None):
        """The status and the JSON of a response. A relative URL is under /api/console/."""
        headers = {"Content-Type": "application/json", "X-Millrace-Console": "1"}
        if user in self.passwords:
            headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{self.passwords[user]}".encode()).decode()
        url = (node or self.nodes[0]).url + (url if url.startswith("/") else f"/api/console/{url}")
        request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls))
        try:
            reply = opener.open(request, timeout=120)
        except urllib.error.HTTPError as error:
            reply = error
        with reply:
            return reply.status, json.loads(reply.read() or "null")


class Single(Site):
    """One broker without a login."""

    def __init__(self, settings=None, front=None):
        super().__init__()
        node = QueueBroker(self.home / "data", {**SETTINGS, "node.id": 1, **(settings or {})})
        node.id, node.mqtt_address = 1, free_address()
        node.arguments += ["--mqtt-listen", node.mqtt_address]
        self.address = free_address() if front else node.management_address
        node.url = f"http://{self.address}"
        self.nodes, self.client_settings = [node], {"bootstrap.servers": node.address}
        write_properties(self.profile, {**self.client_settings, "management.url": f"http://{node.management_address}"})
        self.front_command, self.front = front and [front, self.address, node.address, node.management_address], None

    def start(self):
        """Starts what is not running."""
        for node in self.stopped():
            node.start()
        if self.front_command and not self.front:
            self.front = subprocess.Popen(self.front_command)
        until("the console's listener", lambda: is_listening(self.address), 30)

    def close(self):
        if self.front:
            self.front.kill()
            self.front.wait()
        super().close()


class SecuredNode(Configured, Endpoint):
    """Serves the browser over TLS. Its plaintext queue listeners are for the clients of the tests."""

    def __init__(self, home, number, port, console_port, settings):
        host = HOSTS[number - 1]
        self.id, self.url, self.mqtt_address, self.audit_log = number, f"https://{host}:{console_port}", free_address(), home / f"audit{number}"
        Endpoint.__init__(self, free_address(), free_address())
        flags = ["--amqp-listen", self.amqp_address, "--mqtt-listen", self.mqtt_address, "--management-listen", self.management_address]
        flags += [f"--set={key}={value}" for key, value in {**settings, "millrace.audit.log": self.audit_log}.items()]
        Configured.__init__(self, home / f"data{number}", home / "init" / host / "server.properties", f"{host}:{port}", "--cores", "0,1", *flags)


class Secured(Site):
    """Three brokers from `millrace security init`: TLS, SCRAM, ACLs and an audit log."""

    def __init__(self, settings=None):
        super().__init__()
        # Brokers also use the two ports after the one for clients.
        console_port, port = sorted(int(free_address().split(":")[1]) for _ in range(2))
        GIVEN.update((port + 1, port + 2))
        out = self.home / "init"
        run(binary(), "security", "init", *HOSTS, "--out", out, "--port", port, "--management-port", console_port)
        self.nodes = [SecuredNode(self.home, number, port, console_port, {**SETTINGS, **(settings or {})}) for number in (1, 2, 3)]
        self.profile, self.tls = out / "admin.properties", ssl.create_default_context(cafile=out / "ca.pem")
        self.passwords["admin"] = re.search('password="(.*)"', self.profile.read_text())[1]
        self.client_settings = {"bootstrap.servers": self.bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": str(out / "ca.pem"),
                                "sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": self.passwords["admin"]}

    def start(self):
        """Starts what is not running."""
        stopped = self.stopped()
        for node in stopped:
            node.spawn()
        for node in stopped:
            node.until_ready()
        until_whole("--command-config", self.profile)

    def add_user(self, name, *rules):
        """Each rule has the arguments of `millrace acl allow` that follow the user."""
        self.passwords[name] = PASSWORD
        self.cli("user", "set", "--password-stdin", "--", name, stdin=PASSWORD)
        for rule in rules:
            self.cli("acl", "allow", name, *shlex.split(rule))

    def until_agreed(self, url):
        """Waits until all nodes give the same response, which shows that each has applied the last change."""
        until(f"all nodes to agree on {url}", lambda: len({str(self.api("GET", url, node=node)) for node in self.nodes}) == 1, 30, 0.02)
