"""Earlier releases of Millrace, built from the repository's history."""
# mypy: allow-untyped-calls
import fcntl
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from typing import Any

from .broker import ROOT, Broker, binary
from .cluster import Cluster, Node
from .families import CACHE, run
from .queue_brokers import Endpoint

# A single node without transactions, compaction or the newer kinds of groups.
FIRST = "8a8db18"
# 0.1.0, the last release without queues, MQTT, streams groups and logins.
WITHOUT_QUEUES = "a138a4e"
# 0.2.0, the first release with them. Its binary reports 0.1.0.
WITH_QUEUES = "755581cb"
# The release that a running cluster is upgraded from, and whose public Rust items must still exist.
LATEST = WITH_QUEUES


def export(commit: str, directory: pathlib.Path) -> None:
    """Puts the sources of a commit into an existing directory."""
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False).returncode:
        raise SystemExit(f"commit {commit} is not in this clone: run `git fetch --unshallow`")
    with tempfile.NamedTemporaryFile() as archive:
        run(["git", "archive", "--output", archive.name, commit], cwd=ROOT)
        run(["tar", "-xf", archive.name], cwd=directory)


def published(tree: pathlib.Path) -> dict[str, dict[str, Any]]:
    """Cargo's metadata of the packages that are published, by name."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=tree))
    return {package["name"]: package for package in metadata["packages"] if package["publish"] != []}


def build_release(commit: str, executable: pathlib.Path) -> None:
    with tempfile.TemporaryDirectory(dir=executable.parent) as name:
        source = pathlib.Path(name)
        export(commit, source)
        run(["cargo", "build", "--release", "--locked", "--bin", "millrace", "--target-dir", "target"], cwd=source)
        shutil.move(source / "target" / "release" / "millrace", executable)


def release_binary(commit: str) -> pathlib.Path:
    """The binary that $MILLRACE_BIN_<COMMIT> names, or one that is built once into the cache."""
    variable = f"MILLRACE_BIN_{commit.upper()}"
    if named := os.environ.get(variable):
        return pathlib.Path(named).resolve()
    cached = pathlib.Path(CACHE, "releases", f"millrace-{commit}")
    cached.parent.mkdir(parents=True, exist_ok=True)
    # Steps that run side by side share one build. The lock of `installing` would hold up all other steps for minutes.
    with cached.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not cached.exists():
            print(f"building release {commit} into {cached}; to use an existing binary, name it in {variable}", flush=True)
            build_release(commit, cached)
    return cached


class ReleaseBroker(Broker):
    """A broker that runs `executable` from its next start on."""

    executable: pathlib.Path = binary()

    def command(self) -> list[str]:
        return [str(self.executable), *super().command()[1:]]


class ReleaseNode(ReleaseBroker, Node, Endpoint):
    """The same as a member of a cluster. Its AMQP and management listeners are open only if the settings name them."""

    def __init__(self, cluster: Cluster, number: int, disk_mib: int) -> None:
        Node.__init__(self, cluster, number, disk_mib)
        Endpoint.__init__(self, f"{self.host.ip}:5672", f"{self.host.ip}:15672")


def cluster_of(executable: pathlib.Path, settings: dict[str, str]) -> Cluster:
    """Three brokers of one release, not yet started."""
    def node(cluster: Cluster, number: int, disk_mib: int) -> ReleaseNode:
        made = ReleaseNode(cluster, number, disk_mib)
        made.executable = executable
        return made
    return Cluster(3, kind=node, settings=settings)
