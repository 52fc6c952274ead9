"""The list of topics, and a topic's partitions, groups and settings."""
import json
import re

from ..cluster import until
from ..report import check_equal
from .harness import HOSTILE, case, expect


def described(ui, topic):
    return json.loads(ui.site.cli("topic", "describe", "--json", "--", topic))


def settings_of(ui, topic):
    return {it["key"]: it["value"] for it in json.loads(ui.site.cli("config", "get", f"--topic={topic}", "--json")) if it["source"] == "topic"}


@case()
def create_change_purge_and_delete(ui):
    name = "-t.orders"

    def check_changes():
        check_equal(settings_of(ui, name), {"retention.ms": "43200000"}, "settings")
        check_equal([(it["start"], it["end"]) for it in described(ui, name)], [(0, 0), (2, 3), (0, 0)], "offsets")

    ui.open("/topics")
    fields = {"Name": name, "Partitions": 2, "Retention": "7d", "Other settings": {"segment.bytes": "64MiB"}}
    commands = [ui.act("Create topic", fields, look="topics-create"), f"seq 3 | millrace topic produce -p 1 -- {name}"]
    ui.see("No messages yet")
    ui.look("topics-empty-topic")
    ui.site.shell(commands[-1])

    ui.tab("Settings")
    ui.fill({"retention.ms": "12h"})
    ui.click("Reset", ui.row("64 MiB"))
    ui.look("topics-settings")
    ui.click("Review changes")
    expect(ui.dialog.locator("del")).to_have_text(["604800000 (7 d)", "67108864 (64 MiB)"])
    expect(ui.dialog.locator("ins")).to_contain_text(["43200000 (12 h)", "log.segment.bytes"])
    ui.see("can delete messages", ui.dialog)
    commands.append(ui.act(None, look="topics-diff"))

    ui.tab("Partitions")
    commands.append(ui.act("Add partitions", {"New total": 3}))
    expect(ui.page.locator("tbody tr")).to_have_count(3)
    ui.look("topics-partitions")
    ui.click("Purge")
    ui.see("covers 3 offsets", ui.dialog)
    commands.append(ui.act(None, {"Partition": 1, "Before": 2}, look="topics-purge"))
    check_changes()
    delete = ui.act("Delete")
    check_equal(ui.site.api("GET", f"topics/{name}")[0], 404, "status after the deletion")

    ui.site.shell(" && ".join(commands))
    check_changes()
    ui.site.shell(delete)
    ui.open(f"/topics/{name}")
    ui.see("Not found")


@case()
def the_list_shows_sizes_and_lag(ui):
    for name, count in (("t.list.clicks", 700), ("t.list.audit", 5)):
        ui.site.shell(f"millrace topic create {name} && seq {count} | millrace topic produce {name}")
    ui.site.cli("topic", "consume", "t.list.clicks", "-n", 23, "--group", HOSTILE[0])
    ui.open("/topics?q=t.list.&sort=-bytes")
    expect(ui.page.locator("tbody tr")).to_contain_text(["t.list.clicks", "t.list.audit"])
    ui.see("KiB", ui.row("t.list.clicks"))
    ui.look("topics-list")
    ui.page.get_by_role("link", name="677").click()
    ui.see("677", ui.row(HOSTILE[0]))
    ui.look("topics-groups")


@case(on="fresh", full=True)
def a_first_message_and_invalid_input(ui):
    ui.open("/topics")
    ui.see("No topics yet")
    ui.look("topics-empty")
    ui.act("Create topic", {"Name": HOSTILE[0]}, error="INVALID_TOPIC")
    ui.act("Create topic", {"Name": "a", "Retention": "1GiB"}, error="whole number")
    ui.act("Create topic", {"Name": "a", "Replicas": 3}, error="INVALID_REPLICATION_FACTOR")
    ui.act("Create topic", {"Name": "a"})
    ui.site.shell(ui.page.locator(".empty code").inner_text())
    expect(ui.row("hello")).to_be_visible()
    ui.site.cli("topic", "produce", "a", stdin="a second one")
    ui.click("Show new messages")
    expect(ui.row("a second one")).to_be_visible()
    ui.act("Purge", {"Before": 1769860800000}, error="nothing is deleted")
    ui.act("Purge", {"Before": "2099-02-30"}, error="a date such as")
    ui.tab("Settings")
    ui.fill({"cleanup.policy": "sometimes"})
    ui.act("Review changes", error="cleanup.policy")
    ui.click("Discard")
    expect(ui.page.get_by_label("cleanup.policy")).to_have_value("delete")
    check_equal((described(ui, "a")[0]["start"], settings_of(ui, "a")), (0, {}), "the topic after refused changes")


