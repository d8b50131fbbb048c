"""Shared subscriptions. With three nodes, consecutive members are on different nodes."""

import select
import time
from dataclasses import replace

from harness.checks import equal, same
from harness.mqtt import wire
from harness.mqtt.client import LIMIT_S, without_repeats
from harness.mqtt.wire import Message

from .cross import keyed
from .interruptions import EVERY, FAILOVER, KILL, ONE_COORDINATOR, across, lead_everything
from .kafka import ANY_PARTITION, MESSAGES
from .sessions import NO_LOCAL, end_signal, ids
from .world import case

claim = case("shared")
GROUP = "$share/workers/jobs/+"


def next_of_any(members):
    """The next message that one of the members gets, with the index of that member."""
    while True:
        for index, member in enumerate(members):
            while not member.messages and len(member.buffer) >= (wire.packet_len(member.buffer) or 1 << 30):
                member.pump()
            if member.messages:
                return index, member.next()
        readable = select.select([member.socket for member in members], [], [], LIMIT_S)[0]
        assert readable, f"no member got a message within {LIMIT_S} s"
        next(member for member in members if member.socket is readable[0]).pump()


def shares(world, members, count=0):
    """The messages of each member: at least `count` in total, and all that precede a marker sent to the group.

    Markers are published until every member has one, so a member that gets no turn fails the case.
    """
    got, unmarked, publisher = [[] for _ in members], set(range(len(members))), world.connect()
    for _ in range(count):
        index, message = next_of_any(members)
        got[index].append(message)
    for number in range(10 * len(members)):
        marker = f"jobs/marker-{publisher.client_id}-{number}"
        publisher.publish(Message(marker))
        while (one := next_of_any(members))[1].topic != marker:
            got[one[0]].append(one[1])
        unmarked.discard(one[0])
        if not unmarked:
            return [[one for one in share if not one.topic.startswith("jobs/marker-")] for share in got]
    raise AssertionError(f"members that got none of {10 * len(members)} markers: {unmarked}")


def in_order(messages):
    return sorted(messages, key=lambda one: int(one.payload))


def jobs(count, qos=1):
    return [Message(f"jobs/{number % 7}", b"%d" % number, qos) for number in range(count)]


def holding(world, member, *messages):
    """Gives the messages to `member`, the only one of its group, which does not acknowledge them."""
    member.acknowledges = False
    world.connect().publish(*messages)
    return member.take(len(messages))


@claim
def each_message_goes_to_one_member_of_each_group(world):
    members = [world.subscriber(GROUP, version=version) for version in (5, 4, 5, 3)] + [world.session("stored", GROUP)]
    # A group is its name and its filter.
    others = [world.subscriber(one) for one in ("$share/audit/jobs/+", "$share/workers/jobs/#", "jobs/+")]
    sent = [replace(one, qos=number % 3) for number, one in enumerate(jobs(600))]
    world.connect().publish(*sent, Message("unrelated"))
    for other in others:
        same(other.take(len(sent)), sent, f"messages of {other.client_id}")
    got = shares(world, members, len(sent))
    same(in_order(sum(got, [])), sent, "messages of the group")
    for share in got:
        same(share, in_order(share), "order within a member")
        assert len(share) >= 60, f"uneven shares: {[len(one) for one in got]}"


@claim
def members_may_outnumber_the_partitions_of_kafka_records(world):
    """tbmq#255."""
    kafka, sent = world.kafka(), jobs(300)
    kafka.create(2)
    members = [world.subscriber(GROUP) for _ in range(5)]
    equal({partition for partition, _ in kafka.send(*keyed(sent, ANY_PARTITION))}, {0, 1}, "partitions")
    got = shares(world, members, len(sent))
    same(in_order(sum(got, [])), sent, "messages of the group")
    assert all(got), f"a member got nothing: {[len(one) for one in got]}"


