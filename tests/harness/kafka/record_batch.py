"""Record batches of format v2: an encoder that can also write invalid batches, and a strict decoder."""

import gzip
import struct
import time

import cramjam
import google_crc32c

from .protocol import ProtocolError, Reader

CODECS = {"none": 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}
XERIAL = b"\x82SNAPPY\x00" + struct.pack(">ii", 1, 1)


def crc32c(data):
    return google_crc32c.value(bytes(data))


def varint(value):
    value = value << 1 ^ value >> 63
    out = bytearray()
    while value & ~127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


class RecordReader(Reader):
    def varint(self):
        value = self.uvarint()
        return value >> 1 ^ -(value & 1)


NOW = int(time.time() * 1000)


def record(value=b"v", key=None, headers=(), timestamp=NOW):
    """The timestamp defaults to now: after an old one, a transaction marker would make Kafka roll the segment."""
    return {"key": key, "value": value, "headers": list(headers), "timestamp": timestamp}


def _bytes(data):
    return varint(-1) if data is None else varint(len(data)) + data


def compress(codec, raw):
    if codec == 0:
        return raw
    if codec == 1:
        return gzip.compress(raw, 6, mtime=0)
    if codec == 2:
        compressed = bytes(cramjam.snappy.compress_raw(raw))
        return XERIAL + struct.pack(">i", len(compressed)) + compressed
    if codec == 3:
        out = bytearray(bytes.fromhex("04224d18604082"))
        for i in range(0, len(raw), 65536):
            block = raw[i : i + 65536]
            compressed = bytes(cramjam.lz4.compress_block(block, store_size=False))
            out += (
                struct.pack("<I", len(compressed)) + compressed
                if len(compressed) < len(block)
                else struct.pack("<I", len(block) | 1 << 31) + block
            )
        return bytes(out + b"\x00\x00\x00\x00")
    if codec == 4:
        return bytes(cramjam.zstd.compress(raw))
    return raw


def decompress(codec, raw):
    if codec == 0:
        return raw
    if codec == 1:
        return gzip.decompress(raw)
    if codec == 2:
        if raw[:8] != XERIAL[:8]:
            return bytes(cramjam.snappy.decompress_raw(raw))
        out, position = (b"", 16)
        while position < len(raw):
            length = struct.unpack_from(">i", raw, position)[0]
            out += bytes(cramjam.snappy.decompress_raw(raw[position + 4 : position + 4 + length]))
            position += 4 + length
        return out
    if codec == 3:
        return bytes(cramjam.lz4.decompress(raw))
    if codec == 4:
        return bytes(cramjam.zstd.decompress(raw))
    raise ProtocolError(f"codec {codec}")


def encode_records(records, base_timestamp=NOW, deltas=None):
    out = bytearray()
    for i, one in enumerate(records):
        offset_delta = i if deltas is None else deltas[i]
        data = (
            b"\x00"
            + varint(one["timestamp"] - base_timestamp)
            + varint(offset_delta)
            + _bytes(one["key"])
            + _bytes(one["value"])
            + varint(len(one["headers"]))
        )
        for key, value in one["headers"]:
            data += varint(len(key)) + key + _bytes(value)
        out += varint(len(data)) + data
    return bytes(out)


def batch(
    records=(record(),),
    base=0,
    codec="none",
    producer_id=-1,
    epoch=-1,
    sequence=-1,
    txn=False,
    control=False,
    attributes=0,
    leader_epoch=-1,
    magic=2,
    crc=None,
    count=None,
    last_delta=None,
    deltas=None,
    base_timestamp=None,
    max_timestamp=None,
    body=None,
    length=None,
):
    """Encodes a batch. The arguments from `crc` on replace the correct values, to make it invalid."""
    codec_id = CODECS.get(codec, codec)
    timestamps = [one["timestamp"] for one in records] or [-1]
    base_timestamp = timestamps[0] if base_timestamp is None else base_timestamp
    max_timestamp = max(timestamps) if max_timestamp is None else max_timestamp
    payload = compress(codec_id, encode_records(records, base_timestamp, deltas)) if body is None else body
    flags = attributes | (codec_id if isinstance(codec_id, int) else 0) | (16 if txn else 0) | (32 if control else 0)
    record_count = len(records) if count is None else count
    tail = (
        struct.pack(
            ">hiqqqhii",
            flags,
            len(records) - 1 if last_delta is None else last_delta,
            base_timestamp,
            max_timestamp,
            producer_id,
            epoch,
            sequence,
            record_count,
        )
        + payload
    )
    crc = crc32c(tail) if crc is None else crc
    return struct.pack(">qiibI", base, len(tail) + 9 if length is None else length, leader_epoch, magic, crc) + tail


def show(data):
    """Returns bytes as text, as hexadecimal digits or, if they are long, as a length and a checksum."""
    if data is None:
        return None
    if len(data) <= 80 and all((32 <= x < 127 for x in data)):
        return data.decode()
    if len(data) <= 32:
        return "0x" + data.hex()
    return f"{len(data)} bytes crc {crc32c(data):08x}"


def parse(raw):
    """Decodes the batches of a records field. An incomplete last batch becomes {"Partial": True}."""
    out, position = ([], 0)
    while raw and position < len(raw):
        left = len(raw) - position
        if left < 17 or struct.unpack_from(">i", raw, position + 8)[0] + 12 > left:
            out.append({"Partial": True})
            break
        base, length, leader_epoch, magic, crc = struct.unpack_from(">qiibI", raw, position)
        tail = raw[position + 21 : position + 12 + length]
        flags, last_delta, base_timestamp, max_timestamp, producer_id, producer_epoch, sequence, count = (
            struct.unpack_from(">hiqqqhii", tail)
        )
        body = decompress(flags & 7, tail[40:])
        reader, records = (RecordReader(bytes(body)), [])
        for _ in range(count):
            size = reader.varint()
            end = reader.position + size
            reader.take(1)
            timestamp_delta, offset_delta = (reader.varint(), reader.varint())
            key = reader.varint()
            key = None if key < 0 else reader.take(key)
            value = reader.varint()
            value = None if value < 0 else reader.take(value)
            headers = []
            for _ in range(reader.varint()):
                header_key = reader.take(reader.varint())
                header_length = reader.varint()
                headers.append([show(header_key), None if header_length < 0 else show(reader.take(header_length))])
            if reader.position != end:
                raise ProtocolError("record length is wrong")
            records.append(
                {
                    "Offset": base + offset_delta,
                    "Timestamp": max_timestamp if flags & 8 else base_timestamp + timestamp_delta,
                    "Key": show(key),
                    "Value": show(value),
                    "Headers": headers,
                    "raw": value,
                }
            )
        if reader.position != len(body):
            raise ProtocolError("bytes left over in a batch")
        out.append(
            {
                "BaseOffset": base,
                "LastOffset": base + last_delta,
                "PartitionLeaderEpoch": leader_epoch,
                "Magic": magic,
                "CrcOk": crc == crc32c(tail),
                "Codec": flags & 7,
                "LogAppendTime": bool(flags & 8),
                "Txn": bool(flags & 16),
                "Control": bool(flags & 32),
                "DeleteHorizon": bool(flags & 64),
                "BaseTimestamp": base_timestamp,
                "MaxTimestamp": max_timestamp,
                "ProducerId": producer_id,
                "ProducerEpoch": producer_epoch,
                "BaseSequence": sequence,
                "Count": count,
                "Records": records,
                "size": 12 + length,
            }
        )
        position += 12 + length
    return out
