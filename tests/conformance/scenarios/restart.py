"""The state of a single broker after SIGKILL and a restart."""

from harness.kafka.record_batch import record

from ..errors import Error
from . import scenario


@scenario("single", faults=True)
def restart_after_kill(ctx):
    topic_id = ctx.create_topic("rk", 2, max_message_bytes=200000)
    producer_id, producer_epoch = ctx.init_producer_id()
    for i in range(5):
        ctx.produce(
            "rk", [record(b"v%d" % i, b"k", [(b"h", None)])], producer_id=producer_id, epoch=producer_epoch, sequence=i
        )
    ctx.produce("rk", [record(b"z%d" % i) for i in range(20)], 1, codec="zstd")
    ctx.coordinator("rk-g")
    commit = ctx.call(
        "OffsetCommit",
        7,
        GroupId="rk-g",
        GenerationIdOrMemberEpoch=-1,
        MemberId="",
        Topics=[
            {
                "Name": "rk",
                "Partitions": [
                    {"PartitionIndex": 0, "CommittedOffset": 3, "CommittedLeaderEpoch": 0, "CommittedMetadata": "m"}
                ],
            }
        ],
    )
    session_id = ctx.fetch_raw([("rk", 0, 0)], session_id=0, session_epoch=0)["SessionId"]
    cluster = ctx.call("Metadata", 12, Topics=[])["ClusterId"]
    epoch = ctx.list_offsets("rk", -1)["LeaderEpoch"]
    ctx.cluster.kill(1)
    ctx.cluster.start(1)
    ctx.check(
        "it leads again",
        bool(
            ctx.until(
                lambda: (
                    ctx.list_offsets("rk", -1)["ErrorCode"] == Error.NONE
                    and ctx.list_offsets("rk", -1, 1)["ErrorCode"] == Error.NONE
                ),
                120,
            )
        ),
    )
    ctx.check("same topic id", ctx.call("Metadata", 12, Topics=[{"Name": "rk"}])["Topics"][0]["TopicId"] == topic_id)
    ctx.check("same cluster id", ctx.call("Metadata", 12, Topics=[])["ClusterId"] == cluster)
    ctx.check("all acknowledged data", [ctx.values("rk"), len(ctx.values("rk", 0, 1))])
    ctx.check(
        "batch fields",
        [{k: v for k, v in b.items() if k not in ("PartitionLeaderEpoch",)} for b in ctx.fetch("rk", 3)["Records"]],
    )
    ctx.check(
        "batches keep the epoch they were written in", ctx.fetch("rk", 0)["Records"][0]["PartitionLeaderEpoch"] == epoch
    )
    ctx.check(
        "duplicate", ctx.produce("rk", [record(b"v4")], producer_id=producer_id, epoch=producer_epoch, sequence=4)
    )
    ctx.check(
        "gap",
        ctx.produce("rk", [record(b"v9")], producer_id=producer_id, epoch=producer_epoch, sequence=9)["ErrorCode"],
    )
    ctx.check(
        "next sequence",
        ctx.produce("rk", [record(b"v5")], producer_id=producer_id, epoch=producer_epoch, sequence=5)["BaseOffset"],
    )
    ctx.check("new producer ids do not repeat old ones", ctx.until(lambda: ctx.init_producer_id()[0], 20) > producer_id)
    ctx.check("the fetch session is gone", ctx.fetch_raw([], session_id=session_id, session_epoch=1)["ErrorCode"])
    ctx.check(
        "topic configuration",
        ctx.call(
            "DescribeConfigs",
            4,
            Resources=[{"ResourceType": 2, "ResourceName": "rk", "ConfigurationKeys": ["max.message.bytes"]}],
        )["Results"][0]["Configs"][0]["Value"],
    )
    ctx.check("commit was acknowledged", commit["Topics"][0]["Partitions"][0]["ErrorCode"])
    ctx.check(
        "committed offset", ctx.call_coordinator(lambda: ctx.call("OffsetFetch", 7, GroupId="rk-g", Topics=None), 30)
    )
    now = ctx.list_offsets("rk", -1)["LeaderEpoch"]

    def request(epoch):
        return ctx.call(
            "OffsetForLeaderEpoch",
            4,
            ReplicaId=-1,
            Topics=[{"Topic": "rk", "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": epoch}]}],
        )["Topics"][0]["Partitions"][0]["EndOffset"]

    ctx.check("the leader epoch did not fall", now >= epoch)
    ctx.check("end of the old epoch", request(epoch) if now > epoch else 5)
    ctx.check("end of the current epoch", request(now))
