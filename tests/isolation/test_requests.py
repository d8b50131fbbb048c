"""Decompression, disk space under a quota, and the memory of requests and responses."""

import contextlib
import random
import select
import struct
import time

import pytest
from clients.cases.security.brokers import ADMIN
from harness.kafka import protocol
from harness.kafka.connection import RequestFailed
from harness.kafka.record_batch import batch, compress, record, varint

from .world import GREEDY, LIMIT_MIB, OTHER, World, produce, scaled

MIB = 1 << 20
MESSAGE_TOO_LARGE, POLICY_VIOLATION = 10, 44
ZSTD, TOPIC, GROUP = 4, 2, 32
# Pools that a test can fill, on a machine of any size.
POOLS = {} if LIMIT_MIB else {"memory.limit": 4 << 30, "queued.max.request.bytes": 128 * MIB, "testing.memory.kind.bytes": 32 * MIB}
# A large batch within inflated.batch.bytes.max.
BATCH_MIB = LIMIT_MIB // 16 or 40


def start(launcher):
    """Returns a world, and a function that opens a connection of the greedy user and keeps it open."""
    world, sessions = World(launcher, POOLS | {"num.threads": 2}), contextlib.ExitStack()
    return world, lambda: sessions.enter_context(world.kafka())


def zeros(mib):
    """A zstd batch with one record of zeros, in frames of 1 MiB."""
    head = bytes(3) + varint(-1) + varint(mib * MIB)
    head = varint(len(head) + mib * MIB + 1) + head
    return batch(codec="zstd", body=compress(ZSTD, head) + compress(ZSTD, bytes(MIB)) * mib + compress(ZSTD, b"\0"))


def produce_request(records, partitions):
    data = [{"Index": index, "Records": records} for index in range(partitions)]
    return {"TransactionalId": None, "Acks": -1, "TimeoutMs": 60_000, "TopicData": [{"Name": GREEDY, "PartitionData": data}]}


def test_a_topic_cannot_raise_the_limit_on_decompression(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "ALL", f"topic:{GREEDY}")
    assert world.create_topic(GREEDY, GREEDY, {"inflated.batch.bytes.max": 2**31 - 1}, partitions=4) == 0
    with world.others_succeed(memory_mib=3 * 64):
        response = connect().call("Produce", 8, **produce_request(zeros(1000), 4))
    assert [it["ErrorCode"] for it in response["Responses"][0]["PartitionResponses"]] == [MESSAGE_TOO_LARGE] * 4
    world.expect_named("decompressed_batch_bytes")


def test_a_byte_quota_bounds_the_stored_bytes_but_not_ordinary_compression(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "WRITE", f"topic:{GREEDY}")
    assert world.create_topic(GREEDY, partitions=8) == 0
    rate, mib = 100 << 10, min(31, BATCH_MIB)
    quota = {"Entity": [{"EntityType": "user", "EntityName": GREEDY}], "Ops": [{"Key": "producer_byte_rate", "Value": rate}]}
    # The packer holds up to four copies of a batch.
    with world.kafka(ADMIN) as admin, world.others_succeed(memory_mib=3 * 64 + 4 * mib):
        assert admin.call("AlterClientQuotas", 0, Entries=[quota])["Entries"][0]["ErrorCode"] == 0
        began = time.monotonic()
        # Ten times the burst, compressed by 20.
        ordinary = batch([record(random.Random(1).randbytes(scaled(500_000)) * 20)], codec="zstd")
        response = connect().call("Produce", 8, **produce_request(ordinary, 1))
        assert (response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], response["ThrottleTimeMs"]) == (0, 0)
        # Many batches in each request, pipelining, and new connections.
        for session in (connect() for _ in range(4)):
            for _ in range(2):
                session.send("Produce", 8, produce_request(zeros(mib), 8))
        time.sleep(3)
        topics = admin.call("DescribeLogDirs", 1, Topics=[{"Topic": GREEDY, "Partitions": list(range(8))}])["Results"][0]["Topics"]
        stored = sum(it["PartitionSize"] for it in topics[0]["Partitions"])
        # The burst and the debt have 10 s each. Connections on different cores can start a batch at the same time.
        assert mib * MIB < stored < 32 * rate * (20 + time.monotonic() - began) + 4 * mib * MIB


def test_unfinished_requests_delay_only_their_user(launcher):
    world, connect = start(launcher)
    unfinished = struct.pack(">i", 2_000_000) + bytes(1_700_000)
    with world.others_succeed(memory_mib=2 * 128):
        for session in [connect() for _ in range(100)]:
            session.socket.settimeout(0.1)
            with contextlib.suppress(RequestFailed):
                session.send_bytes(unfinished)
        world.expect_named("request_bytes")


