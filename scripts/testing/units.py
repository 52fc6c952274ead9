"""Runs the Rust tests of one area from the programs that build-tests has compiled: units.py AREA [--ignored] [TEXT...].

`cargo test` can select tests only by package, and it compiles shared crates again for each selection.
"""
import argparse
import json
import os
import pathlib
import subprocess
import sys
import tomllib
from collections.abc import Iterator

from job import TARGET
from table import Table


def programs() -> Iterator[tuple[pathlib.Path, str]]:
    """Yields the manifest and the executable of each test program."""
    for line in (TARGET / "rust-tests.json").read_text().splitlines():
        message = json.loads(line)
        if message["reason"] == "compiler-artifact" and message["profile"]["test"]:
            yield pathlib.Path(message["manifest_path"]), message["executable"]


def main() -> int:
    table = Table.read()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("area", choices=list(table.units))
    parser.add_argument("--ignored", action="store_true", help="run the ignored tests instead")
    parser.add_argument("texts", nargs="*", metavar="TEXT", help="only tests with one of these in their name")
    options = parser.parse_intermixed_args()
    flags = ["--ignored"] if options.ignored else []
    statuses = []
    for manifest, executable in sorted(programs()):
        package = tomllib.loads(manifest.read_text())["package"]["name"]
        listed = subprocess.check_output([executable, "--list", "--format=terse", *flags, *options.texts], text=True)
        names = [line.removesuffix(": test") for line in listed.splitlines()]
        if chosen := [name for name in names if table.area_of_test(package, name) == options.area]:
            print(f"Running {package}: {executable}", flush=True)
            environment = os.environ | {"CARGO_MANIFEST_DIR": str(manifest.parent)}
            done = subprocess.run([executable, "--exact", *flags, *chosen], cwd=manifest.parent, env=environment, check=False)
            statuses.append(done.returncode)
    if not statuses:
        print(f"no test of the area {options.area} matches")
    return int(not statuses or any(statuses))


if __name__ == "__main__":
    sys.exit(main())
