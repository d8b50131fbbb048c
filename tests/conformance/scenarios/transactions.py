"""Transactions of both protocol versions: markers, the last stable offset, fencing and timeouts."""

import time

from harness.kafka.record_batch import record

from ..comparison import duration_class
from ..context import TRANSACTION
from ..errors import Error
from . import scenario
from .transactional_producer import TransactionalProducer


def batch_summaries(fetched):
    return [
        [
            b["BaseOffset"],
            b["LastOffset"],
            b["Txn"],
            b["Control"],
            b["ProducerEpoch"],
            b["BaseSequence"],
            [r["Value"] if not b["Control"] else [r["Key"], r["Value"]] for r in b["Records"]],
        ]
        for b in fetched["Records"]
    ]


def partition_view(ctx, topic, isolation, offset=0, partition=0):

    def is_complete():
        """A broker may return only a part of the log; true if the response reaches the end."""
        fetched = ctx.fetch(topic, offset, partition, isolation=isolation)
        got[0] = fetched
        end = max([b["LastOffset"] + 1 for b in fetched["Records"] or []], default=offset)
        return fetched["ErrorCode"] or end >= fetched["LastStableOffset" if isolation else "HighWatermark"]

    got = [None]
    ctx.until(is_complete, 4)
    fetched = got[0]
    return {
        "ErrorCode": fetched["ErrorCode"],
        "HighWatermark": fetched["HighWatermark"],
        "LastStableOffset": fetched["LastStableOffset"],
        "AbortedTransactions": fetched["AbortedTransactions"],
        "Batches": batch_summaries(fetched),
    }


@scenario("transactions")
def txn_init(ctx):
    node = ctx.coordinator("ti", TRANSACTION)

    def init(version=4, transactional_id="ti", timeout=60000, producer_id=-1, epoch=-1):
        return ctx.call_coordinator(
            lambda: ctx.call(
                "InitProducerId",
                version,
                node=node,
                TransactionalId=transactional_id,
                TransactionTimeoutMs=timeout,
                ProducerId=producer_id,
                ProducerEpoch=epoch,
            ),
            10,
        )

    response = init()
    ctx.check("first", response)
    ctx.check("second: epoch grows", init())
    ctx.check("v0", init(0))
    ctx.check("v2", init(2))
    first_id = response["ProducerId"]
    ctx.check("v3 with the current epoch", init(3, producer_id=first_id, epoch=3))
    ctx.check("v3 with the epoch before (a retry)", init(3, producer_id=first_id, epoch=3))
    ctx.check("v3 with an old epoch", init(3, producer_id=first_id, epoch=1))
    ctx.check("v4 with an old epoch", init(4, producer_id=first_id, epoch=1))
    ctx.check("v5 with an old epoch", init(5, producer_id=first_id, epoch=1))
    ctx.check("v4 with a future epoch", init(4, producer_id=first_id, epoch=99))
    ctx.check("v4 with another producer id", init(4, producer_id=first_id + 12345, epoch=0))
    ctx.check("v4 unknown id with pid", init(4, transactional_id="ti-new", producer_id=first_id, epoch=0))
    ctx.check("timeout above the maximum", init(timeout=900001))
    ctx.check("timeout 0", init(timeout=0))
    ctx.check("timeout -1", init(timeout=-1))
    ctx.check("timeout of exactly the maximum", init(timeout=900000)["ErrorCode"])


