"""An ext4 file system in memory with a cloud volume's limits on operations and bandwidth. Needs root and the blkio controller of cgroup v1.

That controller limits the device for every process and for the kernel's writeback, so Kafka is limited too. It grants its budget in
periods of 100 ms, and adds no latency of its own; a real volume takes about 1 ms for each write.
"""
import argparse
import contextlib
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

THROTTLE = pathlib.Path("/sys/fs/cgroup/blkio")
REQUEST_KIB = 256


def add_volume_arguments(parser: argparse.ArgumentParser) -> None:
    def positive(text: str) -> int:
        if int(text) <= 0:
            raise ValueError(text)
        return int(text)

    parser.add_argument("--iops", type=positive, default=3000, help="the volume's operations a second")
    parser.add_argument("--mib", type=positive, default=125, help="the volume's bandwidth in MiB/s")
    parser.add_argument("--gib", type=positive, default=10, help="the volume's size, which is taken from memory")


def set_limits(block: pathlib.Path, operations: int, bytes_per_second: int) -> None:
    """0 removes a limit."""
    number = (block / "dev").read_text().strip()
    for direction in ("read", "write"):
        for unit, value in (("iops", operations), ("bps", bytes_per_second)):
            (THROTTLE / f"blkio.throttle.{direction}_{unit}_device").write_text(f"{number} {value}")


@contextlib.contextmanager
def limited_volume(directory: pathlib.Path, gib: int, operations: int, bytes_per_second: int) -> Iterator[None]:
    if not (THROTTLE / "blkio.throttle.write_bps_device").exists():
        raise SystemExit("a simulated volume needs the blkio controller of cgroup v1; use --real with a --work-dir on a real volume")
    with contextlib.ExitStack() as stack:
        with tempfile.NamedTemporaryFile(dir="/dev/shm") as image:
            # The first touch of a page is slow in a virtual machine. With fallocate, that would happen during the measured writes.
            subprocess.run(["dd", "if=/dev/zero", f"of={image.name}", "bs=1M", f"count={gib << 10}", "status=none"], check=True)
            device = subprocess.check_output(["losetup", "--find", "--show", image.name], text=True).strip()
        stack.callback(subprocess.run, ["losetup", "-d", device], check=False)
        block = pathlib.Path("/sys/block", pathlib.Path(device).name)
        # A volume has no volatile cache, and splits large requests.
        for name, value in (("write_cache", "write through"), ("max_sectors_kb", str(REQUEST_KIB))):
            setting = block / "queue" / name
            stack.callback(setting.write_text, setting.read_text())
            setting.write_text(value)
        subprocess.run(["mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device], check=True)
        subprocess.run(["mount", device, directory], check=True)
        # The kernel closes the files of a killed broker a little later.
        stack.callback(subprocess.run, ["umount", "--lazy", str(directory)], check=False)
        set_limits(block, operations, bytes_per_second)
        stack.callback(set_limits, block, 0, 0)
        yield
