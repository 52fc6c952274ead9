"""A control group that limits processes, of version 1 or 2, whichever the machine has. Needs root."""
import os
import pathlib
import time

from .report import Skipped

GROUPS = pathlib.Path("/sys/fs/cgroup")
# Where a controller's limit stands in version 1 and in version 2: bytes, microseconds of each 100,000.
LIMITS = {"memory": ("memory.limit_in_bytes", "memory.max"), "cpu": ("cpu.cfs_quota_us", "cpu.max"), "pids": ("pids.max", "pids.max")}


def _place(controller):
    """The group below which ours are made, and the name of its limit."""
    in_version_1, in_version_2 = LIMITS[controller]
    if (GROUPS / "cgroup.controllers").exists():
        if controller in (GROUPS / "cgroup.subtree_control").read_text().split():
            return GROUPS, in_version_2
    elif (GROUPS / controller).exists():
        return GROUPS / controller, in_version_1
    raise Skipped(f"no {controller} controller in {GROUPS}")


class ControlGroup:
    """Invariant: gone after `close`, which wants the processes in it to have ended."""

    def __init__(self, controller, limit):
        if os.geteuid() != 0:
            raise Skipped("needs root")
        parent, name = _place(controller)
        self.path = parent / f"millrace-test-{os.getpid()}"
        try:
            self.path.mkdir()
            (self.path / name).write_text(str(limit))
        except OSError as error:
            raise Skipped(f"no control group can be made: {error}") from error

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def prefix(self):
        """What a command has to start with to run in the group."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def close(self):
        for _ in range(100):
            try:
                self.path.rmdir()
                return
            except OSError:
                time.sleep(0.05)
        self.path.rmdir()
