"""The steps and the settings of docs/users/from-mosquitto.md, and what mosquitto tolerates from its clients."""

import re
from pathlib import Path

import pytest

from harness.checks import equal, eventually, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message
from harness.process import run

from .brokers import Mosquitto, highwater

DOCS = Path(__file__).parents[2] / "docs/users"
SYS = "$SYS/broker/"


def sys_values(world):
    client = world.subscriber(SYS + "#", qos=0)
    client.ping()
    client.disconnect()
    return {one.topic.removeprefix(SYS): one.payload.decode() for one in client.messages}


def test_the_guide_names_only_settings_and_bridge_options_that_exist(launcher):
    known = run(launcher.binary, "config", "default") + (DOCS / "mqtt-bridge.md").read_text()
    # The first column of a table has the names of the other broker.
    guide = re.sub(r"(?m)^\|[^|]*", "", (DOCS / "from-mosquitto.md").read_text())
    named = set(re.findall(r"(?:`|-c )([a-z]+(?:\.[a-z0-9]+)+)[`=]", guide))
    assert "mqtt.replay.enable" in named, named
    equal(named - {"admin.properties"} - set(re.findall(r"\w+(?:\.\w+)+", known)), set(), "unknown names")


def test_a_bridge_takes_the_retained_messages_along(launcher):
    old, new = Mosquitto(launcher), highwater(launcher)
    retained = [Message(f"state/{number}", b"x", number % 2, True) for number in range(600)] + [Message("state/last", b"x", 2, True)]
    old.connect().publish(*retained)
    arrivals = new.subscriber("state/#")
    run(launcher.binary, "bridge", "add", "old", f"mqtt://{old.address()}", "both=#", "qos=2", "-b", new.cluster.bootstrap)
    arrivals.take(len(retained))
    unmoved = old.subscriber("lamp")
    new.connect().publish(Message("lamp", b"on"))
    equal(unmoved.next(), Message("lamp", b"on"), "the message for a device that has not moved")
    run(launcher.binary, "bridge", "remove", "old", "--yes", "-b", new.cluster.bootstrap)
    old.process.stop()
    new.subscriber("#").expect(retained, ordered=False)


def test_a_small_client_gets_20_messages_at_a_time(broker):
    world = broker.start({"mqtt.max.inflight.messages": 20})
    device = world.subscriber("t", version=4)
    device.acknowledges = False
    world.connect().publish(*numbered("t", 50))
    device.take(20)
    device.ping()
    equal(list(device.messages), [], "messages beyond the limit")


def test_a_client_that_ignores_the_receive_maximum_stays_connected(broker):
    client, ids = broker.start().connect(), list(range(1, 5_001))
    client.send(b"".join(wire.publish(Message("t"), one) for one in ids))
    acks = [client.response("PUBACK") for _ in ids]
    same([one.packet_id for one in acks if one.reasons[0] < 0x80], ids, "acknowledged packet ids")


def test_a_client_that_cannot_resolve_its_topic_aliases_gets_names(broker):
    world, sent = broker.start({"mqtt.max.outbound.topic.aliases": 0}), numbered("a/long/topic/name", 3)
    reader = world.subscriber("a/#", topic_alias_maximum=10)
    world.connect().publish(*sent)
    same(reader.take(3), sent, "messages")


@pytest.mark.parametrize("version", [3, 4])
def test_a_remaining_length_may_always_have_two_bytes(broker, version):
    world, message = broker.start(), Message("t", b"x")
    reader, device = world.subscriber("t"), world.socket(version)
    for packet, response in (wire.connect("device", version), "CONNACK"), (wire.publish(message, 1, version), "PUBACK"):
        device.send(bytes([packet[0], packet[1] | 0x80, 0]) + packet[2:])
        equal(device.response(response).reasons, [0], response)
    equal(reader.next(), message, "the message")


