"""RabbitMQ and Mosquitto from conda-forge, on loopback. Each has the methods of a `Broker` that tests of migrations need."""
import contextlib
import getpass
import os
import subprocess

from . import families
from .broker import Broker, free_address
from .cluster import until
from .mqtt_paho import host_and_port, until_listening
from .queue_brokers import Endpoint
from .report import check

RABBITMQ, MOSQUITTO = ("rabbitmq-server", "4.2.5"), ("mosquitto", "2.0.20")


def installed(package, version):
    prefix = families.CACHE / f"{package}-{version}"
    if not any(prefix.glob(f"conda-meta/{package}-*")):
        families.run(["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", f"{package}={version}"])
    return prefix


class RabbitMq(Broker, Endpoint):
    def __init__(self, home, *lines):
        Broker.__init__(self, home)
        Endpoint.__init__(self, self.address, self.admin_address)
        home.mkdir()
        self.root, self.file = installed(*RABBITMQ), home / "rabbitmq.conf"
        self.epmd_port, self.node_port = (str(host_and_port(free_address())[1]) for _ in range(2))
        self.file.write_text("\n".join([f"listeners.tcp.default = {self.address}", "distribution.listener.interface = 127.0.0.1", "management.tcp.ip = 127.0.0.1",
                                        f"management.tcp.port = {host_and_port(self.admin_address)[1]}", *lines, ""]))
        (home / "plugins").write_text("[rabbitmq_management,rabbitmq_shovel].\n")
        self.epmd = subprocess.Popen([next(self.root.glob("lib/erlang/erts-*/bin/epmd")), "-address", "127.0.0.1", "-port", self.epmd_port])

    def command(self):
        home = self.data_dir
        # With RUNNING_UNDER_SYSTEMD, the start script replaces itself with the Erlang VM.
        return ["env", "-C", home, f"PATH={self.root}/bin:{os.environ['PATH']}", f"HOME={home}", "LANG=C.UTF-8", "RUNNING_UNDER_SYSTEMD=true",
                f"ERL_EPMD_PORT={self.epmd_port}", "ERL_AFLAGS=-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
                "RABBITMQ_NODENAME=rabbit@localhost", f"RABBITMQ_DIST_PORT={self.node_port}", f"RABBITMQ_CONFIG_FILE={self.file}",
                f"RABBITMQ_ENABLED_PLUGINS_FILE={home}/plugins", f"RABBITMQ_MNESIA_BASE={home}/data", f"RABBITMQ_LOG_BASE={home}/log",
                self.root / "lib/rabbitmq/sbin/rabbitmq-server"]

    def until_answering(self, _started):
        def responds():
            check(self.process.poll() is None, f"RabbitMQ has ended:\n{self.log_tail()}")
            with contextlib.suppress(OSError), self.amqp():
                return self.api("GET", "/vhosts")[0] == 200
        until("RabbitMQ", responds, 240, 0.5)

    def close(self):
        super().close()
        self.epmd.kill()
        self.epmd.wait()


class Mosquitto(Broker):
    def __init__(self, home, *lines):
        super().__init__(home)
        home.mkdir()
        self.file, self.mqtt_address = home / "mosquitto.conf", self.address
        self.file.write_text("\n".join([f"user {getpass.getuser()}", "persistence true", f"persistence_location {home}/", "max_queued_messages 100000",
                                        f"listener {host_and_port(self.address)[1]} 127.0.0.1", *lines, ""]))

    def command(self):
        return [installed(*MOSQUITTO) / "sbin/mosquitto", "-c", self.file]

    def until_answering(self, _started):
        until_listening(self.address)


@contextlib.contextmanager
def started(broker):
    with contextlib.closing(broker):
        broker.start()
        yield broker
