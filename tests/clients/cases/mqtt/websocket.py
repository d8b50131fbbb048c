"""MQTT over WebSocket: real clients, exact frame sequences, and invalid requests and frames."""

import itertools
import queue
import struct

import paho.mqtt.client as mqtt

from harness.checks import equal
from harness.mqtt import wire
from harness.mqtt.client import LIMIT_S, numbered
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message

from ..external import HERE, NODE_ENVIRONMENT, program
from .world import case

LISTENER = ("mqtt.websocket.listeners=127.0.0.1:0",)
REQUEST = (b"GET /mqtt HTTP/1.1\r\nHost: broker\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
           b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n"
           b"Sec-WebSocket-Protocol: mqtt\r\n\r\n")
BINARY, CLOSE, PING, PONG = 0x82, 0x88, 0x89, 0x8A


def address(world):
    """The WebSocket address of the last node."""
    ready = world.brokers[0].ready
    equal(ready["mqtt_ws"], ready["mqtt_ws_brokers"][0], "mqtt_ws in the ready file")
    return ready["mqtt_ws_brokers"][-1]


def frame(first_byte, payload=b"", declared=None):
    length, mask = len(payload) if declared is None else declared, b"\x01\x80\x33\xf4"
    head = bytes([0x80 | length]) if length < 126 else struct.pack(">BQ", 0xFF, length)
    return bytes([first_byte]) + head + mask + bytes(a ^ b for a, b in zip(payload, itertools.cycle(mask)))


class Frames:
    """Stands in for the socket of a `Raw`. `control` collects the broker's control frames."""

    def __init__(self, plain, request):
        self.plain, self.file, self.control = plain, plain.makefile("rb"), []
        plain.sendall(request)
        self.status = int(self.file.readline().split()[1])
        while self.file.readline().strip():
            pass

    def sendall(self, raw):
        self.plain.sendall(frame(BINARY, raw))

    def recv(self, _size):
        while head := self.file.read(2):
            first_byte, length = head
            if length > 125:
                length = int.from_bytes(self.file.read(2 if length == 126 else 8))
            payload = self.file.read(length)
            if first_byte == BINARY:
                return payload
            self.control.append((first_byte, payload))
        return b""

    def close(self):
        self.file.close()
        self.plain.close()


def upgraded(world, request=REQUEST):
    client = Raw(address(world))
    client.socket = Frames(client.socket, request)
    return client


def connected(world, **options):
    client = upgraded(world)
    equal(client.connect(world.name(), **options), 0, "reason code of CONNACK")
    return client


@case("mqtt.js", settings=LISTENER)
def websocket_and_tcp_clients_exchange_messages_in_every_version(world):
    program(["node", str(HERE / "js/mqtt/websocket.js"), address(world), world.address(1)], timeout_s=90,
            environment=NODE_ENVIRONMENT)


@case("paho", nodes=(1,), settings=LISTENER)
def a_websocket_client_gets_its_own_messages_in_order(world):
    host, port = address(world).rsplit(":", 1)
    for version in (4, 5):
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=version, transport="websockets")
        got, sent = queue.Queue(), [one.payload for one in numbered("own", 100, size=1_000)]
        client.on_message = lambda _c, _u, one, got=got: got.put(one.payload)
        client.on_subscribe = lambda *_, got=got: got.put("SUBACK")
        client.connect(host, int(port))
        client.subscribe("own", 1)
        client.loop_start()
        equal(got.get(timeout=LIMIT_S), "SUBACK", "first event")
        for payload in sent:
            client.publish("own", payload, 1)
        equal([got.get(timeout=LIMIT_S) for _ in sent], sent, "payloads")
        client.disconnect()


@case("raw", nodes=(1,), settings=LISTENER)
def packets_need_not_be_aligned_with_websocket_frames(world):
    reader, messages = world.subscriber("t"), numbered("t", 6, qos=0)
    packets = [wire.publish(one) for one in messages]
    client = upgraded(world, REQUEST + frame(BINARY, wire.connect("early") + packets[0] + packets[1][:3]))
    equal(client.response("CONNACK").reasons, [0], "CONNACK")
    single_bytes = [frame(BINARY, bytes([byte])) for byte in packets[1][3:] + packets[2]]
    fragments = [frame(0x02, packets[3][:1]), frame(PING, b"between"), frame(0x00),
                 frame(0x80, b"".join(packets[3:])[1:])]
    for byte in b"".join(single_bytes + fragments):
        client.socket.plain.sendall(bytes([byte]))
    reader.expect(messages)
    client.ping()
    equal(client.socket.control, [(PONG, b"between")], "control frames")


@case("raw", nodes=(1,), settings=LISTENER)
def a_websocket_close_or_an_invalid_frame_ends_the_connection_after_the_earlier_packets(world):
    reader = world.subscriber("t")
    last, will = Message("t", b"last"), Message("t", b"will")
    for raw, status in [(frame(CLOSE, struct.pack(">H", 1001)), 1001), (frame(0x81, b"text"), 1003),
                        (b"\x82\x02\xc0\x00", 1002), (frame(0xC2, b"x"), 1002), (frame(0x80, b"x"), 1002),
                        (frame(PING, bytes(126)), 1002), (frame(BINARY, declared=1 << 63), 1002)]:
        client = connected(world, will=will)
        ignored = frame(BINARY, wire.publish(Message("t", bytes(100_000), qos=0)))
        client.socket.plain.sendall(frame(BINARY, wire.publish(last, 1)) + raw + ignored)
        client.closed_with()
        equal([(kind, payload[:2]) for kind, payload in client.socket.control], [(CLOSE, struct.pack(">H", status))],
              f"control frames after {raw[:4].hex()}")
        reader.expect([last, will])


@case("raw", nodes=(1,), settings=LISTENER)
def a_huge_websocket_frame_and_unread_pongs_cost_no_memory(world):
    def peak_kib():
        with open(f"/proc/{world.brokers[0].pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))

    client = connected(world)
    before = peak_kib()
    client.socket.plain.sendall(frame(PING, bytes(125)) * 250_000 + frame(BINARY, wire.PINGREQ, declared=1 << 62))
    client.response("PINGRESP")
    assert peak_kib() - before < 16 << 10, f"the broker grew by {peak_kib() - before} KiB"


@case("raw", nodes=(1,), settings=LISTENER)
def an_invalid_websocket_upgrade_gets_an_http_error_with_the_reason(world):
    for request, status, reason in [
        (b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n", 426, b"Upgrade: websocket"),
        (REQUEST.replace(b"Protocol: mqtt", b"Protocol: chat"), 400, b"must include mqtt"),
        (REQUEST.replace(b"GET", b"POST"), 405, b"GET"),
        (b"GET /" + b"a" * 200_000, 431, b"16 KiB"),
        (wire.connect("plain"), 400, b"--mqtt"),
    ]:
        frames = upgraded(world, request).socket
        equal((frames.status, reason in frames.file.read()), (status, True), f"response to {request[:30]}")
    connected(world).ping()
