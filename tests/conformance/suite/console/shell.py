"""What all screens share: login, navigation, the keyboard, polling, outages and formatting."""
import contextlib
import re
import signal

from ..console_http.provider import Provider
from ..report import check, check_equal
from .harness import HOSTILE, case, expect
from .sites import Single
from .user import PHONE

BANNER = "Cannot reach the broker"


def evaluate(ui, expression, argument=None):
    """In the expression, `ui` is the module of components and `it` is the argument."""
    return ui.page.evaluate(f"async (it) => {{ const ui = await import('/assets/ui/index.js'); return {expression}; }}", argument)


def tab_to(ui, element):
    expect(element).to_be_visible()
    for _ in range(40):
        if element.evaluate("(it) => it === document.activeElement"):
            return
        ui.page.keyboard.press("Tab")
    check(False, f"the Tab key does not reach {element}")


@case(on="secured")
def login_and_logout(ui):
    ui.user = None
    ui.open("/exchanges?q=topic")
    ui.submit_login("admin", "wrong")
    ui.see("The user name or password is wrong")
    ui.look("login")
    for is_expired in (False, True):
        if is_expired:
            ui.page.context.clear_cookies()
        ui.submit_login("admin", ui.site.passwords["admin"])
        expect(ui.page.locator("tbody tr")).to_have_text([re.compile("amq.topic")])
    ui.click("Log out")
    expect(ui.page.get_by_role("heading")).to_have_text("Log in")


@case(on="secured")
def behind_a_round_robin_proxy(ui):
    with ui.behind_proxy() as proxy:
        ui.open("")
        for area in ("Topics", "Groups", "Cluster", "Security", "MQTT", "Queues") if ui.full else ("MQTT", "Queues"):
            ui.page.get_by_role("navigation", name="Main").get_by_role("link", name=area).click()
            expect(ui.page.locator(".sidebar [aria-current]")).to_have_text(area)
            expect(ui.page.locator(".spinner")).to_have_count(0)
            links = ui.page.evaluate("[location, ...document.links].map((it) => it.href)")
            check_equal([it for it in links if not it.startswith(f"{proxy.url}/")], [], "the addresses outside the prefix")
        ui.tab("Exchanges")
        ui.fill({"Filter exchanges": "amq.topic"})
        expect(ui.page).to_have_url(f"{proxy.url}/exchanges?q=amq.topic")
        ui.page.reload()
        expect(ui.page.locator("tbody tr")).to_have_text([re.compile("amq.topic")])
        ui.page.go_back()
        command = ui.act("Declare queue", {"Name": "proxied"})
        check(proxy.url in command, command)
        expect(ui.page).to_have_url(f"{proxy.url}/queues/proxied")
        ui.see("Unacked")
        ui.look("behind-proxy")
        ui.click("Log out")
        expect(ui.page.get_by_role("heading")).to_have_text("Log in")
    ui.site.api("DELETE", "/api/queues/%2F/proxied")


@case(full=True)
def single_sign_on(ui):
    with Provider(ui.site.home) as provider, contextlib.closing(Single(provider.settings())) as site:
        site.start()
        link = ui.page.get_by_role("link", name="Log in with single sign-on")
        provider.claims = {"aud": "another"}
        ui.page.goto(site.nodes[0].url)
        link.click()
        ui.see("did not accept the identity provider's token")
        ui.look("login-sso")
        provider.claims = {"sub": "olga"}
        ui.page.goto(f"{site.nodes[0].url}/exchanges?q=topic")
        link.click()
        ui.see("olga")
        expect(ui.page.locator("tbody tr")).to_have_count(1)
        provider.shutdown()


@case(full=True)
def only_the_keyboard(ui):
    keys, role = ui.page.keyboard, ui.page.get_by_role
    ui.open("/no/such/page")
    ui.see("Page not found")
    keys.press("Tab")
    expect(role("button", name="Skip to content")).to_be_in_viewport()
    for element in (role("link", name="Queues"), role("button", name="Declare queue")):
        tab_to(ui, element)
        keys.press("Enter")
    expect(ui.dialog.get_by_label("Name")).to_be_focused()
    keys.press("Escape")
    expect(ui.page.locator("dialog")).to_have_count(0)
    expect(role("button", name="Declare queue")).to_be_focused()
    keys.press("Enter")
    keys.type("typed\n")
    expect(ui.page).to_have_title("typed · Millrace")
    tab_to(ui, role("button", name="Delete"))
    keys.press("Enter")
    ui.see("millrace queue delete typed")
    tab_to(ui, ui.dialog.get_by_label("Type typed to confirm"))
    keys.type("type\n")
    expect(ui.dialog.get_by_role("button", name="Delete")).to_be_disabled()
    keys.type("d\n")
    ui.see("Deleted the queue")
    tab_to(ui, role("link", name="Exchanges"))
    keys.press("Enter")
    ui.see("amq.direct")
    keys.type("/amq.fan")
    expect(ui.page.locator("tbody")).not_to_contain_text("amq.direct")
    ui.page.go_back()
    expect(ui.page).to_have_title("Queues · Millrace")


@case(full=True)
def a_topic_with_only_the_keyboard(ui):
    keys = ui.page.keyboard

    def press(role, name, within=ui.page):
        tab_to(ui, within.get_by_role(role, name=name, exact=True))
        keys.press("Enter")

    ui.open("/topics")
    press("button", "Create topic")
    keys.type("keyed\n")
    press("button", "Produce")
    keys.type("k1")
    press("button", "Add header")
    keys.type("trace\n")
    press("button", "Details")
    ui.see("trace", ui.page.get_by_role("table", name="Headers"))
    keys.type("/absent\n")
    ui.see("No messages match")
    press("link", "Settings")
    tab_to(ui, ui.page.get_by_label("retention.ms", exact=True))
    keys.type("9d\n")
    ui.see("retention.ms=777600000", ui.dialog)
    press("button", "Apply", ui.dialog)
    ui.see("Retention 9 d")


