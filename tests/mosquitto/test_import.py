"""`highwater import --mosquitto`: the same clients get the same results from a restarted mosquitto and from its import."""

import getpass
import hashlib
import signal
import ssl
import struct
import subprocess

import paho.mqtt.subscribe
import pytest

from clients.cases.mqtt.mosquitto import MOSQUITTO
from clients.cases.mqtt.world import World
from harness.checks import equal, eventually, same
from harness.mqtt import wire
from harness.mqtt.client import MARKER, numbered
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.ports import accepts, reserve_port
from harness.process import run

from .brokers import Mosquitto
from .test_tls import CA, HOST, issue

ADMIN, SENSOR = ("admin", "first password"), ("sensor", "second")
ACL = """
topic read state/7
topic $marker/#
user admin
topic #
topic $marker/#
user sensor
topic write state/#
topic read commands/#
topic $marker/#
user lamp
topic read state/8
"""
RETAINED = [Message(f"state/{number}", b"%d" % number, number % 3, True) for number in range(1_321)]
PROPERTIES = {"content_type": "text/plain", "correlation_data": b"\0\1", "user": [("k", "v"), ("k", "w")]}

each_successor = pytest.mark.parametrize("successor", ["mosquitto", "highwater"])


class Site(World):
    """A mosquitto with a database. `conf` has the lines after its plain listener."""

    def __init__(self, launcher, conf):
        super().__init__(launcher, 1, None)
        self.launcher, self.port, self.kafka_port = launcher, reserve_port(), reserve_port()
        self.old, self.new = launcher.directory / "old", launcher.directory / "new"
        self.conf, self.settings, self.data = self.old / "mosquitto.conf", self.new / "highwater.toml", self.new / "data"
        (self.old / "conf.d").mkdir(parents=True)
        self.conf.write_text(f"user {getpass.getuser()}\npersistence true\npersistence_location {self.old}/\n"
                             f"include_dir {self.old}/conf.d\n")
        (self.old / "conf.d/site.conf").write_text("\n".join([f"listener {self.port} 127.0.0.1", *conf]) + "\n")
        self.process = None

    def address(self, node=None):
        return f"127.0.0.1:{self.port}"

    def start(self, *command):
        self.process = self.launcher.spawn(self.name(), *(command or (MOSQUITTO, "-c", self.conf)))
        self.process.wait_for(lambda: accepts(self.address()), "the broker listens", pause_s=0.01)
        return self

    def stop_mosquitto(self):
        # Of the topics that start with $, the import allows those that the database names.
        self.session("markers", MARKER + "none").disconnect()
        self.process.stop()

    def import_command(self, *flags):
        return [self.binary, "import", "--mosquitto", self.conf, "--data-dir", self.data, "--config", self.settings,
                "--kafka", f"127.0.0.1:{self.kafka_port}", "--http", "127.0.0.1:0", *flags]

    def start_highwater(self):
        return self.start(self.binary, "start", "--config", self.settings)

    def replace_with(self, successor):
        """mosquitto must be stopped."""
        if successor == "mosquitto":
            return self.start()
        before = checksums(self.old)
        run(*self.import_command())
        equal(checksums(self.old), before, "mosquitto's files")
        return self.start_highwater()

    def administer(self, *words):
        return run(self.binary, *words, HIGHWATER_CLIENT_CONFIG=str(self.new / "highwater.imported/admin.properties"))


def checksums(directory):
    return {path: hashlib.md5(path.read_bytes()).digest() for path in directory.rglob("*") if path.is_file()}


def logins(directory):
    """The lines for the users and their ACLs."""
    (directory / "acl").write_text(ACL)
    (directory / "passwd").touch(0o600)
    for user, password in ADMIN, SENSOR:
        run("mosquitto_passwd", "-b", directory / "passwd", user, password)
    return [f"password_file {directory}/passwd", f"acl_file {directory}/acl", "allow_anonymous true"]


