"""Produce: acks, timestamps, codecs and record contents."""

import struct
import time

import cramjam

from harness.kafka import protocol
from harness.kafka.record_batch import batch, encode_records, record

from ..comparison import duration_class
from ..context import UNKNOWN_ID
from . import scenario


@scenario("single", has_deadline=True)
def produce_acks(ctx):
    ctx.create_topic("pa", 2)
    for acks in (1, -1, -1):
        ctx.check(
            f"acks {acks} #{sum((k.startswith(f'acks {acks}') for k in ctx.results))}",
            ctx.produce("pa", [record(b"x"), record(b"y")], acks=acks),
        )
    connection = ctx.connect()
    connection.send(
        "Produce",
        9,
        {
            "Acks": 0,
            "TimeoutMs": 1000,
            "TopicData": [{"Name": "pa", "PartitionData": [{"Index": 0, "Records": batch([record(b"z")])}]}],
        },
        expect=False,
    )
    response = connection.call("Metadata", 1, {"Topics": []})
    ctx.check("acks 0: only the next request gets a response", sorted(response))
    ctx.check("acks 0: the data is there", bool(ctx.until(lambda: ctx.end_offset("pa") == 7, 5)))
    for acks in (2, -2, 127):
        ctx.check(f"acks {acks}", ctx.produce("pa", [record()], acks=acks))
    ctx.check("end after invalid acks", ctx.end_offset("pa"))
    for label, topic, partition in (
        ("unknown topic", "pa-none", 0),
        ("unknown partition", "pa", 9),
        ("negative partition", "pa", -1),
        ("invalid topic name", "a b", 0),
    ):
        ctx.check(label, ctx.produce(topic, [record()], partition))
        ctx.check(f"{label}, acks 1", ctx.produce(topic, [record()], partition, acks=1))
        connection = ctx.connect()
        connection.send(
            "Produce",
            9,
            {
                "Acks": 0,
                "TimeoutMs": 1000,
                "TopicData": [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch([record()])}]}],
            },
            expect=False,
        )
        ctx.check(f"{label}, acks 0 closes the connection", connection.outcome())
    connection = ctx.connect()
    connection.send(
        "Produce",
        9,
        {
            "Acks": 0,
            "TimeoutMs": 1000,
            "TopicData": [{"Name": "pa", "PartitionData": [{"Index": 0, "Records": batch([record()], crc=1)}]}],
        },
        expect=False,
    )
    ctx.check("bad CRC with acks 0 closes the connection", connection.outcome())
    ctx.check(
        "produce does not create topics",
        ctx.call("Metadata", 12, Topics=[{"Name": "pa-none"}], AllowAutoTopicCreation=False)["Topics"][0]["ErrorCode"],
    )
    ctx.check("v13 known id", ctx.produce_raw({"pa": {1: batch([record()])}}, 13))
    ctx.check(
        "v13 unknown id",
        ctx.produce_raw({UNKNOWN_ID: {0: batch([record()])}}, 13)["Responses"][0]["PartitionResponses"],
    )
    ctx.check(
        "v13 zero id",
        ctx.produce_raw({protocol.ZERO_UUID: {0: batch([record()])}}, 13)["Responses"][0]["PartitionResponses"],
    )
    ctx.check(
        "v13 unknown partition",
        ctx.produce_raw({"pa": {9: batch([record()])}}, 13)["Responses"][0]["PartitionResponses"],
    )
    ctx.create_topic("pa2")
    response = ctx.produce_raw(
        {"pa": {1: batch([record()]), 0: batch([record()]), 7: batch([record()])}, "pa2": {0: batch([record()])}}
    )
    ctx.check(
        "several partitions in one request",
        sorted(
            (
                [t["Name"], sorted(([p["Index"], p["ErrorCode"], p["BaseOffset"]] for p in t["PartitionResponses"]))]
                for t in response["Responses"]
            )
        ),
    )
    ctx.check("no topics", ctx.produce_raw({}))
    ctx.check("topic without partitions", ctx.produce_raw({"pa": {}})["Responses"])
    ctx.check(
        "one bad batch does not stop the others",
        sorted(
            (
                [p["Index"], p["ErrorCode"]]
                for p in ctx.produce_raw({"pa": {0: batch([record()], crc=5), 1: batch([record()])}})["Responses"][0][
                    "PartitionResponses"
                ]
            )
        ),
    )
    started = time.time()
    ctx.produce("pa", [record()], timeout_ms=0)
    ctx.check("timeout 0 on one replica", duration_class(time.time() - started, 5))


