"""Follows a page of the manual as a reader would: runs its code blocks in order, in one directory, on the default ports."""
import contextlib
import dataclasses
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys
import time

from . import families
from .broker import binary
from .java_tools import SCRIPTS
from .report import Failure, check

TIMEOUT_S = 120
PROGRAMS = {"sh": "block.sh", "python": "block.py", "java": "Block.java"}
# Every host of the manual is this one, and its system directories are in the reader's.
REPLACEMENTS = {
    "kafka1 kafka2 kafka3": "localhost", "kafka1": "localhost", "broker.example": "localhost",
    "rabbitmq.example.com": "localhost", "sudo install -o millrace": "install",
    "/etc/millrace": "{home}/etc", "/var/lib/millrace": "{home}/lib", "/var/log/millrace": "{home}/log",
}


@dataclasses.dataclass(frozen=True)
class Step:
    """What the text around a block tells a reader to do. Without any of it, the block must exit with 0."""

    skip: str = ""  # Why the block is not run.
    slow: bool = False  # It depends on a block that starts a JVM.
    stop: bool = False  # First ends the blocks that keep running.
    given: str = ""  # Commands that create what the block assumes.
    wait: str = ""  # A command that is repeated before the block, until it succeeds.
    replace: tuple[str, str] = ("", "")
    stdin: str = ""
    keeps_running: bool = False  # It runs until Ctrl-C.
    repeat: bool = False  # It shows the result of background work, so it is repeated until it does.
    prints: tuple[str, ...] = ()  # Output that the page does not show. The block runs once for each.
    append_to: str = ""  # The file that a block of settings belongs in.
    restart: bool = False  # Afterwards restarts the blocks that keep running.
    then: str = ""  # A command that is repeated after the block, until it succeeds.


def needs_jvm(block):
    return block.language == "java" or any(script in block.text for script in SCRIPTS)


def install_clients(directory, with_jvm):
    """Returns the environment in which the manual's programs are found."""
    for program, package in (("kcat", "kcat"), ("mosquitto_pub", "mosquitto-clients"), ("curl", "curl"), ("openssl", "openssl")):
        families.need(program, package)
    programs = {"millrace": [binary().resolve()], "python": [sys.executable]}
    if with_jvm:
        programs |= {script: families.tool_process(main) for script, main in SCRIPTS.items()}
        programs["run-java"] = families.platform("-Djava.io.tmpdir=.")
    directory.mkdir()
    for name, command in programs.items():
        (directory / name).write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        (directory / name).chmod(0o755)
    venvs = [pathlib.Path(families.python("", variant)[0]).parents[1] for variant in ("", "-amqp", "-mqtt")]
    libraries = [str(next(venv.glob("lib/python*/site-packages"))) for venv in venvs]
    return {"PATH": f"{directory}:{os.environ['PATH']}", "PYTHONPATH": ":".join(libraries), "PYTHONUNBUFFERED": "1",
            "LANG": "C.UTF-8"}


def matches(expected, output):
    """Compares word by word and line by line. `...` stands for any text."""
    def normal(text):
        return "\n".join(" ".join(line.split()) for line in text.strip().splitlines())
    return re.fullmatch(".*".join(map(re.escape, normal(expected).split("..."))), normal(output), re.DOTALL) is not None


