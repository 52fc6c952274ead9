"""The Cluster screens, with every action."""
import contextlib
import json
import threading

from ..cluster import until
from ..report import check, check_equal
from ..transaction_rules import Writer
from .harness import HOSTILE, case, expect
from .overview import get, problem

KIB_LINE = "x" * 1023 + "\n"
PRODUCER_FENCED = 90
QUICK_BALANCER = {"millrace.balancer.window.ms": 3000, "millrace.balancer.min.traffic.bytes.per.second": 1000, "millrace.balancer.disk.max.percent": 100}


def partitions(site, topic):
    return json.loads(site.cli("cluster", "partitions", "--topic", topic, "--json"))


def until_placed(site, topic, **expected):
    until(f"{topic} to have {expected}", lambda: all(expected.items() <= it.items() for it in partitions(site, topic)))


def create_on(site, topic, replicas, count=1):
    site.cli("topic", "create", topic, "--replicas", 1, "--partitions", count)
    site.cli("cluster", "reassign", "--topic", topic, "--replicas", replicas)
    site.cli("cluster", "elect", "--topic", topic)


@case(on="fresh")
def every_screen_of_an_empty_broker(ui):
    ui.open("/cluster")
    for tab, text in (("Brokers", "Active controller"), ("Map", "No partitions yet"), ("Partitions", "They appear when"), ("Moves", "No partition is moving"),
                      ("Balancer", "suggest"), ("Transactions", "No transaction is open")):
        ui.tab(tab)
        ui.see(text)
        ui.look(f"cluster-empty-{tab.lower()}")


@case()
def bad_requests_are_refused(ui):
    ui.site.cli("topic", "create", "cluster-bad")
    named = {"topic": "cluster-bad"}
    for method, url, body, expected in (
        ("GET", "brokers/9", None, 404), ("GET", "brokers/x", None, 400), ("GET", "partitions?show=x", None, 400),
        ("POST", "moves", {"replicas": [1]}, 400), ("POST", "moves", {**named, "replicas": []}, 400), ("POST", "moves", {**named, "replicas": [1, 1]}, 400),
        ("POST", "moves", {**named, "replicas": [9]}, 400), ("POST", "moves", {**named, "partition": -1, "balance": True}, 404),
        ("POST", "moves/cancel", {"topics": "cluster-bad"}, 400), ("PUT", "moves/throttle", {"throttle": 0}, 400), ("POST", "elections", {"unclean": True}, 400),
        ("POST", "brokers/1/decommission", {}, 409), ("PUT", "balancer/mode", {"mode": "x"}, 400),
    ):
        status, reply = ui.site.api(method, f"cluster/{url}", body)
        check_equal(status, expected, f"{method} {url} {body}: {reply}")
    check_equal(get(ui.site, "cluster/brokers/1")["state"], "serves", "the broker after a refused decommission")


class NodesById:
    def __init__(self, site):
        self.nodes = {node.id: node for node in site.nodes}


@case()
def abort_a_transaction(ui):
    site = ui.site
    site.cli("topic", "create", "cluster-payments", "--partitions", 1)
    clicked, typed = (Writer(NodesById(site), name, "cluster-payments", False) for name in (HOSTILE[0], HOSTILE[3]))
    check_equal(clicked.play("init add write") + typed.play("init add write"), [0] * 6, "opening the transactions")
    site.cli("topic", "produce", "cluster-payments", stdin="held back\n")
    check({clicked.name, typed.name} <= {it["transactional_id"] for it in json.loads(site.cli("cluster", "transactions", "--json"))}, "the command's list")
    ui.open("/cluster/transactions")
    ui.see("cluster-payments", ui.row(clicked.name))
    ui.look("cluster-transactions")
    ui.act("Abort", within=ui.row(clicked.name))
    expect(ui.row(clicked.name)).to_have_count(0)
    command = ui.act("Abort", within=ui.row(typed.name), submit=False)
    site.shell(command)
    check_equal(site.cli("topic", "consume", "cluster-payments"), "held back\n", "the committed records")
    check_equal(clicked.commit(), PRODUCER_FENCED, "a commit after the abort")
    check("no ongoing transaction" in site.shell(command, status=1), "a second abort")


