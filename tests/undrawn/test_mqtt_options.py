"""Properties and reason codes of MQTT 5 that the simulator's clients do not send."""

import struct

from clients.cases.security import scram
from clients.cases.security.mqtt_logins import REAUTHENTICATE, authenticate
from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from mosquitto.brokers import highwater

from .secured import Secured

DIAGNOSTICS = {"reason_string": "because", "user": [("k", "v")]}
UNSPECIFIED_ERROR, PACKET_IDENTIFIER_NOT_FOUND = 0x80, 0x92


def ack(name, packet_id, reason):
    return wire.packet(wire.ack(name, packet_id)[0], struct.pack(">HB", packet_id, reason) + wire.properties(DIAGNOSTICS, 5))


def test_an_acknowledgement_with_an_error_and_properties_ends_the_delivery(launcher):
    world = highwater(launcher)
    reader = world.session("reader", "t", receive_maximum=1)
    reader.acknowledges = False
    world.connect().publish(*(Message("t", b"%d" % number, qos) for number, qos in enumerate((1, 2, 2, 1))))
    # With a Receive Maximum of 1, each message arrives only after the delivery of the last one has ended.
    reader.send(ack("PUBACK", reader.next().packet_id, UNSPECIFIED_ERROR))
    reader.send(ack("PUBREC", reader.next().packet_id, UNSPECIFIED_ERROR))
    third = reader.next()
    equal((third.payload, list(reader.responses)), (b"2", []), "the message after a PUBREC with an error, and no PUBREL")
    reader.send(ack("PUBREC", third.packet_id, 0))
    equal(reader.response("PUBREL").packet_id, third.packet_id, "PUBREL")
    reader.send(ack("PUBCOMP", third.packet_id, PACKET_IDENTIFIER_NOT_FOUND))
    equal(reader.next().payload, b"3", "the last message")
    reader.disconnect()
    resumed = world.resume("reader")
    equal(([it.payload for it in resumed.drain()], list(resumed.responses)), ([b"3"], []), "what is sent again")


def test_a_pubrel_with_an_error_and_properties_releases_the_packet_id(launcher):
    world = highwater(launcher)
    reader, publisher = world.subscriber("t"), world.connect()
    for payload in (b"first", b"second"):
        publisher.send(wire.publish(Message("t", payload, 2), 1))
        publisher.response("PUBREC")
        publisher.send(ack("PUBREL", 1, PACKET_IDENTIFIER_NOT_FOUND))
        equal(publisher.response("PUBCOMP").reasons, [0], "PUBCOMP")
    equal([it.payload for it in reader.drain()], [b"first", b"second"], "the messages")


def test_user_properties_and_a_reason_string_change_no_subscription_or_disconnect(launcher):
    world = highwater(launcher)
    reader, user = world.subscriber("will"), {"user": DIAGNOSTICS["user"]}
    client = world.connect("c", will=Message("will", b"gone"), **user)
    client.send(wire.subscribe(["t"], 1, 1, **user))
    equal(client.response("SUBACK").reasons, [1], "SUBACK")
    client.send(wire.packet(0xA2, struct.pack(">H", 2) + wire.properties(user, 5) + wire.string("t")))
    equal(client.response("UNSUBACK").reasons, [0], "UNSUBACK")
    client.disconnect(**DIAGNOSTICS)
    # A will that is due precedes the next CONNACK of its client id.
    world.connect("c")
    equal(reader.drain(), [], "the wills")


def test_a_client_that_wants_no_problem_information_gets_no_properties_with_an_error(launcher):
    """Source: MQTT 5, section 3.1.2.11.7."""
    client = highwater(launcher).connect(request_problem_information=0)
    client.send(wire.ack("PUBREL", 7) + wire.unsubscribe("none", 8))
    responses = [client.response("PUBCOMP"), client.response("UNSUBACK")]
    equal([(it.reasons, it.properties) for it in responses], [([PACKET_IDENTIFIER_NOT_FOUND], {}), ([0x11], {})], "the responses")


def test_a_client_that_requests_response_information_is_accepted(launcher):
    """The broker need not send any (MQTT 5, section 3.1.2.11.6)."""
    client, request = highwater(launcher).socket(), b"\x02\x19\x01"
    client.send(wire.packet(0x10, wire.string("MQTT") + b"\x05\x02\0\0" + request + wire.string("c")))
    equal(client.response("CONNACK").reasons, [0], "CONNACK")


def test_a_client_authenticates_again_with_user_properties_and_a_reason_string(launcher):
    client = Raw(Secured(launcher).addresses["MQTT"])
    for first_packet, response in [(lambda values: wire.connect("c", **values), "CONNACK"),
                                   (lambda values: wire.auth(REAUTHENTICATE, **values, **DIAGNOSTICS), "AUTH")]:
        equal(authenticate(client, scram.Exchange("SCRAM-SHA-256", "ann"), first_packet), (response, 0), "the login")
