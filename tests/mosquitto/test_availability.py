"""MQTT clients of every broker are served during a fault that does not end."""

import contextlib
import json
import subprocess
from pathlib import Path

import pytest

from clients.cases.mqtt.world import World
from harness.checks import eventually
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .brokers import highwater

SETTINGS = {"mqtt.num.partitions": 6}


def publish_and_receive(world, prefix):
    for node in (1, 2, 3):
        client = world.session(f"{prefix}-{node}", f"{prefix}/{node}/#", qos=1, node=node)
        sent = [one for name in range(20) for one in numbered(f"{prefix}/{node}/{name}", 1)]
        client.publish(*sent)
        client.expect(sent, ordered=False)


@pytest.mark.parametrize("fault", ["cut", "mtu"])
def test_a_failed_link_between_two_brokers_is_bypassed_and_named(launcher, fault):
    # If small packets pass, a follower keeps fetching, so each partition's first write waits until it has lagged.
    settings = {"replica.lag.time.max.ms": 3_000} if fault == "mtu" else {}
    world = highwater(launcher, SETTINGS | settings, count=3, faults=True)
    publish_and_receive(world, "before")
    controller = world.cluster.await_whole()["controller"]
    pair = [node for node in (1, 2, 3) if node != controller]
    world.cluster.link("{} {} {}".format(fault, *pair))
    world.cluster.link("{0} {2} {1}".format(fault, *pair))
    if fault == "mtu":
        # Only a large message shows that fault.
        world.connect(node=pair[0]).publish(*(Message(f"large/{name}", b"x" * 3_000, 0) for name in range(20)))

    def broken_links():
        return [it["brokers"] for it in json.loads(world.get("/health", controller))["reasons"] if it["code"] == "broken_link"]

    eventually(lambda: broken_links() == [pair], "health names the pair", 60)
    # Each connection notices a wrong MTU at its own first large packet, which can fail one attempt of a client.
    for attempt in range(4 if fault == "mtu" else 0):
        with contextlib.suppress(AssertionError, TimeoutError):
            publish_and_receive(world, f"attempt-{attempt}")
            break
    else:
        publish_and_receive(world, "during")
    world.cluster.link("heal")
    eventually(lambda: not broken_links(), "direct connections", 60)


def test_a_restarted_broker_rejoins_although_each_dns_lookup_takes_five_seconds(launcher):
    library = launcher.directory / "slow_dns.so"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_dns.c"), "-ldl"], check=True)
    nodes = launcher.cluster(3, SETTINGS, faults=True, listeners=("kafka", "mqtt"))
    for broker in nodes.brokers.values():
        at = broker.arguments.index("--cluster") + 1
        broker.arguments[at] = broker.arguments[at].replace("127.0.0.1", "localhost")
    world = World(launcher, 3, nodes.start())
    nodes.stop(3)
    nodes.brokers[3].variables = {"LD_PRELOAD": str(library)}
    nodes.start(3)
    nodes.await_whole()
    publish_and_receive(world, "after")
