"""The broker's anonymous memory stays below memory.limit, which `World` checks at the end of each test."""

import contextlib
import itertools
import os
import signal
import socket
import ssl
import struct
import time

import pytest

from clients.cases.mqtt.hostile import anonymous_rss
from clients.cases.security.brokers import ADMIN
from harness.checks import equal, eventually
from harness.kafka import protocol, record_batch
from harness.kafka.connection import Connection, RequestFailed
from harness.mqtt import wire
from harness.mqtt.wire import Message
from harness.process import run

from .test_honest_state import STORED, commit, produce_to_all
from .test_requests import zeros
from .world import GREEDY, OPEN, OTHER, World, produce, raise_descriptor_limit, tls_settings

POLICY_VIOLATION = 44
LONG_SETTINGS = {f"{role}.replication.throttled.replicas": ",".join(f"{index}:1" for index in range(4_500)) for role in ("leader", "follower")}


def connect(address):
    host, port = address.rsplit(":", 1)
    return socket.create_connection((host, int(port)), 10)


def create_topics(world, count):
    """Returns the error codes for topics with two settings of 30 kB each."""
    world.acls.allow(GREEDY, "ALL", f"topic:{GREEDY}*")
    configs = [{"Name": name, "Value": value} for name, value in LONG_SETTINGS.items()]
    topics = ({"Name": f"{GREEDY}-{number}", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs} for number in range(count))
    with world.kafka() as session:
        return [session.call("CreateTopics", 4, Topics=[it], timeoutMs=60_000)["Topics"][0]["ErrorCode"] for it in topics]


@pytest.mark.parametrize("provider", ["openssl", "rustls"])
def test_connections_announce_long_handshake_messages(launcher, provider):
    raise_descriptor_limit()
    world, flood = World(launcher, {"memory.limit": 256 << 20} | tls_settings(launcher, provider)), []
    for _ in range(4_000):
        flood.append(connect(world.address("MQTT")))
        # A record with only the header of a ClientHello of 128 KiB.
        flood[-1].sendall(bytes.fromhex("1603010004" "01020000"))
    with ssl._create_unverified_context().wrap_socket(connect(world.address("MQTT"))) as device:
        device.sendall(wire.connect("device"))
        equal(device.recv(100)[0], 0x20, "the type of the response")


@pytest.mark.parametrize("listener", ["KAFKA", "MQTT"])
def test_very_many_connections_each_leave_a_small_request_unfinished(launcher, listener):
    raise_descriptor_limit()
    world, flood = World(launcher, {"memory.limit": 128 << 20} | OPEN), []
    head = struct.pack(">i", 16_000) if listener == "KAFKA" else wire.connect("") + b"\x30" + wire.varint(16_000)
    for _ in range(9_000):
        with contextlib.suppress(OSError):
            flood.append(connect(world.address(listener)))
            flood[-1].sendall(head + bytes(15_000))
    time.sleep(1)
    with world.kafka(OTHER) as session:
        equal(produce_to_all(session, OTHER, 1), {0}, "error code of another user's Produce")


def test_topics_with_long_settings_before_and_after_a_restart(launcher):
    world = World(launcher, {"memory.limit": 128 << 20}, faults=True)
    codes = create_topics(world, 1_500)
    equal((codes[0], codes[-1]), (0, POLICY_VIOLATION), "the first and the last error code")
    world.expect_named("metadata_bytes")
    equal(world.create_topic(f"{OTHER}-new", OTHER), 0, "error code for another user")
    world.restart()
    world.other_succeeds()
    equal(world.create_topic(GREEDY, GREEDY, LONG_SETTINGS), POLICY_VIOLATION, "error code after the restart")


def test_state_above_a_lowered_limit_is_loaded_and_usable_and_health_says_so(launcher):
    world = World(launcher, {"memory.limit": 256 << 20}, faults=True)
    world.other_succeeds()
    with world.kafka(OTHER) as session:
        equal({commit(session, f"{OTHER}-group-{number}") for number in range(1_000)}, {0}, "error codes")
    world.broker.arguments.append("-ctesting.memory.state.bytes=2000000")
    world.restart()
    with world.kafka(OTHER) as session:
        eventually(lambda: {commit(session, f"{OTHER}-group-{number}") for number in range(1_000)} == {0}, "commits of all groups")
        assert commit(session, f"{OTHER}-new") != 0, "a new group was accepted"
    equal(world.mqtt("device", OTHER)[1], 0, "CONNACK")
    eventually(lambda: "state_above_limit" in world.http("/health"), "the reason in /health")


