"""Stores data in a running cluster, and notes what a reader must find."""

import hashlib
import json
from pathlib import Path

from harness.checks import eventually
from harness.mqtt.client import MARKER
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.process import run

from .sample import NEVER, Contents, Json, bytes_field, message_to_json

# The timestamp of the record at offset 0.
FIRST_TIMESTAMP_MS = 1_700_000_000_000
PROPERTIES: Json = {"content_type": "text/plain", "response_topic": "replies/1", "user": [("k", "v"), ("k", "w")]}
RETAINED = [Message("state/door", b"open", 1, True, PROPERTIES), Message("state/größe", b"\0\xff", 2, True),
            Message("state/secret", b"1234", 0, True)]
QUEUE = [Message("commands/lamp", b"%d" % number, 1 + number // 10, False, PROPERTIES if number == 3 else {})
         for number in range(15)]


def record(partition: str, offset: int) -> Json:
    """Returns a record that no other position has. Some have a null or binary key or value."""
    digest = hashlib.sha256(f"{partition}@{offset}".encode()).digest()
    value = [f"reading {offset} of {partition}, ".encode() * 8, digest[:12], None, b""][max(0, offset % 16 - 12)]
    return {"offset": offset, "timestamp": FIRST_TIMESTAMP_MS + offset * 1000,
            **bytes_field("key", None if offset % 7 == 0 else b"key-%d" % (offset % 5)), **bytes_field("value", value),
            "headers": [{"key": "größe", "value": str(offset)}, {"key": "none", "value": None}][:offset % 3]}


def mqtt_client(address: str, client_id: str, version: int = 5, *, stored: bool = False,
                login: tuple[str, str] | None = None) -> Raw:
    client = Raw(address, version)
    expiry = {"session_expiry": NEVER} if stored else {}
    reason = client.connect(client_id, clean=not stored, login=login, **expiry)
    assert reason == 0, f"{client_id} was rejected with {reason:#x}"
    return client


class Writer:
    """Writes through listeners without a login. For ACLs, `ANONYMOUS` must be a super user."""

    def __init__(self, binary: str, kafka: str, mqtt: str) -> None:
        self.binary, self.kafka, self.mqtt, self.contents = binary, kafka, mqtt, Contents()

    def command(self, *words: object, lines: str = "") -> str:
        return str(run(self.binary, *words, "-b", self.kafka, input=lines))

    def create_topic(self, name: str, partitions: int = 1, replicas: int = 1,
                     settings: dict[str, str] | None = None) -> None:
        settings = {"retention.ms": "-1"} | (settings or {})
        self.command("topic", "create", name, "-p", partitions, "-r", replicas,
                     *(f"-c{key}={value}" for key, value in settings.items()))
        self.contents.topic_settings[name] = settings
        for index in range(partitions):
            self.contents.partitions[f"{name}:{index}"] = {"start": 0, "end": 0, "records": [], "aborted": []}

    def produce(self, partition: str, count: int, codec: str = "none") -> None:
        log, (topic, index) = self.contents.partitions[partition], partition.split(":")
        records = [record(partition, log["end"] + number) for number in range(count)]
        self.command("produce", topic, "-p", index, "-z", codec, "-i", "jsonl",
                     lines="".join(json.dumps(one) + "\n" for one in records))
        log["records"] += records
        log["end"] += count

    def delete_records(self, partition: str, before: int) -> None:
        log, (topic, index) = self.contents.partitions[partition], partition.split(":")
        self.command("topic", "delete-records", topic, "-p", index, "--before", before, "--yes")
        log["start"], log["records"] = before, [one for one in log["records"] if one["offset"] >= before]

    def commit(self, group: str, partition: str, offset: int) -> None:
        topic, index = partition.split(":")
        self.command("group", "reset", group, "--topic", topic, "-p", index, "--to", offset, "--yes")
        self.contents.groups.setdefault(group, {})[partition] = offset

    def add_packed_topics(self, directories: list[Path]) -> None:
        """Waits until each data directory has the first segments packed. Source: docs/format/packed.md."""
        rolling = {"segment.ms": "1000", "segment.compression.delay.ms": "0"}
        self.create_topic("encoded", 1, len(directories), rolling)
        self.create_topic("columns", 1, len(directories), rolling | {"segment.compression": "zstd"})
        codecs = ["lz4", "zstd", "gzip", "snappy"]
        # The timestamps are a second apart, so each batch rolls the segment.
        for codec in [*codecs, "none"]:
            self.produce("encoded:0", 50, codec)
        for _ in range(2):
            self.produce("columns:0", 50)
        versions = {"columns-0/0.msg": 1} | {f"encoded-0/{number}.msg": 2 for number in range(len(codecs))}
        eventually(lambda: all((directory / name).is_file() and
                               (directory / name).read_bytes().startswith(b"HWPACKED" + bytes([version]))
                               for directory in directories for name, version in versions.items()), "packed segments", 90)

    def add_users(self) -> None:
        for user in "admin", "alice":
            self.contents.scram_users[user] = password = f"the password of {user}"
            self.command("user", "set", user, "--new-password-file", "/dev/stdin", lines=password)
        self.command("acl", "allow", "alice", "read", "topic:orders", "group:billing")
        self.command("acl", "allow", "alice", "subscribe", "mqtt:state/#", "mqtt:commands/#")
        self.command("acl", "deny", "alice", "subscribe", "mqtt:state/secret")
        self.command("acl", "allow", "*", "all", f"mqtt:{MARKER}#")
        self.contents.allowed += ["alice read topic:orders", "alice read group:billing", "alice subscribe mqtt:state/door"]
        self.contents.denied += ["alice write topic:orders", "alice subscribe mqtt:state/secret"]

    def publish(self, *messages: Message) -> None:
        client = mqtt_client(self.mqtt, "publisher")
        log = self.contents.partitions.setdefault("mqtt.messages:0", {"start": 0, "end": 0, "records": [], "aborted": []})
        for message in messages:
            client.publish(message)
            log["records"].append({"offset": log["end"], "key": message.topic, **bytes_field("value", message.payload)})
            log["end"] += 1
        client.disconnect()

    def add_mqtt_state(self) -> None:
        """Needs `add_users`. The session is stored for `ANONYMOUS`, and resumed without a login."""
        lamp = mqtt_client(self.mqtt, "lamp", stored=True)
        lamp.subscribe("commands/#", qos=2)
        lamp.disconnect()
        self.publish(*RETAINED, *QUEUE)
        retained = [message_to_json(one) for one in RETAINED]
        self.contents.retained = {"admin": retained, "alice": retained[:2]}
        self.contents.sessions["lamp"] = {"user": None, "version": 5, "topic": "commands/new",
                                          "queue": [message_to_json(one) for one in QUEUE]}
