"""One broker without security: files, guards, limits and read-only mode."""
import base64
import concurrent.futures
import contextlib
import gzip
import os
import pathlib
import re

from ..broker import binary
from ..cluster import until
from ..console.sites import Single
from ..report import check, check_equal
from ..secured import run
from .visitor import PAGE, Visitor, basic, started

MANUAL = pathlib.Path(__file__).resolve().parents[4] / "docs/reference/console-api"
READS_BY_POST = {"session", "topics/TOPIC/browse", "queue/peek", "exchange/peek", "exchange/trace", "mqtt/retained/read"}


def the_banner_has_an_address_that_needs_no_login(node):
    until("the banner", lambda: f"  console    {node.url}/" in node.log_tail(100), 30)
    check_equal(Visitor(node.url).user(), "ANONYMOUS", "the user")
    Visitor(node.url).get("/api/queues")
    script = Visitor(node.url, headers={})
    script.send("POST", "topics", {"name": "first"})
    check("Basic" in script.get("/api/queues", status=401).headers["WWW-Authenticate"], "RabbitMQ's routes keep their login")
    script.get("topics", basic("guest", "wrong"), 401)


def every_screen_has_an_address(node):
    link = Visitor(node.url, headers={"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"})
    page = link.get("/")
    for path in ("/topics", "/topics/a.js?from=1", "/groups/a%2Fb", "/queues/%2F/q", "/cluster", "/security/acls"):
        check_equal(link.get(path).body, page.body, path)
    policy = page.headers["Content-Security-Policy"]
    check("default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy, policy)
    for path in ("/assets/missing.js", "/assets/../Cargo.toml", "/metrics", "/auth/login"):
        link.get(path, status=404)
    link.send("POST", "/topics", status=405)


def files_are_compressed_and_revalidated(node):
    visitor = Visitor(node.url)
    paths = re.findall(r'"(/assets/[^"]+)"', visitor.get("/").body.decode())
    check(paths, "the page names no files")
    for path in paths:
        plain = visitor.get(path, {"If-None-Match": 'W/"older"'})
        check_equal(gzip.decompress(visitor.get(path, {"Accept-Encoding": "br, gzip"}).body), plain.body, path)
        check_equal(visitor.get(path, {"If-None-Match": plain.headers["ETag"]}, 304).body, b"", path)
        check_equal(plain.headers["X-Content-Type-Options"], "nosniff", path)


def other_sites_and_unknown_hosts_are_refused(node):
    visitor = Visitor(node.url)
    rebound = {"Host": "other.test", "Sec-Fetch-Site": "same-origin"}
    for headers in ({"Origin": "http://other.test"}, {"Origin": "null"}, {"Origin": "http://127.0.0.1:1"}, {"Sec-Fetch-Site": "cross-site"},
                    {"Sec-Fetch-Site": "same-site"}, rebound, {"Host": "127.0.0.1.other.test"}):
        for method, path in (("GET", "topics"), ("POST", "topics"), ("OPTIONS", "topics"), ("GET", "session"), ("POST", "session"),
                             ("DELETE", "session"), ("GET", "//api/console/topics"), ("GET", "/api/queues"), ("PUT", "/api/queues/%2F/q")):
            response = visitor.send(method, path, {"name": "refused"}, headers, 403)
            check("Access-Control-Allow-Origin" not in response.headers, "CORS is granted")
    visitor.get("/", rebound, 403)
    Visitor(node.url, headers={"Content-Type": "text/plain"}).send("POST", "topics", {"name": "refused"}, status=415)
    visitor.get("topics/refused", status=404)
    for path in ("topics", "/api/queues"):
        visitor.get(path, {"Host": "proxy.test", "Origin": "http://proxy.test"})


def bad_requests_get_an_error(node):
    visitor = Visitor(node.url)
    for path in ("topics?page=0", "topics?page=x", "topics?page_size=501", "topics?order=up", "topics?sort=x", "topics?q=%ff", "topics/%ff"):
        check_equal(visitor.get(path, status=400).json["error"], "bad_request", path)
    visitor.get("nothing", status=404)
    check_equal(visitor.send("PATCH", "topics", status=405).headers["Allow"], "GET, POST", "the methods")
    visitor.send("POST", "topics", 1, status=400)
    visitor.send("POST", "topics", "x" * (8 << 20), status=413)
    visitor.log_in("guest", "x" * 70_000, 413)
    visitor.get("topics", {"Cookie": "other=\xff" + "x" * 16_000})


def a_preview_changes_nothing(node):
    visitor = Visitor(node.url)
    command = visitor.send("POST", "topics?preview=true", {"name": "previewed"}).json["command"]
    check(command.startswith("millrace topic create previewed") and node.address in command, command)
    visitor.get("topics/previewed", status=404)


def large_records_are_relayed_from_closed_segments(node):
    """This broker sends closed segments to its other clients with sendfile."""
    visitor, value = Visitor(node.url), "x" * 600_000
    with node.client() as kafka:
        kafka.create_topic("large", 1, {"segment.bytes": "1048576"})
    for _ in range(2):
        visitor.send("POST", "topics/large/messages", {"value": value})
    node.stop()
    node.start()
    check(base64.b64encode(value.encode()) in visitor.get("topics/large/messages/0/0").body, "the value differs")


def unusable_settings_are_refused(node):
    for setting in ("url=https://proxy.test/api", "oidc.issuer=http://id.test", "oidc.client.id=alone", "schema.registry.url=user:s3cret@host"):
        output = run(binary(), "check", "--data-dir", node.data_dir, "--set", f"millrace.console.{setting}", status=1)
        check(f"{setting.split('=')[0]} must" in output and "s3cret" not in output, output)


def open_browsers_leave_room_for_other_clients(node):
    """Fifty browsers have more connections than the listener serves at once."""
    def poll(connection):
        connection.request("GET", "/api/console/session", headers=PAGE)
        response = connection.getresponse()
        response.read()
        check_equal(response.status, 200, "the status")
        return not response.will_close
    with contextlib.ExitStack() as cleanup, concurrent.futures.ThreadPoolExecutor(12) as pool:
        connections = [cleanup.enter_context(contextlib.closing(Visitor(node.url).connect())) for _ in range(300)]
        check(poll(connections[0]), "the connection is not kept alive")
        check(not all(list(pool.map(poll, connections))), "idle connections may take all places")
        check_equal(node.api("GET", "/overview")[0], 200, "the status for a tool")


def server_threads_do_not_preempt_shards(node):
    Visitor(node.url).get("topics")
    found = set()
    for task in pathlib.Path(f"/proc/{node.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (task / "comm").read_text().strip()
            if name in ("api", "api-worker", "console"):
                check_equal(os.sched_getscheduler(int(task.name)), os.SCHED_BATCH, f"the policy of {name}")
                check_equal(os.sched_getaffinity(int(task.name)), os.sched_getaffinity(node.pid), f"the cores of {name}")
                found.add(name)
    check_equal(len(found), 3, "kinds of threads")


def read_only_mode_refuses_every_change(node):
    check_equal(node.api("PUT", "/queues/%2F/peek", {"durable": True})[0], 201, "creating a queue")
    node.stop()
    node.arguments += ["--set", "millrace.console.read.only=true"]
    node.start()
    manual = "".join(page.read_text() for page in MANUAL.glob("*.md"))
    changes = {(method, path) for method, path in re.findall(r"(POST|PUT|DELETE) /api/console/([\w/-]+)", manual) if path not in READS_BY_POST}
    check(len(changes) > 20, f"the manual lists only {changes}")
    changes |= {("DELETE", "/api/queues/%2F/peek"), ("POST", "/api/queues/%2F/peek/get"), ("POST", "/api/definitions/peek"),
                ("POST", "/api/exchanges/%2F/amq.default/publish"), ("PUT", "//api/vhosts/v")}
    for visitor in (Visitor(node.url), Visitor(node.url, headers=basic("guest", "guest"))):
        passed = [change for change in changes if visitor.send(*change, {}, status=None).json.get("error") != "read_only"]
        check_equal(passed, [], "changes that were not refused")
        visitor.send("POST", "/api/queues/%2F/peek/peek", {"count": 1})
        visitor.send("POST", "/api/queues/%2F/peek/delayed/peek", {"count": 1})
        visitor.get("topics")
        check(visitor.get("session").json["read_only"], "the page is not told")


def cases(cleanup, _options):
    node = started(cleanup, Single({"millrace.console.url": "http://proxy.test", "millrace.fetch.sealed": "sendfile"})).nodes[0]
    for case in (the_banner_has_an_address_that_needs_no_login, every_screen_has_an_address, files_are_compressed_and_revalidated,
                 other_sites_and_unknown_hosts_are_refused, bad_requests_get_an_error, a_preview_changes_nothing,
                 large_records_are_relayed_from_closed_segments, unusable_settings_are_refused,
                 open_browsers_leave_room_for_other_clients, server_threads_do_not_preempt_shards, read_only_mode_refuses_every_change):
        yield case, node