@scenario("transactions", has_deadline=True)
def txn_commit(ctx):
    ctx.create_topic("tc", 2)
    producer = TransactionalProducer(ctx, "tc-t")
    ctx.produce("tc", [record(b"plain")])
    ctx.check("add", producer.add(("tc", 0), ("tc", 1)))
    ctx.check("add again", producer.add(("tc", 0)))
    ctx.check("send", producer.send("tc", b"a", b"b"))
    ctx.check("duplicate in a transaction", producer.send("tc", b"a", b"b", sequence=0))
    ctx.produce("tc", [record(b"after")])
    ctx.check("open: read committed stops at the transaction", partition_view(ctx, "tc", 1))
    ctx.check("open: read uncommitted", partition_view(ctx, "tc", 0))
    ctx.check("open: latest", [ctx.list_offsets("tc", -1, isolation=1), ctx.list_offsets("tc", -1, isolation=0)])
    ctx.check("open: by time, read committed", [ctx.list_offsets("tc", 1000, isolation=1)["Offset"]])
    ctx.check("open: -3, read committed", ctx.list_offsets("tc", -3, isolation=1))
    ctx.check("open: fetch at the limit, read committed", partition_view(ctx, "tc", 1, 1))
    ctx.check("open: fetch between the limit and the end, read committed", partition_view(ctx, "tc", 1, 3))
    ctx.check("state", producer.state())
    connection = ctx.connect()
    connection.send(
        "Fetch",
        12,
        {
            "MaxWaitMs": 15000,
            "MinBytes": 1,
            "MaxBytes": 100000,
            "IsolationLevel": 1,
            "SessionEpoch": -1,
            "Topics": [
                {"Topic": "tc", "Partitions": [{"Partition": 0, "FetchOffset": 1, "PartitionMaxBytes": 100000}]}
            ],
        },
    )
    time.sleep(0.1)
    started = time.time()
    ctx.check("commit", producer.end(True))
    response = ctx.decode_records(connection.recv(20))
    ctx.check(
        "a delayed read-committed fetch is woken by the marker",
        [duration_class(time.time() - started, 8), response["Responses"][0]["Partitions"][0]["LastStableOffset"]],
    )
    ctx.check("settled", producer.settled())
    ctx.until(lambda: ctx.fetch("tc", 0)["LastStableOffset"] == 5, 10)
    ctx.check("committed: read committed", partition_view(ctx, "tc", 1))
    ctx.check("committed: read uncommitted", partition_view(ctx, "tc", 0))
    ctx.check(
        "marker",
        [{k: v for k, v in b.items() if k != "MaxTimestamp"} for b in ctx.fetch("tc", 4)["Records"]][-1]
        if ctx.fetch("tc", 4)["Records"]
        else None,
    )
    ctx.check("marker in the partition without data", partition_view(ctx, "tc", 0, partition=1))
    ctx.check("commit again", producer.end(True))
    ctx.check("abort after commit", producer.end(False))
    producer.add(("tc", 0))
    ctx.check("second transaction continues with its sequence", producer.send("tc", b"c"))
    ctx.check("commit the second", producer.end(True))


