"""Produce requests with invalid or oversized batches."""

import time

from harness.kafka.connection import RequestFailed
from harness.kafka.record_batch import batch, compress, encode_records, record, varint

from ..errors import Error
from . import scenario


def check_produce(ctx, topic, label, raw, version=9, **options):
    """Checks the response and the growth of the log. For the labels in ANY_ERROR, any error code will do."""
    before = ctx.end_offset(topic)
    try:
        response = ctx.produce(topic, raw, version=version, **options)
        if label in ANY_ERROR:
            ctx.check(label, {"Rejected": response["ErrorCode"] != Error.NONE, "End": ctx.end_offset(topic) - before})
        elif response["ErrorCode"]:
            ctx.check(label, {**response, "End": ctx.end_offset(topic) - before})
        else:
            ctx.check(
                label,
                {"ErrorCode": 0, "Offset": response["BaseOffset"] - before, "End": ctx.end_offset(topic) - before},
            )
    except RequestFailed as error:
        ctx.check(label, {"!": error.kind, "End": ctx.end_offset(topic) - before})


ANY_ERROR = {
    "codec 5",
    "codec 7",
    "gzip of garbage",
    "zstd of garbage",
    "lz4 of garbage",
    "snappy of garbage",
    "uncompressed body under a gzip attribute",
    "offset deltas 0 2 compressed",
    "garbage inside the records",
    "16 bytes of zeros",
    "61 bytes of zeros",
    "magic 3",
}


@scenario("single")
def produce_rejected(ctx):
    ctx.create_topic("pr")
    two = [record(b"a"), record(b"b")]

    def check_batch(*a, **options):
        return check_produce(ctx, "pr", *a, **options)

    check_batch("good", batch(two))
    check_batch("empty records", b"")
    check_batch("wrong crc", batch(two, crc=12345))
    check_batch("wrong crc v3", batch(two, crc=12345), version=3)
    check_batch("wrong crc v7", batch(two, crc=12345), version=7)
    check_batch("two batches", batch(two) + batch(two))
    check_batch("magic 0", batch(two, magic=0))
    check_batch("magic 1", batch(two, magic=1))
    check_batch("magic 3", batch(two, magic=3))
    check_batch("base offset 7", batch(two, base=7))
    check_batch("base offset -1", batch(two, base=-1))
    check_batch("leader epoch 9 in the batch", batch(two, leader_epoch=9))
    check_batch("count above the records", batch(two, count=3))
    check_batch("count below the records", batch(two, count=1))
    check_batch("last offset delta too high", batch(two, last_delta=5))
    check_batch("last offset delta too low", batch(two, last_delta=0))
    check_batch("no records", batch([], count=0, last_delta=-1))
    check_batch("no records, delta 0", batch([], count=0, last_delta=0))
    check_batch("negative count", batch(two, count=-1))
    check_batch(
        "control batch",
        batch([record(key=b"\x00\x00\x00\x01", value=b"\x00" * 6)], control=True, producer_id=5, epoch=0, sequence=0),
    )
    check_batch(
        "transactional batch without a transactional id", batch(two, txn=True, producer_id=5, epoch=0, sequence=0)
    )
    check_batch("transactional batch without a producer id", batch(two, txn=True))
    check_batch("producer id without sequence", batch(two, producer_id=5, epoch=0, sequence=-1))
    check_batch("producer id without epoch", batch(two, producer_id=5, epoch=-1, sequence=0))
    check_batch("sequence without producer id", batch(two, sequence=3))
    check_batch("truncated batch", batch(two)[:-3])
    check_batch("length too short", batch(two, length=30))
    check_batch("length too long", batch(two, length=500))
    check_batch("trailing whole header of zeros", batch(two) + b"\x00" * 80)
    check_batch("codec 5", batch(two, attributes=5))
    check_batch("codec 7", batch(two, attributes=7))
    check_batch("zstd in v6", batch(two, codec="zstd"), version=6)
    check_batch("zstd in v7", batch(two, codec="zstd"), version=7)
    check_batch("zstd in v3", batch(two, codec="zstd"), version=3)
    check_batch("gzip of garbage", batch(two, attributes=1, body=b"this is not gzip"))
    check_batch("zstd of garbage", batch(two, attributes=4, body=b"this is not zstd"))
    check_batch("lz4 of garbage", batch(two, attributes=3, body=b"this is not lz4!"))
    check_batch("snappy of garbage", batch(two, attributes=2, body=b"this is not snappy"))
    check_batch(
        "uncompressed body under a gzip attribute",
        batch(two, attributes=1, body=encode_records(two, two[0]["timestamp"])),
    )
    check_batch("client claims log append time", batch(two, attributes=8))
    check_batch("unused attribute bits", batch(two, attributes=128))
    check_batch("offset deltas 0 2 compressed", batch(two, codec="gzip", deltas=[0, 2]))
    check_batch("max timestamp is wrong", batch(two, max_timestamp=999999))
    check_batch("max timestamp -1", batch(two, max_timestamp=-1))
    check_batch("timestamp -1", batch([record(timestamp=-1)]))
    check_batch("timestamp 0", batch([record(timestamp=0)]))
    check_batch("timestamp two hours ahead", batch([record(timestamp=int(time.time() * 1000) + 7200000)]))
    check_batch("timestamp half an hour ahead", batch([record(timestamp=int(time.time() * 1000) + 1800000)]))
    check_batch("garbage inside the records", batch(two, body=b"\xff" * 20))
    check_batch("record runs over the batch", batch([record()], body=varint(200) + b"\x00" * 10))
    check_batch("bytes left after the records", batch(two, body=encode_records(two, two[0]["timestamp"]) + b"\x00"))
    check_batch(
        "bytes left after the records, gzip",
        batch(two, attributes=1, body=compress(1, encode_records(two, two[0]["timestamp"]) + b"\x00")),
    )
    check_batch(
        "negative header count",
        batch(
            [record()],
            body=varint(9) + b"\x00" + varint(0) + varint(0) + varint(-1) + varint(1) + b"v" + varint(-1) + b"\x00\x00",
        ),
    )
    check_batch("16 bytes of zeros", b"\x00" * 16)
    check_batch("61 bytes of zeros", b"\x00" * 61)
    check_batch("client claims log append time with timestamp -1", batch([record(timestamp=-1)], attributes=8))
    at = ctx.produce("pr", batch(two, attributes=8))["BaseOffset"]
    ctx.check("client claims log append time: stored as", ctx.fetch("pr", at)["Records"])
    ctx.check("how many were kept", len(ctx.values("pr")))


