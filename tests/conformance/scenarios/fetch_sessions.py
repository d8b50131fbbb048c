"""Incremental fetch sessions (KIP-227)."""

import time

from harness.kafka.record_batch import batch, record

from ..comparison import duration_class
from ..context import UNKNOWN_ID
from . import scenario
from .fetch import base_offsets, produce_batches


@scenario("single")
def fetch_sessions(ctx):
    ctx.create_topic("fse", 3)
    ctx.create_topic("fse2", 1)
    for p in range(3):
        produce_batches(ctx, "fse", [10], p)

    def get(partitions, session_id, epoch, **options):
        return ctx.decode_records(
            ctx.fetch_raw(
                [("fse", p, o) for p, o in partitions],
                session_id=session_id,
                session_epoch=epoch,
                max_wait=options.pop("max_wait", 50),
                **options,
            )
        )

    def short(response):
        return [response["ErrorCode"], response["SessionId"] != 0, base_offsets(response)]

    response = get([(0, 0), (1, 0), (2, 0)], 0, 0)
    ctx.check("create", response)
    session_id = response["SessionId"]
    ctx.check("create gives an id", session_id != 0)
    ctx.check("sessionless gives none", get([(0, 0)], 0, -1)["SessionId"])
    response = get([], session_id, 1)
    ctx.check("incremental, nothing changed in the request", short(response))
    ctx.check("same id", response["SessionId"] == session_id)
    ctx.check("incremental, two positions moved to the end", short(get([(0, 1), (1, 1)], session_id, 2)))
    ctx.check("incremental, all at the end", short(get([(2, 1)], session_id, 3)))
    ctx.check("incremental, nothing new: no partitions", short(get([], session_id, 4)))
    produce_batches(ctx, "fse", [10], 1)
    ctx.check("incremental, one partition has data", short(get([], session_id, 5)))
    ctx.check("incremental, data not yet consumed is sent again", short(get([], session_id, 6)))
    ctx.check("incremental, consumed", short(get([(1, 2)], session_id, 7)))
    ctx.check("wrong epoch: repeated", short(get([], session_id, 7)))
    ctx.check("wrong epoch: skipped", short(get([], session_id, 20)))
    ctx.check("after a wrong epoch the session continues", short(get([], session_id, 8)))
    ctx.check("forget partition 1", short(get([], session_id, 9, forget=[("fse", 1)])))
    produce_batches(ctx, "fse", [10], 1)
    ctx.check("data in a forgotten partition", short(get([], session_id, 10)))
    ctx.check("add it again", short(get([(1, 2)], session_id, 11)))
    ctx.check("add an unknown partition", short(get([(9, 0)], session_id, 12)))
    ctx.check("unknown partition is reported again", short(get([], session_id, 13)))
    ctx.check("forget it", short(get([], session_id, 14, forget=[("fse", 9)])))
    ctx.check("out of range in a session", short(get([(0, 99)], session_id, 15)))
    ctx.check("back in range", short(get([(0, 0)], session_id, 16)))
    ctx.check("unknown session id", short(get([], 123456789, 1)))
    ctx.check("unknown session id, epoch 0 opens a new one", short(get([(0, 0)], 123456789, 0)))
    ctx.check("unknown session id, epoch -1", short(get([(0, 0)], 123456789, -1)))
    ctx.check("id 0 with epoch 5", short(get([(0, 0)], 0, 5)))
    ctx.check("close", short(get([(0, 0)], session_id, -1)))
    ctx.check("after close", short(get([], session_id, 17)))
    response = get([(0, 0)], 0, 0)
    session_id = response["SessionId"]
    second = get([(1, 0)], session_id, 0)
    ctx.check(
        "epoch 0 with an id: new session",
        [second["ErrorCode"], second["SessionId"] not in (0, session_id), base_offsets(second)],
    )
    ctx.check("the old one is gone", short(get([], session_id, 1)))
    response = get([(0, 0)], 0, 0)
    session_id = response["SessionId"]
    ctx.check("forget the last partition", short(get([], session_id, 1, forget=[("fse", 0)])))
    ctx.check("a session without partitions", short(get([], session_id, 2)))
    response = get([(0, 0)], 0, 0)
    session_id = response["SessionId"]
    started = time.time()
    get([(0, 1)], session_id, 1)
    get([], session_id, 2, max_wait=700)
    ctx.check("an idle session waits", duration_class(time.time() - started, 0.68))
    connection = ctx.connect()
    ctx.check("a session from another connection", short(get([], session_id, 3, connection=connection)))
    response = get([(0, 0), (1, 0)], 0, 0, version=13)
    session_id = response["SessionId"]
    ctx.check("by id: create", short(response))
    ctx.check("by id: then by name", short(get([(2, 0)], session_id, 1, version=12)))
    response = get([(0, 0)], 0, 0, version=12)
    ctx.check("by name: then by id", short(get([(2, 0)], response["SessionId"], 1, version=13)))
    response = get([(0, 0)], 0, 0, version=7)
    ctx.check("v7 create", short(response))
    ctx.check("v7 incremental", short(get([(0, 1)], response["SessionId"], 1, version=7)))
    response = ctx.decode_records(
        ctx.fetch_raw([("fse", 0, 0), (UNKNOWN_ID, 0, 0)], version=13, session_id=0, session_epoch=0)
    )
    ctx.check("by id: one unknown topic", short(response))
    ctx.check(
        "by id: unknown topic again",
        short(ctx.decode_records(ctx.fetch_raw([], version=13, session_id=response["SessionId"], session_epoch=1))),
    )
    response = ctx.decode_records(
        ctx.fetch_raw([("fse", 0, ctx.end_offset("fse", 0)), ("fse2", 0, 0)], session_id=0, session_epoch=0)
    )
    ctx.check("log start change is reported: before", short(response))
    ctx.check(
        "log start change is reported: idle",
        short(ctx.decode_records(ctx.fetch_raw([], session_id=response["SessionId"], session_epoch=1, max_wait=50))),
    )
    ctx.call(
        "DeleteRecords",
        2,
        TimeoutMs=5000,
        Topics=[{"Name": "fse", "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}],
    )
    third = ctx.decode_records(ctx.fetch_raw([], session_id=response["SessionId"], session_epoch=2, max_wait=50))
    ctx.check(
        "log start change is reported",
        [short(third), [p["LogStartOffset"] for t in third["Responses"] for p in t["Partitions"]]],
    )


@scenario("single")
def fetch_session_order(ctx):
    ctx.create_topic("fso", 3)
    for p in range(3):
        for _ in range(4):
            produce_batches(ctx, "fso", [1000], p)
    size = len(batch([record(b"a" * 1000)]))

    def get(partitions, session_id, epoch):
        return ctx.decode_records(
            ctx.fetch_raw(
                [("fso", p, o) for p, o in partitions], session_id=session_id, session_epoch=epoch, max_bytes=size
            )
        )

    response = get([(0, 0), (1, 0), (2, 0)], 0, 0)
    session_id = response["SessionId"]
    ctx.check("budget of one batch: first", base_offsets(response))
    positions = {0: 0, 1: 0, 2: 0}
    for i in range(1, 7):
        moved = []
        for t in response["Responses"]:
            for p in t["Partitions"]:
                for b in p["Records"] or []:
                    positions[p["PartitionIndex"]] = b["LastOffset"] + 1
                    moved.append((p["PartitionIndex"], positions[p["PartitionIndex"]]))
        response = get(moved, session_id, i)
        ctx.check(f"budget of one batch: turn {i}", base_offsets(response))
    ctx.check("no partition starves", sorted(positions.values()))
