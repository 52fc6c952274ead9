"""Three brokers with TLS, users, ACLs and an audit log."""
import json
import pathlib
import re
import ssl
import tempfile
import time

from ..cluster import until
from ..console.sites import PASSWORD, Secured
from ..issuer import Issuer
from ..report import check, check_equal
from .unsecured import MANUAL
from .visitor import Visitor, basic, started


def logged_in(site, user, **options):
    visitor = Visitor(site.nodes[0].url, site.tls, **options)
    until(f"the login of {user}", lambda: visitor.log_in(user, site.passwords[user], None).status == 200, 30)
    return visitor


def everywhere(site, visitor):
    """A visitor of each node, with a copy of the cookies."""
    return [Visitor(node.url, site.tls, cookies=dict(visitor.cookies)) for node in site.nodes]


def users(site, visitor):
    return [it.user() for it in everywhere(site, visitor)]


def until_audited(nodes, **fields):
    def is_there():
        lines = [line for node in nodes for line in node.audit_log.read_text().split("\n")[:-1]]
        return any(fields.items() <= json.loads(line).items() for line in lines)
    until(f"the audit log has {fields}", is_there, 30)


def every_route_needs_a_login(site):
    visitor = Visitor(f"http://{site.nodes[0].management_address}")
    routes = re.findall(r"(GET|POST|PUT|DELETE) /api/console/(?!session)([\w/-]+)", "".join(page.read_text() for page in MANUAL.glob("*.md")))
    for method, path in {*routes, ("GET", "/api/queues")}:
        check("WWW-Authenticate" not in visitor.send(method, path, status=401).headers, "the browser would open its own dialog")
    session = visitor.get("session").json
    check_equal([session[name] for name in ("user", "cluster", "version")], [None] * 3, "what a stranger sees")
    refusals = {visitor.log_in(user, "guest", 401).body for user in ("guest", "admin", "ANONYMOUS")}
    check_equal((len(refusals), visitor.cookies), (1, {}), "distinct refusals, and cookies")
    until_audited(site.nodes[:1], event="login_failed", principal="User:admin", mechanism="console")


def a_logout_ends_the_session_on_the_server(site):
    visitor = Visitor(site.nodes[0].url, site.tls)
    cookie = visitor.log_in("admin", site.passwords["admin"]).headers["Set-Cookie"]
    check(all(word in cookie for word in ("__Host-", "HttpOnly", "SameSite=Strict", "Secure", "Max-Age=28800")), cookie)
    copy = Visitor(visitor.url, site.tls, cookies=dict(visitor.cookies))
    check_equal(copy.get("/api/whoami").json["name"], "admin", "the user of RabbitMQ's routes")
    visitor.send("DELETE", "session")
    check_equal((visitor.cookies, copy.user()), ({}, None), "after the logout")
    until_audited(site.nodes[:1], event="logout", principal="User:admin")


def a_session_works_and_ends_on_every_node(site):
    visitor, bystander = logged_in(site, "admin"), logged_in(site, "admin")
    copies = everywhere(site, visitor)
    check_equal([it.get("/api/whoami").json["name"] for it in copies], ["admin"] * 3, "the users")
    check_equal([it.get("session").json["bootstrap"] for it in copies], [node.address for node in site.nodes], "the addresses for commands")
    [(name, token)] = visitor.cookies.items()
    for wrong in (token[:-1], "2" + token[1:], "99" + token[1:], token[2:], "-1~", "~"):
        check_equal(users(site, Visitor("", cookies={name: wrong})), [None] * 3, f"the users of {wrong}")
    plain = Visitor(f"http://{site.nodes[1].management_address}")
    plain.log_in("admin", site.passwords["admin"])
    check_equal(users(site, Visitor("", cookies={name: next(iter(plain.cookies.values()))})), [None] * 3, "with the token of another listener")
    copies[1].send("DELETE", "session")
    check_equal((users(site, visitor), users(site, bystander)), ([None] * 3, ["admin"] * 3), "after the logout")
    until_audited(site.nodes[1:2], event="logout", principal="User:admin")
    everywhere(site, bystander)[2].log_in("admin", site.passwords["admin"])
    check_equal(users(site, bystander), [None] * 3, "the session that a login has replaced")


