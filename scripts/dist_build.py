"""Compiles the broker for scripts/package and scripts/build-pgo. A recorded profile matches only a build with the same settings."""
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def rustc_print(subject: str) -> str:
    return subprocess.check_output(["rustc", "--print", subject], cwd=ROOT, text=True).strip()


def bundled_profdata() -> Path:
    """Where `rustup component add llvm-tools` puts llvm-profdata."""
    return Path(rustc_print("target-libdir")).parent / "bin/llvm-profdata"


def folding_flags() -> list[str]:
    """Makes the linker keep one of several identical functions, where rustc links with its own lld."""
    has_lld = (Path(rustc_print("target-libdir")).parent / "bin/gcc-ld/ld.lld").exists()
    return ["-Clink-arg=-Wl,--icf=all"] if has_lld and rustc_print("host-tuple") == "x86_64-unknown-linux-gnu" else []


def compile_broker(directory: Path, flags: Sequence[str], binary_flags: Sequence[str] = ()) -> Path:
    """`flags` apply to every crate. `binary_flags` apply to the last one, so builds that differ only in them share their libraries."""
    # With an explicit target, build scripts and macros are compiled without the flags.
    host = rustc_print("host-tuple")
    command = ["cargo", "rustc", "--profile", "dist", "--locked", "-p", "millrace", "--bin", "millrace", "--target", host]
    encoded = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), *flags])
    subprocess.run([*command, "--target-dir", str(directory), "--", *folding_flags(), *binary_flags], cwd=ROOT, check=True,
                   env={**os.environ, "CARGO_ENCODED_RUSTFLAGS": encoded} if flags else None)
    return directory / host / "dist/millrace"
