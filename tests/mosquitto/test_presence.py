"""The properties and the end of a replay, and presence. mosquitto has neither feature."""

import json
import subprocess
import time

from clients.cases.external import program
from clients.cases.model import Record
from clients.cases.mqtt.interruptions import ONE_COORDINATOR, lead_everything
from clients.cases.mqtt.mapping import highwater as admin
from clients.cases.mqtt.mosquitto import command
from harness.checks import eventually
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .brokers import highwater

REPLAY = "$replay/earliest,notify/t/#"
END = Message("$replay/end", REPLAY.encode(), 0)
TURN_ON = ("config", "set", "mqtt.presence.enable=true")


def test_a_replayed_message_has_its_time_and_offset_which_a_publisher_cannot_forge(launcher):
    world = highwater(launcher)
    world.connect().publish(Message("t/a", properties={"user": [("$replay.offset", "9"), ("unit", "C")]}))
    timestamp = int(time.time() - 60) * 1_000
    world.kafka().send(Record(b"x", b"t/b", timestamp=timestamp, headers=[("$replay.timestamp", b"1")]))
    first, second, end = program(command(world, "sub", "-t", REPLAY, "-F", "%t %P", "-C", "3", "-W", "20")).splitlines()
    assert first.endswith("$replay.offset:0 $replay.live:false unit:C")
    assert second == (f"t/b $replay.timestamp:{timestamp} $replay.topic:mqtt.messages $replay.partition:0 "
                      "$replay.offset:1 $replay.live:false")
    assert end.strip() == END.topic


def test_the_end_follows_the_history_of_every_partition_even_if_that_is_empty(launcher):
    world = highwater(launcher, {"mqtt.num.partitions": 3}, count=3)
    for version in (4, 5):
        assert world.subscriber(REPLAY, version=version).next() == END
    sent = [one for name in range(10) for one in numbered(f"t/{name}", 50, qos=2)]
    world.connect().publish(*sent, Message("other"))
    reader = world.subscriber(REPLAY)
    history = list(iter(reader.next, END))
    assert sorted(history, key=lambda one: one.topic) == sent
    assert {(one.replay["partition"], one.replay["live"]) for one in history} == {(it, "false") for it in "012"}
    world.connect().publish(Message("t/new"))
    assert reader.next().replay["live"] == "true"


def test_a_resend_has_the_same_properties_and_precedes_the_end(launcher):
    world = highwater(launcher)
    world.connect().publish(*numbered("t", 3))
    reader = world.session("reader")
    reader.acknowledges = False
    reader.subscribe(REPLAY)
    first = reader.take(3)
    reader.disconnect()
    again = list(iter(world.resume("reader").next, END))
    assert [(one.dup, one.replay) for one in again] == [(True, one.replay) for one in first]
    assert [one.replay["offset"] for one in again] == ["0", "1", "2"]


def test_only_messages_that_match_a_replay_and_have_room_get_the_properties(launcher):
    world = highwater(launcher)
    reader = world.subscriber("#", REPLAY, maximum_packet_size=300)
    assert reader.next() == END
    sent = [Message("t", bytes(size), properties={"expiry": 900}) for size in range(100, 280)]
    world.connect().publish(Message("other"), *sent)
    assert reader.next().replay == {}
    got = reader.take(len(sent))
    assert [one.payload for one in got] == [one.payload for one in sent]
    assert (got[0].replay["live"], got[-1].replay) == ("true", {})


def test_sub_names_the_command_that_turns_presence_on(launcher):
    world = highwater(launcher)
    world.connect("lamp", version=4)
    sub = [world.binary, "sub", "$presence/lamp", "-n", "1", "-o", "payload", "--mqtt", world.address()]
    rejected = subprocess.run(sub, capture_output=True, text=True, timeout=30, check=False)
    assert rejected.returncode != 0 and " ".join(TURN_ON) in " ".join(rejected.stderr.split())
    admin(world, *TURN_ON)
    assert json.loads(program(sub))["event"] == "connected"


def follow(reader, online, expected):
    """Applies presence messages to the set `online` until it equals `expected`."""
    while online != expected:
        record = json.loads(reader.next().payload)
        (online.add if record["event"] == "connected" else online.discard)(record["client_id"])


def test_a_subscriber_learns_who_is_online_before_and_after_a_failover(launcher):
    world = highwater(launcher, dict(one.split("=") for one in ONE_COORDINATOR), count=3, faults=True, one_process=False)
    lead_everything(world, 1)
    # More than one page of the list.
    nodes = {f"d/{number}": 1 + number % 3 for number in range(900)}
    for client_id, node in nodes.items():
        world.connect(client_id, node=node)
    admin(world, *TURN_ON)
    early, online = world.connect(node=2), set()
    eventually(lambda: early.subscribe("$presence/d/#") == [1], "node 2 has the setting")
    follow(early, online, set(nodes))
    follow(world.subscriber("$presence/d/#", node=3), set(), set(nodes))
    world.cluster.kill(1)
    survivors = {client_id for client_id, node in nodes.items() if node != 1}
    follow(early, online, survivors)
    late = world.subscriber("$presence/d/#", node=3)
    assert {one.topic for one in late.drain()} == {f"$presence/{one}" for one in survivors}
