"""Queues, exchanges, routing, scheduled messages and dead letters."""
import json
import re
import urllib.parse

from ..cluster import until
from ..report import check, check_equal
from .harness import HOSTILE, case, expect

ORDER = '{"order":9007199254740993,"total":19.90,"items":["tea"]}'


def peek(ui, queue):
    return json.loads(ui.site.cli("queue", "peek", "--json", "--", queue))


def rows(ui):
    return ui.page.locator("tbody tr")


def follow(ui, text):
    ui.row(text).get_by_role("link").first.click()


def import_queues(ui, names, exchange="amq.topic"):
    definitions = {"queues": [{"vhost": "/", "name": name, "durable": True} for name in names],
                   "bindings": [{"vhost": "/", "source": exchange, "destination": name, "destination_type": "queue", "routing_key": name} for name in names]}
    check_equal(ui.site.api("POST", "/api/definitions", definitions), (204, None), "the import")


def set_up_shop(channel):
    """Orders fan out to several queues. Three have died in `billing`, and two are scheduled."""
    channel.exchange("orders", "topic", {"alternate-exchange": "unrouted"})
    channel.exchange("unrouted", "fanout")
    channel.exchange("shipping", "headers")
    channel.exchange("reminders", "x-delayed-message", {"x-delayed-type": "direct"})
    channel.call("exchange.bind", destination="shipping", source="orders", routing_key="order.paid.*")
    channel.declare("billing", {"x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "billing.dead"})
    channel.declare("archive", {"x-queue-type": "stream"})
    for queue in ("billing.dead", "express", "email", "lost"):
        channel.declare(queue)
    for binding in [("billing", "orders", "order.*.eu"), ("archive", "orders", "order.#"), ("express", "shipping", "", {"speed": 1}),
                    ("lost", "unrouted"), ("email", "reminders", "cart")]:
        channel.bind(*binding)
    channel.publish("order.paid.eu", ORDER.encode(), "orders", copies=12, content_type="application/json")
    for hours in (2, 1):
        channel.publish("cart", f"after {hours} hours".encode(), "reminders", headers={"x-delay": hours * 3_600_000})
    channel.wait_confirms()
    for _ in range(3):
        channel.reject(channel.get("billing", no_ack=False).tag)
    until("the dead letters", lambda: channel.depth("billing.dead") == 3)


@case()
def the_life_of_a_queue(ui):
    ui.open("/queues")
    ui.act("Declare queue", {"Name": "tasks", "Type": "quorum"}, look="queue-declare")
    ui.act("Publish", {"Body": ORDER})
    ui.click("Details")
    ui.see('"order": 9007199254740993, "total": 19.90')
    ui.look("queue-messages")
    ui.click("Hex")
    ui.see("00000000 7b 22 6f")
    ui.act("Purge", look="queue-purge")
    ui.see("No messages are ready")
    ui.act("Delete")
    check_equal(ui.site.api("GET", "queue?name=tasks")[0], 404, "the status of a deleted queue")


@case(on="fresh")
def empty_screens(ui):
    for path, text in [("queues", "No queues yet"), ("exchanges", "amq.default"), ("routing", "No bindings"), ("consumers", "No consumers"),
                       ("scheduled", "No scheduled messages"), ("dead-letters", "No dead-letter queues"), ("queues/missing", "there is no queue missing")]:
        ui.open(f"/{path}")
        ui.see(text)
        ui.look(f"{path.replace('/', '-')}-empty")
    check(not list(ui.site.nodes[0].data_dir.glob("__queues*")), "looking at queues created their topic")


@case(on="fresh", full=True)
def a_shop(ui):
    with ui.site.nodes[0].amqp(properties={"connection_name": "invoicer"}) as connection:
        channel = connection.channel(confirms=True)
        set_up_shop(channel)
        channel.consume("billing", prefetch=2, consumer="worker-1")
        for step in (depths_and_consumers, routing, scheduled, dead_letters):
            step(ui, channel)


def depths_and_consumers(ui, channel):
    ui.open("/queues")
    ui.see(re.compile(r"quorum\s+7\s+2\s+0\s.*\s1\s"), ui.row("billing"))

    def shows_a_rate():
        channel.publish("lost", b"\xff\x00", copies=10)
        return ui.row("lost").locator("td").nth(-2).inner_text() != "0/s"
    until("a publish rate", shows_a_rate, 30)
    ui.look("queues")
    ui.tab("Consumers")
    ui.see("worker-1 invoicer guest")
    ui.look("consumers")
    follow(ui, "billing")
    for tab, text in [("Bindings", "order.*.eu"), ("Consumers", "worker-1"), ("Charts", "Unacked 2 Scheduled 0"), ("Settings", "x-dead-letter-routing-key")]:
        ui.tab(tab)
        ui.see(text)
        ui.look(f"queue-{tab.lower()}")
    ui.act("Delete", {"Only if it has no consumers": True}, error="in use")
    ui.open("/queues/archive")
    ui.see("Browse the topic")


def routing(ui, channel):
    ui.open("/routing")
    for fields, queues, exchanges in [({"Routing key": "typo"}, ["lost"], ["unrouted"]),
                                      ({"Routing key": "order.paid.eu", "Headers": {"speed": 1}}, ["archive", "billing", "express"], ["shipping"])]:
        ui.fill({"Exchange": "orders", **fields})
        ui.click("Trace")
        expect(ui.page.locator(".notice a")).to_have_text(queues)
        check_equal(set(ui.page.locator(".graph-box.taken b").all_text_contents()), {"orders", *queues, *exchanges}, "the highlighted boxes")
    ui.page.reload()
    ui.see("It would reach 3 queues")
    ui.look("routing")
    check_equal(channel.depth("express"), 0, "messages after a trace")
    for destination in ("orders", "shipping"):
        ui.act("Add binding", {"From exchange": "shipping", "To": "exchange", "Destination": destination, "Arguments": {"loop": "true"}})
    ui.tab("Exchanges")
    ui.look("exchanges")
    follow(ui, "shipping")
    ui.click("Trace")
    ui.see("It would reach no queue")
    ui.look("exchange-cycles")
    ui.act("Publish", {"Body": "x"}, result="No binding matches")


def scheduled(ui, _):
    ui.open("/queues/email/scheduled")
    ui.act("Publish", {"Body": "tomorrow", "Delay in seconds": 88_000}, look="queue-publish")
    ui.see("in 1 d", ui.row("tomorrow"))
    ui.open("/scheduled")
    expect(rows(ui)).to_have_text(["remindersexchange2", "emailqueue1"])
    ui.look("scheduled")
    follow(ui, "reminders")
    expect(rows(ui)).to_contain_text(["after 1 hours", "after 2 hours"])
    ui.look("exchange-scheduled")
    ui.tab("Settings")
    ui.see("x-delayed-type direct")
    ui.look("exchange-settings")


def dead_letters(ui, channel):
    channel.declare("by-exchange", {"x-dead-letter-exchange": "unrouted"})
    ui.open("/dead-letters?sort=name")
    expect(rows(ui)).to_contain_text(["billing.deadbilling3", "lostby-exchange"])
    ui.look("dead-letters")
    ui.site.shell(ui.act("Redrive", {"Number of messages": 1}))
    until("two redriven messages", lambda: channel.depth("billing") == 9)
    follow(ui, "billing.dead")
    expect(rows(ui)).to_have_text([re.compile("rejected in billing")])
    ui.click("Details")
    ui.look("queue-dead-letter")
    ui.act("Redrive")
    until("the last one", lambda: channel.depth("billing") == 10)


@case()
def commands_do_what_the_console_does(ui):
    fields = {"text": "1", "number": 1, "other": "a 'b'"}
    name = HOSTILE[3]
    changes = [
        ("PUT", "queue", {"name": "dead"}, {}),
        ("PUT", "queue", {"name": name}, {"type": "quorum", "ttl_ms": 3_600_000, "dead_letter_queue": "dead", "arguments": {"x-max-length": 9}}),
        ("PUT", "exchange", {"name": ".."}, {"type": "topic", "delayed": True}),
        ("POST", "bindings", {"source": "..", "queue": name}, {"routing_key": "#", "arguments": fields}),
        ("POST", "bindings", {"source": "..", "exchange": "amq.direct"}, {"routing_key": "k"}),
        ("POST", "exchange/publish", {"name": ".."}, {"routing_key": "-k", "body": "a\nb", "headers": fields, "priority": 2, "content_type": "a/b"}),
        ("POST", "exchange/publish", {"name": "amq.default"}, {"routing_key": name}),
        ("POST", "queue/purge", {"name": name}, None),
        ("DELETE", "bindings", {"source": "..", "exchange": "amq.direct", "id": "k"}, None),
        ("DELETE", "exchange", {"name": ".."}, None),
        ("DELETE", "queue", {"name": name, "if_empty": "true"}, None),
    ]
    [node] = ui.site.nodes

    def state(vhost):
        messages = node.api("POST", f"/queues/{vhost}/{urllib.parse.quote(name)}/peek", {"count": 9})
        return json.dumps([node.api("GET", f"/definitions/{vhost}"), messages]).replace(vhost, "")

    with node.temporary_vhost() as clicked, node.temporary_vhost() as typed:
        for method, route, query, body in changes:
            url = f"{route}?{urllib.parse.urlencode(query)}&vhost="
            status, reply = ui.site.api(method, url + clicked, body)
            check_equal(status, 200, f"{method} {route}: {reply}")
            command = ui.site.api(method, f"{url}{typed}&preview=true", body)[1]["command"]
            check(state(typed) != state(clicked), f"{method} {route} changed nothing, or its preview did")
            ui.site.shell(command)
            check_equal(state(typed), state(clicked), f"the state after {command}")


@case(on="fresh", full=True)
def hostile_names_and_payloads(ui):
    for name in HOSTILE:
        shown = name.replace("\u202e", r"\u{202e}")
        ui.open("/exchanges")
        ui.act("Declare exchange", {"Name": name})
        ui.open("/queues")
        ui.act("Declare queue", {"Name": name})
        ui.tab("Bindings")
        ui.act("Add binding", {"From exchange": name, "Binding key": name})
        follow(ui, shown)
        ui.see("Where would this routing key go")
        ui.act("Publish", {"Routing key": name, "Body": name, "Headers": {"h": name}})
        check_equal([(it["payload"], it["properties"]["headers"]) for it in peek(ui, name)], [(name, {"h": name})], "the stored message")
        ui.page.locator(".graph-box.queue").click()
        ui.page.reload()
        ui.click("Details")
        expect(ui.page.locator("h1, pre")).to_have_text([shown, shown])
    ui.look("queue-hostile")
    for screen in ("queues", "routing"):
        ui.open(f"/{screen}")
        ui.look(f"{screen}-hostile")
    for left in reversed(range(len(HOSTILE))):
        ui.act("Unbind")
        expect(rows(ui)).to_have_count(left)
    ui.open("/exchanges/~..")
    ui.act("Delete")
    check_equal(ui.site.api("GET", "exchange?name=..")[0], 404, "the status of a deleted exchange")
    for body, text in [("[" * 200_000 + "]" * 200_000, "Show more"), ("é" * (1 << 20), "first 1 MiB of 2 MiB")]:
        ui.site.cli("queue", "purge", "..")
        ui.site.cli("queue", "publish", "..", stdin=body)
        ui.open("/queues/~..")
        ui.click("Details")
        ui.see(text)


@case(on="fresh", full=True)
def the_table_keeps_its_state_in_the_address(ui):
    import_queues(ui, [f"q{at:03}" for at in range(620)])
    ui.site.cli("queue", "publish", "q555", "x")
    ui.site.api("PUT", "/api/vhosts/other", {})
    ui.open("/queues?page=99")
    ui.see("601–620 of 620")
    ui.click("Ready")
    expect(rows(ui).first).to_contain_text("q555")
    ui.fill({"Filter queues": "Q5"})
    ui.see("1–50 of 100")
    ui.click("Next")
    ui.page.reload()
    ui.see("51–100 of 100")
    expect(rows(ui).first).to_contain_text("q549")
    ui.fill({"Virtual host": "other"})
    ui.click("Clear filter")
    ui.act("Declare queue", {"Name": "q555"})
    ui.see("In the virtual host other")
    ui.see("No messages are ready")
    ui.open("/routing")
    ui.see("25 of 620 bindings")
    ui.look("routing-many")


@case(on="secured", full=True)
def a_user_with_few_permissions(ui):
    for words in ("queue declare q-mine", "queue declare q-secret", "exchange declare q-in --type fanout --delayed", "queue bind q-mine q-in",
                  "queue bind q-secret q-in", "exchange publish q-in hello", "exchange publish q-in later --delay 1h"):
        ui.site.cli(*words.split())
    ui.site.add_user("quinn", "read --queue q-mine", "write --exchange q-in")
    ui.login("quinn")
    for path in ("/queues", "/routing?from=q-in"):
        ui.open(path)
        ui.see("q-mine")
        expect(ui.page.locator(".spinner")).to_have_count(0)
        check("q-secret" not in ui.page.content(), f"{path} shows a hidden queue")
    for path in ("/queues/q-secret", "/exchanges/q-in/scheduled", "/mqtt"):
        ui.open(path)
        ui.see("Permission denied")
    ui.look("denied")
    ui.open("/queues/q-mine")
    ui.see("hello")
    ui.act("Delete", error="Permission denied")
    check_equal(len(peek(ui, "q-mine")), 1, "messages after a denied deletion")
    log = ui.site.nodes[0].audit_log
    until("the audit event", lambda: any(all(word in line for word in ("denied", "quinn", "q-mine")) for line in log.read_text().splitlines()), 30)


@case(on="secured", full=True)
def the_leader_of_a_queue_dies(ui):
    ui.site.cli("queue", "declare", "q-survivor")
    ui.site.cli("queue", "publish", "q-survivor", "still here", "--header", "millrace-delay-ms=3600000")
    leader = ui.site.api("GET", "queue?name=q-survivor")[1]["placement"]["leader"]
    ui.open("/queues/q-survivor/settings", ui.site.nodes[leader % 3])
    ui.see(f"Leader Broker {leader}")
    ui.site.nodes[leader - 1].kill()
    ui.see(re.compile(rf"Leader\s+Broker [^{leader}]"))
    expect(ui.page.get_by_text("This queue is down")).to_have_count(0)
    ui.tab("Scheduled")
    ui.see("still here")


@case(settings={"millrace.memory.per.shard.bytes": "2GiB"}, full=True)
def a_hundred_thousand_queues(ui):
    for first in range(0, 100_000, 5000):
        import_queues(ui, [f"q{at:05}" for at in range(first, first + 5000)])
    ui.site.cli("queue", "publish", "q77777", "needle")
    until("the history of the only long queue", lambda: [it for it in ui.site.api("GET", "queue/history?name=q77777")[1]["items"] if it.get("ready")], 60, 0.5)
    return ui.visit_large_lists({
        "/queues": "1–50 of 100,000", "/queues?page=2000": "q99999", "/queues?sort=-ready": "q77777", "/queues?q=5432": "q54321",
        "/queues/q77777": "needle", "/routing?from=amq.topic&key=q77777": "25 of 100,000", "/dead-letters": "No dead-letter"})
