"""A QoS 2 publisher and a QoS 2 subscriber with stored sessions. Each reconnects to the next broker."""

import itertools
import threading
import time

from . import mqtt
from .book import Broken
from .mqtt_book import STORED, Message

IN_FLIGHT_MAX = 50
RECONNECT_S = 0.02
CATCH_UP_S = 60


class StoredClient:
    """Base of both clients. A subclass keeps the client's half of the session, and has `is_done` and `serve`."""

    def __init__(self, name, book):
        self.name, self.book, self.has_session = name, book, False

    def run(self, addresses):
        for address in itertools.cycle(addresses):
            if self.is_done():
                return
            try:
                with mqtt.Client(address, self.name, is_stored=True) as client:
                    if self.has_session and not client.session_present:
                        raise Broken(f"the session of {self.name} is lost")
                    self.has_session = True
                    self.serve(client)
            except ConnectionError:
                time.sleep(RECONNECT_S)


class StoredPublisher(StoredClient):
    """Resends with the same packet identifier and payload, so only the broker can prevent a duplicate."""

    def __init__(self, rate, book, subscribed, end):
        super().__init__(STORED, book)
        self.rate, self.subscribed, self.end = rate, subscribed, end
        self.sent_count = 0
        # Packet identifier -> the Message until PUBREC, then None until PUBCOMP; in the order of sending.
        self.in_flight = {}

    def is_done(self):
        return self.end.is_set() and self.sent_count and not self.in_flight

    def serve(self, client):
        for packet_id, message in self.in_flight.items():
            if message:
                client.publish(packet_id, message.topic, message.payload, 2, message.retain, is_dup=True)
            else:
                client.ack("PUBREL", packet_id)
        self.subscribed.wait()
        next_publish = time.monotonic()
        while not self.is_done():
            # Few identifiers, so that each is reused soon after its PUBCOMP.
            packet_id = self.sent_count % IN_FLIGHT_MAX + 1
            if packet_id in self.in_flight or self.end.is_set() and self.sent_count:
                self.on_ack(client, client.response())
            elif packet := client.receive(next_publish - time.monotonic()):
                self.on_ack(client, packet)
            else:
                self.in_flight[packet_id] = message = Message(self.name, 0, self.sent_count)
                self.book.record_sent(message)
                client.publish(packet_id, message.topic, message.payload, 2, message.retain)
                self.sent_count += 1
                next_publish = time.monotonic() + 1 / self.rate

    def on_ack(self, client, packet):
        kind, packet_id, reason = packet.name, packet.packet_id, packet.reasons[0]
        if kind == "PUBREC" and reason == 0 and self.in_flight.get(packet_id):
            self.book.record_acked(self.in_flight[packet_id])
            self.in_flight[packet_id] = None
            client.ack("PUBREL", packet_id)
        # 0x92 answers a PUBREL whose first PUBCOMP was lost.
        elif kind == "PUBCOMP" and reason in (0, 0x92) and self.in_flight.get(packet_id, ...) is None:
            del self.in_flight[packet_id]
        else:
            raise Broken(f"{self.name} got {kind} with reason {reason:#x} for packet {packet_id}")


class StoredSubscriber(StoredClient):
    """Receives the publisher's messages, and ignores a PUBLISH whose packet identifier is not released."""

    def __init__(self, rate, book, end):
        super().__init__("stored-subscriber", book)
        self.subscribed, self.unreleased, self.deadline = threading.Event(), {}, None
        self.publisher = StoredPublisher(rate, book, self.subscribed, end)

    def is_done(self):
        if not self.publisher.is_done():
            return False
        self.deadline = self.deadline or time.monotonic() + CATCH_UP_S
        missing_count = self.publisher.sent_count - len(self.book.received)
        if missing_count > 0 and time.monotonic() > self.deadline:
            raise Broken(f"a stored session did not get {missing_count} messages within {CATCH_UP_S} s")
        return missing_count <= 0

    def serve(self, client):
        if not self.subscribed.is_set():
            client.subscribe(f"ledger/{STORED}/+", retained=False, qos=2)
            self.subscribed.set()
        while not self.is_done():
            packet = client.receive(0.1)
            if packet and packet.name == "PUBLISH":
                payload, packet_id = packet.message.payload.decode(), packet.packet_id
                if packet_id not in self.unreleased:
                    self.unreleased[packet_id] = payload
                    self.book.record_received(payload)
                elif self.unreleased[packet_id] != payload or not packet.message.dup:
                    raise Broken(f"{payload!r} reuses the packet identifier of {self.unreleased[packet_id]!r}")
                client.ack("PUBREC", packet_id)
            elif packet and packet.name == "PUBREL":
                self.unreleased.pop(packet.packet_id, None)
                client.ack("PUBCOMP", packet.packet_id)
