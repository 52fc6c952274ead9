"""Data directories that Apache Kafka has written, and the code that makes Kafka write them again.

| Directory | Kafka's node |
|---|---|
| single | One node with dynamic voters. It has an ACL for a range, a replaced trust store, a share group and an open transaction. |
| static-1, static-2 | Two nodes with both roles, and static voters. |
| controller, broker | A controller-only node and a broker-only node, with dynamic voters. |

Paths in the settings are relative, so every function works in the current directory.
"""
import importlib
import pathlib
import tarfile

from .broker import free_address
from .cluster import until
from .secured import AUTHORIZER, PLAIN, ConfiguredKafka, java, run, write_properties
from .secured_clusters import running
from .share_members import Librdkafka
from .topic_clients import kafka

ARCHIVE = pathlib.Path(__file__).resolve().parent.parent / "fixtures" / "kafka-4.4-directories.tar.xz"
DIRECTORIES = ("single", "static-1", "static-2", "controller", "broker")
TRUST_STORE = "listener.name.ssl.ssl.truststore.location"
# The share group has accepted the first ten jobs, except for this one.
RELEASED, JOBS = "job-3", [f"job-{number}" for number in range(30)]
SMALL = {f"{topic}.{key}": 1 for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
         for key in ("num.partitions", "replication.factor")} | {"transaction.state.log.min.isr": 1, "share.coordinator.state.topic.min.isr": 1}


def make_certificates():
    """NAME.key, NAME.crt, and NAME.pem with both."""
    for name, issuer in [("ca", ""), ("new-ca", ""), ("server", "ca"), ("retired", "ca"), ("current", "new-ca")]:
        signer = ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key", "-addext", "basicConstraints=CA:FALSE"] if issuer else []
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}", *signer,
            "-keyout", f"{name}.key", "-out", f"{name}.crt")
        pathlib.Path(f"{name}.pem").write_text(pathlib.Path(f"{name}.key").read_text() + pathlib.Path(f"{name}.crt").read_text())


def all_settings():
    """The settings of each node, with new ports, and the addresses of its listeners."""
    at = {name: {listener: free_address() for listener in ("PLAINTEXT", "CONTROLLER")} for name in DIRECTORIES}
    at["single"] |= {"SSL": free_address(), "SASL": free_address()}
    del at["controller"]["PLAINTEXT"], at["broker"]["CONTROLLER"]
    static = {"controller.quorum.voters": ",".join(f"{number}@{at[f'static-{number}']['CONTROLLER']}" for number in (1, 2))}
    dynamic = {"controller.quorum.bootstrap.servers": at["controller"]["CONTROLLER"]}
    own = {
        "single": {
            "controller.quorum.bootstrap.servers": at["single"]["CONTROLLER"], "authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS",
            "ssl.keystore.location": "server.pem", "ssl.keystore.type": "PEM", "ssl.truststore.location": "ca.crt", "ssl.truststore.type": "PEM",
            "ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl.plain.sasl.jaas.config": f'{PLAIN} user_near="p" user_far="p";',
        },
        "static-1": static, "static-2": {**static, "node.id": 2},
        "controller": {**dynamic, "process.roles": "controller"}, "broker": {**dynamic, "process.roles": "broker", "node.id": 2},
    }
    common = {"node.id": 1, "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER", "log.retention.ms": -1, **SMALL,
              "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL:SASL_PLAINTEXT"}
    listeners = {name: ",".join(f"{listener}://{address}" for listener, address in at[name].items()) for name in at}
    return {name: {**common, "log.dirs": name, "listeners": listeners[name], **own[name]} for name in at}, at


def unpack(*names):
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(members=[it for it in archive if it.name.split("/")[0] in names], filter="data")


def done(futures):
    for future in futures.values():
        future.result()


def fill_single(address):
    admin = importlib.import_module("confluent_kafka.admin")
    client = admin.AdminClient({"bootstrap.servers": address, "log_level": 0})
    done(client.create_topics([admin.NewTopic(name, 1) for name in ("pay", "jobs", "orders")]))
    rules = [("near", "*", "ALLOW"), ("near", "127.0.0.0/8", "DENY"), ("far", "127.0.0.0/24", "ALLOW"), ("far", "10.0.0.0/8", "DENY")]
    done(client.create_acls([admin.AclBinding("TOPIC", "pay", "LITERAL", f"User:{user}", host, "ALL", kind) for user, host, kind in rules]))
    for kind, name, key, value in [("broker", "1", TRUST_STORE, "new-ca.crt"), ("group", "workers", "share.auto.offset.reset", "earliest")]:
        entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        done(client.incremental_alter_configs([admin.ConfigResource(kind, name, incremental_configs=[entry])]))
    producer = kafka.Producer({"bootstrap.servers": address, "log_level": 0})

    def send(jobs):
        for job in jobs:
            producer.produce("jobs", job)
        producer.flush()

    send(JOBS[:10])
    with Librdkafka(address, "workers", "jobs") as member:
        member.take(10, lambda it: "RELEASE" if it.value == RELEASED else "ACCEPT")
    # With the default, a group without state would skip every job.
    entry = admin.ConfigEntry("share.auto.offset.reset", None, incremental_operation=admin.AlterConfigOpType.DELETE)
    done(client.incremental_alter_configs([admin.ConfigResource("group", "workers", incremental_configs=[entry])]))
    send(JOBS[10:])
    writer = kafka.Producer({"bootstrap.servers": address, "log_level": 0, "transactional.id": "writer", "transaction.timeout.ms": 60_000})
    writer.init_transactions()
    for value in ("committed", "open"):
        writer.begin_transaction()
        writer.produce("orders", value)
        writer.flush()
        if value == "committed":
            writer.commit_transaction()


def fill_cluster(address, replicas):
    admin = importlib.import_module("confluent_kafka.admin")
    client = admin.AdminClient({"bootstrap.servers": address, "log_level": 0})
    until("all brokers", lambda: len(client.list_topics(timeout=60).brokers) == replicas, 120, 1)
    done(client.create_topics([admin.NewTopic("t", 1, replicas)]))


def write():
    """Replace the archive."""
    settings, at = all_settings()
    formats = {"single": ["--standalone"], "controller": ["--standalone"], "broker": ["--no-initial-controllers"]}
    nodes = {}
    for name in DIRECTORIES:
        file = write_properties(pathlib.Path(f"{name}.properties"), settings[name])
        run(*java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", file, *formats.get(name, [])))
        nodes[name] = ConfiguredKafka(name, file, next(iter(at[name].values())))
    for names, fill in [(["single"], fill_single), (["static-1", "static-2"], lambda address: fill_cluster(address, 2)),
                        (["broker", "controller"], lambda address: fill_cluster(address, 1))]:
        with running([nodes[name] for name in names]):
            fill(nodes[names[0]].address)
            # Of two voters, the last to stop would wait for a quorum. It is killed instead.
            for name in names[:1] if names[0] == "static-1" else names:
                nodes[name].process.terminate()
                nodes[name].process.wait(120)
    with tarfile.open(ARCHIVE, "w:xz") as archive:
        for name in DIRECTORIES:
            archive.add(name)
