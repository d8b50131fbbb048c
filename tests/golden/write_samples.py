"""Writes the samples of real data with the binary of a release. It never replaces a sample.

In the directory `tests`: python3 -m golden.write_samples BINARY golden/level-N/real
The sample `mosquitto-import` needs mosquitto and mosquitto_passwd.
"""

import argparse
import base64
import dataclasses
import getpass
import gzip
import json
import os
import re
import shutil
import socket
from collections.abc import Callable
from pathlib import Path

from harness.broker import Broker
from harness.checks import eventually
from harness.launcher import Launcher
from harness.mqtt.client import MARKER, numbered
from harness.mqtt.wire import Message
from harness.ports import accepts, reserve_port
from harness.process import run

from .sample import TIMELESS, Contents, Json, bytes_field, copy_data, message_to_json, pack, unpack
from .writer import PROPERTIES, QUEUE, RETAINED, Writer, mqtt_client

KAFKA_LOGS = Path(__file__).resolve().parents[1] / "data/kafka-logs"
SETTINGS: Json = TIMELESS | {"journal.bytes": 1 << 20, "authorizer.enable": "true", "super.users": "User:ANONYMOUS"}
# A cluster stores the addresses of its nodes, and may dial them when it is opened. No test listens on this host.
CLUSTER_HOST = "127.0.0.77"
MOSQUITTO_ACLS = f"""\
pattern {MARKER}#
pattern write devices/%u/#
user admin
topic #
user alice
topic read state/#
topic read commands/#
topic deny state/secret
user bob
topic read state/door
topic read commands/#
"""


def start_single_node(launcher: Launcher, settings: Json) -> tuple[Broker, Writer]:
    broker = launcher.cluster(1, SETTINGS | settings, listeners=("kafka", "mqtt")).start().brokers[1]
    return broker, Writer(launcher.binary, broker.bootstrap, broker.ready["mqtt"])


def write_cluster(launcher: Launcher, sample: Path) -> None:
    """Nodes 1, 2 and 4 form a cluster, and node 3 replaces node 4. Node 3 is killed, and misses the last records."""
    ports = {node: reserve_port() for node in (1, 2, 3, 4)}
    secret = launcher.directory / "cluster.secret"
    secret.write_text(os.urandom(32).hex())
    brokers: dict[int, Broker] = {}

    def start(nodes: list[int], members: list[int]) -> None:
        addresses = ",".join(f"{node}@{CLUSTER_HOST}:{ports[node]}" for node in members)
        for node in nodes:
            flags = ["--node-id", node, "--cluster", addresses, "--secret-file", secret,
                     "--kafka", f"{CLUSTER_HOST}:0", "--mqtt", f"{CLUSTER_HOST}:0"]
            brokers[node] = launcher.add(Broker(launcher.binary, launcher.directory / f"node-{node}", (), flags, SETTINGS))
            brokers[node].spawn()
        for node in nodes:
            brokers[node].await_start()

    start([1, 2, 4], [1, 2, 4])
    first = json.loads(brokers[1].ready_file.read_text())
    writer = Writer(launcher.binary, first["kafka"], first["mqtt"])
    writer.create_topic("orders", 3, 3, {"min.insync.replicas": "2"})

    def produce_to(topic: str) -> None:
        for index in range(3):
            writer.produce(f"{topic}:{index}", 20)

    produce_to("orders")
    writer.add_users()
    writer.add_mqtt_state()
    writer.commit("billing", "orders:0", 7)
    start([3], [1, 2, 3, 4])
    writer.command("cluster", "decommission", 4, "--yes")
    brokers.pop(4).stop()
    writer.command("cluster", "status", "--wait", 60)

    # Each node has the only replica of a partition, so the others cannot make up for its directory.
    writer.create_topic("unreplicated", 3, 1)
    for node in brokers:
        writer.command("cluster", "reassign", f"unreplicated:{node - 1}", "--to", node, "--wait")
    writer.add_packed_topics([broker.data for broker in brokers.values()])
    for leader in 1, 3:
        writer.command("cluster", "transfer-leader", "orders:0", "--to", leader)
        produce_to("orders")
    writer.delete_records("orders:1", 5)
    writer.commit("billing", "orders:2", 41)
    produce_to("unreplicated")
    status = json.loads(writer.command("cluster", "status", "--wait", 60, "-o", "json"))
    writer.contents.details["cluster_id"] = status["cluster_id"]
    brokers[3].kill()
    produce_to("orders")
    for node in 1, 2:
        brokers[node].stop()
    for node, broker in brokers.items():
        copy_data(broker.data, sample / f"node-{node}")
    writer.contents.save(sample / "contents.json")


