"""The configurable limits on sessions, subscriptions and messages in flight, and their reason codes."""

from ..model import equal
from . import wire
from .client import numbered
from .interruptions import ONE_COORDINATOR, RESTART
from .wire import Message
from .world import case


@case("limits", settings=(*ONE_COORDINATOR, "mqtt.max.sessions=2"))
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