@case(on="secured")
def move_elect_and_drain(ui):
    site, topic = ui.site, "cluster-orders"
    create_on(site, topic, "1,2")
    ui.open("/cluster")
    ui.see("Active controller")
    ui.see(site.nodes[1].address, ui.row("Broker 2"))
    ui.look("cluster-brokers")
    ui.open(f"/cluster/map?q={topic}")
    ui.page.get_by_role("link", name=f"{topic} on broker 1: leads 1 of 1").click()
    commands = [ui.act("Move", {"Replicas": "3, 1"}, look="cluster-move-dialog")]
    until_placed(site, topic, replicas=[3, 1], leader=1)
    ui.open(f"/cluster/partitions?topic={topic}")
    expect(ui.row(topic).get_by_role("button", name="Elect")).to_be_visible()
    commands.append(ui.act("Elect preferred leaders"))
    ui.see("Broker 3", ui.row(topic))
    ui.look("cluster-partitions")
    ui.open("/cluster/brokers/3")
    expect(ui.page.get_by_role("table", name="Cores").locator("tbody tr")).to_have_count(2)
    ui.see("data3", ui.page.get_by_role("table", name="Disks"))
    commands.append(ui.act("Drain"))
    ui.open("/nowhere")
    until_placed(site, topic, leader=1)
    ui.open("/cluster/brokers/3")
    ui.see("Draining")
    ui.look("cluster-broker")
    commands.append(ui.act("Undrain"))
    until_placed(site, topic, leader=3)
    for command in commands if ui.full else ():
        site.shell(command)


@case(on="secured", full=True)
def permissions_decide_what_is_shown_and_done(ui):
    site = ui.site
    for topic in ("cluster-public", "cluster-secret"):
        create_on(site, topic, "1,2")
    site.add_user("cluster-watcher", "describe --cluster", "describe --topic cluster-public")
    site.add_user("cluster-client", "describe --topic cluster-public")
    ui.login("cluster-watcher")
    ui.open("/cluster/partitions")
    expect(ui.page.locator("tbody tr")).to_have_count(1)
    ui.act("Move", {"Replicas": "2, 3"}, error="Permission denied")
    ui.open("/cluster/brokers/1")
    ui.act("Drain", error="Permission denied")
    for url in ("overview", "overview/top", "cluster/map", "cluster/partitions", "cluster/moves"):
        check("cluster-secret" not in json.dumps(get(site, url, user="cluster-watcher")), f"{url} names a hidden topic")
    for url in ("overview/history", "overview/lag?group=g", *(f"cluster/{it}" for it in ("brokers", "brokers/1", "quorum", "map", "moves", "balancer"))):
        check_equal(site.api("GET", url, user="cluster-client")[0], 403, url)
    ui.login("cluster-client")
    ui.open("/")
    ui.see("need the Describe permission")
    expect(ui.row("cluster-public")).to_be_visible()


@case(on="secured", full=True)
def a_slow_move_shows_its_progress_and_is_cancelled(ui):
    site, topic = ui.site, "cluster-large"
    create_on(site, topic, "1,2")
    site.cli("topic", "produce", topic, stdin=KIB_LINE * 30_000)
    ui.open(f"/cluster/partitions?topic={topic}")
    ui.act("Move", {"Replicas": "1, 3", "Speed limit in MiB/s": 0.2})
    progress = until("a time left", lambda: (it := get(site, "cluster/moves")["progress"])["seconds_left"] and it)
    check(0 < progress["copied_bytes"] < progress["bytes"] and progress["bytes"] > 30_000 * 1024, f"the progress: {progress}")
    ui.see("1, 2 → 1, 3", ui.row(topic))
    check("under_replicated" not in str(get(site, "overview")), "a move counts as a problem")
    status = site.shell("millrace cluster 2>&1; echo exit $?")
    site.shell(ui.act("Limit speed", {"Speed limit in MiB/s": 0.125}))
    ui.see("limited to 128 KiB/s")
    ui.look("cluster-moves")
    cancel_one = ui.act("Cancel move")
    until_placed(site, topic, replicas=[1, 2])
    ui.open(f"/cluster/partitions?topic={topic}")
    ui.act("Move", {"Replicas": "1, 3", "Speed limit in MiB/s": 0.2})
    cancel_all = ui.act("Cancel all")
    until_placed(site, topic, replicas=[1, 2])
    site.shell(f"{cancel_one} && {cancel_all}")
    until("the end of the limit", lambda: get(site, "cluster/moves")["throttle"] is None, 30)
    site.cli("cluster", "throttle", "1MiB")
    ui.open("/")
    problem(ui, "Replication is throttled").get_by_role("link").click()
    command = ui.act("Remove limit")
    check_equal(get(site, "cluster/moves")["throttle"], None, "the limit")
    check("throttled" not in site.cli("topic", "describe", topic), "the topic is still throttled")
    site.shell(command)
    check("1 partition(s) are moving" in status and status.endswith("exit 1\n"), f"the status during the move: {status}")


