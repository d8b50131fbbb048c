"""After an import of mosquitto's password and ACL files, clients may do what they could there."""

import itertools
import os
import random
import re
import ssl
import subprocess

import pytest

from clients.cases.security import scram
from clients.cases.security.identities import Authority
from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message

from .brokers import EitherBroker

PASSWORD = "secret"
NOT_AUTHORIZED = 0x87
MODE, DROP, ANONYMOUS = {"mqtt.acl.mode": "mosquitto"}, {"mqtt.drop.denied.publishes": "true"}, {"mqtt.allow.anonymous": "true"}
# `Client.expect` needs the markers.
COMMON = "\npattern $marker/#\nuser hub\ntopic #\n"
# The rule in docs/operators/security-reference.md.
COMMON_NAME = r"RULE:^(?:.*[^\\],)?CN=([^,\\]+)(?:,.*)?$/$1/"


def highwater(world, *arguments):
    return subprocess.run([world.binary, *arguments, "-b", world.cluster.bootstrap, "--user", "admin"], text=True, check=False,
                          env=os.environ | {"HIGHWATER_PASSWORD": scram.password_of("admin")}, capture_output=True, timeout=60)


def start(broker, rules, settings=None, conf=(), users=("hub", "dev"), protocol="SASL_PLAINTEXT"):
    """Starts a broker with the ACL file `rules`, and with a password file if there are `users`."""
    acls, passwords = broker.directory / "acl", broker.directory / "passwd"
    acls.write_text(rules + COMMON)
    passwords.write_text("".join(f"{user}:outdated\n{user}:{PASSWORD}\n" for user in users))
    if users:
        subprocess.run(["mosquitto_passwd", "-U", passwords], check=True)
    own = {"authorizer.enable": "true", "super.users": "User:admin", "sasl.initial.users": scram.initial_users(["admin"]),
           "listener.security.protocol.map": f"PLAINTEXT:SASL_PLAINTEXT,MQTT:{protocol}"}
    conf = [f"acl_file {acls}", *([f"password_file {passwords}"] if users else []), *conf]
    world = broker.start(own | (settings or {}), conf, listeners=("kafka", "mqtt"))
    if not broker.is_mosquitto:
        for kind, file in (("user", passwords), ("acl", acls)):
            got = highwater(world, kind, "import", file)
            assert got.returncode == 0, got
        assert (MODE | DROP | ANONYMOUS).items() <= set(re.findall(r"(\S+)=(\S+)", got.stderr))
    return world


def login(user):
    return user and (user, PASSWORD)


def publishable(client, topics, retain=False):
    """Publishes to `topics` with MQTT 5, and returns those that the broker accepts."""
    messages = [Message(topic, client.client_id.encode(), 1, retain) for topic in topics]
    client.send(b"".join(wire.publish(it, client.next_id()) for it in messages))
    return [topic for topic in topics if client.response("PUBACK").reasons[0] < 0x80]


def test_a_rule_that_left_the_file_is_warned_of_and_a_bridge_without_a_user_is_refused(launcher):
    world = start(EitherBroker(launcher, False), "user hub\ntopic read old/#\n")
    (launcher.directory / "acl").write_text(COMMON)
    assert re.findall(r"warning: .*mqtt:(.*)", highwater(world, "acl", "import", launcher.directory / "acl").stderr) == ["old/#"]
    assert "local.user" in highwater(world, "bridge", "add", "a", "mqtt://127.0.0.1:1", "out=#").stderr
    assert not highwater(world, "bridge", "add", "b", "mqtt://127.0.0.1:1", "out=#", "local.user=hub").stderr


def test_a_wide_subscription_gets_what_the_user_may_read_by_default(broker):
    world = start(broker, "user dev\ntopic read tele/+/SENSOR")
    device = world.subscriber("tele/#", version=4, login=login("dev"))
    world.connect(login=login("hub")).publish(Message("tele/a/STATE"), Message("tele/a/SENSOR"))
    device.expect([Message("tele/a/SENSOR")])


def test_any_subscription_is_accepted_and_a_shared_one_needs_no_rule_for_its_group(broker):
    world = start(broker, "user dev\ntopic read a/1\ntopic $share/g/b", MODE)
    device = world.subscriber("b", "$SYS/#", "$share/g/b", "$share/g/a/#", login=login("dev"))
    world.connect(login=login("hub")).publish(Message("b"), Message("a/2"), Message("a/1"))
    device.expect([Message("a/1")])


@pytest.mark.parametrize("version", [3, 4])
def test_a_denied_publish_or_will_does_not_hold_up_the_allowed_messages(broker, version):
    world = start(broker, "user dev\ntopic write allowed", DROP)
    hub = world.subscriber("#", login=login("hub"))
    for topic in ("denied", "$SYS/denied"):
        device = world.connect("dev", version, clean=False, login=login("dev"), will=Message(topic))
        device.publish(*(Message(topic, b"x", qos, True) for qos in range(3)), Message("allowed"))
        device.drop()
    hub.expect([Message("allowed")] * 2)


def test_anonymous_clients_connect_beside_users_with_a_password(broker):
    world = start(broker, "topic public", ANONYMOUS)
    for nobody in (None, ("", "")):
        assert publishable(world.connect(login=nobody), ["public", "private"]) == ["public"]
    assert publishable(world.connect(login=login("dev")), ["public"]) == []
    for wrong in (("dev", "outdated"), login("absent")):
        assert world.socket().connect("c", login=wrong) != 0


