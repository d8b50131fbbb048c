"""Highwater's outbound bridge (`mqtt.bridges`), with mosquitto as the remote broker."""

import contextlib
import getpass
import json
import re
import time
from functools import partial

from harness.checks import equal, eventually, same
from harness.mqtt.client import numbered
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.ports import accepts, reserve_ports
from harness.process import Process

from ..external import program
from ..security.identities import Authority
from .mapping import highwater
from .mosquitto import MOSQUITTO
from .world import case

NAME = "uplink"
SESSION = f"$bridge/{NAME}"
FILES = ("mqtt.bridge.files.dir={directory}",)
# Longer than a failover, and than the bridge's longest pause between two attempts.
RECONNECT_S = 70
single = partial(case, "mosquitto", nodes=(1,), http=True)


class Remote(Process, contextlib.AbstractContextManager):
    """A mosquitto that keeps its sessions across a restart. `settings` follow the listener for the bridge."""

    def __init__(self, world, *settings):
        config, (own_port, self.port) = world.directory / "mosquitto.conf", reserve_ports(2)
        super().__init__([MOSQUITTO, "-c", config], world.directory / "mosquitto.log")
        self.address, self.url = f"127.0.0.1:{own_port}", f"mqtt://127.0.0.1:{self.port}"
        config.write_text("\n".join([
            f"user {getpass.getuser()}", "allow_anonymous true", "persistence true", f"persistence_location {world.directory}/",
            "max_queued_messages 1000000", "set_tcp_nodelay true", f"listener {own_port} 127.0.0.1",
            f"listener {self.port} 127.0.0.1", *settings, ""]))

    def start(self):
        self.spawn()
        self.wait_for(lambda: accepts(self.address), "mosquitto listens")
        return self

    __enter__ = start

    def __exit__(self, *_):
        if self.is_alive():
            self.kill()

    def client(self, *filters, **options):
        """Connects with the same stored session each time."""
        client = Raw(self.address, 4)
        equal(client.connect("remote", clean=False, **options), 0, "mosquitto's CONNACK")
        if filters:
            equal(client.subscribe(*filters), [1] * len(filters), "mosquitto's SUBACK")
        return client

    def logins(self, client_id):
        """The protocol of each accepted connection, as mosquitto numbers it: 2 is MQTT 3.1.1."""
        return re.findall(rf"New (?:client|bridge) connected from \S+ as {client_id} \(p(\d)", self.log.read_text())


def sessions(world):
    return [one["client_id"] for one in json.loads(highwater(world, "session", "list", "-o", "json"))]


def define(world, url, *options):
    """Sets the only bridge, and waits until it buffers messages."""
    highwater(world, "config", "set", "--yes", f"mqtt.bridges={NAME} {url} {' '.join(options)}")
    eventually(lambda: SESSION in sessions(world), "the bridge's session")


def metric(world, name, node=1, **labels):
    return world.metric(f"highwater_mqtt_bridge_{name}", node, **{"bridge": NAME} | labels)


def connected_nodes(world):
    return [node for node, broker in world.cluster.brokers.items() if broker.is_alive() and metric(world, "connected", node)]


def await_connection(world):
    return eventually(lambda: connected_nodes(world), "the bridge connects", RECONNECT_S)


def finding(world, name=NAME):
    return " ".join(one["message"] for one in json.loads(world.get("/health"))["reasons"] if name in one["message"])


def receive_at_least_once(client, sent, count=0):
    """Checks that the first copies of the numbered messages `sent[count:]` arrive in order."""
    while count < len(sent):
        [got] = client.take(1)
        if int(got.payload) >= count:
            equal(got, sent[count], "the next new message")
            count += 1


def forwards_both_ways(world, version):
    def exchange(sender, prefix, receiver, mapped_prefix, one_way, other_way):
        def messages(start):
            return [*numbered(f"{start}{one_way}/a", 20), *numbered(f"{start}both/a", 20)]

        sent = [Message(f"{prefix}{other_way}/a"), Message(f"{one_way}/a"), *messages(prefix)]
        sender.publish(*sent)
        same(sender.take(len(sent)), sent, "the sender's own messages")
        same(receiver.take(40), messages(mapped_prefix), "forwarded messages")

    with Remote(world) as mosquitto:
        local, remote = world.subscriber("#"), mosquitto.client("#")
        define(world, mosquitto.url, "out=unused out=up/# in=down/# both=both/+ local.prefix=here/ remote.prefix=site/7/",
               f"version={version} client.id=edge")
        await_connection(world)
        # A message that came back would precede those of the next exchange.
        for _ in range(2):
            exchange(local, "here/", remote, "site/7/", "up", "down")
            exchange(remote, "site/7/", local, "here/", "down", "up")
        local.expect([])
        equal(mosquitto.logins("edge"), ["5" if version == "5" else "2"], "the bridge's connections")
        eventually(lambda: [metric(world, "messages_total", direction=way) for way in ("in", "out")] == [80, 80],
                   "80 messages in each direction")


