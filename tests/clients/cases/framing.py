"""Batches in unusual encodings: once acknowledged, they are readable by every client."""

import gzip
from compression import zstd

import lz4.frame

from harness.checks import equal, eventually
from harness.kafka.record_batch import batch, encode_records, parse, record, varint

from . import confluent, kafkapy, wire
from .console import tool
from .hostile import topic_of
from .model import CASES, Case, Record

CODECS = {"gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}
# More than one LZ4 block: python-lz4 then links the blocks by default.
VALUE = b"0123456789" * 7_000


def claim(function):
    CASES.append(Case("framing", function.__name__, function, 120))
    return function


def unusual_batches():
    """Returns (name, batch) pairs; each batch has one record whose value is VALUE."""
    plain = encode_records([record(VALUE)])
    payloads = [
        ("lz4 with linked blocks", "lz4", lz4.frame.compress(plain)),
        ("lz4 without an end mark", "lz4", lz4.frame.compress(plain, block_linked=False)[:-4]),
        ("two gzip members", "gzip", gzip.compress(plain[:9]) + gzip.compress(plain[9:])),
        ("two zstd frames", "zstd", zstd.compress(plain[:9]) + zstd.compress(plain[9:])),
    ]
    batches = [(name, batch(attributes=CODECS[codec], body=raw)) for name, codec, raw in payloads]
    body = b"\0\0\0" + varint(-2) + varint(len(VALUE)) + VALUE + b"\0"
    return [*batches, ("a null key of length -2", batch(body=varint(len(body)) + body))]


@claim
def every_client_reads_batches_in_unusual_encodings(bootstrap):
    topic, batches = topic_of(bootstrap, "framing"), unusual_batches()
    for name, encoded in batches:
        equal(wire.produce_error(bootstrap, topic, encoded), 0, f"error code for {name}")
    java = tool(bootstrap, "consumer", "--topic", topic, "--partition", "0", "--offset", "0",
                "--max-messages", str(len(batches)), binary=True)
    equal([line == VALUE for line in java.splitlines()], [True] * len(batches), "values read by Java")
    for client in (confluent, kafkapy):
        got = client.Client(bootstrap).read(topic, len(batches))
        equal([one.value == VALUE for one in got], [True] * len(batches), f"values read by {client.NAME}")


def served_codec(bootstrap, topic):
    """The codec id of the first batch of partition 0, from a Fetch request of version 10."""
    response = wire.call(wire.leader_of(bootstrap, topic), "Fetch", 10, wire.fetch(topic, 1 << 20))
    partition = response["Responses"][0]["Partitions"][0]
    equal(partition["ErrorCode"], 0, "error code of the fetch")
    return parse(partition["Records"])[0]["Codec"]


@claim
def batches_in_the_default_encodings_are_served_compressed(bootstrap):
    for codec, number in CODECS.items():
        topic = topic_of(bootstrap, "default-framing")
        tool(bootstrap, "producer", "--topic", topic, "--compression-codec", codec, stdin=VALUE + b"\n")
        equal(served_codec(bootstrap, topic), number, f"served codec for {codec} from Java")
        for client in (confluent, kafkapy):
            topic = topic_of(bootstrap, "default-framing")
            client.Client(bootstrap).produce(topic, [Record(value=VALUE)], codec=codec)
            equal(served_codec(bootstrap, topic), number, f"served codec for {codec} from {client.NAME}")


@claim
def every_client_reads_batches_that_the_broker_compressed_again(bootstrap):
    # With LogAppendTime, the producer's own bytes are never served, and the packer compresses the batch.
    for codec, number in CODECS.items():
        topic = topic_of(bootstrap, "recompressed", message_timestamp_type="LogAppendTime")
        equal(wire.produce_error(bootstrap, topic, batch([record(VALUE)], codec=codec)), 0, f"error code for {codec}")
        eventually(lambda: served_codec(bootstrap, topic) == number, f"a batch with {codec}")
        java = tool(bootstrap, "consumer", "--topic", topic, "--partition", "0", "--offset", "0",
                    "--max-messages", "1", binary=True)
        equal(java.splitlines() == [VALUE], True, f"{codec} read by Java")
        for client in (confluent, kafkapy):
            equal(client.Client(bootstrap).read(topic, 1)[0].value == VALUE, True, f"{codec} read by {client.NAME}")
