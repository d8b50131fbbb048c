"""A paused follower and a killed leader."""

import time

from harness.kafka.record_batch import record

from ..comparison import duration_class
from ..errors import Error
from . import scenario
from .elections import elect, end_of_epoch, partition_state


@scenario("cluster", faults=True)
def isr_below_min(ctx):
    ctx.create_topic("ibm3", assignment=[[1, 2, 3]], min_insync_replicas=3)
    ctx.create_topic("ibm2", assignment=[[1, 2, 3]], min_insync_replicas=2)
    ctx.create_topic("ibm1", assignment=[[1, 3]], min_insync_replicas=2)
    for t in ("ibm3", "ibm2", "ibm1"):
        ctx.produce(t, [record(b"before")])
    ctx.cluster.pause(3)
    try:
        started = time.time()
        response = ctx.produce("ibm1", [record(b"waits")], timeout_ms=1000)
        ctx.check(
            "a stopped follower in the ISR: the request times out",
            [response["ErrorCode"], duration_class(time.time() - started, 0.95)],
        )
        ctx.check(
            "its data is in the log, not committed",
            [ctx.fetch("ibm1", 1)["HighWatermark"], ctx.fetch("ibm1", 1)["Records"]],
        )
        response = ctx.produce("ibm1", [record(b"waits longer")], timeout_ms=20000, timeout=40)
        ctx.check("the ISR shrinks while waiting", response["ErrorCode"])
        ctx.check(
            "shrunk",
            bool(
                ctx.until(
                    lambda: (
                        partition_state(ctx, "ibm3")["Isr"] == [1, 2] and partition_state(ctx, "ibm1")["Isr"] == [1]
                    ),
                    30,
                )
            ),
        )
        ctx.check("below min: acks all", ctx.produce("ibm3", [record(b"refused")]))
        ctx.check("below min: acks all v3", ctx.produce("ibm3", [record(b"refused")], version=3)["ErrorCode"])
        ctx.check("below min: nothing was written", ctx.list_offsets("ibm3", -1)["Offset"])
        response = ctx.produce("ibm3", [record(b"acks one")], acks=1)
        ctx.check("below min: acks 1", [response["ErrorCode"], response["BaseOffset"]])
        time.sleep(1)
        ctx.check(
            "below min: acks 1 data stays below the high watermark",
            [
                ctx.fetch("ibm3", 1)["HighWatermark"],
                ctx.list_offsets("ibm3", -1)["Offset"],
                len(ctx.fetch("ibm3", 1)["Records"]),
            ],
        )
        ctx.check("at min: acks all", ctx.produce("ibm2", [record(b"fine")]))
        p = ctx.call("DescribeTopicPartitions", 0, Topics=[{"Name": "ibm1"}])["Topics"][0]["Partitions"][0]
        ctx.check(
            "eligible leader replicas",
            [p["IsrNodes"], p["EligibleLeaderReplicas"], p["LastKnownElr"], p["OfflineReplicas"]],
        )
        ctx.check("metadata", partition_state(ctx, "ibm1"))
    finally:
        ctx.cluster.resume(3)
    ctx.check(
        "back in the ISR",
        bool(
            ctx.until(
                lambda: (
                    partition_state(ctx, "ibm3")["Isr"] == [1, 2, 3] and partition_state(ctx, "ibm1")["Isr"] == [1, 3]
                ),
                60,
            )
        ),
    )
    ctx.check(
        "then the waiting data is committed", bool(ctx.until(lambda: ctx.fetch("ibm3", 1)["HighWatermark"] == 2, 10))
    )
    ctx.check(
        "leader epoch did not move", [partition_state(ctx, "ibm3")["Epoch"], partition_state(ctx, "ibm2")["Epoch"]]
    )
    ctx.check("acks all again", ctx.produce("ibm3", [record(b"again")])["ErrorCode"])


