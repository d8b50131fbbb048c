"""Real clients reconnect by themselves and resume their sessions after kill -9 and after a failover.

Each client is an echo service: it publishes the payload of every message of `in` to `out`.
"""

import contextlib
import itertools
import os
from functools import partial

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from harness.checks import equal, same
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from ..external import CACHE, HERE, NODE_ENVIRONMENT
from .balancer import Balancer
from .interruptions import FAILOVER, KILL, RESTART, across
from .mosquitto import edge_broker, running

READY = b"ready"


@contextlib.contextmanager
def mosquitto_clients(port):
    options = ["-h", "127.0.0.1", "-p", str(port), "-c", "-q", "2"]
    with running(["mosquitto_sub", *options, "-i", "echo-in", "-t", "in"]) as sub:
        with running(["mosquitto_pub", *options, "-i", "echo-out", "-t", "out", "-l"], stdin=sub.stdout):
            yield


@contextlib.contextmanager
def paho_client(port):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "echo", protocol=mqtt.MQTTv5)
    client.on_connect = lambda _c, _u, flags, *_: flags.session_present or client.subscribe("in", 2)
    client.on_message = lambda _c, _u, message: client.publish("out", message.payload, 2)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    client.connect("127.0.0.1", port, clean_start=False, properties=properties)
    client.loop_start()
    yield


def mqtt_js_client(port):
    return running(["node", HERE / "js/mqtt/echo.js", str(port)], env=os.environ | NODE_ENVIRONMENT)


def rumqttc_client(port):
    return running([CACHE / "rust/release/mqtt-echo", str(port)])


def echo(world, interrupt, client, qos):
    """The interruption comes in the middle of the first 300 messages; the others are published while it is offline."""
    sent, balancer, reader = numbered("in", 400, qos), Balancer(world), world.subscriber("out")
    world.connect().publish(Message("in", READY, qos, retain=True))
    with client(balancer.port):
        equal(reader.next().payload, READY, "the first echo")
        world.connect().publish(*sent[:300])
        reader.next()
        with balancer.closed():
            interrupt(world)
            reader = world.subscriber("out")
            world.connect().publish(*sent[300:])
        missing = {one.payload for one in sent[300:]}
        while missing:
            missing.discard(reader.take(1)[0].payload)
    got = [one.value for one in world.kafka().records() if one.key == b"out" and one.value != READY]
    same(got if qos == 2 else sorted(set(got), key=int), [one.payload for one in sent], "echoes")


# rumqttc forgets the QoS 2 packet ids that it has received when its connection ends, so it uses QoS 1.
for name, program, level in (("mosquitto", mosquitto_clients, 2), ("paho-mqtt", paho_client, 2),
                             ("mqtt.js", mqtt_js_client, 2), ("rumqttc", rumqttc_client, 1)):
    across(name, KILL, FAILOVER, name=f"a_qos_{level}_echo_service_resumes")(partial(echo, client=program, qos=level))


@across("mosquitto", RESTART, KILL, FAILOVER)
def a_bridge_with_default_settings_resumes_without_a_loop(world, interrupt):
    """By default a bridge has a stored session, and a will and a retained message under `$SYS/broker/connection`."""
    balancer = Balancer(world)
    with edge_broker(world, f"127.0.0.1:{balancer.port}", "restart_timeout 1") as edge:
        up, down = numbered("b/up", 40, 2), numbered("b/down", 40, 2)
        central = world.subscriber("b/up")
        edge.publish(*up[:20])
        same(central.take(20), up[:20], "messages from the bridge")
        central.publish(*down[:20])
        same(edge.take(40), up[:20] + down[:20], "messages at the edge")
        with balancer.closed():
            interrupt(world)
            central = world.subscriber("b/up")
            edge.publish(*up[20:])
            central.publish(*down[20:])
        same(central.take(20), up[20:], "messages from the bridge")
        # The bridge subscribes again, so the retained message may arrive again.
        got = (one for one in iter(edge.next, None) if one.topic != "b/ready")
        same(list(itertools.islice(got, 40)), up[20:] + down[20:], "messages at the edge")
        equal([one for one in edge.drain() if one.topic != "b/ready"], [], "further messages at the edge")
        central.expect([])
        equal(balancer.connection_count, 2, "connections of the bridge")
    stored = [(one.key.decode(), one.value) for one in world.kafka().records() if one.key in (b"b/up", b"b/down")]
    same(sorted(stored, key=lambda one: one[0]), [(one.topic, one.payload) for one in down + up], "records")
