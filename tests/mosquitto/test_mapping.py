"""Mapping rules hold no silent trap for Kafka clients. mosquitto has no counterpart."""

import json
import subprocess

import confluent_kafka as ck
import pytest

from harness.checks import eventually
from harness.mqtt.wire import Message

from .brokers import highwater

CODE = "mqtt_unmappable_records"


def command(world, line, text="on\n", code=0):
    done = subprocess.run([world.binary, *line.split(), "-b", world.brokers[0].bootstrap], input=text,
                          capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == code, done.stderr
    return done


def test_the_commands_warn_and_health_counts_each_record_once(launcher):
    world = highwater(launcher, faults=True)
    assert "match lamps/# to lamps." in command(world, "map set lamps/# lamps").stderr
    for line in ("lamps -k lamps/kitchen", "mqtt.messages -k door", "orders"):
        assert "warning" not in command(world, f"produce {line}").stderr
    assert CODE not in world.get("/health")

    assert "highwater map test" in command(world, "produce mqtt.messages -k lamps/kitchen", code=1).stderr
    assert "it has no key" in command(world, "produce lamps").stderr
    assert "not an MQTT topic name" in command(world, "produce lamps -K :", "lamps/a:on\n" * 25_000 + "lamps/+:on\n").stderr
    assert "match lamps/# to mqtt.messages." in command(world, "map delete lamps/#").stderr
    assert "Produce it to mqtt.messages" in command(world, "produce lamps -k lamps/kitchen").stderr
    eventually(lambda: "produced 3 records" in world.get("/health"), "the warning")
    assert world.metric("highwater_mqtt_dropped_messages_total", reason="unmappable") == 3

    world.cluster.stop()
    world.cluster.start()
    world.subscriber("#").drain()
    assert CODE not in world.get("/health")


def test_a_user_with_rights_on_one_topic_is_warned_but_learns_no_other_topic(launcher):
    world = highwater(launcher, {"authorizer.enable": "true", "allow.everyone.if.no.acl.found": "true",
                                 "mqtt.mapping.rules": "lamps/# -> secret"})
    command(world, "acl allow ann all topic:secret cluster")
    warning = command(world, "produce mqtt.messages -k lamps/a", code=1).stderr
    assert "to another topic" in warning and "secret" not in warning, warning


@pytest.mark.parametrize("count", [1, 3])
def test_a_rule_and_a_producer_create_the_topics_with_the_settings_of_mqtt(launcher, count):
    world = highwater(launcher, {"mqtt.num.partitions": 2, "mqtt.mapping.rules": "doors/# -> doors"}, count)
    eventually(lambda: "doors" in world.kafka().topics(), "the topic of the rule in the settings")
    command(world, "map set lamps/# lamps")
    assert "lamps" in world.kafka().topics()
    for topic, key in (("lamps", "lamps/a"), ("mqtt.messages", "a")):
        for _ in range(2):
            command(world, f"produce {topic} -k {key}")
            assert world.kafka().topics()[topic] == 2
            described = json.loads(world.get(f"/api/topic?name={topic}"))
            settings = {one["name"]: one["value"] for one in described["settings"]}
            assert (settings["retention.budget.enable"], settings["segment.compression"]) == ("true", "zstd")
            command(world, f"topic delete {topic} --yes")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_consumer_that_comes_before_any_device_gets_the_first_message(launcher, protocol):
    world = highwater(launcher, {"auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": 0})
    consumer = ck.Consumer({"bootstrap.servers": world.brokers[0].bootstrap, "group.id": "early", "group.protocol": protocol,
                            "auto.offset.reset": "latest", "enable.partition.eof": True})
    try:
        consumer.subscribe(["mqtt.messages"])
        assert consumer.poll(30).error().name() == "_PARTITION_EOF"
        world.connect().publish(Message("lamps/a", b"first"))
        assert consumer.poll(30).value() == b"first"
    finally:
        consumer.close()


@pytest.mark.parametrize("topic, name", [("mqtt.messages", "door"), ("lamps", "lamps/a")])
def test_a_share_consumer_that_comes_before_any_device_gets_the_first_message(launcher, topic, name):
    world = highwater(launcher, {"mqtt.mapping.rules": "lamps/# -> lamps"})
    output = launcher.directory / "consumed"
    with output.open("w") as file:
        launcher.spawn("worker", world.binary, "consume", topic, "--share", "workers", "-b", world.brokers[0].bootstrap, stdout=file)

    def has_start_offset():
        return any(one["committed"] == 0 for one in json.loads(world.get("/api/group?name=workers")).get("offsets", []))

    eventually(has_start_offset, "the start offset of the group")
    world.connect().publish(Message(name, b"first"))
    eventually(lambda: "first" in output.read_text(), "the first message")


def test_a_tombstone_with_the_retain_header_clears_the_retained_message(launcher):
    world = highwater(launcher)
    world.connect().publish(Message("config/a", b"secret", 1, True))
    producer = ck.Producer({"bootstrap.servers": world.cluster.bootstrap})
    errors = []
    for headers in ({}, {"mqtt.retain": "1"}):
        producer.produce("mqtt.messages", None, b"config/a", headers=headers, on_delivery=lambda error, _: errors.append(error))
        producer.flush(30)
    assert [error and error.name() for error in errors] == ["INVALID_RECORD", None]
    assert world.subscriber("config/#").drain() == []


def test_an_offline_session_keeps_its_messages_and_their_order_across_many_changes(launcher):
    world = highwater(launcher)
    world.session("away", "k/#", "m/#", qos=1).drop()
    command(world, "produce mqtt.messages -k k/a")
    command(world, "map set k/# kt")
    command(world, "map set m/# mt")
    world.connect().publish(Message("m/a", b"1", 1))
    command(world, "map delete m/#")
    world.connect().publish(Message("m/a", b"2", 1))
    for number in range(70):
        command(world, f"map set other/{number} other")
    world.connect().publish(Message("m/a", b"3", 1))
    got = world.resume("away").take(4)
    assert [one.payload for one in got if one.topic == "m/a"] == [b"1", b"2", b"3"]
    assert [one.payload for one in got if one.topic == "k/a"] == [b"on"]
