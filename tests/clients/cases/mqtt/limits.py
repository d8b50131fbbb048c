"""The configurable limits on sessions, subscriptions and messages in flight, and their reason codes."""

import time

from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .interruptions import ONE_COORDINATOR, RESTART
from .world import case


@case("limits", settings=(*ONE_COORDINATOR, "mqtt.max.sessions=2"), faults=True)
def a_stored_session_beyond_the_limit_gets_0x97(world):
    world.session("offline", "t").disconnect()
    world.session("connected", version=4)
    for is_restarted in (False, True):
        for version, code in ((5, 0x97), (4, 3), (3, 3)):
            equal(world.socket(version).connect("third", clean=False, session_expiry=60), code, "CONNACK")
        # Clients without a stored session do not count, and a stored one can be resumed or replaced.
        world.connect(will=Message("w")).publish(Message("t"))
        world.resume("offline").expect([Message("t")])
        world.session("connected", clean=True)
        if not is_restarted:
            RESTART(world)
    world.connect("offline")
    world.session("third")


@case("limits", settings=("mqtt.max.subscriptions=3",))
def a_subscription_beyond_the_limit_gets_0x97(world):
    for version, code in ((5, 0x97), (4, 0x80)):
        client = world.session(name := f"device-{version}", version=version)
        equal(client.subscribe("a", "b", "$share/group/c", "d", "a"), [1, 1, 1, code, 1], "SUBACK")
        client = world.resume(name, version=version)
        equal(client.subscribe("d", "b"), [code, 1], "SUBACK after a resume")
        client.publish(Message("d"), Message("b"))
        equal(client.next(), Message("b"), "the first message")
        client.unsubscribe("a")
        equal(client.subscribe("d"), [1], "SUBACK after UNSUBSCRIBE")


@case("limits", settings=("mqtt.max.inflight.messages=5",))
def messages_beyond_the_in_flight_limit_wait(world):
    readers = [world.session("old", "t", version=4), world.subscriber("t", receive_maximum=100)]
    sent = numbered("t", 50)
    world.connect().publish(*sent)
    for reader in readers:
        reader.acknowledges = False
        got = reader.take(5)
        reader.ping()
        equal(len(reader.messages), 0, "messages beyond the limit")
        reader.acknowledges = True
        reader.acknowledge(*got)
        reader.expect(sent[5:])


@case("limits", settings=("mqtt.receive.maximum=4",))
def a_publish_beyond_the_receive_maximum_gets_0x93(world):
    reader, sent, client = world.subscriber("t"), numbered("t", 5, 2), world.session("device")
    equal(client.connack.properties["receive_maximum"], 4, "receive maximum")
    for number, message in enumerate(sent[:4], 1):
        client.send(wire.publish(message, number))
        equal(client.response("PUBREC").reasons, [0], "PUBREC")
    client.send(wire.publish(sent[4], 5))
    equal((client.closed_with(), list(client.responses)), (0x93, []), "DISCONNECT and acknowledgements")
    reader.expect(sent[:4])


@case("limits", nodes=(1,), settings=("testing.memory.state.bytes=1000000",), alone=True)
def filters_and_shared_groups_beyond_the_memory_get_0x97(world):
    equal(world.connect().subscribe("/" * 1_000, "/" * 3_000), [1, 0x97], "SUBACK")
    client = world.connect()
    codes = [client.subscribe(f"$share/{number}/t")[0] for number in range(100)]
    equal((codes[0], codes[-1]), (1, 0x97), "SUBACK for the first and the last group")


@case("limits", nodes=(1,), settings=("connection.authentication.timeout.ms=500",), alone=True)
def a_connection_without_a_connect_is_closed_after_the_timeout(world):
    begun = time.monotonic()
    world.socket().closed_with()
    assert 0.5 <= time.monotonic() - begun < 9, "not closed after connection.authentication.timeout.ms"


@case("limits", nodes=(1,), settings=(f"mqtt.max.queued.bytes={4 << 20}",))
def a_subscriber_that_stops_reading_a_large_message_is_closed_when_memory_is_short(world):
    firmware = Message("firmware", bytes(8 << 20), retain=True)
    world.connect().publish(firmware)
    watcher = world.subscriber("closed")
    stalled = world.subscriber("firmware", will=Message("closed"))
    watcher.take(1)
    assert world.subscriber("firmware").next() == firmware, "the next reader got another message"
    stalled.drop()


@case("limits", nodes=(1,), settings=("mqtt.max.keep.alive.seconds=2",))
def the_server_keep_alive_replaces_a_longer_one_in_mqtt_5_only(world):
    older = [world.connect(version=version, keep_alive=asked) for version in (3, 4) for asked in (0, 600)]
    for asked in (1, 2):
        equal(world.connect(keep_alive=asked).connack.properties.get("server_keep_alive", asked), asked, "the keep alive")
    limited = [(time.monotonic(), world.connect(keep_alive=asked)) for asked in (600, 0, 3)]
    for begun, client in limited:
        equal(client.connack.properties.get("server_keep_alive"), 2, "Server Keep Alive")
        equal(client.closed_with(), 0x8D, "DISCONNECT")
        assert 2.99 < time.monotonic() - begun < 15, "not closed after 1.5 times the Server Keep Alive"
    for client in older:
        client.ping()


@case("limits", nodes=(1,))
def there_is_no_server_keep_alive_by_default(world):
    for asked in (0, 65_535):
        equal(world.connect(keep_alive=asked).connack.properties.get("server_keep_alive"), None, "Server Keep Alive")


@case("limits", nodes=(1,), settings=("connection.authentication.timeout.ms=120000",))
def silent_and_half_sent_connections_do_not_delay_a_connect(world):
    world.connect()
    # Nothing, a part of the fixed header, and all but the last byte.
    for sent_len in (0, 1, -1):
        stalled = [(world.socket(), wire.connect(world.name())) for _ in range(1_000)]
        for client, packet in stalled:
            client.send(packet[:sent_len])
        begun = time.monotonic()
        # Enough to reach every core.
        for _ in range(8):
            world.connect()
        assert time.monotonic() - begun < 5, f"CONNECT waited for connections that sent packet[:{sent_len}]"
        # The slow clients were not closed to make room.
        for client, packet in stalled[::100]:
            client.send(packet[sent_len:])
            equal(client.response("CONNACK").reasons, [0], "CONNACK of a slow client")
        for client, _ in stalled:
            client.drop()