@scenario("transactions")
def txn_rejected(ctx):
    ctx.create_topic("tr", 2)
    producer = TransactionalProducer(ctx, "tr-t")
    for version in (3, 9, 10):
        ctx.check(f"produce v{version} without adding the partition", producer.send("tr", b"x", version=version))
    ctx.check(
        "produce v11 without adding the partition: 120, rarely 48",
        producer.send("tr", b"x", version=11)["ErrorCode"] in (Error.INVALID_TXN_STATE, Error.TRANSACTION_ABORTABLE),
    )
    ctx.check(
        "not a transactional batch, with a transactional id", ctx.produce("tr", [record()], transactional_id="tr-t")
    )
    ctx.check("only that was written", ctx.end_offset("tr"))
    ctx.check("add an unknown topic", producer.add(("tr-none", 0)))
    ctx.check("add a known and an unknown topic", producer.add(("tr", 0), ("tr-none", 0)))
    ctx.check("add an unknown partition", producer.add(("tr", 9)))
    ctx.check("add with a wrong producer id", producer.add(("tr", 0), producer_id=producer.producer_id + 777))
    for version in (0, 1, 2, 3):
        ctx.check(
            f"add v{version} with an old epoch",
            producer.add(("tr", 0), epoch=producer.epoch - 1, version=version)
            if producer.epoch
            else producer.add(("tr", 0), epoch=-1, version=version),
        )
        ctx.check(
            f"add v{version} with a future epoch", producer.add(("tr", 0), epoch=producer.epoch + 1, version=version)
        )

    def call_with_unknown_id(api, version, **options):
        return ctx.call(
            api,
            version,
            node=ctx.coordinator("tr-unknown", TRANSACTION),
            TransactionalId="tr-unknown",
            ProducerId=5,
            ProducerEpoch=0,
            **options,
        )

    ctx.check("unknown id: end", call_with_unknown_id("EndTxn", 3, Committed=True)["ErrorCode"])
    ctx.check("unknown id: end v5", call_with_unknown_id("EndTxn", 5, Committed=True)["ErrorCode"])
    ctx.check("unknown id: add offsets", call_with_unknown_id("AddOffsetsToTxn", 3, GroupId="g")["ErrorCode"])
    ctx.check(
        "unknown id: add partitions",
        ctx.call(
            "AddPartitionsToTxn",
            3,
            V3AndBelowTransactionalId="tr-unknown",
            V3AndBelowProducerId=5,
            V3AndBelowProducerEpoch=0,
            V3AndBelowTopics=[{"Name": "tr", "Partitions": [0]}],
        ),
    )
    ctx.check(
        "empty id: end",
        ctx.call("EndTxn", 3, TransactionalId="", ProducerId=5, ProducerEpoch=0, Committed=True)["ErrorCode"],
    )
    ctx.check("commit with nothing", producer.end(True))
    ctx.check("abort with nothing", producer.end(False))
    ctx.check("end with a wrong producer id", producer.end(True, producer_id=producer.producer_id + 777))
    for version in (0, 1, 2, 3, 4):
        ctx.check(f"end v{version} with a future epoch", producer.end(True, version=version, epoch=producer.epoch + 1))
    producer.add(("tr", 0))
    producer.send("tr", b"in")
    ctx.check(
        "plain idempotent batch of the same producer inside",
        ctx.produce("tr", [record()], producer_id=producer.producer_id, epoch=producer.epoch, sequence=1),
    )
    ctx.check("unadded partition inside a transaction", producer.send("tr", b"x", partition=1, version=9))
    ctx.check("out of order inside a transaction", producer.send("tr", b"x", sequence=7))
    producer.end(False)


@scenario("transactions")
def txn_v2(ctx):
    ctx.create_topic("t2", 2)
    producer = TransactionalProducer(ctx, "t2-t", True)
    ctx.check("first epoch", producer.epoch)
    ctx.check("produce v12 adds the partition", producer.send("t2", b"a"))
    ctx.check("state", ctx.until(lambda: producer.state() == "Ongoing", 5))
    e, p = (producer.epoch, producer.producer_id)
    response = producer.end(True)
    ctx.check(
        "end v5 bumps the epoch", [response["ErrorCode"], response["ProducerId"] == p, response["ProducerEpoch"] - e]
    )
    response = ctx.call_coordinator(
        lambda: ctx.call(
            "EndTxn", 5, node=producer.node, TransactionalId="t2-t", ProducerId=p, ProducerEpoch=e, Committed=True
        ),
        5,
    )
    ctx.check(
        "end v5 retried with the old epoch",
        [response["ErrorCode"], response["ProducerId"] == p, response["ProducerEpoch"] - e],
    )
    response = ctx.call_coordinator(
        lambda: ctx.call(
            "EndTxn", 5, node=producer.node, TransactionalId="t2-t", ProducerId=p, ProducerEpoch=e, Committed=False
        ),
        5,
    )
    ctx.check("end v5 retried with the opposite decision", response["ErrorCode"])
    ctx.check("produce with the old epoch", producer.send("t2", b"zombie", epoch=e, sequence=1, version=12))
    producer.settled()
    ctx.until(lambda: ctx.fetch("t2", 0)["LastStableOffset"] == 2, 10)
    ctx.check("log", partition_view(ctx, "t2", 1))
    ctx.check("next transaction starts at sequence 0", producer.send("t2", b"b"))
    ctx.check(
        "sequence not from 0 in the other partition", producer.send("t2", b"x", partition=1, sequence=5, version=12)
    )
    e = producer.epoch
    response = producer.end(False)
    ctx.check("abort bumps too", [response["ErrorCode"], response["ProducerEpoch"] - e])
    producer.settled()
    ctx.until(lambda: ctx.fetch("t2", 0)["LastStableOffset"] == 4, 10)
    ctx.check("log after the abort", partition_view(ctx, "t2", 1))
    e = producer.epoch
    response = producer.end(False)
    ctx.check("abort of nothing bumps", [response["ErrorCode"], response["ProducerEpoch"] - e])
    producer.settled()
    e = producer.epoch
    response = producer.end(True)
    ctx.check("commit of nothing", [response["ErrorCode"]])
    ctx.check("the list of aborted transactions", ctx.fetch("t2", 0, isolation=1)["AbortedTransactions"])


