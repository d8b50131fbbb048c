"""A small MQTT codec that shares no code with the broker's. Source: MQTT 5.0, chapters 1 to 3."""

import dataclasses
import struct

NAMES = ("RESERVED", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE",
         "SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH")
ACKS = ("PUBACK", "PUBREC", "PUBREL", "PUBCOMP")
# Identifier -> (name, type). A type is a `struct` format or the name of a method of `Fields`.
PROPERTIES = {
    0x01: ("payload_format", "B"), 0x02: ("expiry", "I"), 0x03: ("content_type", "string"),
    0x08: ("response_topic", "string"), 0x09: ("correlation_data", "binary"), 0x0B: ("subscription_ids", "varint"),
    0x11: ("session_expiry", "I"), 0x12: ("assigned_client_id", "string"), 0x13: ("server_keep_alive", "H"),
    0x15: ("authentication_method", "string"), 0x16: ("authentication_data", "binary"),
    0x17: ("request_problem_information", "B"),
    0x18: ("will_delay", "I"), 0x1F: ("reason_string", "string"), 0x21: ("receive_maximum", "H"),
    0x22: ("topic_alias_maximum", "H"), 0x23: ("topic_alias", "H"), 0x24: ("maximum_qos", "B"),
    0x25: ("retain_available", "B"), 0x26: ("user", "pair"), 0x27: ("maximum_packet_size", "I"),
    0x28: ("wildcards_available", "B"), 0x29: ("subscription_ids_available", "B"), 0x2A: ("shared_available", "B"),
}
IDENTIFIERS = {name: (identifier, kind) for identifier, (name, kind) in PROPERTIES.items()}
# Properties that may repeat; their value is a list.
REPEATED = ("user", "subscription_ids")


@dataclasses.dataclass
class Message:
    """An application message. `properties` is keyed by the names in `PROPERTIES`."""

    topic: str
    payload: bytes = b""
    qos: int = 1
    retain: bool = False
    properties: dict = dataclasses.field(default_factory=dict)
    packet_id: int = dataclasses.field(default=0, compare=False, repr=False)
    dup: bool = dataclasses.field(default=False, compare=False, repr=False)
    # The user properties `$replay.NAME` of a received message, by NAME. They are not in `properties`.
    replay: dict = dataclasses.field(default_factory=dict, compare=False, repr=False)
    # The user property `highwater.path` of a received message, which has random cluster ids. It is not in `properties`.
    path: str | None = dataclasses.field(default=None, compare=False, repr=False)


@dataclasses.dataclass
class Packet:
    """A packet from the broker. `reasons` holds one reason or return code, or one for each filter."""

    name: str
    flags: int
    packet_id: int = 0
    reasons: list = dataclasses.field(default_factory=list)
    properties: dict = dataclasses.field(default_factory=dict)
    session_present: bool = False
    message: Message | None = None


def varint(value):
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def binary(raw):
    return struct.pack(">H", len(raw)) + raw


def string(text):
    return binary(text.encode())


def packet(first_byte, body=b""):
    return bytes([first_byte]) + varint(len(body)) + body


def properties(values, version):
    """The property section with its length; empty before MQTT 5."""
    if version < 5:
        return b""
    encoders = {"string": string, "binary": binary, "varint": varint, "pair": lambda p: string(p[0]) + string(p[1])}
    out = b""
    for name, value in values.items():
        identifier, kind = IDENTIFIERS[name]
        for one in value if name in REPEATED else [value]:
            out += bytes([identifier]) + (encoders[kind](one) if kind in encoders else struct.pack(">" + kind, one))
    return varint(len(out)) + out


def connect(client_id, version=5, clean=True, keep_alive=0, will=None, bridge=False, login=None, **values):
    flags, tail = clean << 1, b""
    if will:
        flags |= 4 | will.qos << 3 | will.retain << 5
        tail = properties(will.properties, version) + string(will.topic) + binary(will.payload)
    if login:
        flags |= 0xC0
        tail += b"".join(map(string, login))
    head = string("MQIsdp" if version == 3 else "MQTT") + struct.pack(">BBH", version | bridge << 7, flags, keep_alive)
    return packet(0x10, head + properties(values, version) + string(client_id) + tail)


def publish(message, packet_id=0, version=5, dup=False):
    head = string(message.topic) + (struct.pack(">H", packet_id) if message.qos else b"")
    return packet(0x30 | dup << 3 | message.qos << 1 | message.retain,
                  head + properties(message.properties, version) + message.payload)


