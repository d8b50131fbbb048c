"""Compacted topics."""

import time

from harness.kafka.record_batch import record

from . import scenario


def await_compaction(ctx, topic, want, seconds=40):
    return bool(ctx.until(lambda: len(ctx.values(topic)) <= want, seconds, 0.3))


@scenario("transactions")
def compaction(ctx):
    """The cleaner leaves the last value of every key; offsets, order and end stay."""
    ctx.create_topic(
        "cmp",
        default_retention=True,
        cleanup_policy="compact",
        segment_ms=500,
        min_cleanable_dirty_ratio="0.01",
        delete_retention_ms=3600000,
    )
    for i in range(40):
        ctx.produce(
            "cmp", [record(b"v%d" % i, b"k%d" % (i % 4), [(b"n", b"%d" % i)], timestamp=int(time.time() * 1000))]
        )
    ctx.produce("cmp", [record(None, b"k0", timestamp=int(time.time() * 1000))])
    time.sleep(0.7)
    ctx.produce("cmp", [record(b"roll", b"other", timestamp=int(time.time() * 1000))])
    time.sleep(0.7)
    ctx.produce("cmp", [record(b"roll2", b"other2", timestamp=int(time.time() * 1000))])
    ctx.check("cleaned", await_compaction(ctx, "cmp", 6))
    ctx.check("what is left", ctx.values("cmp"))
    ctx.check("start and end stay", [ctx.start_offset("cmp"), ctx.end_offset("cmp")])
    ctx.check(
        "fetch in a gap gives the next batch",
        [
            [r["Offset"] for b in ctx.fetch("cmp", 10)["Records"] for r in b["Records"] if r["Offset"] >= 10][:1],
            ctx.fetch("cmp", 10)["ErrorCode"],
        ],
    )
    ctx.check_eventually(
        "tombstone stays, its batch has a delete horizon",
        lambda: [
            [b["DeleteHorizon"], [r["Value"] for r in b["Records"] if r["Key"] == "k0"]]
            for b in ctx.fetch("cmp", 0)["Records"]
            if any((r["Key"] == "k0" for r in b["Records"]))
        ],
    )
    ctx.check(
        "headers stay", [r["Headers"] for b in ctx.fetch("cmp", 0)["Records"] for r in b["Records"] if r["Key"] == "k1"]
    )


@scenario("transactions")
def tombstones_expire(ctx):
    ctx.create_topic(
        "tbs",
        default_retention=True,
        cleanup_policy="compact",
        segment_ms=300,
        min_cleanable_dirty_ratio="0.01",
        delete_retention_ms=500,
    )

    def now():
        return int(time.time() * 1000)

    ctx.produce("tbs", [record(b"a", b"gone", timestamp=now())])
    ctx.produce("tbs", [record(None, b"gone", timestamp=now())])
    ctx.produce("tbs", [record(b"stay", b"kept", timestamp=now())])
    n = 0

    def step():
        nonlocal n
        n += 1
        ctx.produce("tbs", [record(b"%d" % n, b"filler", timestamp=now())])
        return not any((k == "gone" for k in keys_of(ctx, "tbs"))) and n > 3

    ok = ctx.until(step, 40, 0.6)
    ctx.check("the tombstone goes after delete.retention.ms", bool(ok))
    ctx.check("the rest stays", "kept" in keys_of(ctx, "tbs"))


def keys_of(ctx, topic):
    out, at = ([], 0)
    for _ in range(50):
        batches = ctx.fetch(topic, at, max_wait=0)["Records"]
        batches = [b for b in batches if "BaseOffset" in b]
        if not batches:
            break
        out += [r["Key"] for b in batches for r in b["Records"]]
        at = batches[-1]["LastOffset"] + 1
    return out