def over_tls(port, ca, certificate=None):
    context, client = ssl.create_default_context(cafile=ca), Raw(f"127.0.0.1:{port}")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate:
        context.load_cert_chain(certificate)
    client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
    return client


def publish_all(client, messages):
    """mosquitto takes 20 messages with QoS 2 at a time."""
    for start in range(0, len(messages), 20):
        client.publish(*messages[start:start + 20])


def first(client, topic_filter):
    client.subscribe(topic_filter, qos=2)
    return client.next()


@each_successor
def test_a_site_keeps_its_users_listeners_bridge_messages_and_sessions(launcher, successor):
    directory, remote = launcher.directory, Mosquitto(launcher, ["persistence true"])
    tls, mutual, websocket = reserve_port(), reserve_port(), reserve_port()
    root = issue(directory, "root", extension=CA)
    intermediate = issue(directory, "intermediate", root, CA)
    server, lamp = issue(directory, "localhost", intermediate, HOST), issue(directory, "lamp", root)
    own = [f"certfile {server}", f"keyfile {server}"]
    (directory / "both.pem").write_text(root.read_text() + intermediate.read_text())
    site = Site(launcher, [
        *logins(directory), f"listener {tls} 127.0.0.1", *own, f"cafile {intermediate}",
        f"listener {mutual} 127.0.0.1", *own, f"cafile {directory}/both.pem", "require_certificate true", "use_identity_as_username true",
        f"listener {websocket} 127.0.0.1", "protocol websockets", "socket_domain ipv4",
        "connection office", f"address {remote.address()}", "remote_username site", "remote_password hidden-word",
        "topic # out 1 up/ site/up/", "topic # in 2 commands/ site/down/", "topic alarm out 2"])
    office, states = remote.session("office", "site/up/#", "alarm"), remote.subscriber("$SYS/broker/connection/+/state")
    site.start()
    state = states.next()

    site.session("panel", "commands/#", login=SENSOR, version=4, qos=1).disconnect()
    site.session("guest", "state/7", qos=1).disconnect()
    logger = site.session("logger", login=ADMIN)
    logger.send(wire.subscribe(["up/#"], 2, 1, subscription_ids=[7]))
    logger.response("SUBACK")
    logger.disconnect()
    admin, forwarded, waiting = site.connect(login=ADMIN), numbered("up/early", 3), numbered("up/late", 30)
    publish_all(site.connect(login=SENSOR), RETAINED)
    admin.publish(*forwarded)
    office.take(len(forwarded))
    office.disconnect()
    # The bridge has its acknowledgements once a later message of the remote broker has arrived.
    watcher = site.subscriber("commands/#", login=ADMIN)
    remote.connect().publish(Message("site/down/early"))
    watcher.next()
    remote.process.stop()
    admin.publish(*waiting, Message("commands/open", b"now"))
    admin.publish(Message("alarm", b"!", 2))
    admin.publish(Message("up/last", b"x", 1, False, PROPERTIES))
    site.process.stop()
    remote.start()
    remote.connect().publish(Message("site/down/close", b"later"))

    site.replace_with(successor)

    at_office = [Message(f"site/{one.topic}", one.payload) for one in waiting] + [Message("alarm", b"!", 2), Message("site/up/last", b"x")]
    office = remote.resume("office")
    # mosquitto passes a QoS 2 message on at its PUBREL, so that one may be overtaken.
    same(sorted(office.take(len(at_office)), key=lambda one: one.qos), sorted(at_office, key=lambda one: one.qos), "forwarded messages")
    equal(first(remote.connect(), state.topic).payload, b"1", "the state of the bridge, under its earlier client id")
    site.resume("panel", login=SENSOR, version=4).expect(
        [Message("commands/early"), Message("commands/open", b"now"), Message("commands/close", b"later")])
    site.resume("guest").expect([Message("state/7", b"7")])
    logged = [Message(one.topic, one.payload, 1, False, one.properties | {"subscription_ids": [7]})
              for one in [*forwarded, *waiting, Message("up/last", b"x", properties=PROPERTIES)]]
    site.resume("logger", login=ADMIN).expect(logged)
    site.subscriber("state/#", login=ADMIN).expect(RETAINED, ordered=False)
    site.subscriber("#").expect([RETAINED[7]])
    site.subscriber("state/#", login=SENSOR).expect([])
    assert site.socket().connect("thief", login=("admin", "second")) >= 0x80
    denied = site.connect(login=SENSOR)
    denied.send(wire.publish(Message("commands/open"), 1))
    equal(denied.response("PUBACK").reasons, [0x87], "the response to a denied publish")

    phone, device = over_tls(tls, root), over_tls(mutual, root, lamp)
    equal((phone.connect("phone", login=ADMIN), device.connect("lamp")), (0, 0), "CONNACKs over TLS")
    equal((first(phone, "state/9"), first(device, "state/#")), (RETAINED[9], RETAINED[8]), "messages over TLS")
    page = paho.mqtt.subscribe.simple("state/5", hostname="127.0.0.1", port=websocket, transport="websockets",
                                      auth={"username": ADMIN[0], "password": ADMIN[1]})
    equal(page.payload, b"5", "the message over WebSocket")
    office.expect([])


