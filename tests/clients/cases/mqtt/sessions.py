"""Stored sessions: what they keep, when they end, and what a client gets when it resumes one."""

import contextlib
import time
from dataclasses import replace

from harness.checks import equal, eventually, in_threads, same
from harness.mqtt import wire
from harness.mqtt.client import numbered, without_repeats
from harness.mqtt.raw import Closed
from harness.mqtt.wire import Message

from ..model import Record
from .cross import by_topic, keyed, now_ms
from .interruptions import EVERY, FAILOVER, KILL, ONE_COORDINATOR, RECONNECT, RESTART, across, lead_everything
from .kafka import ANY_PARTITION, MESSAGES, SESSIONS
from .world import STORES_UNMAPPABLE, case

claim = case("sessions")
with_processes = case("sessions", nodes=(3,), settings=ONE_COORDINATOR, processes=True)
# Subscription options.
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20


def ids(messages):
    return [(one.payload, one.packet_id) for one in messages]


def end_signal(name):
    """A will that is published when its session expires. A CONNECT would restart the expiry instead of observing it."""
    return Message(f"ended/{name}", b"ended", properties={"will_delay": 3600})


# The life of a session


@claim
def session_present_is_set_only_if_the_session_is_there(world):
    publisher = world.connect()
    for version in (3, 4, 5):
        name, message = f"device-{version}", Message(f"t/{version}", b"x")
        world.session(name, message.topic, version=version).disconnect()
        publisher.publish(message)
        world.resume(name, version=version).expect([message])
        # A clean start ends the stored session, and here stores no new one.
        clean = world.connect(name, version)
        equal(clean.connack.session_present, False, "session present after a clean start")
        publisher.publish(message)
        clean.expect([])
        clean.disconnect()
        world.session(name, version=version).expect([])


@claim
def a_clean_start_with_an_expiry_replaces_the_stored_session(world):
    world.session("device", "old").disconnect()
    world.connect().publish(Message("old"))
    world.session("device", "new", clean=True).disconnect()
    world.connect().publish(Message("old"), Message("new"))
    world.resume("device").expect([Message("new")])


@claim
def a_session_is_resumed_with_another_protocol_version_or_an_assigned_client_id(world):
    first = world.socket()
    equal(first.connect("", session_expiry=3600), 0, "CONNACK")
    first.subscribe("t")
    first.disconnect()
    world.connect().publish(Message("t", b"x", properties={"content_type": "text/plain"}))
    world.resume(first.connack.properties["assigned_client_id"], version=4).expect([Message("t", b"x")])


@claim
def a_session_expires_after_its_connection_and_disconnect_changes_the_interval(world):
    watcher, connected = world.subscriber("ended/#"), world.session("connected", "t", session_expiry=1)
    world.session("extended", "t", session_expiry=1).disconnect(session_expiry=3600)
    world.session("shortened", "t").disconnect(session_expiry=1)
    world.session("ended", "t").disconnect(session_expiry=0)
    world.session("ended").disconnect()
    world.session("for-ever", "t", session_expiry=0xFFFF_FFFF).disconnect()
    # The interval of the last CONNECT counts.
    world.session("resumed-with-0", "t").disconnect()
    world.resume("resumed-with-0", session_expiry=0).disconnect()
    expiring = world.session("expiring", "t", session_expiry=2, will=end_signal("expiring"))
    begun = time.monotonic()
    expiring.drop()
    equal(watcher.next().topic, "ended/expiring", "the will")
    assert time.monotonic() - begun > 1.99, "the session expired early"
    world.connect().publish(Message("t"))
    connected.expect([Message("t")])
    for name in ("extended", "for-ever"):
        world.resume(name).expect([Message("t")])
    for name in ("shortened", "resumed-with-0", "expiring"):
        world.session(name).expect([])


@across("sessions", RESTART, KILL, FAILOVER)
def a_session_that_ends_stays_ended(world, interrupt):
    world.session("cleaned", "t", node=1).disconnect()
    world.connect("cleaned", node=1)
    world.session("expiring", "t", node=1, session_expiry=1, will=replace(end_signal("expiring"), retain=True))
    interrupt(world)
    equal(world.subscriber("ended/#").next().topic, "ended/expiring", "the will")
    world.connect().publish(Message("t"))
    for name in ("cleaned", "expiring"):
        world.session(name).expect([])


# Delivery after a resume


