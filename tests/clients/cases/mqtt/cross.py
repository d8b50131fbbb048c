"""MQTT and Kafka on one log: what each protocol sees of the other's records, byte for byte."""

import random
import time
from dataclasses import replace

from kafka.partitioner import murmur2

from harness.checks import equal, eventually, in_threads, same
from harness.mqtt import wire
from harness.mqtt.client import numbered
from harness.mqtt.wire import Message

from ..model import CODECS, Record
from .kafka import ANY_PARTITION, MESSAGES, RETAINED, SESSIONS
from .paho import Paho
from .world import STORES_UNMAPPABLE, case

claim = case("cross-protocol")
BINARY = bytes(range(256))
USER = [("b", "1"), ("a", "2"), ("b", "1"), ("b", "3"), ("empty", ""), ("é", "😀")]
USER_HEADERS = [(name, value.encode()) for name, value in USER]
PROPERTIES = {"content_type": "text/ü", "response_topic": "reply/to", "correlation_data": BINARY, "payload_format": 1}
PROPERTY_HEADERS = [("mqtt.content-type", "text/ü".encode()), ("mqtt.response-topic", b"reply/to"),
                    ("mqtt.correlation-data", BINARY), ("mqtt.payload-format", b"1")]


def now_ms():
    return time.time_ns() // 1_000_000


def contents(records):
    return [(one.key, one.value, one.headers) for one in records]


def keyed(messages, partition=0):
    """The Kafka records that subscribers see as these messages, at QoS 1."""
    return [Record(one.payload, one.topic.encode(), partition=partition) for one in messages]


def by_topic(messages):
    """Sorts by topic and keeps the order within each."""
    return sorted(messages, key=lambda one: one.topic)


# From MQTT to Kafka


@claim
def only_the_message_topic_waits_for_the_first_connect(world):
    partitions = {MESSAGES: 1, RETAINED: 1, SESSIONS: 4}
    eventually(lambda: partitions.keys() & set(world.kafka().topics()) == {RETAINED, SESSIONS}, "only the internal topics")
    world.connect()
    eventually(lambda: partitions.items() <= world.kafka().topics().items(), "the three topics")


@claim
def a_publish_becomes_a_record_with_its_topic_payload_and_properties(world):
    client, large = world.connect("device"), random.Random(1).randbytes(3 << 20)
    who, begun = ("mqtt.client-id", b"device"), now_ms()
    cases = [
        (Message("/a//Ü/", BINARY, 0), [("mqtt.qos", b"0"), who]),
        (Message("empty", b"", 1), [("mqtt.qos", b"1"), who]),
        (Message("$app/x", b"text", 2, True, PROPERTIES | {"user": USER}),
         [*USER_HEADERS, ("mqtt.qos", b"2"), ("mqtt.retain", b"1"), who, *PROPERTY_HEADERS]),
        (Message("zero", b"x", properties={"correlation_data": b"", "payload_format": 0}),
         [("mqtt.qos", b"1"), who, ("mqtt.correlation-data", b""), ("mqtt.payload-format", b"0")]),
        # `max.message.bytes` limits Kafka producers only.
        (Message("large", large), [("mqtt.qos", b"1"), who]),
    ]
    client.publish(*(message for message, _ in cases))
    got = world.kafka().records()
    same(contents(got), [(one.topic.encode(), one.payload, headers) for one, headers in cases], "records")
    assert all(begun <= one.timestamp <= now_ms() for one in got), [one.timestamp for one in got]


@claim
def expiry_is_stored_as_a_deadline(world):
    client, begun = world.connect(), now_ms()
    client.publish(Message("e", properties={"expiry": 60}), Message("e", properties={"expiry": 2**32 - 1}))
    ended = now_ms()
    for record, seconds in zip(world.kafka().records(), (60, 2**32 - 1), strict=True):
        name, value = record.headers[-1]
        assert name == "mqtt.expiry" and begun <= int(value) - 1000 * seconds <= ended, record


@claim
def a_user_property_cannot_forge_a_reserved_header(world):
    reader = world.subscriber("f")
    user = [("mqtt.retain", "1"), ("mqtt.client-id", "admin"), ("mqtt.escaped.x", "y"), ("mqtt.", ""), ("mqttx", "z")]
    sent = Message("f", b"x", properties={"user": user})
    world.connect("device").publish(sent)
    reader.expect([sent])
    world.subscriber("f").expect([])
    equal(world.kafka().records()[0].headers,
          [("mqtt.escaped.retain", b"1"), ("mqtt.escaped.client-id", b"admin"), ("mqtt.escaped.escaped.x", b"y"),
           ("mqtt.escaped.", b""), ("mqttx", b"z"), ("mqtt.qos", b"1"), ("mqtt.client-id", b"device")], "headers")


