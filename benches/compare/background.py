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


def set_idle(pid: int, is_idle: bool) -> None:
    """Give a process only the idle time of its cores, or undo that."""
    for thread in os.listdir(f"/proc/{pid}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread), os.SCHED_IDLE if is_idle else os.SCHED_OTHER, os.sched_param(0))


@contextlib.contextmanager
def idled(pids: Iterable[int]) -> Iterator[None]:
    """Keep waiting brokers off the core. A JVM continues to compile after its turn."""
    with contextlib.ExitStack() as stack:
        for pid in pids:
            if os.geteuid() == 0:
                set_idle(pid, True)
                stack.callback(set_idle, pid, False)
            else:
                warnings.warn("without root, brokers that wait for their turn can slow the one that is measured", stacklevel=1)
        yield