@across("sessions", *EVERY)
def an_offline_session_gets_what_is_published_before_and_after(world, interrupt):
    """rmqtt#475. Messages that would be delivered at QoS 0 are skipped."""
    before, after = ([Message(f"t/{name}", b"%d" % number, number % 3) for number in range(300)] for name in "ab")
    world.connect().publish(Message("t/early", b"before SUBSCRIBE"))
    for version in (3, 4, 5):
        world.session(f"device-{version}", "t/+", version=version, node=1).disconnect()
    world.session("qos-0", "t/+", qos=0, node=1).disconnect()
    world.connect().publish(*before, Message("other"))
    interrupt(world)
    world.connect().publish(*after)
    for version in (3, 4, 5):
        world.resume(f"device-{version}", version=version).expect([one for one in before + after if one.qos])
    resumed = world.resume("qos-0")
    world.connect().publish(Message("t/live"))
    resumed.expect([Message("t/live", qos=0)])


@across("sessions", RECONNECT, KILL, FAILOVER)
def suback_and_unsuback_hold_with_all_options(world, interrupt):
    client = world.session("device", "removed", "downgraded", node=1)
    client.subscribe("downgraded", qos=1)
    client.subscribe("options", qos=2 | NO_LOCAL | RETAIN_AS_PUBLISHED)
    client.send(wire.subscribe(["identified"], 1, 99, subscription_ids=[7]))
    client.response("SUBACK")
    equal(client.unsubscribe("removed"), [0], "UNSUBACK")
    interrupt(world)
    retained = Message("options", b"other", 2, True)
    world.connect().publish(Message("removed"), Message("downgraded", qos=2), retained, Message("identified"))
    client = world.resume("device")
    client.publish(Message("options", b"own"))
    client.expect([Message("downgraded"), retained, Message("identified", properties={"subscription_ids": [7]})])


@across("sessions", RECONNECT, RESTART)
def unacknowledged_messages_are_resent_first_with_their_ids_and_nothing_else_is_repeated(world, interrupt):
    """lavinmq#2233, nanomq#897, vmq_server#28."""
    sent = [Message(f"t/{number % 4}", b"%d" % number, 1 + number % 2) for number in range(200)]
    first = world.session("device", "t/+", node=1, receive_maximum=10, topic_alias_maximum=4)
    first.acknowledges = False
    world.connect().publish(*sent)
    got = first.take(10)
    acknowledged = [got[0], got[4], got[8]]
    first.acknowledge(*acknowledged)
    got += first.take(3)
    equal([one.dup for one in got], [False] * 13, "DUP of the first attempts")
    in_flight = [one for one in got if one.payload not in (b"0", b"4", b"8")]
    interrupt(world)
    # Without topic aliases, and with room for fewer messages than are in flight.
    second = world.resume("device", receive_maximum=4)
    second.acknowledges = False
    again = second.take(4)
    second.ping()
    equal(len(second.messages), 0, "messages beyond the receive maximum")
    second.acknowledges = True
    second.acknowledge(*again)
    again += second.drain()
    same(again, [one for number, one in enumerate(sent) if number not in (0, 4, 8)], "messages")
    equal(ids(again[:10]), ids(in_flight), "payloads and packet ids")
    equal([one.dup for one in again], [True] * 10 + [False] * 187, "DUP")


@across("sessions", *EVERY)
def the_position_stays_at_the_oldest_unacknowledged_message(world, interrupt):
    """tbmq#320: the session is saved while later messages are acknowledged."""
    sent, backlog, first = numbered("t/a", 300), numbered("t/b", 300), world.session("device", "t/+", node=1)
    first.acknowledges = False
    world.connect().publish(*sent)
    oldest = first.next()
    first.acknowledges = True
    first.acknowledge(*first.messages)
    first.take(299)
    # A SUBACK shows that the session is durable.
    first.subscribe("unrelated")
    interrupt(world)
    world.connect().publish(*backlog)
    got = world.resume("device").drain()
    equal((ids(got[:1]), got[0].dup), (ids([oldest]), True), "the first message and its DUP")
    same(got[1:], backlog, "the other messages")


@across("sessions", KILL, FAILOVER)
def a_connected_session_loses_no_qos_1_message(world, interrupt):
    sent, first = numbered("t", 2000), world.session("device", "t", node=1, receive_maximum=20)
    world.connect().publish(*sent)
    acknowledged = first.take(700)
    interrupt(world)
    same(without_repeats(acknowledged + world.resume("device").drain()), sent, "messages")


