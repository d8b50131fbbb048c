"""Presence records, as mosquitto_sub and a Kafka consumer read them."""

import json
import time

from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.wire import Message

from ..external import program
from .mosquitto import command
from .world import case

TOPIC = "__mqtt_presence"


@case("presence", settings=("mqtt.presence.enable=true",), processes=True)
def every_connection_has_two_records_also_if_its_broker_is_killed(world):
    watch = ("-i", "watcher", "-c", "-x", "600", "-q", "1", "-t", "$presence/dev/#")
    began_ms, expected = time.time() * 1000 - 1, {}
    program(command(world, "sub", *watch, "-E"))

    def connect(name, reason, **options):
        client = world.connect(f"dev/{name}", node=1, **options)
        common = {"client_id": client.client_id, "user": "ANONYMOUS", "broker": 1, "address": "%s:%d" % client.socket.getsockname()}
        expected.setdefault(client.client_id, []).extend([common | {"event": "connected"},
                                                          common | {"event": "disconnected", "reason": reason}])
        return client

    connect("a", "disconnect").disconnect()
    connect("a", "connection_lost").drop()
    connect("a", "taken_over")
    forger = connect("a", "broker_lost")
    forger.send(wire.publish(Message("$presence/dev/a", b"{}"), 1))
    equal(forger.response("PUBACK").reasons, [0x87], "the response to a forged record")
    connect("stored", "broker_lost", clean=False, session_expiry=600, will=Message("w", b"offline"))
    for number in range(20):
        connect(number, "broker_lost")
    world.cluster.kill(1)
    world.cluster.start(1)

    def check(records, reader):
        got = {}
        for key, value in records:
            got.setdefault(key, []).append(json.loads(value))
            assert began_ms <= got[key][-1].pop("time") <= time.time() * 1000, value
        for key in expected:
            equal(got.get(key), expected[key], f"the records of {key} for {reader}")

    count = sum(map(len, expected.values()))
    lines = program(command(world, "sub", *watch, "-R", "-v", "-C", str(count), "-W", "40")).splitlines()
    check((line.removeprefix("$presence/").split(" ", 1) for line in lines), "mosquitto_sub")
    # The watcher has connected twice.
    check(((one.key.decode(), one.value) for one in world.kafka().read(TOPIC, count + 4)), "a Kafka consumer")