@pytest.mark.parametrize("order", ["state first", "buffers first"])
def test_one_user_fills_state_and_several_buffers_at_once(launcher, order):
    world, held = World(launcher, {"memory.limit": 128 << 20, "num.threads": 2}), []
    world.acls.allow(GREEDY, "ALL", f"topic:{GREEDY}*", f"group:{GREEDY}*")
    equal(world.create_topic(GREEDY, configs={"compression.type": "uncompressed"}), 0, "CreateTopics")
    world.other_succeeds()
    sessions = iter([world.kafka() for _ in range(200)])
    equal(produce(next(sessions), GREEDY, zeros(4))["ErrorCode"], 0, "Produce")

    def fill_state():
        session = world.kafka()
        held.append(session)
        for number in itertools.count():
            if session.call("JoinGroup", 3, GroupId=f"{GREEDY}-{number}", SessionTimeoutMs=600_000, RebalanceTimeoutMs=600_000,
                            ProtocolType="test", Protocols=[{"Name": "range", "Metadata": bytes(500_000)}])["ErrorCode"]:
                return

    def fill_buffers():
        fetch = {"Topics": [{"Topic": GREEDY, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 50 << 20}]}]}
        resources = [{"ResourceType": 2, "ResourceName": f"{index:01000}"} for index in range(8_000)]
        requests = [protocol.data(protocol.request("Fetch", 4, 1, GREEDY, fetch)) * 3,
                    protocol.data(protocol.request("DescribeConfigs", 1, 1, GREEDY, {"Resources": resources})),
                    struct.pack(">i", 2_000_000) + bytes(1_900_000)]
        for request, session in zip(requests * 40, sessions):
            held.append(session)
            session.socket.settimeout(0.1)
            with contextlib.suppress(RequestFailed):
                session.send_bytes(request)

    for fill in (fill_state, fill_buffers) if order == "state first" else (fill_buffers, fill_state):
        with contextlib.suppress(RequestFailed):
            fill()
        world.other_succeeds()


def send_to_all(streams, request):
    """Ignores the connections that the broker closes, or does not read."""
    for stream in streams:
        stream.settimeout(0.05)
        with contextlib.suppress(OSError):
            stream.sendall(request)
    time.sleep(5)


def test_many_sessions_pipeline_qos_2_publishes_and_release_none(launcher):
    raise_descriptor_limit()
    world = World(launcher, {"memory.limit": 128 << 20} | OPEN)
    clients = [world.mqtt(f"device-{number}", None, **STORED)[0] for number in range(1_500)]
    send_to_all([it.socket for it in clients], b"".join(wire.publish(Message("q", b"", 2), number + 1) for number in range(10_000)))


@pytest.mark.parametrize("packets", ["publishes", "pings", "a large packet and one byte"])
def test_very_many_devices_send_ahead_and_read_nothing(launcher, packets):
    raise_descriptor_limit()
    world = World(launcher, {"memory.limit": 96 << 20} | OPEN)
    publish = wire.publish(Message("q", b"", 1), 1)
    burst = {"publishes": publish * 3_000, "pings": (publish + b"\xc0\x00" * 2_000) * 5,
             "a large packet and one byte": wire.publish(Message("q", bytes(30_000), 1), 1) + b"\x30"}[packets]
    streams = []
    for number in range(6_000):
        streams.append(connect(world.address("MQTT")))
        streams[-1].sendall(wire.connect(f"device-{number}"))
    send_to_all(streams, burst)
    # Only unfinished packets can cost a connection.
    assert "large" in packets or world.used("connection_bytes") > 6_000 * 3_000


def send_at_once(world, streams, request):
    """Pauses the broker meanwhile, so that it finds input on all connections at the same time."""
    os.kill(world.broker.pid, signal.SIGSTOP)
    try:
        for stream in streams:
            stream.sendall(request)
    finally:
        os.kill(world.broker.pid, signal.SIGCONT)
    time.sleep(5)


# The first size fits into one read.
@pytest.mark.parametrize("size", [15_000, 30_000])
def test_very_many_devices_publish_at_once(launcher, size):
    raise_descriptor_limit()
    world = World(launcher, {"memory.limit": 96 << 20} | OPEN)
    clients = [world.mqtt(f"device-{number}", None)[0] for number in range(6_000)]
    send_at_once(world, [it.socket for it in clients], wire.publish(Message("q", bytes(size), 1), 1))


@pytest.mark.parametrize("size", [15_000, 30_000])
def test_very_many_producers_send_at_once(launcher, size):
    raise_descriptor_limit()
    world = World(launcher, {"memory.limit": 96 << 20})
    records = record_batch.batch([record_batch.record(value=bytes(size))])
    topics = [{"Name": OTHER, "PartitionData": [{"Index": 0, "Records": records}]}]
    produce = protocol.request("Produce", 8, 2, GREEDY, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 60_000, "TopicData": topics})
    sessions = [world.kafka(ADMIN) for _ in range(6_000)]
    send_at_once(world, [it.socket for it in sessions], protocol.data(produce))