def write_backup(launcher: Launcher, sample: Path) -> None:
    """Two encrypted backups. The second refers to chunks of the first."""
    store, key = sample / "store", base64.b64encode(os.urandom(32)).decode()
    store.mkdir()
    (sample / "backup.key").write_text(key + "\n")
    broker, writer = start_single_node(launcher, {"backup.storage.url": store.as_uri(), "backup.encryption.key": key})
    writer.create_topic("orders", 2)
    writer.produce("orders:0", 40)
    writer.produce("orders:1", 30, "lz4")
    writer.add_packed_topics([broker.data])
    writer.add_users()
    writer.add_mqtt_state()
    writer.commit("billing", "orders:0", 7)
    writer.command("backup", "create")
    writer.contents.save(sample / "contents-1.json")

    writer.produce("orders:0", 25, "zstd")
    writer.delete_records("orders:1", 5)
    writer.create_topic("later")
    writer.produce("later:0", 10)
    writer.commit("billing", "orders:0", 50)
    writer.publish(late := Message("commands/lamp", b"after the first backup"))
    writer.contents.sessions["lamp"]["queue"].append(message_to_json(late))
    writer.command("backup", "create")
    writer.contents.save(sample / "contents-2.json")
    broker.stop()


def write_bridge(launcher: Launcher, sample: Path) -> None:
    """A bridge forwards some messages. Then the remote broker stops, and further messages wait."""
    remote, remote_writer = start_single_node(launcher, {})
    office = mqtt_client(remote_writer.mqtt, "office")
    office.subscribe("site/#", qos=2)
    # The definition is a startup setting, so that the sample holds no address.
    options = "out=up/# qos=2 remote.prefix=site/ resend.retained=false"
    broker, writer = start_single_node(launcher, {"mqtt.bridges": f"cloud mqtt://{remote_writer.mqtt} {options}"})

    def bridge() -> Json:
        return dict(json.loads(writer.command("bridge", "list", "-o", "json"))[0])

    eventually(lambda: bridge()["state"] == "connected", "the bridge's connection")
    writer.publish(*numbered("up/early", 5))
    office.take(5)
    eventually(lambda: bridge()["backlog"] == 0, "the acknowledgements")
    remote.stop()
    eventually(lambda: bridge()["state"] == "offline", "the end of the bridge's connection")
    waiting = [*numbered("up/late", 30), Message("up/once", b"\0\xff", 2), Message("up/last", b"x", 1, False, PROPERTIES)]
    writer.publish(*waiting[:10], Message("local/only", b"not forwarded"), *waiting[10:])
    broker.stop()
    copy_data(broker.data, sample / "data")
    writer.contents.details = {"options": options, "waiting": [message_to_json(one) for one in waiting]}
    writer.contents.save(sample / "contents.json")


def contents_of_kafka_logs(case: str) -> Contents:
    """Converts what tests/data/kafka-logs says about a case."""
    def decoded(name: str, text: str | None) -> Json:
        return bytes_field(name, None if text is None else base64.b64decode(text))

    contents = Contents()
    for line in map(json.loads, gzip.decompress((KAFKA_LOGS / f"{case}.expect.jsonl.gz").read_bytes()).splitlines()):
        if line["topic"].startswith("__"):
            continue
        if line["kind"] == "partition":
            partition, log = line, {"start": line["log_start"], "end": line["log_end"], "records": [], "aborted": []}
            contents.partitions[f"{line['topic']}:{line['partition']}"] = log
        elif line["kind"] == "batch":
            batch = line
        elif line["kind"] == "record" and not batch["control"] and line["offset"] >= log["start"]:
            headers = [decoded("key", key) | decoded("value", value) for key, value in line["headers"]]
            log["records"].append({"offset": line["offset"], "timestamp": line["timestamp"], "headers": headers,
                                   **decoded("key", line["key"]), **decoded("value", line["value"])})
            if any(producer == batch["producer_id"] and first <= line["offset"] <= last
                   for producer, first, last in partition["aborted"]):
                log["aborted"].append(line["offset"])
    for commit in json.loads((KAFKA_LOGS / f"{case}.json").read_text())["groups"]:
        contents.groups.setdefault(commit["group"], {})[":".join(commit["partition"].rsplit("-", 1))] = commit["offset"]
    return contents


def write_kafka_import(launcher: Launcher, sample: Path) -> None:
    """The result of `import`, on which no broker has run."""
    kafka = unpack(KAFKA_LOGS / "broker-clean.tar.zst", launcher.directory / "kafka")
    run(launcher.binary, "import", "--kafka-log-dir", kafka / "data", "--data-dir", launcher.directory / "data")
    copy_data(launcher.directory / "data", sample / "data")
    contents = contents_of_kafka_logs("broker-clean")
    contents.topic_settings = {"stations": {"cleanup.policy": "compact"}, "trimmed": {"retention.ms": "-1"}}
    contents.save(sample / "contents.json")


