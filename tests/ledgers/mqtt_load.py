"""The MQTT workload: on every broker, a publisher for each of QoS 1 and 2 and a subscriber; and two stored sessions."""

import collections
import itertools
import time

from . import mqtt
from .book import Broken
from .mqtt_book import FILTER, MARKER, MARKER_TOPIC, TOPIC, Message, MqttBook
from .mqtt_sessions import StoredSubscriber

BURST = 5  # messages per write
IN_FLIGHT_MAX = 200  # below the broker's receive maximum
RECONNECT_S = 0.02
RECOVERY_S = 60


class MqttLoad:
    """Adds its clients to the Kafka `load`, which stops them. `brokers` is node id -> Broker."""

    def __init__(self, load, brokers):
        self.load, self.brokers = load, brokers
        self.book = MqttBook()
        # One partition per broker, so that every fault hits a leader and some publishers forward to it.
        self.places = [(TOPIC, partition) for partition in range(len(brokers))]

    def start(self, fails_over=False):
        """With `fails_over`, a publisher that loses its broker tries the others."""
        addresses = [broker.addresses["mqtt"] for broker in self.brokers.values()]
        self.load.create_topic(TOPIC, len(self.places))
        for node, broker in self.brokers.items():
            self.load.spawn(self.subscribe, node)
            for qos in (1, 2):
                name = f"m{node}q{qos}"
                publisher = Publisher(name, qos, self.load.rate / 4, self.book, self.load.end)
                self.load.spawn(publisher.run, broker.addresses["mqtt"], *(addresses if fails_over else []))
        stored = StoredSubscriber(self.load.rate / 4, self.book, self.load.end)
        self.load.spawn(stored.run, addresses)
        self.load.spawn(stored.publisher.run, addresses[::-1])

    def subscribe(self, node):
        """Records what is delivered: a subscriber must not see a message that a failover loses."""
        while not self.load.end.is_set():
            try:
                with mqtt.Client(self.brokers[node].addresses["mqtt"], f"subscriber{node}") as client:
                    client.subscribe(FILTER, retained=False)
                    while not self.load.end.is_set():
                        if packet := client.receive(0.1):
                            self.book.record_delivered(packet.message.payload.decode())
            except ConnectionError:
                time.sleep(RECONNECT_S)

    def read_retained(self):
        """Subscribes on every broker; returns node -> MQTT topic -> payload."""
        return {node: read_retained(broker.addresses["mqtt"], self.book) for node, broker in self.brokers.items()}

    def summary(self):
        """Describes the finished run, and requires that it tested something."""
        if not (self.book.acked and self.book.delivered and self.book.received):
            raise Broken("no MQTT message was acknowledged and delivered: the run proves nothing")
        return (f"{len(self.book.acked)} MQTT messages acknowledged, "
                f"{len(self.book.sent) - len(self.book.acked)} sent again, "
                f"{len(self.book.received)} received by a stored session")


class Publisher:
    """Publishes in bursts without waiting for acknowledgements. After a lost connection it reconnects with the
    same client id and sends the unacknowledged messages again, in order."""

    def __init__(self, name, qos, rate, book, end):
        self.name, self.qos, self.rate, self.book, self.end = name, qos, rate, book, end
        self.connection = 0
        self.acked_count = 0
        self.sent_count = 0  # of distinct messages

    def run(self, *addresses):
        """Returns after `end` is set and every message is acknowledged."""
        addresses = itertools.cycle(addresses)
        while not self.is_done():
            try:
                with mqtt.Client(next(addresses), self.name) as client:
                    self.connection += 1
                    self.publish_all(client)
            except ConnectionError:
                time.sleep(RECONNECT_S)

    def is_done(self):
        return self.end.is_set() and 0 < self.acked_count == self.sent_count

    def publish_all(self, client):
        unacked = collections.deque(self.send(client, n) for n in range(self.acked_count, self.sent_count))
        released = set()  # packet identifiers that wait for PUBCOMP
        next_burst = time.monotonic()
        while released or not self.is_done():
            has_room = len(unacked) + len(released) + BURST <= IN_FLIGHT_MAX
            if not has_room or self.end.is_set() and self.sent_count:
                packet = client.response()
            elif time.monotonic() < next_burst:
                packet = client.receive(next_burst - time.monotonic())
            else:
                unacked.extend(self.send(client, self.sent_count + n) for n in range(BURST))
                self.sent_count += BURST
                next_burst = time.monotonic() + BURST / self.rate
                continue
            if packet:
                self.on_ack(client, packet, unacked, released)

    def send(self, client, number):
        message = Message(self.name, self.connection, number)
        self.book.record_sent(message)
        client.publish(packet_id(message), message.topic, message.payload, self.qos, message.retain)
        return message

    def on_ack(self, client, packet, unacked, released):
        kind, identifier, reason = packet.name, packet.packet_id, packet.reasons[0]
        expected = "PUBACK" if self.qos == 1 else "PUBREC"
        if kind == "PUBCOMP" and reason == 0 and identifier in released:
            released.remove(identifier)
        elif kind == expected and reason == 0 and unacked and identifier == packet_id(unacked[0]):
            self.book.record_acked(unacked.popleft())
            self.acked_count += 1
            if self.qos == 2:
                client.ack("PUBREL", identifier)
                released.add(identifier)
        else:
            raise Broken(f"{self.name} got {kind} with reason {reason:#x} for packet {identifier}; "
                         f"its oldest unacknowledged message is {unacked[0] if unacked else None}")


def packet_id(message):
    return message.number % 65_535 + 1


def read_retained(address, book):
    """Returns what a new subscriber gets as retained messages: MQTT topic -> payload."""
    end = time.monotonic() + RECOVERY_S
    while True:
        try:
            with mqtt.Client(address, "") as client:
                return receive_retained(client, book)
        except OSError as error:
            if time.monotonic() > end:
                raise Broken(f"cannot read the retained messages within {RECOVERY_S} s: {error!r}") from error
            time.sleep(0.1)


def receive_retained(client, book):
    """Retained messages precede live ones, so all have arrived when a marker published later does.

    A topic whose retained message is replaced during the subscription may arrive as a live message only
    (docs/users/mqtt-reference.md), even after the marker. That message then stands for the topic.
    """
    expected = {message.topic for message in book.copy().acked if message.retain}
    client.subscribe(FILTER, retained=True)
    client.publish(1, MARKER_TOPIC, MARKER, 1)
    retained, replaced, end = {}, {}, None
    while end is None or (expected - retained.keys() - replaced.keys() and time.monotonic() < end):
        packet = client.receive(0.1) if end else client.response()
        if not packet or packet.name != "PUBLISH":
            continue
        topic, payload = packet.message.topic, packet.message.payload.decode()
        if topic == MARKER_TOPIC:
            end = end or time.monotonic() + mqtt.TIMEOUT_S
        elif not packet.message.retain:
            if payload in book.sent and book.sent[payload].retain:
                replaced[topic] = payload
        elif topic in retained:
            raise Broken(f"a subscriber got two retained messages for {topic}")
        elif end is None:
            retained[topic] = payload
    return {topic: replaced[topic] for topic in expected & replaced.keys()} | retained