def only_a_plain_path_is_a_prefix(site):
    visitor = Visitor(site.nodes[0].url, site.tls)
    page = visitor.get("/").body
    for prefix in ("/", "mq", "//other.test", '/"><b>', "/a/../b", "/a, /b", "/api", "/" + "a" * 300):
        check_equal(visitor.get("/", {"X-Forwarded-Prefix": prefix}).body, page, f"the page under {prefix}")
    for start in ("", "/tools/mq"):
        header = {"X-Forwarded-Prefix": "/tools/mq/"}
        check_equal(visitor.get(start or "/", header).body, page.replace(b'"/assets/', b'"/tools/mq/assets/'), "the page")
        visitor.get(f"{start}/api/queues", header, 401)


def a_new_password_or_a_deletion_ends_the_session(site):
    site.add_user("bob")
    for change in (lambda: site.add_user("bob"), lambda: site.cli("user", "delete", "bob")):
        visitor = everywhere(site, logged_in(site, "bob"))[1]
        check_equal(users(site, visitor), ["bob"] * 3, "the users")
        change()
        until("the end of the session", lambda visitor=visitor: visitor.user() is None, 30)
        for copy in everywhere(site, visitor):
            copy.get("topics", status=401)
            copy.get("/api/queues", status=401)


def scripts_use_a_password_a_token_or_a_certificate(site, issuer):
    url = site.nodes[0].url
    with_certificate = ssl.create_default_context(cafile=site.home / "init/ca.pem")
    directory = site.nodes[1].file.parent
    with_certificate.load_cert_chain(next(file for file in directory.glob("*.pem") if "PRIVATE KEY" in file.read_text()))
    for tls, headers, user in ((site.tls, basic("admin", site.passwords["admin"]), "admin"),
                               (site.tls, {"Authorization": f"Bearer {issuer.token()}"}, "ann"), (with_certificate, {}, "CN=")):
        script = Visitor(url, tls, headers)
        check(user in script.user(), script.user())
        script.get("topics")
    for headers in ({}, {"Authorization": "Digest x"}, {"Authorization": f"Bearer {issuer.token(exp=1)}"}):
        check("Basic" in Visitor(url, site.tls, headers).get("topics", status=401).headers["WWW-Authenticate"], "no challenge")
    cookie = Visitor(url, site.tls).log_in("", issuer.token()).headers["Set-Cookie"]
    check(int(re.search(r"Max-Age=(\d+)", cookie)[1]) <= 630, f"the session outlasts its token: {cookie}")


def create_on_every_broker(site, admin, topic):
    """Each broker has the only replica of one partition, so no election can take its leadership away."""
    def replicas():
        return [row["replicas"] for row in admin.get(f"topics/{topic}/partitions", status=None).json.get("items", [])]
    wanted = [[node.id] for node in site.nodes]
    site.cli("topic", "create", topic, "--partitions", len(wanted), "--replication-factor", 1)
    if sorted(until("the new topic", replicas, 30)) != wanted:
        for partition, node in enumerate(site.nodes):
            site.cli("cluster", "reassign", "--topic", topic, "--partition", partition, "--replicas", node.id)
        until("a partition on every broker", lambda: replicas() == wanted, 60)


def every_broker_sees_the_user_and_its_address(site):
    admin = logged_in(site, "admin", source="127.0.0.9")
    create_on_every_broker(site, admin, "spread")
    site.cli("topic", "create", "hidden")
    # Without permission to write to some topic, a producer is refused before it reaches a leader.
    site.add_user("eve", "write --topic other", "describe --topic spread", "write --topic spread --host 127.0.0.8")
    allowed, denied = (logged_in(site, "eve", source=source) for source in ("127.0.0.8", "127.0.0.9"))
    for partition in range(3):
        record = {"partition": partition, "value": "v"}
        until("the ACL applies", lambda record=record: allowed.send("POST", "topics/spread/messages", record, status=None).status == 200, 30)
        denied.send("POST", "topics/spread/messages", record, status=403)
    for node in site.nodes:
        until_audited([node], event="denied", principal="User:eve", address="127.0.0.9", request="Produce")
    denied.send("POST", "topics", {"name": "forwarded"}, status=403)
    until_audited(site.nodes, event="denied", principal="User:eve", address="127.0.0.9", request="CreateTopics")
    denied.send("PUT", "/api/queues/%2F/q", {}, status=403)
    denied.get("security/audit", status=403)
    until("the administrator sees both topics", lambda: {"hidden", "spread"} <= set(admin.topics()), 30)
    check_equal(denied.topics(), ["spread"], "the topics of the restricted user")
    denied.log_in("eve", PASSWORD + "x", 401)