def test_a_foreign_web_page_cannot_use_an_anonymous_websocket_listener(launcher):
    for settings, status in (({}, b"101"), (ANONYMOUS, b"403")):
        own = {"mqtt.websocket.listeners": "SASL_PLAINTEXT://127.0.0.1:0"}
        world = start(EitherBroker(launcher, False), "", own | settings)
        client = Raw(world.brokers[0].ready["listeners"]["SASL_PLAINTEXT"])
        client.send(b"GET /mqtt HTTP/1.1\r\nHost: 127.0.0.1\r\nOrigin: https://other.example\r\nUpgrade: websocket\r\n"
                    b"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n"
                    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")
        assert client.socket.recv(4096).split()[1] == status


def test_without_a_password_file_the_user_name_selects_the_rules(broker):
    world = start(broker, "topic public\nuser dev\ntopic own", {"mqtt.trust.username": "true"}, users=(), protocol="PLAINTEXT")
    got = [publishable(world.connect(login=login(user)), ["public", "own"]) for user in (None, "dev", "other")]
    assert got == [["public"], ["own"], []]


def test_a_listener_without_logins_accepts_any_user_name(broker):
    assert publishable(broker.start().connect(login=login("anyone")), ["a"]) == ["a"]


def test_the_user_name_replaces_the_client_id(broker):
    world = start(broker, "pattern id/%c", ANONYMOUS | {"mqtt.username.as.client.id": "true"}, ["use_username_as_clientid true"])
    first = world.session("one", "id/#", login=login("dev"))
    assert publishable(first, ["id/one", "id/dev"]) == ["id/dev"]
    world.resume("two", login=login("dev"))
    first.closed_with()
    unnamed = world.socket()
    assert unnamed.connect("", login=login("dev")) == 0 and unnamed.connack.properties["assigned_client_id"] == "dev"
    assert world.socket().connect("three") == NOT_AUTHORIZED


def test_the_common_name_of_a_certificate_is_the_user_name(broker):
    authority = Authority(broker.directory, "ca")
    ca, own = authority.certificate, authority.issue("broker")
    settings = {"ssl.keystore.location": own, "ssl.truststore.location": ca, "ssl.client.auth": "required",
                "ssl.principal.mapping.rules": COMMON_NAME}
    conf = [f"cafile {ca}", f"certfile {own}", f"keyfile {own}", "require_certificate true", "use_identity_as_username true"]
    world = start(broker, "pattern user/%u", settings, conf, protocol="SSL")
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(authority.issue("lamp"))
    client = Raw(world.address() if broker.is_mosquitto else world.brokers[0].ready["listeners"]["MQTT"])
    client.socket = context.wrap_socket(client.socket, server_hostname="127.0.0.1")
    assert client.connect("c", login=login("hub")) == 0
    assert publishable(client, ["user/hub", "user/lamp"]) == ["user/lamp"]


USERS = ("a", "b", "a/b", "$a", "a+")
CLIENTS = [(None, "a"), (None, "+"), ("a", "b"), ("a", "b/a"), ("b", "$a"), ("b", "#"), ("a/b", "ab"), ("$a", "%u"), ("a+", "x-a")]
LEVELS = ("a", "b", "ab", "x-a", "$a", "%u")
TOPICS = [*LEVELS, *map("/".join, itertools.product(LEVELS, repeat=2)), *map("/".join, itertools.product("ab", repeat=3)),
          "a/", "/a", "x-a/b/a", "ANONYMOUS"]


def generate(rng):
    def rule(kind):
        levels = rng.choices(["a", "b", "$a", "+", "+", "%u", "%c", "x-%u", "%u%c"], k=rng.choice([0, 1, 1, 1, 2, 2, 2]))
        levels += ["#"] * (not levels or rng.random() < 0.5)
        return f"{kind} {rng.choice(['', 'read', 'write', 'readwrite', 'deny'])} {'/'.join(levels)}"

    lines = []
    for user in (None, *USERS, "a"):
        lines += [f"user {user}"] * bool(user) + ["topic $marker/#"]
        lines += [rule(rng.choice(["topic", "topic", "pattern"])) for _ in range(rng.randrange(7))]
    return "\n".join([*lines, "user hub", "topic $a/#", "topic $marker/#"])


@pytest.mark.parametrize("seed", range(int(os.environ.get("ACL_FILES", 12))))
def test_a_generated_acl_file_means_the_same_on_both_brokers(launcher, seed):
    rules = generate(random.Random(seed))
    worlds = [start(EitherBroker(launcher, is_mosquitto), rules, MODE | ANONYMOUS, users=("hub", *USERS))
              for is_mosquitto in (True, False)]
    hubs = [world.connect(login=login("hub")) for world in worlds]
    assert [publishable(hub, TOPICS, retain=True) for hub in hubs] == [TOPICS] * 2
    for user, client_id in CLIENTS:
        print(f"user {user}, client id {client_id}, rules in {launcher.directory / 'acl'}")
        theirs, ours = clients = [world.connect(client_id, login=login(user)) for world in worlds]
        assert publishable(ours, TOPICS) == publishable(theirs, TOPICS)
        for client in clients:
            # The topic of its markers must have no wildcard.
            client.client_id = "reader"
            assert client.subscribe("#", "$a/#", qos=0) == [0, 0]
        ours.expect(theirs.drain(), ordered=False)
        for hub in hubs:
            publishable(hub, TOPICS)
        ours.expect(theirs.drain(), ordered=False)
        for client in clients:
            client.drop()
