"""Tests scripts/testing, and that the table of steps covers every script and crate."""
import contextlib
import os
import pathlib
import sys
import tempfile
import time
import tomllib
import unittest

TARGET = tempfile.TemporaryDirectory()
os.environ["CARGO_TARGET_DIR"] = TARGET.name
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "scripts/testing"))

from job import LOGS, Job, Result
from schedule import Schedule
from table import ROOT, Step, Table, TableError, conformance_scripts

EXAMPLE = """
[groups]
both = ["one", "two"]
[units]
a = ["crate"]
b = ["crate::log"]
[base.build]
run = "true"
[a.one]
run = "tests/conformance/a/one --quick"
needs = ["build"]
[a.one-long]
run = "true"
long = true
[b.two]
run = "true"
"""


def names(steps):
    return [step.name for step in steps]


def start_all(schedule):
    return list(iter(schedule.start_next, None))


def finish(job):
    while not (result := job.poll()):
        time.sleep(0.01)
    return result


class TheTable(unittest.TestCase):
    def test_every_script_has_a_step(self):
        scripts = list(conformance_scripts())
        self.assertIn("tests/conformance/storage/crash", scripts)
        self.assertEqual(Table.read().uncovered(scripts), [])

    def test_every_crate_has_an_area_that_runs_its_tests(self):
        table = Table.read()
        for member in tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]:
            area = table.area_of_test(tomllib.loads((ROOT / member / "Cargo.toml").read_text())["package"]["name"], "test")
            self.assertIn(area, table.units)
        for area in table.units:
            self.assertIn(f"unit-{area}", names(table.select([], [area], full=False)))

    def test_selection(self):
        table = Table.parse(EXAMPLE)
        self.assertEqual(names(table.select([], [], full=False)), ["build", "one", "two"])
        self.assertEqual(names(table.with_needs(table.select([], ["a"], full=False))), ["build", "one"])
        self.assertEqual(names(table.select([], ["a"], full=True)), ["one", "one-long"])
        self.assertEqual(names(table.select(["both", "one-long"], [], full=False)), ["one", "one-long", "two"])

    def test_arguments_follow_a_single_name(self):
        table = Table.parse(EXAMPLE)
        self.assertEqual(table.split(["one", "both"]), (["one", "both"], []))
        self.assertEqual(table.split(["one", "kcat", "--only", "two"]), (["one"], ["kcat", "--only", "two"]))
        for words in (["typo"], ["one", "typo", "two"], ["one", "two", "--full"]):
            self.assertRaises(TableError, table.split, words)

    def test_a_script_is_covered_only_by_its_whole_name(self):
        scripts = ["tests/conformance/a/one", "tests/conformance/a/on"]
        self.assertEqual(Table.parse(EXAMPLE).uncovered(scripts), scripts[1:])

    def test_the_longest_entry_gives_the_area(self):
        table = Table.parse(EXAMPLE)
        self.assertEqual([table.area_of_test("crate", test) for test in ("log::rolls", "logging::escapes")], ["b", "a"])
        self.assertRaises(TableError, table.area_of_test, "crate-two", "test")

    def test_mistakes_are_refused(self):
        for addition in ('[b.one]\nrun = "true"', '[b.three]\nrun = "true"\nneeds = ["absent"]'):
            self.assertRaises(TableError, Table.parse, EXAMPLE + addition)


class Scheduling(unittest.TestCase):
    def test_slots_locks_and_order(self):
        steps = [Step("short", "", []), Step("long", "", [], seconds=9, lock="x"), Step("locked", "", [], seconds=5, lock="x"),
                 Step("third", "", []), Step("idle", "", [], idle=True), Step("later", "", [], idle=True, after=["long"])]
        schedule = Schedule(steps, jobs=2, idle_jobs=2)
        self.assertEqual(names(start_all(schedule)), ["long", "short", "idle"])
        self.assertEqual(schedule.finish(steps[1], has_passed=False), [])
        self.assertEqual(names(start_all(schedule)), ["locked", "later"])

    def test_only_idle_steps_run_beside_one_that_is_alone(self):
        steps = [Step("first", "", [], seconds=9), Step("alone", "", [], seconds=5, alone=True),
                 Step("later", "", [], after=["first"]), Step("idle", "", [], idle=True, after=["first"])]
        schedule = Schedule(steps, jobs=3, idle_jobs=2)
        self.assertEqual(names(start_all(schedule)), ["first"])
        schedule.finish(steps[0], has_passed=True)
        self.assertEqual(names(start_all(schedule)), ["alone", "idle"])
        schedule.finish(steps[1], has_passed=True)
        self.assertEqual(names(start_all(schedule)), ["later"])

    def test_a_failure_blocks_what_needs_it(self):
        steps = [Step("build", "", []), Step("tools", "", [], needs=["build"]), Step("test", "", [], needs=["tools"])]
        schedule = Schedule(steps, jobs=2, idle_jobs=2)
        self.assertEqual(names(start_all(schedule)), ["build"])
        self.assertEqual(names(schedule.finish(steps[0], has_passed=False)), ["tools", "test"])
        self.assertTrue(schedule.is_done)


class Jobs(unittest.TestCase):
    def setUp(self):
        LOGS.mkdir(exist_ok=True)

    def test_counts(self):
        log = "test result: ok. 3 passed; 0 failed; 1 ignored\n2 passed, 0 failed, 1 skipped\n"
        self.assertEqual(Result.of(log, 0, may_skip_all=False), Result("ok", 5, 0, 1))
        self.assertEqual(Result.of(log, 1, may_skip_all=False), Result("FAILED", 5, 1, 1))
        self.assertEqual(Result.of("", 0, may_skip_all=False), Result("ok", 1))
        self.assertEqual([Result.of("0 passed, 0 failed, 2 skipped", 0, it).failed for it in (True, False)], [0, 1])

    def test_every_command_runs_and_any_failure_counts(self):
        job = Job(Step("step", "", ["false", "echo $MILLRACE_TEST_PORTS"]), ["two words"], slot=1, slots=2)
        self.assertEqual(finish(job).verdict, "FAILED")
        self.assertEqual(job.log.read_text(), "21000-31999 two words\n")

    def test_a_process_that_leaves_the_group_is_killed(self):
        job = Job(Step("step", "", ["""setsid --wait sh -c 'sleep 600 & echo $!'"""]), [], 0, 1)
        self.assertEqual(finish(job).verdict, "ok")
        status, deadline = pathlib.Path(f"/proc/{int(job.log.read_text())}/status"), time.monotonic() + 30
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            while "(zombie)" not in status.read_text():
                self.assertLess(time.monotonic(), deadline, "it still runs")
                time.sleep(0.01)

    def test_a_stopped_step_may_clean_up(self):
        job = Job(Step("step", "", ["""sh -c 'trap "sleep 0.3; echo cleaned; exit" TERM; echo ready; sleep 60 & wait'"""]), [], 0, 1)
        while "ready" not in job.log.read_text():
            time.sleep(0.01)
        job.stop()
        self.assertEqual(finish(job).verdict, "FAILED (stopped)")
        self.assertIn("cleaned", job.log.read_text())


outcome = unittest.main(exit=False).result
TARGET.cleanup()
failed = len(outcome.failures + outcome.errors)
print(f"{outcome.testsRun - failed} passed, {failed} failed")
sys.exit(bool(failed))