@claim
def a_member_has_its_own_options_and_gets_no_retained_messages(world):
    world.connect().publish(Message("jobs/early", b"x", retain=True))
    member = world.connect()
    member.send(wire.subscribe([GROUP], 1, 1, subscription_ids=[7]))
    equal(member.response("SUBACK").reasons, [1], "SUBACK")
    # An ordinary subscription of the same client gives a copy of its own.
    member.subscribe("jobs/1", qos=2)
    member.publish(Message("jobs/1", b"x", 2))
    equal(sorted(shares(world, [member], 2)[0], key=lambda one: one.qos),
          [Message("jobs/1", b"x", 1, properties={"subscription_ids": [7]}), Message("jobs/1", b"x", 2)], "messages")
    member.send(wire.subscribe([GROUP], 1 | NO_LOCAL, 9))
    equal(member.closed_with(), 0x82, "DISCONNECT for no-local")


@claim
def a_member_at_its_receive_maximum_does_not_hold_back_the_group(world):
    slow, sent = world.subscriber(GROUP, receive_maximum=2), jobs(300)
    holding(world, slow, *sent[:2])
    fast = world.subscriber(GROUP)
    world.connect().publish(*sent[2:])
    same(fast.take(298), sent[2:], "messages of the other member")


@claim
def qos_1_in_flight_moves_when_a_session_ends_and_qos_2_does_not(world):
    """emqx#9094, emqx#12257, mosquitto#2662, vernemq#751: by a lost connection, by expiry and by a clean start."""
    watcher, sent = world.subscriber("ended/#"), [replace(one, qos=1 + n % 2) for n, one in enumerate(jobs(30))]
    for name, expiry in (("lost", 0), ("expired", 1), ("cleaned", 3600)):
        leaving = world.session(name, GROUP, session_expiry=expiry, receive_maximum=6, will=end_signal(name))
        holding(world, leaving, *sent[:6])
        world.connect().publish(*sent[6:])
        staying = world.subscriber(GROUP)
        leaving.drop()
        if name == "cleaned":
            world.connect(name)
        equal(watcher.next().topic, f"ended/{name}", "the will")
        same(in_order(shares(world, [staying], 27)[0]), sent[:6:2] + sent[6:], f"messages after {name}")
        staying.unsubscribe(GROUP)


@claim
def messages_in_flight_stay_with_a_session_that_is_offline_or_taken_over(world):
    """emqx#8527."""
    sent = [replace(one, qos=1 + number % 2) for number, one in enumerate(jobs(30))]
    first = world.session("device", GROUP, receive_maximum=4)
    in_flight = holding(world, first, *sent[:4])
    other = world.subscriber(GROUP)
    second = world.resume("device", receive_maximum=4)
    second.acknowledges = False
    equal(ids(second.take(4)), ids(in_flight), "payloads and packet ids after the takeover")
    world.connect().publish(*sent[4:20])
    second.disconnect()
    world.connect().publish(*sent[20:])
    same(in_order(shares(world, [other], 26)[0]), sent[4:], "messages of the other member")
    got = shares(world, [world.resume("device"), other], 4)
    equal((ids(got[0]), got[1]), (ids(in_flight), []), "messages after the resume")


@claim
def a_group_ends_with_its_last_member(world):
    for leave in (lambda one: one.unsubscribe(GROUP), lambda one: one.disconnect(session_expiry=0)):
        leave(world.session(name := world.name(), GROUP))
        # The CONNACK follows the end of the earlier connection.
        world.connect(name).publish(Message("jobs/1", b"without a group"))
        member = world.subscriber(GROUP)
        equal(shares(world, [member]), [[]], "messages of the new group")
        member.unsubscribe(GROUP)


@across("shared", *EVERY)
def a_group_of_offline_members_keeps_its_position(world, interrupt):
    sent = [replace(one, qos=number % 3) for number, one in enumerate(jobs(300))]
    for name in "ab":
        world.session(name, GROUP, node=1).disconnect()
    world.connect().publish(*sent[:150])
    interrupt(world)
    world.connect().publish(*sent[150:])
    got = shares(world, [world.resume(name) for name in "ab"], 200)
    same(in_order(sum(got, [])), [one for one in sent if one.qos], "messages of the group")


