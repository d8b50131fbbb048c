"""Which records a member of a share group acquires, and how it may acknowledge them."""

import time

from harness.kafka.record_batch import record

from . import scenario
from .compaction import await_compaction
from .share_member import ACCEPT, REJECT, RELEASE, RENEW, fill, join, offsets
from .transactional_producer import TransactionalProducer

# KIP-1206.
RECORD_LIMIT = {"ShareAcquireMode": 1}
# KIP-1222: a ShareFetch that renews locks must not ask for records.
RENEWAL = {"IsRenewAck": True, "wait": 0, "max_records": 0, "MinBytes": 0, "MaxBytes": 0}


def acquired(result):
    return [one for partition in result[1] for one in partition["Acquired"]]


@scenario("share")
def share_invalid_acknowledgements(ctx):
    fill(ctx, "si", 3, 3)
    a = join(ctx, "si")
    a.take("si")
    a.ack("si", [(4, 4, ACCEPT)])
    for label, acks in {
        "first offset above the last": [(2, 1, ACCEPT)],
        "descending": [(2, 2, ACCEPT), (0, 0, ACCEPT)],
        "overlapping": [(0, 2, ACCEPT), (1, 3, ACCEPT)],
        "no type": [(0, 0, [])],
        "too few types": [(0, 2, [ACCEPT, ACCEPT])],
        "negative type": [(0, 0, -1)],
        "already accepted": [(4, 4, REJECT)],
        "valid, then already accepted": [(0, 0, ACCEPT), (4, 4, ACCEPT)],
        "partly beyond the acquired records": [(5, 6, ACCEPT)],
    }.items():
        ctx.check(label, a.ack("si", acks))
    ctx.check("in a fetch", a.fetch("si", acks=[(4, 4, ACCEPT)], wait=50))
    ctx.check("release the others", a.ack("si", [(0, 3, RELEASE), (5, 5, RELEASE)]))
    ctx.check("nothing else has changed", a.consume("si", 5))


@scenario("share")
def share_renew(ctx):
    fill(ctx, "sr", 4)
    a, b = join(ctx, "sr"), join(ctx, "sr")
    ctx.check("first fetch", [a.take("sr"), a.lock_timeout_ms])
    ctx.check("renew", [a.ack("sr", [(0, 1, RENEW)], IsRenewAck=True), a.lock_timeout_ms])
    ctx.check("renewed records stay locked", b.take("sr", may_be_empty=True, wait=50))
    ctx.check("by another member", b.ack("sr", [(0, 0, RENEW)], IsRenewAck=True))
    ctx.check("without IsRenewAck", a.ack("sr", [(0, 0, RENEW)]))
    ctx.check("beside another type", a.ack("sr", [(1, 2, [RENEW, ACCEPT])], IsRenewAck=True))
    ctx.check("an accepted record", a.ack("sr", [(2, 2, RENEW)], IsRenewAck=True))
    ctx.produce("sr", [record(b"4")])
    ctx.check("in a fetch, which acquires nothing", a.fetch("sr", acks=[(0, 0, RENEW)], **RENEWAL))
    a.version = 1
    ctx.check("in version 1", a.ack("sr", [(0, 0, RENEW)]))
    a.version = 2
    a.ack("sr", [(0, 0, RELEASE)])
    ctx.check("a renewal is not a delivery", a.consume("sr", 4))
    ctx.check("in a fetch that asks for records", a.fetch("sr", acks=[(1, 1, RENEW)], IsRenewAck=True))
    c = join(ctx, "sr", "sr-disabled", renew_acknowledge_enable="false")
    c.take("sr")
    ctx.check("disabled for the group", c.ack("sr", [(0, 0, RENEW)], IsRenewAck=True))


@scenario("share")
def share_record_limit(ctx):
    fill(ctx, "sl", 5, 5, 5, 5)
    a, b = join(ctx, "sl"), join(ctx, "sl")
    ctx.check("by default a batch is not split", a.take("sl", max_records=2))
    ctx.check("part of a batch", a.take("sl", max_records=2, **RECORD_LIMIT))
    ctx.check("the next part, for another member", b.take("sl", max_records=1, **RECORD_LIMIT))
    # A broker may merge adjacent ranges.
    ranges = acquired(b.take("sl", max_records=4, **RECORD_LIMIT))
    ctx.check("across batches", [[offset, count] for first, last, count in ranges for offset in range(first, last + 1)])
    a.ack("sl", [(0, 4, RELEASE)])
    ctx.check("part of a released batch", b.take("sl", max_records=1, **RECORD_LIMIT))
    ctx.check("the rest", b.consume("sl", 19))
    ctx.check("one batch despite MaxBytes", join(ctx, "sl", "sl-bytes").take("sl", MaxBytes=1))


