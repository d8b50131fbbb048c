"""`$replay/FROM/FILTER`: the stored messages, and then the live ones."""

import datetime
import time

from harness.checks import equal, eventually, same
from harness.mqtt.client import numbered, without_repeats
from harness.mqtt.wire import Message

from ..external import program
from ..model import Record
from .interruptions import FAILOVER, KILL, RECONNECT, across
from .kafka import MESSAGES
from .mapping import highwater
from .mosquitto import VERSIONS, command, running
from .world import case

single = case("replay", nodes=(1,))
ACLS = ("authorizer.enable=true", "allow.everyone.if.no.acl.found=true")
# The payloads of `write_history`, with their ages in seconds.
AGES = {"days": 3 * 86_400, "hours": 2 * 3_600, "minutes": 1_800, "recent": 300, "now": 0}


def write_history(world):
    """Writes a record of each age to `t`, and returns the timestamp of "minutes" in seconds."""
    world.connect()
    now = int(time.time())
    world.kafka().send(*(Record(name.encode(), b"t", timestamp=(now - age) * 1_000) for name, age in AGES.items()))
    return now - AGES["minutes"]


def rfc3339(seconds, offset_hours=0):
    zone = datetime.timezone(datetime.timedelta(hours=offset_hours))
    return datetime.datetime.fromtimestamp(seconds, zone).isoformat().replace("+00:00", "Z")


@case("mosquitto")
def sub_replays_the_stored_messages_and_continues_with_live_ones(world):
    publisher = world.connect()
    for version in VERSIONS:
        stored = [Message(f"{version}/{number % 4}", b"%d" % number, number % 3, number % 5 == 0) for number in range(30)]
        publisher.publish(*stored, Message("other"))
        live = Message(f"{version}/live", b"live")
        # At QoS 2, mosquitto_sub would print a message only after its PUBREL, and so out of order.
        arguments = ("-t", f"$replay/earliest/{version}/+", "-q", "1", "-W", "30", "-F", "%t %q %p")
        with running(command(world, "sub", *arguments, version=version)) as sub:
            for one in (*stored, live):
                if one is live:
                    publisher.publish(live)
                equal(sub.stdout.readline().decode(), f"{one.topic} {min(one.qos, 1)} {one.payload.decode()}\n", "output")


@case("replay", nodes=(1,), http=True)
def a_replay_starts_at_an_age_or_a_time(world):
    at = write_history(world)
    skipped = {"earliest": 0, "7d": 0, "1d": 1, "1h": 2, "15m": 3, "90s": 4, rfc3339(at): 2, rfc3339(at + 1): 3,
               at * 1_000: 2, at * 1_000 + 1: 3, (at + AGES["minutes"]) * 1_000 + 1: 5}
    for start, count in skipped.items():
        reader = world.subscriber(f"$replay/{start}/t", client_id=f"from-{start}")
        reader.expect([Message("t", name.encode()) for name in AGES][count:])
    eventually(lambda: world.metric("highwater_mqtt_replays_total") == len(skipped), "the number of replays")


@single
def sub_since_replays_from_an_age_or_a_time_in_any_offset(world):
    at = write_history(world)
    world.connect().publish(Message("u", b"other"))
    for since, skipped in (("earliest", 0), ("1970-01-01", 0), ("15m", 3), (rfc3339(at, 2), 2), (rfc3339(at + 1, -5), 3)):
        want = [f"t {name}" for name in AGES][skipped:] + ["u other"]
        output = program([world.binary, "sub", "t", "u", "--since", since, "-n", str(len(want)), "--mqtt", world.address()])
        times, lines = zip(*(line.split(" ", 1) for line in output.splitlines()))
        equal(list(lines), want, f"output since {since}")
        equal(times[-2], rfc3339(at + AGES["minutes"]).replace("Z", ".000Z"), "the time of the newest record of t")


@case("replay")
def a_replay_joins_the_live_messages_without_a_gap_or_a_duplicate(world):
    publisher, sent, got = world.connect(), numbered("t", 4_000), []
    publisher.publish(*sent[:2_000])
    reader = world.subscriber("$replay/earliest/t")
    # The reader is three times as fast, so it catches up halfway.
    for end in range(2_050, len(sent) + 1, 50):
        publisher.publish(*sent[end - 50:end])
        got += reader.take(min(150, end - len(got)))
    same(got + reader.drain(), sent, "messages")


@single
def a_replay_reads_every_partition_and_mapped_topic(world):
    world.kafka().create(3)
    highwater(world, "map", "set", "t/0", "mapped")
    sent = [one for name in range(10) for one in numbered(f"t/{name}", 20, qos=2)]
    world.connect().publish(*sent)
    got = world.subscriber("$replay/1h/t/#").take(len(sent))
    same(sorted(got, key=lambda one: one.topic), sent, "messages by name")


