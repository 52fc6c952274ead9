"""The common options of scripts/bench, for benchmarks that start their brokers with the conformance suite. Those brokers use all cores."""
import argparse
import os
import pathlib
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]


def parse_and_build(parser: argparse.ArgumentParser) -> argparse.Namespace:
    parser.add_argument("--no-build", action="store_true")
    parser.add_argument("--work-dir", type=pathlib.Path, help="a directory on the disk to be measured")
    parser.add_argument("--results", type=pathlib.Path, default=ROOT / "bench-results", help="where the results go")
    for binary in ("loadgen", "millrace"):
        parser.add_argument(f"--{binary}", type=pathlib.Path, help=f"another {binary} binary")
    options = parser.parse_args()
    if not options.no_build and "MILLRACE_BIN" not in os.environ:
        subprocess.run(["cargo", "build", "--release", "--locked", "-p", "millrace", "-p", "millrace-loadgen"], cwd=ROOT, check=True)
    for variable, path in (("MILLRACE_BIN", options.millrace), ("MILLRACE_LOADGEN", options.loadgen)):
        if path:
            os.environ[variable] = str(path.resolve())
    if options.work_dir:
        options.work_dir.mkdir(parents=True, exist_ok=True)
        tempfile.tempdir = str(options.work_dir.resolve())
    options.results.mkdir(parents=True, exist_ok=True)
    return options
