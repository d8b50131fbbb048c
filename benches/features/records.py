"""Tasks that write and read records through a running broker."""

import json
import random
import time
from collections.abc import Iterable
from pathlib import Path

import confluent_kafka as ck
import confluent_kafka.admin as cka
from sides import Side, Task, cost_of, log_lines, run

KCAT = "kcat to Kafka, which does not fsync"


def file_of(side: Side, lines: Iterable[bytes]) -> Path:
    path = side.directory / "input"
    path.write_bytes(b"".join(line + b"\n" for line in lines))
    return path


def kcat(side: Side, topic: str, *arguments: str, stdin: Path | None = None) -> bytes:
    return run("kcat", "-q", "-b", side.bootstrap, "-t", topic, *arguments, stdin=stdin)


def produce_keyed(side: Side, count: int) -> float:
    topic = side.new_topic(100)
    lines = file_of(side, (b"device-%d:%s" % (number, b"v" * 100) for number in range(count)))
    if side.is_kafka:
        return cost_of(lambda: kcat(side, topic, "-P", "-K:", stdin=lines)).seconds
    return cost_of(lambda: side.command("produce", topic, "-K:", stdin=lines)).seconds


def produce_jsonl(side: Side, count: int) -> float:
    topic, values = side.new_topic(), log_lines(count)
    lines = file_of(side, (json.dumps({"key": "k", "value": value.decode()}).encode() for value in values))
    if side.is_kafka:
        return cost_of(lambda: kcat(side, topic, "-P", stdin=lines)).seconds
    return cost_of(lambda: side.command("produce", topic, "-i", "jsonl", stdin=lines)).seconds


def consume_share(side: Side, count: int) -> float:
    topic = side.new_topic()
    side.command("produce", topic, stdin=file_of(side, log_lines(count)))
    side.command("group", "alter", topic, "-c", "share.auto.offset.reset=earliest")
    return cost_of(lambda: side.command("consume", topic, "--share", topic, "-n", count)).loopback_mb


def offset_by_time(side: Side, megabytes: int) -> float:
    topic, timestamps = side.new_packed_topic(megabytes)
    partition = ck.TopicPartition(topic, 0)

    def look_up() -> None:
        for timestamp in random.Random(1).sample(timestamps, 500):
            found = side.admin.list_offsets({partition: cka.OffsetSpec.for_timestamp(timestamp)})[partition].result()
            assert found.offset == timestamp - timestamps.start

    return cost_of(look_up).seconds


def read_after_restart(side: Side, megabytes: int) -> float:
    topic = side.new_topic()
    side.write_logs(topic, megabytes)
    side.process.stop()
    side.start()
    side.await_partitions([topic])
    time.sleep(2)
    return cost_of(lambda: kcat(side, topic, "-C", "-e", "-f", "")).loopback_mb


TASKS = [
    Task("produce_keyed", produce_keyed, (50_000, 500_000), "lines", "s", KCAT),
    Task("produce_jsonl", produce_jsonl, (50_000, 500_000), "lines", "s", f"{KCAT}; kcat parses nothing"),
    Task("consume_share", consume_share, (2_000, 20_000), "records", "MB sent", "the same command with Kafka"),
    Task("offset_by_time", offset_by_time, (30, 300), "MB", "s for 500", "Kafka"),
    Task("read_after_restart", read_after_restart, (6, 60), "MB", "MB sent", "Kafka"),
]
