"""Pairs of features that no seed combines: a run with links has no other workload, and one with a recovery no upgrade."""

import shutil

import pytest

from harness.checks import equal, eventually
from harness.mqtt.wire import Message
from harness.process import run
from mosquitto.brokers import highwater

from .commands import await_tiered, await_values, command, result, store_settings

BOTH_DIRECTIONS = pytest.mark.parametrize("direction", ["push", "pull"])
OLD_LEVEL = {"initial.cluster.level": 2}


def link(direction, source, destination, topic):
    if direction == "push":
        command(source, f"link add l --to {destination.cluster.bootstrap} --topics {topic}")
    else:
        command(destination, f"link add l --from {source.cluster.bootstrap} --topics {topic} --yes")


def recover_from_node_3(world):
    world.cluster.await_whole()
    world.cluster.kill()
    run(world.binary, "cluster", "recover", world.cluster.brokers[3].data, "--yes")
    world.cluster.start(3)


@BOTH_DIRECTIONS
def test_a_link_copies_records_that_are_only_in_the_tier(launcher, direction):
    source = highwater(launcher, store_settings(launcher))
    destination = highwater(launcher)
    command(source, "topic create t -p 1 -c remote.storage.enable=true -c local.retention.ms=100")
    command(source, "produce t", input="a\nb\n")
    await_tiered(source, "t", 2)
    link(direction, source, destination, "t")
    command(source, "produce t", input="c\n")
    await_values(destination, "t", ["a", "b", "c"])


def test_a_message_crosses_a_bridge_then_a_link_and_then_another_bridge(launcher):
    device, site, hub, cloud = (highwater(launcher) for _ in range(4))
    command(site, f"bridge add in mqtt://{device.address()} in=lamp/#")
    command(hub, f"bridge add out mqtt://{cloud.address()} out=lamp/#")
    link("push", site, hub, "mqtt.messages")
    reader, publisher = cloud.subscriber("lamp/#", qos=1), device.connect()
    # A retained message crosses whether or not the bridge has subscribed yet.
    publisher.publish(Message("lamp/ready", b"yes", retain=True))
    equal(reader.next().topic, "lamp/ready", "the first message")
    messages = [Message("lamp/state", b"%d" % number) for number in range(20)]
    publisher.publish(*messages)
    equal([(it.topic, it.payload) for it in reader.take(20)], [(it.topic, it.payload) for it in messages], "the messages")


@BOTH_DIRECTIONS
def test_a_link_continues_after_its_cluster_is_recovered(launcher, direction):
    own, other = highwater(launcher, count=3, faults=True), highwater(launcher)
    source, destination = (own, other) if direction == "push" else (other, own)
    command(source, "topic create t -p 1")
    command(source, "produce t", input="a\n")
    link(direction, source, destination, "t")
    await_values(destination, "t", ["a"])
    recover_from_node_3(own)
    command(source, "produce t", input="b\n")
    # A push link may repeat records after a recovery.
    expected = [["a", "b"]] + [["a", "a", "b"]] * (direction == "push")
    eventually(lambda: command(destination, "consume t --offset start -e").split() in expected, "the new record", 60)


@BOTH_DIRECTIONS
def test_a_link_continues_while_both_clusters_are_finalized(launcher, direction):
    source, destination = highwater(launcher, OLD_LEVEL), highwater(launcher, OLD_LEVEL)
    command(source, "topic create t -p 1")
    command(source, "produce t", input="a\n")
    link(direction, source, destination, "t")
    values = ["a"]
    for world, value in [(source, "b"), (destination, "c")]:
        await_values(destination, "t", values)
        command(world, "cluster upgrade finalize --yes")
        assert result(world, "cluster upgrade status")["level"] > 2
        command(source, "produce t", input=f"{value}\n")
        values.append(value)
    await_values(destination, "t", values)


def test_a_recovery_keeps_the_level_of_an_upgrade_that_is_then_finalized(launcher):
    world = highwater(launcher, OLD_LEVEL, count=3, faults=True)
    command(world, "topic create t -p 1")
    command(world, "produce t", input="a\n")
    recover_from_node_3(world)
    equal(result(world, "cluster upgrade status")["level"], 2, "the level after the recovery")
    assert "broker 1 is fenced" in command(world, "cluster upgrade finalize --yes", code=1)
    for node in (1, 2):
        shutil.rmtree(world.cluster.brokers[node].data)
    world.cluster.start(1, 2).await_whole()
    command(world, "cluster upgrade finalize --yes")
    assert result(world, "cluster upgrade status")["level"] > 2
    command(world, "produce t", input="b\n")
    await_values(world, "t", ["a", "b"])
