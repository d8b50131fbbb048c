"""Who a client is: the header mqtt.user, tokens for MQTT, mosquitto's files, and what outsiders cannot learn or claim."""

import base64
import os
import re
import socket
import ssl
import subprocess
import time

import confluent_kafka as ck
import pytest

from harness.checks import eventually
from harness.mqtt.wire import Message

from .cases.external import program
from .cases.security import scram
from .cases.security.brokers import ADMIN
from .cases.security.mqtt_acls import MESSAGES, connect, publish_code
from .cases.security.mqtt_logins import BAD_LOGIN, NOT_AUTHORIZED, opened
from .cases.security.session import LoginFailed, Session
from .cases.security.world import APP, World

pytestmark = pytest.mark.highwater_only
MAXIMUM_CONNECT_TIME = 0xA0


@pytest.fixture(autouse=True)
def checked(launcher):
    with launcher.checking_brokers():
        yield


def highwater(world, *arguments, code=0):
    got = subprocess.run([world.binary, *arguments, "-b", world.address("INTERNAL"), "--user", ADMIN],
                         env=os.environ | {"HIGHWATER_PASSWORD": scram.password_of(ADMIN)},
                         capture_output=True, text=True, timeout=60, check=False)
    assert got.returncode == code, got
    return got


def test_consumers_can_trust_the_header_with_the_publisher(launcher):
    world = World(launcher, 1, {}, False)
    world.acls.allow("alice", "ALL", "mqtt:#")
    world.acls.allow(APP, "ALL", f"topic:{MESSAGES}")
    highwater(world, "acl", "allow", APP, "write", "txn:forger")
    consumer = ck.Consumer(world.settings_of(APP, group_id="app-reader"))

    def next_record():
        record = consumer.poll(30)
        return record.key(), [value for name, value in record.headers() if name == "mqtt.user"]

    def produce(topic, header, **settings):
        producer, errors = ck.Producer(world.settings_of(APP, **settings)), []
        producer.list_topics(topic, 30)
        if "transactional_id" in settings:
            producer.init_transactions(30)
            producer.begin_transaction()
        producer.produce(topic, bytes(1000), b"kafka", partition=0, headers=[("a", None), (header, b"bob")],
                         on_delivery=lambda error, _: errors.append(error and error.code()))
        producer.flush(30)
        return errors[0]

    forged = {"user": [("mqtt.user", "bob")]}
    alice = connect(world, "alice", clean=False, session_expiry=60, will=Message("will", properties=forged))
    consumer.assign([ck.TopicPartition(MESSAGES, 0, 0)])
    for qos in (0, 1, 2):
        alice.publish(Message("t", b"x", qos, properties=forged))
        assert next_record() == (b"t", [b"alice"])
    for header, settings in (("mqtt.user", {}), ("mqtt.client-id", {}), ("mqtt.user", {"compression_type": "zstd"}),
                             ("mqtt.user", {"transactional_id": "forger"})):
        assert produce(MESSAGES, header, **settings) == ck.KafkaError.INVALID_RECORD
    alice.drop()
    assert next_record() == (b"will", [b"alice"])
    assert produce(world.create_topics(1)[0], "mqtt.user") is None
    highwater(world, "acl", "allow", APP, "cluster-action", "cluster")
    assert produce(MESSAGES, "mqtt.user") is None
    assert next_record() == (b"kafka", [b"bob"])
    consumer.close()