def allowed_actions_audit_no_denial(site):
    site.cli("topic", "create", "own", "--partitions", 1)
    site.add_user("wendy", "write --topic own", "read --topic own")
    for node in site.nodes:
        explain = "security/explain?user=wendy&operation=read&kind=topic&name=own"
        until("the ACLs apply", lambda node=node, explain=explain: site.api("GET", explain, node=node)[1].get("allowed"), 30)
    visitor = logged_in(site, "wendy")
    for path, body in (("messages", {"value": "v"}), ("messages/0/0/resend", {}), ("browse", {})):
        visitor.send("POST", f"topics/own/{path}", body)
    for path in ("overview", "overview/top", "topics", "topics/own", "topics/own/partitions", "topics/own/groups", "groups", "queues"):
        visitor.get(path)
    check_equal(visitor.get("security/denials").json["items"], [], "the denials")
    visitor.get("topics/own/settings", status=403)
    check_equal(len(visitor.get("security/denials").json["items"]), 1, "the denials")


def lag_leaves_out_hidden_topics(site):
    for topic, records in (("lag-shown", 2), ("lag-hidden", 5)):
        site.cli("topic", "create", topic, "--partitions", 1)
        site.cli("topic", "produce", topic, stdin="v\n" * records)
        site.cli("group", "reset-offsets", "both", "--topic", topic, "--to", "earliest")
    site.add_user("lena", "describe --group both", "describe --topic lag-shown")
    for user, lag in (("admin", 7), ("lena", 2)):
        visitor = logged_in(site, user)
        until(f"a lag of {lag}", lambda visitor=visitor, lag=lag: [it["lag"] for it in visitor.get("groups?q=both").json["items"]] == [lag], 60)
        check_equal([visitor.get("overview/top").json["groups"][0]["offsets"], visitor.get("group?name=both").json["lag"]], [lag] * 2, "the lag")
        history = visitor.get("overview/lag?group=both").json
        check_equal((history["hides_topics"], history["offsets"][-1:]), (False, [7]) if user == "admin" else (True, []), "the history")


def a_throttle_ends_with_its_moves(site):
    admin = logged_in(site, "admin")
    for topic in ("deleted", "moved"):
        site.cli("topic", "create", topic, "--partitions", 1, "--replication-factor", 1)
        site.cli("topic", "produce", topic, stdin=("x" * 1023 + "\n") * 20_000)
        admin.send("POST", "cluster/moves", {"topic": topic, "replicas": [1, 2, 3], "throttle": 100_000})
    admin.send("DELETE", "topics/deleted")
    # The console looks for finished moves every 5 s.
    time.sleep(6)
    moves = admin.get("cluster/moves").json
    check_equal((moves["moves"], moves["throttle"]), (1, 100_000), "the moves and their throttle")
    admin.send("PUT", "cluster/moves/throttle", {"throttle": 100_000_000})
    until("the removal of the rate", lambda: admin.get("cluster/moves").json["throttle"] is None, 60)
    until("the removal from the topic", lambda: "throttled" not in site.cli("topic", "describe", "moved"), 30)
    check_equal(sorted(admin.get("topics/moved/partitions").json["items"][0]["in_sync"]), [1, 2, 3], "the replicas")


def a_quota_command_removes_only_what_is_set(site):
    admin = logged_in(site, "admin")
    for kept, removed in (("producer_byte_rate", "request_percentage"), ("request_percentage", "producer_byte_rate")):
        change = {"entity": {"user": "shop"}, "quotas": {kept: 50, removed: None}}
        site.shell(admin.send("PUT", "security/quotas?preview=true", change).json["command"])
        until("the quota", lambda kept=kept: [it["quotas"] for it in admin.get("security/quotas").json["items"]] == [{kept: 50}], 30)


def cases(cleanup, options):
    issuer = Issuer(pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory())))
    site = started(cleanup, Secured({
        "listener.name.client.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512,OAUTHBEARER", "listener.name.management_tls.ssl.client.auth": "requested",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.url, "sasl.oauthbearer.expected.audience": "kafka", "connection.failed.authentication.delay.ms": 0}))
    for case in (every_route_needs_a_login, a_logout_ends_the_session_on_the_server, a_session_works_and_ends_on_every_node,
                 only_a_plain_path_is_a_prefix, a_new_password_or_a_deletion_ends_the_session, every_broker_sees_the_user_and_its_address):
        yield case, site
    yield scripts_use_a_password_a_token_or_a_certificate, site, issuer
    if options.full:
        for case in (allowed_actions_audit_no_denial, lag_leaves_out_hidden_topics, a_throttle_ends_with_its_moves, a_quota_command_removes_only_what_is_set):
            yield case, site
