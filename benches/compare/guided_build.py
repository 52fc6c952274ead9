"""Builds the broker with profile-guided optimization: an instrumented build, a minute of load on loopback, and the final build.

Needs an llvm-profdata of the compiler's LLVM version (`rustup component add llvm-tools`, or --profdata). Prints the binary's path.
"""
# The modules that bench-compare shares with this one have no annotations.
# mypy: allow-untyped-calls
import argparse
import pathlib
import shutil
import subprocess

from dist_build import bundled_profdata, compile_broker
from paired import ROOT, Build
from request_costs import LOADS
from tools import Tools, add_arguments

SECONDS = 2
CODECS = ["none", "lz4", "zstd"]


def train(build: Build) -> None:
    """Run each load. A broker writes its profile when it stops."""
    def run(broker: Build, mode: str, *arguments: object) -> None:
        if failure := build.tools.loadgen(mode, broker, ["--topic", "load", "--duration", SECONDS, *arguments]).get("failed"):
            raise SystemExit(failure)

    build.cores = f"{build.tools.broker_core},{build.tools.client_core}"
    for load in LOADS.values():
        with build.cluster(load.replicas) as brokers:
            first = brokers[0]
            first.create("load", load.partitions, replicas=load.replicas)
            run(first, "produce", *load.arguments)
            run(first, "consume", "--no-verify")
            run(first, "e2e", "--rate", 3000)
            for codec in CODECS:
                run(first, "e2e", "--rate", 20_000, "--record-size", 200, "--batch-bytes", "16k", "--compression", codec)
            for broker in brokers:
                broker.stop()
    train_queues(build)


def train_queues(build: Build) -> None:
    """The compiler optimizes code for size if no load ran it, so every protocol needs one."""
    amqp = f"127.0.0.1:{build.port + 2}"
    mqtt = f"127.0.0.1:{build.port + 3}"
    build.flags = ["--amqp-listen", amqp, "--mqtt-listen", mqtt]
    loads = [
        *(["amqp", "--address", amqp, "--queue=loadgen-0", *more] for more in ([], ["--rate=3000"], ["--confirms=0", "--prefetch=0"])),
        *(["mqtt", "--address", mqtt, *more] for more in (["--subscribers=4"], ["--qos=1", "--persistent"], ["--qos=2", "--persistent"])),
        ["share", "--bootstrap", build.bootstrap, "--topic=load"],
    ]
    with build.fresh():
        build.create("load", 4)
        build.tools.loadgen_text(["amqp-queues", "--address", amqp, "--count=1"])
        for load in loads:
            build.tools.loadgen_text([*load, "--duration", SECONDS])
        build.stop()


def main() -> None:
    parser = argparse.ArgumentParser(prog="build-pgo", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--profdata", type=pathlib.Path, help="llvm-profdata, if it is not the toolchain's")
    parser.add_argument("--train-only", action="store_true", help="skip the final build, and print the profile's path")
    add_arguments(parser)
    options = parser.parse_args()
    profdata = options.profdata or bundled_profdata()
    if not profdata.exists():
        parser.error(f"{profdata} does not exist; run `rustup component add llvm-tools`")
    tools = Tools(ROOT, options)
    if not options.no_build:
        tools.build(["millrace-loadgen"])
    home = tools.release.parent.resolve() / "pgo"
    raw, merged = home / "raw", home / "merged.profdata"
    instrumented = compile_broker(home / "instrumented", [f"-Cprofile-generate={raw}"])
    shutil.rmtree(raw, ignore_errors=True)
    train(Build(tools, options.port, "instrumented", instrumented))
    subprocess.run([profdata, "merge", "-o", merged, raw], check=True)
    print(merged if options.train_only else compile_broker(home / "guided", [f"-Cprofile-use={merged}"]))


if __name__ == "__main__":
    main()
