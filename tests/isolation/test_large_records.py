"""The broker's anonymous memory stays below memory.limit while each part of it handles records that are a large part of that."""

import contextlib
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.cases.security import scram
from clients.cases.security.brokers import ADMIN
from harness.checks import equal, eventually
from harness.kafka import record_batch
from harness.kafka.connection import Connection
from harness.process import run

from .world import OPEN, World, produce

LIMIT = 128 << 20
RECORD_COUNT = 12
READER_COUNT = 6
LARGE = {"message.max.bytes": 20_000_000, "memory.limit": LIMIT}


def large_batch(megabytes, codec):
    """One record that compresses to a half."""
    value = random.Random(1).randbytes(megabytes * 500_000).hex().encode()
    return record_batch.batch([record_batch.record(value, b"key")], codec=codec)


def command(world, launcher, *arguments):
    password = launcher.directory / "password"
    password.write_text(scram.password_of(ADMIN))
    return run(launcher.binary, *arguments, "-b", world.address("KAFKA"), "--user", ADMIN, "--password-file", password)


def write(world, topic, batch, count=RECORD_COUNT):
    with world.kafka(ADMIN) as session:
        for _ in range(count):
            equal(produce(session, topic, batch)["ErrorCode"], 0, "Produce")


def fetch(session, topic, offset):
    partition = {"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
    body = {"MaxWaitMs": 5_000, "MinBytes": 1, "Topics": [{"Topic": topic, "Partitions": [partition]}]}
    return Connection.call(session, "Fetch", 11, body, 60)["Responses"][0]["Partitions"][0]["Records"]


def at_once(*calls):
    barrier = threading.Barrier(len(calls))
    with ThreadPoolExecutor(len(calls)) as pool:
        for done in [pool.submit(lambda call=call: (barrier.wait(), call())) for call in calls]:
            done.result()


def read_with_all(world, topic, megabytes):
    """Consumers and the console each begin at another record."""
    def consume(start):
        with world.kafka(ADMIN) as session:
            for offset in range(start, start + RECORD_COUNT):
                eventually(lambda offset=offset: len(fetch(session, topic, offset % RECORD_COUNT) or b"") > megabytes * 400_000, "a record", 60)

    def browse(start):
        for offset in range(start, RECORD_COUNT, 2):
            page = json.loads(world.http(f"/api/records?topic={topic}&from={offset}&limit=1&wait_ms=5000"))
            assert page["records"], page
            equal(page["records"][0]["value"]["len"], megabytes * 10**6, "the length of a record in the console")

    at_once(*(lambda start=start: consume(2 * start) for start in range(READER_COUNT)), lambda: browse(0), lambda: browse(1))


def stored_len(world, topic):
    with contextlib.suppress(FileNotFoundError):
        return sum(file.stat().st_size for file in (world.broker.data / f"{topic}-0").glob("*.msg"))
    return stored_len(world, topic)


# With this limit, a compressed batch may expand to about 8.7 MB (inflated.batch.bytes.max).
@pytest.mark.parametrize(("megabytes", "codec", "compression"),
                         [(18, "none", "none"), (8, "none", "zstd"), (18, "none", "zstd"), (8, "zstd", "producer")])
def test_producers_the_packer_consumers_and_the_console(launcher, megabytes, codec, compression):
    world, batch = World(launcher, LARGE | OPEN), large_batch(megabytes, codec)
    configs = {"segment.bytes": 40 << 20, "segment.compression": compression, "segment.compression.delay.ms": 0}
    topics = [f"large-{number}" for number in range(3)]
    equal({world.create_topic(topic, configs=configs) for topic in topics}, {0}, "CreateTopics")
    at_once(*(lambda topic=topic: write(world, topic, batch) for topic in topics))
    read_with_all(world, topics[0], megabytes)
    if compression != "none":
        eventually(lambda: stored_len(world, topics[1]) < 0.8 * RECORD_COUNT * megabytes * 10**6, "packing", 120)
        read_with_all(world, topics[1], megabytes)


@pytest.mark.parametrize("megabytes", [8, 18])
def test_the_tier_and_a_backup(launcher, megabytes):
    stores = {name: launcher.directory / name for name in ("remote", "backup")}
    for store in stores.values():
        store.mkdir()
    world = World(launcher, LARGE | OPEN | {f"{name}.storage.url": f"file://{store}" for name, store in stores.items()}
                  | {"log.retention.check.interval.ms": 500})
    configs = {"segment.bytes": 20 << 20, "remote.storage.enable": "true", "local.retention.bytes": 16 << 20, "file.delete.delay.ms": 0}
    equal((world.create_topic("tiered", configs=configs), world.create_topic("local")), (0, 0), "CreateTopics")
    batch = large_batch(megabytes, "none")
    at_once(lambda: write(world, "tiered", batch), lambda: write(world, "local", batch))
    command(world, launcher, "backup", "create")
    eventually(lambda: stored_len(world, "tiered") < RECORD_COUNT // 2 * megabytes * 10**6, "the upload", 120)
    read_with_all(world, "tiered", megabytes)


def test_ten_pull_links(launcher):
    source = launcher.cluster(1, LARGE | {"memory.limit": 1 << 30}).start()
    world, batch = World(launcher, LARGE | OPEN), large_batch(8, "none")
    topics = [f"large-{number}" for number in range(10)]
    run(launcher.binary, "topic", "create", *topics, "-b", source.bootstrap)
    with Connection(source.bootstrap) as connection:
        for topic in topics * 4:
            data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]
            connection.call("Produce", 8, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 60_000, "TopicData": data})
    at_once(*(lambda topic=topic: command(world, launcher, "link", "add", topic, "--from", source.bootstrap, "--topics", topic) for topic in topics))
    with world.kafka(ADMIN) as session:
        for topic in topics:
            eventually(lambda topic=topic: fetch(session, topic, 3), f"the last record of {topic}", 120)


def test_as_many_acls_as_the_broker_accepts(launcher):
    world, count = World(launcher, {"memory.limit": LIMIT}, faults=True), 0
    with world.kafka(ADMIN) as session:
        for start in range(0, 65_000, 1_000):
            acls = [{"ResourceType": 2, "ResourceName": f"device-{number}", "ResourcePatternType": 3, "Principal": f"User:device-{number}",
                     "Host": "*", "Operation": 3, "PermissionType": 3} for number in range(start, start + 1_000)]
            count += sum(result["ErrorCode"] == 0 for result in session.call("CreateAcls", 1, Creations=acls)["Results"])
    print(f"{count} ACLs")
    assert count > 20_000
    assert command(world, launcher, "acl", "list").count("device-") >= count
    assert len(json.loads(world.http("/api/admin/acls"))["acls"]) >= count
    world.restart()
    world.other_succeeds()
