"""Mapping rules: both directions, changes at run time, and `highwater map`."""

import json
import subprocess

import confluent_kafka.admin as cka

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .. import confluent
from ..model import Record
from .kafka import MESSAGES
from .world import STORES_UNMAPPABLE, case


def highwater(world, *arguments, code=0):
    """Runs a command against the running brokers; returns its output, or its error message if `code` is not 0."""
    bootstrap = ",".join(broker.bootstrap for broker in world.brokers if broker.is_alive())
    got = subprocess.run([world.binary, *arguments, "-b", bootstrap], capture_output=True, text=True, timeout=90,
                         check=False)
    equal(got.returncode, code, f"exit code of {arguments} ({got.stderr.strip()})")
    return got.stderr if code else got.stdout


def stored(world, topic):
    """The keys and partitions of the records in `topic`."""
    lines = highwater(world, "consume", topic, "--offset", "start", "-e", "-f", r"%k %p\n").splitlines()
    return [tuple(line.split()) for line in lines if not line.startswith("$marker")]


def produce(world, topic, *keys):
    world.kafka().produce(topic, [Record(b"kafka", key and key.encode()) for key in keys], idempotent=True)


def from_kafka(*topics):
    return [Message(topic, b"kafka") for topic in topics]


def expect(client, messages):
    """Topics have no common order, so only that of each name is checked."""
    got = client.take(len(messages)) + client.drain()
    equal(*(sorted(some, key=lambda one: one.topic) for some in (got, messages)), f"messages of {client.client_id}")


@case("mapping", settings=("mqtt.mapping.rules=a/b/# -> inner, a/# -> outer", *STORES_UNMAPPABLE))
def the_first_matching_rule_chooses_the_topic_and_its_levels_the_partition(world):
    highwater(world, "topic", "create", "devices", "--partitions", "8")
    highwater(world, "map", "set", "dev/+/#", "devices", "--hash", "2")
    reader = world.subscriber("#")
    devices = [f"dev/{device}/{kind}" for device in "pqr" for kind in "wxyz"]
    sent = [Message(name) for name in ["a/b/1", "a/c", "other", *devices]]
    world.connect().publish(*sent)
    expect(reader, sent)
    equal([stored(world, topic) for topic in ("inner", "outer", MESSAGES)],
          [[("a/b/1", "0")], [("a/c", "0")], [("other", "0")]], "records")
    partitions = {(key.split("/")[1], int(partition)) for key, partition in stored(world, "devices")}
    tested = {(one, json.loads(highwater(world, "map", "test", f"dev/{one}", "-o", "json"))["partition"])
              for one in "pqr"}
    equal(partitions, tested, "partitions of the devices")
    # Only the last key of each call maps to its topic.
    produce(world, "outer", "a/b/2", "other", "a/d")
    produce(world, MESSAGES, "a/e", "more")
    expect(reader, from_kafka("a/d", "more"))


@case("mapping", faults=True, settings=STORES_UNMAPPABLE)
def changes_of_the_rules_lose_no_message_and_replay_no_history(world):
    produce(world, "moved", "a/history")
    live, publisher = world.subscriber("a/#"), world.connect()
    world.session("offline", "a/#").disconnect()
    sent = []

    def send(name, topic):
        publisher.publish(*numbered(f"a/{name}", 20))
        produce(world, topic, f"a/{name}/kafka")
        produce(world, "moved" if topic == MESSAGES else MESSAGES, f"a/{name}/misplaced")
        sent.extend(numbered(f"a/{name}", 20) + from_kafka(f"a/{name}/kafka"))

    send("before", MESSAGES)
    highwater(world, "map", "set", "a/#", "moved")
    send("during", "moved")
    highwater(world, "map", "delete", "a/#")
    send("after", MESSAGES)
    expect(live, sent)
    world.cluster.stop()
    world.cluster.start()
    expect(world.resume("offline"), sent)


@case("mapping", settings=("mqtt.num.partitions=2",))
def names_keep_their_order_when_a_partition_is_added_and_a_rule_changes(world):
    live, publisher, sent = world.subscriber("door/#"), world.connect(), []
    world.session("offline", "door/#").disconnect()

    def send(state):
        publisher.publish(*(Message(f"door/{number}", state, retain=True) for number in range(20)))
        sent.extend(Message(f"door/{number}", state) for number in range(20))

    def close():
        send(b"closed")
        return any(partition == "2" for _, partition in stored(world, MESSAGES))

    send(b"open")
    world.kafka().create_partitions(MESSAGES, 3)
    eventually(close, "a publish in the third partition")
    highwater(world, "map", "set", "door/#", "doors")
    for _ in range(5):
        send(b"locked")
    for client in (live, world.resume("offline")):
        expect(client, sent)
    expect(world.subscriber("door/#"), [Message(f"door/{number}", b"locked", retain=True) for number in range(20)])