@across("sessions", RECONNECT, RESTART, KILL)
def retained_messages_of_a_subscription_continue(world, interrupt):
    sent = [Message(f"r/{number:03}", b"x", retain=True) for number in range(400)]
    world.connect().publish(*sent)
    first = world.session("device", "r/#", node=1, receive_maximum=5)
    first.acknowledges, got = False, []
    for _ in range(150):
        got.append(first.next())
        first.acknowledge(got[-1])
    first.take(5)
    interrupt(world)
    got += world.resume("device").drain()
    same(sorted(without_repeats(got) if interrupt.is_crash else got, key=repr), sent, "retained messages")


@claim
def retain_handling_knows_the_subscriptions_of_a_resumed_session(world):
    """rumqtt#683, rumqtt#1069."""
    retained, bystander = Message("h", b"x", retain=True), world.subscriber("h")
    world.connect().publish(retained)
    first = world.session("device", "h")
    first.expect([retained])
    first.disconnect()
    resumed = world.resume("device")
    resumed.expect([])
    for handling, count in ((RETAINED_IF_NEW, 0), (NO_RETAINED, 0), (0, 1), (0, 1)):
        resumed.subscribe("h", qos=1 | handling)
        resumed.expect([retained] * count)
    bystander.expect([Message("h", b"x")])


@claim
def subscribing_again_keeps_the_backlog(world):
    """Most clients subscribe after every CONNACK."""
    sent = numbered("t", 500)
    world.session("device", "t").disconnect()
    world.connect().publish(*sent, Message("new", b"before SUBSCRIBE"))
    world.resume("device", "t", "new", receive_maximum=2).expect(sent)


@claim
def expired_and_oversized_messages_of_a_backlog_are_skipped(world):
    """rmqtt#513, emqx#18176: a QoS 2 exchange that has begun is completed all the same."""
    first, publisher, begun = world.session("device", "t"), world.connect(), time.time()
    first.acknowledges = False
    publisher.publish(Message("t", b"received", 2, properties={"expiry": 2}), Message("t", bytes(500)))
    received, _oversized = first.take(2)
    first.acknowledge(received)
    first.response("PUBREL")
    first.disconnect()
    publisher.publish(Message("t", b"expires", properties={"expiry": 1}), Message("t", bytes(500)),
                      Message("t", b"lasts", properties={"expiry": 1000}))
    time.sleep(2.1)
    second = world.resume("device", receive_maximum=1, maximum_packet_size=200)
    second.acknowledges = False
    equal(second.response("PUBREL").packet_id, received.packet_id, "packet id of PUBREL")
    second.acknowledges = True
    second.acknowledge(*second.messages)
    second.send(wire.ack("PUBCOMP", received.packet_id))
    got = second.drain()
    equal([one.payload for one in got], [b"lasts"], "messages")
    assert 1000 - (time.time() - begun) <= got[0].properties["expiry"] <= 998, got


@claim
def sessions_with_narrow_filters_catch_up_while_messages_arrive(world):
    filters = [(f"d/{n}/a", f"d/{n}/+", f"d/{n}/#", f"+/{n}/a")[n % 4] for n in range(24)]
    for number, topic_filter in enumerate(filters):
        world.session(f"device-{number}", topic_filter, "all").disconnect()
    topics = [*(f"d/{number}/a" for number in range(40)), "all"]
    sent, publisher = [Message(topic, b"%d" % turn) for turn in range(200) for topic in topics], world.connect()
    publisher.publish(*sent[:5000])
    resumed = []
    in_threads([lambda: resumed.extend(world.resume(f"device-{number}") for number in range(24)),
                lambda: [publisher.publish(*sent[start:start + 100]) for start in range(5000, len(sent), 100)]], 100)
    for number, client in enumerate(resumed):
        client.expect([one for one in sent if one.topic in (topics[number], "all")])


@case("sessions", settings=STORES_UNMAPPABLE)
def kafka_records_of_old_and_new_partitions_reach_an_offline_session(world):
    """rabbitmq-server#12705: an expiry header that is invalid or out of range does not stop the session."""
    kafka = world.kafka()
    kafka.create(3)
    world.session("device", "d/+").disconnect()
    sent = [Message(f"d/{number % 23}", b"%d" % number) for number in range(500)]
    kafka.send(*keyed(sent, ANY_PARTITION))
    deadlines = {b"expired": b"%d" % (now_ms() - 1), b"text": b"soon", b"overflow": b"9" * 30}
    kafka.send(Record(None, b"d/null"), *(Record(name, b"d/expiry", [("mqtt.expiry", deadline)])
                                          for name, deadline in deadlines.items()))
    kafka.create_partitions(MESSAGES, 4)
    kafka.await_partitions(4)
    world.kafka().send(Record(b"x", b"d/added", partition=3))
    sent += [Message("d/expiry", b"text"), Message("d/expiry", b"overflow"), Message("d/added", b"x")]
    client = world.resume("device")
    same(by_topic(client.take(len(sent)) + client.drain()), by_topic(sent), "messages of each topic")