def ack(name, packet_id):
    return packet(NAMES.index(name) << 4 | (2 if name == "PUBREL" else 0), struct.pack(">H", packet_id))


def subscribe(filters, options, packet_id, version=5, **values):
    body = b"".join(string(one) + bytes([options]) for one in filters)
    return packet(0x82, struct.pack(">H", packet_id) + properties(values, version) + body)


def unsubscribe(topic_filter, packet_id, version=5):
    return packet(0xA2, struct.pack(">H", packet_id) + properties({}, version) + string(topic_filter))


def disconnect(**values):
    return packet(0xE0, b"\0" + properties(values, 5) if values else b"")


def auth(reason, **values):
    return packet(0xF0, bytes([reason]) + properties(values, 5))


PINGREQ, DISCONNECT = packet(0xC0), disconnect()


class Fields:
    """Reads fields from the front of a packet's body."""

    def __init__(self, raw):
        self.raw, self.at = raw, 0

    def take(self, count):
        assert count <= self.left(), f"the packet ends inside a field: {self.raw[:60].hex()}"
        self.at += count
        return self.raw[self.at - count:self.at]

    def left(self):
        return len(self.raw) - self.at

    def number(self, kind):
        return int.from_bytes(self.take(struct.calcsize(">" + kind)), "big")

    def varint(self):
        value = shift = 0
        while True:
            byte = self.number("B")
            value, shift = value | (byte & 127) << shift, shift + 7
            if byte < 128:
                return value

    def binary(self):
        return self.take(self.number("H"))

    def string(self):
        return self.binary().decode()

    def pair(self):
        return self.string(), self.string()

    def properties(self):
        section, values = Fields(self.take(self.varint())), {}
        while section.left():
            name, kind = PROPERTIES[section.number("B")]
            value = section.number(kind) if len(kind) == 1 else getattr(section, kind)()
            if name in REPEATED:
                values.setdefault(name, []).append(value)
            else:
                assert name not in values, f"the property {name} occurs twice"
                values[name] = value
        return values


def packet_len(buffer):
    """The length of the first packet in `buffer`, or None if its fixed header is incomplete."""
    for end in range(2, min(len(buffer), 5) + 1):
        if buffer[end - 1] < 128:
            return end + Fields(bytes(buffer[1:end])).varint()
    return None


def take_packet(buffer):
    """Removes the first packet from a bytearray and returns it, or None if it is incomplete."""
    if (length := packet_len(buffer)) is None or len(buffer) < length:
        return None
    raw = bytes(buffer[:length])
    del buffer[:length]
    return raw


def take_replay_properties(values):
    replay = {}
    for name, value in values.pop("user", ()):
        if name.startswith("$replay."):
            assert name.removeprefix("$replay.") not in replay, f"the property {name} occurs twice"
            replay[name.removeprefix("$replay.")] = value
        else:
            values.setdefault("user", []).append((name, value))
    return replay


def take_path(values):
    """Removes the user property `highwater.path` from `values`, and returns its value."""
    path = None
    for name, value in values.pop("user", ()):
        if name == "highwater.path":
            assert path is None, f"the property {name} occurs twice"
            path = value
        else:
            values.setdefault("user", []).append((name, value))
    return path


def decode(raw, version):
    """Decodes one whole packet that a server sent."""
    fields, got = Fields(raw), Packet(NAMES[raw[0] >> 4], raw[0] & 15)
    fields.take(1)
    fields.varint()
    if got.name == "PUBLISH":
        topic, qos = fields.string(), got.flags >> 1 & 3
        got.packet_id = fields.number("H") if qos else 0
        values = fields.properties() if version == 5 else {}
        got.message = Message(topic, fields.take(fields.left()), qos, bool(got.flags & 1), values, got.packet_id,
                              bool(got.flags & 8), take_replay_properties(values), take_path(values))
    elif got.name in ("SUBACK", "UNSUBACK"):
        got.packet_id = fields.number("H")
        got.properties = fields.properties() if version == 5 else {}
        got.reasons = list(fields.take(fields.left()))
    elif got.name != "PINGRESP":
        if got.name == "CONNACK":
            got.session_present = bool(fields.number("B"))
        elif got.name in ACKS:
            got.packet_id = fields.number("H")
        assert version == 5 or fields.left() == (got.name == "CONNACK"), f"not MQTT 3: {raw[:60].hex()}"
        got.reasons = [fields.number("B") if fields.left() else 0]
        got.properties = fields.properties() if fields.left() else {}
    assert not fields.left(), f"bytes after the end of {got.name}: {raw[:60].hex()}"
    return got