def run_mosquitto(launcher: Launcher, conf: Path) -> Contents:
    """Leaves a stopped mosquitto with users, ACLs, retained messages and two sessions."""
    directory, port = conf.parent, reserve_port()
    address, users = f"127.0.0.1:{port}", {user: f"the password of {user}" for user in ("admin", "alice", "bob")}
    (directory / "acl").write_text(MOSQUITTO_ACLS)
    (directory / "passwd").touch(0o600)
    for user, password in users.items():
        run("mosquitto_passwd", "-H", "sha512" if user == "bob" else "sha512-pbkdf2", "-b", directory / "passwd", user, password)
    conf.write_text(f"user {getpass.getuser()}\npersistence true\npersistence_location {directory}/\n"
                    f"listener {port} 127.0.0.1\npassword_file {directory}/passwd\nacl_file {directory}/acl\n")
    mosquitto = launcher.spawn("mosquitto", shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", conf)
    mosquitto.wait_for(lambda: accepts(address), "mosquitto's listener")

    retained = [message_to_json(one) for one in RETAINED]
    contents = Contents(imported_users=users, retained={"admin": retained, "alice": retained[:2], "bob": retained[:1]},
                        allowed=["bob publish mqtt:devices/bob/a", "admin publish mqtt:state/door"],
                        denied=["bob publish mqtt:devices/alice/a", "alice publish mqtt:state/door"])
    for client_id, user, version in ("lamp", "alice", 5), ("panel", "bob", 4):
        client = mqtt_client(address, client_id, version, stored=True, login=(user, users[user]))
        # Of the topics that start with $, the import allows those that the database names.
        client.subscribe("commands/#", MARKER + client_id, qos=2)
        client.disconnect()
        queue = [message_to_json(one if version == 5 else dataclasses.replace(one, properties={})) for one in QUEUE]
        contents.sessions[client_id] = {"user": user, "version": version, "topic": "commands/new", "queue": queue}
    publisher = mqtt_client(address, "publisher", login=("admin", users["admin"]))
    for message in *RETAINED, *QUEUE:
        publisher.publish(message)
    mosquitto.stop()
    return contents


def write_mosquitto_import(launcher: Launcher, sample: Path) -> None:
    """The data and the settings that `import --mosquitto` writes, on which no broker has run."""
    conf, result = launcher.directory / "mosquitto.conf", launcher.directory / "result"
    contents = run_mosquitto(launcher, conf)
    run(launcher.binary, "import", "--mosquitto", conf, "--data-dir", result / "data", "--config", result / "highwater.toml",
        "--owner", getpass.getuser(), "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0", "-c", "log.retention.ms=-1")
    copy_data(result / "data", sample / "data")
    shutil.copy(result / "highwater.imported/admin.properties", sample)
    # The only edit: the path of the data directory becomes relative.
    (sample / "highwater.toml").write_text((result / "highwater.toml").read_text().replace(f"{result}/", ""))
    contents.save(sample / "contents.json")


SAMPLES: dict[str, Callable[[Launcher, Path], None]] = {
    "cluster": write_cluster,
    "backup": write_backup,
    "bridge": write_bridge,
    "kafka-import": write_kafka_import,
    "mosquitto-import": write_mosquitto_import,
}


def check_no_local_names(sample: Path, names: list[str]) -> None:
    # Compressed and encrypted bytes contain any short name by chance.
    pattern = re.compile(b"|".join(re.escape(name.encode()) for name in names if len(name) > 4))
    for file in sample.rglob("*"):
        found = file.is_file() and pattern.search(file.read_bytes())
        assert not found, f"{file} contains {found}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="the highwater binary that writes the samples")
    parser.add_argument("directory", type=Path, help="gets each NAME.tar.zst that it lacks")
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    for name, write in SAMPLES.items():
        archive = arguments.directory / f"{name}.tar.zst"
        if archive.exists():
            continue
        with Launcher(arguments.binary, keeps=True) as launcher:
            print(f"writing {archive}; after a failure, the logs are in {launcher.directory}")
            sample = launcher.directory / "sample"
            sample.mkdir()
            write(launcher, sample)
            check_no_local_names(sample, [str(launcher.directory), arguments.binary, str(Path.home()), socket.gethostname()])
            pack(sample, archive)
            launcher.keeps = False


if __name__ == "__main__":
    main()