@scenario("cluster", faults=True)
def leader_killed(ctx):
    ctx.create_topic("lk", assignment=[[3, 1, 2]])
    ctx.create_topic("lk-one", assignment=[[3]])
    producer_id, epoch = ctx.init_producer_id()
    for i in range(4):
        ctx.produce("lk", [record(b"v%d" % i)], node=3, producer_id=producer_id, epoch=epoch, sequence=i)
    n = ctx.coordinator("lk-g")
    ctx.call(
        "OffsetCommit",
        7,
        node=n,
        GroupId="lk-g",
        GenerationIdOrMemberEpoch=-1,
        MemberId="",
        Topics=[
            {
                "Name": "lk",
                "Partitions": [
                    {"PartitionIndex": 0, "CommittedOffset": 3, "CommittedLeaderEpoch": 0, "CommittedMetadata": "x"}
                ],
            }
        ],
    )
    ctx.cluster.kill(3)
    try:
        ctx.check(
            "a new leader",
            bool(
                ctx.until(
                    lambda: (
                        partition_state(ctx, "lk")["LeaderId"] == 1
                        and partition_state(ctx, "lk", node=2)["LeaderId"] == 1
                    ),
                    40,
                )
            ),
        )
        ctx.check(
            "metadata",
            {
                **partition_state(ctx, "lk"),
                "Brokers": sorted((b["NodeId"] for b in ctx.call("Metadata", 12, Topics=[])["Brokers"])),
            },
        )
        ctx.until(lambda: ctx.list_offsets("lk", -1)["ErrorCode"] == Error.NONE, 10)
        ctx.check("nothing acknowledged is lost", ctx.values("lk"))
        ctx.check(
            "duplicate at the new leader",
            ctx.produce("lk", [record(b"v3")], producer_id=producer_id, epoch=epoch, sequence=3),
        )
        ctx.check(
            "next sequence at the new leader",
            ctx.produce("lk", [record(b"v4")], producer_id=producer_id, epoch=epoch, sequence=4),
        )
        ctx.check("OffsetForLeaderEpoch", [end_of_epoch(ctx, "lk", 0), end_of_epoch(ctx, "lk", 1)])
        ctx.check(
            "a partition without a live replica",
            ctx.call("Metadata", 12, Topics=[{"Name": "lk-one"}])["Topics"][0]["Partitions"],
        )
        ctx.check("produce to it", ctx.produce("lk-one", [record()], node=1, version=12))
        ctx.check("list offsets of it", ctx.list_offsets("lk-one", -1)["ErrorCode"])
        ctx.check("elect preferred while it is gone", elect(ctx, "lk")["ReplicaElectionResults"])
        ctx.check("elect for the partition without a replica", elect(ctx, "lk-one")["ReplicaElectionResults"])
        ctx.check(
            "replication 3 with one of three brokers dead is accepted",
            ctx.call(
                "CreateTopics",
                7,
                Topics=[{"Name": "lk-new", "NumPartitions": 1, "ReplicationFactor": 3}],
                timeoutMs=5000,
            )["Topics"][0]["ErrorCode"],
        )

        def new_coordinator():
            node = ctx.coordinator("lk-g")
            return (
                node != 3
                and (not ctx.call("OffsetFetch", 7, node=node, GroupId="lk-g", Topics=None)["ErrorCode"])
                and node
            )

        successor = ctx.until(new_coordinator, 30)
        ctx.check(
            "committed offsets survive",
            ctx.call("OffsetFetch", 7, node=successor, GroupId="lk-g", Topics=None) if successor else None,
        )
    finally:
        ctx.cluster.start(3)
        ctx.close()
    ctx.check("back in the ISR", bool(ctx.until(lambda: partition_state(ctx, "lk")["Isr"] == [1, 2, 3], 60)))
    ctx.check("it does not take over by itself", partition_state(ctx, "lk")["LeaderId"])
    ctx.check(
        "the single replica is back", bool(ctx.until(lambda: partition_state(ctx, "lk-one")["LeaderId"] == 3, 30))
    )
    ctx.check("elect preferred", elect(ctx, "lk")["ReplicaElectionResults"])
    ctx.check(
        "the preferred replica leads again",
        [
            bool(ctx.until(lambda: partition_state(ctx, "lk", node=3)["LeaderId"] == 3, 10)),
            {k: v for k, v in partition_state(ctx, "lk").items()},
        ],
    )
    ctx.until(lambda: ctx.list_offsets("lk", -1, node=3)["ErrorCode"] == Error.NONE, 10)
    ctx.check("all the data", ctx.values("lk", node=3))
    ctx.check("end of each epoch", [end_of_epoch(ctx, "lk", k, node=3) for k in (0, 1, 2)])
    ctx.check(
        "sequence after both changes",
        ctx.produce("lk", [record(b"v5")], node=3, producer_id=producer_id, epoch=epoch, sequence=5),
    )
