"""Damages the files of one broker of a cluster at random, and has the cluster repair them."""
import contextlib
import os
import random

from .cluster import until
from .report import check, check_equal

# Without its identity, a directory needs an operator.
SPARED = ("meta.properties", ".lock")
PAGE = 4096


def overwrite(path, position, change):
    """Changes the file in place, durably. `change` gets the bytes from `position` on, and returns those to write."""
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), change(os.pread(file.fileno(), PAGE, position)), position)
        os.fsync(file.fileno())


def flip_bit(path, position):
    overwrite(path, position, lambda old: bytes(byte ^ 1 << random.randrange(8) for byte in old[:1]))


HARMS = {
    "a flipped bit": flip_bit,
    "a flipped bit in the first bytes": lambda path, position: flip_bit(path, position % 21),
    "a page of zeros": lambda path, position: overwrite(path, position // PAGE * PAGE, lambda old: bytes(len(old))),
    "garbage": lambda path, position: overwrite(path, position, lambda old: random.randbytes(len(old[:512]))),
    "a cut": os.truncate,
    "a deletion": lambda path, _: path.unlink(),
}


def harm_a_file(node):
    """Two in three are segments. Returns a description, or None if the broker has just removed the file."""
    is_segment = random.random() < 2 / 3
    with contextlib.suppress(FileNotFoundError):
        logs = [path for path in node.data_dir.iterdir() if path.is_dir() and path.name.rpartition("-")[2].isdigit()]
        files = [path for directory in (node.data_dir, *logs) for path in directory.iterdir() if path.is_file()]
        path = random.choice([path for path in files if path.name not in SPARED and (path.suffix == ".log") == is_segment])
        if length := len(path.read_bytes().rstrip(b"\0")):
            name, position = random.choice(list(HARMS)), random.randrange(length)
            HARMS[name](path, position)
            return f"{name} at byte {position} of {length} in {path.relative_to(node.data_dir)}"
    return None


def corrupt(cluster, nodes, meanwhile):
    """The broker runs, or has been stopped or killed. A scrub must then leave no damage on it."""
    [node], state = nodes, random.choice(["running", "running", "stopped", "killed"])
    if state == "stopped":
        check_equal(node.stop(), 0, "status")
    elif state == "killed":
        node.kill()
    print(f"  broker {node.id}, {state}: {until('a file to damage', lambda: harm_a_file(node), pause_s=0)}", flush=True)
    if state != "running":
        cluster.start(node)
    meanwhile()
    cluster.until_whole()
    [found] = cluster.ask("scrub", "--broker", node.id)
    check(found["state"] in ("clean", "repaired"), found)
    cluster.until_whole()


def nothing_is_left(cluster):
    rows = cluster.ask("scrub")
    check(all(row["state"] == "clean" for row in rows), rows)