@across("shared", KILL, FAILOVER)
def a_busy_group_loses_nothing_and_repeats_no_qos_2_message(world, interrupt):
    sent = [replace(one, qos=1 + number % 2) for number, one in enumerate(jobs(600))]
    members = [world.session(name, GROUP, node=1, receive_maximum=10) for name in "abc"]
    world.connect().publish(*sent)
    # A receiver recognises a QoS 2 message that is sent again by its packet id and DUP.
    got = [next_of_any(members) for _ in range(200)]
    known = {(index, one.packet_id, one.payload) for index, one in got}
    interrupt(world)
    members, payloads = [world.resume(name) for name in "abc"], {one.payload for _, one in got}
    later = []
    while len(payloads) < len(sent):
        later.append(next_of_any(members))
        payloads.add(later[-1][1].payload)
    later += [(index, one) for index, share in enumerate(shares(world, members)) for one in share]
    got += [(index, one) for index, one in later if not (one.dup and (index, one.packet_id, one.payload) in known)]
    same(in_order(without_repeats(one for _, one in got)), sent, "messages of the group")
    same(in_order(one for _, one in got if one.qos == 2), sent[1::2], "QoS 2 messages")


@case("shared", nodes=(3,), settings=ONE_COORDINATOR, processes=True)
def the_other_members_take_over_from_a_member_whose_node_is_killed(world):
    """That node also dispatches for the group. The other members stay connected."""
    lead_everything(world, 1)
    sent = jobs(60)
    holding(world, world.subscriber(GROUP, node=1, receive_maximum=5), *sent[:5])
    members = [world.subscriber(GROUP, node=node) for node in (2, 3)]
    world.connect(node=2).publish(*sent[5:30])
    world.cluster.kill(1)
    world.connect().publish(*sent[30:])
    got = []
    while len(without_repeats(got)) < len(sent):
        got.append(next_of_any(members)[1])
    same(in_order(without_repeats(got)), sent, "messages of the other members")


BY_NAME = ("mqtt.shared.by.name.groups=other,work*",)


def owners_of_names(members, sent):
    """Receives `sent`, and checks that each topic name reaches one member in order. Returns that member's index by name."""
    got = [next_of_any(members) for _ in sent]
    owners = {one.topic: index for index, one in got}
    for name, owner in owners.items():
        same([one for one in got if one[1].topic == name], [(owner, one) for one in sent if one.topic == name], name)
    return owners


@case("shared", settings=BY_NAME)
def a_group_by_name_moves_only_the_names_of_a_member_that_joins(world):
    sent = [Message(f"jobs/{number % 40}", b"%d" % number, 1) for number in range(200)]
    members, owners = [world.subscriber(GROUP, receive_maximum=3)], []
    for _ in range(2):
        members.append(world.subscriber(GROUP))
        world.connect().publish(*sent)
        owners.append(owners_of_names(members, sent))
    equal(set(owners[1].values()), {0, 1, 2}, "members with a name")
    equal({new for name, new in owners[1].items() if new != owners[0][name]}, {2}, "members that names moved to")


@case("shared", settings=BY_NAME)
def a_group_by_name_sends_the_unacknowledged_messages_of_a_lost_member_first(world):
    leaving, sent = world.subscriber(GROUP, receive_maximum=7), jobs(100)
    holding(world, leaving, *sent[:7])
    members = [world.subscriber(GROUP) for _ in range(2)]
    world.connect().publish(*sent[7:])
    leaving.drop()
    owners_of_names(members, sent)


@case("shared", nodes=(1,), faults=True)
def an_idle_group_reports_no_deleted_messages_after_a_crash(world):
    world.session("idle", GROUP)
    world.connect().publish(*[Message("unrelated")] * 20)
    equal(world.kafka().delete_records(MESSAGES, 20), 20, "log start offset")
    # The dispatcher learns the log start offset within 2 s, and checks the group within 4 s more.
    time.sleep(8)
    KILL(world)
    equal(shares(world, [world.resume("idle")]), [[]], "messages of the group")
    assert "were deleted before" not in world.brokers[0].log.read_text()
