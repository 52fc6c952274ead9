"""Measures many slow clients, each on its own connection with one message of 100 bytes a second. Writes fleets.md.

  mqtt   5,000 devices and one subscriber of all their topics, at QoS 0 and 1, beside Mosquitto. At QoS 1, the subscriber has a persistent session
  amqp   1,000 durable queues with a publisher and a consumer each, beside RabbitMQ's classic queues
  log    1,000 producers and one consumer of one log: Millrace and Kafka over Kafka's protocol, and NATS JetStream over its own

The bare relay (`loadgen mqtt-relay`) only receives, syncs and sends. In the row amqp, it gets as many MQTT clients at QoS 1.
Millrace and NATS sync before they acknowledge. The brokers share one core and loadgen has the other. NATS is built with Go, and Kafka needs java and mvn.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import functools
import json
import os
import resource
import socket
import subprocess
from collections.abc import Callable, Sequence
from typing import Any

from amqp_brokers import CACHE, PORTS, RABBITMQ_VERSION, AmqpBroker, RabbitMq, conda_environment, until
from amqp_loads import Figures
from background import idled
from brokers import Kafka
from mqtt_rows import MOSQUITTO_VERSION, Mosquitto, MqttBroker
from paired import Build, Table, benchmark, parse_timed, parser_for
from queue_rows import titled

NATS_VERSION = "v2.15.3"
TITLES = {"broker_cpu_us_each": "CPU for each message, µs", "p50_ms": "p50, ms", "p99_ms": "p99, ms"}
CLIENTS, WARMUP_SECONDS = 1000, 2


class Nats(Build):
    def start(self, topic: None = None) -> None:
        if not self.binary.exists():
            subprocess.run(["go", "install", f"github.com/nats-io/nats-server/v2@{NATS_VERSION}"],
                           env={**os.environ, "GOBIN": str(self.binary.parent)}, check=True)
        configuration = self.dir / "nats.conf"
        configuration.write_text(json.dumps({"listen": self.bootstrap, "jetstream": {"store_dir": str(self.dir), "sync_interval": "always"}}))
        launch(self, self.port, "-c", configuration)


class Relay(MqttBroker):
    def start(self, topic: None = None) -> None:
        launch(self, self.mqtt_port, "mqtt-relay", f"--listen=127.0.0.1:{self.mqtt_port}", "--sync-in", self.dir)


def launch(broker: Build, port: int, *arguments: object) -> None:
    with open(f"{broker.dir}.log", "a") as log:
        broker.process = subprocess.Popen(["taskset", "-c", broker.cores, broker.binary, *map(str, arguments)],
                                          stdout=log, stderr=log, stdin=subprocess.DEVNULL, process_group=0)
    until(broker.name, lambda: socket.create_connection(("127.0.0.1", port)))


def relay_beside(builds: list[Build]) -> Relay:
    return Relay(builds[0].tools, builds[-1].port + PORTS, "relay", builds[0].tools.loadgen_bin)


def fleet(broker: Build, seconds: float, *arguments: object) -> Figures:
    os.sync()
    return titled(json.loads(broker.tools.loadgen_text([*arguments, "--warmup", WARMUP_SECONDS, "--duration", seconds])), TITLES)


def in_turns(label: str, brokers: Sequence[Any], measure: Callable[[Any, float], Figures], table: Table, options: argparse.Namespace) -> None:
    def alone(broker: Any) -> Figures:
        with idled(other.pid for other in brokers if other is not broker):
            return measure(broker, options.seconds)

    for repeat in range(options.repeats):
        table.compare(label, {broker.name: alone(broker) for broker in brokers[::-1 if repeat % 2 else 1]})


def mqtt(builds: list[Build], table: Table, options: argparse.Namespace) -> None:
    def measure(flags: list[str], broker: MqttBroker, seconds: float) -> Figures:
        return fleet(broker, seconds, "mqtt-fleet", *broker.target(), "--clients=5000", *flags)

    mosquitto = conda_environment("mosquitto", MOSQUITTO_VERSION)
    brokers = [*(MqttBroker(it.tools, it.port, it.name, it.binary) for it in builds), Mosquitto(builds[0].tools, options.port, "mosquitto", mosquitto),
               relay_beside(builds)]
    with contextlib.ExitStack() as stack:
        for broker in brokers:
            stack.enter_context(broker.fresh())
        for qos, flags in enumerate([[], ["--qos=1", "--persistent"]]):
            in_turns(f"MQTT, QoS {qos}", brokers, functools.partial(measure, flags), table, options)


def amqp(builds: list[Build], table: Table, options: argparse.Namespace) -> None:
    def measure(broker: AmqpBroker | Relay, seconds: float) -> Figures:
        if isinstance(broker, Relay):
            return fleet(broker, seconds, "mqtt-fleet", *broker.target(), "--clients", CLIENTS, "--qos=1")
        until(broker.name, lambda: broker.sees(1))
        return fleet(broker, seconds, "amqp-fleet", "--address", broker.amqp_address, "--broker-pid", broker.pid, "--clients", CLIENTS)

    rabbitmq = conda_environment("rabbitmq-server", RABBITMQ_VERSION)
    brokers = [*(AmqpBroker(it.tools, it.port, it.name, it.binary) for it in builds), RabbitMq(builds[0].tools, options.port, "rabbitmq", rabbitmq)]
    with contextlib.ExitStack() as stack:
        running = [stack.enter_context(broker.cluster(1))[0] for broker in brokers]
        measure(running[-1], 1)
        relay = relay_beside(builds)
        stack.enter_context(relay.fresh())
        in_turns("AMQP", [*running, relay], measure, table, options)


def log(builds: list[Build], table: Table, options: argparse.Namespace) -> None:
    def measure(broker: Build | Kafka, seconds: float) -> Figures:
        if isinstance(broker, Nats):
            return fleet(broker, seconds, "nats-fleet", "--address", broker.bootstrap, "--broker-pid", broker.pid, "--clients", CLIENTS)
        report = tools.loadgen("e2e", broker, ["--topic", "fleet", "--partitions", 1, "--record-size", 100, "--batch-records", 1,
                                               "--connections", CLIENTS, "--rate", CLIENTS, "--warmup", WARMUP_SECONDS, "--duration", seconds])
        if "failed" in report:
            raise SystemExit(f"{broker.name}: {report['failed']}")
        latency = {f"{name}_ms": report["end_to_end_latency_us"][name] / 1000 for name in ("p50", "p99")}
        return titled({"broker_cpu_us_each": 1e6 * report["broker"]["cpu_s"] / report["records"], **latency}, TITLES)

    tools = builds[0].tools
    kafka = Kafka(tools, options.port)
    brokers = [*builds, kafka, Nats(tools, options.port + 2, "nats", CACHE / f"nats-{NATS_VERSION}" / "nats-server")]
    with contextlib.ExitStack() as stack:
        for broker in brokers:
            stack.enter_context(broker.fresh())
        measure(kafka, options.kafka_warmup)
        in_turns("Log", brokers, measure, table, options)


def main() -> None:
    rows = {row.__name__: row for row in (mqtt, amqp, log)}
    parser = parser_for("bench fleets", __doc__)
    parser.add_argument("--only", nargs="+", choices=list(rows), default=list(rows), metavar="ROW")
    parser.add_argument("--kafka-warmup", type=float, default=45, help="seconds")
    options, files = parse_timed(parser, 3), resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with benchmark(options, "fleets.md") as (builds, table):
        for number, build in enumerate(builds, 1):
            build.port += PORTS * number
        for name in options.only:
            rows[name](builds, table, options)


if __name__ == "__main__":
    main()
