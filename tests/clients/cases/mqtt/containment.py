"""What one session, will or topic must not do to the others."""

import json

from harness.checks import equal
from harness.mqtt.wire import Message

from .kafka import MESSAGES
from .mapping import highwater
from .world import case

claim = case("containment", nodes=(1,))


@claim
def a_will_whose_topic_cannot_be_created_delays_no_other_will(world):
    world.connect()
    # More partitions than a topic may have.
    highwater(world, "config", "set", "mqtt.num.partitions=20000")
    highwater(world, "map", "set", "bad/#", "a.b")
    reader, wills = world.subscriber("#"), [Message(f"ok/{number:02}", b"offline", 1) for number in range(20)]
    world.connect(will=Message("bad/a", b"offline", 1)).drop()
    for will in wills:
        world.connect(will=will).drop()
    equal(sorted(reader.take(len(wills)), key=lambda one: one.topic), wills, "wills")
    highwater(world, "map", "delete", "bad/#")
    equal(reader.next().topic, "bad/a", "the will that waited")


@claim
def a_repeated_subscribe_gets_the_retained_message_after_the_backlog(world):
    world.session("device", "state", qos=1).disconnect()
    backlog = [Message("state", b"%d" % number, 1, True) for number in range(300)]
    world.connect().publish(*backlog, Message("state", b"newest", 0, True))
    device = world.resume("device", "state", qos=1, receive_maximum=1)
    equal([one.payload for one in device.take(301)], [one.payload for one in backlog] + [b"newest"], "payloads")
    equal(device.drain(), [], "further messages")


@claim
def a_retained_message_is_not_delivered_while_its_name_is_exposed(world):
    world.connect().publish(Message("kafka/orders/k", b"old", 1, True), Message("other", b"kept", 1, True))
    highwater(world, "topic", "create", "orders")
    highwater(world, "map", "set", "--expose", "kafka", "orders")
    reader = world.subscriber("#")
    equal([one.topic for one in reader.take(1) + reader.drain()], ["other"], "retained messages")


@case("containment", nodes=(1,), faults=True)
def an_operator_can_skip_a_corrupt_record_that_blocks_the_retained_messages(world):
    def skip(before, code=0):
        return highwater(world, "topic", "skip-retained", MESSAGES, "-p", "0", "--before", before, "--yes", code=code)

    first, last = Message("a", b"first", retain=True), Message("b", b"last", retain=True)
    world.session("offline", "b").disconnect()
    world.connect().publish(first)
    equal(world.subscriber("#").next(), first, "the retained message")
    # These follow the last checkpoint of the copy, so it reads them again after a restart.
    for payload in (b"to be corrupted", *[bytes(100_000)] * 3):
        world.connect().publish(Message("other", payload))
    assert "nothing to skip" in skip("2")
    world.cluster.stop()
    [segment] = [one for one in world.directory.glob(f"**/{MESSAGES}-0/*") if b"to be corrupted" in one.read_bytes()]
    segment.write_bytes(segment.read_bytes().replace(b"to be corrupted", b"now it is wrong"))
    world.cluster.start()
    world.connect().publish(last)
    waiting = world.subscriber("#")
    assert "ends at offset 6" in skip("7", code=1)
    equal(skip("2"), f"skipped offsets [1, 2) of {MESSAGES}-0\n", "output")
    equal(waiting.take(2), [first, last], "retained messages")
    highwater(world, "topic", "delete-records", MESSAGES, "-p", "0", "--before", "2", "--yes")
    equal(world.resume("offline").next().payload, b"last", "the backlog")


@case("containment", nodes=(1,), settings=["memory.limit=512MiB"], slow=True)
def stored_sessions_do_not_bypass_the_limit_on_filter_levels(world):
    # While one of these sessions is connected, its filter needs 25 MB.
    names = [f"deep-{number}" for number in range(24)]
    for name in names:
        world.session(name, name + "/" * 64_000, qos=1).disconnect()
    sessions = json.loads(highwater(world, "session", "list", "-o", "json"))
    equal(len(sessions), len(names), "listed sessions")
    reasons = [world.socket().connect(name, clean=False, session_expiry=3600) for name in names]
    equal(set(reasons), {0, 0x97}, "reason codes of CONNACK")
    assert reasons.count(0) <= 18, f"{reasons.count(0)} sessions were resumed"
