"""The rooms of a crate: its top-level modules, lowest first. A room uses those before it.

What still goes up is listed with its reason: nothing may be added to a circle in passing, and an arrow that is gone has
to leave the list. Tests may look at anything.
"""
import pathlib
import re

# Protocol front ends. They share one line of ROOMS, so they never use each other.
FRONT_ENDS = {"kafka", "amqp", "mqtt", "management"}

# These serve every protocol, so they use nothing of the crate `net`, which has the wire types.
WIRE_FREE = {"broker": {"partitions", "queues"}, "storage": set()}

# Lowest first; rooms of one line do not use each other.
ROOMS = {
    "storage": [
        {"config", "stats", "at_once", "mutant"},
        {"error", "device"},
        {"records"},
        {"compaction"},
        {"segment"},
        {"producer"},
        {"dir"},
        {"log"},
        {"shard"},
        {"commit"},
        {"recovery", "salvage"},
        {"upkeep"},
        {"manager", "dump_log"},
        {"managers", "repair"},
    ],
    "broker": [
        {"config", "logging", "mutant"},
        {"transport", "health"},
        {"metadata", "peers"},
        {"quotas", "access"},
        {"metrics"},
        {"replicas"},
        {"coordination"},
        {"mesh"},
        {"lanes"},
        {"controller"},
        {"shard"},
        {"listeners"},
        {"partitions"},
        {"tiers"},
        {"queues", "mirrors"},
        {"backup"},
        {"diagnosis"},
        FRONT_ENDS,
        {"console"},
        {"cli"},
        {"node"},
        {"legacy"},
    ],
}

UPWARD = {
    "storage": {
        ("log", "shard"): "a log and its shard hold each other",
        ("log", "commit"): "an append wakes who writes it, and a log has its state there",
        ("shard", "commit"): "a shard has one journal",
    },
    "broker": {
        ("shard", "partitions"): "the mesh carries appends and reads as they are, without an allocation",
        ("shard", "legacy"): "ShardServices was released with three public fields that hold Kafka's state",
    },
}

ITEM = re.compile(r"\bcrate::(\w+)")
GROUP = re.compile(r"\bcrate::\{((?:[^{}]|\{[^{}]*\})*)\}")
WIRE = re.compile(r"(?<![\w:])(?:::)?net::")
COMMENT = re.compile(r"//.*")
EXPORT = re.compile(r"\bpub(?:\(crate\))? use (?:crate::)?(\w+)::([^;]+);")
TESTS = re.compile(r"#\[cfg\(test\)\]\s*mod \w+ \{.*", re.S)


def room_of(path):
    """`clients/connection.rs` and `clients.rs` stand in `clients`."""
    return path.parts[0].removesuffix(".rs")


def is_test(path):
    return path.stem.endswith("_test") or "tests" in path.parts


def named_in(text):
    """The top-level names that a file takes from its own crate."""
    text = COMMENT.sub("", TESTS.sub("", text))
    for group in GROUP.findall(text):
        flat = re.sub(r"\{[^{}]*\}", "", group)
        yield from (name.strip().split("::")[0] for name in flat.split(",") if name.strip())
    yield from ITEM.findall(text)


def exports_of(text):
    """The room of each name that lib.rs exports again: who uses `crate::NAME` uses that."""
    exports = {}
    for room, names in EXPORT.findall(COMMENT.sub("", text)):
        # `inner::Name as Other` is known as the latter.
        known = (re.split(r"::|\s+as\s+", name.strip())[-1] for name in re.split(r"[{},]", names))
        exports |= {name: room for name in known if name}
    return exports