@scenario("single")
def produce_sizes(ctx):
    ctx.create_topic("ps", max_message_bytes=1000)

    def pad(n):
        return [record(b"x" * (n - len(batch([record(b"")])) - 2))]

    for n in (999, 1000, 1001, 1400):
        b = batch(pad(n))
        ctx.check(f"batch of {len(b)} with max.message.bytes 1000", ctx.produce("ps", b))
    b = batch([record(b"y" * 5000)], codec="gzip")
    ctx.check("5000 bytes that compress below the limit", ctx.produce("ps", b))
    ctx.create_topic("ps-seg", segment_bytes=1048576, max_message_bytes=4000000)
    ctx.check("batch larger than segment.bytes", ctx.produce("ps-seg", [record(b"z" * 1500000)]))
    ctx.check("batch just below segment.bytes", ctx.produce("ps-seg", [record(b"z" * 1048000)]))
    ctx.create_topic("ps-def")
    ctx.check("default limit: 1048588 exactly", ctx.produce("ps-def", batch_of_size(1048588)))
    ctx.check("default limit: one more", ctx.produce("ps-def", batch_of_size(1048589)))
    ctx.check("default limit: v3", ctx.produce("ps-def", batch_of_size(1048589), version=3))
    ctx.check("ends", [ctx.end_offset(t) for t in ("ps", "ps-seg", "ps-def")])


def batch_of_size(n):
    k = n - len(batch([record(b"")])) - 6
    for d in range(12):
        b = batch([record(b"q" * (k + d))])
        if len(b) == n:
            return b
    raise ValueError(n)
