"""Fetch: response fields, delays, size limits and offset ranges."""

import time

from harness.kafka import protocol
from harness.kafka.record_batch import batch, record

from ..comparison import duration_class
from ..context import UNKNOWN_ID
from . import scenario


def produce_batches(ctx, topic, sizes, partition=0):
    """One batch per size."""
    for i, n in enumerate(sizes):
        ctx.produce(topic, [record(bytes([97 + i % 26]) * n)], partition)


def base_offsets(response):
    """Returns [topic, partition, error, base offsets] for each partition, without the optional partial last batch."""
    summary = []
    for t in response["Responses"]:
        for p in t["Partitions"]:
            batches = p["Records"]
            summary.append(
                [
                    t.get("Topic", "by id"),
                    p["PartitionIndex"],
                    p["ErrorCode"],
                    None if batches is None else [b["BaseOffset"] for b in batches if "BaseOffset" in b],
                ]
            )
    return summary


@scenario("single")
def fetch_fields(ctx):
    topic_id = ctx.create_topic("ff")
    ctx.placeholder("topic", topic_id)
    ctx.check("empty log", ctx.decode_records(ctx.fetch_raw([("ff", 0, 0)])))
    ctx.check("empty log v4", ctx.decode_records(ctx.fetch_raw([("ff", 0, 0)], version=4)))
    ctx.check("empty log v18", ctx.decode_records(ctx.fetch_raw([("ff", 0, 0)], version=18)))
    ctx.produce("ff", [record(b"a"), record(b"b")])
    ctx.produce("ff", [record(b"c")])
    ctx.check("from 0", ctx.fetch("ff", 0))
    ctx.check("from 1, inside the first batch", base_offsets(ctx.decode_records(ctx.fetch_raw([("ff", 0, 1)]))))
    ctx.check("from 2", base_offsets(ctx.decode_records(ctx.fetch_raw([("ff", 0, 2)]))))
    ctx.check("at the end", ctx.fetch("ff", 3))
    ctx.check("beyond the end", ctx.fetch("ff", 4))
    ctx.check("beyond the end v4", ctx.fetch("ff", 4, version=4))
    ctx.check("offset -1", ctx.fetch("ff", -1))
    ctx.check("offset -2", ctx.fetch("ff", -2)["ErrorCode"])
    ctx.check("read committed on plain data", ctx.fetch("ff", 0, isolation=1))
    ctx.check("read committed on plain data v4", ctx.fetch("ff", 0, isolation=1, version=4))
    ctx.check("read uncommitted v4", ctx.fetch("ff", 2, isolation=0, version=4))
    ctx.check("unknown topic", ctx.decode_records(ctx.fetch_raw([("ff-none", 0, 0)])))
    ctx.check("unknown partition", ctx.fetch("ff", 0, 9))
    ctx.check("negative partition", ctx.fetch("ff", 0, -1)["ErrorCode"])
    ctx.check("unknown id", ctx.fetch(UNKNOWN_ID, version=13))
    ctx.check("zero id", ctx.fetch(protocol.ZERO_UUID, version=13)["ErrorCode"])
    ctx.check("known id, unknown partition", ctx.fetch("ff", partition=9, version=13)["ErrorCode"])
    ctx.check(
        "fetch does not create topics",
        ctx.call("Metadata", 12, Topics=[{"Name": "ff-none"}], AllowAutoTopicCreation=False)["Topics"][0]["ErrorCode"],
    )
    ctx.check("no partitions", ctx.decode_records(ctx.fetch_raw([])))
    ctx.check("current leader epoch 0", ctx.fetch("ff", 0, extras={"CurrentLeaderEpoch": 0})["ErrorCode"])
    ctx.check("current leader epoch 1 is unknown", ctx.fetch("ff", 0, extras={"CurrentLeaderEpoch": 1}))
    ctx.check("current leader epoch 1 in v16", ctx.fetch("ff", 0, version=16, extras={"CurrentLeaderEpoch": 1}))
    ctx.check("last fetched epoch 0", ctx.fetch("ff", 3, extras={"LastFetchedEpoch": 0}))
    ctx.check("last fetched epoch 5", ctx.fetch("ff", 3, extras={"LastFetchedEpoch": 5}))
    ctx.check("as replica 7, by v12", ctx.fetch("ff", 0, ReplicaId=7)["ErrorCode"])
    ctx.check("as replica 1, by v12", ctx.fetch("ff", 0, ReplicaId=1)["ErrorCode"])
    ctx.check("as the debugging consumer, replica -2", ctx.fetch("ff", 0, ReplicaId=-2)["ErrorCode"])
    ctx.check("rack given", ctx.fetch("ff", 0, RackId="r1")["PreferredReadReplica"])
    ctx.check("wrong cluster id", ctx.decode_records(ctx.fetch_raw([("ff", 0, 0)], ClusterId="nonsense"))["ErrorCode"])


