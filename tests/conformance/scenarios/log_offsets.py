"""ListOffsets, OffsetForLeaderEpoch and retention."""

import time

from harness.kafka.record_batch import record

from . import scenario


@scenario("single")
def list_offsets(ctx):
    ctx.create_topic("lo")
    ctx.create_topic("lo-empty")
    for a in ([1000, 1001, 1002], [2000], [1500, 3000, 2500], [4000, 4000]):
        ctx.produce("lo", [record(timestamp=t) for t in a])
    ctx.produce("lo", [record(timestamp=t) for t in (5000, 5010, 5020)], codec="gzip")
    for version in (1, 2, 4, 5, 6, 7, 8, 9, 10, 11):
        for timestamp in (-1, -2, -3, -4, -5, -6):
            ctx.check(f"v{version} {timestamp}", ctx.list_offsets("lo", timestamp, version=version))
    for timestamp in (-7, -100):
        ctx.check(f"v11 {timestamp}", ctx.list_offsets("lo", timestamp, version=11))
    for timestamp in (
        0,
        999,
        1000,
        1001,
        1003,
        1499,
        1500,
        2000,
        2001,
        2600,
        3000,
        3001,
        4000,
        4001,
        5000,
        5001,
        5010,
        5020,
        5021,
        10**15,
    ):
        ctx.check(f"by time {timestamp}", ctx.list_offsets("lo", timestamp))
    for timestamp in (-1, -2, -3, -4, -5, 0, 1000):
        ctx.check(f"empty log {timestamp}", ctx.list_offsets("lo-empty", timestamp, version=9))
    ctx.check("unknown topic", ctx.list_offsets("lo-none", -1))
    ctx.check("unknown partition", ctx.list_offsets("lo", -1, partition=5))
    ctx.check("unknown topic v1", ctx.list_offsets("lo-none", -1, version=1))
    ctx.check("read committed latest", ctx.list_offsets("lo", -1, isolation=1))
    ctx.check("leader epoch 0", ctx.list_offsets("lo", -1, epoch=0))
    ctx.check("leader epoch 1", ctx.list_offsets("lo", -1, epoch=1))
    ctx.check("as replica 1", ctx.list_offsets("lo", -1, replica=1))
    ctx.check("as replica -2", ctx.list_offsets("lo", -1, replica=-2))
    response = ctx.call(
        "ListOffsets",
        7,
        Topics=[
            {
                "Name": "lo",
                "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}, {"PartitionIndex": 0, "Timestamp": -2}],
            }
        ],
    )
    ctx.check(
        "the same partition twice",
        [[p["PartitionIndex"], p["ErrorCode"], p["Offset"]] for p in response["Topics"][0]["Partitions"]],
    )
    response = ctx.call("ListOffsets", 7, Topics=[])
    ctx.check("no topics", response)
    ctx.call(
        "DeleteRecords", 2, TimeoutMs=5000, Topics=[{"Name": "lo", "Partitions": [{"PartitionIndex": 0, "Offset": 5}]}]
    )
    for timestamp in (-1, -2, -3, -4, 0, 1000, 2000, 2600, 3000, 4000):
        ctx.check(f"after the start moved to 5: {timestamp}", ctx.list_offsets("lo", timestamp, version=8))
    ctx.call(
        "DeleteRecords", 2, TimeoutMs=5000, Topics=[{"Name": "lo", "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]
    )
    for timestamp in (-1, -2, 0, 4000):
        ctx.check(f"after all was deleted: {timestamp}", ctx.list_offsets("lo", timestamp, version=8))


@scenario("single")
def offset_for_leader_epoch(ctx):
    ctx.create_topic("ole")

    def request(epoch, current_epoch=-1, version=4, topic="ole", partition=0, replica=-2):
        return ctx.call(
            "OffsetForLeaderEpoch",
            version,
            ReplicaId=replica,
            Topics=[
                {
                    "Topic": topic,
                    "Partitions": [{"Partition": partition, "CurrentLeaderEpoch": current_epoch, "LeaderEpoch": epoch}],
                }
            ],
        )["Topics"][0]["Partitions"][0]

    ctx.check("empty log, current", request(0))
    ctx.produce("ole", [record(), record(), record()])
    for epoch in (0, -1, 1, 100):
        for version in (2, 3, 4):
            ctx.check(f"epoch {epoch} v{version}", request(epoch, version=version))
    ctx.check("fence 0", request(0, 0))
    ctx.check("fence 1", request(0, 1))
    ctx.check("fence 1 v2", request(0, 1, version=2))
    ctx.check("unknown topic", request(0, topic="ole-none"))
    ctx.check("unknown partition", request(0, partition=7))
    ctx.check("as consumer -1", request(0, replica=-1))
    ctx.check("as replica 1", request(0, replica=1))


@scenario("single")
def segments_and_retention(ctx):
    ctx.create_topic("sr-b", segment_bytes=1048576, retention_bytes=2000000)
    ctx.create_topic("sr-t", segment_bytes=1048576, retention_ms=1000)
    ctx.create_topic("sr-keep", segment_bytes=1048576, retention_ms=-1, retention_bytes=-1)
    big = b"x" * 250000
    now = int(time.time() * 1000)
    for i in range(16):
        ctx.produce("sr-b", [record(big, timestamp=now)])
        ctx.produce("sr-keep", [record(big, timestamp=1)], acks=1)
    for i in range(9):
        ctx.produce("sr-t", [record(big, timestamp=now - 100000)])
    ctx.check(
        "retention.bytes deletes whole old segments",
        [
            ctx.until(lambda: ctx.start_offset("sr-b") > 0) is not None,
            ctx.until(lambda: ctx.start_offset("sr-b") == 8, 6) is not None,
            ctx.start_offset("sr-b"),
            ctx.end_offset("sr-b"),
        ],
    )
    ctx.check(
        "retention.ms deletes all, the active segment too",
        [bool(ctx.until(lambda: ctx.start_offset("sr-t") == 9, 8)), ctx.start_offset("sr-t"), ctx.end_offset("sr-t")],
    )
    ctx.check("after deletion a fetch from 0", ctx.fetch("sr-t", 0)["ErrorCode"])
    ctx.check("after deletion the log continues", ctx.produce("sr-t", [record(timestamp=now)]))
    ctx.check("without retention nothing goes", [ctx.start_offset("sr-keep"), ctx.end_offset("sr-keep")])
    ctx.check("first offset by time after deletion", ctx.list_offsets("sr-b", 0)["Offset"])
    ctx.create_topic("sr-future", segment_bytes=1048576, retention_ms=1000)
    ctx.produce("sr-future", [record(timestamp=now + 3000000)])
    time.sleep(2)
    ctx.check("a future timestamp pins its segment", ctx.start_offset("sr-future"))
    ctx.create_topic("sr-ms", segment_ms=300, retention_ms=700)
    t = int(time.time() * 1000)
    ctx.produce("sr-ms", [record(timestamp=t)])
    time.sleep(0.5)
    ctx.produce("sr-ms", [record(timestamp=int(time.time() * 1000))])
    ctx.check("everything older than retention.ms goes", bool(ctx.until(lambda: ctx.start_offset("sr-ms") == 2, 8)))
