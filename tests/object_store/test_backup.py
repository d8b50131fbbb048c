"""Three nodes under the Kafka and MQTT ledgers are backed up while one is killed, lose all disks, and are restored to three replicas."""

import os
import shutil
import signal
import time

import confluent_kafka as ck
import pytest

from harness.checks import equal, eventually, same
from harness.process import run
from harness.seaweedfs import KEY_VARIABLES, URL, SeaweedFs
from ledgers import mqtt
from ledgers.book import Book, check_commits, check_log
from ledgers.load import PARTITIONS, RECONNECT, Load, fetch_commits, read_all
from ledgers.mqtt_book import STORED, TOPIC, check_messages, check_retained
from ledgers.mqtt_load import MqttLoad, read_retained
from ledgers.test_cluster import SETTINGS, compare_files

from .history import SMALL, History, cli
from .test_settings import attempt, expect_failure
from .test_tiering import LISTENERS

RECORDS_PER_S = 70  # of each producer
# Published after the restore, to enough MQTT topics to reach every partition.
NEW_PAYLOADS = [f"new-{number}" for number in range(30)]


def back_up_while_the_controller_is_killed(nodes, store):
    controller = nodes.await_whole()["controller"]
    cli(nodes, "backup", "create", "--no-wait")
    store.process.send_signal(signal.SIGSTOP)
    eventually(lambda: "backup 2 is running" in nodes.brokers[controller].log.read_text(), "the start of the backup")
    nodes.kill(controller)
    store.process.send_signal(signal.SIGCONT)
    equal(len(store.sizes("/backups/")), 1, "complete backups at the time of the kill")
    eventually(lambda: len(store.sizes("/backups/")) == 2, "the second backup", 120, 0.5)
    return controller


def expect_group_resumes(bootstrap, log, committed):
    """The group reads the rest of the backup, and then a new record. It would miss that one if it were ahead of the data."""
    producer = ck.Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for topic, partition in PARTITIONS:
        producer.produce(topic, "new", partition=partition)
    equal(producer.flush(60), 0, "unsent records")
    consumer = ck.Consumer({"bootstrap.servers": bootstrap, "group.id": "members", "auto.offset.reset": "error", **RECONNECT})
    consumer.assign([ck.TopicPartition(*where) for where in PARTITIONS])
    unread = {where: [value for offset, value in log[where] if offset >= committed["members", *where]] + ["new"] for where in PARTITIONS}
    while any(unread.values()):
        message = consumer.poll(30)
        assert message is not None and not message.error(), f"the group did not get {unread}"
        equal(message.value().decode().rstrip("."), unread[message.topic(), message.partition()].pop(0), "the group's next record")


def publish_with_the_restored_session(address):
    """Reuses packet identifiers of the backup. None of the messages may be taken for a duplicate."""
    with mqtt.Client(address, STORED, is_stored=True) as client:
        assert client.session_present
        for packet_id, payload in enumerate(NEW_PAYLOADS, 1):
            client.publish(packet_id, f"ledger/{STORED}/{payload}", payload, 2)
            equal(client.response().reasons, [0], "PUBREC")


def expect_session_receives(address, client_id, unread):
    with mqtt.Client(address, client_id, is_stored=True) as client:
        assert client.session_present
        while unread:
            packet = client.receive(30)
            assert packet, f"the session {client_id} skipped {sorted(unread)[:10]}"
            if packet.name == "PUBLISH":
                unread.discard(packet.message.payload.decode())
            client.ack("PUBREC" if packet.name == "PUBLISH" else "PUBCOMP", packet.packet_id)


def isr_sizes(bootstrap):
    topics = ck.Producer({"bootstrap.servers": bootstrap}).list_topics(timeout=30).topics
    return {len(partition.isrs) for topic in topics.values() for partition in topic.partitions.values()}


def restore_beside_the_tier(launcher, store, data):
    endpoint = f"-cremote.storage.s3.endpoint={store.endpoint}"
    run(launcher.binary, "backup", "verify", "--url", URL, endpoint, **KEY_VARIABLES)
    run(launcher.binary, "restore", URL, "--data-dir", data, endpoint, **KEY_VARIABLES)


def restore_without_the_tier(launcher, tier, settings, data):
    """The tier's bucket is deleted, and an empty one replaces it."""
    for key in tier.sizes():
        tier.delete(key)
    tier.curl("", "-XDELETE")
    key_file = launcher.directory / "backup.key"
    options = [f"-c{key}={value}" for key, value in settings.items() if key.startswith(("remote.", "backup.storage.s3."))]
    restore = [launcher.binary, "restore", URL, "--data-dir", data, *options, "--key-file", key_file]
    expect_failure(attempt(*restore[:-2]), "the backup is encrypted")
    for key, reason in [("a" * 64, "another key"), (settings["backup.encryption.key"], "the bucket does not exist")]:
        key_file.write_text(key + "\n")
        expect_failure(attempt(*restore), reason)
    assert not data.exists()
    tier.curl("", "-XPUT")
    run(*restore)


