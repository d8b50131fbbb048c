"""A tiered topic whose records follow from their offsets, and its Kafka and MQTT clients."""

import random
import time

import confluent_kafka as ck

from harness.checks import equal, eventually
from harness.kafka.connection import Connection
from harness.mqtt import wire
from harness.process import run
from ledgers import mqtt
from ledgers.load import RECONNECT

VALUE_BYTES = 50_000
NOISE = random.Random(1).randbytes(16 << 20)
FILTER = "history/#"
IN_FLIGHT = 50
STALL_S = 60
# The special timestamps of ListOffsets.
EARLIEST, EARLIEST_LOCAL = -2, -4
# About 20 records are in a segment, and so in a chunk.
SMALL = "local.retention.bytes=1048576"


def value_at(offset):
    """Distinct, and incompressible within a chunk."""
    start = offset * VALUE_BYTES % (len(NOISE) - VALUE_BYTES)
    return b"%10d" % offset + NOISE[start:start + VALUE_BYTES - 10]


def key_at(offset):
    return f"history/{offset % 7}"


def cli(nodes, *arguments, **options):
    return run(nodes.binary, *arguments, "-b", nodes.bootstrap, **options)


class History:
    """One partition. Raw clients connect to `broker`."""

    def __init__(self, nodes, topic="history"):
        self.nodes, self.broker, self.topic, self.end = nodes, nodes.brokers[1], topic, 0

    def create(self, *settings, replicas=1):
        cli(self.nodes, "topic", "create", self.topic, "-p1", f"-r{replicas}", "-cremote.storage.enable=true", *(f"-c{it}" for it in settings))
        cli(self.nodes, "map", "set", FILTER, self.topic)
        return self

    def call(self, api, version, **body):
        with Connection(self.broker.bootstrap) as connection:
            return connection.call(api, version, body)

    def offset(self, timestamp):
        topics = [{"Name": self.topic, "Partitions": [{"PartitionIndex": 0, "Timestamp": timestamp}]}]
        return self.call("ListOffsets", 8, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"][0]["Offset"]

    def await_tiered(self):
        """Waits until a `SMALL` topic has only its last segments on disk."""
        eventually(lambda: self.offset(EARLIEST_LOCAL) >= self.end - 60, "the deletion of uploaded segments", STALL_S)
        equal(self.offset(EARLIEST), 0, "the log start")

    # Kafka

    def produce(self, count):
        producer, errors = ck.Producer({"bootstrap.servers": self.nodes.bootstrap, "enable.idempotence": True, "batch.size": 260_000,
                                        "message.timeout.ms": STALL_S * 1000, **RECONNECT}), []
        for offset in range(self.end, self.end + count):
            producer.produce(self.topic, value_at(offset), key_at(offset), on_delivery=lambda error, _: error and errors.append(error))
            while len(producer) > IN_FLIGHT:
                producer.poll(0.1)
            equal(errors, [], "delivery errors")
        equal((producer.flush(STALL_S), errors), (0, []), "unsent records and delivery errors")
        self.end += count

    def consumer(self, start=0):
        consumer = ck.Consumer({"bootstrap.servers": self.nodes.bootstrap, "group.id": "history", "enable.auto.commit": False,
                                "check.crcs": True, "auto.offset.reset": "error", "fetch.queue.backoff.ms": 10, **RECONNECT})
        consumer.assign([ck.TopicPartition(self.topic, 0, start)])

        def poll():
            if (message := consumer.poll(0.1)) is None:
                return None
            assert not message.error(), message.error()
            equal(message.offset(), int(message.value()[:10]), "the offset")
            return message.key().decode(), message.value()

        return Reader("the Kafka consumer", poll, start)

    # MQTT

    def connect(self, client_id="", is_stored=False):
        return mqtt.Client(self.broker.addresses["mqtt"], client_id, is_stored)

    def publish(self, count):
        with self.connect() as client:
            for number in range(count + IN_FLIGHT):
                if number < count:
                    client.send(wire.publish(wire.Message(key_at(self.end), value_at(self.end), 1, False), number % 65_535 + 1))
                    self.end += 1
                if number >= IN_FLIGHT:
                    packet = client.response()
                    equal((packet.name, packet.reasons), ("PUBACK", [0]), "the response to PUBLISH")

    def store_session(self):
        with self.connect("returning", is_stored=True) as client:
            client.subscribe(FILTER, retained=False, qos=1)

    def returning_session(self):
        return subscriber("the stored session", self.connect("returning", is_stored=True))

    def replay(self):
        client = self.connect()
        client.subscribe(f"$replay/earliest/{FILTER}", retained=False, qos=1)
        return subscriber("the replay", client)


def subscriber(name, client):
    def poll():
        if packet := client.receive(0.1):
            if packet.message.qos:
                client.ack("PUBACK", packet.packet_id)
            return packet.message.topic, packet.message.payload
        return None

    return Reader(name, poll, 0)


class Reader:
    """Requires each record once, intact and in order. `poll` returns a key and a value, or None."""

    def __init__(self, name, poll, start):
        self.name, self.poll, self.position = name, poll, start

    def advance(self, end, stall_s):
        """Reads up to `end`, or until nothing arrives for `stall_s`. Returns the position."""
        last = time.monotonic()
        while self.position < end and time.monotonic() < last + stall_s:
            if record := self.poll():
                equal(record, (key_at(self.position), value_at(self.position)), f"record {self.position} of {self.name}")
                self.position, last = self.position + 1, time.monotonic()
        return self.position

    def read_to(self, end):
        equal(self.advance(end, STALL_S), end, f"the position of {self.name}")
