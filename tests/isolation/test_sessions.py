"""A user stores MQTT sessions up to the limits, or under the client id of another user's device."""

import pytest
from harness.checks import equal
from harness.mqtt.raw import Closed
from harness.mqtt.wire import Message

from .world import GREEDY, OTHER, World, state_limit

STORED = {"clean": False, "session_expiry": 3600}
QUOTA_EXCEEDED = 0x97


def store(world, client_id, filters=()):
    """Stores a session of the greedy user. Returns the reason code with which it is rejected, or 0."""
    client, code = world.mqtt(client_id, **STORED)
    with client.socket:
        try:
            if filters and not code:
                if QUOTA_EXCEEDED in client.subscribe(*filters):
                    return QUOTA_EXCEEDED
        except Closed as closed:
            return closed.reason
    return code


def test_sessions_up_to_the_limit(launcher):
    world = World(launcher, {"mqtt.max.sessions": 200})
    equal([store(world, f"c{number}") for number in range(200)], [0] * 200, "CONNACKs up to the limit")
    with world.others_succeed(64):
        equal({store(world, f"d{number}") for number in range(100)}, {QUOTA_EXCEEDED}, "CONNACKs beyond the limit")
        equal(store(world, "c0"), 0, "CONNACK for an existing session")
    world.expect_named("mqtt_sessions")


@pytest.mark.parametrize("limit_mib", [16, pytest.param(None, marks=pytest.mark.slow)])
def test_large_sessions(launcher, limit_mib):
    world = World(launcher, state_limit(limit_mib << 10) if limit_mib else {"memory.limit": 1 << 30})
    world.acls.allow(GREEDY, "READ", f"mqtt:{GREEDY}/#")
    filters, limit_mib = [f"{GREEDY}/{number}".ljust(65_000, "x") for number in range(16)], limit_mib or world.limit // 2 >> 20
    with world.others_succeed(limit_mib * 5 // 4 + 96):
        # A session has 1 MiB of filters, and a second copy of those whose retained messages it has not read.
        codes = [store(world, f"c{number}", filters if number else filters[:2]) for number in range(limit_mib + 16)]
        equal((set(codes[:limit_mib // 3]), codes[-1]), ({0}, QUOTA_EXCEEDED), "the first and the last reason codes")
        equal(store(world, "c0", filters[:2]), 0, "reason code for an existing session")
    # The filters are charged to the connection and to the stored session, and either can be the one that does not fit.
    reached = [name for name in world.reached_limits() if name in ("mqtt_session_bytes", "mqtt_subscription_bytes")]
    assert reached, "the log names neither kind"
    world.expect_named(reached[-1])


def test_a_session_with_the_client_id_of_an_offline_device(launcher):
    world, message = World(launcher), Message(f"{OTHER}/lamp", b"on", 1)
    with world.others_succeed(64):
        greedy, code = world.mqtt("lamp", **STORED)
        device, device_code = world.mqtt("lamp", OTHER, **STORED)
        equal((code, device_code, device.subscribe(message.topic)), (0, 0, [1]), "CONNACKs and SUBACK")
        greedy.disconnect()
        equal(store(world, "lamp"), 0, "CONNACK while the device is connected")
        device.ping()
        device.disconnect()
        world.mqtt("switch", OTHER)[0].publish(message)
        equal(world.mqtt("lamp", clean=True)[1], 0, "CONNACK of a clean start")
        equal(world.mqtt("lamp", OTHER, **STORED)[0].next().payload, b"on", "the message that waited for the device")
