"""The broker opens what the binary of each release has stored, and serves all of it."""

import json
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from harness.checks import equal, same
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.process import ENVIRONMENT, run

from .sample import TIMELESS, Contents, message_from_json, unpack
from .writer import mqtt_client, record

LEVELS = sorted(Path(__file__).parent.glob("level-*"))
pytestmark = [pytest.mark.highwater_only, pytest.mark.timeout(300),
              pytest.mark.parametrize("level", LEVELS, ids=lambda path: path.name)]

LISTENERS = ("kafka", "mqtt")
# Every command logs in as the stored user `admin`.
SECURED = TIMELESS | {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,MQTT:SASL_PLAINTEXT",
                      "mqtt.allow.anonymous": "true", "authorizer.enable": "true", "super.users": "User:admin;User:ANONYMOUS"}
BAD_LOGIN, NOT_AUTHORISED_EXIT = 0x86, 4


class Reader:
    """Compares a running cluster with the contents of a sample. `admin` is the super user's name and password."""

    def __init__(self, cluster, contents, admin=None):
        self.cluster, self.contents = cluster, contents
        self.mqtt = cluster.brokers[1].ready["mqtt"]
        self.passwords = contents.scram_users | contents.imported_users
        self.admin = admin or (("admin", self.passwords["admin"]) if self.passwords else None)

    def attempt(self, *words, login=None, lines=""):
        user, password = login or self.admin or (None, "")
        command = [self.cluster.binary, *map(str, words), "-b", self.cluster.bootstrap, *(["--user", user] if user else [])]
        return subprocess.run(command, input=lines, capture_output=True, encoding="utf-8", timeout=120, check=False,
                              env=ENVIRONMENT | ({"HIGHWATER_PASSWORD": password} if user else {}))

    def command(self, *words, **options):
        done = self.attempt(*words, **options)
        assert done.returncode == 0, done
        return done.stdout

    def json(self, *words):
        return json.loads(self.command(*words, "-o", "json"))

    def consume(self, topic, *flags):
        lines = self.command("consume", topic, "--offset", "start", "-e", "-o", "jsonl", *flags).split("\n")[:-1]
        return [json.loads(line) for line in lines]

    def connect(self, client_id, user, version=5, stored=False):
        return mqtt_client(self.mqtt, client_id, version, stored=stored, login=user and (user, self.passwords[user]))

    def check_all(self):
        # The MQTT checks come last, because they append records.
        self.check_topics()
        self.check_groups()
        self.check_logins()
        self.check_acls()
        self.check_retained()
        self.check_sessions()

    def check_topics(self):
        names = sorted({partition.split(":")[0] for partition in self.contents.partitions})
        if not names:
            return
        equal(sorted(topic["name"] for topic in self.json("topic", "list")), names, "topics")
        described = self.json("topic", "describe", *names)
        equal({f"{topic['name']}:{one['partition']}": (one["start_offset"], one["end_offset"])
               for topic in described for one in topic["partitions"]},
              {name: (log["start"], log["end"]) for name, log in self.contents.partitions.items()}, "offsets")
        for topic in described:
            own = {one["name"]: one["value"] for one in topic["configs"] if one["source"] == "topic"}
            stored = self.contents.topic_settings.get(topic["name"], {})
            equal({name: own.get(name) for name in stored}, stored, f"settings of {topic['name']}")
            self.check_records(topic["name"], len(topic["partitions"]))

    def check_records(self, topic, partition_count):
        everything, committed = self.consume(topic, "--uncommitted"), self.consume(topic, "--committed")
        for index in range(partition_count):
            name = f"{topic}:{index}"
            log, got = self.contents.partitions[name], [one for one in everything if one["partition"] == index]
            same([one["offset"] for one in got], [one["offset"] for one in log["records"]], f"offsets of {name}")
            for one, stored in zip(got, log["records"], strict=True):
                equal({field: one.get(field, "missing") for field in stored}, stored, f"a record of {name}")
            same([one for one in committed if one["partition"] == index],
                 [one for one in got if one["offset"] not in log["aborted"]], f"committed records of {name}")

    def check_groups(self):
        equal(sorted(group["name"] for group in self.json("group", "list")), sorted(self.contents.groups), "groups")
        for name, offsets in self.contents.groups.items():
            (group,) = self.json("group", "describe", name)
            equal({f"{one['topic']}:{one['partition']}": one["committed_offset"] for one in group["partitions"]},
                  offsets, f"committed offsets of {name}")

    def check_logins(self):
        for user, password in self.contents.scram_users.items():
            for mechanism in "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN":
                self.command("topic", "list", "--mechanism", mechanism, login=(user, password))
            equal(self.attempt("topic", "list", login=(user, "wrong")).returncode, NOT_AUTHORISED_EXIT, "a wrong password")
        for user in self.passwords:
            self.connect("login", user).disconnect()
            equal(Raw(self.mqtt).connect("thief", login=(user, "wrong")), BAD_LOGIN, f"a wrong password of {user}")

    def check_acls(self):
        for question in self.contents.allowed + self.contents.denied:
            answer = json.loads(self.attempt("acl", "can", *question.split(), "-o", "json").stdout)
            equal(answer["allowed"], question in self.contents.allowed, question)

    def check_retained(self):
        for user, messages in self.contents.retained.items():
            client = self.connect(f"retained-{user}", user)
            client.subscribe("#", qos=2)
            client.expect([message_from_json(one) for one in messages], ordered=False)
            client.disconnect()

    def check_sessions(self):
        clients = {}
        for client_id, session in self.contents.sessions.items():
            clients[client_id] = client = self.connect(client_id, session["user"], session["version"], stored=True)
            assert client.connack.session_present, f"the session of {client_id} is gone"
            client.expect([message_from_json(one) for one in session["queue"]])
        for client_id, client in clients.items():
            new = Message(self.contents.sessions[client_id]["topic"], client_id.encode())
            self.connect("publisher", "admin").publish(new)
            while client.next() != new:
                pass

    def check_append(self, partition):
        """The log continues at its stored end."""
        log, (topic, index) = self.contents.partitions[partition], partition.split(":")
        log["records"].append(new := record(partition, log["end"]))
        log["end"] += 1
        self.command("produce", topic, "-p", index, "-i", "jsonl", lines=json.dumps(new))
        self.check_records(topic, sum(name.startswith(f"{topic}:") for name in self.contents.partitions))


