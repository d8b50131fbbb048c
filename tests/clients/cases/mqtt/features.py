"""MQTT features as paho-mqtt uses them. With three nodes, consecutive clients are on different nodes."""

import time
from dataclasses import replace

from harness.checks import equal, same
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .paho import Paho, wait
from .world import case

claim = case("paho-mqtt")
PROPERTIES = {"payload_format": 1, "content_type": "text/plain; ü", "response_topic": "reply/to",
              "correlation_data": b"\0\xff\xfe\0",
              "user": [("b", "1"), ("a", "2"), ("b", "1"), ("", ""), ("é", "😀")]}


def subscriber(world, topic_filter, qos=2, **options):
    client = Paho(world, **options)
    equal(client.subscribe(topic_filter, qos), qos, "granted QoS")
    return client


@claim
def every_version_gets_the_lower_of_the_published_and_the_granted_qos(world):
    readers = [(subscriber(world, "q", qos, version=version), qos) for version in (3, 4, 5) for qos in range(3)]
    for version in (3, 4, 5):
        publisher = Paho(world, version=version)
        for qos in range(3):
            sent = numbered("q", 25, qos)
            publisher.publish(*sent)
            for reader, granted in readers:
                reader.expect([replace(one, qos=min(qos, granted)) for one in sent])


@claim
def wildcards_match_whole_levels_and_no_dollar_topic(world):
    topics = ["a", "a/", "a/b", "a/b/c", "a//c", "/a", "/", "A/b", "ab", "$app/b", "ü/ 😀"]
    matches = {"#": [one for one in topics if one != "$app/b"], "a/#": topics[:5], "+": ["a", "ab"],
               "a/+": ["a/", "a/b"], "a/+/c": ["a/b/c", "a//c"], "+/b": ["a/b", "A/b"], "/+": ["/a", "/"],
               "$app/#": ["$app/b"], "+/+/+/#": ["a/b/c", "a//c"], "ü/+": ["ü/ 😀"], "a/b": ["a/b"]}
    live = {one: subscriber(world, one) for one in matches}
    Paho(world).publish(*(Message(one, b"x", retain=True) for one in topics))
    for topic_filter, names in matches.items():
        live[topic_filter].expect([Message(one, b"x") for one in names])
        subscriber(world, topic_filter).expect([Message(one, b"x", retain=True) for one in names], ordered=False)


@claim
def overlapping_filters_give_one_copy_with_the_highest_qos_and_all_identifiers(world):
    reader, publisher = Paho(world), Paho(world)
    for topic_filter, qos, identifier in (("o/#", 0, 1), ("o/+", 2, 268_435_455), ("o/x", 1, None), ("p", 2, 9)):
        reader.subscribe(topic_filter, qos, identifier)
    publisher.publish(Message("o/x", b"1", 2))
    got = reader.next()
    equal((got.qos, sorted(got.properties["subscription_ids"])), (2, [1, 268_435_455]), "QoS and identifiers")
    # The same filter again replaces the subscription.
    reader.subscribe("o/+", 1, 7)
    equal(reader.unsubscribe("o/#"), [0], "UNSUBACK")
    publisher.publish(Message("o/x", b"2", 2))
    reader.expect([Message("o/x", b"2", 1, properties={"subscription_ids": [7]})])


@claim
def unsubscribe_ends_delivery_and_reports_an_unknown_filter(world):
    reader = subscriber(world, "u/+")
    equal([reader.unsubscribe(one) for one in ("u/x", "u/+", "u/+")], [[0x11], [0], [0x11]], "UNSUBACK")
    Paho(world).publish(Message("u/x"))
    reader.expect([])


@claim
def no_local_withholds_only_the_clients_own_messages(world):
    one, other = Paho(world), subscriber(world, "n")
    one.subscribe("n", noLocal=True)
    one.publish(Message("n", b"own"))
    other.publish(Message("n", b"other"))
    one.expect([Message("n", b"other")])
    other.expect([Message("n", b"own"), Message("n", b"other")])


@claim
def retain_as_published_keeps_the_flag_of_live_messages(world):
    plain, keeping = subscriber(world, "r"), Paho(world)
    keeping.subscribe("r", retainAsPublished=True)
    sent = [Message("r", b"1", retain=True), Message("r", b"2"), Message("r", b"", retain=True)]
    Paho(world).publish(*sent)
    keeping.expect(sent)
    plain.expect([replace(one, retain=False) for one in sent])


@claim
def retain_handling_sends_always_only_if_new_or_never(world):
    """rumqtt#683, rumqtt#1069: a later subscription must not resend retained messages to others."""
    publisher, bystander = Paho(world), subscriber(world, "h")
    retained, live = Message("h", b"retained", retain=True), Message("h", b"live")
    publisher.publish(retained)
    for handling, counts in ((0, (1, 1)), (1, (1, 0)), (2, (0, 0))):
        reader = Paho(world)
        for count in counts:
            reader.subscribe("h", retainHandling=handling)
            publisher.publish(live)
            reader.expect([retained] * count + [live])
    bystander.expect([Message("h", b"retained")] + [live] * 6)


@claim
def a_retained_message_is_replaced_and_cleared_and_keeps_its_properties(world):
    kept = Message("k/kept", b"new", 1, True, PROPERTIES)
    Paho(world).publish(Message("k/kept", b"old", 1, True), kept, Message("k/kept", b"not retained"),
                        Message("k/qos0", b"0", 0, True), Message("k/cleared", b"old", 1, True),
                        Message("k/cleared", b"", 1, True))
    subscriber(world, "k/#").expect([kept, Message("k/qos0", b"0", 0, True)], ordered=False)
    subscriber(world, "k/kept", 0, version=4).expect([Message("k/kept", b"new", 0, True)])
    reader = Paho(world)
    reader.subscribe("k/kept", identifier=5)
    reader.expect([replace(kept, properties=PROPERTIES | {"subscription_ids": [5]})])


