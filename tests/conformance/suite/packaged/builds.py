"""The SBOM, and the ways to get Millrace that need a build of their own."""
import json
import os
import pathlib
import re

from .. import families
from ..broker import ROOT
from ..releases import published
from ..report import Skipped, check, check_equal
from ..secured import run
from .common import (
    VERSION,
    build,
    from_conda,
    name_server,
    need_name_server,
    need_root,
    package,
    private_network,
    python,
    serves,
    with_file,
)

AARCH64, CROSS_RUST = "aarch64-unknown-linux-gnu", "1.96.0"
VALIDATE_SBOM = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(sys.stdin.read()))
"""


def cargo(home, *arguments, **environment):
    """Returns the target directory. Each run has a new one, because cargo assumes that a packaged version never changes."""
    target = home.parent / "target"
    build("cargo", *arguments, "--locked", "--target-dir", target, CARGO_PROFILE_DEV_DEBUG="0", CARGO_INCREMENTAL="0", **environment)
    return target


def sbom(home):
    path = package(home, "sbom", "*.cdx.json")
    run(python(), "-c", VALIDATE_SBOM, stdin=path.read_text())
    run("env", "-C", path.parent, "sha256sum", "--check", "SHA256SUMS")
    document = json.loads(path.read_text())
    references = {it["name"]: it["bom-ref"] for it in document["components"]}
    check_equal({"io-uring", "zstd-sys", *published(ROOT)} - {"millrace", *references}, set(), "missing crates")
    check_equal({"proptest", "kafka-protocol", "cc"} & set(references), set(), "crates that are not linked")
    edges = {it["ref"]: it["dependsOn"] for it in document["dependencies"]}
    check(references["ring"] in edges[references["rustls"]], "rustls does not depend on ring")


def tarball(home):
    need_root()
    need_name_server()
    prebuilt = os.environ.get("MILLRACE_STATIC_BIN")
    archive = package(home, "tarball", "*64.tar.gz", *(["--static-binary", os.path.abspath(prebuilt)] if prebuilt else []))
    run("tar", "-xf", archive, "--strip-components=1", "-C", home)
    check(VERSION in run("chroot", home, "/bin/millrace", "--version"), "the version, in a root without libraries")
    # Names must resolve whichever modules the machine names.
    (home / "nsswitch.conf").write_text("hosts: absent\n")
    with private_network(0), name_server(home, [("127.0.0.1", "broker.test")]) as resolver:
        prefix = with_file(home / "nsswitch.conf", "/etc/nsswitch.conf") + with_file(resolver, "/etc/resolv.conf")
        serves(home, home / "bin/millrace", prefix, "broker.test")


def shipped_deb(home):
    """The other cases package an existing binary. This one has the build that users install."""
    families.need("dpkg-shlibdeps", "dpkg-dev")
    profdata = pathlib.Path(run("rustc", "--print=target-libdir").strip()).parent / "bin/llvm-profdata"
    if not profdata.exists():
        llvm = re.search(r"LLVM version: (\d+)", run("rustc", "-vV"))[1]
        if not run("apt-cache", "search", "--names-only", f"^llvm-{llvm}$"):
            raise Skipped(f"needs llvm-profdata {llvm}: run `rustup component add llvm-tools`")
        profdata = families.need(f"llvm-profdata-{llvm}", f"llvm-{llvm}")
    build(ROOT / "scripts/package", "deb", "--profdata", profdata, "--out", home, "--uncompressed")
    [archive] = home.glob("millrace_*.deb")
    run("dpkg-deb", "--extract", archive, home)
    program = home / "usr/bin/millrace"
    check(program.stat().st_size < 40_000_000, f"the binary has {program.stat().st_size} bytes")
    serves(home, program)


def cargo_install(home):
    """Installs the last commit."""
    cargo(home, "install", "--debug", "--git", ROOT.as_uri(), "--root", home, "millrace")
    serves(home, home / "bin/millrace")


def cargo_package(home):
    """Cargo verifies each archive by building it against the other archives."""
    (home.parent / "target/debug/millrace").unlink(missing_ok=True)
    excluded = ("millrace-loadgen", "millrace-benches", "millrace-test-*")
    target = cargo(home, "package", "--allow-dirty", "--workspace", *(f"--exclude={it}" for it in excluded))
    check_equal({it.name for it in target.glob("package/*.crate")}, {f"{it}-{VERSION}.crate" for it in published(ROOT)}, "the archives")
    serves(home, target / "debug/millrace")


def aarch64(home):
    """qemu-user has no io_uring, so the broker falls back to epoll."""
    linker = families.need("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross")
    qemu, options = families.need("qemu-aarch64", "qemu-user"), []
    environment = {"CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER": linker}
    if not pathlib.Path(run("rustc", "--print=target-libdir", "--target", AARCH64).strip()).exists():
        # Without `rustup target add`, an older compiler from conda-forge builds the target's standard library.
        parts = ("rust", "rust-std-x86_64-unknown-linux-gnu", "rust-src")
        programs = from_conda("rust-aarch64", *(f"{it}={CROSS_RUST}" for it in parts))
        environment |= {"PATH": f"{programs}:{os.environ['PATH']}", "RUSTC_BOOTSTRAP": "1"}
        options = ["-Zbuild-std", "--ignore-rust-version"]
    target = cargo(home, "build", "-pmillrace", "--target", AARCH64, *options, **environment)
    serves(home, target / AARCH64 / "debug/millrace", [qemu, "-L", "/usr/aarch64-linux-gnu"])