class Job:
    """One run of a block, in a process group of its own."""

    def __init__(self, command, directory, environment, stdin):
        self.arguments = command, directory, environment, stdin
        self.stdout, self.stderr, typed = (command[-1].with_name(name) for name in ("stdout", "stderr", "stdin"))
        typed.write_text(stdin)
        with typed.open() as keys, self.stdout.open("w") as stdout, self.stderr.open("w") as stderr:
            self.process = subprocess.Popen(command, cwd=directory, env=environment, stdin=keys, stdout=stdout, stderr=stderr,
                                            start_new_session=True)

    def output(self):
        """Standard output, and a broker's banner, which is between the log lines on standard error."""
        banner = re.search(r"^Millrace \d.*\n(  .*\n)+", self.stderr.read_text(errors="replace"), re.MULTILINE)
        return self.stdout.read_text(errors="replace") + (banner[0] if banner else "")

    def describe(self):
        status = self.process.poll()
        state = "still runs" if status is None else f"ended with {status}"
        source = self.arguments[0][-1].read_text()
        return f"{source}\n{state}, and printed:\n{self.output()[-3000:]}{self.stderr.read_text(errors='replace')[-2000:]}"

    def finish(self):
        try:
            return self.process.wait(TIMEOUT_S) == 0
        except subprocess.TimeoutExpired:
            raise Failure(self.describe()) from None
        finally:
            self.signal(signal.SIGKILL)

    def signal(self, number):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def stop(self):
        # A shell waits for its command after SIGINT, so that a broker's ports are free on return.
        self.signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(30)
        self.signal(signal.SIGKILL)
        self.process.wait()


class Reader(contextlib.AbstractContextManager):
    """Variables that a shell block exports apply to the blocks after it."""

    def __init__(self, home, environment):
        self.home, self.environment = home, {**environment, "HOME": str(home)}
        self.running, self.job_count = [], 0
        for name in ("etc", "lib", "log"):
            (home / name).mkdir(parents=True)

    def __exit__(self, *_):
        self._stop()

    def follow(self, block, step):
        if step.stop:
            self._stop()
        if step.given:
            self._run("sh", step.given)
        if step.wait:
            self._run("sh", step.wait, repeat=True)
        check(step.replace[0] in block.text, f"the block does not contain {step.replace[0]}")
        text = block.text.replace(*step.replace)
        if step.append_to:
            with (self.home / step.append_to).open("a") as file:
                file.write("\n" + self._localize(text))
        elif step.keeps_running:
            self._leave_running(self._start(block.language, text, step.stdin), next(iter(step.prints), block.output))
        else:
            for expected in step.prints or [block.output]:
                self._run(block.language, text, expected, step.stdin, step.repeat)
        if step.restart:
            self.running = [Job(*job.arguments) for job in self._stop()]
        if step.then:
            self._run("sh", step.then, repeat=True)
        self._check_running()

    def _localize(self, text):
        for written, local in REPLACEMENTS.items():
            text = text.replace(written, local.format(home=self.home))
        return text

    def _start(self, language, text, stdin):
        self.job_count += 1
        source = self.home / f".job{self.job_count}" / PROGRAMS[language]
        source.parent.mkdir()
        source.write_text(self._localize(text))
        shell = ["bash", "-e", "-o", "pipefail", "-c", '. "$0"; env -0 > "$0.env"']
        interpreter = {"sh": shell, "python": ["python"], "java": ["run-java"]}[language]
        return Job([*interpreter, source], self.home, self.environment, stdin)

    def _run(self, language, text, expected=None, stdin="", repeat=False):
        deadline = time.monotonic() + TIMEOUT_S * repeat
        while not ((job := self._start(language, text, stdin)).finish() and matches(expected or "...", job.output())):
            self._check_running()
            check(time.monotonic() < deadline, job.describe() + (f"\nexpected:\n{expected}" if expected else ""))
            time.sleep(0.2)
        if language == "sh":
            variables = job.stdout.with_name("block.sh.env").read_text().split("\0")
            self.environment = dict(variable.split("=", 1) for variable in variables if variable)

    def _leave_running(self, job, expected):
        self.running.append(job)
        deadline = time.monotonic() + TIMEOUT_S
        while not matches(expected or "...", job.output()):
            self._check_running()
            check(time.monotonic() < deadline, f"{job.describe()}\nexpected:\n{expected}")
            time.sleep(0.05)

    def _check_running(self):
        for job in self.running:
            check(job.process.poll() is None, job.describe())

    def _stop(self):
        stopped, self.running = self.running, []
        for job in reversed(stopped):
            job.stop()
        return stopped
