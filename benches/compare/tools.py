"""Paths, pinning and the calls of loadgen and of the bare appender."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

import paced_device
from profiles import profiled

# A disk is at rest while less than this is written or discarded in so many seconds; Kafka removes files a second late.
REST_BYTES = 1 << 20
REST_SECONDS = 2
REST_SECONDS_MAX = 120
SECTOR_BYTES = 512


def add_arguments(parser):
    """The options that every script with a broker under load has."""
    parser.add_argument("--no-build", action="store_true")
    parser.add_argument("--profile", action="store_true", help="write profiles.md about every timed load on Millrace; needs perf")
    parser.add_argument("--port", type=int, default=19700)
    parser.add_argument("--broker-core", default="0")
    parser.add_argument("--client-core", default="1")
    parser.add_argument("--work-dir", help="a directory on the disk to be measured; only its subdirectory bench-compare is used")
    parser.add_argument("--results", help="where the results go")
    for binary in ("loadgen", "millrace", "appender"):
        parser.add_argument(f"--{binary}", help=f"another {binary} binary")


class Tools:
    """What a comparison runs with."""

    def __init__(self, root, options):
        # Brokers have sessions of their own, and are only stopped if the script unwinds.
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
        self.root = pathlib.Path(root)
        target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", self.root / "target"))
        self.release = target / "release"
        self.loadgen_bin = pathlib.Path(options.loadgen or self.release / "loadgen")
        self.appender_bin = pathlib.Path(options.appender or self.release / "dsync_appender")
        self.millrace = pathlib.Path(options.millrace or self.release / "millrace")
        self.is_other_binary = bool(options.millrace)
        self.profile = options.profile
        self.broker_core = options.broker_core
        self.client_core = options.client_core
        # Benchmarks delete directories with names such as `kafka` in it, and may mount a volume over it.
        self.work_dir = pathlib.Path(options.work_dir or target, "bench-compare").resolve()
        self.work_dir.mkdir(parents=True, exist_ok=True)
        self.results = pathlib.Path(options.results or self.root / "bench-results").resolve()
        self.results.mkdir(parents=True, exist_ok=True)

    def build(self, packages):
        """Builds what is measured and what measures."""
        arguments = [part for package in packages for part in ("-p", package)]
        subprocess.run(["cargo", "build", "--release", "--quiet", "--locked", *arguments], cwd=self.root, check=True)

    def rest(self):
        """Returns when next to nothing is written to the disk or discarded there: what goes on behind a row would be measured with
        the next one."""
        device = os.stat(self.work_dir).st_dev
        name = [str(os.major(device)), str(os.minor(device))]

        def changed():
            lines = pathlib.Path("/proc/diskstats").read_text().splitlines()
            fields = next((line.split() for line in lines if line.split()[:2] == name), [])
            # Sectors written, and those discarded, which old kernels do not tell.
            return SECTOR_BYTES * sum(int(field) for field in fields[9:10] + fields[16:17])

        before, after = -REST_BYTES, changed()
        end = time.monotonic() + REST_SECONDS_MAX
        while after - before >= REST_BYTES and time.monotonic() < end:
            time.sleep(REST_SECONDS)
            before, after = after, changed()

    def environment(self):
        """Machine, kernel, file system, source and the bare device in one line."""
        def output(*command):
            return subprocess.run(command, cwd=self.root, stdout=subprocess.PIPE, text=True).stdout.strip()
        models = [line.split(":")[1].strip() for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines()
                  if line.startswith("model name")]
        file_system = output("df", "--output=fstype", str(self.work_dir)).rpartition("\n")[2]
        source = "the binary from --millrace" if self.is_other_binary else f"Millrace at commit {output('git', 'describe', '--always', '--dirty')}"
        self.rest()
        device = paced_device.describe(self.work_dir)
        self.rest()
        return (f"{len(models)} x {models[0] if models else 'unknown CPU'}, Linux {os.uname().release}, "
                f"{file_system}, {source}, "
                f"load before the run {os.getloadavg()[0]:.1f}. {device}")

    def loadgen_text(self, arguments):
        """Standard output of a loadgen call on the client's core; its failure is an exception."""
        command = ["taskset", "-c", self.client_core, str(self.loadgen_bin), *map(str, arguments)]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def loadgen_beside(self, mode, broker, arguments):
        """A loadgen process beside whatever is measured; the caller waits for its end."""
        command = ["taskset", "-c", self.client_core, str(self.loadgen_bin), mode, "--bootstrap", broker.bootstrap]
        return subprocess.Popen([*command, *map(str, arguments)], stdout=subprocess.DEVNULL)

    def loadgen(self, mode, broker, arguments):
        """The JSON report of a run against `broker`. Failed records and violations are kept in it as `failed`."""
        # What earlier rows left in the page cache must not be written back during this one.
        os.sync()
        watch = contextlib.nullcontext()
        if self.profile and broker.name == "millrace" and "--duration" in arguments:
            watch = profiled(self.results / "profiles.md", " ".join(map(str, [mode, *arguments])), broker.pid, f"127.0.0.1:{broker.port + 1}")
        try:
            with watch:
                return json.loads(self.loadgen_text([
                    mode, "--json", "--bootstrap", broker.bootstrap, "--broker-pid", broker.pid, *arguments]))
        except subprocess.CalledProcessError as error:
            if error.returncode != 1 or not error.stdout.strip():
                raise
            report = json.loads(error.stdout)
            what = f"{mode}: errors {report['errors']}, violations {report.get('violations', 0)}"
            print(f"FAILED {broker.name} {what}", file=sys.stderr, flush=True)
            return dict(report, failed=what)

    def appender(self, block_bytes, files, seconds, grows=False):
        """The bare appender's report."""
        directory = self.work_dir / "appender"
        directory.mkdir(exist_ok=True)
        os.sync()
        command = ["taskset", "-c", self.broker_core, str(self.appender_bin), str(directory), str(block_bytes),
                   str(files), str(seconds), *(["0"] if grows else [])]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout)
