"""What goes wrong in a cluster of processes. Each fault calls `meanwhile` while it lasts, if the others can go on, and mends itself."""
import os
import shutil
import signal
import time

from .cluster import until
from .network import OWN_IP
from .report import check, check_equal


def kill(cluster, nodes, meanwhile):
    for node in nodes:
        node.kill()
    meanwhile()
    cluster.start(*nodes)


def stop(cluster, nodes, meanwhile):
    """One after the other: a rolling restart."""
    for node in nodes:
        # A JVM ends with 128 and the signal.
        check(node.stop() in (0, 128 + signal.SIGTERM), f"broker {node.id} has not stopped in order")
        meanwhile()
        cluster.start(node)
        cluster.until_whole()


def suspend(_cluster, nodes, meanwhile):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    meanwhile()
    for node in nodes:
        node.process.send_signal(signal.SIGCONT)


def cut(sends, receives, clients=False):
    """What the nodes send to the other brokers is lost, or what they are sent, or both."""
    def fault(cluster, nodes, meanwhile):
        for node in nodes:
            if clients:
                node.host.drop_to(OWN_IP)
            for other in cluster.nodes.values():
                if sends and other not in nodes:
                    node.host.drop_to(other.host.ip)
                if receives and other not in nodes:
                    other.host.drop_to(node.host.ip)
        meanwhile()
        for node in cluster.nodes.values():
            node.host.heal()
    return fault


def reset(_cluster, nodes, meanwhile):
    for _ in range(3):
        check(sum(node.host.reset(node.pid) for node in nodes), "no connection was reset")
        meanwhile()


def cut_power(cluster, nodes, meanwhile):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in nodes:
        node.disk.cut_power(time.monotonic_ns())
        node.kill()
    meanwhile()
    for node in nodes:
        node.disk.restore()
    cluster.start(*nodes)


def wipe(cluster, nodes, meanwhile):
    def remove():
        for node in nodes:
            shutil.rmtree(node.data_dir)
        meanwhile()
    kill(cluster, nodes, remove)


def fill_disk(_cluster, nodes, meanwhile):
    [node] = nodes
    filler = node.disk.mount_point / "filler"
    with open(filler, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, node.disk.free_bytes() - (8 << 20))
    until("a full disk", lambda: any(line.startswith("millrace_disk_full") and line.endswith(" 1") for line in node.admin("/metrics")[1].splitlines()))
    meanwhile()
    filler.unlink()


def slow_disk(_cluster, nodes, meanwhile):
    [node] = nodes
    node.disk.cache.command("delay 1000")
    for _ in range(5):
        meanwhile()
    node.disk.cache.command("delay 0")


def replace(cluster, nodes, meanwhile):
    """Another broker comes and gets its share, and this one is taken out."""
    [old], new = nodes, cluster.add(max(cluster.nodes) + 1)
    cluster.start(new)
    cluster.until_whole()
    check(cluster.ask("reassign", "--balance", "--throttle", 5_000_000), "nothing has moved to the new broker")
    meanwhile()
    cluster.ask("decommission", old.id)
    check_equal(old.stop(), 0, "status")
    cluster.ask("decommission", old.id)
    cluster.nodes.pop(old.id).close()
    cluster.bootstrap = ",".join(node.address for node in cluster.nodes.values())