@pytest.mark.parametrize("kind", ["shared", "encrypted"])
def test_no_consumer_or_stored_session_skips_a_record_after_a_restore(launcher, kind):
    store = tier = SeaweedFs(launcher)
    settings = SETTINGS | tier.settings
    if kind == "encrypted":
        store = SeaweedFs(launcher, name="backups", secret="secret-for-backups")
        settings |= {key.replace("remote.", "backup."): value for key, value in store.settings.items()}
        settings["backup.encryption.key"] = os.urandom(32).hex()
    nodes = launcher.cluster(3, settings, faults=True, listeners=LISTENERS).start()
    nodes.await_whole()
    history = History(nodes).create(SMALL, replicas=3)
    history.produce(150)
    load = Load(nodes.bootstrap, Book(), RECORDS_PER_S, replicas=3, grows=True)
    load.start()
    devices = MqttLoad(load, nodes.brokers)
    devices.start(fails_over=True)
    with history.connect("offline", is_stored=True) as client:
        client.subscribe(f"ledger/{STORED}/+", retained=False, qos=2)
    sent_before_subscription = set(devices.book.copy().sent)
    cli(nodes, "config", "set", "num.partitions=7")
    cli(nodes, "user", "set", "alice", "--new-password-file", "/dev/stdin", input="a long password")
    eventually(lambda: devices.book.received and all(load.book.committed("members", *it) for it in PARTITIONS) and tier.sizes("/tier-"),
               "progress of the consumers and of tiering", 60)
    cli(nodes, "backup", "create")
    time.sleep(1)

    before, mqtt_before = load.book.copy(), devices.book.copy()
    killed = back_up_while_the_controller_is_killed(nodes, store)
    received = set(devices.book.copy().received)
    nodes.start(killed)
    load.stop()
    equal(load.book.faults + load.book.fatal, [], "the errors of the clients")
    nodes.await_whole()
    original = read_all(nodes.bootstrap, PARTITIONS + devices.places)
    nodes.kill()
    for broker in nodes.brokers.values():
        shutil.rmtree(broker.data)

    # The backup has a user, and no listener here requires a login.
    restored = history.nodes = launcher.cluster(3, settings | {"authorizer.enable": "false"}, listeners=LISTENERS)
    source = store.sizes()
    if kind == "encrypted":
        assert store.sizes("/tier-") and not any(b"alice" in store.get(key) for key in store.sizes("0" * 32))
        restore_without_the_tier(launcher, tier, settings, restored.brokers[1].data)
    else:
        restore_beside_the_tier(launcher, store, restored.brokers[1].data)
    assert source.items() <= store.sizes().items(), "the restore changed the objects of the source"
    # The new cluster must not depend on them.
    for key in source:
        store.delete(key)
    restored.start()
    eventually(lambda: isr_sizes(restored.bootstrap) == {3}, "three replicas of every partition", 180, 1)
    address = restored.brokers[1].addresses["mqtt"]

    log, committed = read_all(restored.bootstrap, PARTITIONS + devices.places), fetch_commits(restored.bootstrap)
    for where, records in log.items():
        same(records, original[where][:len(records)], f"the records of {where}")
    check_log(before, log)
    check_commits(before, load.book, committed)
    check_messages(mqtt_before, devices.book, log)
    expect_group_resumes(restored.bootstrap, log, committed)
    publish_with_the_restored_session(address)
    messages = {payload for (topic, _), records in log.items() for _, payload in records if topic == TOPIC and payload.startswith(STORED)}
    expect_session_receives(address, "offline", messages - sent_before_subscription | {*NEW_PAYLOADS})
    expect_session_receives(address, "stored-subscriber", messages - received | {*NEW_PAYLOADS})
    check_retained(mqtt_before, devices.book, {1: read_retained(address, mqtt_before)})
    assert "wills from before the restart" not in restored.brokers[1].log.read_text()
    history.consumer().read_to(history.end)
    assert "7" in cli(restored, "config", "get", "num.partitions").split()
    assert "alice" in cli(restored, "user", "list")
    cli(restored, "backup", "create")
    cli(restored, "backup", "verify")
    restored.await_whole()
    log = read_all(restored.bootstrap, PARTITIONS)
    restored.stop()
    compare_files(restored, log)