@case("mapping", nodes=(1,), settings=("num.partitions=7", "mqtt.num.partitions=4"))
def the_sparkplug_messages_of_an_edge_node_share_a_partition(world):
    kinds = ["NBIRTH/{}", "DBIRTH/{}/pump", "DDATA/{}/pump", "DDATA/{}/valve", "NDEATH/{}"]
    world.connect().publish(*(Message("spBv1.0/plant/" + kind.format(node)) for node in "pqrs" for kind in kinds))
    world.kafka().await_partitions(4)
    tested = {node: json.loads(highwater(world, "map", "test", f"spBv1.0/plant/NDATA/{node}", "-o", "json"))["partition"]
              for node in "pqrs"}
    partitions = {(key.split("/")[3], int(partition)) for key, partition in stored(world, MESSAGES)}
    equal(partitions, set(tested.items()), "partitions of the edge nodes")
    assert len(set(tested.values())) > 1, tested


@case("mapping")
def an_exposed_topic_is_delivered_under_its_prefix_from_then_on(world):
    produce(world, "orders", "history")
    live, shared = world.subscriber("#"), world.subscriber("$share/group/kafka/#")
    world.session("offline", "kafka/+/#").disconnect()
    for topic in ("orders", "later"):
        highwater(world, "map", "set", "--expose", "kafka", topic)
    produce(world, "orders", "eu/1", None, "not+valid")
    produce(world, "later", "first")
    live.send(wire.publish(Message("kafka/orders/forged"), 1))
    equal(live.response("PUBACK").reasons, [0x87], "PUBACK for an exposed name")
    highwater(world, "map", "delete", "kafka/orders/#")
    produce(world, "orders", "hidden")
    for client in (live, shared, world.resume("offline")):
        expect(client, from_kafka("kafka/orders/eu/1", "kafka/orders", "kafka/orders", "kafka/later/first"))


@case("mapping", faults=True)
def retained_messages_and_wills_follow_the_rules(world):
    for topic in ("one", "two"):
        highwater(world, "map", "set", f"{topic}/#", topic)
    kept = [Message(name, b"kept", retain=True) for name in ("one/a", "two/a", "other")]
    world.connect().publish(*kept)
    reader, will = world.subscriber("two/will"), Message("two/will", b"gone")
    world.connect(will=will).drop()
    expect(reader, [will])
    equal([key for key, _ in stored(world, "two")], ["two/a", "two/will"], "keys of the topic")
    equal(world.kafka().delete_records("one", 1), 1, "log start offset")
    highwater(world, "map", "delete", "one/#", "two/#")
    kept[1] = Message("two/a", b"replaced", retain=True)
    world.connect().publish(kept[1])
    world.cluster.stop()
    world.cluster.start()
    expect(world.subscriber("#"), kept)


@case("mapping", nodes=(3,), processes=True)
def an_unavailable_topic_blocks_only_the_subscriptions_that_can_match_it(world):
    kafka, kept = world.kafka(), Message("up/kept", b"kept", retain=True)
    confluent.result(kafka.admin().create_topics([cka.NewTopic("down", 1, replica_assignment=[[3]])]), "down")
    highwater(world, "map", "set", "down/#", "down")
    world.connect(node=1).publish(Message("down/history"), kept)
    world.session("offline", "up/live", node=1).disconnect()
    world.cluster.kill(3)
    eventually(lambda: world.socket(node=1).connect("probe") == 0, "a failover")
    readers = [world.subscriber("up/#", node=2), world.resume("offline", node=1)]
    world.connect().publish(Message("up/live"))
    expect(readers[0], [kept, Message("up/live")])
    expect(readers[1], [Message("up/live")])
    highwater(world, "map", "set", "more/#", "down")
    world.cluster.start(3)
    reader = world.subscriber("down/#", "more/#", node=2)
    world.connect(node=1).publish(Message("more/new"))
    expect(reader, [Message("more/new")])


@case("mapping", nodes=(1,))
def map_lists_the_rules_in_order_and_rejects_invalid_ones(world):
    for arguments in (["a/#", "old", "--hash", "2"], ["a/b, c/+", "b", "--hash", "3,1"], ["--expose", "kafka", "orders"]):
        assert "replaced" not in highwater(world, "map", "set", *arguments)
    message = highwater(world, "map", "set", "a/#", "a")
    assert "replaced: a/# -> old hash 2" in message, message
    for arguments, code, reason in [
        (["map", "set", "a/#/b", "a"], 2, "not a topic filter"),
        (["map", "set", "#", "all", "--position", "1"], 2, "would never apply"),
        (["map", "set", "b", "orders"], 2, 'exposed as "kafka/orders/#" and store the messages of "b"'),
        (["map", "set", "h/+", "h", "--hash", "3"], 2, "end at level 2"),
        (["map", "delete", "a/#", "missing"], 1, "nothing was deleted"),
        (["config", "set", "mqtt.mapping.rules=a=b"], 1, "is not a rule"),
    ]:
        message = highwater(world, *arguments, code=code)
        assert reason in message, message
    rules = json.loads(highwater(world, "map", "list", "-o", "json"))
    equal([(one["filter"], one["topic"], one["hashed_levels"]) for one in rules],
          [("a/b, c/+", "b", [1, 3]), ("a/#", "a", []), ("kafka/orders/#", "orders", []), (None, MESSAGES, [])], "rules")