@scenario("single", has_deadline=True)
def fetch_waits(ctx):
    ctx.create_topic("fw", 2)

    def timed(label, waits, **options):
        started = time.time()
        response = ctx.decode_records(
            ctx.fetch_raw(
                [("fw", 0, options.pop("at", 0))], max_wait=options.pop("max_wait", 400 if waits else 6000), **options
            )
        )
        t = time.time() - started
        ctx.check(label, [duration_class(t, 0.38) if waits else duration_class(t, 3), base_offsets(response)])

    timed("nothing there", True)
    timed("nothing there, max wait 0", False, max_wait=0)
    timed("nothing there, min bytes 0", False, min_bytes=0)
    produce_batches(ctx, "fw", [100])
    timed("one byte wanted, there", False)
    timed("more wanted than there", True, min_bytes=10000)
    timed("more wanted, wait 0", False, max_wait=0, min_bytes=10000)
    timed("an error is returned at once", False, at=55)
    timed("min bytes above max bytes", False, min_bytes=10000, max_bytes=50)
    for label, n in (("woken by enough data", 500), ("not woken by too little", 10)):
        wait = 6000 if n == 500 else 700
        connection, started = (ctx.connect(), time.time())
        end = ctx.end_offset("fw")
        connection.send(
            "Fetch",
            12,
            {
                "MaxWaitMs": wait,
                "MinBytes": 300,
                "MaxBytes": 100000,
                "SessionEpoch": -1,
                "Topics": [
                    {"Topic": "fw", "Partitions": [{"Partition": 0, "FetchOffset": end, "PartitionMaxBytes": 100000}]}
                ],
            },
        )
        time.sleep(0.2)
        produce_batches(ctx, "fw", [n])
        response = ctx.decode_records(connection.recv())
        ctx.check(
            label,
            [duration_class(time.time() - started, 3 if n == 500 else 0.68), base_offsets(response)[0][3] == [end]],
        )
    connection, started = (ctx.connect(), time.time())
    connection.send(
        "Fetch",
        12,
        {
            "MaxWaitMs": 8000,
            "MinBytes": 1,
            "MaxBytes": 100000,
            "SessionEpoch": -1,
            "Topics": [
                {"Topic": "fw", "Partitions": [{"Partition": 1, "FetchOffset": 0, "PartitionMaxBytes": 100000}]}
            ],
        },
    )
    time.sleep(0.2)
    ctx.call("DeleteTopics", 5, TopicNames=["fw"], TimeoutMs=5000)
    response = ctx.decode_records(connection.recv())
    ctx.check(
        "woken by the topic's deletion",
        [duration_class(time.time() - started, 5), response["Responses"][0]["Partitions"][0]["ErrorCode"]],
    )