def test_a_token_is_an_mqtt_password_until_it_expires(launcher):
    world = World(launcher, 1, {"sasl.oauthbearer.clock.skew.seconds": 0, "connections.max.reauth.ms": 2500}, True)
    world.acls.allow("*", "ALL", "mqtt:users/%u/#")
    (file := world.directory / "token").write_text(world.issuer.token("carol"))
    program([world.binary, "pub", "users/carol/a", "x", "--qos", "1", "--mqtt", world.address("MQTT_TLS"),
             "--ca", world.ca, "--token-file", str(file)])
    for token in (world.issuer.token("carol", forged=True), world.issuer.token("carol", seconds=-1)):
        assert opened(world).connect("bad", login=("carol", token)) == BAD_LOGIN
    lasting, old, new = opened(world), opened(world, 4), opened(world)
    assert lasting.connect("lasting", login=(ADMIN, file.read_text())) == 0
    began, token = time.time(), world.issuer.token("carol", seconds=4)
    assert [client.connect(f"v{client.version}", login=("jwt", token)) for client in (old, new)] == [0, 0]
    assert [old.closed_with(), new.closed_with()] == [None, MAXIMUM_CONNECT_TIME]
    assert time.time() - began > 2.9
    assert [publish_code(lasting, f"users/{user}/a") for user in ("carol", ADMIN)] == [0, NOT_AUTHORIZED]


def reported(got, kind):
    return [int(number) for number in re.findall(rf":(\d+): {kind}: ", got.stderr)]


def test_devices_keep_their_mosquitto_passwords_and_acls(launcher):
    world = World(launcher, 3, {"super.users": f"User:{ADMIN};User:root"}, False)
    passwords, acls = world.directory / "passwd", world.directory / "acl"
    passwords.touch()
    for user, *options in (("old", "-H", "sha512"), ("new",), ("slow", "-I", "5000"), (ADMIN,), ("root",), ("ANONYMOUS",)):
        program(["mosquitto_passwd", *options, "-b", str(passwords), user, f"pässword {user}"])
    passwords.write_text(passwords.read_text() + "plain:hunter2\nlatest:$argon2id$v=19$m=47104,t=1,p=1$AAAA$AAAA\n")

    def log_in(user, password=None):
        client = opened(world)
        return client, client.connect(f"id-{user}", login=(user, password or f"pässword {user}"))

    for options, code in ((["--dry-run"], BAD_LOGIN), ([], 0)):
        got = highwater(world, "user", "import", passwords, *options, code=1)
        assert (reported(got, "note"), reported(got, "skipped")) == ([4], [5, 6, 7, 8]) and "hunter2" not in got.stderr
        assert [log_in(user)[1] for user in ("old", "new", "slow")] == [code] * 3
    assert {log_in(*login)[1] for login in (("old", "x"), ("new", "x"), (ADMIN,), ("root",))} == {BAD_LOGIN}
    # For SCRAM, the hash in the file would be as good as the password.
    session, exchange, first = challenge(world.address("INTERNAL"), "SCRAM-SHA-512", "slow", "pässword slow")
    with pytest.raises(LoginFailed):
        session.authenticate(exchange.final(first))

    rules = "user old\ntopic write site/#\ntopic deny site/key\npattern devices/%u/%c\npattern write %%u\n"
    names = ("site/a", "devices/old/id-old", "site/key", "devices/new/id-old", "%old")
    for text, options, errors, allowed in ((rules + "pattern deny site/x-%%c\n", [], [6], ()), (rules, ["--dry-run"], [], ()),
                                           (rules, [], [], names[:2])):
        acls.write_text(text)
        got = highwater(world, "acl", "import", acls, *options, code=1)
        assert (reported(got, "skipped"), reported(got, "error")) == ([5], errors)
        client = log_in("old")[0]
        assert tuple(name for name in names if publish_code(client, name) != NOT_AUTHORIZED) == allowed

    (file := world.directory / "rotated").write_text("rotated")
    highwater(world, "user", "set", "new", "--new-password-file", file)
    highwater(world, "user", "delete", "old")
    assert [log_in(*login)[1] for login in (("old",), ("new",), ("new", "rotated"))] == [BAD_LOGIN, BAD_LOGIN, 0]


def challenge(address, mechanism, user, password=None):
    session, exchange = Session(address), scram.Exchange(mechanism, user, password)
    session.call("SaslHandshake", 1, Mechanism=mechanism)
    return session, exchange, session.authenticate(exchange.first)