@case("cross-protocol", settings=("mqtt.client.id.header=false",))
def the_client_id_header_can_be_switched_off(world):
    world.connect(version=4).publish(Message("t", b"x"))
    equal(contents(world.kafka().records()), [(b"t", b"x", [("mqtt.qos", b"1")])], "records")


@claim
def a_will_is_a_record_like_any_publish(world):
    reader = world.subscriber("w")
    world.connect("device", will=Message("w", b"gone", 1, True, {"user": USER, "will_delay": 9})).drop()
    reader.next()
    headers = [*USER_HEADERS, ("mqtt.qos", b"1"), ("mqtt.retain", b"1"), ("mqtt.client-id", b"device")]
    equal(contents(world.kafka().records()), [(b"w", b"gone", headers)], "records")


@claim
def publishes_go_to_the_java_clients_partition_and_are_acknowledged_in_order(world):
    world.kafka().create(4)
    reader = world.subscriber("#", qos=0)
    sent = [Message(f"device/{number % 23}", b"%d" % number, number % 3) for number in range(1500)]
    world.connect().publish(*sent)
    want = [((murmur2(one.topic.encode()) & 0x7FFFFFFF) % 4, one.topic.encode(), one.payload) for one in sent]
    same([(one.partition, one.key, one.value) for one in world.kafka().records(4)],
         sorted(want, key=lambda one: one[0]), "records")
    same(by_topic(reader.take(len(sent))), by_topic(replace(one, qos=0) for one in sent), "messages")


# From Kafka to MQTT


@claim
def a_record_becomes_a_message_with_its_key_value_and_headers(world):
    new, old = world.subscriber("#"), world.subscriber("#", version=4)
    unfit = [("binary", b"\xff"), ("nul", b"a\0b"), ("long", b"x" * 65_536), ("null", None)]
    cases = [
        (Record(BINARY, "/a//Ü/".encode()), Message("/a//Ü/", BINARY)),
        (Record(b"", b"empty"), Message("empty", b"")),
        (Record(b"x", b"all", [*USER_HEADERS, ("mqtt.qos", b"2"), *PROPERTY_HEADERS]),
         Message("all", b"x", 2, properties=PROPERTIES | {"user": USER})),
        (Record(b"x", b"qos0", [("mqtt.qos", b"0")]), Message("qos0", b"x", 0)),
        (Record(b"x", b"unfit", [("a", b"1"), *unfit, ("longest", b"x" * 65_535)]),
         Message("unfit", b"x", properties={"user": [("a", "1"), ("longest", "x" * 65_535)]})),
        (Record(b"x", b"escaped", [("mqtt.escaped.qos", b"0")]),
         Message("escaped", b"x", properties={"user": [("mqtt.qos", "0")]})),
    ]
    world.kafka().send(*(record for record, _ in cases))
    new.expect([message for _, message in cases])
    old.expect([replace(message, properties={}) for _, message in cases])
    same(contents(world.kafka().records()), contents(record for record, _ in cases), "records read back by Kafka")


@claim
def an_invalid_or_unknown_reserved_header_is_ignored(world):
    """rabbitmq-server#12705."""
    reader = world.subscriber("h")
    invalid = {"qos": [b"3", b"", b"one", b"\1", b"-1", None], "retain": [b"0", b"true", None],
               "expiry": [b"soon", b"-5", b"1.5", b"", b"9" * 30, None], "payload-format": [b"2", b"\1"],
               "content-type": [b"\xff", b"a\0", b"x" * 65_536], "response-topic": [b"a/#", b"", b"\xff"],
               "correlation-data": [b"x" * 65_536, None], "unknown": [b"x"], "client-id": [b"\xff", b"someone"]}
    records = [Record(f"{name}={value!r:.20}".encode(), b"h", [(f"mqtt.{name}", value)])
               for name, values in invalid.items() for value in values]
    world.kafka().send(*records)
    reader.expect([Message("h", one.value) for one in records])
    world.subscriber("h").expect([])


