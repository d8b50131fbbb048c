"""The ledger of MQTT messages, and its verification against `mqtt.messages` and the retained messages."""

import collections
import threading
from typing import NamedTuple

from .book import Broken, place

TOPIC = "mqtt.messages"
FILTER = "ledger/#"
# Published to find the end of the retained messages; not part of the ledger.
MARKER_TOPIC, MARKER = "ledger/marker", "marker"
# The publisher with a stored session. It keeps the payload of a message that it sends again.
STORED = "stored"


class Message(NamedTuple):
    """One PUBLISH packet. A message that is sent again keeps its `number` and has a later `connection`,
    so every packet has its own payload, and none may be stored twice."""

    publisher: str
    connection: int
    number: int

    @property
    def payload(self):
        return f"{self.publisher}-{self.connection}-{self.number}"

    @property
    def topic(self):
        """A topic is abandoned after 20 messages, so that no later one hides a lost retained message."""
        return f"ledger/{self.publisher}/{self.number // 20}"

    @property
    def retain(self):
        return self.number % 4 == 0


class MqttBook:
    """Written by the client threads, read by the checks."""

    def __init__(self):
        self.lock = threading.Lock()
        self.sent = {}  # payload -> Message
        self.acked = []  # Messages with a PUBACK or PUBREC, in that order
        self.delivered = set()  # payloads that a subscriber received
        self.received = []  # payloads that the stored session received at QoS 2, in that order

    def record_sent(self, message):
        with self.lock:
            self.sent[message.payload] = message

    def record_acked(self, message):
        with self.lock:
            self.acked.append(message)

    def record_delivered(self, payload):
        with self.lock:
            self.delivered.add(payload)

    def record_received(self, payload):
        with self.lock:
            self.received.append(payload)

    def copy(self):
        """Returns a snapshot of the ledger."""
        other = MqttBook()
        with self.lock:
            other.sent, other.acked, other.delivered = dict(self.sent), list(self.acked), set(self.delivered)
            other.received = list(self.received)
        return other


def check_messages(before, after, log):
    """Compares the ledger with the partitions of `mqtt.messages` in `log`.

    `before` is the ledger copied before the log was read, `after` the one copied afterwards.
    """
    stored, last = {MARKER}, {}
    for (topic, partition), records in log.items():
        for offset, payload in records:
            if topic != TOPIC or payload == MARKER:
                continue
            message = after.sent.get(payload)
            if message is None:
                raise Broken(f"an MQTT message was never sent: {payload!r} at {place(topic, partition, offset)}")
            if payload in stored:
                raise Broken(f"an MQTT message is doubled: {payload!r} was sent once, and is again at "
                             f"{place(topic, partition, offset)}")
            stored.add(payload)
            stream = message.publisher, message.connection, partition
            if message.number < last.get(stream, -1):
                raise Broken(f"the messages of an MQTT connection changed order: {payload!r} at "
                             f"{place(topic, partition, offset)} follows a later one")
            last[stream] = message.number
    for message in before.acked:
        if message.payload not in stored:
            raise Broken(f"an acknowledged MQTT message is lost: {message.payload!r} of {message.topic}")
    for payload in before.delivered - stored:
        raise Broken(f"a delivered MQTT message is lost: a subscriber received {payload!r}")
    check_received(before.received, log)


def check_received(received, log):
    """The stored session received a prefix of the stored publisher's messages in each partition."""
    unread = {where: collections.deque(payload for _, payload in records if payload.startswith(STORED))
              for where, records in log.items() if where[0] == TOPIC}
    seen = set()
    for payload in received:
        if payload in seen:
            raise Broken(f"a stored session received a QoS 2 message twice: {payload!r}")
        seen.add(payload)
        partition = next((one for one in unread.values() if one and one[0] == payload), None)
        if partition is None:
            raise Broken(f"a stored session received {payload!r}, which is not the next message of any partition")
        partition.popleft()


def check_retained(before, after, retained):
    """Each topic retains its last acknowledged retained message, or a later one that was sent.

    `retained` is node -> MQTT topic -> payload, as new subscribers received it between the two copies.
    """
    floors = {message.topic: message for message in before.acked if message.retain}
    for node, payloads in retained.items():
        for topic in floors.keys() - payloads.keys():
            raise Broken(f"a retained message is lost: broker {node} has none for {topic}, although "
                         f"{floors[topic].payload!r} was acknowledged")
        for topic, payload in payloads.items():
            message = after.sent.get(payload)
            if message is None or message.topic != topic or not message.retain:
                raise Broken(f"broker {node} retains {payload!r} for {topic}, which was not published there "
                             f"with the retain flag")
            if topic in floors and message.number < floors[topic].number:
                raise Broken(f"a retained message is stale: broker {node} has {payload!r} for {topic}, although "
                             f"{floors[topic].payload!r} was acknowledged")
