"""Runs the steps of scripts/steps.toml, several at a time. Without arguments, it runs all that CI runs.

  scripts/test --area queues              the unit tests, simulation and process tests of one area
  scripts/test --area queues --full       also its long steps
  scripts/test unit fuzz                  these steps only
  scripts/test conformance kcat java      one step with its own arguments; the options below go before its name

Each step's output is in target/test-logs. The last line is `N passed, N failed`, or `N passed, N failed, N skipped`.
"""
import argparse
import fcntl
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import sys
import time

from job import LOGS, TARGET, Job, Result
from schedule import Schedule
from table import ROOT, Step, Table, TableError

TAIL_LINES = 60
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
CORES = len(os.sched_getaffinity(0))


def parse(table: Table) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/test", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--area", action="append", default=[], choices=table.areas, help="run the steps of this area")
    parser.add_argument("--full", action="store_true", help="include the long steps")
    parser.add_argument("--release", action="store_true", help="run the process tests against the release build")
    parser.add_argument("--resume", action="store_true", help="leave out the steps that passed when they last ran")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6, 10**12), help="the first seed of the long simulations")
    parser.add_argument("--jobs", type=int, default=min(CORES + 1, 8), help="process tests at a time (default: %(default)s)")
    parser.add_argument("--list", action="store_true", help="print the names of the selected steps, and run nothing")
    parser.add_argument("words", nargs=argparse.REMAINDER, metavar="STEP...")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    try:
        options.names, options.arguments = table.split(options.words)
    except TableError as error:
        parser.error(str(error))
    return options


class Run:
    def __init__(self, steps: list[Step], arguments: dict[str, list[str]], jobs: int, passed: pathlib.Path) -> None:
        # Compiling a large crate often uses one core, so two idle steps run even though each could use all cores.
        self.schedule = Schedule(steps, jobs, idle_jobs=2)
        self.arguments = arguments
        self.passed = passed
        self.jobs: list[Job] = []
        self.results: dict[str, Result] = {}
        self.started = time.monotonic()
        described = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=ROOT, capture_output=True, text=True, check=False)
        self.commit = described.stdout.strip() or "an unknown commit"

    def complete(self) -> None:
        slots = self.schedule.jobs + self.schedule.idle_jobs
        while not self.schedule.is_done:
            while step := self.schedule.start_next():
                slot = min(set(range(slots)) - {job.slot for job in self.jobs})
                self.jobs.append(Job(step, self.arguments.get(step.name, []), slot, slots))
                print(f"{self.clock()} == {step.name}", flush=True)
            time.sleep(0.1)
            for job in list(self.jobs):
                if result := job.poll():
                    self.jobs.remove(job)
                    self.record(job, result)

    def stop(self) -> None:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        for job in self.jobs:
            job.stop()
        while self.jobs:
            self.jobs = [job for job in self.jobs if not job.poll()]
            time.sleep(0.1)

    def record(self, job: Job, result: Result) -> None:
        name = job.step.name
        lines = job.log.read_text(errors="replace").splitlines()
        has_passed = result.verdict == "ok"
        if not has_passed:
            print(f"---- the last {TAIL_LINES} lines of {job.log}", *lines[-TAIL_LINES:], "----", sep="\n")
        elif not self.arguments.get(name):
            (self.passed / name).write_text(self.commit)
        self.results[name] = result
        print(*(line for line in lines if line.startswith("SKIP ")), f"{self.clock()} {row(name, result)}", sep="\n", flush=True)
        for step in self.schedule.finish(job.step, has_passed):
            self.results[step.name] = Result(f"NOT RUN (needs {name})", failed=1)

    def clock(self) -> str:
        return "{:3}:{:02}".format(*divmod(round(time.monotonic() - self.started), 60))


def row(name: str, result: Result) -> str:
    return f"{name:20} {result.seconds:5.0f} s {result.cpu_seconds:5.0f} s of CPU  {result.verdict}"


def failed_cases(log: pathlib.Path) -> list[str]:
    """The first failures of a step, with their explanations. The tail of its log may show only their consequences."""
    pattern = r"^FAIL .*(?:\n(?!ok |FAIL |SKIP |\d+ passed).+){0,3}|^.*\.\.\. FAILED$|^thread .* panicked at .*\n.*"
    failures: list[str] = re.findall(pattern, log.read_text(errors="replace"), re.MULTILINE)
    return [line[:200] for failure in failures[:4] for line in failure.splitlines()]


def wait_for_other_runs() -> None:
    """Runs in one checkout share their ports and directories. The lock lasts until this process ends."""
    LOGS.mkdir(parents=True, exist_ok=True)
    lock = os.open(LOGS / "lock", os.O_CREAT | os.O_RDWR)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print("waiting for another run of scripts/test to end", flush=True)
        fcntl.flock(lock, fcntl.LOCK_EX)


def prepare(profile: str, seed: int, steps: list[Step], passed: pathlib.Path) -> None:
    """Sets the variables that the commands in the table use, and clears what earlier runs of these steps left."""
    os.environ.update(TARGET=str(TARGET), PROFILE=profile, SEED=str(seed))
    os.environ.setdefault("MILLRACE_BIN", str(TARGET / profile / "millrace"))
    shutil.rmtree(TARGET / "test-tmp", ignore_errors=True)
    passed.mkdir(parents=True, exist_ok=True)
    for step in steps:
        (passed / step.name).unlink(missing_ok=True)
    if any("SEED" in line for step in steps for line in step.run):
        print(f"the long simulations start at --seed {seed}")


def main() -> int:
    table = Table.read()
    options = parse(table)
    profile = "release" if options.release else "quick"
    has_own_binary = "MILLRACE_BIN" in os.environ
    # A file for each step that passed with this kind of broker.
    passed = LOGS / "passed" / ("other" if has_own_binary else profile)
    chosen = table.select(options.names, options.area, options.full)
    earlier = [step for step in chosen if options.resume and (passed / step.name).exists()]
    steps = table.with_needs([step for step in chosen if step not in earlier])
    if has_own_binary:
        steps = [step for step in steps if step.name != "build"]
    if options.list:
        print(*(step.name for step in steps), sep="\n")
        return 0
    # This also covers a background job, which a shell starts with SIGINT ignored. The tests would inherit that.
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    wait_for_other_runs()
    prepare(profile, options.seed, steps, passed)
    run = Run(steps, dict.fromkeys(table.members(options.names), options.arguments), options.jobs, passed)
    try:
        run.complete()
    finally:
        run.stop()
    print()
    for step in earlier:
        if step not in steps:
            print(f"{step.name:20} passed earlier, on {(passed / step.name).read_text()}")
    results = [run.results[step.name] for step in steps]
    print(*(row(step.name, result) for step, result in zip(steps, results, strict=True)), sep="\n")
    for name, result in run.results.items():
        if result.verdict.startswith("FAILED"):
            print(f"{name}: {result.failed} failed", *failed_cases(LOGS / f"{name}.log"), sep="\n  ")
    print(f"{run.clock().strip()} in all, with {sum(it.cpu_seconds for it in results) / 60:.0f} minutes of CPU")
    failed = sum(result.failed for result in results)
    skipped = sum(result.skipped for result in results)
    print(f"{sum(result.passed for result in results)} passed, {failed} failed" + (f", {skipped} skipped" if skipped else ""))
    return int(any(result.verdict != "ok" for result in results))


if __name__ == "__main__":
    sys.exit(main())
