"""QoS 2 of stored sessions is exactly once, wherever the exchange is interrupted."""

from harness.checks import equal, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from .interruptions import EVERY, across
from .world import case


def stored(world):
    return [(one.key.decode(), one.value) for one in world.kafka().records()]


def exchange(client, raw, name, packet_id):
    """Sends `raw`; returns the reason code of the response, which must have this type and packet id."""
    client.send(raw)
    got = client.response(name)
    equal(got.packet_id, packet_id, f"packet id of {name}")
    return got.reasons[0]


@across("qos 2", *EVERY)
def a_publish_is_stored_once_from_every_step(world, interrupt):
    """rmqtt#456, monster-mq#180, amqtt#401. Each client is named for the last packet before the interruption."""
    steps = ("PUBCOMP", "PUBREC", "PUBREL", "PUBLISH")
    clients = {step: world.session(step, node=1) for step in steps}
    messages, release = {step: Message(step, b"x", 2) for step in steps}, wire.ack("PUBREL", 7)
    for step in steps[:3]:
        equal(exchange(clients[step], wire.publish(messages[step], 7), "PUBREC", 7), 0, "PUBREC")
    equal(exchange(clients["PUBCOMP"], release, "PUBCOMP", 7), 0, "PUBCOMP")
    clients["PUBREL"].send(release)
    clients["PUBLISH"].send(wire.publish(messages["PUBLISH"], 7))
    interrupt(world)
    for step, reasons in zip(steps, ({0x92}, {0}, {0, 0x92}, {0})):
        client = world.resume(step)
        if step in ("PUBLISH", "PUBREC"):
            equal(exchange(client, wire.publish(messages[step], 7, dup=True), "PUBREC", 7), 0, "PUBREC")
        assert (reason := exchange(client, release, "PUBCOMP", 7)) in reasons, f"PUBCOMP {reason:#x} after {step}"
        # The packet id is free again, so the same bytes are a second message.
        equal(exchange(client, wire.publish(messages[step], 7), "PUBREC", 7), 0, "PUBREC")
    equal(sorted(stored(world)), sorted([(step, b"x") for step in steps] * 2), "records")


@across("qos 2", *EVERY)
def a_message_is_delivered_once_from_every_step(world, interrupt):
    """rmqtt#456. Each client is named for the last packet before the interruption."""
    steps, message = ("PUBLISH", "PUBREC", "PUBREL", "PUBCOMP"), Message("t", b"x", 2)
    clients = {step: world.session(step, "t", node=1) for step in steps}
    world.connect().publish(message)
    packet_ids = {}
    for step, client in clients.items():
        client.acknowledges = False
        packet_ids[step] = client.next().packet_id
    for step in steps[2:]:
        exchange(clients[step], wire.ack("PUBREC", packet_ids[step]), "PUBREL", packet_ids[step])
    for step in ("PUBREC", "PUBCOMP"):
        clients[step].send(wire.ack(step, packet_ids[step]))
    interrupt(world)
    # The broker may or may not have seen the last packet from a client.
    allowed = (["PUBLISH"],), (["PUBLISH"], ["PUBREL"]), (["PUBREL"],), (["PUBREL"], [])
    world.connect().publish(Message("t", b"next"))
    for step, outcomes in zip(steps, allowed):
        client, resent = world.resume(step), []
        while (got := wire.decode(client.read_bytes(), 5)).message != Message("t", b"next"):
            equal(got.packet_id, packet_ids[step], f"packet id of {got.name} after {step}")
            assert not got.message or (got.message, got.message.dup) == (message, True), f"{got} after {step}"
            resent.append(got.name)
        assert resent in outcomes, f"resent after {step}: {resent}"


@across("qos 2", *EVERY)
def two_hundred_open_publishes_are_stored_once_and_in_order(world, interrupt):
    """vernemq#496. The last 100 are still on their way."""
    world.session("reader", "t", node=1).disconnect()
    sent, first = numbered("t", 200, 2), world.session("device", version=4, node=1)
    packets = [[wire.publish(one, 1 + number, 4, dup) for number, one in enumerate(sent)] for dup in (False, True)]
    first.send(b"".join(packets[0][:100]))
    for _ in range(100):
        first.response("PUBREC")
    first.send(b"".join(packets[0][100:]))
    interrupt(world)
    second = world.resume("device", version=4)
    for raw, name in ((packets[1], "PUBREC"), ([wire.ack("PUBREL", 1 + number) for number in range(200)], "PUBCOMP")):
        second.send(b"".join(raw))
        equal([second.response(name).packet_id for _ in sent], list(range(1, 201)), f"packet ids of {name}")
    world.resume("reader").expect(sent)
    same(stored(world), [(one.topic, one.payload) for one in sent], "records")


@case("qos 2")
def an_unreleased_packet_id_does_not_hide_another_message(world):
    """A device that lost its own state reuses packet ids, and so does a new session."""
    reader = world.subscriber("#")
    sent = [Message("a", b"1", 2), Message("a", b"2", 2), Message("b", b"2", 2), Message("b", b"2", 2)]
    for message, (clean, present) in zip(sent, ((False, False), (False, True), (False, True), (True, False))):
        client = world.session("device", clean=clean, present=present)
        equal(exchange(client, wire.publish(message, 1), "PUBREC", 1), 0, "PUBREC")
        client.drop()
    reader.expect(sent)
