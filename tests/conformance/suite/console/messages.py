"""Browsing, search, live tail, produce and resend, schemas, and scheduled messages."""
import contextlib
import json
import random
import ssl
import time

from ..broker import free_address
from ..cluster import until
from ..records import decode
from ..report import check, check_equal
from ..secured import run
from ..topic_clients import QUICK, kafka
from . import mock_registry
from .harness import HOSTILE, case, expect
from .sites import Single

REGISTRY, REGISTRY_ADDRESS = "millrace.console.schema.registry", free_address()
REGISTRY_LOGIN = {f"{REGISTRY}.basic.auth.user.info": mock_registry.LOGIN}
HOUR_AGO_MS = (int(time.time()) - 3600) * 1000


def post(site, url, body):
    status, reply = site.api("POST", url, body)
    check_equal(status, 200, f"{url}: {str(reply)[:300]}")
    return reply


def create(site, name, partitions=1, settings=None):
    post(site, "topics", {"name": name, "partitions": partitions, "settings": settings or {}})


def producer_of(site, settings=None):
    return kafka.Producer({**site.client_settings, **QUICK, "message.max.bytes": 100 << 20, **(settings or {})})


def write(site, topic, records, producer=None):
    """Each record has the keyword arguments of librdkafka's `produce`."""
    producer, errors = producer_of(site) if producer is None else producer, []
    producer.list_topics(topic, 30)
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, _: error and errors.append(error))
    check_equal((producer.flush(60), errors), (0, []), "unsent records and errors")


def pages(site, topic, **query):
    found = [post(site, f"topics/{topic}/browse", query)]
    while found[-1]["cursor"]:
        check(len(found) < 500, "the pages do not end")
        found.append(post(site, f"topics/{topic}/browse", {**query, "cursor": found[-1]["cursor"]}))
    return found


def browse(site, topic, **query):
    return [item for page in pages(site, topic, **query) for item in page["items"]]


def offsets(site, topic, **query):
    return [it["offset"] for it in browse(site, topic, **query)]


def consumed(site, topic):
    return [json.loads(line) for line in site.cli("topic", "consume", topic, "--json").splitlines()]


def contents(site, topic):
    return [{name: value for name, value in it.items() if name not in ("offset", "timestamp")} for it in consumed(site, topic)]


