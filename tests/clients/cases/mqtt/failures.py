"""Retained messages, wills and open connections across record deletion, restarts and failovers."""

import threading
from dataclasses import replace

from harness.checks import equal, eventually, in_threads, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message
from harness.process import run

from ..model import Record
from .cross import PROPERTIES, USER
from .kafka import MESSAGES, RETAINED
from .world import case

claim = case("failures", faults=True)
with_processes = case("failures", nodes=(3,), processes=True)


def retain_some(world, node=None):
    """Sets, overwrites and clears retained messages through both protocols; returns those that remain."""
    kept = [Message("kept/properties", b"text", 2, True, PROPERTIES | {"user": USER}),
            *(Message(f"kept/{number}", b"%d" % number, retain=True) for number in range(200))]
    overwritten = [replace(one, retain=True) for one in numbered("kept/overwritten", 2000)]
    client = world.connect(node=node)
    client.publish(Message("kept/cleared", b"x", retain=True), *overwritten)
    world.kafka().send(Record(b"x", b"kept/kafka", [("mqtt.retain", b"1")]))
    client.publish(*kept, Message("kept/cleared", b"", retain=True))
    return [*kept, overwritten[-1], Message("kept/kafka", b"x", retain=True)]


def expect_retained(world, kept, nodes=None):
    for node in nodes or range(1, world.count + 1):
        world.subscriber("kept/#", node=node).expect(kept, ordered=False)


def others(node):
    return [one for one in (1, 2, 3) if one != node]


@claim
def retained_messages_survive_delete_records_and_a_restart(world):
    kept, kafka = retain_some(world), world.kafka()
    end = kafka.watermarks(MESSAGES)[1]
    equal(kafka.delete_records(MESSAGES, end), end, "log start offset")
    expect_retained(world, kept)
    world.cluster.stop()
    world.cluster.start()
    expect_retained(world, kept)


@case("failures", settings=("log.retention.check.interval.ms=100",), faults=True)
def retained_messages_survive_retention_and_kill_9(world):
    kafka = world.kafka()
    kafka.create(1, configs={"retention.ms": "1", "segment.ms": "100"})
    kept, client = retain_some(world), world.connect()
    end = kafka.watermarks(MESSAGES)[1]

    def deleted():
        client.publish(Message("rolls/the/segment"))
        return kafka.watermarks(MESSAGES)[0] >= end

    eventually(deleted, "retention deletes the retained records", 40)
    kafka.alter_topic(MESSAGES, "retention.ms", "-1")
    world.cluster.kill()
    world.cluster.start()
    expect_retained(world, kept)


@claim
def retained_messages_survive_kill_9_right_after_their_acknowledgement(world):
    """nats-server#3745: one value for each topic after the restart."""
    kept = retain_some(world)
    world.cluster.kill()
    world.cluster.start()
    expect_retained(world, kept)


@claim
def a_clean_stop_sends_0x8b_and_publishes_wills(world):
    """One node at a time has a will: the idle nodes must not stop before it is committed."""
    wills = [Message(f"kept/{node}", b"offline", retain=True) for node in range(1, world.count + 1)]
    for node, will in enumerate(wills, 1):
        # After a restart, the will needs partition leaders.
        world.connect().publish(Message("ready"))
        client = world.connect(node=node, will=will)
        world.cluster.stop()
        equal(client.closed_with(), 0x8B, "DISCONNECT")
        world.cluster.start()
    expect_retained(world, wills)


@with_processes
def retained_messages_survive_the_loss_of_each_leader(world):
    world.connect()
    for topic in (RETAINED, MESSAGES):
        world.cluster.await_whole()
        leader = world.kafka().leader(topic)
        kept = retain_some(world) + [Message("kept/round", topic.encode(), retain=True)]
        world.connect().publish(kept[-1])
        world.cluster.kill(leader)
        expect_retained(world, kept, others(leader))
        world.cluster.start(leader)
        expect_retained(world, kept, [leader])


def stream_across(world, fault):
    """Applies `fault` to the leader of `mqtt.messages` while clients of the other nodes publish and read.

    Returns the number of that node.
    """
    world.connect()
    world.cluster.await_whole()
    leader = world.kafka().leader(MESSAGES)
    readers = [world.subscriber("s/#", node=node) for node in others(leader)]
    publishers = [world.connect(node=node) for node in others(leader)]
    sent, flowing, applied = [[], []], threading.Event(), threading.Event()

    def publish(index):
        rounds_left = 5
        while rounds_left:
            some = [Message(f"s/{index}", b"%d" % (len(sent[index]) + one), one % 3) for one in range(20)]
            publishers[index].publish(*some)
            sent[index] += some
            flowing.set()
            rounds_left -= applied.is_set()

    def apply():
        try:
            flowing.wait(40)
            fault(leader)
        finally:
            applied.set()

    in_threads([lambda: publish(0), lambda: publish(1), apply], 100)
    got = [reader.drain() for reader in readers]
    same(got[0], got[1], "messages of the two subscribers")
    same(sorted(got[0], key=lambda one: one.topic), sent[0] + sent[1], "messages of each publisher")
    same([(one.key.decode(), one.value) for one in world.kafka().records()],
         [(one.topic, one.payload) for one in got[0]], "records")
    return leader


@with_processes
def connections_lose_and_repeat_nothing_when_the_leader_is_killed(world):
    world.cluster.start(stream_across(world, world.cluster.kill))


@with_processes
def connections_lose_and_repeat_nothing_when_the_leader_stops(world):
    stream_across(world, world.cluster.stop)


@with_processes
def a_node_that_stops_publishes_its_wills_to_the_others(world):
    reader, client = world.subscriber("w", node=1), world.connect(node=2, will=Message("w", b"gone"))
    world.cluster.await_whole()
    run(world.cluster.binary, "config", "set", "mqtt.drain.will.grace.seconds=1", "-b", world.cluster.bootstrap)
    world.cluster.stop(2)
    equal(client.closed_with(), 0x8B, "DISCONNECT")
    reader.expect([Message("w", b"gone")])


@with_processes
def a_paused_node_learns_of_a_takeover_when_it_resumes(world):
    old = world.connect("device", node=3)
    world.cluster.await_whole()
    world.cluster.pause(3)
    new = world.connect("device", node=1)
    new.publish(Message("t"))
    world.cluster.resume(3)
    # 0x89 if the pause outlasted the node's grace period.
    assert (reason := old.closed_with()) in (0x8E, 0x89), reason
    new.ping()


@with_processes
def without_a_quorum_nothing_is_acknowledged_or_delivered(world):
    world.connect()
    world.cluster.await_whole()
    leader = world.kafka().leader(MESSAGES)
    reader = world.subscriber("#", node=leader)
    publisher = world.connect(node=leader, will=Message("will"))
    for node in others(leader):
        world.cluster.pause(node)
    publisher.send(wire.publish(Message("uncommitted", qos=0)) + wire.publish(Message("uncommitted"), 1))
    for client in (publisher, reader):
        equal((client.closed_with(), [*client.responses, *client.messages]), (0x89, []), "DISCONNECT, other packets")
    equal(world.socket(node=leader).connect("late"), 0x88, "CONNACK")
    for node in others(leader):
        world.cluster.resume(node)
    eventually(lambda: world.socket(node=leader).connect("late") == 0, "the node accepts clients again", 40)