@single
def a_replay_skips_expired_and_deleted_messages_and_adds_no_retained_ones(world):
    kept = Message("t/kept")
    world.connect().publish(Message("t/deleted", b"x", retain=True), Message("t/expired", properties={"expiry": 1}), kept)
    world.kafka().delete_records(MESSAGES, 1)
    time.sleep(1.1)
    world.subscriber("$replay/earliest/t/#").expect([kept])


@single
def a_replay_repeats_nothing_for_other_subscriptions_and_ends_with_unsubscribe(world):
    publisher, replay = world.connect(), "$replay/earliest/replayed"
    publisher.publish(Message("plain", b"before its subscription"))
    reader, plain, replayed = world.session("reader", "plain"), numbered("plain", 3), numbered("replayed", 3)
    publisher.publish(replayed[0], plain[0])
    reader.expect(plain[:1])
    equal(reader.subscribe(replay), [1], "SUBACK")
    reader.expect(replayed[:1])
    equal(reader.unsubscribe("replayed"), [0x11], "UNSUBACK for the filter alone")
    publisher.publish(replayed[1], plain[1])
    reader.expect([replayed[1], plain[1]])
    equal(reader.unsubscribe(replay), [0], "UNSUBACK")
    publisher.publish(replayed[2], plain[2])
    reader.expect(plain[2:])


@across("replay", RECONNECT, KILL, FAILOVER)
def a_stored_session_continues_its_replay(world, interrupt):
    # Stored QoS 0 messages are part of a replay, although a session skips those that it misses while it is offline.
    replay, sent = "$replay/1h/t", [*numbered("t", 600), Message("t", b"at most once", 0), Message("t", b"last")]
    world.connect().publish(*sent)
    reader = world.session("reader", replay, node=1, receive_maximum=10)
    same(reader.take(300), sent[:300], "messages before the interruption")
    reader.acknowledges = False
    # The broker has read the acknowledgements, and has time for a snapshot of the session.
    reader.ping()
    time.sleep(2 * interrupt.is_crash)
    interrupt(world)
    world.connect().publish(live := Message("t", b"live"))
    reader = world.resume("reader", replay)
    got = list(iter(reader.next, live))
    first = sent.index(got[0])
    assert (0 if interrupt.is_crash else 299) < first <= 300, f"the replay continued at message {first}"
    same(without_repeats(got) if interrupt.is_crash else got, sent[first:], "messages after the interruption")
    equal(reader.subscribe(replay, qos=2), [2], "SUBACK")
    reader.expect([])


@single
def an_invalid_replay_gets_0x8f(world):
    starts = ("yesterday", "", "1w", "h", "-1h", "+", "2026-13-01T00:00:00Z", "9" * 30, "9" * 30 + "d")
    invalid = [*(f"$replay/{start}/t" for start in starts), "$replay/earliest", "$replay/earliest/$share/group/t"]
    world.connect().publish(Message("t"))
    for version, code in ((5, 0x8F), (4, 0x80)):
        client = world.connect(version=version)
        for one in invalid:
            equal(client.subscribe(one, "valid"), [code, 1], f"SUBACK for {one}")
        client.expect([])


@case("replay", nodes=(1,), settings=ACLS)
def acls_apply_to_the_filter_and_the_messages_of_a_replay(world):
    highwater(world, "acl", "allow", "ANONYMOUS", "publish,subscribe", "mqtt:t/#")
    world.connect().publish(Message("t/secret"), Message("t/open"))
    highwater(world, "acl", "deny", "ANONYMOUS", "subscribe", "mqtt:t/secret")
    for version, code in ((5, 0x87), (4, 0x80)):
        client = world.connect(version=version)
        equal(client.subscribe("$replay/earliest/t/secret", "$replay/earliest/t/+"), [code, 1], "SUBACK")
        equal(client.next(), Message("t/open"), "the first message")


@case("replay", nodes=(1,), settings=("quota.window.num=2",))
def a_replay_is_paced_by_the_consumer_byte_rate(world):
    sent = numbered("t", 400, size=1_000)
    world.connect().publish(*sent)
    highwater(world, "quota", "set", "client:limited", "--consume", "100kB")
    reader, begun = world.connect("limited"), time.monotonic()
    reader.subscribe("$replay/earliest/t")
    same(reader.take(len(sent)), sent, "messages")
    assert time.monotonic() - begun > 2, "400 kB arrived faster than a burst of 100 kB and 100 kB/s allow"
