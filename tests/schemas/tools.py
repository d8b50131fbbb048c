"""A broker as users reach it, a plain Kafka producer, and protoc."""

import base64
import json
import urllib.error
import urllib.request
from pathlib import Path

import grpc_tools.protoc
from confluent_kafka import Producer
from google.protobuf import descriptor_pb2, message_factory

from clients.cases.security.scram import password_of
from harness.process import run

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Node:
    """The HTTP listener of one broker and the command line, as `user`."""

    def __init__(self, cluster, number=1, user=None):
        addresses = cluster.brokers[number].addresses
        self.cluster, self.bootstrap, self.mqtt, self.url = cluster, addresses["kafka"], addresses["mqtt"], f"http://{addresses['http']}"
        self.login, self.headers = [], {"Content-Type": "application/vnd.schemaregistry.v1+json"}
        self.variables = {"HIGHWATER_BOOTSTRAP": self.bootstrap, "HIGHWATER_MQTT": self.mqtt}
        if user:
            self.login, self.variables["HIGHWATER_PASSWORD"] = ["--user", user], password_of(user)
            self.headers["Authorization"] = f"Basic {base64.b64encode(f'{user}:{password_of(user)}'.encode()).decode()}"

    def cli(self, *arguments, **options):
        return run(self.cluster.binary, *arguments, *self.login, **options, **self.variables)

    def rows(self, *arguments):
        return parse_lines(self.cli(*arguments, "-o", "jsonl"))

    def open(self, path, body=None, method=None):
        """Returns the response, whatever its status."""
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), self.headers, method=method)
        try:
            return OPENER.open(request, timeout=300)
        except urllib.error.HTTPError as response:
            return response

    def call(self, path, body=None, method=None):
        with self.open(f"/registry{path}", body, method) as response:
            return response.status, json.load(response)

    def ok(self, path, body=None, method=None):
        status, result = self.call(path, body, method)
        assert status == 200, (path, body, status, result)
        return result

    def register(self, subject, schema):
        return self.ok(f"/subjects/{subject}/versions", schema)["id"]

    def history(self, query):
        with self.open(f"/api/history/messages?{query}") as response:
            assert response.status == 200, response.read()
            return parse_lines(response.read())


def start(launcher, count=1, settings=None, **options):
    """Starts a cluster, and returns its nodes."""
    cluster = launcher.cluster(count, settings, listeners=("kafka", "mqtt", "http"), **options).start()
    return [Node(cluster, number) for number in cluster.brokers]


def parse_lines(text):
    return [json.loads(line) for line in text.splitlines()]


def avro(name):
    """The request that registers a record with one string, `name`."""
    return {"schema": json.dumps({"type": "record", "name": "Row", "fields": [{"name": name, "type": "string", "default": ""}]})}


def produce(bootstrap, topic, records):
    """Each record is a dictionary of arguments of `Producer.produce`."""
    producer, errors = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True}), []
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, _: error and errors.append(error))
    assert (producer.flush(120), errors) == (0, [])


def protoc(file):
    """Returns the serialized descriptors of a file and its imports, and the classes of their top-level messages."""
    output, built_in = file.with_suffix(".descriptors"), Path(grpc_tools.__file__).with_name("_proto")
    assert grpc_tools.protoc.main(["protoc", f"-I{file.parent}", f"-I{built_in}", "--include_imports", f"-o{output}", str(file)]) == 0
    return output.read_bytes(), message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file)


def install(step):
    """Runs a step of the setup, and returns its cache directory."""
    return Path(run(Path(__file__).parents[1] / "clients/setup", "--only", step, timeout_s=900).strip())
