"""Leader elections, leader epochs and reassignments."""

from harness.kafka.connection import RequestFailed
from harness.kafka.record_batch import batch, record

from ..errors import Error
from . import scenario


def partitions_of(ctx, topic, node=1):
    t = ctx.call("Metadata", 12, node=node, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)["Topics"][0]
    return {p["PartitionIndex"]: p for p in t["Partitions"]}


def partition_state(ctx, topic, partition=0, node=1):
    state = partitions_of(ctx, topic, node)[partition]
    return {
        "LeaderId": state["LeaderId"],
        "Epoch": state["LeaderEpoch"],
        "Replicas": state["ReplicaNodes"],
        "Isr": sorted(state["IsrNodes"]),
        "Offline": state["OfflineReplicas"],
    }


def end_of_epoch(ctx, topic, epoch, current_epoch=-1, node=1, partition=0):
    return ctx.call(
        "OffsetForLeaderEpoch",
        4,
        node=node,
        ReplicaId=-1,
        Topics=[
            {
                "Topic": topic,
                "Partitions": [{"Partition": partition, "CurrentLeaderEpoch": current_epoch, "LeaderEpoch": epoch}],
            }
        ],
    )["Topics"][0]["Partitions"][0]


def reassign(ctx, topic, replicas, partition=0, version=0, **options):
    return ctx.call(
        "AlterPartitionReassignments",
        version,
        Topics=[{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Replicas": replicas}]}],
        TimeoutMs=10000,
        **options,
    )


def elect(ctx, topic, partitions=(0,), kind=0, version=2):
    return ctx.call(
        "ElectLeaders",
        version,
        ElectionType=kind,
        TopicPartitions=None if topic is None else [{"Topic": topic, "Partitions": list(partitions)}],
        TimeoutMs=10000,
    )


def reorder_replicas(ctx, topic, replicas):
    """Changes the preferred leader and keeps the set of replicas."""
    reassign(ctx, topic, replicas)
    if not ctx.until(lambda: partition_state(ctx, topic)["Replicas"] == replicas, 20):
        raise RequestFailed("reassignment does not finish")


@scenario("cluster")
def leader_change_epochs(ctx):
    """A leader change by election, with no node stopped."""
    ctx.create_topic("lce", assignment=[[1, 2, 3]])
    for i in range(3):
        ctx.produce("lce", [record(b"old %d" % i)])
    p, producer_epoch = ctx.init_producer_id()
    ctx.produce("lce", [record(b"idem")], producer_id=p, epoch=producer_epoch, sequence=0)
    ctx.check("before", partition_state(ctx, "lce"))
    reorder_replicas(ctx, "lce", [2, 1, 3])
    ctx.check("reordered, the leader stays", partition_state(ctx, "lce"))
    ctx.check("elect preferred", elect(ctx, "lce"))
    ctx.until(lambda: all((partition_state(ctx, "lce", node=n)["LeaderId"] == 2 for n in (1, 2, 3))), 10)
    ctx.check("after", partition_state(ctx, "lce"))
    ctx.check("elect again", elect(ctx, "lce"))
    ctx.until(lambda: ctx.list_offsets("lce", -1, node=2)["ErrorCode"] == Error.NONE, 10)
    ctx.check(
        "old leader responds to produce with the current leader",
        ctx.produce_raw({"lce": {0: batch([record()])}}, 10, node=1),
    )
    ctx.check(
        "duplicate after the leader change",
        ctx.produce("lce", [record(b"idem")], node=2, producer_id=p, epoch=producer_epoch, sequence=0),
    )
    ctx.check(
        "next sequence after the leader change",
        ctx.produce("lce", [record(b"idem 2")], node=2, producer_id=p, epoch=producer_epoch, sequence=1),
    )
    ctx.check("produce to the new leader", ctx.produce("lce", [record(b"new")], node=2)["BaseOffset"])
    ctx.check(
        "batches carry their epochs",
        [[b["BaseOffset"], b["PartitionLeaderEpoch"]] for b in ctx.fetch("lce", 0, node=2)["Records"]],
    )
    for current_epoch in (-1, 0, 1, 2):
        ctx.check(
            f"fetch with current epoch {current_epoch}",
            fetch_summary(ctx.fetch("lce", 0, node=2, extras={"CurrentLeaderEpoch": current_epoch})),
        )
        ctx.check(
            f"fetch v16 with current epoch {current_epoch}", current_leader_in_fetch(ctx, "lce", 2, 16, current_epoch)
        )
        ctx.check(
            f"list offsets with current epoch {current_epoch}", ctx.list_offsets("lce", -1, node=2, epoch=current_epoch)
        )
        ctx.check(
            f"OffsetForLeaderEpoch with current epoch {current_epoch}",
            end_of_epoch(ctx, "lce", 0, current_epoch, node=2),
        )
    for current_epoch in (0, 1, 2):
        ctx.check(
            f"at the old leader: list offsets with current epoch {current_epoch}",
            ctx.list_offsets("lce", -1, node=1, epoch=current_epoch)["ErrorCode"],
        )
        ctx.check(
            f"at the old leader: OffsetForLeaderEpoch with current epoch {current_epoch}",
            end_of_epoch(ctx, "lce", 0, current_epoch, node=1)["ErrorCode"],
        )
        ctx.check(
            f"at the old leader: fetch v10 with current epoch {current_epoch}",
            ctx.fetch("lce", 0, node=1, version=10, extras={"CurrentLeaderEpoch": current_epoch})["ErrorCode"],
        )
        ctx.check(
            f"at the old leader: fetch v12 with current epoch {current_epoch}",
            ctx.fetch("lce", 0, node=1, version=12, extras={"CurrentLeaderEpoch": current_epoch})["ErrorCode"],
        )
    for requested in (-1, 0, 1, 2, 3):
        ctx.check(f"end of epoch {requested}", end_of_epoch(ctx, "lce", requested, node=2))
    for offset, last in ((4, 0), (5, 0), (6, 0), (3, 0), (5, 1), (6, 1), (6, 2), (0, 0)):
        p = ctx.fetch("lce", offset, node=2, extras={"LastFetchedEpoch": last})
        ctx.check(f"fetch {offset} after epoch {last}", {**fetch_summary(p), "DivergingEpoch": p["DivergingEpoch"]})
    response = ctx.decode_records(
        ctx.fetch_raw([("lce", 0, 0, {"CurrentLeaderEpoch": 1})], node=2, session_id=0, session_epoch=0)
    )
    session_id = response["SessionId"]
    ctx.check("session: first", [x["ErrorCode"] for t in response["Responses"] for x in t["Partitions"]])
    response = ctx.decode_records(
        ctx.fetch_raw([("lce", 0, 0, {"CurrentLeaderEpoch": 0})], node=2, session_id=session_id, session_epoch=1)
    )
    ctx.check(
        "session: an old epoch is fenced", [x["ErrorCode"] for t in response["Responses"] for x in t["Partitions"]]
    )
    response = ctx.decode_records(ctx.fetch_raw([], node=2, session_id=session_id, session_epoch=2))
    ctx.check("session: and stays so", [x["ErrorCode"] for t in response["Responses"] for x in t["Partitions"]])
    ctx.check("latest carries the epoch", ctx.list_offsets("lce", -1, node=2))
    ctx.check("earliest carries the epoch of its batch", ctx.list_offsets("lce", -2, node=2))
    ctx.check(
        "by time carries the epoch of its batch",
        [
            ctx.list_offsets("lce", 0, node=2)["LeaderEpoch"],
            ctx.list_offsets("lce", -3, node=2, version=7)["LeaderEpoch"],
        ],
    )


def fetch_summary(fetched):
    return {
        "ErrorCode": fetched["ErrorCode"],
        "HighWatermark": fetched["HighWatermark"],
        "Records": [b["BaseOffset"] for b in fetched["Records"] or []],
    }


def current_leader_in_fetch(ctx, topic, node, version, current_epoch):
    response = ctx.decode_records(
        ctx.fetch_raw([(topic, 0, 0, {"CurrentLeaderEpoch": current_epoch})], version=version, node=node)
    )
    return [[p["ErrorCode"], p["CurrentLeader"]] for t in response["Responses"] for p in t["Partitions"]] + [
        response["NodeEndpoints"]
    ]


@scenario("cluster", is_pristine=True)
def elect_leaders(ctx):
    """Runs alone: an election for all topics would elect in the other scenarios too."""
    ctx.create_topic("el", assignment=[[1, 2, 3], [2, 3, 1]])
    ctx.check("preferred, not needed", elect(ctx, "el", (0, 1)))
    ctx.check("preferred, not needed v0", elect(ctx, "el", (0,), version=0))
    ctx.check("unclean, not needed", elect(ctx, "el", (0,), 1))
    ctx.check("unknown topic", elect(ctx, "el-none"))
    ctx.check("unknown partition", elect(ctx, "el", (7,)))
    ctx.check("bad election type", elect(ctx, "el", (0,), 5)["ErrorCode"] != Error.NONE)
    response = elect(ctx, None)
    ctx.check(
        "null topics: only what was elected is listed",
        [response["ErrorCode"], [t for t in response["ReplicaElectionResults"] if t["Topic"] == "el"]],
    )
    ctx.check("no topics", ctx.call("ElectLeaders", 2, ElectionType=0, TopicPartitions=[], TimeoutMs=5000))
    reorder_replicas(ctx, "el", [3, 1, 2])
    ctx.check("one needed, one not", elect(ctx, "el", (0, 1)))
    ctx.check(
        "then",
        [
            ctx.until(lambda: partition_state(ctx, "el")["LeaderId"] == 3, 10),
            partition_state(ctx, "el"),
            partition_state(ctx, "el", 1),
        ],
    )


@scenario("cluster")
def reassignments(ctx):
    ctx.create_topic("ra", assignment=[[1, 2]])
    ctx.produce("ra", [record(b"x" * 100)] * 10)

    def list_reassignments(**options):
        return ctx.call(
            "ListPartitionReassignments", 0, TimeoutMs=5000, Topics=[{"Name": "ra", "PartitionIndexes": [0]}], **options
        )

    ctx.check("nothing in progress", list_reassignments())
    ctx.check("unknown topic", reassign(ctx, "ra-none", [1]))
    ctx.check("unknown partition", reassign(ctx, "ra", [1], 9))
    ctx.check("no replicas", reassign(ctx, "ra", []))
    ctx.check("duplicate replicas", reassign(ctx, "ra", [1, 1]))
    ctx.check("unknown broker", reassign(ctx, "ra", [1, 9]))
    ctx.check("negative broker", reassign(ctx, "ra", [1, -1]))
    ctx.check("cancel with nothing in progress", reassign(ctx, "ra", None))
    ctx.check("same replicas", reassign(ctx, "ra", [1, 2]))
    ctx.check("add a replica", reassign(ctx, "ra", [1, 2, 3]))
    ctx.check(
        "added",
        [bool(ctx.until(lambda: partition_state(ctx, "ra")["Isr"] == [1, 2, 3], 20)), partition_state(ctx, "ra")],
    )
    ctx.check("done", [bool(ctx.until(lambda: list_reassignments()["Topics"] == [], 10)), list_reassignments()])
    ctx.check("move the leader away", reassign(ctx, "ra", [3, 2]))
    ctx.check(
        "moved",
        [
            bool(
                ctx.until(
                    lambda: (
                        partition_state(ctx, "ra")["Replicas"] == [3, 2] and partition_state(ctx, "ra")["LeaderId"] == 3
                    ),
                    20,
                )
            ),
            {k: v for k, v in partition_state(ctx, "ra").items() if k != "Epoch"},
        ],
    )
    ctx.until(lambda: ctx.end_offset("ra", node=3) == 10, 5)
    ctx.check("data moved along", len(ctx.values("ra", node=3)))
    ctx.check("the old node no longer has it", ctx.produce("ra", [record()], node=1)["ErrorCode"])
    ctx.check(
        "replication factor may not change",
        reassign(ctx, "ra", [1, 2, 3], version=1, AllowReplicationFactorChange=False),
    )
    ctx.check(
        "list all",
        [
            t
            for t in ctx.call("ListPartitionReassignments", 0, TimeoutMs=5000, Topics=None)["Topics"]
            if t["Name"] == "ra"
        ],
    )
    ctx.check(
        "list an unknown topic",
        ctx.call(
            "ListPartitionReassignments", 0, TimeoutMs=5000, Topics=[{"Name": "ra-none", "PartitionIndexes": [0]}]
        ),
    )