SUBJECTS = ["/C=DE/L=Köln/CN=lamp", "/CN=lamp/emailAddress=a@example.org", "/C=DE/O= A, B\\+C=1 /CN=#1;<\"2\">x", "/O=#/CN=a+OU=b+UID=c",
            "/street=Main 1/serialNumber=7/GN=Ann/SN=李/DC=org/x121Address=12/jurisdictionC=DE"]


@each_successor
def test_the_rules_for_a_subject_apply_to_the_same_certificate(launcher, successor):
    directory, port = launcher.directory, reserve_port()
    root = issue(directory, "root", extension=CA)
    server = issue(directory, "localhost", root, HOST)
    devices = [issue(directory, f"device-{number}", root, subject=subject) for number, subject in enumerate(SUBJECTS)]
    rules = []
    for number, device in enumerate(devices):
        name = run("openssl", "x509", "-in", device, "-noout", "-subject", "-nameopt", "RFC2253").removeprefix("subject=").strip()
        rules += [f"user {name}", f"topic write own/{number}", "topic write open/#", "topic deny open/secret"]
    (directory / "acl").write_text("\n".join(rules) + "\n")
    site = Site(launcher, ["allow_anonymous true", f"acl_file {directory}/acl", f"listener {port} 127.0.0.1", f"certfile {server}",
                           f"keyfile {server}", f"cafile {root}", "require_certificate true", "use_subject_as_username true"]).start()
    site.stop_mosquitto()

    site.replace_with(successor)

    for number, device in enumerate(devices):
        client = over_tls(port, root, device)
        assert client.connect(f"device-{number}") == 0
        denied = []
        for topic in ("open/other", "open/secret", f"own/{number}", f"own/{number + 1}"):
            client.send(wire.publish(Message(topic), 1))
            denied.append(client.response("PUBACK").reasons == [0x87])
        equal(denied, [False, True, False, True], f"what is denied to {SUBJECTS[number]}")


@each_successor
def test_each_session_gets_its_own_queue_and_nothing_else(launcher, successor):
    site = Site(launcher, ["allow_anonymous true", "max_queued_messages 50", "queue_qos0_messages true"]).start()
    publisher = site.connect()
    sent = [Message("t", b"%d" % number, 1, number == 10) for number in range(80)]
    site.session("full", "t").disconnect()
    publisher.publish(*sent[:60], Message("t", b"", 1, True))
    site.session("late", "t").disconnect()
    site.session("low", "t", qos=0).disconnect()
    publisher.publish(*sent[60:], Message("other", b"retained", 1, True))
    site.session("empty", "t").disconnect()
    site.stop_mosquitto()

    site.replace_with(successor)

    def live(messages, qos=1):
        return [Message(one.topic, one.payload, qos) for one in messages]

    site.resume("full").expect(live(sent[:50]))
    site.connect().publish(new := Message("t", b"new"))
    late = site.resume("late")
    late.expect([*sent[60:], new])
    low = site.resume("low")
    same(low.take(20), live(sent[60:], qos=0), "messages with QoS 0")
    site.resume("empty").expect([new])
    site.subscriber("#").expect([Message("other", b"retained", 1, True)])


