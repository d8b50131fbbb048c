"""The topics that the broker needs, and the memory for MQTT messages."""

import itertools
import math
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from clients.cases.security.brokers import ADMIN
from clients.cases.wire import Memory
from harness.checks import equal, eventually
from harness.kafka import record_batch
from harness.mqtt import wire
from harness.mqtt.wire import Message

from .world import GREEDY, OTHER, World, produce, scaled

TOPIC_AUTHORIZATION_FAILED = 29
POLICY_VIOLATION = 44


def test_a_colliding_or_hostile_topic_disables_nothing(launcher):
    world = World(launcher)
    world.acls.allow(GREEDY, "CREATE", "topic:*")
    for name in ("mqtt_messages", "._consumer_offsets", "._transaction_state", "._mqtt_presence"):
        equal(world.create_topic(name, GREEDY), 0, f"CreateTopics for {name}")
    for name in ("mqtt.messages", "__consumer_offsets", "__transaction_state", "__mqtt_presence"):
        equal(world.create_topic(name, GREEDY, {"retention.ms": 1}), TOPIC_AUTHORIZATION_FAILED, f"CreateTopics for {name}")
    with world.others_succeed(64), world.kafka(ADMIN) as session:
        eventually(lambda: session.call("FindCoordinator", 1, Key="t", KeyType=1)["ErrorCode"] == 0, "the transaction coordinator")
        equal(world.create_topic("__mqtt_presence"), 0, "CreateTopics of a super user")


def test_health_reports_a_topic_that_mqtt_cannot_create(launcher):
    def health():
        try:
            return world.http("/health")
        except urllib.error.HTTPError as error:
            return error.read().decode()

    world = World(launcher, {"mqtt.num.partitions": 20_000})
    with ThreadPoolExecutor(1) as pool:
        connected = pool.submit(world.mqtt, "device", OTHER)
        eventually(lambda: "mqtt_topic_missing" in health(), "the reason in /health")
        assert "20000" in health() and "mqtt.num.partitions" in health(), health()
        equal(world.create_topic("mqtt.messages"), 0, "CreateTopics of a super user")
        equal(connected.result()[1], 0, "CONNACK")
    assert "mqtt_topic_missing" not in health()


def test_large_properties_are_not_copied_for_every_stalled_subscriber(launcher):
    world = World(launcher, {"mqtt.max.queued.bytes": 4 << 20})
    world.acls.allow(GREEDY, "ALL", f"mqtt:{GREEDY}/#")
    publisher, *stalled = [world.mqtt(f"{GREEDY}-{number}")[0] for number in range(80)]
    for client in stalled:
        client.subscribe(GREEDY)
    # A copy for each would take 1.1 GB.
    with world.others_succeed(512):
        publisher.publish(Message(GREEDY, b"x", 1, properties={"user": [("k", "v" * 60_000)] * scaled(240)}))
        world.expect_named("mqtt_queued_bytes")


def test_kafka_records_cannot_exceed_the_limit_on_retained_messages(launcher):
    def retain(number, value):
        record = record_batch.record(value, f"{GREEDY}/{number}".encode(), [(b"mqtt.retain", b"1")])
        return produce(session, "mqtt.messages", record_batch.batch([record]))["ErrorCode"]

    world, numbers = World(launcher, {"mqtt.max.retained.bytes": 65_536}), itertools.count()
    world.acls.allow(GREEDY, "WRITE", "topic:mqtt.messages")
    with world.others_succeed(64), world.kafka() as session:
        eventually(lambda: retain(next(numbers), bytes(30_000)) == POLICY_VIOLATION, "a rejection")
        for number in range(next(numbers)):
            equal(retain(number, b""), 0, "clearing a retained message")
        eventually(lambda: retain(0, b"x") == 0, "room for another")


@pytest.mark.slow
@pytest.mark.parametrize("kind, subscriber_count", [*itertools.product(["plain", "shared"], [5, 100, 900]), ("retained", 1)])
def test_clients_that_publish_to_each_other_do_not_delay_the_deliveries_of_another_user(launcher, kind, subscriber_count):
    prefix = "$share/{}/" if kind == "shared" else ""
    world = World(launcher)
    world.acls.allow(GREEDY, "ALL", f"mqtt:{GREEDY}/#", f"group:{GREEDY}*")
    clients = [world.mqtt(f"{GREEDY}-{number}")[0] for number in range(subscriber_count)]
    for number, client in enumerate(clients):
        equal(client.subscribe(prefix.format(f"{GREEDY}-{number}") + f"{GREEDY}/#", qos=0), [0], "SUBACK")
    publishers = [world.mqtt(f"{GREEDY}-publisher-{number}")[0] for number in range(50)]
    names = itertools.count() if kind == "retained" else itertools.repeat("a")
    bursts = [b"".join(wire.publish(Message(f"{GREEDY}/{next(names)}", b"x", 0, kind == "retained")) for _ in range(1_000))
              for _ in publishers]
    # The RSS includes the mapped log, which grows by gigabytes, so only anonymous memory is checked.
    memory = Memory(world.address("KAFKA"), math.inf)

    def flood():
        end = time.monotonic() + 40
        while time.monotonic() < end:
            for publisher, burst in zip(publishers, bursts):
                publisher.send(burst)
            assert memory.read("RssAnon") < 512 * 1_024

    def connect_device():
        return world.mqtt(f"{OTHER}-device", OTHER, clean=False, session_expiry=3600)[0]

    def echo(device):
        """A session that was offline must catch up with the flood. Returns the seconds until it gets a new message."""
        began = time.monotonic()
        device.publish(Message(f"{OTHER}/device", b"x", 1))
        equal(device.next().payload, b"x", "the message of the device")
        return time.monotonic() - began

    with ThreadPoolExecutor(1) as pool:
        flooding, rounds_s = pool.submit(flood), []
        # The other user arrives late, so the readers must have kept up while they served only one.
        time.sleep(10)
        rounds_s.append(world.other_succeeds(prefix))
        device = connect_device()
        equal(device.subscribe(f"{prefix.format(OTHER)}{OTHER}/device"), [1], "SUBACK of the device")
        device.disconnect()
        time.sleep(8)
        device = connect_device()
        while not wait([flooding], timeout=1).done:
            rounds_s += [world.other_succeeds(prefix), echo(device)]
        flooding.result()
    rounds_s.append(world.other_succeeds(prefix))
    print(f"the slowest of {len(rounds_s)} rounds took {max(rounds_s):.1f} s")
    # A reader that falls behind adds a large part of the time for which the flood has lasted.
    assert max(rounds_s) < 8
    if subscriber_count >= 100:
        world.expect_named("mqtt_matching_steps")
