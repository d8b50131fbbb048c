"""A bridge to a remote mosquitto: retained messages, the state of the connection, and the options."""

import contextlib
import json
import signal
import socket
import threading
import time

import pytest

from clients.cases.mqtt import mapping
from harness.checks import equal, eventually
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .brokers import Mosquitto, highwater

STATE = "$SYS/broker/connection/edge/state"
VERSIONS = pytest.mark.parametrize("version", ["5", "3.1.1"])
# Longer than a resynchronization of a few names.
RESYNC_S = 2


class Link:
    """A TCP relay that can be cut. Like an old broker, it rejects the protocol levels that are not in `levels`."""

    def __init__(self, remote):
        self.remote, self.levels, self.rejection = remote, None, b"\x20\x02\x00\x01"
        self.is_up, self.is_silent, self.sockets = True, False, []
        # Bytes that contain `held` wait for `release`.
        self.held, self.is_holding, self.release = None, threading.Event(), threading.Event()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=self.listener.accept()[:1], daemon=True).start()

    def serve(self, near):
        with near, contextlib.suppress(OSError):
            first = near.recv(4096)
            if not self.is_up:
                return
            # The level follows the protocol name.
            if self.levels and first[4 + first[3]] not in self.levels:
                near.sendall(self.rejection)
                return
            with socket.create_connection(self.remote.address().rsplit(":", 1)) as far:
                self.sockets.append(near)
                far.sendall(first)
                threading.Thread(target=self.pump, args=(far, near), daemon=True).start()
                self.pump(near, far)

    def pump(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if self.held and self.held in data:
                    self.is_holding.set()
                    self.release.wait(30)
                if not self.is_silent:
                    target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    @contextlib.contextmanager
    def outage(self):
        self.is_up = False
        for one in self.sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        time.sleep(0.2)
        yield
        self.is_up, self.is_silent = True, False


def settings(address, options):
    return {"mqtt.bridges": f"b mqtt://{address} client.id=edge notifications=both {options}"}


def bridged(broker, address, options, *conf):
    """Starts the local broker with `options`, or mosquitto with the equivalent `conf`."""
    conf = ["connection b", f"address {address}", "remote_clientid edge", "restart_timeout 1", *conf]
    return connected(broker.start(settings(address, options), conf))


def connected(local):
    await_retained(local, {STATE: b"1"}, STATE)
    time.sleep(RESYNC_S)
    return local


def retain(world, qos=0, **values):
    world.connect().publish(*(Message(f"t/{name}", value, qos, True) for name, value in values.items()))


def retained(world, topic_filter="t/#"):
    client = world.subscriber(topic_filter, qos=0)
    values = {one.topic.removeprefix("t/"): one.payload for one in client.drain()}
    client.drop()
    return values


def await_retained(world, want, topic_filter="t/#"):
    with contextlib.suppress(AssertionError):
        eventually(lambda: retained(world, topic_filter) == want, "retained messages", pause_s=0.2)
    equal(retained(world, topic_filter), want, f"retained messages of {type(world).__name__}")


def converge(local, remote, **want):
    """The values must also outlast the resynchronization."""
    for world in (connected(local), remote):
        await_retained(world, want)


def test_a_value_that_changed_with_qos_0_during_an_outage_arrives(broker):
    remote = Mosquitto(broker.launcher)
    link = Link(remote)
    local = bridged(broker, link.address, "in=t/down out=t/up", "topic t/down in 1", "topic t/up out 1")
    retain(remote, down=b"old")
    retain(local, up=b"old")
    await_retained(local, {"down": b"old", "up": b"old"})
    with link.outage():
        retain(remote, down=b"new")
        retain(local, up=b"new")
    converge(local, remote, down=b"new", up=b"new")


@pytest.mark.parametrize("direction", ["out", "both"])
def test_a_broker_that_restarts_without_persistence_gets_the_values_back(broker, direction):
    remote = Mosquitto(broker.launcher)
    local = bridged(broker, remote.address(), f"{direction}=t/#", f"topic t/# {direction} 1")
    retain(local, a=b"1")
    retain(remote if direction == "both" else local, b=b"2")
    converge(local, remote, a=b"1", b=b"2")
    remote.process.kill()
    remote.start()
    converge(local, remote, a=b"1", b=b"2")


@pytest.mark.parametrize("options", ["version=5", "version=3.1.1", "qos=2"])
def test_the_side_that_changed_wins_and_nothing_is_repeated(launcher, options):
    remote = Mosquitto(launcher)
    link = Link(remote)
    local = connected(highwater(launcher, settings(link.address, f"both=t/# {options}")))
    retain(local, toggled=b"on")
    retain(local, toggled=b"off", ours=b"1", cleared_there=b"1")
    retain(remote, 2, theirs=b"1")
    retain(remote, unnoticed=b"1", changed=b"1", cleared_here=b"1")
    eventually(lambda: len(retained(local)) == len(retained(remote)) == 7, "all values")
    time.sleep(0.3)
    readers = [world.subscriber("t/ours", "t/theirs") for world in (local, remote)]
    for reader in readers:
        reader.take(2)
    link.is_silent = True
    retain(local, unnoticed=b"2")
    with link.outage():
        retain(local, changed=b"2", cleared_here=b"")
        retain(remote, toggled=b"on")
        retain(remote, 1, cleared_there=b"")
    converge(local, remote, toggled=b"on", ours=b"1", theirs=b"1", unnoticed=b"2", changed=b"2")
    for reader in readers:
        reader.expect([])


@VERSIONS
def test_queued_messages_that_repeat_a_value_all_arrive_and_a_conflict_converges(launcher, version):
    remote = Mosquitto(launcher)
    link = Link(remote)
    local = connected(highwater(launcher, settings(link.address, f"both=t/# version={version}")))
    reader = local.subscriber("t/a")
    with link.outage():
        remote.connect().publish(*[Message("t/a", b"1", 1, True)] * 60)
        retain(remote, 1, conflict=b"remote")
        retain(local, 1, conflict=b"local")
    converge(local, remote, a=b"1", conflict=b"local")
    reader.expect([Message("t/a", b"1")] * 60)


@pytest.mark.parametrize("qos, winner", [(0, b"local"), (1, b"remote")])
def test_a_local_value_that_crosses_the_remote_copy_converges(launcher, qos, winner):
    remote = Mosquitto(launcher)
    link = Link(remote)
    link.held = b"remote"
    retain(remote, qos, a=b"remote")
    local = highwater(launcher, settings(link.address, "both=t/#"))
    assert link.is_holding.wait(30)
    retain(local, 1, a=b"local")
    await_retained(remote, {"a": b"local"})
    link.release.set()
    converge(local, remote, a=winner)


def test_without_resending_only_changes_are_forwarded_and_the_state_has_its_own_topic(launcher):
    remote = Mosquitto(launcher)
    local = highwater(launcher, settings(remote.address(), "out=t/# resend.retained=false notification.topic=t/up"))
    await_retained(remote, {"up": b"1"})
    retain(local, 1, a=b"1")
    await_retained(remote, {"up": b"1", "a": b"1"})
    time.sleep(RESYNC_S)
    remote.process.kill()
    remote.start()
    retain(local, 1, b=b"2")
    for _ in range(2):
        time.sleep(RESYNC_S)
        await_retained(remote, {"up": b"1", "b": b"2"})


@pytest.mark.parametrize("qos", [0, 1])
def test_an_old_save_does_not_replace_newer_local_values(launcher, qos):
    remote = Mosquitto(launcher, ["persistence true"])
    local = connected(highwater(launcher, settings(remote.address(), f"both=t/# qos={qos}")))
    retain(local, changed=b"1", cleared=b"1")
    await_retained(remote, {"changed": b"1", "cleared": b"1"})
    remote.process.send_signal(signal.SIGUSR1)
    eventually(lambda: list(launcher.directory.glob("*/mosquitto.db")), "the save")
    retain(local, changed=b"2", cleared=b"", added=b"2")
    converge(local, remote, changed=b"2", added=b"2")
    remote.process.kill()
    remote.start()
    converge(local, remote, changed=b"2", added=b"2")


def test_a_crash_during_the_resynchronization_loses_and_reverts_nothing(launcher):
    remote = Mosquitto(launcher)
    link = Link(remote)
    local = connected(highwater(launcher, settings(link.address, "both=t/# max.inflight.messages=1"), faults=True))
    values = {f"{number:03}": b"old" for number in range(800)}
    retain(remote, **values)
    await_retained(local, values)
    with link.outage():
        remote.process.kill()
        remote.start()
        reader = remote.subscriber("t/#", qos=0)
    reader.take(1)
    link.is_silent = True
    # The session is saved with its position among the retained messages.
    time.sleep(1.5)
    local.cluster.kill()
    with link.outage():
        count = len(retained(remote))
        assert count < 790, "the resynchronization was not interrupted"
        newer = {f"{number:03}": b"new" for number in range(count + 5)}
        retain(remote, **newer)
    local.cluster.start()
    converge(local, remote, **values | newer)


def test_two_highwater_brokers_converge(launcher):
    remote = highwater(launcher)
    link = Link(remote)
    local = connected(highwater(launcher, settings(link.address, "both=t/#")))
    retain(local, there=b"1", same=b"1")
    retain(remote, here=b"1")
    converge(local, remote, here=b"1", there=b"1", same=b"1")
    with link.outage():
        retain(local, here=b"2")
        retain(remote, there=b"2")
    converge(local, remote, here=b"2", there=b"2", same=b"1")


def test_every_view_shows_whether_the_bridge_is_connected(launcher):
    remote = Mosquitto(launcher)
    link = Link(remote)
    local = connected(highwater(launcher, settings(link.address, "out=t/#")))

    def views():
        def command(*arguments):
            return json.loads(mapping.highwater(local, *arguments, "-o", "json"))

        sessions = json.loads(local.get("/api/mqtt/sessions"))["sessions"]
        return [command("session", "list")[0]["state"] == "connected",
                command("session", "describe", "$bridge/b")[0]["state"] == "connected",
                command("bridge", "list")[0]["state"] == "connected",
                next(one for one in sessions if one["client_id"] == "$bridge/b")["is_connected"],
                local.metric("highwater_mqtt_bridge_connected") == 1,
                list(retained(local, "$SYS/broker/clients/connected").values()) == [b"2"]]

    equal(views(), [True] * 6, "the views")
    with link.outage():
        await_retained(local, {STATE: b"0"}, STATE)
        equal(views(), [False] * 6, "the views")


def test_both_brokers_get_the_state_of_the_connection(broker):
    remote = Mosquitto(broker.launcher)
    link = Link(remote)
    local = bridged(broker, link.address, "out=t/#", "topic t/# out 1")
    with link.outage():
        for world in (local, remote):
            await_retained(world, {STATE: b"0"}, STATE)
    for world in (local, remote):
        await_retained(world, {STATE: b"1"}, STATE)
    (local.process if broker.is_mosquitto else local.cluster).stop()
    await_retained(remote, {STATE: b"0"}, STATE)


def exchange(local, remote, qos=1):
    for sender, receiver, topic in ((local, remote, "up"), (remote, local, "down")):
        reader = receiver.subscriber(topic)
        sender.connect().publish(*numbered(topic, 5, qos))
        reader.expect(numbered(topic, 5, qos))


@pytest.mark.parametrize(("level", "version"), [(0x84, "311"), (4, "311"), (0x83, "31"), (3, "31")])
def test_an_old_broker_needs_no_option(broker, level, version):
    remote = Mosquitto(broker.launcher)
    link = Link(remote)
    link.levels = [level]
    exchange(bridged(broker, link.address, "out=up in=down", "topic up out 1", "topic down in 1",
                     f"bridge_protocol_version mqttv{version}"), remote)


def test_a_broker_that_closes_the_connection_at_the_bridge_flag(broker):
    remote = Mosquitto(broker.launcher)
    link = Link(remote)
    link.levels, link.rejection = [4], b""
    exchange(bridged(broker, link.address, "out=up in=down version=3.1.1 try.private=false",
                     "topic up out 1", "topic down in 1", "try_private false"), remote)


def test_qos_2(broker):
    remote = Mosquitto(broker.launcher)
    exchange(bridged(broker, remote.address(), "out=up in=down qos=2", "topic up out 2", "topic down in 2"), remote, 2)


def test_qos_2_is_exactly_once_across_a_crash(launcher):
    remote = Mosquitto(launcher)
    local = connected(highwater(launcher, settings(remote.address(), "out=up in=down qos=2 max.inflight.messages=2"),
                                faults=True))
    local.session("reader", "down").disconnect()
    reader, sender = remote.subscriber("up", qos=0), remote.connect(version=4)
    local.connect().publish(*numbered("up", 300, 2))
    for message in numbered("down", 300, 2):
        sender.publish(message)
    local.cluster.kill()
    local.cluster.start()
    connected(local).resume("reader").expect(numbered("down", 300, 2))
    reader.expect(numbered("up", 300, 0))


def test_a_clean_session_drops_the_messages_of_an_outage(broker):
    remote = Mosquitto(broker.launcher)
    link = Link(remote)
    local = bridged(broker, link.address, "out=up in=down clean.session=both",
                    "topic up out 1", "topic down in 1", "cleansession true")
    readers = local.subscriber("down"), remote.subscriber("up")
    with link.outage():
        local.connect().publish(Message("up"))
        remote.connect().publish(Message("down"))
    connected(local)
    for reader in readers:
        reader.expect([])
    exchange(local, remote)


def test_a_broker_with_small_packets_and_without_retained_messages(broker, launcher):
    remote = Mosquitto(launcher, ["max_packet_size 200", "retain_available false"])
    local = bridged(broker, remote.address(), "out=up version=3.1.1 max.packet.bytes=200 outgoing.retain=false",
                    "topic up out 1", "bridge_max_packet_size 200", "bridge_outgoing_retain false",
                    "notifications_local_only true")
    reader = remote.subscriber("up")
    local.connect().publish(Message("up", bytes(300)), Message("up", b"small", retain=True))
    reader.expect([Message("up", b"small")])


def test_a_bridge_uses_its_fallback_until_the_first_address_returns(launcher):
    remote = Mosquitto(launcher)
    second = Mosquitto(launcher)
    remote.process.kill()
    options = f"out=up in=down fallback={second.address()} keep.alive.seconds=2"
    local = connected(highwater(launcher, settings(remote.address(), options)))
    exchange(local, second)
    remote.start()
    exchange(local, connected(remote))


def test_prefixes_rename_a_single_topic(broker):
    remote = Mosquitto(broker.launcher)
    local = bridged(broker, remote.address(), "out= local.prefix=t/a remote.prefix=t/b", 'topic "" out 1 t/a t/b')
    retain(local, a=b"1")
    await_retained(remote, {"b": b"1"})


def test_sys_topics_cross_under_a_prefix(launcher):
    remote = Mosquitto(launcher)
    url = f"mqtt://{remote.address()}"
    local = highwater(launcher, {"mqtt.bridges": f"a {url} in=version local.prefix=t/ remote.prefix=$SYS/broker/,"
                                                 f"b {url} out=version local.prefix=$SYS/broker/ remote.prefix=t/"})
    eventually(lambda: b"mosquitto" in retained(local).get("version", b""), "the remote version")
    eventually(lambda: b"highwater" in retained(remote).get("version", b""), "the local version")


def test_the_bridges_of_a_share_group_divide_its_messages(launcher):
    remote, sent = Mosquitto(launcher, ["sys_interval 1"]), numbered("jobs/a", 10)
    world = highwater(launcher, {"mqtt.bridges": ",".join(
        f"{name} mqtt://{remote.address()} in=jobs/# share.group=sites local.prefix={name}/ and in=ready" for name in "xy")})
    client = world.subscriber("#")
    remote.connect().publish(Message("ready", b"1", 1, True))
    client.next()
    counter = remote.subscriber("$SYS/broker/shared_subscriptions/count")
    eventually(lambda: counter.next().payload == b"2", "two members")
    remote.connect().publish(*sent)
    got = []
    while len(got) < len(sent):
        got += [one for one in [client.next()] if one.topic != "ready"]
    equal(({one.topic for one in got}, {one.payload for one in got}), ({"x/jobs/a", "y/jobs/a"}, {one.payload for one in sent}), "jobs")
