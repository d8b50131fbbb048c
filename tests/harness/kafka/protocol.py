"""Encodes and decodes every version of every Kafka API, using the message schemas in the jar of kafka-clients.

A message is a dictionary with the field names of its schema. A field that is left out has its default value.
"""

import functools
import json
import re
import struct
import uuid
import zipfile

from .. import apache_kafka

ZERO_UUID = "00000000-0000-0000-0000-000000000000"


class ProtocolError(Exception):
    """A message does not match its schema."""


def _versions(text):
    """Parses a version range such as `3+` or `0-2` into inclusive bounds."""
    if text in (None, "", "none"):
        return (1, 0)
    if text.endswith("+"):
        return (int(text[:-1]), 32767)
    lowest, _, highest = text.partition("-")
    return (int(lowest), int(highest or lowest))


def _within(version, versions):
    return versions[0] <= version <= versions[1]


class Field:
    def __init__(self, schema, structs, message_flexible):
        self.name, self.type = (schema["name"], schema["type"])
        self.versions = _versions(schema.get("versions") or schema.get("taggedVersions"))
        self.nullable = _versions(schema.get("nullableVersions"))
        self.tagged = _versions(schema.get("taggedVersions"))
        self.tag = schema.get("tag")
        self.flexible = _versions(schema["flexibleVersions"]) if "flexibleVersions" in schema else message_flexible
        self.array = self.type.startswith("[]")
        self.element = self.type[2:] if self.array else self.type
        self.fields = None
        if self.element[0].isupper():
            raw = schema.get("fields") or structs[self.element]
            self.fields = [Field(field, structs, message_flexible) for field in raw]
        self.raw_default = schema.get("default")

    def default(self):
        given = self.raw_default
        if given == "null":
            return None
        if self.array:
            return []
        if self.fields is not None:
            return {field.name: field.default() for field in self.fields}
        if self.type == "string":
            return given or ""
        if self.type in ("bytes", "records"):
            return None if self.type == "records" else b""
        if self.type == "uuid":
            return ZERO_UUID
        if self.type == "bool":
            return str(given).lower() == "true"
        if self.type == "float64":
            return float(given or 0)
        return int(str(given), 0) if given not in (None, "") else 0


class Message:
    def __init__(self, schema):
        self.name, self.key = (schema["name"], schema.get("apiKey"))
        self.valid = _versions(schema["validVersions"])
        self.flexible = _versions(schema.get("flexibleVersions"))
        structs = {common["name"]: common["fields"] for common in schema.get("commonStructs", [])}

        def collect(fields):
            for field in fields:
                if field.get("fields"):
                    structs.setdefault(field["type"].removeprefix("[]"), field["fields"])
                    collect(field["fields"])

        collect(schema["fields"])
        for common in schema.get("commonStructs", []):
            collect(common["fields"])
        self.fields = [Field(field, structs, self.flexible) for field in schema["fields"]]


class Writer:
    def __init__(self):
        self.data = bytearray()

    def number(self, layout, *value):
        self.data += struct.pack(">" + layout, *value)

    def uvarint(self, value):
        while value >= 128:
            self.data.append(value & 127 | 128)
            value >>= 7
        self.data.append(value)


class Reader:
    def __init__(self, data):
        self.data, self.position = (data, 0)

    def take(self, length):
        if length < 0 or self.position + length > len(self.data):
            raise ProtocolError(f"wants {length} bytes at {self.position} of {len(self.data)}")
        self.position += length
        return self.data[self.position - length : self.position]

    def number(self, layout):
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))[0]

    def uvarint(self):
        out = shift = 0
        while True:
            byte = self.take(1)[0]
            out |= (byte & 127) << shift
            if byte < 128:
                return out
            shift += 7
            if shift > 63:
                raise ProtocolError("varint too long")


NUMBER_LAYOUTS = {"int8": "b", "int16": "h", "int32": "i", "int64": "q", "uint16": "H", "uint32": "I", "float64": "d"}


def _write_value(writer, field, kind, value, version, flexible):
    if kind in NUMBER_LAYOUTS:
        writer.number(NUMBER_LAYOUTS[kind], value)
    elif kind == "bool":
        writer.number("b", 1 if value else 0)
    elif kind == "uuid":
        writer.data += uuid.UUID(value).bytes
    elif kind == "string":
        raw = None if value is None else value.encode() if isinstance(value, str) else value
        if flexible:
            writer.uvarint(0 if raw is None else len(raw) + 1)
        else:
            writer.number("h", -1 if raw is None else len(raw))
        writer.data += raw or b""
    elif kind in ("bytes", "records"):
        if flexible:
            writer.uvarint(0 if value is None else len(value) + 1)
        else:
            writer.number("i", -1 if value is None else len(value))
        writer.data += value or b""
    else:
        _write_fields(writer, field.fields, value, version, flexible)


def _write_field(writer, field, value, version, message_flexible):
    flexible = message_flexible and _within(version, field.flexible)
    if field.array:
        if flexible:
            writer.uvarint(0 if value is None else len(value) + 1)
        else:
            writer.number("i", -1 if value is None else len(value))
        for element in value or []:
            _write_value(writer, field, field.element, element, version, flexible)
        return
    if field.fields is not None and _within(version, field.nullable):
        writer.number("b", -1 if value is None else 1)
        if value is None:
            return
    _write_value(writer, field, field.type, value, version, flexible)