@case("sessions", faults=True)
def a_session_continues_at_the_log_start_and_the_gap_is_logged(world):
    sent, kafka, first = numbered("t", 100), world.kafka(), world.session("sleeper", "t", receive_maximum=5)
    first.acknowledges = False
    world.connect().publish(*sent)
    first.take(5)
    first.disconnect()
    equal(kafka.delete_records(MESSAGES, 60), 60, "log start offset")
    # A broker may still hold the messages in memory.
    RESTART(world)
    world.resume("sleeper", receive_maximum=5).expect(sent[60:])
    eventually(lambda: any("sleeper" in line and "were deleted before" in line
                           for line in world.brokers[0].log.read_text().splitlines()), "a warning with the client id")


# One owner


@claim
def a_takeover_moves_the_session_with_its_messages_in_flight(world):
    sent, old = numbered("t", 6), world.session("device", "t")
    old.acknowledges = False
    world.connect().publish(*sent)
    in_flight = old.take(6)
    while in_flight:
        new = world.resume("device")
        new.acknowledges = False
        equal(old.closed_with(), 0x8E, "DISCONNECT of the old connection")
        equal(ids(new.take(len(in_flight))), ids(in_flight), "payloads and packet ids")
        new.acknowledge(in_flight.pop(0))
        new.ping()
        old = new
    world.resume("device").expect([])


@claim
def concurrent_resumes_leave_one_connection_and_the_whole_session(world):
    sent = numbered("t", 20, 2)
    for number in range(5):
        world.session(name := f"device-{number}", "t").disconnect()
        world.connect().publish(*sent)
        clients, survivors = [world.socket() for _ in range(12)], []
        for client in clients:
            client.acknowledges, client.may_resume, client.client_id = False, True, name
            client.send(wire.connect(name, clean=False, session_expiry=3600))
        connacks = [client.response("CONNACK") for client in clients]
        equal({(one.reasons[0], one.session_present) for one in connacks} - {(0x89, False)}, {(0, True)},
              "CONNACKs other than server busy")
        for client in (client for client, connack in zip(clients, connacks) if connack.session_present):
            with contextlib.suppress(Closed, ConnectionError):
                client.ping()
                survivors.append(client)
        equal(len(survivors), 1, "open connections")
        survivors[0].acknowledges = True
        survivors[0].acknowledge(*survivors[0].messages)
        survivors[0].expect(sent)


@with_processes
def a_paused_node_cannot_change_a_session_that_was_resumed_elsewhere(world):
    lead_everything(world, 1)
    old, sent = world.session("device", "t", node=3), numbered("t", 20, 2)
    world.cluster.pause(3)
    old.send(wire.unsubscribe("t", 1) + wire.disconnect(session_expiry=0))
    new = world.resume("device", node=2)
    world.connect(node=1).publish(*sent)
    new.expect(sent)
    world.cluster.resume(3)
    old.closed_with()
    equal([*old.responses, *old.messages], [], "packets on the fenced connection")
    new.disconnect()
    world.connect(node=1).publish(Message("t", b"later"))
    world.resume("device", node=3).expect([Message("t", b"later")])


@with_processes
def a_connection_keeps_its_session_when_the_coordinator_is_killed(world):
    lead_everything(world, 1)
    client, sent = world.session("device", "t", node=2), numbered("t", 100, 2)
    client.publish(*sent[:50])
    world.cluster.kill(1)
    client.publish(*sent[50:])
    client.subscribe("added")
    client.expect(sent)
    client.disconnect()
    world.connect().publish(Message("added"))
    world.resume("device", node=3).expect([Message("added")])


@case("sessions", nodes=(3,), settings=(*ONE_COORDINATOR, "mqtt.sessions.topic.replication.factor=1"), processes=True)
def without_its_coordinator_a_session_is_unavailable_not_absent(world):
    world.session("device", "t").disconnect()
    world.connect().publish(Message("t"))
    world.cluster.await_whole()
    coordinator = world.kafka().leader(SESSIONS)
    world.cluster.stop(coordinator)
    in_threads([lambda client=world.socket(version), code=code: equal(
        client.connect(f"device-{code}", clean=False, session_expiry=3600), code, "CONNACK")
        for version, code in ((5, 0x88), (4, 3))])
    world.cluster.start(coordinator)
    world.cluster.await_whole()
    world.resume("device").expect([Message("t")])
