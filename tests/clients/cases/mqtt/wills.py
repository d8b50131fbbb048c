"""Wills of stored sessions, the will delay, and the wills of a broker that is killed or isolated."""

import time
from dataclasses import replace

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.mqtt.wire import Message

from .failures import others
from .interruptions import FAILOVER, KILL, ONE_COORDINATOR, RESTART, across, lead_everything
from .world import case

claim = case("wills")
with_processes = case("wills", nodes=(3,), settings=ONE_COORDINATOR, processes=True)


def will(name, delay=None, retain=False):
    return Message(f"w/{name}", b"offline", 1, retain, {} if delay is None else {"will_delay": delay})


def published(world):
    """The names of all wills in the log, sorted."""
    return sorted(one.key.decode().removeprefix("w/") for one in world.kafka().records() if one.value == b"offline")


@claim
def a_takeover_publishes_the_will_unless_it_is_delayed_and_the_session_goes_on(world):
    """emqx#10551, emqx#18582, mosquitto#3509."""
    reader = world.subscriber("w/#")
    for delay in (0, 3600):
        for expiry in (0, 3600):
            for clean in (False, True):
                name = f"delay-{delay}-expiry-{expiry}-clean-{clean}"
                old = world.session(name, session_expiry=expiry, will=will(name, delay))
                goes_on = expiry > 0 and not clean
                world.session(name, clean=clean, present=goes_on).disconnect(session_expiry=0)
                equal(old.closed_with(), 0x8E, "DISCONNECT")
                equal(reader.drain(), [] if delay and goes_on else [will(name)], f"wills for {name}")


@claim
def a_delayed_will_is_published_after_its_delay_unless_the_client_resumes(world):
    """mosquitto#3505, mqtt-lib#154."""
    reader = world.subscriber("w/#")
    world.session("resumes", will=will("resumes", 3)).drop()
    world.resume("resumes").disconnect()
    world.session("normal", will=will("normal", 1)).disconnect()
    world.session("cleaned", will=will("cleaned", 3600)).drop()
    world.session("waits", will=will("waits", 3600)).drop()
    world.connect("cleaned")
    equal(reader.drain(), [will("cleaned")], "wills after a clean start")
    last = world.session("last", will=will("last", 3))
    begun = time.monotonic()
    last.drop()
    equal(reader.next(), will("last"), "the next will")
    assert time.monotonic() - begun > 2.99, "the will was published early"
    # The session outlives its will.
    world.resume("last")
    reader.expect([])


@across("wills", RESTART, KILL, FAILOVER)
def a_will_delay_goes_on(world, interrupt):
    world.session("resumes", node=1, will=will("resumes", 3600))
    world.session("cleaned", node=1, will=will("cleaned", 3600))
    world.session("due", node=1, will=will("due", 2, retain=True)).drop()
    # A CONNACK with a will shows that the coordinator has written what it got earlier.
    world.connect(node=1, will=will("barrier")).disconnect()
    interrupt(world)
    world.resume("resumes")
    world.connect("cleaned")
    equal(world.subscriber("w/due").next().payload, b"offline", "the will")
    equal([name for name in published(world) if name != "barrier"], ["cleaned", "due"], "wills")


@case("wills", settings=ONE_COORDINATOR, faults=True)
def the_wills_of_a_killed_broker_are_published_once_after_its_restart(world):
    world.connect("normal", will=will("normal")).disconnect()
    full = replace(will("stored", retain=True), qos=2, properties={"content_type": "text/plain", "user": [("k", "v")]})
    world.session("stored", will=full)
    for version in (3, 4, 5):
        world.connect(f"clean-{version}", version, will=will(f"clean-{version}", retain=True))
    KILL(world)
    got = {one.topic: one for one in world.subscriber("w/#").take(4)}
    equal(replace(got["w/stored"], retain=True), full, "the will with properties")
    names = ["clean-3", "clean-4", "clean-5", "stored"]
    equal(published(world), names, "wills")
    KILL(world)
    # A will that is due precedes the next CONNACK of its client id.
    for name in (*names, "normal"):
        world.connect(name)
    equal(published(world), names, "wills after a second restart")


@across("wills", KILL, FAILOVER)
def a_will_precedes_the_messages_of_the_next_connection(world, interrupt):
    """Otherwise a retained "offline" would replace the "online" of a device that is back."""
    online = Message("w/device", b"online", retain=True)
    world.session("device", node=1, will=will("device", retain=True)).publish(online)
    interrupt(world)
    world.resume("device", will=will("device", retain=True)).publish(online)
    equal([one.value for one in world.kafka().records()], [b"online", b"offline", b"online"], "values")
    world.subscriber("w/device").expect([online])


