"""Prints suite/console/schema_payloads.json: what Confluent's serializers write, and what a registry responds for their schemas.

Needs `pip install 'confluent-kafka[avro,json,protobuf]' grpcio-tools`.
"""
import base64
import datetime
import decimal
import importlib
import json
import pathlib
import subprocess
import sys
import tempfile
import urllib.parse

import confluent_kafka
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorProto

NOON = datetime.datetime(2026, 1, 31, 12, tzinfo=datetime.UTC)
PROTOS = {
    "shop/address.proto": 'syntax = "proto3"; package shop; message Address { string city = 1; }',
    "shop/order.proto": """syntax = "proto3"; package shop; import "shop/address.proto"; import "google/protobuf/timestamp.proto";
message Order { uint64 id = 1; Address ship_to = 2; State state = 3; map<string, sint32> items = 4; google.protobuf.Timestamp at = 5;
  repeated float weights = 6; oneof payment { bytes token = 7; string card = 8; } bool gift = 9; }
enum State { NEW = 0; PAID = 1; }
message Refund { message Reason {} message Line { int64 cents = 1; } }""",
}
registry = SchemaRegistryClient.new_client({"url": "mock://"})


def context(topic):
    return SerializationContext(topic, MessageField.VALUE)


def record(name, **fields):
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": [{"name": key, "type": of} for key, of in fields.items()]})


def avro():
    registry.register_schema("address", Schema(record("Address", city="string"), "AVRO"))
    order = record("Order", id="long", ship_to="shop.Address", note=["null", "string"], state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
                   items={"type": "map", "values": "int"}, at={"type": "long", "logicalType": "timestamp-millis"}, day={"type": "int", "logicalType": "date"},
                   total={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, weights={"type": "array", "items": "float"}, token="bytes")
    value = {"id": 2**63 - 1, "ship_to": {"city": "Zürich"}, "note": None, "state": "PAID", "items": {"tea": -2}, "at": NOON, "day": NOON.date(),
             "total": decimal.Decimal("-19.90"), "weights": [0.1, float("nan")], "token": b"\xff"}
    return {"avro": AvroSerializer(registry, Schema(order, "AVRO", [SchemaReference("shop.Address", "address", 1)]))(value, context("avro")),
            "avro key": AvroSerializer(registry, '"string"')("order-7", context("key"))}


def protobuf(directory):
    (directory / "shop").mkdir()
    for name, text in PROTOS.items():
        (directory / name).write_text(text)
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", *PROTOS], cwd=directory, check=True)
    sys.path.append(str(directory))
    types = importlib.import_module("shop.order_pb2")
    order = types.Order(id=2**64 - 1, ship_to={"city": "Zürich"}, state="PAID", items={"tea": -2}, at=NOON, weights=[0.1], token=b"\xff")
    messages = {"protobuf": order, "nested protobuf": types.Refund.Line(cents=-5)}
    return {name: ProtobufSerializer(type(it), registry)(it, context("protobuf")) for name, it in messages.items()}


def add_responses(responses, path, schema):
    # The serializer registers a descriptor, but a registry responds with text.
    is_protobuf = schema.schema_type == "PROTOBUF"
    text = PROTOS[FileDescriptorProto.FromString(base64.b64decode(schema.schema_str)).name] if is_protobuf else schema.schema_str
    responses[path] = {"schemaType": schema.schema_type, "schema": text, "references": [it.to_dict() for it in schema.references or []]}
    for it in schema.references or []:
        subject = urllib.parse.quote(it.subject, safe="")
        add_responses(responses, f"/subjects/{subject}/versions/{it.version}", registry.get_version(it.subject, it.version).schema)


def main():
    with tempfile.TemporaryDirectory() as directory:
        payloads = {**avro(), **protobuf(pathlib.Path(directory))}
    payloads["json"] = JSONSerializer('{"title": "Order", "type": "object"}', registry)({"id": 2**63 + 1}, context("json"))
    responses = {}
    for payload in payloads.values():
        schema_id = int.from_bytes(payload[1:5])
        add_responses(responses, f"/schemas/ids/{schema_id}", registry.get_schema(schema_id))
    source = f"drivers/schema_payloads.py with confluent-kafka {confluent_kafka.__version__}"
    print(json.dumps({"source": source, "payloads": {name: it.hex() for name, it in payloads.items()}, "responses": responses}, indent=1))


if __name__ == "__main__":
    main()