def test_unread_responses_are_reclaimed_from_their_user(launcher):
    world, connect = start(launcher)
    # Each response has 36 MB, because it repeats the names.
    resources = [{"ResourceType": TOPIC, "ResourceName": f"{index:01000}"} for index in range(scaled(33_000))]
    frame = protocol.request("DescribeConfigs", 1, 1, GREEDY, {"Resources": resources})
    # 256 MiB and one response, 128 MiB and one request that wait, and the request that is being handled.
    with world.others_succeed(memory_mib=256 + 128 + 5 * 36):
        sessions = [connect() for _ in range(16)]
        for session in sessions:
            session.send_frame(frame)
        for session in sessions:
            assert select.select([session.socket], [], [], 60)[0]
        world.expect_named("response_bytes")
    # Only one such response fits into a small pool.
    assert (1 if LIMIT_MIB else 4) <= [session.outcome(60) for session in sessions].count("responded") <= 8


def test_unread_fetches_do_not_starve_other_consumers(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "ALL", f"topic:{GREEDY}")
    assert world.create_topic(GREEDY, configs={"compression.type": "uncompressed"}) == 0
    assert produce(connect(), GREEDY, zeros(BATCH_MIB))["ErrorCode"] == 0
    with world.others_succeed(memory_mib=2 * 256 + 40):
        for session in [connect() for _ in range(20)]:
            session.send("Fetch", 4, {"Topics": [{"Topic": GREEDY, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1}]}]})
            assert select.select([session.socket], [], [], 60)[0]
        world.expect_named("fetch_response_bytes")


@pytest.mark.slow
def test_one_describe_configs_response_is_bounded(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "ALL", f"group:{GREEDY}*")
    resources = [{"ResourceType": GROUP, "ResourceName": f"{GREEDY}{index:06}"} for index in range(scaled(150_000))]
    with world.others_succeed(memory_mib=256):
        results = connect().call("DescribeConfigs", 3, Resources=resources, IncludeDocumentation=True)["Results"]
    assert (results[0]["ErrorCode"], results[-1]["ErrorCode"]) == (0, POLICY_VIOLATION)


def test_many_large_responses_at_the_same_time_are_bounded(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "READ", f"group:{GREEDY}*")
    world.other_succeeds()
    session, groups = connect(), [f"{GREEDY}{index}" for index in range(8)]
    for group in groups:
        joined = session.call("JoinGroup", 3, GroupId=group, SessionTimeoutMs=600_000, RebalanceTimeoutMs=600_000,
                              ProtocolType="test", Protocols=[{"Name": "range", "Metadata": bytes(min(4_000_000, world.limit // 128))}])
        session.call("SyncGroup", 2, GroupId=group, MemberId=joined["MemberId"], GenerationId=joined["GenerationId"])
    sessions = [connect() for _ in range(60)]
    # 256 MiB and two responses, and those that the cores are building.
    with world.others_succeed(memory_mib=256 + 12 * 32):
        for session in sessions:
            session.send("DescribeGroups", 0, {"Groups": groups})
        for session in sessions:
            assert select.select([session.socket], [], [], 60)[0]


def test_more_connections_get_no_more_cpu_time(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "WRITE", f"topic:{GREEDY}")
    assert world.create_topic(GREEDY) == 0
    # Each batch is rejected after 64 MiB have been decompressed.
    requests = protocol.data(protocol.request("Produce", 8, 1, GREEDY, produce_request(zeros(70), 1))) * 8
    for session in [connect() for _ in range(300)]:
        session.send_bytes(requests)
    world.other_succeeds()


def test_a_core_serves_others_while_one_of_its_connections_has_a_large_request(launcher):
    world = World(launcher, {"num.threads": 1})
    world.acls.allow(GREEDY, "ALL", f"group:{GREEDY}*")
    resources = [{"ResourceType": GROUP, "ResourceName": f"{GREEDY}{index:050}", "ConfigurationKeys": ["a"]} for index in range(scaled(75_000))]
    frame = protocol.request("DescribeConfigs", 1, 1, GREEDY, {"Resources": resources})
    with world.kafka() as greedy, world.kafka(OTHER) as other:
        greedy.send_frame(frame)
        times = [time.monotonic()]
        while not select.select([greedy.socket], [], [], 0)[0]:
            other.call("Metadata", 1, Topics=[])
            times.append(time.monotonic())
    assert max(later - earlier for earlier, later in zip(times, times[1:])) < (times[-1] - times[0]) / 2


def test_unknown_partitions_in_a_fetch_take_little_memory(launcher):
    world, connect = start(launcher)
    world.acls.allow(GREEDY, "READ", f"topic:{GREEDY}")
    topics = [{"Topic": GREEDY, "Partitions": [{"Partition": index} for index in range(scaled(100_000))]}]
    with world.others_succeed(memory_mib=60):
        response = connect().call("Fetch", 11, SessionEpoch=0, Topics=topics)
    assert len(response["Responses"][0]["Partitions"]) == scaled(100_000)


def test_a_request_with_more_elements_than_the_memory_allows_is_rejected(launcher):
    world = World(launcher, {"memory.limit": 256 * MIB})
    with world.others_succeed(memory_mib=32), world.kafka() as session:
        session.send("DescribeGroups", 0, {"Groups": [GREEDY] * 400_000})
        assert session.outcome(20) == "closed"
    world.expect_named("request_elements")
