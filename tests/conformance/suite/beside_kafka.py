"""One Apache Kafka and one Millrace with the same settings, for tests that compare their ACLs, users and tokens."""
import contextlib

from . import acl_matrix, wire
from .broker import free_address
from .secured import AUTHORIZER, PLAIN, SCRAM, Configured, ConfiguredKafka, write_properties
from .secured_clusters import running

TOKEN_KEY = "token-key-s3cret"


class Kafka(ConfiguredKafka):
    """Kafka opens its listeners one by one, so this waits for both."""

    def responds(self):
        with wire.Connection(self.users):
            return super().responds()


def node(kind, data_dir, settings=None):
    """A broker that is not started. It has `users`, the address for SASL, and `address` for a super user."""
    admin, users, controller = (free_address() for _ in range(3))
    passwords = " ".join(f'user_{user}="{acl_matrix.PASSWORD}"' for user in acl_matrix.USERS)
    internal = {f"{topic}.{key}": 1 for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
                for key in ("num.partitions", "replication.factor")}
    long_sessions = {f"group.{protocol}.{bound}session.timeout.ms": 600_000 for protocol in ("consumer", "share", "streams") for bound in ("", "max.")}
    broker = kind(data_dir, write_properties(data_dir.with_suffix(".properties"), {
        "node.id": 1, "process.roles": "broker,controller", "controller.quorum.voters": f"1@{controller}", "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://{admin},SASL_PLAINTEXT://{users},CONTROLLER://{controller}", "log.dirs": data_dir,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{PLAIN} {passwords};",
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{SCRAM};", "authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS",
        "transaction.state.log.min.isr": 1, "share.coordinator.state.topic.min.isr": 1, "delegation.token.secret.key": TOKEN_KEY,
        **internal, **long_sessions, **(settings or {}),
    }), admin)
    broker.users = users
    return broker


@contextlib.contextmanager
def kafka_and_millrace(home):
    nodes = [node(Kafka, home / "kafka"), node(Configured, home / "millrace")]
    with running(nodes):
        yield nodes
