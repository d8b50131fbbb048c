"""Slow and stalled clients with one login, and no attacker."""

import select
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.checks import equal
from harness.kafka.record_batch import batch, record
from harness.mqtt import wire

from .world import OTHER, World, produce, produce_and_fetch


@pytest.mark.parametrize("limit_gib", [1, 12])
def test_devices_on_slow_links_all_publish_large_messages_and_a_producer_does_not_wait(launcher, limit_gib):
    world = World(launcher, {"memory.limit": limit_gib << 30})
    devices = [world.mqtt(f"device-{number}", OTHER)[0] for number in range(200)]
    packet = wire.publish(wire.Message(f"{OTHER}/image", bytes(1_500_000), 1), 1)

    def publish(device):
        for start in range(0, len(packet), 20_000):
            device.send(packet[start : start + 20_000])
            time.sleep(0.1)
        device.response("PUBACK")

    with ThreadPoolExecutor(len(devices)) as pool, world.kafka(OTHER) as session:
        published = [pool.submit(publish, it) for it in devices]
        time.sleep(1)
        produce_and_fetch(session)
        assert not any(it.done() for it in published), "the producer has waited for a device"
        for it in published:
            it.result()
    is_delayed = world.limit // 4 < len(devices) * len(packet)
    equal("limited by memory.limit" in world.http("/health"), is_delayed, "whether health names the setting")


def test_consumers_that_stop_reading_do_not_shrink_the_fetches_of_another(launcher):
    world = World(launcher, {"memory.limit": 4 << 30})
    request = {"Topics": [{"Topic": OTHER, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 50 << 20}]}]}

    def fetched_len():
        return len(session.call("Fetch", 4, **request)["Responses"][0]["Partitions"][0]["Records"])

    with world.kafka(OTHER) as session:
        records = batch([record(bytes(50_000))])
        for _ in range(1_100):
            equal(produce(session, OTHER, records)["ErrorCode"], 0, "Produce")
        before, stalled = fetched_len(), [world.kafka(OTHER) for _ in range(32)]
        for it in stalled:
            it.send("Fetch", 4, request)
            assert select.select([it.socket], [], [], 60)[0]
        assert fetched_len() > before / 2
        equal({it.outcome(60) for it in stalled}, {"responded"}, "the stalled consumers")
