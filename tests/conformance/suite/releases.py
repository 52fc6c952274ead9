"""Earlier releases of Millrace, built from the repository's history."""
# mypy: allow-untyped-calls
import os
import pathlib
import shutil
import subprocess
import tempfile

from .broker import ROOT, Broker, binary
from .cluster import Cluster, Node
from .families import CACHE, run

# A single node without transactions, compaction or the newer kinds of groups.
FIRST = "8a8db18"
# The release that a running cluster is upgraded from.
PREVIOUS = "a138a4e"


def release_binary(commit: str) -> pathlib.Path:
    """The binary that $MILLRACE_BIN_<COMMIT> names, or one that is built once into the cache."""
    variable = f"MILLRACE_BIN_{commit.upper()}"
    if named := os.environ.get(variable):
        return pathlib.Path(named).resolve()
    cached = pathlib.Path(CACHE, "releases", f"millrace-{commit}")
    if cached.exists():
        return cached
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False).returncode:
        raise SystemExit(f"commit {commit} is not in this clone: run `git fetch --unshallow`, or name its binary in {variable}")
    print(f"building release {commit} into {cached}", flush=True)
    cached.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cached.parent) as name:
        source = pathlib.Path(name)
        run(["git", "archive", "--output", source / "source.tar", commit], cwd=ROOT)
        run(["tar", "-xf", "source.tar"], cwd=source)
        run(["cargo", "build", "--release", "--locked", "--bin", "millrace", "--target-dir", "target"], cwd=source)
        shutil.move(source / "target" / "release" / "millrace", cached)
    return cached


class ReleaseBroker(Broker):
    """A broker that runs `executable` from its next start on."""

    executable: pathlib.Path = binary()

    def command(self) -> list[str]:
        return [str(self.executable), *super().command()[1:]]


class ReleaseNode(ReleaseBroker, Node):
    """The same as a member of a cluster."""


def cluster_of(executable: pathlib.Path, settings: dict[str, str]) -> Cluster:
    """Three brokers of one release, not yet started."""
    def node(cluster: Cluster, number: int, disk_mib: int) -> ReleaseNode:
        made = ReleaseNode(cluster, number, disk_mib)
        made.executable = executable
        return made
    return Cluster(3, kind=node, settings=settings)