@each_successor
def test_exchanges_in_flight_continue_in_both_directions(launcher, successor):
    site = Site(launcher, ["allow_anonymous true"]).start()
    site.session("reader", "in").disconnect()
    device, sent = site.session("device", "out"), [Message("out", b"received", 2), Message("out", b"sent", 2), Message("out", b"one", 1)]
    device.acknowledges = False
    for one in sent:
        site.connect().publish(one)
    got = device.take(3)
    device.acknowledge(got[0])
    device.response("PUBREL")
    device.send(wire.publish(unreleased := Message("in", b"once", 2), 77))
    device.response("PUBREC")
    device.disconnect()
    site.stop_mosquitto()

    device = site.replace_with(successor).resume("device")

    device.acknowledges = False
    equal(device.response("PUBREL").packet_id, got[0].packet_id, "the id of the PUBREL")
    again = device.take(2)
    equal([(one, one.packet_id, one.dup) for one in again], [(one, one.packet_id, True) for one in got[1:]], "resent messages")
    device.send(wire.publish(unreleased, 77, dup=True))
    device.response("PUBREC")
    device.send(wire.ack("PUBREL", 77))
    device.response("PUBCOMP")
    site.resume("reader").expect([unreleased])


def test_a_long_queue_survives_a_reconnect_and_a_crash_in_its_middle(launcher):
    site, sent = Site(launcher, ["allow_anonymous true", "max_queued_messages 0"]).start(), numbered("t", 1_500, qos=2)
    site.session("device", "t").disconnect()
    publish_all(site.connect(), sent)
    site.stop_mosquitto()
    site.replace_with("highwater").connect().publish(new := Message("t", b"new", 2))
    assert "1501" in site.administer("session", "list", "-o", "json")
    got = {}
    for end in "reconnect", "crash":
        device = site.resume("device")
        got |= {one.payload: one for one in device.take(400)}
        device.drop()
        if end == "crash":
            site.process.stop(signal.SIGKILL)
            site.start_highwater()
    rest = site.resume("device").drain()
    assert all(one.dup for one in rest if one.payload in got), "a repeated message has no DUP"
    same(list((got | {one.payload: one for one in rest}).values()), [*sent, new], "messages")


