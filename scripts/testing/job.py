"""Runs one step in a session of its own, and reads its result."""
import contextlib
import dataclasses
import functools
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time

from table import ROOT, Step

TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
LOGS = TARGET / "test-logs"
# Below the ports that the kernel gives to clients.
PORTS = range(10000, 32000)
# After SIGTERM, the Python tools need this long at most to kill their brokers and unmount their disks.
GRACE_S = 60
# The kernel may schedule each session as a group, and then the priority of a process counts only within its session.
IDLE = "{ echo 19 >/proc/self/autogroup; } 2>/dev/null; chrt --idle --pid 0 $$"


@dataclasses.dataclass(frozen=True)
class Result:
    verdict: str
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    seconds: float = 0
    cpu_seconds: float = 0

    @classmethod
    def of(cls, log: str, status: int, may_skip_all: bool) -> Result:
        """Adds up the counts of cargo test and the lines `N passed, N failed`. A step without any counts as one case."""
        rows = re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed()", log, re.MULTILINE)
        rows += re.findall(r"^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?$", log, re.MULTILINE)
        passed, failed, skipped = (sum(int(row[column] or 0) for row in rows) for column in range(3))
        if status or failed:
            return cls("FAILED", passed, max(failed, 1), skipped)
        if skipped and not passed and not may_skip_all:
            return cls("FAILED (every case was skipped)", 0, 1, skipped)
        return cls("ok", passed if passed or skipped else 1, 0, skipped)


@functools.cache
def private_mounts() -> list[str]:
    """A command prefix that hides a step's mounts. Another step that copied them would keep its file systems mounted."""
    prefix = ["unshare", "--mount"]
    return prefix if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode == 0 else []


def variables_of(process: pathlib.Path) -> list[bytes]:
    """During execve a process shows neither arguments nor variables. Kernel threads and zombies have no `exe`."""
    for _ in range(500):
        if variables := (process / "environ").read_bytes():
            return variables.split(b"\0")
        if (process / "cmdline").read_bytes() or not (process / "exe").exists():
            break
        time.sleep(0.01)
    return (process / "environ").read_bytes().split(b"\0")


class Job:
    """Each slot of `slots` has its own range of ports."""

    def __init__(self, step: Step, arguments: list[str], slot: int, slots: int) -> None:
        self.step = step
        self.slot = slot
        self.log = LOGS / f"{step.name}.log"
        self.home = TARGET / "test-tmp" / step.name
        self.home.mkdir(parents=True, exist_ok=True)
        width = len(PORTS) // slots
        ports = PORTS[slot * width:][:width]
        self.identity = f"{step.name}-{os.getpid()}"
        environment = os.environ | {
            "TMPDIR": str(self.home), "MILLRACE_TEST_PORTS": f"{ports[0]}-{ports[-1]}", "MILLRACE_TEST_STEP": self.identity,
        }
        lines = [IDLE if step.idle else "", "status=0", *(f'{line} "$@" || status=1' for line in step.run), "exit $status"]
        command = [*private_mounts(), "bash", "-u", "-o", "pipefail", "-c", "\n".join(lines), step.name, *arguments]
        self.started = time.monotonic()
        self.stopped: float | None = None
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            start_new_session=True)

    def stop(self) -> None:
        if self.stopped is None:
            self.stopped = time.monotonic()
            self._signal(signal.SIGTERM)

    def poll(self) -> Result | None:
        """Returns the result once the step has ended, and with it every process that it started."""
        now = time.monotonic()
        if now - self.started > self.step.limit_s:
            self.stop()
        if self.stopped is not None and now - self.stopped > GRACE_S:
            self._signal(signal.SIGKILL)
        if self.process.returncode is None:
            pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
            if not pid:
                return None
            self.process.returncode = os.waitstatus_to_exitcode(status)
            self.cpu_seconds = usage.ru_utime + usage.ru_stime
        if self.stopped is not None and now - self.stopped <= GRACE_S and self._signal(0):
            return None
        self._signal(signal.SIGKILL)
        self._kill_strays()
        result = Result.of(self.log.read_text(errors="replace"), self.process.returncode, os.environ.get("CI") != "true")
        if result.verdict == "ok":
            shutil.rmtree(self.home, ignore_errors=True)
        verdict = result.verdict if self.stopped is None else "FAILED (stopped)"
        return dataclasses.replace(result, verdict=verdict, seconds=now - self.started, cpu_seconds=self.cpu_seconds)

    def _kill_strays(self) -> None:
        """Kills processes that left the step's group. They still have the variable that names the step."""
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if os.fsencode(f"MILLRACE_TEST_STEP={self.identity}") in variables_of(process):
                    os.kill(int(process.name), signal.SIGKILL)

    def _signal(self, number: int) -> bool:
        """Returns whether the step's process group still exists."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)
            return True
        return False
