"""Measures MQTT beside Mosquitto 2.0. Writes mqtt.md.

  qos0        one publisher and one subscriber, 100 bytes, at most 900 messages on their way
  fan-out     the same with 1,000 subscribers and 20 messages on their way; the rate counts publishes
  qos1        like qos0, with persistent sessions: Millrace syncs each message, and Mosquitto none
  qos1-clean  the same with clean sessions
  qos2        like qos1
  latency     publish to delivery at 1,000 messages/s, at QoS 0 and at QoS 1 with persistent sessions
  idle        memory for 100,000 connections with a subscription each, or for 45% of the limit on open files if that is fewer;
              then the latency of a bystander at QoS 0 while they all drop

The brokers share one core and loadgen has the other. Mosquitto drops a client's messages beyond 1,000, hence the 900. It runs with
TCP_NODELAY, and with 1,000 messages in flight instead of 20. Cells are medians with their ranges.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import getpass
import json
import pathlib
import resource
import socket
import subprocess
import time

from amqp_brokers import conda_environment, until
from amqp_loads import Figures
from paired import Build, benchmark, parse_timed, parser_for
from queue_rows import LATENCY, RATE, titled

MOSQUITTO_VERSION = "2.0.20"
LOADS = {
    "qos0": "--window=900",
    "fan-out": "--window=20 --subscribers=1000",
    "qos1": "--window=900 --qos=1 --persistent",
    "qos1-clean": "--window=900 --qos=1",
    "qos2": "--window=900 --qos=2 --persistent",
    "latency (QoS 0)": "--rate=1000",
    "latency (QoS 1)": "--rate=1000 --qos=1 --persistent",
}
NAMES = [*dict.fromkeys(label.split()[0] for label in LOADS), "idle"]


class MqttBroker(Build):
    @property
    def mqtt_port(self) -> int:
        return int(self.port) + 2

    def command(self) -> list[str]:
        return [*super().command(), "--mqtt-listen", f"127.0.0.1:{self.mqtt_port}"]

    def target(self) -> list[str]:
        return [f"--address=127.0.0.1:{self.mqtt_port}", f"--broker-pid={self.pid}"]


class Mosquitto(MqttBroker):
    """`binary` is the conda environment, and `settings` are further lines of its file."""

    def start(self, topic: None = None) -> None:
        lines = [f"listener {self.mqtt_port} 127.0.0.1", "allow_anonymous true", f"user {getpass.getuser()}", "persistence true",
                 f"persistence_location {self.dir}/", "set_tcp_nodelay true", "max_inflight_messages 1000", "connection_messages false"]
        configuration = self.dir / "mosquitto.conf"
        configuration.write_text("\n".join([*lines, *self.settings, ""]))
        with open(f"{self.dir}.log", "a") as log:
            self.process = subprocess.Popen(["taskset", "-c", self.cores, self.binary / "sbin/mosquitto", "-c", configuration],
                                            stdout=log, stderr=log, stdin=subprocess.DEVNULL, process_group=0)
        until(self.name, lambda: socket.create_connection(("127.0.0.1", self.mqtt_port)))


def flow(broker: MqttBroker, load: str, seconds: float) -> Figures:
    report = broker.tools.loadgen_text(["mqtt", *broker.target(), *load.split(), "--warmup=1", "--duration", seconds])
    return titled(json.loads(report), LATENCY if "--rate" in load else RATE)


def idle(broker: MqttBroker, count: int) -> Figures:
    """The kernel's memory for the sockets is not counted."""
    with broker.fresh():
        flow(broker, "--rate=10", 0.5)
        before = broker.resident_bytes()
        command = ["taskset", "-c", broker.tools.client_core, broker.tools.loadgen_bin, "mqtt-connections", *broker.target(),
                   "--subscribe", f"--count={count}", f"--bystander={1 + count // 25_000}"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
            report = next(iter(clients.stdout or ()), b"")
            time.sleep(3)
            after = broker.resident_bytes()
            drop_report = clients.communicate()[0]
        if clients.returncode:
            raise subprocess.CalledProcessError(clients.returncode, command)
    return {"count": count, "connections per second": json.loads(report)["per_second"], "resident memory, MB": after / 1e6,
            "growth of resident memory for each, bytes": (after - before) / count,
            **titled(json.loads(drop_report), {"p99_ms": "bystander's p99, ms", "max_ms": "bystander's maximum, ms"})}


def parse() -> argparse.Namespace:
    parser = parser_for("bench-mqtt", __doc__)
    parser.set_defaults(repeats=3)
    parser.add_argument("--only", nargs="+", choices=NAMES, default=NAMES, metavar="ROW")
    parser.add_argument("--mosquitto", type=pathlib.Path, metavar="DIR",
                        help="a conda environment with mosquitto; by default micromamba installs one from conda-forge")
    return parse_timed(parser, 2)


def main() -> None:
    options, files = parse(), resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    mosquitto = (options.mosquitto or conda_environment("mosquitto", MOSQUITTO_VERSION, "--mosquitto")).resolve()
    with benchmark(options, "mqtt.md") as (builds, table):
        brokers = [MqttBroker(each.tools, each.port + 4 * number, each.name, each.binary) for number, each in enumerate(builds)]
        brokers.append(Mosquitto(builds[0].tools, options.port + 4 * len(builds), "mosquitto", mosquitto))
        with contextlib.ExitStack() as stack:
            for broker in brokers:
                stack.enter_context(broker.fresh())
            for label, load in LOADS.items():
                for _ in range(options.repeats if label.split()[0] in options.only else 0):
                    table.compare(label, {broker.name: flow(broker, load, options.seconds) for broker in brokers})
                    brokers.reverse()
        if "idle" in options.only:
            # Millrace gives connections half of its open files.
            table.compare("idle", {broker.name: idle(broker, min(100_000, files * 45 // 100)) for broker in brokers})


if __name__ == "__main__":
    main()
