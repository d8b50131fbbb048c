"""An MQTT client on a plain socket, for exact packet sequences that no library sends."""

import collections
import socket
import struct

from ..checks import equal
from . import wire
from .client import LIMIT_S, Client


class Closed(Exception):
    """The broker closed the connection; `reason` is the code of its DISCONNECT, if it sent one."""

    def __init__(self, reason=None):
        super().__init__("the broker closed the connection" + ("" if reason is None else f" with {reason:#04x}"))
        self.reason = reason


class Raw(Client):
    """Reads only inside its methods, so a client that is not called is a stalled reader."""

    def __init__(self, address, version=5):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), LIMIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.version, self.buffer, self.packet_id = version, bytearray(), 0
        self.client_id = self.connack = None
        self.messages, self.responses = collections.deque(), collections.deque()
        self.acknowledges, self.may_resume = True, False

    # Packets

    def send(self, raw):
        self.socket.sendall(raw)

    def read_bytes(self):
        """The next packet, not decoded. Raises `Closed` at the end of the stream."""
        while not (raw := wire.take_packet(self.buffer)):
            try:
                more = self.socket.recv(1 << 18)
            except ConnectionResetError:
                more = b""
            if not more:
                raise Closed()
            self.buffer += more
        return raw

    def pump(self):
        """Reads one packet into `messages` or `responses`, and acknowledges it if `acknowledges` is set."""
        got = wire.decode(self.read_bytes(), self.version)
        if got.name == "DISCONNECT":
            raise Closed(got.reasons[0])
        if got.name == "PUBLISH":
            assert self.may_resume or not got.message.dup, f"DUP is set in a new session: {got.message.topic}"
            self.messages.append(got.message)
            if self.acknowledges:
                self.acknowledge(got.message)
        elif got.name == "PUBREL" and self.acknowledges:
            self.send(wire.ack("PUBCOMP", got.packet_id))
        else:
            self.responses.append(got)

    def acknowledge(self, *messages):
        self.send(b"".join(wire.ack("PUBACK" if one.qos == 1 else "PUBREC", one.packet_id)
                           for one in messages if one.qos))

    def response(self, name=None):
        """The next packet that is not a PUBLISH; it must be of the type `name`, if given."""
        while not self.responses:
            self.pump()
        got = self.responses.popleft()
        equal(got.name, name or got.name, "packet type")
        return got

    def next(self):
        while not self.messages:
            self.pump()
        return self.messages.popleft()

    def next_id(self):
        self.packet_id = self.packet_id % 65_535 + 1
        return self.packet_id

    # Exchanges

    def connect(self, client_id, **options):
        """Sends CONNECT with the options of `wire.connect`; returns the reason code of the CONNACK."""
        self.client_id, self.may_resume = client_id, not options.get("clean", True)
        self.send(wire.connect(client_id, self.version, **options))
        self.connack = self.response("CONNACK")
        return self.connack.reasons[0]

    def subscribe(self, *filters, qos=1):
        """Returns the reason codes of the SUBACK."""
        self.send(wire.subscribe(filters, qos, self.next_id(), self.version))
        return self.response("SUBACK").reasons

    def unsubscribe(self, topic_filter):
        self.send(wire.unsubscribe(topic_filter, self.next_id(), self.version))
        return self.response("UNSUBACK").reasons

    def publish(self, *messages):
        """Publishes 500 messages at a time and waits until all are committed.

        Checks that each PUBACK and PUBREC reports success and that they arrive in publish order.
        """
        for start in range(0, len(messages), 500):
            sent = [(one, self.next_id()) for one in messages[start:start + 500]]
            self.send(b"".join(wire.publish(one, packet_id, self.version) for one, packet_id in sent))
            for one, packet_id in sent:
                if one.qos:
                    got = self.response("PUBACK" if one.qos == 1 else "PUBREC")
                    equal((got.packet_id, got.reasons[0] < 0x80), (packet_id, True), f"id and success of {got}")
            released = [packet_id for one, packet_id in sent if one.qos == 2]
            self.send(b"".join(wire.ack("PUBREL", packet_id) for packet_id in released))
            for packet_id in released:
                got = self.response("PUBCOMP")
                equal((got.packet_id, got.reasons), (packet_id, [0]), "id and reason of PUBCOMP")
        if not messages[-1].qos:
            self.ping()

    def ping(self):
        self.send(wire.PINGREQ)
        self.response("PINGRESP")

    def closed_with(self):
        """Reads until the broker closes the connection; returns the code of its DISCONNECT or None."""
        self.acknowledges = False
        try:
            while True:
                self.pump()
        except Closed as closed:
            reason = closed.reason
        try:
            raise AssertionError(f"a packet after DISCONNECT: {self.read_bytes()[:60].hex()}")
        except Closed:
            self.socket.close()
            return reason

    def disconnect(self, **properties):
        self.send(wire.disconnect(**properties))
        equal(self.closed_with(), None, "the response to DISCONNECT")

    def drop(self):
        """Ends the connection with a TCP reset."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()
