"""Flow control, timers, takeover and protocol errors, packet by packet."""

import struct
import time
from dataclasses import replace

from harness.checks import equal, in_threads, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.raw import Closed
from harness.mqtt.wire import Message

from .world import case

claim = case("protocol")


@claim
def a_repeated_qos_2_publish_is_stored_once_until_its_pubrel(world):
    """rmqtt#456."""
    reader, client = world.subscriber("q"), world.connect()
    first, second = Message("q", b"1", 2), Message("q", b"2", 2)
    client.send(wire.publish(first, 7) + wire.publish(first, 7, dup=True))
    client.response("PUBREC")
    client.response("PUBREC")
    client.send(wire.publish(first, 7, dup=True))
    client.response("PUBREC")
    for reason in (0, 0x92):
        client.send(wire.ack("PUBREL", 7))
        equal(client.response("PUBCOMP").reasons, [reason], "PUBCOMP")
    client.send(wire.publish(second, 7))
    client.response("PUBREC")
    reader.expect([first, second])


@claim
def the_clients_receive_maximum_holds_despite_acks_for_unknown_ids(world):
    """mosquitto#3674. One unacknowledged message does not hold back the others."""
    reader, sent = world.subscriber("f", receive_maximum=3), numbered("f", 50)
    reader.acknowledges = False
    world.connect().publish(*sent)
    got = reader.take(3)
    reader.send(wire.ack("PUBACK", 60_000) + wire.ack("PUBCOMP", 60_001))
    while len(got) < len(sent):
        reader.ping()
        equal(len(reader.messages), 0, "messages beyond the receive maximum")
        reader.send(wire.ack("PUBACK", got[-1].packet_id))
        got.append(reader.next())
    same(got, sent, "messages")


@claim
def a_qos_2_message_counts_until_pubcomp_even_if_it_expires(world):
    """emqx#18176: a message that expires behind the receive maximum is dropped."""
    reader, publisher = world.subscriber("x", receive_maximum=1), world.connect()
    reader.acknowledges = False
    publisher.publish(Message("x", b"first", 2, properties={"expiry": 3}))
    first = reader.next()
    publisher.publish(Message("x", b"expires", properties={"expiry": 1}), Message("x", b"last"))
    reader.send(wire.ack("PUBREC", first.packet_id))
    reader.response("PUBREL")
    time.sleep(3.1)
    reader.ping()
    equal(len(reader.messages), 0, "messages before PUBCOMP")
    reader.acknowledges = True
    reader.send(wire.ack("PUBCOMP", first.packet_id))
    reader.expect([Message("x", b"last")])


@claim
def packet_ids_wrap_around_and_skip_one_that_is_in_flight(world):
    """nats-server#8358."""
    reader, sent = world.subscriber("i"), numbered("i", 66_000)
    reader.acknowledges = False
    world.connect().publish(*sent)
    got = reader.take(1)
    while len(got) < len(sent):
        got.append(reader.next())
        reader.send(wire.ack("PUBACK", got[-1].packet_id))
    same(got, sent, "messages")
    equal([one.packet_id for one in got[1:] if one.packet_id in (0, got[0].packet_id)], [], "reused packet ids")


@claim
def exceeding_the_brokers_receive_maximum_gets_0x93(world):
    client = world.connect()
    limit = client.connack.properties["receive_maximum"]
    client.send(b"".join(wire.publish(Message("f", qos=2), 1 + number) for number in range(limit)))
    for _ in range(limit):
        equal(client.response("PUBREC").reasons, [0], "PUBREC")
    client.send(wire.publish(Message("f", qos=2), limit + 1))
    equal(client.closed_with(), 0x93, "DISCONNECT")


@case("protocol", settings=("mqtt.max.packet.bytes=2000", "mqtt.max.topic.bytes=20"))
def the_configured_packet_and_topic_limits_are_inclusive(world):
    reader, client = world.subscriber("#"), world.connect()
    equal(client.connack.properties["maximum_packet_size"], 2000, "maximum packet size")
    largest = Message("t" * 20, b"x" * 1972)
    equal(len(wire.publish(largest, 1)), 2000, "length of the packet")
    client.publish(largest)
    for version, message, reason in ((5, replace(largest, payload=b"x" * 1973), 0x95),
                                     (5, Message("t" * 21, qos=0), 0x90), (4, Message("t" * 21), None)):
        client = world.connect(version=version)
        client.send(wire.publish(message, 1, version))
        equal((client.closed_with(), list(client.responses)), (reason, []), "DISCONNECT and acknowledgements")
    reader.expect([largest])


