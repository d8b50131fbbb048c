"""`highwater session`: the stored sessions of a cluster, with their backlogs."""

import json

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .kafka import MESSAGES
from .mapping import highwater
from .world import case


def described(world, client_id, *fields):
    [session] = json.loads(highwater(world, "session", "describe", client_id, "-o", "json"))
    return [session[field] for field in fields]


@case("session command")
def session_describe_counts_the_backlog_and_delete_ends_the_session(world):
    highwater(world, "map", "set", "a/mapped", "mapped")
    world.session("offline", "a/#", "a/+", node=world.count).disconnect()
    will = Message("will", b"gone")
    online = world.session("online", "b", qos=1, receive_maximum=3, will=will, node=1)
    online.acknowledges = False
    reader = world.subscriber("will")
    reader.publish(*numbered("a/1", 10), *numbered("a/mapped", 5), *numbered("a/skipped", 4, qos=0), *numbered("b", 7))
    online.take(3)
    fields = ["state", "broker", "backlog", "backlog_is_exact", "in_flight", "has_will", "deleted_offsets"]
    equal(described(world, "offline", *fields), ["offline", world.count, 15, True, 0, False, 0], "the offline session")
    eventually(lambda: described(world, "online", *fields) == ["connected", 1, 4, True, 3, True, 0], "a snapshot")
    rows = [line.split()[:7] for line in highwater(world, "session", "list").splitlines()[1:]]
    equal(rows, [["offline", "ANONYMOUS", "offline", str(world.count), "2", "0", "15"],
                 ["online", "ANONYMOUS", "connected", "1", "1", "3", "4"]], "rows of the list")
    world.kafka().delete_records(MESSAGES, 6)
    equal(described(world, "offline", "backlog", "deleted_offsets"), [9, 6], "backlog and deleted offsets")

    highwater(world, "session", "delete", "--yes", "offline", "online")
    equal((online.closed_with(), reader.next()), (0x98, will), "DISCONNECT and will")
    for verb in ("describe", "delete"):
        assert "no stored session" in highwater(world, "session", verb, "offline", code=1)
    world.session("online", present=False)


@case("session command", nodes=(1,), settings=("mqtt.sessions.topic.num.partitions=2",))
def session_list_has_every_session_of_several_pages_once(world):
    client_ids = [f"{number:04}".ljust(1_000, "-") for number in range(2_400)]
    for start in range(0, len(client_ids), 200):
        clients = [world.socket() for _ in range(200)]
        for client, client_id in zip(clients, client_ids[start:]):
            client.send(wire.connect(client_id, clean=False, session_expiry=3600))
        for client in clients:
            equal(client.response("CONNACK").reasons, [0], "CONNACK")
            client.socket.close()
    listed = [one["client_id"] for one in json.loads(highwater(world, "session", "list", "-o", "json"))]
    equal(listed, client_ids, "client ids")
