"""The notation of scripted AMQP sessions: words to method fields, and received methods to normalized text."""
import functools
import re
import time
import zlib

from . import amqp_wire as wire


def nested(depth, kind="F"):
    """A value of tables (F) or arrays (A) that are nested `depth` deep."""
    value = b"V"
    for _ in range(depth):
        value = kind.encode() + wire.sized(b"\x01k" + value if kind == "F" else value)
    return wire.Encoded(value)


FUNCTIONS = {
    **{kind: functools.partial(wire.Integer, kind) for kind in wire.INTEGERS}, "__builtins__": {}, "encoded": wire.Encoded,
    "nested": nested, "frame": wire.frame, "method": wire.method_frame, "header": wire.header_frame,
}
PUBLISH_FIELDS = [["exchange", "s"], ["routing_key", "s"], ["body", "s"], ["mandatory", "?"], ["immediate", "?"], *wire.PROPERTIES]


def parse_value(word, is_text=False):
    expression = r"""b?['"]""" if is_text else r"""b?['"]|[-\d\[{]|\w+\(|(True|False|None)$"""
    return eval(word, FUNCTIONS) if re.match(expression, word) else word


def parse_fields(fields, words):
    """A word is a flag, NAME=VALUE, or the next field. A name that is no field goes into the table."""
    kinds, values = dict(fields), {}
    positions = (name for name, kind in fields if name != "_" and kind not in "?F")
    for word in words:
        if kinds.get(word) == "?":
            values[word] = True
            continue
        name, text = word.split("=", 1) if re.match(r"[\w-]+=", word) else (next(positions), word)
        if name in kinds:
            values[name] = parse_value(text, kinds[name] in "sS")
        else:
            values.setdefault(next(name for name, kind in fields if kind == "F"), {})[name] = parse_value(text)
    return values


def show_value(value):
    match value:
        case wire.Encoded():
            return f"encoded({value!r})"
        case wire.Integer(kind="T") if abs(value - time.time()) < 600:
            return "T(now)"
        case wire.Integer() if value.kind != "I":
            return f"{value.kind}({value})"
        case dict():
            return "{" + ",".join(f"{key}:{show_value(each)}" for key, each in sorted(value.items())) + "}"
        case list():
            return "[" + ",".join(map(show_value, value)) + "]"
        case str() if len(value) > 200:
            return f"({len(wire.as_bytes(value))} bytes, CRC {zlib.crc32(wire.as_bytes(value)):08x})"
        case str() if re.fullmatch(r"[A-Za-z][\w./+=-]*", value):
            return value
    return repr(value)


def show_body(body):
    return show_value(body.decode(errors="surrogateescape"))


def show_method(method):
    """Fields that are zero, false or empty are left out. Properties are shown if they are present."""
    if method.name.endswith(".close"):
        return f"{method.name} {method.code} {method.class_id}.{method.method_id} {method.text!r}"
    if method.name == "connection.start":
        capabilities = sorted(name for name, is_on in method.properties["capabilities"].items() if is_on)
        return f"connection.start {method.major}.{method.minor} {method.locales} {','.join(capabilities)}"
    words = [method.name]
    for name, value in method.items():
        if name == "properties":
            words += [f"{key}={show_value(each)}" for key, each in value.items()]
        elif value:
            words.append(name if value is True else f"{name}={show_body(value) if name == 'body' else show_value(value)}")
    return " ".join(words)