@scenario("transactions")
def txn_timeout(ctx):
    ctx.create_topic("tt")
    producer = TransactionalProducer(ctx, "tt-t", timeout=1000)
    producer.add(("tt", 0))
    producer.send("tt", b"late")
    ctx.check("aborted after its timeout", bool(ctx.until(lambda: ctx.fetch("tt", 0)["LastStableOffset"] == 2, 20)))
    ctx.check("log", partition_view(ctx, "tt", 1))
    ctx.check("state", [producer.settled(), producer.state()])
    ctx.check("produce with the old epoch", producer.send("tt", b"x", version=9))
    ctx.check("add with the old epoch", producer.add(("tt", 0)))
    ctx.check("end with the old epoch", producer.end(True))
    response = producer.init(producer_id=producer.producer_id, epoch=producer.epoch)
    ctx.check("init with the old epoch", [response["ErrorCode"], response["ProducerEpoch"]])


@scenario("transactions")
def txn_markers(ctx):
    ctx.create_topic("tm")

    def w(producer_id, epoch, commit, coordinator=0, topic="tm", version=1):
        return ctx.call(
            "WriteTxnMarkers",
            version,
            Markers=[
                {
                    "ProducerId": producer_id,
                    "ProducerEpoch": epoch,
                    "TransactionResult": commit,
                    "CoordinatorEpoch": coordinator,
                    "Topics": [{"Name": topic, "PartitionIndexes": [0]}],
                }
            ],
        )

    ctx.check("marker to a partition without a transaction", w(987654, 0, True))
    ctx.check("it takes an offset", [ctx.end_offset("tm"), partition_view(ctx, "tm", 0)])
    ctx.check("older coordinator epoch", w(987654, 0, True, -1))
    ctx.check("unknown topic", w(987654, 1, True, topic="tm-none"))
    ctx.check("v2", w(987654, 2, False, 1, version=2))


@scenario("transactions")
def txn_add_v4(ctx):
    ctx.create_topic("tv4")
    t = TransactionalProducer(ctx, "tv4-t")

    def request(version, verify, producer_id=None, epoch=None, partition=0):
        return ctx.call(
            "AddPartitionsToTxn",
            version,
            node=t.node,
            Transactions=[
                {
                    "TransactionalId": "tv4-t",
                    "ProducerId": t.producer_id if producer_id is None else producer_id,
                    "ProducerEpoch": t.epoch if epoch is None else epoch,
                    "VerifyOnly": verify,
                    "Topics": [{"Name": "tv4", "Partitions": [partition]}],
                }
            ],
        )

    ctx.check("verify what was not added", request(4, True))
    ctx.check("verify what was not added v5", request(5, True))
    t.add(("tv4", 0))
    ctx.check("verify what was added", request(4, True))
    ctx.check("verify with a wrong epoch", request(4, True, epoch=t.epoch + 5))
    ctx.check("verify with a wrong producer id", request(4, True, producer_id=t.producer_id + 5))
    ctx.check("add by v4", request(4, False))
    t.end(False)