@claim
def properties_reach_version_5_unchanged_and_are_left_out_for_older_versions(world):
    new, old = subscriber(world, "p"), subscriber(world, "p", version=4)
    sent = [Message("p", b"text", properties=PROPERTIES), Message("p", properties={"payload_format": 0}),
            Message("p", properties={"correlation_data": b"", "content_type": ""}), Message("p", bytes(range(256)))]
    Paho(world).publish(*sent)
    new.expect(sent)
    old.expect([replace(one, properties={}) for one in sent])


@claim
def a_response_reaches_the_requester_with_its_correlation_data(world):
    responder, requester = subscriber(world, "service"), subscriber(world, "responses/1")
    requester.publish(Message("service", b"ping", properties={"response_topic": "responses/1",
                                                              "correlation_data": b"\0\1\xff"}))
    asked = responder.next().properties
    responder.publish(Message(asked.pop("response_topic"), b"pong", properties=asked))
    requester.expect([Message("responses/1", b"pong", properties={"correlation_data": b"\0\1\xff"})])


@claim
def expiry_counts_down_and_removes_a_retained_message(world):
    """rmqtt#513."""
    begun = time.time()
    Paho(world).publish(Message("e/short", b"x", 1, True, {"expiry": 1}),
                        Message("e/long", b"x", 1, True, {"expiry": 1000}))
    time.sleep(2.1)
    reader = subscriber(world, "e/#")
    got = reader.next()
    equal(got.topic, "e/long", "the retained message")
    assert 1000 - (time.time() - begun) <= got.properties["expiry"] <= 998, got
    reader.expect([])


@claim
def a_message_above_the_clients_maximum_packet_size_is_skipped(world):
    """mosquitto#3503, emqx#18176: a packet of exactly the maximum is sent, and later ones follow."""
    reader = subscriber(world, "m", maximum_packet_size=100, receive_maximum=1)
    # Fixed header 2, topic 3, packet id 2, property length 1.
    fits, too_large = Message("m", b"x" * 92), Message("m", b"x" * 93)
    Paho(world).publish(too_large, fits, too_large, too_large, Message("m", b"last"))
    reader.expect([fits, Message("m", b"last")])


@claim
def a_will_is_published_unless_the_client_disconnects_normally(world):
    reader = subscriber(world, "w/#")
    Paho(world, will=Message("w/normal", b"gone")).disconnect()
    will = Message("w/dropped", b"gone", 2, True, PROPERTIES)
    Paho(world, will=will).drop()
    reader.expect([replace(will, retain=False)])
    Paho(world, will=Message("w/asked", b"gone")).disconnect(0x04)
    reader.expect([Message("w/asked", b"gone")])
    for version in (3, 4):
        Paho(world, version=version, will=Message("w/old", b"\0\xff", 0)).drop()
        reader.expect([Message("w/old", b"\0\xff", 0)])
    subscriber(world, "w/#").expect([will])


@claim
def a_will_delay_ends_with_the_session(world):
    """mosquitto#3505: with session expiry 0 the will is published at once."""
    reader = subscriber(world, "w")
    Paho(world, will=Message("w", b"gone", properties={"will_delay": 3600})).drop()
    reader.expect([Message("w", b"gone")])


@claim
def a_second_connection_takes_over_the_client_id_without_its_subscriptions(world):
    first = subscriber(world, "t", client_id="device")
    second = Paho(world, "device")
    equal(wait(first.ends), True, "the first connection got DISCONNECT")
    Paho(world).publish(Message("t"))
    second.expect([])


@claim
def an_empty_client_id_gets_a_unique_one(world):
    clients = [Paho(world, "") for _ in range(6)]
    equal(len({one.connack["assigned_client_id"] for one in clients} - {""}), 6, "distinct assigned client ids")
    clients += [Paho(world, "", version=4) for _ in range(2)]
    for one in clients:
        one.publish(Message("still/connected"))


@claim
def the_connack_announces_the_limits_and_accepts_the_session_expiry(world):
    client = Paho(world, clean=False, session_expiry=3600, login=("user", "password"))
    # What an absent property means.
    implied = {"session_expiry": 3600, "shared_available": 1}
    equal((client.code, implied | client.connack),
          (0, implied | {"receive_maximum": 1024, "topic_alias_maximum": 64, "maximum_packet_size": 48 << 20}),
          "CONNACK")


@claim
def a_shared_subscription_is_granted_in_every_version(world):
    members, sent = [subscriber(world, f"$share/v{one}/t/+", version=one) for one in (3, 4, 5)], numbered("t/1", 30, 2)
    Paho(world).publish(*sent)
    for member in members:
        same(member.take(len(sent)), sent, "messages")


@claim
def a_rejected_publish_gets_its_reason_code_and_is_not_stored(world):
    client, longest = Paho(world), "t" * 65_535
    sent = [Message("$SYS/x"), Message("$share/g/t"), Message("/" * 201), Message(longest)]
    equal(client.try_publish(*sent), [0x87, 0x87, 0x90, 0], "reason codes of PUBACK")
    equal([one.key for one in world.kafka().records()], [longest.encode()], "stored keys")