def test_scram_challenges_do_not_reveal_which_users_exist(launcher):
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.initial.users": scram.initial_users([ADMIN, "bob"])}
    cluster, other = (launcher.cluster(count, settings, listeners=(), faults=True).start() for count in (3, 1))

    def parameters(broker, users=tuple(f"absent-{number}" for number in range(32))):
        found = (re.search(rb",s=(.*),i=(\d+)", challenge(broker.bootstrap, "SCRAM-SHA-256", user)[2]) for user in users)
        return [(base64.b64decode(it[1]), int(it[2])) for it in found]

    def formats(*arguments):
        return {(bool(re.fullmatch(rb"[0-9a-z]{20,26}", salt)) or len(salt), count) for salt, count in parameters(*arguments)}

    def alter(deletions=(), upsertions=()):
        response = Session(broker.bootstrap, "bob").call("AlterUserScramCredentials", 0, Deletions=deletions, Upsertions=upsertions)
        assert [result["ErrorCode"] for result in response["Results"]] == [0]

    broker = cluster.brokers[1]
    before = parameters(broker)
    # The same users give other salts in another cluster, so no credential suffices to compute them.
    assert len({*before, *parameters(other.brokers[1])}) == 2 * len(before)
    for mechanism in (1, 2):
        alter([{"Name": ADMIN, "Mechanism": mechanism}])
    cluster.stop(1)
    cluster.start(1)
    assert [parameters(it) for it in cluster.brokers.values()] == [before] * 3
    alter(upsertions=[{"Name": "java", "Mechanism": 1, "Iterations": 8192, "Salt": b"1k" * 13, "SaltedPassword": bytes(32)}])
    assert formats(broker) == formats(broker, ("bob", "java"))


def test_a_client_certificate_is_rejected_on_the_peer_listener(launcher):
    files = launcher.directory / "secure"
    program([launcher.binary, "secure", "init", str(files)])
    program([launcher.binary, "secure", "cert", str(files), "device"])
    settings = {"security.inter.broker.protocol": "SSL", "authorizer.enable": "true", "ssl.truststore.location": files / "ca.pem",
                "ssl.keystore.location": files / "server.pem", "ssl.key.location": files / "server-key.pem"}
    launcher.cluster(2, settings, one_process=True).start()
    port = int(re.search(r":(\d+)", next(launcher.directory.rglob("cluster.nodes")).read_text())[1])
    context = ssl.create_default_context(cafile=files / "ca.pem")
    context.load_cert_chain(files / "device.pem", files / "device-key.pem")
    with pytest.raises(ssl.SSLError, match="ACCESS_DENIED"):
        context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname="127.0.0.1").recv(1)
    eventually(lambda: any("a client's certificate" in log.read_text() for log in launcher.logs()), "the log line", 30)


def test_a_cluster_with_acls_needs_a_secret_on_loopback(launcher):
    got = subprocess.run([launcher.binary, "start", "-d", launcher.directory / "data", "--node-id", "1", "--cluster",
                          "1@127.0.0.1:1,2@127.0.0.1:2", "-c", "authorizer.enable=true"],
                         capture_output=True, text=True, timeout=30, check=False)
    assert got.returncode == 2 and "needs a secret, also on loopback" in got.stderr, got


def test_data_directories_and_exports_are_private(launcher):
    data, exported = launcher.directory / "data", launcher.directory / "exported"
    cluster = launcher.cluster(faults=True, data=data).start()
    program([launcher.binary, "topic", "create", "t", "-b", cluster.bootstrap])
    assert data.stat().st_mode & 0o777 == 0o700
    cluster.stop()
    data.chmod(0o755)
    cluster.start().stop()
    program([launcher.binary, "export", "--data-dir", str(data), "--kafka-log-dir", str(exported)])
    assert [it.stat().st_mode & 0o777 for it in (data, exported)] == [0o700] * 2
