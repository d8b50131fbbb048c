"""MQTT ACLs on publish, subscribe and delivery, and the rules across protocols.

engine/server/tests/mqtt_security tests revocation and the ownership of sessions.
"""

import confluent_kafka as ck

from harness.checks import equal, eventually
from harness.mqtt import wire
from harness.mqtt.client import MARKER
from harness.mqtt.wire import Message

from . import scram
from .acls import DENY
from .brokers import ADMIN
from .mqtt_logins import NOT_AUTHORIZED, opened
from .world import case

STORED = {"clean": False, "session_expiry": 3600}
MESSAGES = "mqtt.messages"


def attempt(world, user, client_id=None, version=5, **options):
    """Returns the client and the reason code of its CONNACK."""
    client = opened(world, version)
    return client, client.connect(client_id or f"client-{world.turn}", login=(user, scram.password_of(user)), **options)


def connect(world, *arguments, **options):
    client, code = attempt(world, *arguments, **options)
    equal(code, 0, "reason code of CONNACK")
    return client


def subscriber(world, user, topic_filter, *arguments, **options):
    client = connect(world, user, *arguments, **options)
    equal(client.subscribe(topic_filter), [1], f"SUBACK of {topic_filter}")
    return client


def allow_markers(world):
    """`Client.expect` needs them."""
    world.acls.allow("*", "ALL", f"mqtt:{MARKER}%c")


def publish_code(client, topic, qos=1, retain=False):
    client.send(wire.publish(Message(topic, b"", qos, retain), client.next_id(), client.version))
    return client.response("PUBACK" if qos == 1 else "PUBREC").reasons[0]


@case("mqtt acls")
def a_denied_publish_is_reported_and_reaches_no_subscriber(world):
    allow_markers(world)
    world.acls.allow("alice", "WRITE", "mqtt:a/#")
    world.acls.allow("alice", "READ", "mqtt:b")
    world.acls.deny("alice", "WRITE", "mqtt:a/secret/+")
    reader, alice = subscriber(world, ADMIN, "#"), connect(world, "alice")
    for topic in ("b", "a/secret/1"):
        equal([publish_code(alice, topic, qos, True) for qos in (1, 2)], [NOT_AUTHORIZED] * 2, f"responses for {topic}")
        alice.publish(Message(topic, b"dropped", 0, True))
    old = connect(world, "alice", version=4)
    old.send(wire.publish(Message("b", b"closes"), 1, 4))
    equal((old.closed_with(), list(old.responses)), (None, []), "the responses in MQTT 3.1.1")
    allowed = [Message("a"), Message("a/secret"), Message("a/secret/1/2")]
    alice.publish(*allowed)
    reader.expect(allowed, ordered=False)
    subscriber(world, ADMIN, "#").expect([])


@case("mqtt acls")
def a_subscription_needs_a_rule_that_overlaps_it_and_gets_no_denied_message(world):
    allow_markers(world)
    world.acls.allow("alice", "READ", "mqtt:a/#", "mqtt:b/+", "group:workers")
    world.acls.allow("bob", "READ", "mqtt:#")
    world.acls.deny("alice", "READ", "mqtt:a/secret/#")
    admin = connect(world, ADMIN)
    admin.publish(Message("a/open", b"kept", retain=True), Message("a/secret/1", b"kept", retain=True))
    codes = {"a/+/c": 1, "b/+": 1, "b/#": 1, "#": 1, "b/+/c": NOT_AUTHORIZED,
             "a/secret/1": NOT_AUTHORIZED, "$share/workers/b/1": 1, "$share/others/b/1": NOT_AUTHORIZED,
             "$share/workers/c": NOT_AUTHORIZED}
    equal(dict(zip(codes, connect(world, "alice").subscribe(*codes))), codes, "SUBACK")
    equal(connect(world, "alice", version=4).subscribe("b/1", "c"), [1, 0x80], "SUBACK in MQTT 3.1.1")
    equal(connect(world, "bob").subscribe("$SYS/#"), [NOT_AUTHORIZED], "SUBACK of $SYS with a rule for #")
    alice = subscriber(world, "alice", "a/#")
    admin.publish(Message("a/secret/2"), Message("a/live"))
    alice.expect([Message("a/open", b"kept", retain=True), Message("a/live")], ordered=False)


@case("mqtt acls", nodes=(1,))
def placeholders_stand_for_one_level(world):
    world.acls.allow("*", "ALL", "mqtt:users/%u/#", "mqtt:devices/%c/#")
    alice = connect(world, "alice", "lamp")
    codes = {"users/alice/x": 0, "users/bob/x": NOT_AUTHORIZED, "users/%u/x": NOT_AUTHORIZED,
             "devices/lamp": 0, "devices/lamp2": NOT_AUTHORIZED}
    equal({topic: publish_code(alice, topic) for topic in codes}, codes, "PUBACKs")
    for client_id in ("+", "#", "lamp/inner"):
        client = connect(world, "bob", client_id)
        equal(client.subscribe("devices/+/#", "devices/#", "devices/lamp/inner/#", "users/bob/#"),
              [NOT_AUTHORIZED] * 3 + [1], f"SUBACK for the client id {client_id}")


