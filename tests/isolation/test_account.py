"""For each kind of state, the account has about what the heap has grown by."""

import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.cases.mqtt.hostile import anonymous_rss
from clients.cases.security.brokers import ADMIN
from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.wire import Message

from .test_honest_state import STORED, commit, produce_to_all
from .test_memory_limit import connect, create_topics
from .world import OPEN, World, raise_descriptor_limit, tls_settings

KINDS = {}


def kind(name, copies=1):
    """Registers a function that adds 10 to 40 MB of a kind, and returns what must stay open. `copies` counts those that a snapshot makes."""
    return lambda fill: KINDS.setdefault(fill.__name__, (name, copies, fill))


def in_parallel(world, count, add):
    """Calls `add` with a Kafka connection and each number."""
    def part(first):
        with world.kafka(ADMIN) as session:
            equal({add(session, number) for number in range(first, count, 8)}, {0}, "error codes")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(part, range(8)))


def devices(world, count, wrap=lambda it: it):
    def device(number):
        stream = wrap(connect(world.address("MQTT")))
        stream.sendall(wire.connect(f"device-{number}"))
        equal(stream.recv(100)[3], 0, "CONNACK")
        return stream

    return list(map(device, range(count)))


@kind("connection_bytes")
def mqtt_connections(world):
    return devices(world, 4_000)


@kind("connection_bytes")
def kafka_connections(world):
    return [world.kafka(ADMIN) for _ in range(2_000)]


@kind("connection_bytes")
def rustls_connections(world):
    return devices(world, 2_000, ssl._create_unverified_context().wrap_socket)


@kind("connection_bytes")
def openssl_connections(world):
    return devices(world, 1_000, ssl._create_unverified_context().wrap_socket)


@kind("metadata_bytes")
def partitions(world):
    equal({world.create_topic(f"t{number}", partitions=500) for number in range(6)}, {0}, "error codes")


@kind("metadata_bytes")
def topics(world):
    with world.kafka(ADMIN) as session:
        for first in range(0, 2_000, 100):
            batch = [{"Name": f"t{number}", "NumPartitions": 1, "ReplicationFactor": 1} for number in range(first, first + 100)]
            session.call("CreateTopics", 4, Topics=batch, timeoutMs=60_000)


@kind("metadata_bytes", copies=2)
def settings(world):
    equal(set(create_topics(world, 150)), {0}, "error codes")


@kind("metadata_bytes", copies=2)
def acls(world):
    for first in range(0, 30_000, 1_000):
        world.acls.allow("device", "READ", *(f"mqtt:site/{number}/#" for number in range(first, first + 1_000)))


@kind("producer_state_bytes")
def producers(world):
    world.create_topic("t", partitions=50)
    in_parallel(world, 1_000, lambda session, _: max(produce_to_all(session, "t", 50)))


@kind("transactional_id_bytes")
def transactional_ids(world):
    in_parallel(world, 15_000, lambda session, number: session.call(
        "InitProducerId", 1, TransactionalId=f"sink-{number}", TransactionTimeoutMs=1_000)["ErrorCode"])


@kind("group_offset_bytes")
def groups(world):
    in_parallel(world, 6_000, lambda session, number: commit(session, f"job-{number}"))


@kind("group_offset_bytes")
def offsets(world):
    world.create_topic("t", partitions=200)
    topics = [{"Name": "t", "Partitions": [{"PartitionIndex": index, "CommittedOffset": 1} for index in range(200)]}]
    in_parallel(world, 400, lambda session, number: session.call(
        "OffsetCommit", 5, GroupId=f"g{number}", Topics=topics)["Topics"][0]["Partitions"][0]["ErrorCode"])


@kind("group_member_bytes")
def members(world):
    in_parallel(world, 2_000, lambda session, number: session.call(
        "JoinGroup", 3, GroupId=f"g{number}", SessionTimeoutMs=600_000, RebalanceTimeoutMs=600_000, ProtocolType="test",
        Protocols=[{"Name": "range", "Metadata": bytes(10_000)}])["ErrorCode"])


@kind("mqtt_session_bytes")
def sessions(world):
    def store(number):
        client, _ = world.mqtt(f"device-{number}", None, **STORED)
        client.subscribe(*(f"site/{number}/{index}" for index in range(10)))
        client.disconnect()

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(store, range(8_000)))


def subscribe(world, filter_of, count):
    clients = [world.mqtt(f"dashboard-{number}", None)[0] for number in range(40)]
    for number, client in enumerate(clients):
        equal(set(client.subscribe(*(filter_of(number, index) for index in range(count)))), {1}, "SUBACK")
    return clients


@kind("mqtt_subscription_bytes")
def own_filters(world):
    return subscribe(world, "site/{}/{}/room/temperature".format, 500)


@kind("mqtt_subscription_bytes")
def common_filters(world):
    return subscribe(world, "site/{1}/room/temperature".format, 2_000)


@kind("mqtt_shared_group_bytes")
def shared_subscriptions(world):
    return subscribe(world, "$share/g{}/site/{}".format, 50)


@kind("mqtt_retained_name_bytes")
def retained_messages(world):
    client, _ = world.mqtt("gateway", None)
    for first in range(0, 120_000, 1_000):
        client.publish(*(Message(f"site/{number}/temperature", b"1", 1, True) for number in range(first, first + 1_000)))


def settled(world):
    """The anonymous memory and the account's total, once free memory was returned and caches have expired."""
    time.sleep(12)
    return anonymous_rss(world.broker.pid), world.used()


@pytest.mark.parametrize("case", KINDS)
def test_the_account_follows_the_heap(launcher, case):
    raise_descriptor_limit()
    (name, copies, fill), provider = KINDS[case], case.removesuffix("_connections")
    world = World(launcher, OPEN | (tls_settings(launcher, provider) if provider in ("rustls", "openssl") else {}))
    with world.kafka(ADMIN) as session:
        session.call("FindCoordinator", 1, Key="t", KeyType=1)
    if provider not in ("rustls", "openssl"):
        world.other_succeeds()
    heap, charged, of_kind = anonymous_rss(world.broker.pid), world.used(), world.used(name)
    held = fill(world)
    heap, charged = (after - before for after, before in zip(settled(world), (heap, charged)))
    print(f"{case}: heap {heap >> 10} KiB, account {charged >> 10} KiB, ratio {heap / charged:.2f}")
    assert world.used(name) - of_kind > charged / 3, f"most is not charged to {name}"
    # Buffers and the index store keep a few megabytes.
    assert charged / 2 / copies <= heap <= charged * 5 / 4 + (4 << 20)
    del held