def errors_of(crate, files):
    """`files` are (path below src, text) of a crate."""
    level = {room: at for at, rooms in enumerate(ROOMS[crate]) for room in rooms}
    exports = exports_of("".join(text for path, text in files if str(path) == "lib.rs"))
    upward, seen = UPWARD[crate], set()
    for path, text in files:
        user = room_of(path)
        if is_test(path) or user in ("lib", "main"):
            continue
        if user not in level:
            yield f"{crate}: room `{user}` is not in the table of scripts/rooms.py"
            continue
        if user in WIRE_FREE[crate] and WIRE.search(COMMENT.sub("", TESTS.sub("", text))):
            yield f"{crate}/src/{path}: room `{user}` must know no wire type, but uses `net`"
        named = {exports.get(name, name) for name in named_in(text)}
        for used in sorted(named & set(level) - {user}):
            if level[used] < level[user]:
                continue
            if (user, used) not in upward:
                yield f"{crate}/src/{path}: room `{user}` must not use `{used}`, which stands above it"
            seen.add((user, used))
    for user, used in sorted(set(upward) - seen):
        yield f"{crate}: `{user}` does not use `{used}` any more: take it out of scripts/rooms.py"


def errors_in(root):
    for crate in ROOMS:
        src = pathlib.Path(root) / crate / "src"
        files = [(p.relative_to(src), p.read_text(encoding="utf-8")) for p in sorted(src.rglob("*.rs"))]
        yield from errors_of(crate, files)


def self_test():
    """Returns how many cases were right; raises AssertionError with one that was not."""
    known = [(pathlib.Path(f"{user}/a.rs"), f"use crate::{used}::X;") for user, used in UPWARD["storage"]]
    exports = "pub use error::StorageError;\npub use manager::{\n    line::Turn,\n    LogManager as Logs,\n};"
    known.append((pathlib.Path("lib.rs"), exports))
    cases = [
        ("downwards", "log/read.rs", "use crate::segment::Tail;\nuse crate::{StorageError, config};", None),
        ("upwards", "segment/mod.rs", "use crate::upkeep::removal;", "`segment` must not use `upkeep`"),
        ("in a group", "dir/mod.rs", "use crate::{\n    error::{A, B},\n    manager::C,\n};", "must not use `manager`"),
        ("exported again", "dir/mod.rs", "use crate::{Logs, StorageError};", "`dir` must not use `manager`"),
        ("exported from within", "dir.rs", "fn f(turn: crate::Turn) {}", "`dir` must not use `manager`"),
        ("without a use", "log.rs", "fn f() { crate::manager::g() }", "`log` must not use `manager`"),
        ("in a comment", "log.rs", "//! See [`crate::manager`].", None),
        ("in tests", "log/mod.rs", "#[cfg(test)]\nmod tests {\n use crate::manager::C;\n}", None),
        ("a file of tests", "log/log_test.rs", "use crate::manager::C;", None),
        ("an unknown room", "attic/a.rs", "", "room `attic` is not in the table"),
    ]
    for what, path, text, expected in cases:
        found = list(errors_of("storage", [*known, (pathlib.Path(path), text)]))
        right = found == [] if expected is None else len(found) == 1 and expected in found[0]
        assert right, f"`{what}` expected {expected!r}, found {found}"
    hub = [(pathlib.Path("shard/a.rs"), "use crate::partitions::X;\nuse crate::legacy::Y;")]
    broker_cases = [
        ("a front end", "kafka/a.rs", "use net::protocol::X;\nuse crate::queues::Y;", None),
        ("another front end", "amqp/a.rs", "use crate::kafka::X;", "`amqp` must not use `kafka`"),
        ("a wire type", "partitions/a.rs", "use net::protocol::X;", "must know no wire type"),
        ("a wire type inline", "queues/a.rs", "fn f(_: net::protocol::X) {}", "must know no wire type"),
        ("an address", "queues/a.rs", "use std::net::IpAddr;", None),
    ]
    for what, path, text, expected in broker_cases:
        found = list(errors_of("broker", [*hub, (pathlib.Path(path), text)]))
        right = found == [] if expected is None else len(found) == 1 and expected in found[0]
        assert right, f"`{what}` expected {expected!r}, found {found}"
    gone = list(errors_of("storage", known[1:]))
    assert len(gone) == 1 and "any more" in gone[0], f"a stale exception: {gone}"
    return len(cases) + len(broker_cases) + 1
