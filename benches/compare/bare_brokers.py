"""Bare brokers on the hosts of a cluster: `loadgen null-broker --sync-in`, which does a broker's I/O and nothing else."""
import concurrent.futures
import contextlib
import os
from collections.abc import Iterator
from typing import Any

from side_by_side import produce_to

# The scripts put tests/conformance on the path. It has no type annotations.
from suite.broker import binary  # type: ignore[import-not-found]
from suite.cluster import Cluster, Node, until  # type: ignore[import-not-found]


@contextlib.contextmanager
def bare_broker(cluster: Cluster, node: Node) -> Iterator[str]:
    """The address of a bare broker that runs on the host of a node."""
    address = f"{node.host.ip}:9094"
    command = [*node.host.prefix, binary("loadgen"), "null-broker", "--listen", address, "--check-crc", "--sync-in", cluster.home]
    program = cluster.program("bare", command)
    until("the bare broker listens", lambda: f"null broker on {address}" in program.err.read_text(), 10)
    yield address
    program.stop()


def produce_to_each(cluster: Cluster, *arguments: object) -> list[dict[str, Any]]:
    """The reports of the same load on a bare broker on every host at once.

    That is as many messages and writes as replication takes. But each broker has a generator of its own, and none waits for another.
    """
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(len(cluster.nodes)) as pool:
        addresses = [stack.enter_context(bare_broker(cluster, node)) for node in cluster.nodes.values()]
        os.sync()
        return list(pool.map(lambda address: produce_to(address, "bare", *arguments), addresses))
