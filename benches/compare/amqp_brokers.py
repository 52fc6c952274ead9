"""Millrace and RabbitMQ with AMQP and management listeners on loopback, both with their default settings."""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import base64
import contextlib
import json
import os
import pathlib
import secrets
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any, Self

from paired import Build

CACHE = pathlib.Path(os.environ.get("MILLRACE_CACHE", pathlib.Path.home() / ".cache" / "millrace"))
RABBITMQ_VERSION = "4.2.5"
# The ports that one cluster may use.
PORTS = 40


def until(what: str, condition: Callable[[], object], pause_s: float = 0.05) -> None:
    """Waits until the condition holds. A failed request counts as "not yet"."""
    deadline = time.monotonic() + 240
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(pause_s)
    raise TimeoutError(f"gave up waiting for {what}")


def conda_environment(package: str, version: str, option: str = "") -> pathlib.Path:
    """Installs a package from conda-forge once. `option` is the flag that names an existing environment."""
    prefix = CACHE / f"{package}-{version}"
    if not any(prefix.glob(f"conda-meta/{package}-*")):
        try:
            subprocess.run(["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", f"{package}={version}"], check=True)
        except FileNotFoundError:
            raise SystemExit("micromamba is not installed: install it" + (option and f", or pass {option} DIR")) from None
    return prefix


class AmqpBroker(Build):
    @property
    def amqp_port(self) -> int:
        return int(self.port) + 20

    @property
    def amqp_address(self) -> str:
        return f"127.0.0.1:{self.amqp_port}"

    def command(self) -> list[str]:
        return [*super().command(), "--amqp-listen", self.amqp_address, "--management-listen", f"127.0.0.1:{self.amqp_port + 1}"]

    def api(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Content-Type": "application/json", "Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.amqp_port + 1}/api{path}", data, headers, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as reply:
            return json.loads(reply.read() or "null")

    def sees(self, size: int) -> bool:
        """Whether it accepts clients, and knows this many running brokers."""
        if self.process is None or self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has ended; see {self.dir}.log")
        socket.create_connection(("127.0.0.1", self.amqp_port)).close()
        return sum(bool(node["running"]) for node in self.api("GET", "/nodes")) == size

    def queue_bytes(self) -> float:
        """The memory of queues and their definitions, by the broker's own account."""
        return self.metric("millrace_queue_memory_bytes") + self.metric("millrace_queue_topology_bytes")

    def evict_files(self) -> None:
        """Drops its files from the page cache."""
        os.sync()
        for path in filter(pathlib.Path.is_file, self.dir.rglob("*")):
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class RabbitMq(AmqpBroker):
    """`binary` is the conda environment. Erlang distribution uses `port`, and the cluster has an epmd of its own."""

    plugins = "rabbitmq_management"

    @contextlib.contextmanager
    def cluster(self, size: int) -> Iterator[list[Self]]:
        epmd_port = str(self.port + PORTS - 1)
        # Each member inherits these: the port of epmd, the cookie, and the names of all nodes.
        self.settings = [epmd_port, secrets.token_hex(), *(f"rabbit{self.port + 2 * number}@localhost" for number in range(size))]
        command = [str(next(self.binary.glob("lib/erlang/erts-*/bin/epmd"))), "-address", "127.0.0.1", "-port", epmd_port]
        with subprocess.Popen(command) as epmd:
            try:
                with super().cluster(size) as members:
                    yield members
            finally:
                epmd.kill()

    def configure(self) -> dict[str, str]:
        """Writes the configuration, and returns the environment that selects it."""
        epmd_port, cookie, *nodes = self.settings
        lines = [f"listeners.tcp.default = {self.amqp_address}", "distribution.listener.interface = 127.0.0.1",
                 "management.tcp.ip = 127.0.0.1", f"management.tcp.port = {self.amqp_port + 1}"]
        lines += [f"cluster_formation.classic_config.nodes.{number} = {node}" for number, node in enumerate(nodes, 1)]
        (self.dir / "rabbitmq.conf").write_text("\n".join([*lines, ""]))
        (self.dir / "plugins").write_text(f"[{self.plugins}].\n")
        (self.dir / ".erlang.cookie").touch(0o600)
        (self.dir / ".erlang.cookie").write_text(cookie)
        return {
            "PATH": f"{self.binary}/bin:{os.environ['PATH']}", "HOME": str(self.dir), "LANG": "C.UTF-8",
            "ERL_EPMD_PORT": epmd_port, "ERL_AFLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
            "RABBITMQ_NODENAME": f"rabbit{self.port}@localhost", "RABBITMQ_DIST_PORT": str(self.port),
            "RABBITMQ_CONFIG_FILE": f"{self.dir}/rabbitmq.conf", "RABBITMQ_ENABLED_PLUGINS_FILE": f"{self.dir}/plugins",
            "RABBITMQ_MNESIA_BASE": f"{self.dir}/data", "RABBITMQ_LOG_BASE": f"{self.dir}/log",
            # With this, the start script replaces itself with the Erlang VM, so the pid is the broker's.
            "RUNNING_UNDER_SYSTEMD": "true",
        }

    def start(self, topic: None = None) -> None:
        with open(f"{self.dir}.log", "a") as log:
            self.process = subprocess.Popen(
                ["taskset", "-c", self.cores, self.binary / "lib/rabbitmq/sbin/rabbitmq-server"], cwd=self.dir,
                stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=self.configure(), process_group=0)

    def queue_bytes(self) -> float:
        memory = self.api("GET", f"/nodes/rabbit{self.port}@localhost/memory")["memory"]
        return float(sum(memory[part] for part in ("queue_procs", "quorum_queue_procs", "metadata_store", "metadata_store_ets")))
