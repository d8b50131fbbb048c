"""A minimal MQTT 5 client. It never resends or reconnects by itself, so the ledger knows every packet."""

import select
import socket
import struct
import time

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE, SUBACK = range(1, 10)
DISCONNECT = 14
NO_PROPERTIES = b"\0"
NEVER_EXPIRES = b"\x05\x11\xff\xff\xff\xff"
# Longer than any fault, and than the 30 s after which the broker closes a connection that cannot commit.
TIMEOUT_S = 45


class Client:
    """One connection without keep alive; a clean start unless `is_stored`. A lost or rejected connection raises
    `ConnectionError`; a broker that stays silent raises `TimeoutError`."""

    def __init__(self, port, client_id, is_stored=False):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.output = bytearray(), bytearray()
        try:
            session = b"\0\0\0" + NEVER_EXPIRES if is_stored else b"\x02\0\0" + NO_PROPERTIES
            self.send(CONNECT, string("MQTT") + b"\x05" + session + string(client_id))
            kind, _, body = self.response()
            if kind != CONNACK or body[1] != 0:
                raise ConnectionError(f"CONNECT got packet type {kind}: {body.hex()}")
            self.session_present = bool(body[0])
        except OSError:
            self.socket.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self.socket.close()

    def send(self, kind, body, flags=0):
        """Queues a packet; the next `receive` writes it."""
        self.output += bytes([kind << 4 | flags]) + varint(len(body)) + body

    def publish(self, packet_id, topic, payload, qos, retain=False, is_dup=False):
        """Queues a PUBLISH with QoS 1 or 2."""
        self.send(PUBLISH, string(topic) + struct.pack(">H", packet_id) + NO_PROPERTIES + payload.encode(),
                  is_dup << 3 | qos << 1 | retain)

    def release(self, packet_id):
        self.send(PUBREL, struct.pack(">H", packet_id), 2)

    def subscribe(self, topic_filter, retained, qos=0):
        """Subscribes, with or without the retained messages, and waits for SUBACK."""
        options = bytes([qos | (0 if retained else 0x20)])
        self.send(SUBSCRIBE, b"\0\1" + NO_PROPERTIES + string(topic_filter) + options, 2)
        kind, _, body = self.response()
        if kind != SUBACK or body[-1] != qos:
            raise ConnectionError(f"SUBSCRIBE got packet type {kind}: {body.hex()}")

    def response(self):
        """Waits for a packet that the broker owes."""
        packet = self.receive(TIMEOUT_S)
        if packet is None:
            raise TimeoutError(f"no MQTT packet within {TIMEOUT_S} s")
        return packet

    def receive(self, timeout_s):
        """Returns (packet type, flags, body), or None if no whole packet arrives in time."""
        end = time.monotonic() + timeout_s
        while (packet := self.take_packet()) is None:
            if self.output:
                self.socket.sendall(self.output)
                self.output.clear()
            if not select.select([self.socket], [], [], max(0, end - time.monotonic()))[0]:
                return None
            data = self.socket.recv(1 << 16)
            if not data:
                raise ConnectionError("closed by the broker")
            self.input += data
        if packet[0] == DISCONNECT:
            raise ConnectionError(f"DISCONNECT {packet[2][:1].hex()}")
        return packet

    def take_packet(self):
        length, start = read_varint(self.input, 1)
        if length is None or start + length > len(self.input):
            return None
        packet = self.input[0] >> 4, self.input[0] & 15, bytes(self.input[start:start + length])
        del self.input[:start + length]
        return packet


def parse_ack(body):
    """Returns the packet identifier and the reason code of PUBACK, PUBREC or PUBCOMP."""
    return int.from_bytes(body[:2], "big"), body[2] if len(body) > 2 else 0


def parse_publish(body, has_packet_id=False):
    """Returns the topic, the payload and the packet identifier of a PUBLISH; that is 0 with QoS 0."""
    topic_end = 2 + int.from_bytes(body[:2], "big")
    id_end = topic_end + 2 * has_packet_id
    length, start = read_varint(body, id_end)
    return body[2:topic_end].decode(), body[start + length:].decode(), int.from_bytes(body[topic_end:id_end], "big")


def string(text):
    return struct.pack(">H", len(text.encode())) + text.encode()


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(data, start):
    """Returns the variable byte integer at `start` and its end; (None, None) if it is incomplete."""
    number = 0
    for index, byte in enumerate(data[start:start + 4]):
        number |= (byte & 127) << 7 * index
        if byte < 128:
            return number, start + index + 1
    return None, None
