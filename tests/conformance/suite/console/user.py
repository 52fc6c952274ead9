"""What a person does with one page. Elements are found by role and label, as a screen reader finds them."""
import contextlib
import functools
import re
import time

from playwright.sync_api import expect

from .. import families
from ..broker import ROOT
from ..console_http.proxy import round_robin
from ..report import check, check_equal

LAPTOP, PHONE = {"width": 1366, "height": 800}, {"width": 360, "height": 740}
OVERFLOW = "Math.max(...[...document.querySelectorAll('html, dialog[open]')].map((it) => it.scrollWidth - it.clientWidth))"
# To preload imported style sheets, axe would inline them, which the content security policy forbids.
VIOLATIONS = """axe.run({preload: false, resultTypes: ['violations']}).then(({violations}) =>
    violations.map(({id, nodes: [first]}) => `${id}: ${first.html.slice(0, 200)} ${first.failureSummary}`))"""


@functools.cache
def axe_source():
    families.need("npm", "npm")
    families.run([ROOT / "scripts/vendor-console", "--check"])
    return (ROOT / "console/node_modules/axe-core/axe.min.js").read_text()


class User:
    def __init__(self, page, site, options):
        self.page, self.site, self.options, self.full = page, site, options, options.full
        self.dialog = page.locator("dialog[open]").last
        # `open` logs in as this user. With None, it leaves the login to the test.
        self.user = "admin" if site.passwords else None
        self.logged_in, self.problems, self.proxy = set(), [], None
        page.on("pageerror", lambda error: self.problems.append(f"page error: {error.stack or error}"))
        page.on("console", self._on_console)
        page.on("response", self._on_response)
        page.on("dialog", lambda dialog: (self.problems.append(f"a script opened a dialog: {dialog.message}"), dialog.dismiss()))

    def _on_console(self, message):
        """Chromium reports violations of the content security policy here."""
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.problems.append(f"console error: {message.text}")

    def _on_response(self, response):
        if response.status == 500 or (response.status == 404 and "/assets/" in response.url):
            self.problems.append(f"status {response.status} for {response.url}")

    @contextlib.contextmanager
    def behind_proxy(self):
        """`open` goes through a round-robin proxy with a path prefix."""
        with round_robin(self.site.nodes) as self.proxy:
            yield self.proxy
        check_equal(self.proxy.strays, [], "the requests outside the prefix")
        self.proxy = None

    def open(self, path, node=None):
        """Goes to an address. Only the first visit to a broker loads the page; `page.reload()` loads it again."""
        url = (node or self.proxy or self.site.nodes[0]).url
        if url in self.logged_in and self.page.url.startswith(url):
            self.page.evaluate("""async ([url, path]) => {
                const { navigate } = await import(`${url}/assets/ui/router.js`);
                navigate("/nowhere");
                await new Promise((resolve) => setTimeout(resolve));
                navigate(path, { replace: true });
            }""", [url, path])
            return
        self.page.goto(url + path)
        if self.user and url not in self.logged_in:
            self.submit_login(self.user, self.site.passwords[self.user])
            expect(self.page.locator(".shell")).to_be_visible()
        self.logged_in.add(url)

    def submit_login(self, user, password):
        self.fill({"User name": user, "Password": password})
        self.click("Log in")

    def login(self, user):
        """Continues as another user, at the same address."""
        self.page.context.clear_cookies()
        self.user, self.logged_in = user, set()
        for node in self.site.nodes:
            if self.page.url.startswith(node.url):
                self.open(self.page.url.removeprefix(node.url), node)

    def refresh(self):
        self.page.evaluate("import('/assets/ui/api.js').then((api) => api.refresh())")

    def see(self, text, within=None):
        expect(within or self.page.locator("body")).to_contain_text(text, use_inner_text=True)

    def row(self, text):
        """The first table row with this text."""
        return self.page.locator("tbody tr").filter(has_text=text).first

    def click(self, label, within=None):
        (within or self.page).get_by_role("button", name=label, exact=True).first.click()

    def tab(self, label):
        self.page.locator(".tabs").get_by_role("link", name=re.compile(rf"^{re.escape(label)}[\s\d,]*$")).click()

    def fill(self, fields, within=None):
        """Takes a bool for a checkbox, and a dict or a list of pairs for names and values."""
        scope = within or (self.dialog if self.dialog.count() else self.page)
        for label, value in fields.items():
            control = scope.get_by_label(label, exact=True)
            if isinstance(value, dict | list):
                for name, text in value.items() if isinstance(value, dict) else value:
                    self.click(f"Add to {label}", control)
                    control.get_by_placeholder("name").last.fill(name)
                    control.get_by_placeholder("value").last.fill(str(text))
            elif isinstance(value, bool):
                control.set_checked(value)
            elif control.evaluate("(it) => it.tagName") == "SELECT":
                control.select_option(str(value))
            else:
                control.fill(str(value))

    def act(self, label, fields=None, *, within=None, error=None, result=None, submit=True, look=None):
        """Goes through an action's dialog, and returns the command that it showed. With no label, the dialog is already open."""
        if label:
            self.click(label, within)
        self.fill(fields or {}, self.dialog)
        self.dialog.locator("form[aria-busy=false]").wait_for()
        for phrase in self.dialog.locator(".phrase").all_text_contents():
            self.fill({f"Type {phrase} to confirm": phrase}, self.dialog)
        command = "".join(self.dialog.locator(".equivalent code").all_text_contents())
        if not error and "millrace " not in command:
            check(False, f"the dialog shows no command: {self.dialog.inner_text()}")
        if look:
            self.look(look)
        button = self.dialog.locator("[type=submit]")
        if submit and (not error or button.is_enabled()):
            button.click()
        if error or result:
            expect(self.dialog.locator("form[aria-busy=true]")).to_have_count(0)
            self.see(error or result, self.dialog.get_by_role("alert") if error else self.dialog)
        if error:
            expect(self.dialog.get_by_role("alert")).to_be_in_viewport()
        if error or result or not submit:
            self.click("Close dialog", self.dialog)
        expect(self.page.locator("dialog[open] form")).to_have_count(0)
        return command

    def visit_large_lists(self, texts):
        """Checks that each address shows its text and at most one page of rows. Returns how long each took."""
        self.open("/nowhere")
        self.see("Page not found")
        times = []
        for path, text in texts.items():
            started = time.monotonic()
            self.open(path)
            self.see(text)
            times.append(f"{path} {time.monotonic() - started:.1f} s")
            check(self.page.locator("tbody tr").count() <= 50, f"{path} has more than one page of rows")
        return ", ".join(times)

    def look(self, name):
        """Checks that the screen fits a phone and a laptop, and with --full that it is accessible."""
        expect(self.page.locator(":not(.row) > .spinner")).to_have_count(0)
        for device, size in (("phone", PHONE), ("laptop", LAPTOP)):
            self.page.set_viewport_size(size)
            for scheme in ("dark", "light") if self.full or self.options.screenshots else ():
                self.page.emulate_media(color_scheme=scheme)
                if self.options.screenshots:
                    self.screenshot(f"{name}-{device}-{scheme}")
                if self.full and (device, scheme) in (("phone", "dark"), ("laptop", "light")):
                    self.problems += [f"{name} ({device}, {scheme}): {it}" for it in self.accessibility_violations()]
            check_equal(self.page.evaluate(OVERFLOW), 0, f"horizontal overflow of {name} on a {device}, in pixels")

    def screenshot(self, name):
        self.page.evaluate("new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))")
        self.page.screenshot(path=self.options.screenshots / f"{name}.png", full_page=not self.dialog.count(), caret="initial")

    def accessibility_violations(self):
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(axe_source())
        return self.page.evaluate(VIOLATIONS)