@case(on="secured")
def every_route_applies_acls(ui):
    ui.site.add_user("t.reader", "read,describe --topic t.readable", "describe --topic t.listed")
    for name in ("t.readable", "t.listed", "t.hidden"):
        ui.site.api("POST", "topics", {"name": name, "partitions": 1})
        check_equal(ui.site.api("POST", f"topics/{name}/messages", {"value": "confidential"})[0], 200, "produce")
    ui.site.until_agreed("security/acls")
    listed = ui.site.api("GET", "topics", user="t.reader")[1]["items"]
    check_equal([it["name"] for it in listed], ["t.listed", "t.readable"], "visible topics")
    for method, url, body in [
        *(("GET", f"/t.hidden{it}", None) for it in ("", "/partitions", "/groups")), ("GET", "/t.missing", None),
        *(("GET", f"/t.listed/{it}", None) for it in ("messages/0/0", "scheduled", "settings")), ("POST", "/t.listed/browse", {}),
        ("POST", "", {"name": "t.new"}), ("DELETE", "/t.readable", None), ("POST", "/t.readable/purge", {}),
        ("POST", "/t.readable/partitions", {"partitions": 2}), ("POST", "/t.readable/settings", {"set": {"retention.ms": "1"}}),
        ("POST", "/t.readable/messages", {"value": ""}), ("POST", "/t.readable/messages/0/0/resend", {}),
        ("POST", "/t.readable/scheduled/cancel", {"all": True}),
    ]:
        check_equal(ui.site.api(method, f"topics{url}", body, user="t.reader")[0], 403, f"{method} {url}")
    ui.login("t.reader")
    ui.open("/topics/t.readable")
    ui.act("Purge", error="Permission denied")
    expect(ui.row("confidential")).to_be_visible()


@case(on="secured", full=True)
def a_leader_dies_during_a_live_tail(ui):
    ui.site.shell("millrace topic create t.fragile --partitions 3 -r 1 && seq 3 | millrace topic produce t.fragile")
    led = {it["leader"]: it["partition"] for it in described(ui, "t.fragile")}
    rows = ui.page.locator("tbody tr")
    ui.open("/topics/t.fragile?live=1")
    expect(rows).to_have_count(3)
    ui.site.nodes[2].kill()
    ui.see(f"Partition {led[3]} is unavailable")
    ui.see("1 offline")
    ui.site.cli("topic", "produce", "t.fragile", "-p", led[2], stdin="during")
    ui.see("during", rows.first)
    ui.look("topics-dead-leader")
    unhealthy = until("an offline partition", lambda: ui.site.api("GET", "topics/t.fragile/partitions?unhealthy=true")[1]["items"])
    check_equal([(it["partition"], it["leader"]) for it in unhealthy], [(led[3], None)], "partitions with problems")
    ui.site.start()
    ui.site.cli("topic", "produce", "t.fragile", "-p", led[3], stdin="afterwards")
    ui.see("afterwards", rows.first)
    expect(rows).to_have_count(5)


@case(on="fresh", full=True)
def a_topic_with_more_partitions_than_one_view(ui):
    ui.site.shell("millrace topic create wide --partitions 1100 && seq 1100 | millrace topic produce wide")
    ui.open("/topics/wide")
    ui.see("partitions 0 to 999 of 1,100")
    expect(ui.page.locator(".message-value").first).to_have_text("1000")
    ui.click("Next partitions")
    expect(ui.page.locator(".message-value").first).to_have_text("1100")
    ui.tab("Partitions")
    ui.click("Last")
    ui.see("1,051–1,100 of 1,100")
    ui.act("Purge")
    check_equal({it["start"] for it in described(ui, "wide")}, {1}, "first offsets")


@case(settings={"millrace.memory.per.shard.bytes": "2GiB"}, full=True)
def a_hundred_thousand_partitions(ui):
    for number in range(100):
        ui.site.cli("topic", "create", f"t{number:02}", "--partitions", 1000)
    ui.site.cli("topic", "produce", "t77", "-p", 777, stdin="needle")
    times = ui.visit_large_lists({
        "/": "100,000 partitions", "/topics": "1–50 of 100", "/topics?sort=-bytes": "t77", "/topics/t77": "needle",
        "/topics/t77/partitions": "1–50 of 1,000", "/cluster": "100,000", "/cluster/partitions?page=2000": "t99-999", "/cluster/map": "1–25 of 100"})
    ui.look("cluster-map-large")
    return times


@case()
def a_long_name_leaves_the_lag_in_view(ui):
    names = ["wide.production.payments.settlement.transaction-events.eu-central-1.v2", "wide." + "w" * 244]
    for name in names:
        ui.site.api("POST", "topics", {"name": name})
    until("both topics", lambda: ui.site.api("GET", "topics?q=wide.")[1]["total"] == 2, 30)
    _, page = ui.site.api("GET", "topics?q=wide.")
    for topic in page["items"]:
        topic |= {"records": 1_234_567_890, "bytes": 987e9, "records_in": 123_456, "bytes_in": 123e6, "bytes_out": 456e6, "groups": 12,
                  "under_replicated": 12, "slowest_group": {"group": "g", "lag": 12_345_678}}
    ui.page.route(re.compile(r"/api/console/topics\?"), lambda route: route.fulfill(json=page))
    ui.open("/topics?q=wide.")
    expect(ui.page.locator("tbody tr")).to_contain_text(names)
    ui.look("topics-long-names")
    check_equal(ui.page.locator(".table").evaluate("(it) => it.scrollWidth - it.clientWidth"), 0, "the hidden width of the table, in pixels")
    expect(ui.row(names[0]).get_by_role("cell").last).to_be_in_viewport(ratio=0.99)
    ui.page.unroute_all(behavior="ignoreErrors")
    for name in names:
        ui.site.cli("topic", "delete", name, "--yes")
