"""Starts, stops and kills one Millrace process."""
import os
import pathlib
import random
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request

from . import wire
from .report import check

ROOT = pathlib.Path(__file__).resolve().parents[3]
START_TIMEOUT_S = 60
STOP_TIMEOUT_S = 30
# What the client families expect of the broker they run against.
PROFILE = {
    "auto.create.topics.enable": "true", "num.partitions": "4", "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "1000",
}


def binary(name="millrace"):
    """$MILLRACE_BIN, or the release build of this checkout. loadgen is $MILLRACE_LOADGEN, or else beside the broker."""
    default = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release"
    broker = pathlib.Path(os.environ.get("MILLRACE_BIN", default / "millrace"))
    return broker if name == "millrace" else pathlib.Path(os.environ.get(f"MILLRACE_{name.upper()}", broker.with_name(name)))


# Ports that were found free and may not be in use yet.
GIVEN = set()
# Runs that share a machine can be given separate ranges.
FIRST_PORT, LAST_PORT = map(int, os.environ.get("MILLRACE_TEST_PORTS", "10000-31999").split("-"))


def free_address():
    """A port below those that the kernel gives to clients: a broker that is down must find its own again."""
    for _ in range(1000):
        port = random.randint(FIRST_PORT, LAST_PORT)
        if port in GIVEN:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            GIVEN.add(port)
            return f"127.0.0.1:{port}"
    raise RuntimeError(f"no free port between {FIRST_PORT} and {LAST_PORT}")


class Broker:
    """Invariant: at most one process per instance; `kill` and `stop` wait until it is gone."""

    def __init__(self, data_dir, settings=None, log_path=None, address=None, cores="0,1", prefix=()):
        self.data_dir = pathlib.Path(data_dir)
        self.settings = PROFILE if settings is None else settings
        self.log_path = pathlib.Path(log_path or self.data_dir.with_suffix(".log"))
        self.address = address or free_address()
        self.admin_address = free_address()
        self.cores = cores
        self.prefix = list(prefix)
        self.process = None
        self.arguments = []

    @property
    def pid(self):
        return self.process.pid

    def start(self):
        """Milliseconds from the spawn to the first Metadata reply."""
        return self.until_answering(self.spawn())

    def command(self):
        settings = [part for key, value in self.settings.items() for part in ("--set", f"{key}={value}")]
        return [str(binary()), "serve", "--data-dir", str(self.data_dir), "--listen", self.address,
                "--admin-listen", self.admin_address, "--cores", self.cores, *settings, *self.arguments]

    def outcome(self, verb):
        """The exit status and the output of `millrace VERB` with this broker's options."""
        program, _, *options = self.command()
        done = subprocess.run([*self.prefix, program, verb, *options], capture_output=True, text=True, timeout=60, check=False)
        return done.returncode, done.stdout + done.stderr

    def spawn(self):
        """Starts the process and waits for nothing; returns when that was."""
        command, started = [*self.prefix, *self.command()], time.monotonic()
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        return started

    def client(self, timeout_s=10):
        return wire.Connection(self.address, timeout_s)

    def until_answering(self, started):
        while True:
            try:
                with self.client(timeout_s=5) as connection:
                    connection.metadata([])
                    return (time.monotonic() - started) * 1000
            except (OSError, ValueError) as error:
                self._give_up_waiting(started, error)
            time.sleep(0.005)

    def _give_up_waiting(self, started, error):
        if self.process.poll() is not None:
            raise RuntimeError(f"the broker ended with status {self.process.returncode}:\n{self.log_tail()}")
        if time.monotonic() - started > START_TIMEOUT_S:
            self.kill()
            raise RuntimeError(f"no Metadata reply within {START_TIMEOUT_S} s ({error}):\n{self.log_tail()}")

    def kill(self):
        """As a crash does it: no warning."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        """A clean shutdown; returns the exit status. One that takes too long is killed and is an error."""
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired as slow:
            self.kill()
            raise RuntimeError(f"no end within {STOP_TIMEOUT_S} s of SIGTERM:\n{self.log_tail()}") from slow

    def admin(self, path):
        """Status and text of an answer of the admin port."""
        try:
            with urllib.request.urlopen(f"http://{self.admin_address}{path}", timeout=10) as reply:
                return reply.status, reply.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def close(self):
        """For a finally: whatever state it is in, afterwards it is gone."""
        if self.process is not None and self.process.poll() is None:
            self.kill()

    def log_tail(self, lines=30):
        if not self.log_path.exists():
            return ""
        return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])

    def until_logged(self, *texts):
        """A thread of its own writes the log, so a line can appear after the response that it belongs to."""
        deadline = time.monotonic() + 30
        while missing := [text for text in texts if text not in self.log_path.read_text(errors="replace")]:
            check(time.monotonic() < deadline, f"the log lacks {missing}:\n{self.log_tail()}")
            time.sleep(0.02)
