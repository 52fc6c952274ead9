"""What goes wrong in a cluster of processes. Each fault calls `meanwhile` while it lasts, if the others can go on, and mends itself."""
import os
import random
import shutil
import signal
import time

from .cluster import until
from .disk import run
from .network import OWN_IP
from .report import check, check_equal

ROLLED_BACK = "is older than what the cluster knows of it"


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


def roll_back(cluster, nodes, meanwhile):
    """One of the nodes is restored from a copy, taken while it was stopped or suspended. If there are others, they go down with it, and one of
    them returns late."""
    restored, *others = random.sample(nodes, len(nodes))
    copy, is_stopped = cluster.home / "copy", random.random() < 0.5
    if is_stopped:
        check_equal(restored.stop(), 0, "status")
    else:
        restored.process.send_signal(signal.SIGSTOP)
        # Writes that the kernel has been given complete meanwhile.
        time.sleep(0.5)
    run("cp", "-a", str(restored.data_dir), str(copy))
    if is_stopped:
        cluster.start(restored)
    else:
        restored.process.send_signal(signal.SIGCONT)
    cluster.until_whole()
    # The other voters have a later generation after two seconds.
    time.sleep(4)
    if others:
        others[0].kill()
        time.sleep(1)
    for node in [restored, *others[1:]]:
        node.kill()
    warnings = restored.log_path.read_text().count(ROLLED_BACK)
    shutil.rmtree(restored.data_dir)
    run("cp", "-a", str(copy), str(restored.data_dir))
    shutil.rmtree(copy)
    meanwhile()
    started = [(node, node.spawn()) for node in [restored, *others[:1]]]
    time.sleep(3 if others else 0)
    cluster.start(*others[1:])
    for node, at in started:
        node.until_answering(at)
    until("the rollback is noticed", lambda: restored.log_path.read_text().count(ROLLED_BACK) > warnings)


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