@case()
def browse_search_and_tail(ui):
    create(ui.site, "m.orders", 3)
    write(ui.site, "m.orders", [
        {"partition": n % 3, "timestamp": HOUR_AGO_MS + n * 1000, "key": f"order-{n}", "headers": {"trace": f"t{n}"},
         "value": json.dumps({"id": 2**63 + n, "city": "Zürich" if n % 40 == 7 else "Oslo", "total": n * 1.5}, ensure_ascii=False)} for n in range(90)])

    def shows(numbers):
        expect(ui.page.locator(".message-key")).to_have_text([f"order-{n}" for n in numbers])

    ui.open("/topics/m.orders")
    shows(range(89, 39, -1))
    ui.look("messages-newest")
    ui.click("Load older")
    shows(range(89, -1, -1))
    ui.fill({"Contains": "ZÜRICH"})
    ui.page.keyboard.press("Enter")
    shows([87, 47, 7])
    ui.see("3 matches in 90 of 90 offsets")
    ui.click("Details")
    ui.see(f'"id": {2**63 + 87},', ui.page.locator("tr.details"))
    ui.look("messages-search")
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(HOUR_AGO_MS // 1000 + 2))
    for query, numbers in [("partition=1&from=28", [85, 88]), (f"from={at}&order=newest", [2, 1, 0]), ("q=trace%3Dt77&in=headers", [77])]:
        ui.open(f"/topics/m.orders?{query}")
        shows(numbers)
    for query in ({"search": "oslo", "match_case": True}, {"search": "Oslo", "search_in": "key"}, {"from": "1min", "order": "oldest"}):
        check_equal(browse(ui.site, "m.orders", **query), [], str(query))
    ui.click("Live tail")
    ui.see("1 message")
    post(ui.site, "topics/m.orders/partitions", {"partitions": 4})
    write(ui.site, "m.orders", [{"key": "other"}, {"partition": 3, "key": "order-90", "headers": {"trace": "t77"}}])
    shows([90, 77])
    ui.look("messages-live")


@case()
def search_finds_escaped_json(ui):
    create(ui.site, "m.escaped")
    write(ui.site, "m.escaped", [{"value": json.dumps({"city": it})} for it in ("Oslo", "Zürich")])
    check_equal(offsets(ui.site, "m.escaped", search="ZÜRICH"), [1], "matches")


@case()
def produce_and_resend_keep_every_byte(ui):
    create(ui.site, "m.odd")
    headers = [("a", None), ("a", b""), (HOSTILE[0], b"\x00\xff"), ("b", b"line\nbreak")]
    write(ui.site, "m.odd", [{"key": b"", "value": None}, {"key": None, "value": b""}, *({"key": it, "value": it} for it in HOSTILE),
                             {"key": "\ufeffa\r\n", "value": bytes(range(256)) * 9, "headers": headers}])
    before = contents(ui.site, "m.odd")
    ui.open("/topics/m.odd")
    ui.see("(empty)", ui.row("null (tombstone)"))
    ui.see(HOSTILE[0])
    ui.see("abc\\u{202e}gpj.exe")
    for count, action in enumerate(("Resend", "Edit a copy")):
        expect(ui.page.locator(".message-key")).to_have_count(len(before) + count)
        ui.click("Details")
        ui.see("000008f0  f0 f1")
        ui.look("messages-binary")
        command = ui.act(action, look=f"messages-{action.split()[0].lower()}")
    ui.site.shell(command)
    ui.site.shell(ui.act("Produce", {"Key": HOSTILE[3], "Value": '{"n": 12345678901234567890}', "Value format": "JSON"}, look="messages-produce"))
    typed = {"partition": 0, "key": HOSTILE[3], "value": '{"n": 12345678901234567890}', "headers": []}
    check_equal(contents(ui.site, "m.odd")[len(before):], [before[-1]] * 3 + [typed] * 2, "new records")

    create(ui.site, "m.copy")
    for offset in (0, 1, len(before) - 1):
        ui.site.shell(post(ui.site, f"topics/m.odd/messages/0/{offset}/resend", {"topic": "m.copy"})["command"])
    ui.site.shell("millrace topic consume m.odd --json | millrace topic produce m.copy --from-json")
    error = ui.site.cli("topic", "produce", "m.copy", "--from-json", stdin='{"value": ""}\n{"key": "a"}', status=1)
    check("line 2" in error and "1 record was written" in error, error)
    check_equal(contents(ui.site, "m.copy"), [before[it] for it in (0, 0, 1, 1, -1, -1)] + contents(ui.site, "m.odd") + [before[1]], "copies")


@case(full=True)
def typed_bytes_and_a_copied_link(ui):
    create(ui.site, "m.typed", 2)
    ui.page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    ui.open("/topics/m.typed")
    # The error must be in view even if the form is taller than the window.
    ui.click("Produce")
    for _ in range(6):
        ui.click("Add header")
    ui.act(None, {"Value": "{", "Value format": "JSON"}, error="not valid JSON")
    ui.act("Produce", {"Key": "a2V5", "Key format": "Base64", "Value": "00 00 00 00 07 ff", "Value format": "Hex", "Partition": 1})
    [message] = browse(ui.site, "m.typed")
    check_equal([decode(message[it]["base64"]) for it in ("key", "value")], [b"key", b"\0\0\0\0\7\xff"], "the stored bytes")
    ui.click("Details")
    ui.see("may be Avro or Protobuf with schema 7")
    ui.click("Copy link")
    check_equal(ui.page.evaluate("navigator.clipboard.readText()"), f"{ui.page.url}?partition=1&from=0", "the copied link")


@case()
def codecs_and_invalid_requests(ui):
    create(ui.site, "m.codecs")
    codecs = ["gzip", "snappy", "lz4", "zstd"]
    for codec in codecs:
        write(ui.site, "m.codecs", [{"value": codec * 100}] * 5, producer_of(ui.site, {"compression.type": codec}))
    found = [(it["compression"], decode(it["value"]["base64"]).decode()) for it in browse(ui.site, "m.codecs", limit=3)]
    check_equal(found[::-1], [(codec, codec * 100) for codec in codecs for _ in range(5)], "records")
    for body in ({"cursor": "AAAA"}, {"limit": 0}, {"partitions": "3-1"}, {"from": "soon"}, {"search": "a" * 2000}, {"registry": "a"}):
        check_equal(ui.site.api("POST", "topics/m.codecs/browse", body)[0], 400, str(body))
    for body in ({"key": "a"}, {"value": 1}, {"value": {"base64": "!"}}):
        check_equal(ui.site.api("POST", "topics/m.codecs/messages", body)[0], 400, str(body))
    for place in ("0/20", "0/-1", f"0/{2**63 - 1}", "1/0"):
        check_equal(ui.site.api("GET", f"topics/m.codecs/messages/{place}")[0], 404, place)
    cursor = pages(ui.site, "m.codecs")[0]["tail"]
    ui.site.shell("millrace topic delete m.codecs && millrace topic create m.codecs")
    check_equal(ui.site.api("POST", "topics/m.codecs/browse", {"cursor": cursor})[0], 409, "a cursor of the deleted topic")


@case(full=True)
def transactions(ui):
    create(ui.site, "m.payments")
    producer = producer_of(ui.site, {"transactional.id": "m.payments", "transaction.timeout.ms": 600_000})
    producer.init_transactions()
    for value, end in (("first", producer.commit_transaction), ("undone", producer.abort_transaction), ("second", producer.commit_transaction), ("open", None)):
        producer.begin_transaction()
        write(ui.site, "m.payments", [{"value": value}], producer)
        if end:
            end()
    check_equal(offsets(ui.site, "m.payments", limit=1), [4, 0], "committed offsets")
    check_equal(offsets(ui.site, "m.payments", order="oldest", uncommitted=True), [0, 2, 4, 6], "all offsets")
    for offset, status in ((1, 404), (2, 409), (6, 409)):
        check_equal(ui.site.api("POST", f"topics/m.payments/messages/0/{offset}/resend", {})[0], status, f"resend of offset {offset}")
        ui.site.cli("topic", "resend", "m.payments", "--record", f"0:{offset}", status=1)
    ui.open("/topics/m.payments")
    ui.see("An open transaction holds back 1 offset")
    ui.click("Show uncommitted")
    expect(ui.page.locator(".message-value")).to_have_text(["Undecidedopen", "second", "Abortedundone", "first"])
    ui.look("messages-transactions")
    producer.abort_transaction()


@case(on="fresh", settings={"log.cleaner.backoff.ms": 100}, full=True)
def a_compacted_topic(ui):
    create(ui.site, "users", settings={"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    write(ui.site, "users", [{"key": str(n if n % 4000 < 3 else "busy"), "value": str(n), "timestamp": HOUR_AGO_MS} for n in range(20_000)])
    write(ui.site, "users", [{"key": "gone", "value": None}])
    until("compaction", lambda: len(consumed(ui.site, "users")) == 17, pause_s=1)
    kept = [it["offset"] for it in consumed(ui.site, "users")]
    check_equal((offsets(ui.site, "users", limit=4)[::-1], offsets(ui.site, "users", limit=4, order="oldest")), (kept, kept), "offsets")
    check_equal(ui.site.api("GET", "topics/users/messages/0/100")[0], 404, "a compacted offset")
    ui.open("/topics/users")
    ui.see("17 messages")
    ui.act("Produce", {"Value": "a"}, error="has no key")
    ui.look("messages-compacted")


@case(full=True)
def huge_messages(ui):
    create(ui.site, "m.huge", settings={"max.message.bytes": str(8 << 20)})
    large = random.Random(1).randbytes(5 << 20) + b"needle"
    records = [{"value": large}, {"value": bytes(90 << 20)}, {"value": "[" * 100_000 + "]" * 100_000}, {"headers": [("h", b"")] * 20_000}]
    write(ui.site, "m.huge", records, producer_of(ui.site, {"compression.type": "zstd"}))
    check(len(json.dumps(pages(ui.site, "m.huge"))) < 10_000, "a page has only the start of each message")
    check_equal(offsets(ui.site, "m.huge", search="needle"), [0], "matches")
    check_equal(sum(it["incomplete"] for it in pages(ui.site, "m.huge", search="needle")), 1, "messages that were not searched")
    ui.open("/topics/m.huge")
    for row, text in (("larger than 16 MiB", "cannot show"), ("[[[", "Show more"), ("tombstone", "10,000 of 20,000 headers")):
        ui.click("Details", ui.row(row))
        ui.see(text)
        ui.click("Details", ui.row(row))
    ui.click("Details", ui.row("5 MiB"))
    with ui.page.expect_download() as download:
        ui.click("Download")
    check(download.value.path().read_bytes() == large, "the download differs")
    ui.look("messages-huge")
    ui.act("Resend")
    check(decode(ui.site.api("GET", "topics/m.huge/messages/0/4")[1]["value"]["base64"]) == large, "the copy differs")


@case(full=True)
def a_long_search_stops_and_continues(ui):
    create(ui.site, "m.haystack", 4)
    write(ui.site, "m.haystack", [{"partition": n % 4, "value": "hay " * 250 + "needle" * (n % 9999 == 0)} for n in range(30_000)])
    for order in ("newest", "oldest"):
        found = pages(ui.site, "m.haystack", search="needle", order=order, match_case=True)
        check(max(it["scanned"]["bytes"] for it in found) < 10 << 20, "a request read more than its budget and one batch")
        check_equal(sum(len(it["items"]) for it in found), 4, "matches")
    held = []
    ui.page.route("**/browse", lambda route: held.append(route) if route.request.post_data_json.get("cursor") else route.continue_())
    with ui.page.expect_request(lambda request: "cursor" in (request.post_data or "")):
        ui.open("/topics/m.haystack?q=needle&case=1")
    with ui.page.expect_event("requestfailed"):
        ui.click("Stop")
    expect(ui.page.get_by_role("meter")).not_to_have_attribute("aria-valuenow", "100")
    ui.look("messages-stopped")
    for route in held:
        route.abort()
    ui.page.unroute("**/browse")
    ui.click("Continue")
    ui.see("4 matches in 30,000 of 30,000 offsets")


@case(on="fresh", settings={f"{REGISTRY}.url": f"http://{REGISTRY_ADDRESS}/", **REGISTRY_LOGIN})
def avro_protobuf_and_json_schema(ui):
    common = '"state":"PAID","items":{"tea":-2},"at":"2026-01-31T12:00:00.000Z"'
    expected = {
        "avro": f'{{"id":{2**63 - 1},"ship_to":{{"city":"Zürich"}},"note":null,{common},"day":"2026-01-31","total":-19.90,"weights":[0.1,"NaN"],"token":"/w=="}}',
        "protobuf": f'{{"id":{2**64 - 1},"ship_to":{{"city":"Zürich"}},{common},"weights":[0.1],"token":"/w==","gift":false}}',
        "nested protobuf": '{"cents":-5}',
        "json": mock_registry.PAYLOADS["json"][5:].decode(),
    }
    broken = [mock_registry.PAYLOADS["avro"][:9], (999).to_bytes(5), mock_registry.REDIRECTED_ID.to_bytes(5)]
    create(ui.site, "orders")
    write(ui.site, "orders", [{"key": mock_registry.PAYLOADS["avro key"], "value": it} for it in [*map(mock_registry.PAYLOADS.get, expected), *broken]])
    with mock_registry.serving(REGISTRY_ADDRESS) as paths:
        schemas = [it["value"]["schema"] for it in browse(ui.site, "orders", order="oldest")]
    check_equal([it["json"] for it in schemas], [*expected.values(), None, None, None], str(schemas))
    check(len(set(paths)) == len(paths) and "/elsewhere" not in paths, f"requests to the registry: {paths}")
    check_equal(offsets(ui.site, "orders", search='"state":"paid"'), [1, 0], "matches while the registry is down")
    ui.open("/topics/orders")
    ui.see('"order-7"', ui.row("Not decoded"))
    ui.click("Details", ui.row("Avro"))
    ui.see(f'"id": {2**63 - 1},')
    ui.look("messages-schemas")


@case(full=True)
def a_registry_with_a_private_ca(ui):
    key, certificate, address = ui.site.home / "registry.key", ui.site.home / "registry.pem", free_address()
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", key, "-out", certificate, "-subj", "/CN=registry",
        "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    trust = {f"{REGISTRY}.ssl.ca.location": certificate}
    for settings, expected in (({**trust, **REGISTRY_LOGIN}, "order-7"), (trust, "status 401"), (REGISTRY_LOGIN, "certificate")):
        with mock_registry.serving(address, tls), contextlib.closing(Single({f"{REGISTRY}.url": f"https://{address}", **settings})) as site:
            site.start()
            create(site, "orders")
            write(site, "orders", [{"value": mock_registry.PAYLOADS["avro key"]}])
            schema = str(browse(site, "orders")[0]["value"]["schema"])
            check(expected in schema, schema)


@case()
def scheduled_messages_are_listed_and_cancelled(ui):
    create(ui.site, "m.reminders")
    create(ui.site, "m.later", 2, {"millrace.deliver.to": "m.reminders"})
    write(ui.site, "m.later", [{"partition": n // 30, "key": f"order-{n}", "value": "call back", "headers": {"millrace-delay-ms": "9000000"}} for n in range(54)])
    ui.open("/topics/m.later/scheduled")
    ui.see("54 waiting")
    ui.click("Next")
    expect(ui.page.locator(".message-key")).to_have_text([f"order-{n}" for n in range(50, 54)])
    ui.see("in 2 h", ui.row("order-50"))
    ui.look("messages-scheduled")
    ui.site.shell(ui.act("Cancel", within=ui.row("order-51")).replace("--cancel 1:21", "--cancel 1:22"))
    expect(ui.page.locator(".message-key")).to_have_text(["order-50", "order-53"])
    check_equal(ui.site.api("POST", "topics/m.later/scheduled/cancel", {"partition": 1, "offset": 21})[0], 409, "a second cancellation")
    post(ui.site, "topics/m.later/purge", {})
    ui.click("First")
    ui.see("The broker has a copy")
    ui.site.shell(ui.act("Cancel all"))
    ui.see("No messages are waiting")
    check_equal(consumed(ui.site, "m.reminders"), [], "delivered records")


@case(full=True)
def a_live_tail_slows_down_after_a_burst(ui):
    create(ui.site, "m.busy", 1)
    with ui.page.expect_response("**/browse"):
        ui.open("/topics/m.busy?live=1")

    def asks_for(limit):
        return ui.page.expect_request(lambda it: it.url.endswith("/browse") and it.post_data_json["limit"] == limit)

    requests = []
    ui.page.on("requestfinished", lambda it: it.url.endswith("/browse") and requests.append(it))
    with asks_for(50) as limited:
        ui.site.shell("seq 1000 | millrace topic produce m.busy")
    with asks_for(200):
        expect(ui.page.locator("tbody tr")).to_have_count(200)
    burst = requests[requests.index(limited.value) - 1]
    check(limited.value.timing["startTime"] - burst.timing["startTime"] >= 2000, "a full page is followed by a pause of 2 s")
    ui.site.shell("echo last | millrace topic produce m.busy")
    ui.see("the last 200 are shown")


@case(full=True)
def a_live_search_slows_down_without_matches(ui):
    create(ui.site, "m.no-match", 1)
    ui.site.shell("seq 1000 | millrace topic produce m.no-match")
    with ui.page.expect_request("**/browse") as first:
        ui.open("/topics/m.no-match?live=1&q=needle")
    with ui.page.expect_request_finished(lambda it: it.url.endswith("/browse") and it != first.value) as second:
        ui.see("Waiting for new messages")
    check(second.value.timing["startTime"] - first.value.timing["startTime"] >= 2000, "a long scan is followed by a pause of 2 s")


@case(full=True)
def a_live_tail_shows_failures_and_restarts(ui):
    create(ui.site, "m.again", 1)
    ui.open("/topics/m.again?live=1")
    ui.see("Waiting for new messages")
    ui.page.route("**/browse", lambda route: route.abort())
    ui.see("Reconnecting", ui.page.locator(".message-status"))
    ui.page.route("**/browse", lambda route: route.fulfill(status=409, json={"error": "conflict", "reason": "the topic was created again"}))
    ui.see("Stopped", ui.page.locator(".message-status"))
    ui.page.unroute("**/browse")
    write(ui.site, "m.again", [{"key": "after"}])
    ui.click("Restart live tail")
    expect(ui.page.locator(".message-key")).to_have_text(["after"])
