"""The `$SYS` topics: current values on subscribe, then the changed ones at an interval."""

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .world import case

PREFIX = "$SYS/broker/"
OFTEN = ("mqtt.sys.interval.ms=100",)


def current(world, node=1):
    """The values that a new subscription gets, by name. The subscriber itself is counted in them."""
    client = world.subscriber(PREFIX + "#", node=node)
    client.ping()
    retained = [one for one in client.messages if one.retain]
    equal({one.qos for one in retained}, {0}, "QoS of the current values")
    client.disconnect()
    return {one.topic.removeprefix(PREFIX): one.payload.decode() for one in retained}


@case("sys", nodes=(1,))
def sys_topics_count_clients_and_messages_and_are_not_stored(world):
    world.session("offline", "other").disconnect()
    reader, publisher = world.subscriber("#", "t"), world.connect()
    eventually(lambda: current(world)["subscriptions/count"] == "3", "three subscriptions")
    before, sent = current(world), numbered("t", 50, size=1_000)
    publisher.publish(*sent)
    equal(reader.take(50), sent, "messages of a subscriber of #")
    after = current(world)
    assert after["version"].startswith("highwater version ") and after["uptime"].endswith(" seconds"), after
    names = ["clients/connected", "clients/disconnected", "clients/total", "publish/messages/received",
             "publish/messages/dropped"]
    equal([int(after[name]) for name in names], [3, 1, 4, 50, 0], f"values of {names}")
    assert int(after["clients/maximum"]) >= 3, after
    for name, least in [("bytes/received", 50_000), ("bytes/sent", 50_000), ("messages/received", 100),
                        ("messages/sent", 100), ("publish/messages/sent", 50)]:
        assert least <= int(after[name]) - int(before[name]) < 2 * least, f"{name}: {before[name]}, {after[name]}"
    equal(len(world.kafka().records()), 50, "records in the log")
    publisher.publish(Message("a", b"1", retain=True), Message("b", b"1", retain=True))
    eventually(lambda: current(world)["retained messages/count"] == "2", "two retained messages")


@case("sys", settings=OFTEN)
def only_changed_sys_values_follow_and_a_resumed_session_gets_them(world):
    topic = PREFIX + "clients/connected"
    watcher = world.session("watcher", node=1)
    watcher.send(wire.subscribe([topic, "$SYS/+/version"], 1, 1, 5))
    equal(sorted((one.topic, one.retain) for one in watcher.take(2)), [(topic, True), (PREFIX + "version", True)],
          "current values")
    world.connect(node=1)
    equal(watcher.next(), Message(topic, b"2", qos=0), "the changed value")
    watcher.disconnect()
    watcher = world.resume("watcher", node=world.count)
    count = 2 if world.count == 1 else 1
    assert Message(topic, b"%d" % count, qos=0) in watcher.take(2), "the values of the new broker"
    watcher.unsubscribe(topic)
    other = world.subscriber(topic, node=world.count)
    world.connect(node=world.count)
    other.take(2)
    watcher.expect([])


@case("sys", nodes=(1,))
def an_expired_retained_message_is_deleted_without_a_subscriber(world):
    world.connect().publish(*(Message(f"e/{expiry}", b"x", 1, True, {"expiry": expiry}) for expiry in (2, 1000)))
    for count in "21":
        eventually(lambda count=count: current(world).get("retained messages/count") == count, f"a count of {count}")
