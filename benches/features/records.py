"""Tasks that write and read records through a running broker."""

import functools
import json
import random
import time
from pathlib import Path

import confluent_kafka as ck
import confluent_kafka.admin as cka
from requests_of_kafka import time_requests
from sides import LIMIT_S, NO_FSYNC, Fixture, Peer, Side, Task, cost_of, file_of, log_lines, run

KCAT = "kcat with Kafka", Peer.KAFKA
KAFKA = "Kafka", Peer.KAFKA
COLUMNS = "segment.compression=zstd"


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


def produce_lines(side: Side, count: int) -> float:
    topic, lines = side.new_topic(), file_of(side, log_lines(count))
    if side.is_kafka:
        return cost_of(lambda: kcat(side, topic, "-P", stdin=lines)).seconds
    return cost_of(lambda: side.command("produce", topic, stdin=lines)).seconds


def produce_large(side: Side, count: int) -> float:
    topic, value = side.new_topic(), random.Random(1).randbytes(999_000)
    producer = ck.Producer({"bootstrap.servers": side.bootstrap, "enable.idempotence": True, "log_level": 0})
    producer.produce(topic, b"first")
    assert producer.flush(LIMIT_S) == 0

    def produce() -> None:
        for _ in range(count):
            producer.produce(topic, value)
        assert producer.flush(LIMIT_S) == 0

    return cost_of(produce).seconds


def consume(side: Side, count: int, output: str) -> float:
    topic = side.new_topic(4)
    kcat(side, topic, "-P", stdin=file_of(side, log_lines(count)))
    if side.is_kafka:
        return cost_of(lambda: kcat(side, topic, "-C", "-c", str(count), *["-J"] * (output == "jsonl"))).seconds
    return cost_of(lambda: side.command("consume", topic, "--offset", "start", "-n", count, *["-o", output] * (output == "jsonl"))).seconds


def group_start(side: Side, partitions: int, protocol: str) -> float:
    """The time from the subscription to the last partition's record, and to the commit when the consumer leaves."""
    topic, producer = side.new_topic(partitions), ck.Producer({"bootstrap.servers": side.bootstrap})
    for index in range(partitions):
        producer.produce(topic, b"value", partition=index)
    assert producer.flush(LIMIT_S) == 0
    consumer = ck.Consumer({"bootstrap.servers": side.bootstrap, "group.id": topic, "group.protocol": protocol,
                            "auto.offset.reset": "earliest"})

    def read() -> None:
        consumer.subscribe([topic])
        assert len(consumer.consume(partitions, LIMIT_S)) == partitions
        consumer.close()

    return cost_of(read).seconds


def transactions(side: Side, partitions: int) -> float:
    topic = side.new_topic(partitions)
    producer = ck.Producer({"bootstrap.servers": side.bootstrap, "transactional.id": topic, "linger.ms": 0, "log_level": 0})
    group = ck.Consumer({"bootstrap.servers": side.bootstrap, "group.id": topic}).consumer_group_metadata()
    producer.init_transactions(LIMIT_S)
    producer.list_topics(topic, LIMIT_S)

    def commit_often() -> None:
        for number in range(50):
            producer.begin_transaction()
            for index in range(partitions):
                producer.produce(topic, b"value", partition=index)
            producer.send_offsets_to_transaction([ck.TopicPartition(topic, 0, number)], group, LIMIT_S)
            producer.commit_transaction(LIMIT_S)

    return cost_of(commit_often).seconds


def consume_share(side: Side, count: int) -> float:
    topic = side.new_topic()
    side.command("produce", topic, stdin=file_of(side, log_lines(count)))
    side.command("group", "alter", topic, "-c", "share.auto.offset.reset=earliest")
    return cost_of(lambda: side.command("consume", topic, "--share", topic, "-n", count)).loopback_mb


def offset_by_time(side: Side, megabytes: int, *settings: str) -> float:
    topic, timestamps = side.new_packed_topic(megabytes, *settings)
    partition = ck.TopicPartition(topic, 0)

    def look_up() -> None:
        for timestamp in random.Random(1).sample(timestamps, 500):
            found = side.admin.list_offsets({partition: cka.OffsetSpec.for_timestamp(timestamp)})[partition].result()
            assert found.offset == timestamp - timestamps.start

    return cost_of(look_up).seconds


def seek(side: Side, megabytes: int) -> float:
    """Fetches the records at 500 offsets, each with the limit of a client that wants few."""
    topic, timestamps = side.new_packed_topic(megabytes, COLUMNS)
    bodies = [{"MinBytes": 1, "Topics": [{"Topic": topic, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 1000}]}]}
              for offset in random.Random(1).sample(range(len(timestamps)), 500)]
    return time_requests(side, "Fetch", 11, bodies)


def read_after_restart(side: Side, megabytes: int) -> float:
    topic = side.new_topic()
    side.write_logs(topic, megabytes)
    side.process.stop()
    side.start()
    side.await_partitions([topic])
    time.sleep(2)
    return cost_of(lambda: kcat(side, topic, "-C", "-e", "-f", "")).loopback_mb


SHARED, PACKED = Fixture(), Fixture()
LINES = (50_000, 500_000), "lines", "s"

TASKS = [
    Task("produce_lines", produce_lines, *LINES, *KCAT, fixture=SHARED),
    Task("produce_keyed", produce_keyed, *LINES, *KCAT, fixture=SHARED),
    Task("produce_jsonl", produce_jsonl, *LINES, *KCAT, "which sends the lines without parsing them", SHARED),
    Task("produce_large", produce_large, (30, 300), "records of 1 MB", "s", *KAFKA, NO_FSYNC, SHARED),
    Task("consume_lines", functools.partial(consume, output="lines"), *LINES, *KCAT, fixture=SHARED),
    Task("consume_jsonl", functools.partial(consume, output="jsonl"), *LINES, *KCAT, fixture=SHARED),
    Task("consume_share", consume_share, (2_000, 20_000), "records", "MB sent", *KAFKA, fixture=SHARED),
    Task("group_classic", functools.partial(group_start, protocol="classic"), (20, 200), "partitions", "s", *KAFKA, fixture=SHARED),
    Task("group_consumer", functools.partial(group_start, protocol="consumer"), (20, 200), "partitions", "s", *KAFKA, fixture=SHARED),
    Task("transactions", transactions, (5, 50), "partitions", "s for 50", *KAFKA, fixture=SHARED),
    Task("offset_by_time", offset_by_time, (30, 300), "MB", "s for 500", *KAFKA, fixture=PACKED),
    Task("offset_by_time_columns", lambda side, size: offset_by_time(side, size, COLUMNS), (30, 300), "MB", "s for 500", *KAFKA, fixture=PACKED),
    Task("seek_columns", seek, (30, 300), "MB", "s for 500", *KAFKA, fixture=PACKED),
    Task("read_after_restart", read_after_restart, (6, 60), "MB", "MB sent", *KAFKA),
]