@claim
def the_expiry_header_is_a_deadline(world):
    reader, begun = world.subscriber("e"), now_ms()
    deadlines = {b"passed": begun - 1, b"ahead": begun + 600_000, b"far": 2**62}
    world.kafka().send(*(Record(name, b"e", [("mqtt.expiry", b"%d" % ms)]) for name, ms in deadlines.items()))
    ahead, far = reader.drain()
    equal((ahead.payload, far.payload), (b"ahead", b"far"), "payloads")
    assert 600 - (now_ms() - begun) / 1000 <= ahead.properties["expiry"] <= 600, ahead
    equal(far.properties.get("expiry", 2**32 - 1), 2**32 - 1, "an expiry beyond 32 bits")


@case("cross-protocol", settings=STORES_UNMAPPABLE)
def a_record_with_a_null_value_or_an_invalid_key_is_skipped(world):
    reader = world.subscriber("#")
    keys = (None, b"", b"a/+", b"a/#", b"\xff\xfe", b"a\0b", b"\xed\xa0\x80", b"k" * 65_536)
    skipped = [Record(None, b"tombstone"), *(Record(b"x", key, [("mqtt.retain", b"1")]) for key in keys)]
    sent = numbered("good", len(skipped))
    records = [record for pair in zip(skipped, keyed(sent)) for record in pair]
    world.kafka().send(*records)
    reader.expect(sent)
    world.subscriber("#").expect([])
    same(contents(world.kafka().records()), contents(records), "records read back by Kafka")


@claim
def the_client_id_header_from_kafka_does_not_count_for_no_local(world):
    reader = world.connect("device")
    equal(reader.subscribe("t", qos=1 | 4), [1], "SUBACK with no-local")
    world.kafka().send(Record(b"x", b"t", [("mqtt.client-id", b"device")]))
    reader.expect([Message("t", b"x")])


@claim
def the_retain_header_sets_and_clears_the_retained_message(world):
    retain = [("mqtt.retain", b"1")]
    world.connect().publish(*(Message(topic, b"mqtt", retain=True) for topic in ("cleared", "replaced", "null")))
    world.kafka().send(Record(b"", b"cleared", retain), Record(None, b"null", retain),
                       Record(b"kafka", b"replaced", [*USER_HEADERS, *retain, *PROPERTY_HEADERS]),
                       Record(b"not retained", b"replaced"))
    world.subscriber("#").expect([Message("replaced", b"kafka", 1, True, PROPERTIES | {"user": USER})])


@claim
def compressed_batches_are_delivered(world):
    reader, kafka = world.subscriber("#"), world.kafka()
    for codec in CODECS:
        sent = [replace(one, properties={"user": USER}) for one in numbered(codec, 300, size=200)]
        kafka.send(*(replace(one, headers=USER_HEADERS) for one in keyed(sent)), codec=codec)
        reader.expect(sent)


def four_partitions(world, replicas):
    kafka = world.kafka()
    kafka.create(4, replicas)
    readers = [world.subscriber("device/#") for _ in range(world.count)]
    exact = world.subscriber(*(f"device/{number}" for number in range(23)))
    sent = [Message(f"device/{number % 23}", b"%d" % number) for number in range(1000)]
    placed = kafka.send(*keyed(sent, ANY_PARTITION))
    equal({partition for partition, _ in placed}, {0, 1, 2, 3}, "partitions that librdkafka chose")
    # The last record of each partition, which shows that there are no duplicates before it.
    ends = [Message("device/0", b"end %d" % partition) for partition in range(4)]
    placed += kafka.send(*(keyed([one], partition)[0] for partition, one in enumerate(ends)))
    partition_of = {one.payload: partition for one, (partition, _) in zip(sent + ends, placed)}
    for reader in (*readers, exact):
        got, want = (sorted(one, key=lambda message: partition_of[message.payload])
                     for one in (reader.take(len(sent) + 4), sent + ends))
        same(got, want, "messages by partition")


@claim
def a_key_is_delivered_from_whichever_partition_librdkafka_chooses(world):
    four_partitions(world, replicas=world.count)


@case("cross-protocol", nodes=(3,))
def partitions_without_a_local_replica_are_delivered(world):
    four_partitions(world, replicas=1)


# Both directions