def aliased(topic, alias):
    return Message(topic, b"x", properties={"topic_alias": alias})


@claim
def inbound_topic_aliases_are_checked_and_end_with_the_connection(world):
    """nanomq#1782, nanomq#2336."""
    reader, client = world.subscriber("#"), world.connect("device")
    client.publish(aliased("a", 64), aliased("", 64), aliased("b", 64), aliased("", 64))
    # The resolved topic is authorised, not the empty one.
    client.send(wire.publish(aliased("$SYS/x", 1), 1) + wire.publish(aliased("", 1), 2))
    equal([client.response("PUBACK").reasons for _ in range(2)], [[0x87]] * 2, "PUBACK for $SYS")
    for message, reason in ((aliased("", 64), 0x82), (aliased("a", 0), 0x94), (aliased("a", 65), 0x94)):
        client = world.connect("device")
        client.send(wire.publish(message, 1))
        equal(client.closed_with(), reason, f"DISCONNECT for {message}")
    reader.expect([Message(topic, b"x") for topic in "aabb"])


@claim
def outbound_topic_aliases_stay_within_the_clients_maximum(world):
    reader, topics = world.subscriber("#", topic_alias_maximum=2), [f"topic/{one}" for one in "aabbccabcdda"]
    world.connect().publish(*map(Message, topics))
    got, aliases, resolved = reader.take(len(topics)), {}, []
    for one in got:
        alias = one.properties.get("topic_alias")
        assert alias in (None, 1, 2), one
        if alias and one.topic:
            aliases[alias] = one.topic
        resolved.append(one.topic or aliases[alias])
    equal(resolved, topics, "topics")
    assert any(not one.topic for one in got), "no alias was used"


@claim
def a_silent_client_is_closed_after_one_and_a_half_keep_alives_unless_it_is_0(world):
    """rumqttd rejects a keep alive of 0."""
    reader, unlimited = world.subscriber("w", keep_alive=0), world.connect(keep_alive=0)
    begun = time.monotonic()
    silent = world.connect(keep_alive=1, will=Message("w", b"timed out"))
    equal(silent.closed_with(), 0x8D, "DISCONNECT")
    assert time.monotonic() - begun > 1.49, "closed before 1.5 times the keep alive"
    reader.expect([Message("w", b"timed out")])
    unlimited.ping()


@case("protocol", nodes=(1,), alone=True)
def any_packet_restarts_the_keep_alive_timer(world):
    client = world.connect(keep_alive=3)
    for _ in range(11):
        time.sleep(0.5)
        client.send(wire.publish(Message("t", qos=0)))
    client.ping()


@claim
def a_malformed_packet_gets_its_reason_code_and_publishes_the_will(world):
    reader, will = world.subscriber("#"), Message("w", b"gone")
    for name, raw, reason in (
        ("QoS 3", wire.packet(0x36, wire.string("t") + b"\0\1\0"), 0x81),
        ("a length of five bytes", b"\x30\xff\xff\xff\xff\x01", 0x81),
        ("a topic that is not UTF-8", wire.packet(0x30, wire.binary(b"\xff") + b"\0"), 0x81),
        ("a second CONNECT", wire.connect("again"), 0x82),
        ("a session expiry set at DISCONNECT", wire.packet(0xE0, b"\0\5\x11" + struct.pack(">I", 9)), 0x82),
    ):
        client, before = world.connect(will=will), Message("before", name.encode())
        client.send(wire.publish(before, 1) + raw + wire.publish(Message("after"), 2))
        equal(client.closed_with(), reason, f"DISCONNECT for {name}")
        reader.expect([before, will])


@claim
def a_malformed_filter_gets_0x8f_in_version_5_and_closes_in_3_1_1(world):
    client = world.connect()
    equal(client.subscribe("a/#/b", "good", "a+", "$share/group"), [0x8F, 1, 0x8F, 0x8F], "SUBACK")
    client.publish(Message("good"))
    client.expect([Message("good")])
    old = world.connect(version=4)
    old.send(wire.subscribe(["a/#/b"], 0, 1, 4))
    equal((old.closed_with(), list(old.responses)), (None, []), "packets before the end of the connection")


