"""Cases of command-line: a broker whose standard error is closed, full, stuck or read by a machine serves and ends as usual."""
import fcntl
import json
import os
import pathlib
import pty
import signal
import struct
import subprocess
import time

from . import wire
from .broker import START_TIMEOUT_S, STOP_TIMEOUT_S, binary, free_address
from .report import check, check_equal

FIND_COORDINATOR, JOIN_GROUP, LEAVE_GROUP, INCREMENTAL_ALTER_CONFIGS = 10, 11, 13, 44
TOPIC, BROKER, BROKER_LOGGER = 2, 4, 8
MIB = 1 << 20


class Served:
    """One broker with this standard error, in a directory of its own."""

    def __init__(self, directory, stderr, *arguments, prefix=(), **options):
        self.address = free_address()
        command = [*prefix, binary(), "serve", "--data-dir", directory, "--listen", self.address, "--admin-listen", "", *arguments]
        self.process = subprocess.Popen([*map(str, command)], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=stderr,
                                        **options)

    def __enter__(self):
        self.wait_for(self.address)
        return self

    def wait_for(self, address):
        """Listeners open one after another."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                self.answers(address)
                return
            except OSError:
                check(self.process.poll() is None, f"ended with status {self.process.returncode}")
                check(time.monotonic() < deadline, "no Metadata reply")
                time.sleep(0.01)

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def answers(self, address=None):
        with wire.Connection(address or self.address) as connection:
            connection.metadata([])

    def provoke_lines(self, count):
        """A connection that sends nonsense is a line in the log."""
        for _ in range(count):
            with wire.Connection(self.address) as connection:
                connection.send(b"\xff\xff\xff\xff")
                try:
                    check_equal(connection.socket.recv(1), b"", "the reply to nonsense")
                except ConnectionError:
                    pass

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(STOP_TIMEOUT_S)


class StandardError:
    """The cases; each starts its own broker."""

    def __init__(self, directory):
        self.directory = pathlib.Path(directory)

    def _serves_to_the_end(self, name, stderr, *arguments):
        with Served(self.directory / name, stderr, *arguments) as served:
            served.provoke_lines(20)
            served.answers()
            check_equal(served.stop(), 0, "exit status")

    def closed(self):
        """Nobody reads the pipe any more."""
        reader, writer = os.pipe()
        os.close(reader)
        try:
            self._serves_to_the_end("closed", writer)
            self._serves_to_the_end("closed-json", writer, "--log-format", "json")
        finally:
            os.close(writer)

    def full(self):
        """The disk under the log has no room."""
        with open("/dev/full", "wb") as full:
            self._serves_to_the_end("full", full)

    def stuck(self):
        """A pipe that is not read holds up neither the shards nor the end; when it is read again, all waiting lines come."""
        reader, writer = os.pipe()
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
        try:
            with Served(self.directory / "stuck", writer) as served:
                served.provoke_lines(200)
                for _ in range(20):
                    served.answers()
                text = b""
                while text.count(b"closing connection") < 200:
                    part = os.read(reader, 1 << 16)
                    check(part, "the pipe ended")
                    text += part
                served.provoke_lines(200)
                started = time.monotonic()
                check_equal(served.stop(), 0, "exit status")
                return f"ended {time.monotonic() - started:.1f} s after SIGTERM"
        finally:
            os.close(reader)
            os.close(writer)

    def last_lines(self):
        """What was logged right before the end is there."""
        path = self.directory / "last-lines.log"
        with open(path, "wb") as log, Served(self.directory / "last-lines", log) as served:
            served.provoke_lines(50)
            check_equal(served.stop(), 0, "exit status")
        text = path.read_text()
        check_equal(text.count("closing connection"), 50, "lines")
        check("shut down" in text.splitlines()[-1], f"the last line is {text.splitlines()[-1:]}")
        check("\x1b" not in text, "colours in a file")

    def machine_readable(self):
        """With --log-format json every line is an object, those of the start, the end and a refused start too."""
        path = self.directory / "json.log"
        with open(path, "wb") as log, Served(self.directory / "json", log, "--log-format", "json") as served:
            refused = subprocess.run([binary(), "--log-format", "json", "--data-dir", self.directory / "other", "--listen",
                                      served.address, "--admin-listen", ""], capture_output=True, text=True, timeout=20, check=False)
            check_equal(served.stop(), 0, "exit status")
        lines = [json.loads(line) for line in path.read_text().splitlines()]
        started, = [line for line in lines if line["message"] == "started"]
        check_equal(started["listening"], served.address, "where it listens")
        check(refused.returncode == 1, f"exit status {refused.returncode}")
        check(served.address in [json.loads(line) for line in refused.stderr.splitlines()][-1]["error"], refused.stderr)

    def levels(self):
        """A bad level is refused with the good ones; millrace is all of ours; a level changes while the broker runs."""
        for level in ("nonsense=debug", "storage=loud", "verbose"):
            done = subprocess.run([binary(), "--data-dir", self.directory / "levels", "--log-level", level], capture_output=True,
                                  text=True, timeout=20, check=False)
            check_equal(done.returncode, 1, "exit status")
            check("--log-level" in done.stderr and "debug" in done.stderr, done.stderr)
        path = self.directory / "levels.log"
        with open(path, "wb") as log, Served(self.directory / "levels", log, "--log-level", "millrace=warn") as served:
            served.provoke_lines(1)
            served.answers()
            alter(served, BROKER_LOGGER, "1", "broker", "INFO")
            served.provoke_lines(1)
            alter(served, BROKER_LOGGER, "1", "broker", "ERROR")
            served.provoke_lines(1)
            check_equal(served.stop(), 0, "exit status")
        check_equal(path.read_text().count("closing connection"), 1, "lines")

    def colours(self):
        """A terminal gets some, unless NO_COLOR says otherwise."""
        for environment, expected in (({}, True), ({"NO_COLOR": "1"}, False)):
            ours, theirs = pty.openpty()
            try:
                plain = {key: value for key, value in os.environ.items() if key != "NO_COLOR"}
                with Served(self.directory / "colours", theirs, env=plain | environment) as served:
                    check_equal(served.stop(), 0, "exit status")
                check_equal(b"\x1b[" in os.read(ours, 1 << 16), expected, f"colours with {environment}")
            finally:
                os.close(ours)
                os.close(theirs)

    def what_happened(self):
        """Whoever wonders later finds what was set, who left a group and why, and what retention has removed."""
        path = self.directory / "happened.log"
        given = ["--set", "log.retention.ms=7200000", "--set", "group.initial.rebalance.delay.ms=0"]
        with open(path, "wb") as log, Served(self.directory / "happened", log, *given) as served:
            alter(served, BROKER, "1", "log.retention.ms", "3600000")
            with wire.Connection(served.address) as connection:
                check_equal(connection.create_topic("old", 1, {"segment.bytes": str(MIB)}), wire.NONE, "create")
                connection.wait_for_leaders("old", 1)
                for _ in range(4):
                    batch = wire.record_batch([(None, bytes(MIB - 1000))])
                    check_equal(connection.produce("old", 0, batch)[0], wire.NONE, "produce")
                alter(served, TOPIC, "old", "retention.bytes", str(MIB))
                member = join_group(connection, "readers")
                connection.request(LEAVE_GROUP, 1, wire.string("readers") + wire.string(member))
                deadline = time.monotonic() + 10
                while connection.list_offset("old", 0, -2)[2] == 0:
                    check(time.monotonic() < deadline, "retention removes nothing")
                    time.sleep(0.05)
            check_equal(served.stop(), 0, "exit status")
        lines = path.read_text().splitlines()
        for words in (
            ["settings that are not defaults", "log.retention.ms=7200000"],
            ["a dynamic setting overrides the value given at startup", "log.retention.ms", "3600000", "7200000"],
            ["segments removed", "old-0"],
            ["member removed from its group", "readers", member, "why="],
        ):
            found = [line for line in lines if all(word in line for word in words)]
            check_equal(len(found), 1, f"lines with {words}")

    def cases(self):
        return [
            ("standard error closed", self.closed), ("standard error full", self.full), ("standard error stuck", self.stuck),
            ("the last lines", self.last_lines), ("JSON", self.machine_readable), ("log levels", self.levels),
            ("colours", self.colours), ("what happened", self.what_happened),
        ]


def alter(served, kind, name, key, value):
    """Sets one setting of a resource."""
    change = wire.string(key) + b"\0" + wire.string(value)
    resource = struct.pack(">b", kind) + wire.string(name) + wire.array([change])
    with wire.Connection(served.address) as connection:
        reader = connection.request(INCREMENTAL_ALTER_CONFIGS, 0, wire.array([resource]) + b"\0")
    reader.int32()
    results = reader.array(lambda: (reader.int16(), reader.string(), reader.int8(), reader.string()))
    check_equal(results[0][0], 0, f"setting {key}: {results}")


def join_group(connection, group):
    """The id of a new member, the only one."""
    timeouts = struct.pack(">ii", 30_000, 30_000)
    protocols = wire.array([wire.string("range") + wire.blob(b"")])
    body = wire.string(group) + timeouts + wire.string("") + wire.string("consumer") + protocols
    deadline = time.monotonic() + 10
    while True:
        # Whoever asks for the first coordinator has its topic created.
        connection.request(FIND_COORDINATOR, 0, wire.string(group))
        reader = connection.request(JOIN_GROUP, 2, body)
        _, error, _, _, _, member = (reader.int32(), reader.int16(), reader.int32(), reader.string(), reader.string(),
                                     reader.string())
        if error == wire.NONE:
            return member
        check(time.monotonic() < deadline, f"join: error {error}")
        time.sleep(0.05)
