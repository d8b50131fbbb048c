"""A message that either side of a bridge rejects waits, shows in health, and can be skipped. mosquitto drops it."""

import json
import time

import pytest

from harness.checks import equal, eventually
from harness.mqtt.wire import Message

from .brokers import Mosquitto, highwater
from .test_mapping import command

# Everything is allowed until a test denies something.
ACLS = {"authorizer.enable": "true", "allow.everyone.if.no.acl.found": "true"}


def state(local):
    return json.loads(command(local, "bridge list -o json").stdout)[0]["state"]


def add_bridge(local, remote, options):
    command(local, f"bridge add b mqtt://{remote.address()} {options}")
    eventually(lambda: state(local) == "connected", "the bridge")
    time.sleep(2)


def await_blocked(local, name):
    eventually(lambda: name in local.get("/api/cluster") and "bridge_down" in local.get("/health"), "health")
    equal(state(local), "blocked", "the state")


def await_healthy(local):
    eventually(lambda: "bridge_down" not in local.get("/health"), "health", 30)


def messages(prefix, qos):
    return [Message(f"{prefix}/{name}", b"%d" % number, qos) for number, name in enumerate(["x", "x", "ok", "x"])]


@pytest.mark.parametrize("qos", [1, 2])
def test_what_the_remote_broker_denies_arrives_in_order_once_it_is_allowed(launcher, qos):
    remote, local = highwater(launcher, ACLS), highwater(launcher)
    command(remote, "acl allow ANONYMOUS all mqtt:#")
    command(remote, "acl deny ANONYMOUS publish mqtt:up/x")
    add_bridge(local, remote, f"out=up/# in=down/# qos={qos}")
    reader, sent = remote.subscriber("up/x"), messages("up", qos)
    local.connect().publish(*sent)
    await_blocked(local, "up/x")
    commands = local.subscriber("down/#")
    remote.connect().publish(Message("down/a", b"the other direction", 1))
    commands.expect([Message("down/a", b"the other direction", 1)])

    command(remote, "acl delete ANONYMOUS publish mqtt:up/x --deny")
    reader.expect([one for one in sent if one.topic == "up/x"])
    await_healthy(local)


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_what_the_local_acls_deny_stays_with_the_remote_broker(launcher, version):
    remote, local = Mosquitto(launcher), highwater(launcher, ACLS)
    command(local, "acl allow * all mqtt:#")
    add_bridge(local, remote, f"in=down/# out=up/# local.user=edge version={version}")
    command(local, "acl deny edge publish mqtt:down/x")
    reader, sent = local.subscriber("down/#"), messages("down", 1)
    remote.connect().publish(*sent)
    await_blocked(local, "down/x")
    readings = remote.subscriber("up/#")
    local.connect().publish(Message("up/a", b"the other direction", 1))
    readings.expect([Message("up/a", b"the other direction", 1)])

    command(local, "acl delete edge publish mqtt:down/x --deny")
    reader.expect(sent)
    await_healthy(local)


def test_a_bridge_that_loses_its_right_to_read_keeps_its_backlog(launcher):
    remote, local = Mosquitto(launcher), highwater(launcher, ACLS)
    command(local, "acl allow * all mqtt:#")
    add_bridge(local, remote, "out=up/# local.user=edge")
    command(local, "acl deny edge subscribe mqtt:#")
    reader, sent = remote.subscriber("up/#"), messages("up", 1)
    local.connect().publish(*sent)
    eventually(lambda: "bridge_down" in local.get("/health"), "health")
    command(local, "acl delete edge subscribe mqtt:# --deny")
    reader.expect(sent)


def test_a_skip_drops_only_the_rejected_messages(launcher):
    remote, local = Mosquitto(launcher, ["max_packet_size 200"]), highwater(launcher, {"mqtt.max.topic.bytes": 20})
    add_bridge(local, remote, "out=up/# in=down/#")
    for sender, reader, rejected in (
        (local, remote.subscriber("up/#"), Message("up/large", bytes(300), 1)),
        (remote, local.subscriber("down/#"), Message("down/a-name-that-is-too-long", b"1", 1)),
    ):
        later = Message(rejected.topic.split("/")[0] + "/later", b"2", 1)
        sender.connect().publish(rejected, later)
        await_blocked(local, rejected.topic)
        assert rejected.topic in command(local, "bridge skip b --yes").stdout
        reader.expect([later])
        await_healthy(local)
    equal(local.metric("highwater_mqtt_bridge_rejected_messages_total"), 2, "the dropped messages")


def test_a_bridge_can_drop_what_is_rejected(launcher):
    remote, local = Mosquitto(launcher, ["max_packet_size 200"]), highwater(launcher)
    add_bridge(local, remote, "out=up/# drop.rejected=true")
    reader = remote.subscriber("up/#")
    local.connect().publish(Message("up/large", bytes(300), 1), Message("up/later", b"2", 1))
    reader.expect([Message("up/later", b"2", 1)])


def test_a_skip_keeps_what_the_remote_broker_accepts_by_now(launcher):
    remote, local = highwater(launcher, ACLS), highwater(launcher)
    command(remote, "acl allow ANONYMOUS all mqtt:#")
    command(remote, "acl deny ANONYMOUS publish mqtt:up/x mqtt:up/y")
    add_bridge(local, remote, "out=up/#")
    reader, allowed = remote.subscriber("up/#"), [Message("up/y", b"%d" % number, 1) for number in range(10)]
    local.connect().publish(Message("up/x", b"1", 1), *allowed)
    await_blocked(local, "up/x")
    command(remote, "acl delete ANONYMOUS publish mqtt:up/y --deny")
    command(local, "bridge skip b --yes")
    reader.expect(allowed)
    await_healthy(local)


def test_a_narrower_filter_drops_the_message_that_blocks_the_bridge(launcher):
    remote, local = Mosquitto(launcher, ["max_packet_size 200"]), highwater(launcher)
    add_bridge(local, remote, "out=up/#")
    reader = remote.subscriber("up/#")
    local.connect().publish(Message("up/large", bytes(300), 1))
    await_blocked(local, "up/large")
    command(local, f"bridge add --replace b mqtt://{remote.address()} out=up/a --yes")
    local.connect().publish(Message("up/a", b"2", 1))
    reader.expect([Message("up/a", b"2", 1)])
    await_healthy(local)


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_an_incoming_message_above_the_packet_size_waits_and_can_be_skipped(launcher, version):
    remote, local = Mosquitto(launcher), highwater(launcher, {"mqtt.max.packet.bytes": 10_000})
    add_bridge(local, remote, f"in=down/# version={version}")
    reader, later = local.subscriber("down/#"), Message("down/later", b"2", 1)
    remote.connect().publish(Message("down/large", bytes(300_000), 1), later)
    await_blocked(local, "down/large")
    command(local, "bridge skip b --yes")
    reader.expect([later])
    await_healthy(local)