@scenario("single")
def produce_timestamps(ctx):
    ctx.create_topic("pt-c")
    ctx.create_topic("pt-l", message_timestamp_type="LogAppendTime")
    ctx.create_topic("pt-b", message_timestamp_before_max_ms=3600000)
    now = int(time.time() * 1000)
    records = [record(b"a", timestamp=5000), record(b"b", timestamp=3000), record(b"c", timestamp=7000)]
    ctx.check("create time response", ctx.produce("pt-c", records))
    ctx.check("create time fetched", ctx.fetch("pt-c"))
    ctx.check("append time response", ctx.produce("pt-l", records))
    ctx.check("append time response v3", ctx.produce("pt-l", records, version=3))
    ctx.check("append time fetched", ctx.fetch("pt-l"))
    p = ctx.fetch("pt-l")["Records"]
    ctx.check("append time: base timestamp stays the client's", p[0]["BaseTimestamp"])
    ctx.check("append time accepts a future timestamp", ctx.produce("pt-l", [record(timestamp=now + 10**8)]))
    ctx.check(
        "append time with gzip",
        [ctx.produce("pt-l", records, codec="gzip")["ErrorCode"], ctx.fetch("pt-l", 7)["Records"][0]["Codec"]],
    )
    ctx.check("append time, all batches have valid checksums", [b["CrcOk"] for b in ctx.fetch("pt-l")["Records"]])
    ctx.check(
        "too old",
        ctx.produce(
            "pt-b", [record(b"n", timestamp=now), record(b"o", timestamp=now - 7200000), record(b"p", timestamp=1)]
        ),
    )
    ctx.check("too old v7", ctx.produce("pt-b", [record(timestamp=now), record(timestamp=1)], version=7))
    ctx.check("young enough", ctx.produce("pt-b", [record(timestamp=now - 1800000)])["ErrorCode"])
    ctx.check("no timestamp at all", ctx.produce("pt-b", [record(timestamp=-1)])["ErrorCode"])
    ctx.check("client claims append time on an append-time topic", ctx.produce("pt-l", batch(records, attributes=8)))
    ctx.check(
        "wrong max timestamp on create time is corrected",
        [
            ctx.produce("pt-c", batch(records, max_timestamp=99))["ErrorCode"],
            ctx.fetch("pt-c", 3)["Records"][0]["MaxTimestamp"],
        ],
    )


@scenario("single")
def produce_codecs(ctx):
    records = [record(b"value %d" % i * 20, b"key%d" % i, [(b"h", b"x")], 1000 + i) for i in range(30)]
    ctx.create_topic("pc")

    def select(p):
        return [
            [
                {
                    k: b[k]
                    for k in ("BaseOffset", "LastOffset", "CrcOk", "Codec", "Count", "BaseTimestamp", "MaxTimestamp")
                }
                for b in p["Records"]
            ],
            p["Records"][0]["Records"][7],
        ]

    for n, codec in enumerate(("none", "gzip", "snappy", "lz4", "zstd")):
        ctx.check(f"{codec} response", ctx.produce("pc", records, codec=codec))
        ctx.check(f"{codec} fetched", select(ctx.fetch("pc", n * 30)))
    body = bytes(cramjam.snappy.compress_raw(encode_records(records, 1000)))
    ctx.check("snappy without the stream header", ctx.produce("pc", batch(records, attributes=2, body=body)))
    ctx.check("snappy without the stream header fetched", select(ctx.fetch("pc", 150)))
    ctx.check("zstd fetched by v9", ctx.fetch("pc", 120, version=9))
    ctx.check("gzip fetched by v4", select(ctx.fetch("pc", 30, version=4, extras={"PartitionMaxBytes": 100})))
    for t in ("gzip", "snappy", "lz4", "zstd", "uncompressed"):
        ctx.create_topic(f"pc-{t}", compression_type=t)
        for codec in ("none", "gzip", "zstd"):
            ctx.produce(f"pc-{t}", records, codec=codec)
        ctx.check(
            f"compression.type {t} stores",
            [
                [b["Codec"], b["CrcOk"], b["Count"], b["Records"][3]["Value"], b["Records"][3]["Timestamp"]]
                for b in ctx.fetch(f"pc-{t}")["Records"]
            ],
        )


@scenario("single")
def round_trip(ctx):
    ctx.create_topic("rt")
    big = bytes(range(256)) * 20
    sets = {
        "null and empty key and value": [record(None, None), record(b"", b""), record(b"", None), record(None, b"")],
        "headers in order, with duplicates": [
            record(b"v", None, [(b"b", b"1"), (b"a", b"2"), (b"b", b"3"), (b"a", b"2")])
        ],
        "header values null and empty": [record(b"v", None, [(b"n", None), (b"e", b""), (b"", b"empty name")])],
        "binary": [record(big, big, [("é".encode(), big)])],
        "timestamps": [record(timestamp=10), record(timestamp=-1), record(timestamp=5)],
        "many records": [record(b"%d" % i, b"k%d" % (i % 7), [(b"i", b"%d" % i)], 1000 + i * 3) for i in range(300)],
        "large value": [record(b"L" * 700000)],
    }
    offset = 0
    for label, records in sets.items():
        ctx.check(f"{label}: response", ctx.produce("rt", records))
        f = ctx.fetch("rt", offset)
        ctx.check(
            label,
            f
            if len(records) < 50
            else [f["Records"][0][k] for k in ("BaseOffset", "LastOffset", "Count", "CrcOk")]
            + f["Records"][0]["Records"][::60],
        )
        offset += len(records)
    raw = batch([record(b"exact", b"bytes", [(b"h", None)], 77)])
    at = ctx.produce("rt", raw)["BaseOffset"]
    got = ctx.fetch_raw([("rt", 0, at)])["Responses"][0]["Partitions"][0]["Records"]
    ctx.check("bytes past the header are the producer's own", got[21:] == raw[21:])
    ctx.check("leader epoch stamped in the batch", struct.unpack_from(">i", got, 12)[0])