@case("cross-protocol", nodes=(1,))
def a_property_that_a_subscriber_may_reject_is_left_out_whoever_sent_it(world):
    reader, text = Paho(world), "\ufefftext"
    reader.subscribe("t")
    sent = Message("t", b"\xff", properties={"payload_format": 1, "content_type": text, "response_topic": text,
                                             "user": [("a", text), (text, "b"), ("kept", "1")]})
    world.connect().publish(sent)
    [record] = world.kafka().records()
    assert {("a", text.encode()), ("mqtt.payload-format", b"1")} < set(record.headers), record
    world.kafka().send(Record(record.value, record.key, record.headers))
    world.connect(will=sent).drop()
    reader.expect([Message("t", b"\xff", properties={"user": [("kept", "1")]})] * 3)


@case("cross-protocol", nodes=(1,))
def a_publish_or_will_that_other_clients_cannot_read_is_rejected(world):
    reader, client = world.subscriber("#"), world.connect()
    for message, reason in ((Message("/" * 201), 0x90), (Message("t", properties={"user": [("a", "")] * 4097}), 0x97)):
        client.send(wire.publish(message, 1))
        equal(client.response("PUBACK").reasons, [reason], "PUBACK")
        equal(world.socket().connect("device", will=message), reason, "CONNACK")
    largest = Message("/" * 200, b"x", properties={"user": [("a", "")] * 4096})
    client.publish(largest)
    reader.expect([largest])
    equal([len(one.headers) for one in world.kafka().records()], [4098], "headers of each record")


@claim
def a_record_copied_by_a_kafka_client_is_the_same_message(world):
    reader, kafka = world.subscriber("#"), world.kafka()
    sent = [Message("a", b"text", 2, properties=PROPERTIES | {"user": [*USER, ("mqtt.qos", "x")]}), Message("b", qos=0)]
    world.connect().publish(*sent)
    kafka.send(*(Record(one.value, one.key, one.headers) for one in kafka.records()))
    reader.expect(sent * 2)


@claim
def subscribers_and_consumers_see_concurrent_writers_in_the_same_order(world):
    readers = [world.subscriber("#") for _ in range(3)]
    streams = [numbered(f"writer/{number}", 400) for number in range(4)]

    def write(send, stream):
        return lambda: [send(stream[start:start + 40]) for start in range(0, len(stream), 40)]

    senders = [lambda some, client=world.connect(): client.publish(*some) for _ in range(3)]
    senders.append(lambda some: world.kafka().produce(MESSAGES, keyed(some), linger_ms=0))
    in_threads(list(map(write, senders, streams)), 100)
    log = [Message(one.key.decode(), one.value) for one in world.kafka().records()]
    same(by_topic(log), sum(streams, []), "records of each writer")
    for reader in readers:
        reader.expect(log)


@claim
def a_subscriber_receives_committed_records_only(world):
    readers, publisher = [world.subscriber("#") for _ in range(world.count)], world.connect()
    aborted, committed, published = numbered("aborted", 5), numbered("committed", 5), numbered("published", 2)
    producer = world.kafka().transactional("mqtt")
    # Each message is published behind an open transaction, so it must wait for the outcome.
    for records, message, end in zip((aborted, committed), published, (producer.abort, producer.commit)):
        producer.begin()
        producer.send(MESSAGES, *keyed(records))
        publisher.publish(message)
        end()
    for reader in readers:
        reader.expect([published[0], *committed, published[1]])


@claim
def an_open_transaction_does_not_delay_earlier_retained_messages(world):
    retained, committed = Message("config", b"x", retain=True), numbered("committed", 3)
    world.connect().publish(retained)
    producer = world.kafka().transactional("mqtt")
    producer.begin()
    producer.send(MESSAGES, *keyed(committed))
    reader = world.subscriber("#")
    same(reader.take(1), [retained], "the retained message")
    producer.commit()
    reader.expect(committed)


@claim
def partitions_added_during_a_subscription_are_read_from_their_start(world):
    readers, publisher, kafka = [world.subscriber("#") for _ in range(world.count)], world.connect(), world.kafka()
    kafka.create_partitions(MESSAGES, 4)
    kafka.await_partitions(4)
    produced = [numbered(f"kafka/{partition}", 20) for partition in range(4)]
    kafka.send(*(record for partition, some in enumerate(produced) for record in keyed(some, partition)))
    published = [Message(f"mqtt/{number}", b"x", retain=True) for number in range(40)]
    publisher.publish(*published)
    want = sum(produced, []) + [replace(one, retain=False) for one in published]
    for reader in readers:
        same(by_topic(reader.take(len(want))), by_topic(want), "messages")
    world.subscriber("#").expect(published, ordered=False)