for one in ("5", "3.1.1"):
    single(name=f"an_outbound_v{one.replace('.', '')}_bridge_maps_prefixes_both_ways_without_a_loop")(
        partial(forwards_both_ways, version=one))


@single()
def an_outbound_bridge_with_qos_0_downgrades_its_messages(world):
    with Remote(world) as mosquitto:
        remote = mosquitto.client("up")
        define(world, mosquitto.url, "out=up qos=0")
        await_connection(world)
        world.connect().publish(*numbered("up", 300))
        same(remote.take(300), numbered("up", 300, qos=0), "forwarded messages")


@single()
def an_outbound_bridge_keeps_its_backlog_when_its_address_and_filter_are_corrected(world):
    with Remote(world) as mosquitto:
        remote = mosquitto.client("up/#")
        # A bridge to its own cluster is rejected, so its messages wait.
        define(world, f"mqtt://{world.address()}", "out=up/a")
        eventually(partial(finding, world), "a health finding")
        world.connect().publish(*numbered("up/a", 5))
        define(world, mosquitto.url, "out=up/#")
        same(remote.take(5), numbered("up/a", 5), "forwarded messages")


@single(settings=FILES)
def an_outbound_bridge_verifies_tls_and_logs_in(world):
    authority, passwords = Authority(world.directory, "trusted"), world.directory / "passwords"
    server = authority.issue("server")
    certificate, begin, key = authority.issue("edge").read_text().partition("-----BEGIN PRIVATE")
    files = {"ca.pem": authority.certificate.read_text(), "other.pem": Authority(world.directory, "other").certificate.read_text(),
             "edge.pem": certificate, "edge.key": begin + key, "right": "secret\n", "wrong": "guess\n"}
    for name, text in files.items():
        (world.directory / name).write_text(text)
    program(["mosquitto_passwd", "-c", "-b", passwords, "edge", "secret"])
    with Remote(world, f"cafile {authority.certificate}", f"certfile {server}", f"keyfile {server}", "require_certificate true",
                "allow_anonymous false", f"password_file {passwords}") as mosquitto:
        remote = mosquitto.client("up", login=("edge", "secret"))
        definitions = [f"{name} mqtts://localhost:{mosquitto.port} out=up client.id={name} user=edge password.file={password} "
                       f"ca.file={ca} cert.file=edge.pem key.file=edge.key"
                       for name, password, ca in ((NAME, "right", "ca.pem"), ("badlogin", "wrong", "ca.pem"), ("badca", "right", "other.pem"))]
        highwater(world, "config", "set", "--yes", f"mqtt.bridges={','.join(definitions)}")
        await_connection(world)
        world.connect().publish(*numbered("up", 5))
        same(remote.take(5), numbered("up", 5), "forwarded messages")
        for name in ("badlogin", "badca"):
            eventually(partial(finding, world, name), f"a health finding for {name}", RECONNECT_S)
            equal((mosquitto.logins(name), metric(world, "connected", bridge=name)), ([], 0), f"connections of {name}")


