"""Measures a shovel beside RabbitMQ's, and an MQTT bridge beside Mosquitto's. Writes relays.md.

  shovel  pulls a backlog of persistent 1 KB messages into a classic queue, from its creation until it has deleted itself
  bridge  pulls 100-byte messages at QoS 1 for a persistent subscriber, with at most 900 on their way

Each row runs with the other broker as the source, and then with a Millrace, which is less of a limit. The source shares the client's core.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import contextlib
import json
import time

from amqp_brokers import PORTS, RABBITMQ_VERSION, AmqpBroker, RabbitMq, conda_environment, until
from amqp_loads import QUEUE, Figures, Load, Subject
from mqtt_rows import MOSQUITTO_VERSION, Mosquitto, MqttBroker
from paired import Build, Table, benchmark, parse_timed, parser_for
from queue_rows import RATE, titled


class WithShovels(RabbitMq):
    plugins = "rabbitmq_management,rabbitmq_shovel"


class WithBridges(MqttBroker, AmqpBroker):
    """A Millrace with an MQTT listener and the management API."""


def move(source: Subject, target: Subject, count: int) -> Figures:
    definition = {"src-uri": f"amqp://{source.gateway.amqp_address}", "src-queue": QUEUE, "dest-uri": "amqp://", "dest-queue": QUEUE,
                  "src-delete-after": count, "src-prefetch-count": 1000}
    with source.queue(), target.queue():
        source.messages(Load(), "--only=publish", "--messages", count)
        source.rest()
        began, cpu = time.monotonic(), target.cpu_seconds()
        target.gateway.api("PUT", "/parameters/shovel/%2F/bench", {"value": definition})
        until("the shovel's end", lambda: not target.gateway.api("GET", "/parameters"))
        return {"per second": count / (time.monotonic() - began), "broker's CPU for each, µs": 1e6 * (target.cpu_seconds() - cpu) / count}


def shovel(build: Build, options: argparse.Namespace, table: Table) -> None:
    kinds = [(WithShovels, "RabbitMQ", conda_environment("rabbitmq-server", RABBITMQ_VERSION)), (AmqpBroker, "millrace", build.binary)]
    with contextlib.ExitStack() as stack:
        subjects = []
        for number, (kind, name, binary) in enumerate(kinds * 2):
            broker = kind(build.tools, build.port + PORTS * number, name + "-source" * (number < 2), binary)
            broker.cores = build.tools.client_core if number < 2 else broker.cores
            subjects.append(Subject(stack.enter_context(broker.cluster(1)), "classic"))
        for subject in subjects:
            subject.wait_until_whole()
        for source in subjects[:2] * options.repeats:
            table.compare(f"Shovel from {source.name}", {target.name: move(source, target, options.messages) for target in subjects[2:]})


def pull(source: MqttBroker, target: MqttBroker, seconds: float) -> Figures:
    address = f"127.0.0.1:{source.mqtt_port}"
    if isinstance(target, Mosquitto):
        target.settings = ["connection bench", f"address {address}", "bridge_protocol_version mqttv50", "topic # in 1"]
    with source.fresh(), target.fresh():
        if isinstance(target, WithBridges):
            until("the API", lambda: target.sees(1))
            target.api("PUT", "/mqtt/bridges/bench", {"remote": f"mqtt://{address}", "in": "#"})
        time.sleep(1)
        # The publisher takes the first address, and the subscriber the second.
        load = ["mqtt", f"--address={address}", *target.target(), "--window=900", "--qos=1", "--persistent", "--warmup=1", "--duration", seconds]
        return titled(json.loads(target.tools.loadgen_text(load)), RATE)


def bridge(build: Build, options: argparse.Namespace, table: Table) -> None:
    kinds = [(Mosquitto, "mosquitto", conda_environment("mosquitto", MOSQUITTO_VERSION)), (WithBridges, "millrace", build.binary)]
    targets = [kind(build.tools, build.port, name, binary) for kind, name, binary in kinds]
    for kind, name, binary in kinds * options.repeats:
        source = kind(build.tools, build.port + PORTS, f"{name}-source", binary)
        source.cores = build.tools.client_core
        table.compare(f"Bridge from {name}", {target.name: pull(source, target, options.seconds) for target in targets})


ROWS = {"shovel": shovel, "bridge": bridge}


def main() -> None:
    parser = parser_for("bench relays", __doc__)
    parser.add_argument("--only", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--messages", type=int, default=30_000, help="in each backlog")
    options = parse_timed(parser, 2)
    with benchmark(options, "relays.md") as ((build, *_), table):
        for name in options.only:
            ROWS[name](build, options, table)


if __name__ == "__main__":
    main()