def test_the_import_opens_nothing(launcher):
    site = Site(launcher, logins(launcher.directory)).start()
    site.connect(login=ADMIN).publish(Message("past"))
    site.process.stop()
    site.replace_with("highwater")
    equal(site.connect(login=ADMIN).subscribe("$replay/earliest/#"), [0x87], "the response to a replay")
    assert "sensor" in site.administer("user", "list")
    bootstrap = ["-b", f"127.0.0.1:{site.kafka_port}"]
    assert subprocess.run([site.binary, "topic", "list", *bootstrap], capture_output=True, check=False).returncode != 0
    (login := launcher.directory / "login").write_text(
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password={ADMIN[1]}\n")
    run(site.binary, "user", "list", *bootstrap, "--client-config", login, code=4)
    equal([path for path in [site.settings, site.data, *site.new.glob("highwater.imported/*")] if path.stat().st_mode & 0o007], [],
          "files that everyone may read")


def test_nothing_is_written_or_replaced_unless_the_whole_import_can_succeed(launcher):
    (broken := launcher.directory / "broken.pem").write_text("")
    site = Site(launcher, ["allow_anonymous true", "connection c", "address 127.0.0.1:9", "topic t", "remote_username u",
                           "remote_password hidden-word"]).start()
    report = run(*site.import_command("--dry-run"))
    assert "site.conf:7: remote_password ***" in report and "hidden-word" not in report and "seven days" in report, report
    assert "seems to be running" in run(*site.import_command(), code=1)
    site.process.stop()
    extra = site.old / "conf.d/z.conf"
    extra.write_text("plugin /x.so\n")
    assert "STOPS THE IMPORT" in run(*site.import_command(), code=1)
    extra.write_text(f"listener {site.kafka_port} 127.0.0.1\n")
    rejected = subprocess.run(site.import_command(), capture_output=True, text=True, check=False)
    assert rejected.returncode == 1 and "needs the same port" in rejected.stdout, rejected
    assert not site.new.exists()

    site.new.mkdir()
    site.settings.write_text("num.partitions = 7\n")
    extra.write_text(f"listener {reserve_port()} 127.0.0.1\ncertfile {broken}\nkeyfile {broken}\n")
    assert "--replace-settings" in run(*site.import_command(), code=2)
    assert "would not start" in run(*site.import_command("--replace-settings"), code=1)
    equal([(path, path.read_text()) for path in site.new.iterdir()], [(site.settings, "num.partitions = 7\n")], "files")

    extra.unlink()
    run(*site.import_command("--replace-settings"))
    equal((site.new / "highwater.toml.before-import-1").read_text(), "num.partitions = 7\n", "the copy")
    before = checksums(site.new)
    assert "is not empty" in run(*site.import_command("--replace-settings"), code=2)
    equal(checksums(site.new), before, "files")


def large_database(retained_count, session_count):
    """Each session has a subscription, and the retained message with its number in its queue."""
    def chunk(kind, *parts):
        return struct.pack(">II", kind, sum(map(len, parts))) + b"".join(parts)

    chunks = [b"\0\xb5\0mosquitto db" + struct.pack(">II", 0, 6)]
    for number in range(retained_count):
        stored, name = struct.pack("<Q", number + 1), b"state/%d" % number
        chunks += [chunk(2, stored, struct.pack(">QI5H2B", 0, 2, 0, 0, 0, len(name), 0, 1, 1), name, b"on"), chunk(4, stored)]
        if number < session_count:
            client = b"device-%d" % number
            chunks += [chunk(6, struct.pack(">QI4H4x", 0, 3600, 1, len(client), 0, 0), client),
                       chunk(3, stored, struct.pack(">2H4B", 1, len(client), 1, 11, 0, 1), client),
                       chunk(5, struct.pack(">I2H2B2x", 0, len(client), len(name), 1, 0), client, name)]
    return b"".join(chunks)


def test_a_large_import_that_is_killed_leaves_no_usable_data_and_can_be_repeated(launcher):
    site = Site(launcher, ["allow_anonymous true"])
    (site.old / "mosquitto.db").write_bytes(large_database(100_000, 10_000))
    killed = launcher.spawn("import", *site.import_command())
    killed.wait_for(lambda: any(site.data.glob("import.tmp/mqtt.messages-0")), "the first log", pause_s=0.001)
    killed.stop(signal.SIGKILL)
    start = [site.binary, "start", "--data-dir", site.data, "--kafka", "127.0.0.1:0"]
    assert subprocess.run(start, capture_output=True, timeout=60, check=False).returncode != 0

    site.replace_with("highwater")
    for number in 0, 4_321, 9_999:
        equal(site.resume(f"device-{number}").next(), Message(f"state/{number}", b"on"), "the queued message")
    equal(len({one.topic for one in site.subscriber("state/#", qos=0).take(100_000)}), 100_000, "retained messages")
    eventually(lambda: int(first(site.connect(), "$SYS/broker/clients/total").payload) >= 10_000, "all sessions")