@case("mqtt acls")
def a_will_needs_the_right_at_connect_and_when_it_is_published(world):
    allow_markers(world)
    world.acls.allow("alice", "WRITE", "mqtt:wills/kept", "mqtt:wills/revoked")
    reader = subscriber(world, ADMIN, "wills/#")
    equal([attempt(world, "alice", version=version, will=Message("wills/other"))[1] for version in (5, 4)],
          [NOT_AUTHORIZED, 5], "CONNACKs")
    revoked, kept = (connect(world, "alice", will=Message(f"wills/{name}")) for name in ("revoked", "kept"))
    world.acls.revoke("alice", "WRITE", "mqtt:wills/revoked")
    revoked.drop()
    # A takeover completes only after the previous connection has ended.
    connect(world, "alice", revoked.client_id)
    kept.drop()
    reader.expect([Message("wills/kept")])


def kafka_write(world, user, topic, key):
    """Returns the name of the error, or None."""
    producer, errors = ck.Producer(world.settings_of(user)), []
    producer.produce(topic, b"", key, on_delivery=lambda error, _: errors.append(error and error.name()))
    producer.flush(60)
    return errors[0]


def kafka_read(world, user, topic):
    """Returns the name of the error, or None if a record or the end of the partition is read."""
    consumer = ck.Consumer(world.settings_of(user, group_id="unused", enable_auto_commit=False, enable_partition_eof=True))
    consumer.assign([ck.TopicPartition(topic, 0, 0)])
    error = eventually(lambda: consumer.consume(1, 0.1), f"a response for {topic}", 60)[0].error()
    consumer.close()
    return None if error is None or error.code() == ck.KafkaError._PARTITION_EOF else error.name()


def await_mapped_topics(world):
    eventually(lambda: {"payments", "logs"} <= set(world.admin.list_topics(timeout=10).topics), "the topics of the rules")
    world.acls.await_metadata()


MAPPED = {"mqtt.mapping.rules": "pay/# -> payments, log/# -> logs"}
DENIED = "TOPIC_AUTHORIZATION_FAILED"


@case("mqtt acls", settings=MAPPED)
def a_kafka_deny_also_applies_to_the_mqtt_names_of_the_topic(world):
    allow_markers(world)
    await_mapped_topics(world)
    world.acls.allow("alice", "ALL", "mqtt:#")
    world.acls.allow("bob", "ALL", "topic:*")
    admin, alice = connect(world, ADMIN), subscriber(world, "alice", "#")
    equal(publish_code(connect(world, "bob"), "log/1"), NOT_AUTHORIZED, "PUBACK with only a Kafka allow")
    equal(kafka_write(world, "alice", "logs", b"log/1"), DENIED, "a produce with only an MQTT allow")
    world.acls.deny("alice", "ALL", "topic:pay*")
    equal(publish_code(alice, "pay/1"), NOT_AUTHORIZED, "PUBACK")
    admin.publish(Message("pay/2", b"kept", retain=True), Message("log/2"))
    equal(kafka_write(world, "bob", "payments", b"pay/3"), None, "bob's produce")
    alice.expect([Message("log/2")])
    subscriber(world, "alice", "#").expect([])
    world.acls.revoke("alice", "ALL", "topic:pay*", DENY)
    subscriber(world, "alice", "pay/#").expect([Message("pay/2", b"kept", retain=True)])


@case("mqtt acls", settings=MAPPED)
def an_mqtt_deny_also_applies_to_the_kafka_topics_that_may_hold_the_messages(world):
    await_mapped_topics(world)
    connect(world, ADMIN, "stored", **STORED).publish(Message("pay/secret", b"kept", retain=True), Message("other"))
    world.acls.allow("bob", "ALL", "topic:*", "group:unused")
    topics = ("payments", MESSAGES, "__mqtt_retained", "__mqtt_sessions", "logs")
    equal([kafka_read(world, "bob", topic) for topic in topics], [None] * 5, "reads without a deny")
    world.acls.deny("bob", "READ", "mqtt:pay/secret")
    equal([kafka_read(world, "bob", topic) for topic in topics], [DENIED, None, DENIED, DENIED, None], "reads")
    world.acls.deny("bob", "READ", "mqtt:other")
    equal([kafka_read(world, "bob", topic) for topic in (MESSAGES, "logs")], [DENIED, None], "reads with a second deny")
    equal(kafka_write(world, "bob", "payments", b"pay/1"), None, "a produce when only READ is denied")
    world.acls.deny("bob", "WRITE", "mqtt:pay/secret")
    equal([kafka_write(world, "bob", topic, b"pay/secret") for topic in ("payments", "logs")], [DENIED, None], "produces")