@claim
def a_connect_that_cannot_be_served_gets_its_reason_code(world):
    world.connect("x" * 1024)
    for version, client_id, options, reason in (
        (5, "x" * 8193, {}, 0x85), (5, "a", {"authentication_method": "SCRAM-SHA-256"}, 0x8C),
        (4, "", {"clean": False}, 2),
    ):
        client = world.socket(version)
        equal(client.connect(client_id, **options), reason, f"CONNACK for version {version} with {options}")
        client.closed_with()


@claim
def packets_may_arrive_in_one_write_or_byte_by_byte(world):
    reader, sent = world.subscriber("s"), numbered("s", 3, qos=0, size=150)
    stream = wire.connect("sensor") + b"".join(map(wire.publish, sent)) + wire.DISCONNECT
    for size in (len(stream), 1):
        client = world.socket()
        for start in range(0, len(stream), size):
            client.send(stream[start:start + size])
        equal(client.closed_with(), None, "DISCONNECT")
        reader.expect(sent)


@claim
def bridge_protocol_levels_imply_no_local_and_retain_as_published(world):
    for version in (3, 4):
        bridge = world.subscriber(f"b/{version}", version=version, bridge=True)
        bridge.publish(Message(f"b/{version}", b"own"))
        world.connect().publish(Message(f"b/{version}", b"other", retain=True))
        # `drain` would wait for the bridge's own marker.
        equal(bridge.next(), Message(f"b/{version}", b"other", retain=True), "the first message")


@claim
def overlapping_filters_each_get_every_retained_message(world):
    """rabbitmq-mqtt#154, with a receive maximum of 1."""
    sent = [Message(f"r/{number % 2}/{number}", b"x", retain=True) for number in range(3000)]
    world.connect().publish(*sent)
    world.subscriber("r/#", "r/1/+", receive_maximum=1).expect(sent + sent[1::2], ordered=False)


@claim
def a_subscription_has_no_gap_and_no_overlap_between_retained_and_live(world):
    publisher, readers, count = world.connect(), [], 0

    def subscribe():
        for _ in range(15):
            acknowledged = count
            readers.append((acknowledged, world.subscriber("counter", qos=0), count + 5))

    def publish():
        nonlocal count
        while count < 50_000 and len(readers) < 15:
            publisher.publish(*(Message("counter", b"%d" % (count + one), retain=True) for one in range(1, 6)))
            count += 5

    publisher.publish(Message("counter", b"0", retain=True))
    in_threads([subscribe, publish], 100)
    for acknowledged_before, reader, sent_by_suback in readers:
        got = reader.take(1) + reader.drain()
        # A retained message that is replaced during SUBSCRIBE is left out: its successor arrives live.
        first, is_retained = int(got[0].payload), got[0].retain
        assert acknowledged_before <= first - (not is_retained) <= sent_by_suback, got[0]
        want = [Message("counter", b"%d" % one, 0, is_retained and one == first) for one in range(first, count + 1)]
        same(got, want, "messages")


@claim
def a_takeover_commits_the_old_publishes_and_will_before_the_new_connack(world):
    """emqx#10551, mosquitto#3509: for either clean start, with or without a will delay."""
    reader = world.subscriber("status")
    online, offline = Message("status", b"online", retain=True), Message("status", b"offline", retain=True)
    old = world.connect("device", will=offline)
    for clean, delay, version in ((True, 0, 5), (False, 60, 5), (True, 60, 5), (False, 0, 5), (True, 0, 4)) * 2:
        will = replace(offline, properties={"will_delay": delay})
        new = world.connect("device", version, clean=clean, will=will)
        new.publish(online)
        equal(old.closed_with(), 0x8E if old.version == 5 else None, "DISCONNECT of the old connection")
        reader.expect([Message("status", b"offline"), Message("status", b"online")])
        old = new
    world.subscriber("status").expect([online])


@claim
def exactly_one_of_concurrent_connects_with_one_client_id_survives(world):
    for number in range(10):
        clients, survivors = [world.socket() for _ in range(12)], []
        for client in clients:
            client.send(wire.connect(f"device-{number}"))
        codes = [client.response("CONNACK").reasons[0] for client in clients]
        equal(set(codes) - {0x89}, {0}, "reason codes of CONNACK other than server busy")
        for client in (client for client, code in zip(clients, codes) if code == 0):
            try:
                client.ping()
                survivors.append(client)
            except (Closed, ConnectionError) as closed:
                equal(getattr(closed, "reason", 0x8E), 0x8E, "DISCONNECT")
        equal(len(survivors), 1, "open connections")
