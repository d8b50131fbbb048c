"""A minimal MQTT 5 client. It never resends or reconnects by itself, so the ledger knows every packet."""

import select
import socket
import time

from harness.mqtt import wire

NEVER_EXPIRES = 0xFFFFFFFF
# Longer than any fault, and than the 30 s after which the broker closes a connection that cannot commit.
TIMEOUT_S = 45


class Client:
    """One connection without keep alive; a clean start unless `is_stored`. A lost or rejected connection raises
    `ConnectionError`; a broker that stays silent raises `TimeoutError`."""

    def __init__(self, address, client_id, is_stored=False):
        self.socket = socket.create_connection(tuple(address.split(":")), timeout=TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.output = bytearray(), bytearray()
        try:
            self.send(wire.connect(client_id, **({"clean": False, "session_expiry": NEVER_EXPIRES} if is_stored else {})))
            packet = self.response()
            if (packet.name, packet.reasons) != ("CONNACK", [0]):
                raise ConnectionError(f"CONNECT got {packet}")
            self.session_present = packet.session_present
        except OSError:
            self.socket.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self.socket.close()

    def send(self, raw):
        """Queues a packet; the next `receive` writes it."""
        self.output += raw

    def publish(self, packet_id, topic, payload, qos, retain=False, is_dup=False):
        self.send(wire.publish(wire.Message(topic, payload.encode(), qos, retain), packet_id, dup=is_dup))

    def ack(self, name, packet_id):
        self.send(wire.ack(name, packet_id))

    def subscribe(self, topic_filter, retained, qos=0):
        """Subscribes, with or without the retained messages, and waits for SUBACK."""
        self.send(wire.subscribe([topic_filter], qos | (0 if retained else 0x20), 1))
        packet = self.response()
        if (packet.name, packet.reasons) != ("SUBACK", [qos]):
            raise ConnectionError(f"SUBSCRIBE got {packet}")

    def response(self):
        """Waits for a packet that the broker owes."""
        packet = self.receive(TIMEOUT_S)
        if packet is None:
            raise TimeoutError(f"no MQTT packet within {TIMEOUT_S} s")
        return packet

    def receive(self, timeout_s):
        """Returns a `wire.Packet`, or None if no whole packet arrives in time."""
        end = time.monotonic() + timeout_s
        while (raw := wire.take_packet(self.input)) is None:
            if self.output:
                self.socket.sendall(self.output)
                self.output.clear()
            if not select.select([self.socket], [], [], max(0, end - time.monotonic()))[0]:
                return None
            data = self.socket.recv(1 << 16)
            if not data:
                raise ConnectionError("closed by the broker")
            self.input += data
        packet = wire.decode(raw, 5)
        if packet.name == "DISCONNECT":
            raise ConnectionError(f"DISCONNECT {packet.reasons[0]:#x}")
        return packet