def test_very_many_consumers_wait_after_a_larger_request(launcher):
    raise_descriptor_limit()
    world = World(launcher, {"memory.limit": 96 << 20})
    equal(world.create_topic("quiet"), 0, "CreateTopics")
    topics = [{"Topic": "quiet", "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1 << 20}]}]
    fetch = protocol.data(protocol.request("Fetch", 4, 2, GREEDY, {"MaxWaitMs": 60_000, "MinBytes": 1, "Topics": topics}))
    sessions = [world.kafka(ADMIN) for _ in range(3_000)]
    for session in sessions:
        session.call("DescribeGroups", 0, Groups=["g" * 30_000] * 2)
        session.send_bytes(fetch)
    world.other_succeeds()


def test_messages_wait_in_thousands_of_shared_subscriptions(launcher):
    world = World(launcher, {"memory.limit": 128 << 20} | OPEN)
    clients = [world.mqtt(f"member-{number}", None)[0] for number in range(90)]
    for number, client in enumerate(clients):
        equal(set(client.subscribe(*(f"$share/g{number}-{index}/s/#" for index in range(50)))), {1}, "SUBACK")
    world.mqtt("publisher", None)[0].publish(*[Message("s/a", bytes(100), 1)] * 1_000)
    time.sleep(8)


def test_many_consumers_wait_for_many_partitions(launcher):
    world = World(launcher, {"memory.limit": 128 << 20})
    equal(world.create_topic("wide", partitions=500), 0, "CreateTopics")
    topics = [{"Topic": "wide", "Partitions": [{"Partition": index, "PartitionMaxBytes": 1 << 20} for index in range(500)]}]
    request = protocol.request("Fetch", 4, 1, GREEDY, {"MaxWaitMs": 60_000, "MinBytes": 1, "Topics": topics})
    sessions = [world.kafka(ADMIN) for _ in range(600)]
    send_to_all([it.socket for it in sessions], protocol.data(request))
    world.other_succeeds()


def commit_large(session, group):
    """Commits 200 kB of offset metadata for the topic `wide`. Returns the last error code."""
    topics = [{"Name": "wide", "Partitions": [{"PartitionIndex": index, "CommittedMetadata": "m" * 4_000} for index in range(50)]}]
    response = Connection.call(session, "OffsetCommit", 5, {"GroupId": group, "Topics": topics})
    return response["Topics"][0]["Partitions"][-1]["ErrorCode"]


def test_clients_ask_for_all_offsets_of_a_full_broker(launcher):
    world = World(launcher, {"memory.limit": 128 << 20})
    equal(world.create_topic("wide", partitions=50), 0, "CreateTopics")
    world.other_succeeds()
    sessions = [world.kafka(ADMIN) for _ in range(20)]
    groups = list(itertools.takewhile(lambda it: commit_large(sessions[0], it) == 0, map("g{}".format, range(1_000))))
    request = protocol.request("OffsetFetch", 8, 1, GREEDY, {"Groups": [{"GroupId": it, "Topics": None} for it in groups]})
    send_to_all([it.socket for it in sessions], protocol.data(request))
    world.expect_named("response_size", ADMIN)


def test_a_restart_does_not_load_deleted_state(launcher):
    world = World(launcher, {"memory.limit": 128 << 20, "offsets.topic.num.partitions": 4}, faults=True)
    equal(world.create_topic("wide", partitions=50), 0, "CreateTopics")
    with world.kafka(ADMIN) as session:
        for partition in range(4):
            # The last letter is the only one that changes the hash modulo 4, because the others come in equal pairs.
            names = ("".join(2 * digit for digit in str(number)) + "abcd"[partition] for number in range(1_000))
            eventually(lambda: commit_large(session, f"00{'abcd'[partition]}") == 0, "the first commit")
            groups = list(itertools.takewhile(lambda it: commit_large(session, it) == 0, names))
            assert 100 < len(groups) < 1_000, len(groups)
            session.call("DeleteGroups", 1, GroupsNames=groups[1:])
    world.restart()
    with world.kafka(ADMIN) as session:
        for letter in "abcd":
            eventually(lambda: commit_large(session, f"00{letter}") == 0, "a commit")


def test_an_operator_lists_the_sessions_of_a_full_broker(launcher):
    world = World(launcher, {"memory.limit": 64 << 20} | OPEN)
    for number in range(2_000):
        client, _ = world.mqtt(f"device-{number}", None, **STORED)
        client.subscribe(*(f"site/{number}/{index}/a/b/c" for index in range(20)))
        client.disconnect()
    assert "device-1" in world.http("/api/mqtt/sessions?limit=500")


def test_a_broker_takes_over_the_state_of_a_full_one(launcher):
    limit = 128 << 20
    cluster = launcher.cluster(3, {"memory.limit": limit}, faults=True).start()
    run(launcher.binary, "topic", "create", "wide", "--partitions", "50", "-b", cluster.bootstrap)
    sessions = {node: Connection(broker.bootstrap) for node, broker in cluster.brokers.items()}

    def coordinator(group):
        return sessions[3].call("FindCoordinator", 0, {"Key": group})["NodeId"]

    eventually(lambda: coordinator("g") > 0 and commit_large(sessions[coordinator("g")], "g") == 0, "the coordinators")
    groups = [it for it in map("g{}".format, range(1_400)) if commit_large(sessions[coordinator(it)], it) == 0]
    assert 600 < len(groups) < 1_000, len(groups)
    cluster.kill(1)
    for group in groups[::50]:
        eventually(lambda: coordinator(group) > 1 and commit_large(sessions[coordinator(group)], group) == 0, f"a commit of {group}")
    assert max(anonymous_rss(cluster.brokers[node].pid) for node in (2, 3)) < limit
