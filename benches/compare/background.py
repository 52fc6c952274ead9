"""Controls what runs beside a measurement: bare programs, and brokers that wait for their turn."""
import contextlib
import os
import pathlib
import subprocess
import sys
import warnings
from collections.abc import Iterable, Iterator, Sequence


@contextlib.contextmanager
def in_background(script: str, *arguments: object, prefix: Sequence[object] = ()) -> Iterator[None]:
    """Start a script of this directory, enter once it has printed a line, and wait for it to end."""
    command = [*prefix, sys.executable, pathlib.Path(__file__).with_name(script), *arguments]
    with subprocess.Popen([str(part) for part in command], stdout=subprocess.PIPE) as work:
        if not (work.stdout and work.stdout.readline()):
            raise SystemExit(f"{script} did not start")
        yield
    if work.returncode != 0:
        raise SystemExit(f"{script} failed")


def set_policies(pid: int, default: int, by_thread: dict[int, int]) -> dict[int, int]:
    """Set the scheduling policy of each thread of a process, and return the previous ones."""
    previous: dict[int, int] = {}
    for thread in map(int, os.listdir(f"/proc/{pid}/task")):
        with contextlib.suppress(ProcessLookupError):
            previous[thread] = os.sched_getscheduler(thread)
            os.sched_setscheduler(thread, by_thread.get(thread, default), os.sched_param(0))
    return previous


def set_idle(pid: int) -> dict[int, int]:
    """Give a process only the idle time of its cores. Only root can restore the policies that this returns."""
    return set_policies(pid, os.SCHED_IDLE, {})


@contextlib.contextmanager
def idled(pids: Iterable[int]) -> Iterator[None]:
    """Keep waiting brokers off the core. A JVM continues to compile after its turn."""
    with contextlib.ExitStack() as stack:
        for pid in pids:
            if os.geteuid() == 0:
                # Some of Millrace's threads use SCHED_BATCH.
                stack.callback(set_policies, pid, os.SCHED_OTHER, set_idle(pid))
            else:
                warnings.warn("without root, brokers that wait for their turn can slow the one that is measured", stacklevel=1)
        yield
