"""The history, the schema registry and decoding."""

import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable

from sides import LIMIT_S, Fixture, Side, Task, cost_of, file_of

DEVICES, START_MS = 1_000, (int(time.time()) - 24 * 3_600) * 1_000
SCHEMA = {"type": "record", "name": "Reading", "fields": [{"name": "device", "type": "string"}, {"name": "value", "type": "double"}]}


def publish(side: Side, size: int) -> None:
    """Adds messages up to `size`: one in each second from each device."""
    line = b'{"key":"plant/%d/temp","timestamp":%d,"value":"{\\"value\\":%d.%d,\\"unit\\":\\"C\\"}"}\n'
    command = [str(side.binary), "produce", "mqtt.messages", "-i", "jsonl", "-b", side.bootstrap]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as producer:
        assert producer.stdin
        for first in range(side.filled, size, DEVICES):
            producer.stdin.write(b"".join([line % (at % DEVICES, START_MS + at, at % 37, at % 997) for at in range(first, first + DEVICES)]))
    assert producer.returncode == 0
    # The key index follows within a second.
    time.sleep(3)


def counted(side: Side, count: int, *arguments: object) -> float:
    """The time of a command that must print `count` lines."""
    def run() -> None:
        with subprocess.Popen([side.binary, *map(str, arguments), "-b", side.bootstrap], stdout=subprocess.PIPE) as command:
            lines = subprocess.run(["wc", "-l"], stdin=command.stdout, capture_output=True, timeout=LIMIT_S, check=True).stdout
        assert (command.returncode, int(lines)) == (0, count)

    return cost_of(run).seconds


def hour(side: Side, size: int) -> float:
    """Each run reads another device, in the first half of the log."""
    since, device = START_MS + max(size // 2 - 3_600_000, 0), side.new_names()[0][1:]
    return counted(side, 3_600, "history", f"plant/{device}/temp", "--since", since, "--until", since + 3_600_000, "--field", "value")


def everything(*arguments: str) -> Callable[[Side, int], float]:
    return lambda side, size: counted(side, size + ("csv" in arguments), *arguments)


def download(side: Side, size: int) -> float:
    url = f"http://{side.process.addresses['http']}/api/history/messages?filter=%23"
    return cost_of(lambda: subprocess.run(["curl", "-fsS", "-o", os.devnull, url], timeout=LIMIT_S, check=True)).seconds


def register(side: Side, count: int) -> float:
    def post(subject: str) -> bytes:
        body = json.dumps({"schema": json.dumps({**SCHEMA, "doc": subject})}).encode()
        url = f"http://{side.process.addresses['http']}/registry/subjects/{subject}/versions"
        with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}), timeout=LIMIT_S) as response:
            return bytes(response.read())

    return cost_of(lambda: [post(subject) for subject in side.new_names(count)]).seconds


def avro(side: Side, count: int, is_read: bool) -> float:
    topic = side.new_topic()
    side.command("schema", "register", topic, file_of(side, [json.dumps(SCHEMA).encode()]), "--format", "avro")
    lines = file_of(side, (b'{"device":"plant/%d/temp","value":%d.5}' % (at % DEVICES, at) for at in range(count)))
    written = cost_of(lambda: side.command("produce", topic, "--schema", topic, stdin=lines)).seconds
    return counted(side, count, "consume", topic, "--offset", "start", "-e", "--decode") if is_read else written


LARGE, SMALL = Fixture(publish), Fixture(publish)
EXPORTS = {
    "jsonl": everything("history", "#"),
    "csv": everything("history", "#", "-o", "csv"),
    "http": download,
    "by_consume_jsonl": everything("consume", "mqtt.messages", "--offset", "start", "-e", "-o", "jsonl"),
    "by_consume_text": everything("consume", "mqtt.messages", "--offset", "start", "-e", "-f", r"%D,%k,%v\n"),
}
TASKS = [
    Task("history_hour", hour, (5_000_000, 50_000_000), "messages", "s", fixture=LARGE),
    *(Task(f"history_all_{name}", measure, (500_000, 5_000_000), "messages", "s", fixture=SMALL) for name, measure in EXPORTS.items()),
    Task("schema_register", register, (200, 2_000), "schemas", "s"),
    Task("schema_produce", lambda side, count: avro(side, count, is_read=False), (100_000, 1_000_000), "records", "s"),
    Task("schema_consume", lambda side, count: avro(side, count, is_read=True), (100_000, 1_000_000), "records", "s"),
]