@case(on="secured", full=True, settings={"min.insync.replicas": 1})
def spread_force_a_leader_and_decommission(ui):
    site = ui.site
    create_on(site, "events", "1,2", 12)
    for partition in (0, 1):
        site.cli("cluster", "reassign", "--topic", "events", "--partition", partition, "--replicas", "2,1")
    until_placed(site, "events", leader=1)
    ui.open("/cluster/partitions?show=not_preferred")
    ui.act("Elect", within=ui.row("events-0"))
    until("one new leader", lambda: [it["leader"] for it in partitions(site, "events")] == [2] + [1] * 11, 30)
    ui.open("/cluster/map")
    site.shell(ui.act("Spread evenly", look="cluster-spread-dialog"))
    until("even counts", lambda: [it["replicas"] for it in get(site, "cluster/brokers")["items"]] == [8, 8, 8])
    # Broker 2 misses a record, and returns when the only full copy is down.
    create_on(site, "lost", "3,2")
    site.nodes[1].stop()
    until_placed(site, "lost", in_sync=[3])
    site.cli("topic", "produce", "lost", stdin="a\n")
    site.nodes[2].kill()
    site.nodes[1].start()
    ui.open("/cluster/partitions?show=no_leader&topic=lost")
    until("broker 2", lambda: [it["state"] for it in get(site, "cluster/brokers")["items"]] == ["serves", "serves", "fenced"])
    site.shell(ui.act("Force a leader"))
    until_placed(site, "lost", leader=2)
    site.start()
    ui.open("/cluster/brokers/3")
    command = ui.act("Decommission", look="cluster-decommission-dialog")
    ui.open("/nowhere")
    until("an empty broker", lambda: get(site, "cluster/brokers/3")["replicas"] == 0)
    site.shell(command)
    site.nodes[2].stop()
    ui.open("/cluster/brokers/3")
    ui.act("Remove")
    expect(ui.page.get_by_role("table", name="Brokers").locator("tbody tr")).to_have_count(2)


@contextlib.contextmanager
def traffic(site, topic):
    def produce():
        while not done.wait(0.1):
            site.cli("topic", "produce", topic, "-K:", stdin="".join(f"{key}:{KIB_LINE}" for key in range(200)))
    done, thread = threading.Event(), threading.Thread(target=produce)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@case(on="secured", full=True, settings=QUICK_BALANCER)
def apply_the_plan_of_the_balancer(ui):
    site = ui.site
    create_on(site, "clicks", "1", 9)
    ui.open("/")
    with traffic(site, "clicks"):
        until("a plan", lambda: get(site, "cluster/balancer")["plan_id"])
        ui.page.get_by_role("link", name="Review the plan").click()
        ui.see("broker 1", ui.row("clicks-"))
        check("balancer" in site.shell("millrace cluster 2>&1"), "`millrace cluster` does not show the plan")
        ui.look("cluster-balancer")
        check("balancer apply --plan" in ui.act("Apply plan"), "the command")
        until("the moves", lambda: {it["leader"] for it in partitions(site, "clicks")} == {1, 2, 3})
    site.shell(ui.act("Change mode", {"Mode": "auto"}, submit=False))
    ui.see("applies its plans by itself")
    ui.act("Change mode", {"Mode": "off"})
    ui.see("does not measure or plan")