def _write_fields(writer, fields, body, version, flexible):
    unknown = set(body) - {field.name for field in fields}
    if unknown:
        raise ProtocolError(f"no such field: {sorted(unknown)} among {[field.name for field in fields]}")
    tags = []
    for field in fields:
        if not _within(version, field.versions) and (not _within(version, field.tagged)):
            continue
        value = body[field.name] if field.name in body else field.default()
        if _within(version, field.tagged):
            if value != field.default():
                tag_writer = Writer()
                _write_field(tag_writer, field, value, version, flexible)
                tags.append((field.tag, bytes(tag_writer.data)))
        else:
            _write_field(writer, field, value, version, flexible)
    if flexible:
        writer.uvarint(len(tags))
        for tag, raw in sorted(tags):
            writer.uvarint(tag)
            writer.uvarint(len(raw))
            writer.data += raw


def _read_value(reader, field, kind, version, flexible):
    if kind in NUMBER_LAYOUTS:
        return reader.number(NUMBER_LAYOUTS[kind])
    if kind == "bool":
        return reader.number("b") != 0
    if kind == "uuid":
        return str(uuid.UUID(bytes=bytes(reader.take(16))))
    if kind == "string":
        length = reader.uvarint() - 1 if flexible else reader.number("h")
        if length < 0:
            if not _within(version, field.nullable) and (not field.array):
                raise ProtocolError(f"{field.name} is null but not nullable at v{version}")
            return None
        return reader.take(length).decode()
    if kind in ("bytes", "records"):
        length = reader.uvarint() - 1 if flexible else reader.number("i")
        return None if length < 0 else bytes(reader.take(length))
    return _read_fields(reader, field.fields, version, flexible)


def _read_field(reader, field, version, message_flexible):
    flexible = message_flexible and _within(version, field.flexible)
    if field.array:
        length = reader.uvarint() - 1 if flexible else reader.number("i")
        if length < 0:
            if not _within(version, field.nullable):
                raise ProtocolError(f"{field.name} is null but not nullable at v{version}")
            return None
        if length > len(reader.data):
            raise ProtocolError(f"{field.name} claims {length} elements")
        return [_read_value(reader, field, field.element, version, flexible) for _ in range(length)]
    if field.fields is not None and _within(version, field.nullable) and (reader.number("b") < 0):
        return None
    return _read_value(reader, field, field.type, version, flexible)


def _read_fields(reader, fields, version, flexible):
    out, tagged = ({}, {})
    for field in fields:
        if _within(version, field.tagged):
            tagged[field.tag] = field
            out[field.name] = field.default()
        elif _within(version, field.versions):
            out[field.name] = _read_field(reader, field, version, flexible)
    if flexible:
        last = -1
        for _ in range(reader.uvarint()):
            tag = reader.uvarint()
            if tag <= last:
                raise ProtocolError("tags out of order")
            last, size = (tag, reader.uvarint())
            end = reader.position + size
            if tag in tagged:
                out[tagged[tag].name] = _read_field(reader, tagged[tag], version, flexible)
                if reader.position != end:
                    raise ProtocolError(f"tag {tag} has the wrong size")
            else:
                out.setdefault("_tags", {})[str(tag)] = bytes(reader.take(size)).hex()
    return out


@functools.cache
def _schemas():
    out = {}
    with zipfile.ZipFile(next(apache_kafka.jars().glob("kafka-clients-*.jar"))) as jar:
        for path in jar.namelist():
            if path.startswith("common/message/") and path.endswith(".json"):
                out[path.rsplit("/", 1)[1][:-5]] = jar.read(path).decode()
    return out


@functools.cache
def message(name):
    text = re.sub("^\\s*//.*$", "", _schemas()[name], flags=re.M)
    return Message(json.loads(re.sub('(?<=[,\\[{])\\s*//[^\\n"]*$', "", text, flags=re.M)))


@functools.cache
def keys():
    """Maps the name of each API to its key."""
    out = {}
    for name, text in _schemas().items():
        if name.endswith("Request"):
            found = re.search('"apiKey":\\s*(\\d+)', text)
            if found:
                out[name[:-7]] = int(found.group(1))
    return out


def encode(name, version, body):
    schema, writer = (message(name), Writer())
    _write_fields(writer, schema.fields, body, version, _within(version, schema.flexible))
    return bytes(writer.data)


def decode(name, version, raw):
    schema, reader = (message(name), Reader(raw))
    out = _read_fields(reader, schema.fields, version, _within(version, schema.flexible))
    if reader.position != len(raw):
        raise ProtocolError(f"{len(raw) - reader.position} bytes left over after {name} v{version}")
    return out


def request(api, version, correlation_id, client, body):
    """Returns the header and the body of a request, without the size prefix."""
    schema = message(api + "Request")
    writer = Writer()
    writer.number("hhi", schema.key, version, correlation_id)
    client_id = None if client is None else client.encode()
    writer.number("h", -1 if client_id is None else len(client_id))
    writer.data += client_id or b""
    if _within(version, schema.flexible):
        writer.uvarint(0)
    writer.data += encode(api + "Request", version, body)
    return bytes(writer.data)


def response(api, version, frame):
    """Returns the correlation id and the body of a response frame."""
    reader = Reader(frame)
    correlation_id = reader.number("i")
    if api != "ApiVersions" and _within(version, message(api + "Response").flexible):
        for _ in range(reader.uvarint()):
            reader.uvarint()
            reader.take(reader.uvarint())
    return (correlation_id, decode(api + "Response", version, frame[reader.position :]))


# Parts of requests that are invalid, or too large to encode from a dictionary.


def header(key, version, correlation_id=1, client="hostile"):
    """Request header version 1."""
    return struct.pack(">hhi", key, version, correlation_id) + string(client)


def string(text):
    return struct.pack(">h", len(text.encode())) + text.encode()


def data(raw):
    return struct.pack(">i", len(raw)) + raw


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)
