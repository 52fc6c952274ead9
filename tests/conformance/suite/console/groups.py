"""The Groups screens."""
import contextlib
import json
import struct

from .. import wire
from ..cluster import until
from ..coordinators import ACCEPT, GROUP_RESOURCE, NO_TAGS, NULL, REJECT, Brokers, ShareSession, compact, compact_array
from ..report import check, check_equal
from ..topic_clients import QUICK, kafka, now_ms
from .harness import HOSTILE, case, expect

STREAMS_GROUP_HEARTBEAT = 88
HOUR_MS = 3_600_000
FUTURE = "2100-01-01T00:00"


def connect(site):
    return contextlib.closing(Brokers([node.address for node in site.nodes]))


def append(brokers, topic, count, partition=0, age_ms=0):
    brokers.produce(topic, partition, wire.record_batch([(None, b"x")] * count, timestamp=now_ms() - age_ms))


def committed(site, group):
    return [it["committed"] for it in json.loads(site.cli("group", "lag", "--json", "--", group))]


@contextlib.contextmanager
def member(site, group, *topics, protocol="classic"):
    """A librdkafka consumer that has its assignment and commits nothing."""
    settings = {"group.id": group, "group.protocol": protocol, "client.id": f"{group}-1", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
    with contextlib.closing(kafka.Consumer({**site.client_settings, **QUICK, **settings})) as consumer:
        consumer.list_topics(timeout=30)
        consumer.subscribe(list(topics))
        until("an assignment", lambda: [consumer.poll(0.02), consumer.assignment()][1], 60, 0)
        yield consumer


def join_streams(brokers, group, topic):
    """Joins with one stateless subtopology."""
    empty = compact_array([])
    subtopology = compact("0") + compact_array([compact(topic)]) + empty * 5 + NO_TAGS
    topology = b"\1" + struct.pack(">i", 0) + compact_array([subtopology]) + NO_TAGS
    identity = compact(group) + compact("thread-1") + struct.pack(">ii", 0, 0) + NULL * 2 + struct.pack(">i", 300_000)
    process = compact("process-1") + b"\xff" + empty + NULL * 2 + b"\0"
    brokers.ask(STREAMS_GROUP_HEARTBEAT, 0, NO_TAGS + identity + topology + empty * 3 + process + NO_TAGS, 5)


@case()
def members_lag_and_last_rebalance(ui):
    site = ui.site
    site.cli("topic", "create", "payments", "--partitions", 3)
    with connect(site) as brokers:
        append(brokers, "payments", 10, age_ms=2 * HOUR_MS)
        for group, protocol in (("billing", "classic"), ("ledger", "consumer")):
            brokers.start_coordinator(group)
            brokers.commit(group, "payments", 3)
            with member(site, group, "payments", protocol=protocol):
                ui.open(f"/groups?kind={protocol}&q={group}")
                ui.see("Stable", ui.row(group))
                ui.row(group).get_by_role("link").click()
                expect(ui.row("payments").locator("td")).to_contain_text(["payments", "0", "3", "10", "7", "2 h", f"{group}-1"])
                ui.see("joined", ui.page.locator(".notice").filter(has_text="Last rebalance"))
                ui.tab("Members")
                expect(ui.row(f"{group}-1").locator("td")).to_contain_text([protocol, "payments 0–2", "7"])
                check_equal(site.api("DELETE", f"group?name={group}")[0], 409, "deleting an active group")
                if ui.full:
                    ui.look("group-members")
                    ui.act("Reset offsets", error="active members")
                    until("lag history", lambda group=group: site.api("GET", f"overview/lag?group={group}")[1]["offsets"].count(7) > 1, 90, 1)
                    ui.tab("Lag")
                    expect(ui.page.locator("canvas")).to_have_count(2)
                    ui.look("group-lag")
    lags = site.api("GET", "topics/payments/groups")[1]["items"]
    check_equal([(it["group"], it["lag"]) for it in lags], [("billing", 7), ("ledger", 7)], "the groups of the topic")


@case()
def a_streams_group(ui):
    ui.site.cli("topic", "create", "sentences", "--partitions", 2)
    with connect(ui.site) as brokers:
        brokers.start_coordinator("word-count")
        brokers.set_config(GROUP_RESOURCE, "word-count", {"streams.initial.rebalance.delay.ms": "0"})
        join_streams(brokers, "word-count", "sentences")
    [row] = json.loads(ui.site.cli("group", "describe", "word-count", "--json"))
    check_equal((row["protocol"], row["active"], row["reads"]), ("streams", ["0_0", "0_1"], ["sentences-0", "sentences-1"]), "the member")
    check("joined; member thread-1" in ui.site.shell("millrace group describe word-count 2>&1"), "the last rebalance is missing")
    ui.open("/groups/word-count/members")
    ui.see("Active tasks: 0_0, 0_1")
    ui.look("group-streams")
    ui.tab("Topology")
    ui.see("sentences", ui.page.get_by_role("table", name="Subtopologies"))
    ui.look("group-topology")


@case()
def a_reset_applies_what_was_previewed(ui):
    site, url = ui.site, "group/reset?name=reports"
    site.cli("topic", "create", "visits", "--partitions", 2)
    site.cli("group", "reset-offsets", "reports", "--topic", "visits", "--to", "earliest")
    with connect(site) as brokers:
        append(brokers, "visits", 4, age_ms=2 * HOUR_MS)
        append(brokers, "visits", 6)
        append(brokers, "visits", 2, partition=1, age_ms=2 * HOUR_MS)
        for to, expected in [("1h", [4, 2]), ("3", [3, 2]), ("earliest&topic=visits&partition=1", [0])]:
            stale = site.api("GET", f"{url}&to={to}")[1]
            check_equal([it["after"] for it in stale["offsets"]], expected, f"the plan for {to}")
        ui.open("/groups/reports")
        ui.click("Reset offsets")
        ui.fill({"Move to": "time", "Local time": FUTURE})
        ui.see("visits:0=10,1=2", ui.dialog)
        ui.see("2 partitions: skips 12", ui.dialog)
        append(brokers, "visits", 5)
        command = ui.act(None, look="group-reset")
    outside = {"topic": "visits", "partition": 0, "before": 10, "after": 16}
    for body, status in [(stale, 409), ({"offsets": [outside]}, 409), ({"offsets": [outside] * 2}, 400), ({"offsets": []}, 400)]:
        check_equal(site.api("POST", url, body)[0], status, f"the status for {body}")
    check("no offset 16" in site.cli("group", "reset-offsets", "reports", "--offsets", "visits:0=16", status=1), "an offset after the end")
    check_equal(committed(site, "reports"), [10, 2], "offsets after the reset")
    site.cli("group", "reset-offsets", "reports", "--to", "earliest")
    site.shell(command)
    check_equal(committed(site, "reports"), [10, 2], "offsets after the shown command")


@case()
def redrive_and_reset_a_share_group(ui):
    site = ui.site
    site.cli("topic", "create", "thumbnails", "--partitions", 1)
    site.cli("topic", "create", "dlq.thumbnails", "--partitions", 1, "--set=errors.deadletterqueue.group.enable=true")
    with connect(site) as brokers:
        brokers.start_coordinator("resizers")
        brokers.set_config(GROUP_RESOURCE, "resizers", {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": "dlq.thumbnails"})
        append(brokers, "thumbnails", 3)
        [topic_id] = until("an assignment", lambda: brokers.share_heartbeat("resizers", "m", 0, "thumbnails").partitions)
        session = ShareSession(brokers, "resizers", "m", topic_id)
        check_equal(sorted(session.open_and_fetch()), [0, 1, 2], "the deliveries")
        session.acknowledge({0: REJECT, 1: ACCEPT, 2: REJECT})
        until("two dead letters", lambda: brokers.offset("dlq.thumbnails", 0, -1) == 2, 30, 0.02)
        ui.open("/groups/resizers/dead-letters")
        ui.see("2 records")
        ui.look("group-dead-letters")
        command = ui.act("Redrive")
        ui.see("0 records")
        check_equal(session.open_and_fetch(), {0: 1, 2: 1}, "the deliveries after the redrive")
        check("thumbnails" not in site.shell(command), "the command has redriven the records again")
        brokers.share_heartbeat("resizers", "m", -1, "thumbnails")
    url = "group/reset?name=resizers"
    check_equal(site.api("POST", url, site.api("GET", f"{url}&to=1")[1])[0], 200, "the status of the reset")
    ui.tab("Lag")
    expect(ui.row("thumbnails").locator("td")).to_contain_text(["thumbnails", "0", "1", "3", "2"])


@case()
def delete_groups_with_hostile_names(ui):
    site, names = ui.site, HOSTILE if ui.full else HOSTILE[:1]
    site.cli("topic", "create", "abandoned")

    def create(name):
        site.cli("group", "reset-offsets", "--topic", "abandoned", "--to", "latest", "--", name)
    for name in names:
        create(name)
    for name in names:
        ui.open("/groups")
        link = ui.page.get_by_role("link", name=name.replace("\u202e", "\\u{202e}"), exact=True)
        expect(link).to_be_visible()
        if name == names[0]:
            ui.look("groups")
        link.click()
        command = ui.act("Delete group")
        check("there is no group" in site.shell(command, status=1), f"{name} still exists")
        create(name)
        site.shell(command)


@case(on="fresh", full=True)
def no_groups(ui):
    ui.open("/groups")
    ui.see("No groups yet")
    ui.look("groups-empty")
    ui.open("/groups/missing")
    ui.see("there is no group missing")


@case(on="secured", full=True)
def the_coordinator_dies(ui):
    site = ui.site
    site.cli("topic", "create", "spread", "--partitions", 3, "--replicas", 1)
    site.cli("group", "reset-offsets", "survivor", "--topic", "spread", "--to", "earliest")
    coordinator = site.api("GET", "group?name=survivor")[1]["coordinator"]
    ui.open("/groups/survivor", site.nodes[coordinator % 3])
    ui.see(f"Broker {coordinator}")
    site.nodes[coordinator - 1].kill()
    ui.see("No leader responded for 1 partition")
    ui.act("Reset offsets", error="has no leader")
    for screen in ("certificates", "audit"):
        ui.open(f"/security/{screen}", site.nodes[coordinator % 3])
        ui.see(f"Node {coordinator}:")
