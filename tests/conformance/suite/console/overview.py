"""The Overview screen: health, the first message, and the charts."""
import re
import signal
import tempfile
import urllib.parse

from ..cluster import until
from ..report import check, check_equal
from .harness import HOSTILE, case, expect

CHARTS = ["Throughput", "Messages in", "Consumer lag", "Produce latency", "Fsync time", "Disk"]


def get(site, url, **options):
    status, reply = site.api("GET", url, **options)
    check_equal(status, 200, f"GET {url}: {reply}")
    return reply


def problem(ui, text):
    return ui.page.locator(".health li").filter(has_text=text)


def kinds(site, node=None):
    return {it["kind"] for it in get(site, "overview", node=node)["problems"]}


@case(on="fresh")
def a_newcomer_sends_a_first_message(ui):
    ui.open("/")
    ui.see("Send your first message")
    # The disk of the test machine may be nearly full.
    if not kinds(ui.site):
        ui.see("The broker is healthy.")
    check(kinds(ui.site) <= {"disk_nearly_full"}, "an empty broker has problems")
    ui.look("overview-empty")
    shown, scripts = ui.page.locator(".card:not(.health) .command code"), []
    for way, word in (("Kafka topic", "topic produce"), ("AMQP queue", "queue publish"), ("MQTT", ui.site.nodes[0].mqtt_address)):
        ui.click(way)
        expect(shown).to_contain_text(word)
        scripts.append(shown.text_content())
    for script in scripts[:2]:
        check("Hello, Millrace" in ui.site.shell(f"set -e\n{script}"), f"no message came back from {script}")
    expect(ui.row("hello")).to_be_visible()
    ui.see("Your first topic is ready")
    expect(shown).to_have_count(0)


@case(on="fresh", full=True)
def sizes_rates_and_lag_match_what_was_sent(ui):
    site, group = ui.site, HOSTILE[0]
    site.cli("topic", "create", "orders", "--partitions", 1)
    site.cli("topic", "produce", "orders", stdin=("x" * 999 + "\n") * 500)
    site.cli("topic", "consume", "orders", "--group", group, "--count", 120)
    [topic] = until("the rates", lambda: [it for it in get(site, "overview/top")["topics"] if it["bytes_out"] and it["records"] == 500])
    check(500_000 < topic["bytes"] < 520_000 and topic["bytes_in"] > 0, f"the topic's figures: {topic}")
    until("the lag", lambda: get(site, "overview/history")["lag_offsets"][-2:] == [380, 380])
    ui.open("/")
    for title in CHARTS:
        expect(ui.page.get_by_role("img", name=f"Chart: {title}")).to_be_visible()
    ui.see("380", ui.row(group))
    ui.look("overview")
    chart = ui.page.locator(".chart").filter(has_text="Consumer lag")
    chart.get_by_role("img").press("ArrowLeft")
    ui.see(re.compile(r"\d\d:\d\d:\d\d"), chart)
    check_equal(get(site, f"overview/lag?group={urllib.parse.quote(group)}")["offsets"][-1], 380, "the group's history")
    with site.nodes[0].client() as connection:
        connection.delete_records("orders", 0, 100)
    until("the deletion", lambda: [(it["records"], it["bytes_in"]) for it in get(site, "overview/top")["topics"]] == [(400, 0)])


@case(on="fresh", full=True)
def the_backup_has_an_age(ui):
    ui.site.cli("topic", "create", "events")
    ui.site.cli("topic", "produce", "events", stdin="hello")
    with tempfile.TemporaryDirectory() as bucket:
        ui.site.nodes[0].stop()
        ui.site.nodes[0].settings["millrace.remote.url"] = f"file://{bucket}"
        ui.site.start()
        ui.site.cli("backup", "now")
        ui.open("/")
        ui.see("s ago")
        ui.look("overview-bucket")


@case(on="fresh", full=True, settings={"millrace.disk.reserve.bytes": 1 << 60})
def a_full_disk_has_a_cure(ui):
    ui.open("/")
    ui.see("Add space", problem(ui, "Broker 1 has a full disk"))
    problem(ui, "a full disk").get_by_role("link").click()
    ui.see("Full", ui.page.get_by_role("table", name="Disks"))


@case(on="fresh", full=True)
def a_hanging_broker_is_not_shown_as_healthy(ui):
    ui.open("/")
    ui.see("Send your first message")
    ui.site.nodes[0].process.send_signal(signal.SIGSTOP)
    try:
        ui.see("The health is unknown")
    finally:
        ui.site.nodes[0].process.send_signal(signal.SIGCONT)
    expect(ui.page.get_by_text("The health is unknown")).to_have_count(0)


@case(on="secured", full=True)
def health_while_brokers_and_the_quorum_die(ui):
    site = ui.site
    site.cli("topic", "create", "overview-copies", "--partitions", 3, "--replicas", 3)
    site.cli("topic", "create", "overview-single", "--partitions", 3, "--replicas", 1)
    site.cli("topic", "produce", "overview-copies", stdin="a\n" * 100)
    first, second, third = site.nodes
    for node in site.nodes:
        until("the history on every node", lambda node=node: any(get(site, "overview/history", node=node)["bytes_in"]))
    ui.open("/")
    third.kill()
    ui.see("cluster decommission 3", problem(ui, "Broker 3 is down"))
    ui.see("broker 3 holds its replicas", problem(ui, "no leader"))
    ui.look("overview-problems")
    check("overview-copies" in site.shell(problem(ui, "are under-replicated").locator(".command code").text_content()), "the cure's command")
    check(get(site, "overview/history?broker=3")["time"], "the history of the dead broker is gone")
    ui.open("/cluster/map")
    expect(ui.row("overview-copies").locator("[data-role=offline]")).to_have_count(3)
    ui.look("cluster-map-degraded")
    ui.open("/")
    second.process.send_signal(signal.SIGSTOP)
    try:
        ui.see("The cluster has no active controller")
        ui.see("Broker 2 does not respond")
    finally:
        second.kill()
    problem(ui, "no active controller").get_by_role("link").click()
    ui.see("No active controller")
    ui.see("No response", ui.row("Node 2"))
    ui.look("cluster-no-quorum")
    ui.open("/")
    ui.see("The cluster has no active controller")
    first.kill()
    ui.see("The health is unknown")
    site.start()
    site.cli("topic", "delete", "overview-single", "--yes")
    until("recovery", lambda: not kinds(site) & {"no_controller", "no_leader", "broker_down", "broker_unresponsive", "under_replicated"})
