"""Bare brokers on the hosts of a cluster: `loadgen null-broker --sync-in`, which does a broker's I/O and nothing else."""
import contextlib
from collections.abc import Iterator

# The scripts put tests/conformance on the path. It has no type annotations.
from suite.broker import binary  # type: ignore[import-not-found]
from suite.cluster import Cluster, Node, until  # type: ignore[import-not-found]


@contextlib.contextmanager
def bare_broker(cluster: Cluster, node: Node, *flags: str) -> Iterator[tuple[str, int]]:
    """The address and process id of a bare broker that runs on the host of a node."""
    address = f"{node.host.ip}:9094"
    command = [*node.host.prefix, binary("loadgen"), "null-broker", "--listen", address, "--check-crc", "--sync-in", cluster.home]
    program = cluster.program(f"bare{node.id}", [*command, *flags])
    until("the bare broker listens", lambda: f"null broker on {address}" in program.err.read_text(), 10)
    yield address, program.process.pid
    program.stop()


@contextlib.contextmanager
def bare_replicas(cluster: Cluster, *flags: str) -> Iterator[tuple[str, list[int]]]:
    """The address of a bare leader that has a follower on every other host, and the process ids of all, the leader's first."""
    first, *others = cluster.nodes.values()
    with contextlib.ExitStack() as stack:
        addresses, pids = zip(*(stack.enter_context(bare_broker(cluster, node, "--keep-logs", *flags)) for node in others), strict=True)
        address, pid = stack.enter_context(bare_broker(cluster, first, "--keep-logs", *flags, "--replicate-to", ",".join(addresses)))
        yield address, [pid, *pids]