def lose_node_1(world, fault):
    """Only the wills of node 1 are published after `fault`, and only once. Returns a client of that node."""
    reader = world.subscriber("w/#", node=2, will=will("reader"))
    survivor = world.session("survivor", node=3, will=will("survivor"))
    lost = world.connect("clean", node=1, will=will("clean"))
    world.session("stored", node=1, will=will("stored", 1))
    fault()
    reader.expect([will("clean"), will("stored")], ordered=False)
    # A new coordinator knows the wills of the other nodes too.
    survivor.drop()
    reader.expect([will("survivor")])
    return lost


def expect_no_repeat_from_node_1(world):
    world.cluster.await_whole()
    # A node that was isolated responds with Server unavailable until it notices that the controller is back.
    eventually(lambda: world.socket(node=1).connect("probe") != 0x88, "node 1 to accept connections", 10)
    world.connect("clean", node=1)
    world.resume("stored", node=1)
    equal(published(world), ["clean", "stored", "survivor"], "wills")


@with_processes
def the_wills_of_a_killed_coordinator_are_published_without_it(world):
    lead_everything(world, 1)
    lose_node_1(world, lambda: world.cluster.kill(1))
    world.cluster.start(1)
    expect_no_repeat_from_node_1(world)


@with_processes
def the_wills_of_a_node_that_restarts_at_once_are_published(world):
    lead_everything(world, 2)
    lose_node_1(world, lambda: (world.cluster.kill(1), world.cluster.start(1)))
    expect_no_repeat_from_node_1(world)


@with_processes
def an_isolated_node_closes_its_connections_and_the_others_publish_their_wills(world):
    def isolate():
        for node in others(1):
            world.cluster.link(f"cut 1 {node}")
            world.cluster.link(f"cut {node} 1")

    lead_everything(world, 2)
    equal(lose_node_1(world, isolate).closed_with(), 0x89, "DISCONNECT")
    world.cluster.link("heal")
    expect_no_repeat_from_node_1(world)


@case("wills", nodes=(1,), faults=True)
def a_restarted_single_node_publishes_its_wills_before_any_new_message(world):
    for number in range(100):
        world.connect(will=will(number, retain=True))
    world.cluster.kill(1)
    world.cluster.start(1)
    online = [replace(will(number, retain=True), payload=b"online") for number in range(100)]
    # Without a client id, the CONNECT needs no session coordinator.
    device = world.socket()
    device.connect("")
    device.publish(*online)
    equal([one.value for one in world.kafka().records()], [b"offline"] * 100 + [b"online"] * 100, "values")
    world.subscriber("w/#").expect(online, ordered=False)


@case("wills", nodes=(3,), settings=ONE_COORDINATOR, processes=True)
def a_killed_nodes_retained_will_is_skipped_if_another_client_has_replaced_the_message(world):
    def online(name):
        return replace(will(name, retain=True), payload=b"online")

    lead_everything(world, 1)
    world.connect(node=2).publish(online("silent"))
    time.sleep(0.01)
    world.connect(node=1, will=will("silent", retain=True))
    for name in ("returns", "absent"):
        world.connect(node=1, will=will(name, retain=True)).publish(online(name))
    world.cluster.kill(1)
    world.connect(node=2).publish(online("returns"))
    eventually(lambda: published(world), "the wills", 40, 1)
    world.subscriber("w/#").expect([online("returns"), will("absent", retain=True), will("silent", retain=True)], ordered=False)


@with_processes
def a_node_that_hung_stores_nothing_of_a_replaced_connection_and_keeps_the_others(world):
    def state(value):
        return Message("state", value, 1, True)

    lead_everything(world, 2)
    moving, staying = world.connect("moving", node=1), world.connect("staying", node=1, will=will("staying"))
    moving.publish(state(b"0"))
    world.cluster.pause(1)
    moving.send(wire.publish(state(b"1"), moving.next_id()))
    staying.send(wire.publish(Message("reading", b"during the pause", 0)))
    moved = world.connect("moving", node=2)
    moved.publish(state(b"1"), state(b"2"))
    moved.disconnect()
    world.cluster.resume(1)
    staying.publish(Message("reading", b"after it", 1))
    world.cluster.await_whole()
    equal([one.value for one in world.kafka().records()], [b"0", b"1", b"2", b"during the pause", b"after it"], "values")
    world.subscriber("state").expect([state(b"2")])


@with_processes
def a_node_that_hung_stores_no_old_retained_value_of_a_device_that_has_a_new_client_id(world):
    def state(value):
        return Message("state", value, 1, True)

    lead_everything(world, 2)
    old = world.connect("old", node=1)
    old.publish(state(b"0"))
    world.cluster.pause(1)
    old.send(wire.publish(state(b"1"), old.next_id()))
    time.sleep(4)
    world.connect("new", node=2).publish(state(b"1"), state(b"2"))
    world.cluster.resume(1)
    world.cluster.await_whole()
    equal([one.value for one in world.kafka().records()], [b"0", b"1", b"2"], "values")
