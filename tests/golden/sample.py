"""A sample: files that a release has written, and what a later broker must serve from them."""

import base64
import dataclasses
import json
import shutil
import tarfile
from compression.zstd import CompressionParameter
from pathlib import Path
from typing import Any, Self

from harness.mqtt.wire import Message

type Json = dict[str, Any]

# Turns off everything that deletes by age, so that a sample never expires.
TIMELESS: Json = {
    "log.retention.ms": -1,
    "log.initial.task.delay.ms": "1d",
    "log.cleaner.enable": "false",
    "offsets.retention.minutes": 2**31 - 1,
}
# The session expiry interval that means "never". Source: MQTT 5.0, 3.1.2.11.2.
NEVER = 2**32 - 1
# The indexes are rebuilt, and the two files hold a pid and a boot id of the machine.
LEFT_OUT = ("index", "key-index", "LOCK", "no-failed-sync")


@dataclasses.dataclass
class Contents:
    """What was stored. It is taken from the inputs, not from the broker's responses."""

    # By `TOPIC:PARTITION`: the offsets `start` and `end`, the `records` as `consume -o jsonl` prints
    # them, and the offsets of those that were `aborted`. A record may lack fields that the broker chose.
    partitions: dict[str, Json] = dataclasses.field(default_factory=dict)
    # Some of each topic's own settings.
    topic_settings: dict[str, dict[str, str]] = dataclasses.field(default_factory=dict)
    # The committed offsets of each group, by `TOPIC:PARTITION`.
    groups: dict[str, dict[str, int]] = dataclasses.field(default_factory=dict)
    # Passwords by user name. An imported hash does not work with SCRAM.
    scram_users: dict[str, str] = dataclasses.field(default_factory=dict)
    imported_users: dict[str, str] = dataclasses.field(default_factory=dict)
    # Arguments of `acl can`, each as one string.
    allowed: list[str] = dataclasses.field(default_factory=list)
    denied: list[str] = dataclasses.field(default_factory=list)
    # The retained messages that each user gets for the filter `#`.
    retained: dict[str, list[Json]] = dataclasses.field(default_factory=dict)
    # By client id: the `user`, the MQTT `version`, the `queue`, and a `topic` to which it subscribes.
    sessions: dict[str, Json] = dataclasses.field(default_factory=dict)
    # What only one kind of sample has.
    details: Json = dataclasses.field(default_factory=dict)

    def save(self, file: Path) -> None:
        file.write_text(json.dumps(dataclasses.asdict(self)))

    @classmethod
    def load(cls, file: Path) -> Self:
        return cls(**json.loads(file.read_text()))


def message_to_json(message: Message) -> Json:
    return {"topic": message.topic, "payload": message.payload.hex(), "qos": message.qos,
            "retain": message.retain, "properties": message.properties}


def message_from_json(fields: Json) -> Message:
    properties = dict(fields["properties"])
    if "user" in properties:
        properties["user"] = [tuple(pair) for pair in properties["user"]]
    return Message(fields["topic"], bytes.fromhex(fields["payload"]), fields["qos"], fields["retain"], properties)


def bytes_field(name: str, value: bytes | None) -> Json:
    """Returns a key or a value as the jsonl format of `produce` and `consume` has it."""
    if value is None:
        return {name: None}
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(value).decode()}


def copy_data(source: Path, target: Path) -> None:
    """Copies the data directory of a broker that is not running."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns(*LEFT_OUT))


def pack(directory: Path, archive: Path) -> None:
    """Creates an archive without the names of local users. Fails if it exists."""
    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        return member.replace(uid=0, gid=0, uname="", gname="", mtime=int(member.mtime), deep=False)

    with tarfile.open(archive, "x:zst", options={CompressionParameter.compression_level: 19}) as tar:
        for path in sorted(directory.iterdir()):
            tar.add(path, path.name, filter=anonymous)


def unpack(archive: Path, directory: Path) -> Path:
    with tarfile.open(archive) as tar:
        tar.extractall(directory, filter="data")
    return directory