def open_sample(launcher, level, name):
    return unpack(level / "real" / f"{name}.tar.zst", launcher.directory / "sample")


def test_a_cluster_with_a_killed_member_starts_at_new_addresses(launcher, level):
    sample = open_sample(launcher, level, "cluster")
    cluster = launcher.cluster(3, SECURED, listeners=LISTENERS)
    for node, broker in cluster.brokers.items():
        shutil.move(sample / f"node-{node}", broker.data)
    reader = Reader(cluster.start(), Contents.load(sample / "contents.json"))

    status = json.loads(reader.command("cluster", "status", "--wait", 100, "-o", "json"))

    equal(status["cluster_id"], reader.contents.details["cluster_id"], "the cluster id")
    equal([(one["id"], one["quorum"]["voter"]) for one in status["brokers"]], [(1, True), (2, True), (3, True)], "voters")
    reader.check_all()
    # Reads each replica. The killed node has had to fetch the last records.
    for node in cluster.brokers:
        for topic in "orders", "encoded", "columns":
            count = sum(name.startswith(f"{topic}:") for name in reader.contents.partitions)
            for index in range(count):
                reader.command("cluster", "transfer-leader", f"{topic}:{index}", "--to", node)
            reader.check_records(topic, count)
    reader.check_append("orders:0")


@pytest.mark.parametrize("backup", [1, 2])
def test_each_encrypted_backup_is_restored(launcher, level, backup):
    sample, data = open_sample(launcher, level, "backup"), launcher.directory / "data"

    run(launcher.binary, "restore", (sample / "store").as_uri(), "--data-dir", data, "--backup", backup,
        "--key-file", sample / "backup.key")

    cluster = launcher.cluster(1, SECURED, listeners=LISTENERS, data=data).start()
    reader = Reader(cluster, Contents.load(sample / f"contents-{backup}.json"))
    reader.check_all()
    reader.check_append("orders:0")


def test_the_second_backup_needs_the_chunks_of_the_first(launcher, level):
    sample = open_sample(launcher, level, "backup")
    for chunk in sample.rglob("backup-1-*.chunk"):
        chunk.unlink()

    run(launcher.binary, "restore", (sample / "store").as_uri(), "--data-dir", launcher.directory / "data", "--backup", 2,
        "--key-file", sample / "backup.key", code=6)


def test_a_bridge_sends_exactly_the_messages_that_waited(launcher, level):
    sample = open_sample(launcher, level, "bridge")
    contents = Contents.load(sample / "contents.json")
    remote = launcher.cluster(listeners=LISTENERS).start().brokers[1].ready["mqtt"]
    office = mqtt_client(remote, "office")
    office.subscribe("#", qos=2)
    bridge = {"mqtt.bridges": f"cloud mqtt://{remote} {contents.details['options']}"}

    reader = Reader(launcher.cluster(1, TIMELESS | bridge, listeners=LISTENERS, data=sample / "data").start(), contents)

    reader.check_all()
    reader.connect("publisher", None).publish(new := Message("up/new", b"after the backlog"))
    sent = [*map(message_from_json, contents.details["waiting"]), new]
    office.expect([Message(f"site/{one.topic}", one.payload, one.qos, one.retain, one.properties) for one in sent])


def test_an_import_from_kafka_has_all_of_its_records_and_offsets(launcher, level):
    sample = open_sample(launcher, level, "kafka-import")

    reader = Reader(launcher.cluster(1, TIMELESS, data=sample / "data").start(), Contents.load(sample / "contents.json"))

    reader.check_all()
    reader.check_append("transfers:0")


def test_an_import_from_mosquitto_starts_with_its_settings_file(launcher, level):
    sample = open_sample(launcher, level, "mosquitto-import")
    settings = sample / "highwater.toml"
    listener = tomllib.loads(settings.read_text())["mqtt.listeners"].split("://")[0]
    admin = dict(line.split("=", 1) for line in (sample / "admin.properties").read_text().splitlines() if line[0] != "#")

    cluster = launcher.cluster(1, {"mqtt.listeners": f"{listener}://127.0.0.1:0"}, listeners=(), flags=["--config", settings],
                               data=sample / "data").start()

    Reader(cluster, Contents.load(sample / "contents.json"), (admin["sasl.username"], admin["sasl.password"])).check_all()