def test_mqtt_3_1_may_omit_an_announced_login_and_the_qos_of_a_pubrel(broker):
    device = broker.start().socket(3)
    device.send(wire.packet(0x10, wire.string("MQIsdp") + b"\x03\xc2\0\x3c" + wire.string("device")))
    equal(device.response("CONNACK").reasons, [0], "CONNACK")
    device.send(wire.publish(Message("t", qos=2), 1, 3))
    device.response("PUBREC")
    device.send(wire.packet(0x60, b"\0\1"))
    device.response("PUBCOMP")


def test_a_publish_to_a_reserved_name_does_not_disconnect(broker):
    world = broker.start({"mqtt.drop.denied.publishes": "true"})
    reader, device = world.subscriber("$SYS/device", "t"), world.connect(version=4, will=Message("$SYS/device"))
    device.publish(*(Message(name, b"x", qos) for name in ("$SYS/device", "$share/g/t") for qos in (0, 1, 2)))
    device.publish(Message("t", b"next"))
    equal(reader.next(), Message("t", b"next"), "the first message")


@pytest.mark.parametrize("qos", [0, 1])
def test_qos_0_messages_wait_for_an_offline_session(broker, qos):
    world = broker.start({"mqtt.queue.qos0.messages": "true"}, conf=["queue_qos0_messages true"])
    world.session("device", "t", qos=qos, version=4).disconnect()
    sent = numbered("t", 10, qos=0)
    world.connect().publish(*sent)
    same(world.resume("device", version=4).take(10), sent, "messages")


def test_a_crash_repeats_no_queued_qos_0_message(launcher):
    world, sent = highwater(launcher, {"mqtt.queue.qos0.messages": "true"}, faults=True), numbered("t", 10, qos=0)
    device = world.session("device", "t")
    world.connect().publish(*sent[:5])
    device.take(5)
    world.cluster.kill()
    world.cluster.start()
    world.connect().publish(*sent[5:])
    world.resume("device").expect(sent[5:])


def test_the_broker_limits_the_expiry_of_every_session(launcher):
    """The shortest `persistent_client_expiration` of mosquitto is an hour."""
    world = highwater(launcher, {"mqtt.max.session.expiry.seconds": 2})
    world.session("old", "t", version=4).disconnect()
    client = world.session("new", "t")
    equal(client.connack.properties["session_expiry"], 2, "the session expiry in CONNACK")
    client.disconnect(session_expiry=3600)
    eventually(lambda: sys_values(world)["clients/expired"] == "2", "two expired sessions")
    world.session("old", version=4, present=False)
    world.session("new", present=False)


def test_connections_can_be_logged(launcher):
    cluster = launcher.cluster(listeners=("kafka", "mqtt"))
    process = cluster.brokers[1]
    process.variables = {"RUST_LOG": "highwater_frontend_mqtt::connection=debug"}
    cluster.start()
    run("mosquitto_pub", "-L", f"mqtt://{process.addresses['mqtt']}/t", "-i", "lamp", "-n")
    eventually(lambda: re.findall(r"(\w*connected).*lamp", process.log.read_text()) == ["connected", "disconnected"], "two lines")


def test_sys_has_the_topics_of_mosquitto_with_similar_values(launcher):
    def values_after_load(world):
        world.session("offline", "other").disconnect()
        world.subscriber("$share/g/a", "$share/g/b").unsubscribe("$share/g/b")
        world.subscriber("$share/h/a").disconnect()
        world.connect().publish(*numbered("t", 600, size=1_000))
        eventually(lambda: float(sys_values(world).get("load/publish/received/15min", 0)) > 38, "the load", pause_s=0.5)
        return sys_values(world)

    mosquitto = Mosquitto(launcher, ["sys_interval 1"])
    # Its first update only starts the averages.
    mosquitto.subscriber(SYS + "uptime").take(2)
    theirs, ours = values_after_load(mosquitto), values_after_load(highwater(launcher))
    equal([name for name in theirs.keys() - ours.keys() if not re.search("heap|store", name)], [], "missing topics")
    for name in ("clients/inactive", "shared_subscriptions/count", "publish/bytes/received", "load/bytes/received/5min",
                 "load/publish/received/1min", "load/publish/received/15min"):
        assert float(ours[name]) == pytest.approx(float(theirs[name]), rel=0.25), name