@case(full=True)
def the_menu_and_the_theme_on_a_phone(ui):
    ui.open("/no/such/page")
    ui.look("not-found")
    ui.page.set_viewport_size(PHONE)
    menu = ui.page.get_by_role("navigation", name="Main")
    for label in ("Overview", "Topics", "Groups", "Queues", "MQTT", "Links", "Cluster", "Security"):
        expect(menu).to_be_hidden()
        ui.click("Menu")
        menu.get_by_role("link", name=label).click()
        expect(ui.page).to_have_title(re.compile(label))
    ui.click("Menu")
    ui.fill({"Theme": "dark"})
    ui.page.reload()
    expect(ui.page.locator("html")).to_have_css("color-scheme", "dark")


@case(on="fresh")
def the_broker_dies_and_returns(ui):
    [node] = ui.site.nodes
    ui.site.cli("queue", "declare", "before")
    ui.open("/queues")
    expect(ui.row("before")).to_be_visible()
    node.kill()
    ui.see(BANNER)
    expect(ui.row("before")).to_be_visible()
    ui.look("outage")
    ui.act("Declare queue", {"Name": "during"}, error="may have been made")
    node.start()
    ui.site.cli("queue", "declare", "after")
    expect(ui.row("after")).to_be_visible()
    expect(ui.page.get_by_text(BANNER)).to_have_count(0)


@case(on="fresh", full=True)
def the_broker_hangs_and_a_screen_cannot_load(ui):
    [node] = ui.site.nodes
    ui.open("/queues")
    ui.see("No queues yet")
    node.process.send_signal(signal.SIGSTOP)
    ui.see(BANNER)
    node.kill()
    ui.page.get_by_role("link", name="MQTT").click()
    ui.see(re.compile("could not be shown|No response"))
    node.start()
    ui.see("No MQTT clients")


@case(full=True)
def a_hidden_or_paused_page_asks_nothing(ui):
    def hide(is_hidden):
        ui.page.evaluate("""(value) => {
            Object.defineProperty(document, "hidden", { value, configurable: true });
            document.dispatchEvent(new Event("visibilitychange"));
        }""", is_hidden)

    ui.page.clock.install()
    ui.open("/exchanges")
    ui.see("amq.topic")
    ui.page.evaluate("() => { const real = fetch; window.fetch = (...all) => (window.fetches++, real(...all)); }")
    for at, suspend in enumerate((hide, lambda is_paused: ui.fill({"Refresh": "Paused" if is_paused else "Every 30 s"}))):
        suspend(True)
        ui.page.wait_for_timeout(1000)
        ui.page.evaluate("window.fetches = 0")
        ui.site.cli("exchange", "declare", f"unseen{at}")
        ui.page.clock.run_for(60_000)
        check_equal(ui.page.evaluate("window.fetches"), 0, "requests in a minute")
        suspend(False)
        ui.see(f"unseen{at}")


@case(settings={"millrace.console.read.only": "true"}, full=True)
def read_only(ui):
    with ui.site.nodes[0].amqp() as connection:
        channel = connection.channel(confirms=True)
        channel.declare("kept")
        channel.publish("kept", b"still readable")
        channel.wait_confirms()
    ui.open("/queues/kept")
    ui.see("still readable")
    ui.see("Read-only")
    for label in ("Publish", "Purge", "Delete"):
        expect(ui.page.get_by_role("button", name=label)).to_be_disabled()
    ui.look("read-only")


@case()
def formats_and_addresses(ui):
    ui.open("/no/such/page")
    expected = {
        "format.count('9223372036854775807')": "9,223,372,036,854,775,807", "format.count(null)": "–", "format.compact(999999)": "1M",
        "format.bytes(1536)": "1.5 KiB", "format.rate(0.25)": "0.25/s", "format.duration(0.25)": "250 µs", "format.duration(119999)": "2 min",
        "format.duration(9e7)": "1 d 1 h", "format.time(0)": "1970-01-01 00:00:00", "format.time(9e15)": "9000000000000000",
        r"visible('a\u202e\n\0')": r"a\u{202e}\n\u{0}", "preview(ui.fromBase64('/wA='))": "ff 00", "preview(ui.fromBase64('w6nDqQ=='), 3)": "é…",
    }
    check_equal(evaluate(ui, f"[ui.{', ui.'.join(expected)}]"), list(expected.values()), "formatted values")
    names = [*HOSTILE, "", ".", "~", "~..", "%2e", "%"]
    round_trip = "it.map((name) => ui.matchRoute('/a/:name/b', new URL(ui.path`/a/${name}/b`, location).pathname).name)"
    check_equal(evaluate(ui, round_trip, names), names, "names after a trip through an address")


@case(full=True)
def the_harness_notices_errors_and_policy_violations(ui):
    ui.open("/no/such/page")
    with ui.page.expect_console_message():
        ui.page.evaluate("document.body.setAttribute('style', 'color: red')")
    with ui.page.expect_event("pageerror"):
        ui.page.evaluate("reportError(new Error('planted'))")
    for text in ("Content Security Policy", "planted"):
        check(text in ui.problems.pop(0), f"the harness did not report: {text}")
