"""Each registry client and the command line read the records of all the others."""

import json
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import json_format

from harness.checks import equal
from harness.process import run

from .tools import install, produce, protoc, start

PRICE = {"amount": 2.5, "unit": "€"}
ORDER = {"item": "tea", "paid": True, "price": PRICE, "tags": {"kind": "green"}, "sizes": [0.5, -1.25]}
AVRO = {"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "item", "type": ["null", "string"]}, {"name": "paid", "type": "boolean"}, {"name": "price", "type": "shop.Money"},
    {"name": "tags", "type": {"type": "map", "values": "string"}}, {"name": "sizes", "type": {"type": "array", "items": "double"}}]}
PROTOBUF = """syntax = "proto3"; package shop;
import "google/protobuf/timestamp.proto"; import "money.proto";
option java_multiple_files = true; option cc_enable_arenas = false;
message Unused { int32 number = 1; }
message Order {
  optional string item = 1; bool paid = 2 [deprecated = true]; Money price = 3; map<string, string> tags = 4;
  message Line { sint32 count = 1; Money price = 2; }
  repeated double sizes = 5 [packed = false]; google.protobuf.Timestamp time = 6; Line line = 7;
}"""
# Format -> the name of the reference, its schema, and the schema that refers to it.
SCHEMAS = {
    "AVRO": ("shop.Money", json.dumps({"type": "record", "name": "Money", "namespace": "shop", "fields": [
        {"name": "amount", "type": "double"}, {"name": "unit", "type": "string"}]}), json.dumps(AVRO)),
    "JSON": ("money.json", json.dumps({"type": "object", "properties": {"amount": {"type": "number"}}, "required": ["amount"]}),
             json.dumps({"title": "Order", "type": "object", "properties": {"item": {"type": "string"}, "price": {"$ref": "money.json"}}})),
    "PROTOBUF": ("money.proto", 'syntax = "proto3"; package shop; message Money { double amount = 1; string unit = 2; }', PROTOBUF)}
LINE = {"count": -3, "price": PRICE}
CLIENTS = ["python", "confluent", "go"]
# The format, the clients, the document, and for Protobuf the message and its indexes.
CASES = {
    "avro": ("AVRO", [*CLIENTS, "kafkajs"], ORDER, None, None),
    "json": ("JSON", CLIENTS, ORDER, None, None),
    "protobuf": ("PROTOBUF", CLIENTS, ORDER | {"time": "2027-01-05T14:00:03.120Z", "line": LINE}, "shop.Order", [1]),
    "nested": ("PROTOBUF", CLIENTS, LINE, "shop.Order.Line", [1, 1])}


def python_client(job, message):
    """Does what client.cjs and go/main.go do."""
    writer, reader = (SchemaRegistryClient({"url": job["url"]}) for _ in range(2))
    context, value, to_document = SerializationContext(job["topic"], "value"), job["document"], dict
    if message:
        serialize, deserialize = ProtobufSerializer(message, writer), ProtobufDeserializer(message, schema_registry_client=reader)
        value, to_document = json_format.ParseDict(value, message()), json_format.MessageToDict
    elif job["schema"]["schemaType"] == "AVRO":
        serialize, deserialize = AvroSerializer(writer, Schema.from_dict(job["schema"])), AvroDeserializer(reader)
    else:
        serialize, deserialize = JSONSerializer(Schema.from_dict(job["schema"]), writer), JSONDeserializer(None, schema_registry_client=reader)
    return {"record": b64encode(serialize(value, context)).decode(),
            "documents": [to_document(deserialize(b64decode(record), context)) for record in job["records"]]}


@pytest.mark.parametrize("case", CASES)
def test_every_client_reads_what_the_others_write(launcher, case):
    (kind, clients, document, name, index), (node,) = CASES[case], start(launcher)
    (reference, referenced, text), message = SCHEMAS[kind], None
    # Protobuf's serializers send descriptors. So the reference is text first, and the main schema a descriptor first, and then Go's text.
    node.cli("schema", "register", reference, "-", "--format", kind.lower(), input=referenced)
    job = {"url": f"{node.url}/registry", "topic": "orders", "document": document, "message": name, "index": index, "records": [],
           "schema": {"schemaType": kind, "schema": text, "references": [{"name": reference, "subject": reference, "version": 1}]}}
    if name:
        (launcher.directory / reference).write_text(referenced)
        (launcher.directory / "order.proto").write_text(text)
        descriptors, classes = protoc(launcher.directory / "order.proto")
        job["descriptors"], message = b64encode(descriptors).decode(), classes["shop.Order"].Line if case == "nested" else classes[name]
    cache, script = install("node") and install("go-registry"), Path(__file__).with_name("client.cjs")

    def run_client(client, records=()):
        if client == "python":
            return python_client(job | {"records": records}, message)
        command = [cache / "bin/registry-client"] if client == "go" else ["node", script, client]
        return json.loads(run(*command, input=json.dumps(job | {"records": records}), NODE_PATH=str(cache / "node_modules")))

    records = {client: run_client(client)["record"] for client in clients}
    produce(node.bootstrap, "orders", [{"key": client, "value": b64decode(record)} for client, record in records.items()])
    node.cli("produce", "orders", "-k", "highwater", "--schema", "orders-value", *(["--schema-message", name] if name else []),
             input=json.dumps(document))
    equal([node.ok(f"/subjects/{subject}/versions") for subject in (reference, "orders-value")], [[1], [1]], "the versions")
    consume, schema_id = ["consume", "orders", "--offset", "start", "--exit"], node.ok("/subjects/orders-value/versions/1")["id"]
    decoded = {row["key"]: (row.get("value_schema_id"), row.get("value_error") or row["value"]) for row in node.rows(*consume, "--decode")}
    assert decoded == dict.fromkeys([*clients, "highwater"], (schema_id, document))
    records = {row["key"]: row.get("value_base64") or b64encode(row["value"].encode()).decode() for row in node.rows(*consume)}
    if case == "nested":
        # Node's client does not count the map's entry type in the indexes, so it and the other clients cannot read each other.
        clients = ["python", "go"]
        del records["confluent"]
    for client in clients:
        equal(run_client(client, [*records.values()])["documents"], [document] * len(records), f"what {client} reads of {[*records]}")
