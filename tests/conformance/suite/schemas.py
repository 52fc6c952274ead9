"""Sends any Kafka request as a dict, by the message schemas in Kafka's client jar. Fields that are left out get their defaults."""
import base64
import functools
import hashlib
import hmac
import json
import pathlib
import re
import struct
import zipfile

from . import wire
from .families import java_classpath

FORMATS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d", "uuid": "16s"}


@functools.cache
def schema(name):
    libs = pathlib.Path(java_classpath("tools-pom.xml", "ToolDriver").split(":")[1]).parent
    with zipfile.ZipFile(next(libs.glob("kafka-clients-*.jar"))) as jar:
        return json.loads(re.sub(r"(?m)^\s*//.*$", "", jar.read(f"common/message/{name}.json").decode()))


def covers(versions, version):
    if versions == "none":
        return False
    low, _, high = versions.rstrip("+").partition("-")
    return int(low) <= version and (versions.endswith("+") or version <= int(high or low))


class Codec:
    """One message type in one version. Tagged fields are neither sent nor read."""

    def __init__(self, name, version):
        self.schema, self.version = schema(name), version
        self.is_flexible = covers(self.schema["flexibleVersions"], version)
        self.structs = {it["name"]: it["fields"] for it in self.schema.get("commonStructs", [])}
        self.data, self.at = b"", 0

    def present(self, fields):
        return [it for it in fields if covers(it["versions"], self.version) and "tag" not in it]

    def length(self, count, code):
        if not self.is_flexible:
            return struct.pack(">" + code, count)
        count, out = count + 1, b""
        while count >= 0x80:
            count, out = count >> 7, out + bytes([count & 0x7F | 0x80])
        return out + bytes([count])

    def encode(self, kind, fields, value, is_nullable=False):
        if kind in FORMATS:
            return struct.pack(">" + FORMATS[kind], value)
        if kind.startswith("[]"):
            return self.length(-1 if value is None else len(value), "i") + b"".join(self.encode(kind[2:], fields, it) for it in value or [])
        if kind in ("string", "bytes", "records"):
            value = value.encode() if isinstance(value, str) else value
            return self.length(-1 if value is None else len(value), "h" if kind == "string" else "i") + (value or b"")
        if value is None:
            return b"\xff"
        fields = fields or self.structs[kind]
        assert set(value) <= {it["name"] for it in fields}, f"{kind} has not all of {list(value)}"
        parts = [self.encode(it["type"], it.get("fields"), value.get(it["name"], default(it)), covers(it.get("nullableVersions", "none"), self.version))
                 for it in self.present(fields)]
        return b"\1" * is_nullable + b"".join(parts) + b"\0" * self.is_flexible

    def take(self, count):
        self.at += count
        return self.data[self.at - count:self.at]

    def varint(self):
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.varint() << 7

    def skip_tags(self):
        for _ in range(self.varint() if self.is_flexible else 0):
            self.varint()
            self.take(self.varint())

    def decode(self, kind, fields, is_nullable=False):
        if kind in FORMATS:
            return struct.unpack(">" + FORMATS[kind], self.take(struct.calcsize(FORMATS[kind])))[0]
        if kind.startswith("[]") or kind in ("string", "bytes", "records"):
            count = self.varint() - 1 if self.is_flexible else self.decode("int16" if kind == "string" else "int32", None)
            if count < 0:
                return None
            if kind.startswith("[]"):
                return [self.decode(kind[2:], fields) for _ in range(count)]
            return self.take(count).decode() if kind == "string" else self.take(count)
        if is_nullable and self.decode("int8", None) < 0:
            return None
        value = {it["name"]: self.decode(it["type"], it.get("fields"), covers(it.get("nullableVersions", "none"), self.version))
                 for it in self.present(fields or self.structs[kind])}
        self.skip_tags()
        return value


def default(field):
    kind, text = field["type"], str(field.get("default", ""))
    if text == "null":
        return None
    if kind == "bool":
        return text.lower() == "true"
    if kind in FORMATS:
        return bytes(16) if kind == "uuid" else int(text or "0", 0)
    return [] if kind.startswith("[]") else text


def frame(api, version, client_id="raw", **fields):
    request = Codec(f"{api}Request", version)
    body = b"\0" * request.is_flexible + request.encode(api, request.schema["fields"] or [{"name": "", "versions": "none"}], fields)
    return wire.request_bytes(request.schema["apiKey"], version, 1, body, client_id)


def receive(connection, api, version):
    response = Codec(f"{api}Response", version)
    response.data = connection.receive_exactly(int.from_bytes(connection.receive_exactly(4)))[4:]
    if api != "ApiVersions":
        response.skip_tags()
    return response.decode(api, response.schema["fields"])


def call(connection, api, version, **fields):
    connection.send(frame(api, version, **fields))
    return receive(connection, api, version)


def log_in(connection, user, password):
    """With PLAIN. Returns the response to SaslAuthenticate."""
    call(connection, "SaslHandshake", 1, Mechanism="PLAIN")
    return call(connection, "SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{password}")


def log_in_with_scram(connection, user, password, extensions=""):
    """With SCRAM-SHA-256. Returns the last response."""
    call(connection, "SaslHandshake", 1, Mechanism="SCRAM-SHA-256")
    first = f"n={user},r=nonce{extensions}"
    reply = call(connection, "SaslAuthenticate", 2, AuthBytes=f"n,,{first}")
    if reply["ErrorCode"]:
        return reply
    challenge = reply["AuthBytes"].decode()
    nonce, salt, iterations = (field[2:] for field in challenge.split(","))
    key = hmac.digest(hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(iterations)), b"Client Key", "sha256")
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},c=biws,r={nonce}".encode(), "sha256")
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()
    return call(connection, "SaslAuthenticate", 2, AuthBytes=f"c=biws,r={nonce},p={proof}")