def buffers(world, count):
    sent = numbered("up", count)
    with Remote(world) as mosquitto:
        mosquitto.client("up").disconnect()
        define(world, mosquitto.url, "out=up")
        await_connection(world)
        mosquitto.stop()
        world.connect().publish(*sent)
        world.cluster.kill()
        remote = mosquitto.start().client()
        world.cluster.start()
        receive_at_least_once(remote, sent[:count // 10])
        # The second crash is during the transfer.
        world.cluster.kill()
        world.cluster.start()
        receive_at_least_once(remote, sent, count // 10)
        await_connection(world)
        eventually(lambda: metric(world, "backlog_messages") == 0, "an empty backlog")


for one in (10_000, 100_000):
    single(name=f"an_outbound_bridge_keeps_{one}_messages_through_an_outage_and_kill_9", faults=True, slow=one > 10_000)(
        partial(buffers, count=one))


@case("mosquitto", nodes=(3,), processes=True, http=True)
def an_outbound_bridge_runs_on_one_broker_and_fails_over(world):
    up, down = numbered("up", 200), numbered("down", 200)
    with Remote(world) as mosquitto:
        remote = mosquitto.client("up")
        world.session("local", "down").disconnect()
        world.cluster.await_whole()
        define(world, mosquitto.url, "out=up in=down client.id=edge")
        [first] = await_connection(world)
        world.connect().publish(*up[:100])
        same(remote.take(100), up[:100], "messages before the failover")
        equal((connected_nodes(world), len(mosquitto.logins("edge"))), ([first], 1), "the bridge's brokers and connections")
        remote.publish(*down[:100])
        world.cluster.kill(first)
        remote.publish(*down[100:])
        world.connect().publish(*up[100:])
        await_connection(world)
        receive_at_least_once(remote, up, 100)
        receive_at_least_once(world.resume("local"), down)
        equal(len(connected_nodes(world)), 1, "brokers that run the bridge")


@single(settings=("authorizer.enable=true", "super.users=User:ANONYMOUS", "quota.window.num=2"))
def an_outbound_bridge_has_the_acls_and_quotas_of_its_local_user(world):
    highwater(world, "acl", "allow", "edge", "subscribe", "mqtt:up/#")
    highwater(world, "acl", "deny", "edge", "subscribe", "mqtt:up/secret")
    highwater(world, "acl", "allow", "edge", "publish", "mqtt:down/open")
    highwater(world, "quota", "set", "user:edge", "--consume", "100kB")
    with Remote(world) as mosquitto:
        local, remote = world.subscriber("down/#"), mosquitto.client("up/#")
        define(world, mosquitto.url, "out=up/# in=down/# local.user=edge drop.rejected=true")
        await_connection(world)
        sent, begun = numbered("up/open", 400, size=1_000), time.monotonic()
        local.publish(Message("up/secret"), *sent)
        same(remote.take(len(sent)), sent, "forwarded messages")
        assert time.monotonic() - begun > 2, "400 kB arrived faster than a burst of 100 kB and 100 kB/s allow"
        # More than mosquitto's 20 messages in flight, so the bridge must acknowledge what it drops.
        remote.publish(*numbered("down/secret", 30), Message("down/open"))
        local.expect([Message("down/open")])


@single()
def an_outbound_bridge_reports_its_backlog_in_health_and_ends_with_its_definition(world):
    with Remote(world) as mosquitto:
        mosquitto.client("up").disconnect()
        mosquitto.stop()
        define(world, mosquitto.url, "out=up client.id=edge")
        world.connect().publish(*numbered("other", 9), *(sent := numbered("up", 437)))
        eventually(lambda: re.search(r"\b437\b", finding(world)), "the backlog in a health finding", RECONNECT_S)
        equal((metric(world, "connected"), metric(world, "backlog_messages")), (0, 437), "the bridge's metrics")
        remote = mosquitto.start().client()
        await_connection(world)
        same(remote.take(len(sent)), sent, "forwarded messages")
        eventually(lambda: not finding(world) and metric(world, "backlog_messages") == 0, "no finding and no backlog")
        highwater(world, "config", "set", "--yes", "--delete", "mqtt.bridges")
        eventually(lambda: not sessions(world) and not connected_nodes(world) and not finding(world), "the bridge is gone")
        eventually(lambda: re.search("[Cc]lient edge", mosquitto.log.read_text()), "mosquitto logs the end of the connection")


@case("bridge", nodes=(1,), settings=(f"mqtt.bridges={NAME} mqtt://127.0.0.1:1 out=up",), http=True)
def an_outbound_bridge_of_the_startup_settings_runs_before_any_client_connects(world):
    eventually(lambda: SESSION in sessions(world), "the bridge's session")
    eventually(lambda: finding(world), "a health finding", RECONNECT_S)


@case("bridge", nodes=(1,), settings=FILES)
def an_outbound_bridge_with_an_invalid_definition_is_rejected(world):
    valid = "a mqtt://127.0.0.1:1 out=t"
    options = ("out=a/#/b", "in=", "qos=3", "version=4", "colour=red", "word", "local.prefix=+/", "remote.prefix=#/",
               "user=u password.file=/etc/passwd", "user=u password.file=../secret")
    for definition in ("a", "a out=t", "a mqtt://127.0.0.1:1", "a http://127.0.0.1:1 out=t", "a mqtt://127.0.0.1:70000 out=t",
                       f"{valid},{valid}", "a mqtts://127.0.0.1:1 out=t key.file=without-certificate.pem",
                       *(f"{valid} {option}" for option in options)):
        error = highwater(world, "config", "set", f"mqtt.bridges={definition}", code=1)
        assert "mqtt.bridges" in error, f"the error for {definition!r} does not name the setting: {error}"
    highwater(world, "config", "set", "--yes", f"mqtt.bridges={valid}")
    eventually(lambda: sessions(world) == ["$bridge/a"], "the session of the valid definition")