@scenario("single")
def fetch_sizes(ctx):
    ctx.create_topic("fs", 3)
    produce_batches(ctx, "fs", [1000] * 6)
    produce_batches(ctx, "fs", [1000] * 6, 1)
    produce_batches(ctx, "fs", [50000, 100], 2)
    size = len(batch([record(b"a" * 1000)]))

    def see(label, partitions, **options):
        response = ctx.decode_records(
            ctx.fetch_raw([("fs", p, o, {"PartitionMaxBytes": b}) for p, o, b in partitions], **options)
        )
        ctx.check(label, base_offsets(response))

    see("partition max bytes 1", [(0, 0, 1)])
    see("partition max bytes 0", [(0, 0, 0)])
    see("partition max bytes of exactly one batch", [(0, 0, size)])
    see("partition max bytes of two batches", [(0, 0, 2 * size)])
    see("partition max bytes of two and a half batches", [(0, 0, 2 * size + 500)])
    see("max bytes 1", [(0, 0, 10**6)], max_bytes=1)
    see("max bytes 0", [(0, 0, 10**6)], max_bytes=0)
    see("max bytes of two batches", [(0, 0, 10**6)], max_bytes=2 * size)
    see("max bytes of two and a half batches", [(0, 0, 10**6)], max_bytes=2 * size + 500)
    see("first partition gets one batch even if it is larger", [(2, 0, 100), (0, 0, 100)], max_bytes=100)
    see("two partitions, budget of three batches", [(0, 0, 10**6), (1, 0, 10**6)], max_bytes=3 * size)
    see("two partitions, budget of seven batches", [(0, 0, 10**6), (1, 0, 10**6)], max_bytes=7 * size)
    see("partition limits hold for the second", [(0, 0, size), (1, 0, size)])
    see("second partition's limit below one batch", [(0, 0, size), (1, 0, 10)])
    see("empty first partition, large batch in the second", [(0, 6, 10**6), (2, 0, 100)])
    see("order requested is kept", [(2, 1, 10**6), (0, 5, 10**6), (1, 5, 10**6)])
    see("v4 partition max bytes 1", [(0, 0, 1)], version=4)


@scenario("single")
def fetch_many_segments(ctx):
    """Small steps across rolled segments lose nothing."""
    ctx.create_topic("fseg", segment_bytes=1048576, index_interval_bytes=4096)
    n = 0
    for i in range(60):
        ctx.produce("fseg", [record(b"%d " % (n + j) + b"x" * 9000) for j in range(10)])
        n += 10
    seen, at, steps = ([], 0, 0)
    while at < n and steps < 200:
        p = ctx.fetch("fseg", at, extras={"PartitionMaxBytes": 65536 * 2}, max_bytes=131072)
        for b in p["Records"]:
            for fetched in b.get("Records", ()):
                if fetched["Offset"] >= at:
                    seen.append((fetched["Offset"], int(fetched["raw"].split()[0])))
        at, steps = (seen[-1][0] + 1 if seen else n, steps + 1)
    ctx.check("offsets read", len(seen))
    ctx.check("each value at its offset", all((a == b == i for i, (a, b) in enumerate(seen))))
    ctx.check("steps", steps)
    for o in (0, 1, 123, 299, 300, 455, 599):
        ctx.check(
            f"random access to {o}",
            [
                o
                in [
                    r["Offset"] for r in ctx.fetch("fseg", o, extras={"PartitionMaxBytes": 10})["Records"][0]["Records"]
                ],
                ctx.fetch("fseg", o, extras={"PartitionMaxBytes": 10})["Records"][0]["BaseOffset"],
            ],
        )


@scenario("single")
def fetch_out_of_range(ctx):
    ctx.create_topic("fr")
    for _ in range(5):
        ctx.produce("fr", [record(), record()])
    ctx.call(
        "DeleteRecords", 2, TimeoutMs=5000, Topics=[{"Name": "fr", "Partitions": [{"PartitionIndex": 0, "Offset": 5}]}]
    )
    for o in (-1, 0, 4, 5, 6, 9, 10, 11, 2**62):
        p = ctx.fetch("fr", o)
        ctx.check(
            f"offset {o}", {**p, "Records": None if p["Records"] is None else [b["BaseOffset"] for b in p["Records"]]}
        )
    for version in (4, 7, 11, 16, 18):
        p = ctx.fetch("fr", 0, version=version)
        ctx.check(f"below the start, v{version}", p)
