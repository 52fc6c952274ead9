"""A broker that restarts without its cluster still has old passwords."""
import contextlib

from . import wire
from .broker import binary, free_address
from .cluster import until
from .report import check, check_equal
from .schemas import call, log_in_with_scram
from .secured import AUTHORIZER, PLAIN, Configured, run, write_properties
from .secured_clusters import running, until_whole


def is_served(connection):
    with contextlib.suppress(OSError, ValueError):
        return call(connection, "ApiVersions", 0)["ErrorCode"] == 0
    return False


def old_password(home):
    """Of two super users who log in before it has caught up, the one whose password has changed loses its connection."""
    addresses, jaas = [free_address() for _ in range(3)], f'{PLAIN} username="node" password="pw"'
    nodes = [Configured(home / f"stale{at}", write_properties(home / f"stale{at}.properties", {
        "node.id": at + 1, "listeners": f"SASL_PLAINTEXT://{address}", "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "sasl.mechanism.inter.broker.protocol": "PLAIN", "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{jaas} user_node="pw";',
        "authorizer.class.name": AUTHORIZER, "super.users": "User:node;User:kept;User:changed",
        # Without a quorum, a broker starts from its last snapshot.
        "metadata.log.max.record.bytes.between.snapshots": 1,
    }), address, "--join", ",".join(addresses)) for at, address in enumerate(addresses)]
    profile = write_properties(home / "stale.properties", {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": f"{jaas};"})
    late, *others = nodes

    def set_password(node, user, password):
        run(binary(), "user", "set", user, "--password-stdin", "--profile", profile, "-b", node.address, stdin=password)

    def is_listening():
        with contextlib.suppress(OSError), wire.Connection(late.address, 60) as connection:
            return is_served(connection)
        return False

    with running(nodes):
        until_whole("--profile", profile, "-b", late.address)
        for user in ("kept", "changed", "later", "last"):
            set_password(late, user, "old")
        late.stop()
        set_password(others[0], "changed", "new")
        for node in others:
            node.kill()
        late.spawn()
        until("it listens", is_listening, 60)
        with wire.Connection(late.address, 60) as kept, wire.Connection(late.address, 60) as changed:
            for user, connection in (("kept", kept), ("changed", changed)):
                check_equal(log_in_with_scram(connection, user, "old")["ErrorCode"], 0, f"the login of {user}")
            for node in others:
                node.spawn()
            until_whole("--profile", profile, "-b", others[0].address)
            late.until_ready()
            check(is_served(kept), "a valid login has ended")
            check(not is_served(changed), "the old password outlasts the catch-up")
