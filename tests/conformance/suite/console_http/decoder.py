"""The process that decodes Avro and Protobuf: whatever happens to it, the broker keeps running."""
import base64
import concurrent.futures
import contextlib
import json
import os
import pathlib
import shutil
import signal

from ..broker import binary, free_address
from ..cluster import until
from ..console import mock_registry
from ..console.sites import Single
from ..report import check, check_equal
from .visitor import Visitor, started

SMALL, COSTLY = 0, 1
COSTLY_ID = 90


def costly_schema():
    """Each record type has two fields of the previous one, so a value of no bytes has 2^30 fields."""
    schema = {"type": "record", "name": "R0", "fields": []}
    types = [schema] + [{**schema, "name": f"R{level + 1}", "fields": [{"name": name * 500, "type": f"R{level}"} for name in "ab"]} for level in range(30)]
    return {"schema": json.dumps({**schema, "name": "All", "fields": [{"name": it["name"], "type": it} for it in types]})}


def decoded(node, offset):
    return Visitor(node.url).get(f"topics/t/messages/0/{offset}").json["value"]["schema"]


def status_of(pid):
    """The state and the parent of a process."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        state, parent = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
        return state, int(parent)
    return None, None


def children(node):
    return [int(name) for name in os.listdir("/proc") if name.isdigit() and status_of(name)[1] == node.pid]


def working_decoder(node):
    check_equal(decoded(node, SMALL), {"id": 3, "format": "Avro", "json": '"order-7"', "error": None}, "the value")
    (pid,) = children(node)
    return pid


def frozen_decoder(node):
    pid = working_decoder(node)
    os.kill(pid, signal.SIGSTOP)
    until("the decoder stops", lambda: status_of(pid)[0] == "T", 30)
    return pid


def the_decoder_is_limited_and_has_no_files_of_the_broker(node):
    check_equal(children(node), [], "processes before the first value")
    process = pathlib.Path(f"/proc/{working_decoder(node)}")
    limits = " ".join((process / "limits").read_text().split())
    check(f"Max data size {256 << 20} " in limits and "Max core file size 0 " in limits, limits)
    check_equal({os.readlink(it) for it in (process / "fd").iterdir()}, {os.readlink(process / "fd/0"), "/dev/null"}, "its files")


def a_crashed_decoder_is_replaced(node):
    pid = frozen_decoder(node)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(decoded, node, SMALL)
        concurrent.futures.wait([waiting], 0.1)
        os.kill(pid, signal.SIGKILL)
        # On a slow machine, the request arrives after the crash.
        check(waiting.result()["json"] or "crashed" in waiting.result()["error"], waiting.result())
    check(working_decoder(node) != pid, "the process is the same")


def the_decoder_refuses_a_huge_value(node):
    check(decoded(node, COSTLY)["error"], "no error")
    working_decoder(node)


def a_stuck_decoder_is_replaced(node):
    pid = frozen_decoder(node)
    check_equal(decoded(node, SMALL)["error"], "the decoder took more than 5 s", "the error")
    check(working_decoder(node) != pid, "the process is the same")


def an_idle_decoder_ends(node):
    working_decoder(node)
    until("the decoder ends", lambda: not children(node), 120, 1)


def the_decoder_starts_after_an_upgrade_has_removed_the_executable(node):
    copy, arguments = shutil.copy(binary(), node.data_dir.with_name("copy")), node.command()[1:]
    node.stop()
    node.command = lambda: [copy, *arguments]
    node.start()
    os.remove(copy)
    working_decoder(node)


def the_decoder_ends_with_the_broker(node):
    pid = working_decoder(node)
    node.kill()
    until("the decoder ends", lambda: status_of(pid)[0] in (None, "Z"), 30)


def cases(cleanup, options):
    if not options.full:
        return
    address = free_address()
    mock_registry.RECORDED["responses"][f"/schemas/ids/{COSTLY_ID}"] = costly_schema()
    cleanup.enter_context(mock_registry.serving(address))
    node = started(cleanup, Single({"millrace.console.schema.registry.url": f"http://{address}",
                                    "millrace.console.schema.registry.basic.auth.user.info": mock_registry.LOGIN})).nodes[0]
    Visitor(node.url).send("POST", "topics", {"name": "t", "partitions": 1})
    for value in (mock_registry.PAYLOADS["avro key"], COSTLY_ID.to_bytes(5, "big")):
        Visitor(node.url).send("POST", "topics/t/messages", {"value": {"base64": base64.b64encode(value).decode()}})
    for case in (the_decoder_is_limited_and_has_no_files_of_the_broker, a_crashed_decoder_is_replaced, the_decoder_refuses_a_huge_value,
                 a_stuck_decoder_is_replaced, an_idle_decoder_ends, the_decoder_starts_after_an_upgrade_has_removed_the_executable,
                 the_decoder_ends_with_the_broker):
        yield case, node