@scenario("share")
def share_group_limits(ctx):
    fill(ctx, "sw", *[50] * 5)
    a = join(ctx, "sw", partition_max_record_locks=100, delivery_count_limit=2)
    ctx.check("up to the limit of locks", acquired(a.take("sw", max_records=500)))
    ctx.check("no more", acquired(a.fetch("sw", wait=50)))
    a.ack("sw", [(0, 0, RELEASE)])
    ctx.check("a released record is acquired at the limit", acquired(a.take("sw")))
    a.ack("sw", [(0, 0, RELEASE), (1, 99, ACCEPT)])
    ctx.check("the delivery limit moves the start offset", acquired(a.take("sw")))
    a.ack("sw", [(150, 199, ACCEPT)])
    ctx.check("the limit counts from the start offset", acquired(a.fetch("sw", wait=50)))


@scenario("share")
def share_start_offset(ctx):
    ctx.create_topic("sa")
    for age_hours in (3, 2, 0, 0):
        ctx.produce("sa", [record(timestamp=int(time.time() - 3600 * age_hours) * 1000)])
    ctx.check("by duration", acquired(join(ctx, "sa", "sa-hour", auto_offset_reset="by_duration:PT1H").take("sa")))
    latest = join(ctx, "sa", "sa-latest", auto_offset_reset="latest")
    ctx.check("latest: no old record", [acquired(latest.fetch("sa")) for _ in range(4)])
    # On a busy machine the leader may not have chosen the start offset yet.
    ctx.until(lambda: offsets(ctx, "sa", "sa-latest")["StartOffset"] >= 0)
    ctx.produce("sa", [record()])
    ctx.check("latest: the new record", acquired(latest.take("sa")))
    a = join(ctx, "sa")
    a.take("sa", max_records=1)
    a.ack("sa", [(0, 0, RELEASE)])
    ctx.call("DeleteRecords", 2, TimeoutMs=10000, Topics=[{"Name": "sa", "Partitions": [{"PartitionIndex": 0, "Offset": 3}]}])
    ctx.check("it follows the log start offset", a.consume("sa", 4))


@scenario("share")
def share_transactions(ctx):
    ctx.create_topic("st")
    producer = TransactionalProducer(ctx, "st", v2=True, timeout=600000)
    for value, commits in ((b"committed", True), (b"aborted", False), (b"committed later", True)):
        producer.send("st", value, value)
        producer.end(commits)
        producer.settled()
    producer.send("st", b"open")
    ctx.produce("st", [record(b"plain")])
    ctx.check("read_uncommitted", join(ctx, "st", "st-uncommitted").consume("st", 10))
    a = join(ctx, "st", isolation_level="read_committed")
    ctx.check("read_committed", a.consume("st", 7))
    ctx.check("nothing from the last stable offset on", acquired(a.fetch("st", wait=50)))
    producer.end(False)
    producer.settled()
    ctx.produce("st", [record(b"last")])
    ctx.check("after the abort", a.consume("st", 12))
    ctx.check_eventually("no lag", lambda: offsets(ctx, "st")["Lag"])


@scenario("share")
def share_compaction(ctx):
    def produce(*keys):
        ctx.produce("sc", [record(key, key, timestamp=int(time.time() * 1000)) for key in keys])

    ctx.create_topic("sc", default_retention=True, cleanup_policy="compact", segment_ms=500, min_cleanable_dirty_ratio="0.01")
    for keys in ([b"a"], [b"b", b"kept", b"c"], [b"d", b"e"]):
        produce(*keys)
    a = join(ctx, "sc")
    ctx.check("before compaction", a.take("sc"))
    a.ack("sc", [(0, 5, RELEASE)])
    produce(b"a", b"b", b"c", b"d", b"e")
    for key in (b"roll", b"roll again"):
        time.sleep(0.7)
        produce(key)
    ctx.check("cleaned", await_compaction(ctx, "sc", 8))
    ctx.check("released records that were removed are skipped", a.consume("sc", 12))
    ctx.check("a new group", join(ctx, "sc", "sc-new").consume("sc", 12))
    ctx.check_eventually("no lag", lambda: [offsets(ctx, "sc", group)["Lag"] for group in ("sc", "sc-new")])
