"""Calls every route as users from whom ACLs hide names. The routes come from the source, so a new one is covered at once."""
import contextlib
import json
import re
import urllib.parse

from .. import mqtt_paho
from ..broker import ROOT
from ..cluster import until
from ..report import check, check_equal
from ..topic_clients import QUICK, kafka, write
from .groups import member

HIDDEN = {f"veiled-{kind}" for kind in ("topic", "group", "transaction", "user", "vhost", "queue", "exchange", "device", "retained")}
OWN_RULES = ("all --topic shown", "all --group shown --prefix", "describe --transactional-id shown", "all --queue shown", "all --exchange shown")
# As in Kafka and RabbitMQ, Describe on the cluster allows listing groups, users, queues and clients.
USERS = {"tenant": (OWN_RULES, HIDDEN), "monitor": ((*OWN_RULES, "describe,describe-configs --cluster"), {"veiled-topic", "veiled-transaction"})}
SEGMENTS = {"PARTITION": "0", "OFFSET": "0", "ID": "1", "VHOST": "%2F", "USER": "tenant"}
QUERY = {"name": "shown", "group": "shown", "vhost": "/", "source": "shown", "to": "latest", "page_size": 500}
MORE = ["security/explain?kind=topic&name=shown&operation=read", "group?name=shown-modern", "group/members?name=shown-modern", "security/denials"]


def requests():
    """Changes are only previewed."""
    def filled(path):
        return re.sub("[A-Z_]{2,}", lambda it: SEGMENTS.get(it[0], "shown"), path)
    source = "".join(file.read_text() for file in sorted((ROOT / "console/src").glob("*/mod.rs")))
    for method, path in re.findall(r'Route::(get|query|post)\(\s*"(.*?)"', source):
        if method == "get":
            yield "GET", filled(path)
            yield "GET", f"{filled(path)}?{urllib.parse.urlencode(QUERY)}"
        else:
            yield "POST", f"{filled(path)}?preview=true&{urllib.parse.urlencode(QUERY)}", {}
    for path in re.findall(r'\("GET", "(?!health|aliveness)(.*?)"', (ROOT / "queues/management/src/routes.rs").read_text()):
        yield "GET", f"/api/{filled(path)}"
    yield from (("GET", url) for url in MORE)


def populate(site, cleanup):
    """Ties hidden things to visible ones wherever that is possible."""
    topics = ("shown", "veiled-topic")
    site.add_user("veiled-user")
    for topic in topics:
        site.cli("topic", "create", topic, "--partitions", 1)
    for group in ("shown", "veiled-group"):
        site.cli("group", "reset-offsets", group, *(f"--offsets={topic}:0=0" for topic in topics))
    cleanup.enter_context(member(site, "shown", *topics))
    cleanup.enter_context(member(site, "shown-modern", *topics, protocol="consumer"))
    for name in ("shown", "veiled-transaction"):
        producer = kafka.Producer({**site.client_settings, **QUICK, "transactional.id": name, "transaction.timeout.ms": 600_000})
        producer.list_topics(timeout=30)
        producer.init_transactions(60)
        producer.begin_transaction()
        cleanup.callback(producer.abort_transaction, 60)
        for topic in topics:
            write(producer, topic, {"value": "x"})
    declarations = [("PUT", "vhosts/veiled-vhost", {})]
    declarations += [("PUT", f"queues/%2F/{name}", {"durable": True}) for name in ("shown", "veiled-queue")]
    declarations += [("PUT", f"exchanges/%2F/{name}", {"type": "fanout"}) for name in ("shown", "veiled-exchange")]
    declarations += [("POST", f"bindings/%2F/e/{path}", {}) for path in ("shown/q/veiled-queue", "veiled-exchange/q/shown")]
    for method, path, body in declarations:
        check_equal(site.api(method, f"/api/{path}", body)[0], 201, f"the status of {path}")
    device = mqtt_paho.Client(site.nodes[0].mqtt_address, "admin", site.passwords["admin"], session="veiled-device")
    device.publish("veiled-retained", retain=True)


def check_all_routes(site):
    def names(user, request):
        status, reply = site.api(*request, user=user)
        check(status not in (401, 500), f"status {status} for {user} and {request}")
        # The management API is documented to list all bindings to a visible queue, each with its source.
        documented = {"veiled-exchange"} if re.match("/api/.*bindings", request[1]) else set()
        return set(re.findall("veiled-[a-z]+", json.dumps(reply))) - documented
    for user, (rules, _) in USERS.items():
        site.add_user(user, *rules)
    with contextlib.ExitStack() as cleanup:
        populate(site, cleanup)
        until("the group is listed", lambda: names("admin", ("GET", "groups?q=veiled")), 30, 0.05)
        seen, leaks, everything = set(), [], list(requests())
        for request in everything:
            # The administrator goes first, which fills any cache that users might share.
            found = names("admin", request)
            seen |= set() if "audit" in request[1] else found
            leaks += [f"{user} sees {sorted(leaked)} in {request[1]}" for user, (_, hidden) in USERS.items() if (leaked := names(user, request) & hidden)]
        check_equal(site.api("GET", "group?name=shown", user="tenant")[1]["topics"], ["shown"], "the topics of the tenant's group")
    check(not leaks, "\n".join(leaks))
    check_equal(seen, HIDDEN, "the names that the administrator sees")
    return f"{len(everything)} requests for each user"
