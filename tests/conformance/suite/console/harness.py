"""Registers the cases and runs each in a page of its own. A script error or a violation of the content security policy fails the case."""
import contextlib
import dataclasses
import pathlib
import re
import site as site_packages
import traceback
import urllib.parse
from collections.abc import Callable

from .. import families
from ..broker import ROOT
from ..report import Failure, Skipped, check
from .sites import Secured, Single

site_packages.addsitedir(str(next(pathlib.Path(families.python("", "-console")[0]).parents[1].glob("lib/python*/site-packages"))))
from playwright.sync_api import Error, expect, sync_playwright

from .user import LAPTOP, User

HOSTILE = ["<img src=x onerror=alert(1)>", "a/b %2F+é?#&=", "..", "-x '\"$(echo y)\\", "abc\u202egpj.exe", "__proto__", "w" * 200]
FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
         "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost"]
TIMEOUT_MS = 30_000
POLL_QUICKLY = "if (location.host) localStorage['millrace.refresh'] ??= '500'"
# Otherwise the controller would do the work of the Elect buttons.
MANUAL_ELECTIONS = {"auto.leader.rebalance.enable": "false"}
CASES = []


@dataclasses.dataclass
class Case:
    function: Callable
    on: str
    settings: dict | None
    full: bool

    @property
    def area(self):
        return self.function.__module__.rpartition(".")[2]


def case(on="single", settings=None, full=False):
    """Cases share the "single" broker and the "secured" cluster. One that is "fresh", or has settings, gets brokers of its own."""
    def register(function):
        CASES.append(Case(function, on, settings, full))
        return function
    return register


def serve_from_disk(route):
    file = ROOT / "console/web" / urllib.parse.urlsplit(route.request.url).path.partition("/assets/")[2]
    route.fulfill(**({"path": file} if file.is_file() else {"status": 404}))


class Runner:
    def __init__(self, browser, options, cleanup):
        self.browser, self.options, self.cleanup, self.shared = browser, options, cleanup, {}

    def site_for(self, case, own_cleanup):
        is_own = case.on == "fresh" or case.settings
        sites, cleanup = ({}, own_cleanup) if is_own else (self.shared, self.cleanup)
        if case.on not in sites:
            sites[case.on] = Secured(MANUAL_ELECTIONS | (case.settings or {})) if case.on == "secured" else Single(case.settings, self.options.front)
            cleanup.callback(sites[case.on].close)
        sites[case.on].start()
        return sites[case.on]

    def new_context(self):
        # The cluster's certificates come from an authority that the test has just made.
        context = self.browser.new_context(viewport=LAPTOP, ignore_https_errors=True, locale="en-US", timezone_id="UTC", reduced_motion="reduce")
        context.set_default_timeout(TIMEOUT_MS)
        context.add_init_script(POLL_QUICKLY)
        if self.options.from_disk:
            context.route("**/assets/**", serve_from_disk)
        return context

    def run(self, case):
        if self.options.front and case.on == "secured":
            raise Skipped("--front has no login")
        with contextlib.ExitStack() as cleanup:
            site = self.site_for(case, cleanup)
            ui = User(cleanup.enter_context(self.new_context()).new_page(), site, self.options)
            try:
                note = case.function(ui)
            except (AssertionError, Error, Failure) as error:
                raise Failure(self.explain(case, ui, error)) from error
            check(not ui.problems, "\n".join(ui.problems))
            return note

    def explain(self, case, ui, error):
        frames = [it for it in traceback.extract_tb(error.__traceback__) if it.filename == case.function.__code__.co_filename]
        lines = [*(f"line {it.lineno}: {it.line}" for it in frames), str(error)[:1000], *ui.problems]
        with contextlib.suppress(Error):
            lines.append(f"{ui.page.url} shows: {' '.join(ui.page.locator('body, dialog[open]').last.inner_text().split())[:1000]}")
            if self.options.screenshots:
                ui.screenshot(f"failed-{case.function.__name__}")
        return "\n".join(lines + [node.log_tail(5) for node in ui.site.stopped()])


def run_cases(report, options):
    chromium = families.chromium()
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium, args=FLAGS) as browser, contextlib.ExitStack() as cleanup:
        runner = Runner(browser, options, cleanup)
        for each in sorted(CASES, key=lambda it: it.on == "secured"):
            name = f"{each.area}: {each.function.__name__.replace('_', ' ')}"
            if each.area in options.areas and (options.full or not each.full) and not (options.skip and re.search(options.skip, name)):
                report.case(name, runner.run, each)
