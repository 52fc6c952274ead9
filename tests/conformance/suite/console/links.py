"""Links, shovels, MQTT bridges and a queue's history, behind a round-robin proxy."""
import contextlib
import urllib.parse

from ..broker import free_address
from ..cluster import until
from ..report import check_equal
from .harness import HOSTILE, case, expect
from .sites import Single

LONG = "mirrored." + "long-name." * 20 + "v1"


@contextlib.contextmanager
def other_broker():
    with contextlib.closing(Single()) as other:
        other.start()
        yield other


def put(site, path, body):
    status, reply = site.api("PUT", f"/api/{path}", body)
    check_equal(status // 100, 2, f"the status class of {path} ({reply})")


def box(ui, text):
    return ui.page.locator(".graph-box.remote").filter(has_text=text).first


@case(on="secured")
def a_link_and_its_mirrors(ui):
    ui.site.add_user("link-watcher", "describe --cluster", "describe --topic mirrored")
    with other_broker() as source, ui.behind_proxy():
        for topic in ("mirrored", LONG):
            source.cli("topic", "create", topic, "--partitions", 1)
        source.cli("topic", "produce", "mirrored", stdin="a\nb\n")
        source.cli("group", "reset-offsets", HOSTILE[0], "--offsets=mirrored:0=1")
        ui.site.cli("link", "create", "old", "--source", source.bootstrap)
        ui.site.cli("topic", "alter", "mirrored", "--set", "millrace.deliver.to.exchange=amq.fanout")
        ui.open("/topics?q=mirrored")
        ui.see("Mirror", ui.row(LONG))
        ui.look("topics-mirrors")
        ui.open("/exchanges/amq.fanout")
        box(ui, "old").click()
        ui.see("mirroring 0 0 s", ui.row(LONG))
        expect(ui.row(LONG).get_by_text("0 s")).to_be_in_viewport(ratio=1)
        ui.look("link")
        check_equal([it["topic"] for it in ui.site.api("GET", "links/old/topics", user="link-watcher")[1]["items"]], ["mirrored"], "the visible topics")
        check_equal(ui.site.api("POST", "links/old/pause", {}, user="link-watcher")[0], 403, "pausing without the Alter permission")
        if ui.full:
            ui.tab("Groups")
            ui.see("copied", ui.row(HOSTILE[0]))
            ui.look("link-groups")
            ui.tab("Topics")
        ui.act("Pause")
        ui.see("paused", ui.row(LONG))
        source.nodes[0].kill()
        ui.site.shell(ui.act("Resume", submit=False))
        ui.see("cannot copy topics")
        ui.look("link-failing")
        ui.open("/links")
        ui.see("problem", ui.row("old"))
        ui.look("links")
    ui.site.cli("link", "failover", "old", "--accept-data-loss")
    ui.site.cli("link", "delete", "old")
    until("the mark is gone", lambda: ui.site.api("GET", "topics/mirrored")[1]["link"] is None, 30)


@case(on="secured", full=True)
def shovels_and_bridges(ui):
    with other_broker() as other, ui.behind_proxy():
        for site in (other, ui.site):
            put(site, "queues/%2F/shovelled", {"durable": True})
        for name, address in (("move", other.nodes[0].amqp_address), (HOSTILE[3], free_address())):
            value = {"src-uri": f"amqp://guest:guest@{address}", "src-queue": "shovelled", "dest-uri": "amqp://", "dest-queue": "shovelled"}
            put(ui.site, f"parameters/shovel/%2F/{urllib.parse.quote(name, safe='')}", {"value": value})
        put(ui.site, "mqtt/bridges/edge", {"remote": f"mqtt://{other.nodes[0].mqtt_address}", "in": ["commands/#"], "out": ["sensors/#"]})
        ui.open("/shovels")
        ui.see("running", ui.row("move"))
        ui.see("refused", ui.row(HOSTILE[3]))
        expect(ui.page.locator("body")).not_to_contain_text(":guest")
        ui.look("shovels")
        ui.open("/routing")
        expect(box(ui, other.nodes[0].amqp_address)).to_be_visible()
        ui.see("running bridge", box(ui, "edge"))
        ui.look("routing-remote")
        box(ui, "edge").click()
        ui.see("sensors/#", ui.row("edge"))
        ui.look("bridges")
        for path, name in (("/bridges", "edge"), ("/shovels", HOSTILE[3])):
            ui.open(path)
            ui.act("Pause", within=ui.row(name))
            command = ui.act("Resume", within=ui.row(name), submit=False)
            ui.site.shell(command.replace(ui.proxy.url, ui.site.nodes[0].url))
            ui.see("Pause", ui.row(name))
            ui.act("Delete", within=ui.row(name))
            expect(ui.row(name)).to_have_count(0)
        ui.act("Delete", within=ui.row("move"))
        ui.see("No shovels")


@case(on="secured", full=True)
def a_queue_has_a_history_before_its_page_is_opened(ui):
    url = "queue/history?name=remembered"

    def until_depth(count):
        until(f"a sample of {count} messages", lambda: [it.get("ready") for it in ui.site.api("GET", url)[1]["items"][-1:]] == [count], 30, 0.2)

    ui.site.add_user("outsider", "all --queue other")
    with ui.site.nodes[0].amqp("/", "admin", ui.site.passwords["admin"]) as connection:
        channel = connection.channel(confirms=True)
        channel.declare("remembered")
        for _ in range(37):
            channel.publish("remembered", "x")
        channel.wait_confirms()
    until_depth(37)
    ui.site.api("POST", "queue/purge?name=remembered", {})
    until_depth(0)
    ui.site.until_agreed(url)
    check_equal(ui.site.api("GET", url, user="outsider")[0], 403, "the history without a permission")
    with ui.behind_proxy():
        ui.open("/queues/remembered/charts")
        chart = ui.page.locator(".chart").first
        ui.see("last hour", chart)

        def shows_the_peak():
            chart.get_by_role("img").press("ArrowLeft")
            return "37" in chart.locator(".chart-legend").inner_text()
        until("the depth from before the page was opened", shows_the_peak, 30, 0.05)
        ui.look("queue-history")
