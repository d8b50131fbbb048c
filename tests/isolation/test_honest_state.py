"""Nothing is rejected while state and buffers take less than half of memory.limit."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.cases.security.brokers import ADMIN
from harness.checks import equal
from harness.kafka import record_batch
from harness.mqtt.wire import Message

from .world import OPEN, OTHER, World, scaled

STORED = {"clean": False, "session_expiry": 3600}


def start(launcher, limit_mib=None):
    """A world whose final check is that no limit was reached."""
    world = World(launcher, {"memory.limit": limit_mib << 20} if limit_mib else {})
    launcher.final_checks.append(lambda: equal(world.reached_limits(), [], "the limits that were reached"))
    return world


def commit(session, group):
    offsets = [{"Name": OTHER, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    return session.call("OffsetCommit", 5, GroupId=group, Topics=offsets)["Topics"][0]["Partitions"][0]["ErrorCode"]


def produce_to_all(session, topic, partitions):
    """Writes to each partition as a new idempotent producer. Returns the error codes."""
    producer = session.call("InitProducerId", 1, TransactionalId=None)["ProducerId"]
    batch = record_batch.batch([record_batch.record()], producer_id=producer, epoch=0, sequence=0)
    data = [{"Name": topic, "PartitionData": [{"Index": index, "Records": batch} for index in range(partitions)]}]
    response = session.call("Produce", 8, TransactionalId=None, Acks=1, TimeoutMs=60_000, TopicData=data)
    return {it["ErrorCode"] for it in response["Responses"][0]["PartitionResponses"]}


def test_a_hundred_producers_on_300_partitions_are_redeployed(launcher):
    world = start(launcher, 768)
    equal(world.create_topic("events", partitions=300), 0, "CreateTopics")
    with world.kafka(ADMIN) as session:
        for _ in range(200):
            equal(produce_to_all(session, "events", 300), {0}, "error codes")
    world.other_succeeds()


def test_a_job_takes_a_new_group_id_each_minute_for_a_week(launcher):
    world = start(launcher, 768)
    world.other_succeeds()

    def job(number):
        with world.kafka(OTHER) as session:
            return {commit(session, f"{OTHER}-{number}-{minute}") for minute in range(24 * 60)}

    with ThreadPoolExecutor(7) as pool:
        equal(list(pool.map(job, range(7))), [{0}] * 7, "error codes")
    world.other_succeeds()


def test_300_stored_sessions_with_100_filters_each_return(launcher):
    world = start(launcher, 256)
    for number in range(300):
        client, _ = world.mqtt(f"panel-{number}", OTHER, **STORED)
        filters = [f"{OTHER}/site/{number}/sensor/{sensor}" for sensor in range(100)]
        equal(set(client.subscribe(*filters)), {1}, "SUBACK")
        client.disconnect()
    clients = [world.mqtt(f"panel-{number}", OTHER, **STORED) for number in range(300)]
    equal({code for _, code in clients}, {0}, "CONNACKs")


@pytest.mark.parametrize("session", ["clean start", "new client id"])
def test_devices_wake_up_with_a_new_session_and_publish_at_qos_2(launcher, session):
    world = World(launcher, {"memory.limit": 128 << 20} | OPEN)

    def device(number):
        for wake_up in range(100):
            client_id = f"device-{number}" + (f"-{wake_up}" if session == "new client id" else "")
            client, code = world.mqtt(client_id, None, clean=True, session_expiry=1)
            equal(code, 0, "CONNACK")
            client.publish(Message("reading", b"1", 2))
            client.disconnect()

    with ThreadPoolExecutor(100) as pool:
        list(pool.map(device, range(100)))
    # An entry for each wake-up would take 5 MB.
    assert world.used("producer_state_bytes") < 500_000
    with world.kafka(ADMIN) as admin:
        equal(produce_to_all(admin, OTHER, 1), {0}, "error code of a new producer")
        topics = [{"Name": "mqtt.messages", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]
        equal(admin.call("ListOffsets", 1, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"][0]["Offset"], 10_000, "stored messages")


def test_dashboards_subscribe_to_250000_filters(launcher):
    world, dashboards = start(launcher), []
    # With less than about 400 MiB, that many need more than half.
    for number in range(min(250, world.limit // (2 << 20))):
        dashboards.append(world.mqtt(f"dashboard-{number}", OTHER)[0])
        filters = [f"{OTHER}/{number}/line/{index // 10}/{index % 10}" for index in range(1_000)]
        equal(set(dashboards[-1].subscribe(*filters)), {1}, "SUBACK")


def test_slow_downloads_do_not_delay_another_large_message(launcher):
    world, devices = start(launcher, 12 << 10), []
    publisher, _ = world.mqtt("publisher", OTHER)
    publisher.publish(Message(f"{OTHER}/firmware", bytes(8_000_000), 1, True))
    publisher.publish(Message(f"{OTHER}/map", bytes(2_000_000), 1, True))
    for number in range(min(100, world.limit // (100 << 20))):
        devices.append(world.mqtt(f"device-{number}", OTHER)[0])
        devices[-1].socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        equal(devices[-1].subscribe(f"{OTHER}/firmware"), [1], "SUBACK")
    time.sleep(1)
    # The devices do not read, so the message would wait for as long as this test lets it.
    vehicle, _ = world.mqtt("vehicle", OTHER)
    vehicle.subscribe(f"{OTHER}/map")
    equal(len(vehicle.next().payload), 2_000_000, "the length of the message")
    equal({len(device.next().payload) for device in devices}, {8_000_000}, "the lengths of the downloads")


@pytest.mark.parametrize("prefix", ["", f"$share/{OTHER}/"])
@pytest.mark.parametrize("window", [5_000, scaled(65_535)])
def test_a_loader_acknowledges_after_each_batch_of_its_receive_maximum(launcher, window, prefix):
    world = start(launcher)
    loader, _ = world.mqtt("loader", OTHER, receive_maximum=window, **STORED)
    loader.acknowledges = False
    equal(loader.subscribe(f"{prefix}{OTHER}/rows"), [1], "SUBACK")
    publisher, _ = world.mqtt("publisher", OTHER)
    for first in range(0, 2 * window, 1_000):
        publisher.publish(*(Message(f"{OTHER}/rows", b"%d" % number, 1) for number in range(first, first + 1_000)))
    for first in (0, window):
        batch = [loader.next() for _ in range(window)]
        equal([int(it.payload) for it in batch], list(range(first, first + window)), "the batch")
        loader.ping()
        equal(len(loader.messages), 0, "messages beyond the window")
        loader.acknowledge(*batch)


def test_a_client_that_announces_no_window_gets_128_messages(launcher):
    world = start(launcher)
    client, _ = world.mqtt("device", OTHER)
    client.acknowledges = False
    client.subscribe(f"{OTHER}/rows")
    world.mqtt("publisher", OTHER)[0].publish(*[Message(f"{OTHER}/rows", b"", 1)] * 200)
    for _ in range(128):
        client.next()
    client.ping()
    equal(len(client.messages), 0, "messages beyond the window")
