"""Cluster metadata, and requests to a broker that is not the leader or the coordinator."""

from harness.kafka.record_batch import batch, record

from ..context import TRANSACTION
from . import scenario
from .elections import end_of_epoch, partitions_of


@scenario("cluster")
def cluster_view(ctx):
    for node in (1, 2, 3):
        response = ctx.call("Metadata", 12, node=node, Topics=[])
        ctx.check(
            f"brokers seen from {node}",
            sorted(([b["NodeId"], b["Host"] != "", ctx.node_of_port.get(b["Port"])] for b in response["Brokers"])),
        )
        ctx.check(f"controller seen from {node} is a broker", response["ControllerId"] in (1, 2, 3))
    ctx.create_topic("cv-3", 6)
    partitions = partitions_of(ctx, "cv-3")
    ctx.check(
        "default placement: three replicas each, all in sync",
        [
            [len(set(p["ReplicaNodes"])), sorted(p["IsrNodes"]), p["LeaderId"] == p["ReplicaNodes"][0]]
            for p in partitions.values()
        ],
    )
    ctx.check("leaders are spread", sorted((sum((p["LeaderId"] == n for p in partitions.values())) for n in (1, 2, 3))))
    response = ctx.call(
        "CreateTopics", 7, Topics=[{"Name": "cv-d", "NumPartitions": 1, "ReplicationFactor": -1}], timeoutMs=5000
    )["Topics"][0]
    ctx.check("default replication", [response["ErrorCode"], response["ReplicationFactor"]])
    response = ctx.call(
        "CreateTopics", 7, Topics=[{"Name": "cv-4", "NumPartitions": 1, "ReplicationFactor": 4}], timeoutMs=5000
    )["Topics"][0]
    ctx.check("replication 4", response["ErrorCode"])
    for node in (1, 2, 3):
        ctx.check(
            f"create through {node}",
            ctx.call(
                "CreateTopics",
                7,
                node=node,
                Topics=[{"Name": f"cv-n{node}", "NumPartitions": 1, "ReplicationFactor": 3}],
                timeoutMs=5000,
            )["Topics"][0]["ErrorCode"],
        )
    at = {
        n: ctx.call("FindCoordinator", 4, node=n, KeyType=0, CoordinatorKeys=["cv-g"])["Coordinators"][0]["NodeId"]
        for n in (1, 2, 3)
    }
    ctx.check("all nodes name the same coordinator", len(set(at.values())))
    ids = [
        ctx.call("InitProducerId", 4, node=n, TransactionalId=None, TransactionTimeoutMs=1000)["ProducerId"]
        for n in (1, 2, 3, 1, 2, 3)
    ]
    ctx.check("producer ids of all nodes are distinct", len(set(ids)))
    ctx.create_topic("cv-t10", assignment=[[1, 2, 3]])
    ctx.check(
        "producers from two nodes do not shadow each other",
        [
            ctx.produce("cv-t10", [record(b"%d" % i)], producer_id=ids[i], epoch=0, sequence=0)["BaseOffset"]
            for i in range(3)
        ],
    )
    ctx.check("cluster ids agree", len({ctx.call("Metadata", 12, node=n, Topics=[])["ClusterId"] for n in (1, 2, 3)}))


@scenario("cluster")
def wrong_node(ctx):
    ctx.create_topic("wn", assignment=[[1, 2, 3]])
    ctx.create_topic("wn2", assignment=[[1, 2]])
    ctx.produce("wn", [record(b"a"), record(b"b")])
    ctx.produce("wn2", [record(b"a")])
    for version in (3, 9, 10, 12, 13):
        ctx.check(f"produce v{version} to a follower", ctx.produce_raw({"wn": {0: batch([record()])}}, version, node=2))
    ctx.check(
        "produce v12 to a node without the partition", ctx.produce_raw({"wn2": {0: batch([record()])}}, 12, node=3)
    )
    ctx.check("produce acks 1 to a follower", ctx.produce("wn", [record()], node=2, acks=1)["ErrorCode"])
    connection = ctx.connect(2)
    connection.send(
        "Produce",
        9,
        {
            "Acks": 0,
            "TimeoutMs": 1000,
            "TopicData": [{"Name": "wn", "PartitionData": [{"Index": 0, "Records": batch([record()])}]}],
        },
        expect=False,
    )
    ctx.check("produce acks 0 to a follower closes", connection.outcome())
    ctx.until(lambda: ctx.fetch("wn", 0, node=2)["HighWatermark"] == 2, 10)
    for version in (4, 10, 11, 12, 16, 18):
        response = ctx.decode_records(ctx.fetch_raw([("wn", 0, 0)], version=version, node=2))
        ctx.check(
            f"fetch v{version} from a follower",
            {
                **response,
                "Responses": [
                    [
                        p["ErrorCode"],
                        [b["BaseOffset"] for b in p["Records"] or []],
                        p["HighWatermark"],
                        p.get("CurrentLeader"),
                    ]
                    for t in response["Responses"]
                    for p in t["Partitions"]
                ],
            },
        )
    for version in (4, 11, 12, 16, 18):
        response = ctx.decode_records(ctx.fetch_raw([("wn2", 0, 0)], version=version, node=3))
        ctx.check(f"fetch v{version} from a node without the partition", response)
    for version in (1, 4, 7):
        ctx.check(f"list offsets v{version} at a follower", ctx.list_offsets("wn", -1, node=2, version=version))
    ctx.check("list offsets at a node without it", ctx.list_offsets("wn2", -1, node=3))
    ctx.check(
        "list offsets as debugging consumer at a follower", ctx.list_offsets("wn", -1, node=2, replica=-2)["ErrorCode"]
    )
    ctx.check("OffsetForLeaderEpoch at a follower", end_of_epoch(ctx, "wn", 0, node=2))
    ctx.check("OffsetForLeaderEpoch at a node without it", end_of_epoch(ctx, "wn2", 0, node=3))
    ctx.check(
        "delete records at a follower",
        ctx.call(
            "DeleteRecords",
            2,
            node=2,
            TimeoutMs=2000,
            Topics=[{"Name": "wn", "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}],
        )["Topics"][0]["Partitions"][0],
    )
    group_coordinator = ctx.coordinator("wn-g")
    other = group_coordinator % 3 + 1
    ctx.check(
        "join at another node",
        ctx.call(
            "JoinGroup",
            5,
            node=other,
            GroupId="wn-g",
            SessionTimeoutMs=10000,
            RebalanceTimeoutMs=10000,
            MemberId="",
            ProtocolType="consumer",
            Protocols=[{"Name": "range", "Metadata": b""}],
        )["ErrorCode"],
    )
    ctx.check(
        "heartbeat at another node",
        ctx.call("Heartbeat", 4, node=other, GroupId="wn-g", GenerationId=1, MemberId="x")["ErrorCode"],
    )
    ctx.check(
        "commit at another node",
        ctx.call(
            "OffsetCommit",
            7,
            node=other,
            GroupId="wn-g",
            GenerationIdOrMemberEpoch=-1,
            MemberId="",
            Topics=[
                {"Name": "wn", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1, "CommittedMetadata": ""}]}
            ],
        )["Topics"][0]["Partitions"][0]["ErrorCode"],
    )
    ctx.check(
        "offset fetch at another node", ctx.call("OffsetFetch", 7, node=other, GroupId="wn-g", Topics=None)["ErrorCode"]
    )
    ctx.check(
        "describe group at another node",
        ctx.call("DescribeGroups", 5, node=other, Groups=["wn-g"])["Groups"][0]["ErrorCode"],
    )
    t = ctx.coordinator("wn-t", TRANSACTION)
    ctx.check(
        "init transactions at another node",
        ctx.call("InitProducerId", 4, node=t % 3 + 1, TransactionalId="wn-t", TransactionTimeoutMs=10000)["ErrorCode"],
    )
    ctx.check(
        "end transaction at another node",
        ctx.call("EndTxn", 3, node=t % 3 + 1, TransactionalId="wn-t", ProducerId=1, ProducerEpoch=0, Committed=True)[
            "ErrorCode"
        ],
    )


@scenario("cluster")
def followers_see_data(ctx):
    ctx.create_topic("fsd", assignment=[[2, 3, 1]])
    for i in range(5):
        ctx.produce("fsd", [record(b"%d" % i)], node=2)
    for node in (1, 3):
        ctx.check(
            f"follower {node} gets to the same high watermark",
            bool(ctx.until(lambda: ctx.fetch("fsd", 0, node=node)["HighWatermark"] == 5, 10)),
        )
        ctx.check(
            f"follower {node} serves the same batches",
            [
                [b["BaseOffset"], b["PartitionLeaderEpoch"], b["Records"][0]["Value"]]
                for b in ctx.fetch("fsd", 0, node=node)["Records"]
            ],
        )
        p = ctx.fetch("fsd", 9, node=node)
        ctx.check(f"follower {node}: beyond its end", p["ErrorCode"])
    ctx.call(
        "DeleteRecords",
        2,
        node=2,
        TimeoutMs=10000,
        Topics=[{"Name": "fsd", "Partitions": [{"PartitionIndex": 0, "Offset": 3}]}],
    )
    for node in (1, 2, 3):
        ctx.check(f"log start at {node} after DeleteRecords returned", ctx.fetch("fsd", 3, node=node)["LogStartOffset"])
        ctx.check(f"below it at {node}", ctx.fetch("fsd", 1, node=node)["ErrorCode"])


@scenario("cluster")
def quorum_and_dirs(ctx):
    response = ctx.call(
        "DescribeQuorum", 2, Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]
    )
    p = response["Topics"][0]["Partitions"][0]
    ctx.check(
        "quorum",
        [
            response["ErrorCode"],
            response["Topics"][0]["TopicName"],
            p["ErrorCode"],
            p["LeaderId"] in (1, 2, 3),
            p["LeaderEpoch"] > 0,
            p["HighWatermark"] > 0,
            sorted((v["ReplicaId"] for v in p["CurrentVoters"])),
            p["Observers"],
        ],
    )
    ctx.check("quorum nodes", sorted((n["NodeId"] for n in response["Nodes"])))
    ctx.check("voters have log ends", all((v["LogEndOffset"] > 0 for v in p["CurrentVoters"])))
    ctx.check(
        "quorum of another topic",
        [
            [t["TopicName"], [x["ErrorCode"] for x in t["Partitions"]]]
            for t in ctx.call(
                "DescribeQuorum", 2, Topics=[{"TopicName": "nope", "Partitions": [{"PartitionIndex": 0}]}]
            )["Topics"]
        ],
    )
    for version in (0, 1):
        ctx.check(
            f"quorum v{version}",
            ctx.call(
                "DescribeQuorum",
                version,
                Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}],
            )["Topics"][0]["Partitions"][0]["ErrorCode"],
        )
    ctx.create_topic("qd", assignment=[[1, 2], [2, 3]])
    ctx.produce("qd", [record(b"x" * 1000)])
    for version in (1, 2, 3, 4, 5):
        response = ctx.call("DescribeLogDirs", version, node=1, Topics=[{"Topic": "qd", "Partitions": [0, 1, 7]}])
        ctx.check(
            f"log dirs v{version}",
            [
                response.get("ErrorCode", 0),
                [
                    [
                        d["ErrorCode"],
                        d["LogDir"] != "",
                        d.get("TotalBytes", 1) > 0,
                        [
                            [
                                t["Name"],
                                sorted(
                                    (
                                        [
                                            p["PartitionIndex"],
                                            p["PartitionSize"] > 900,
                                            p["OffsetLag"],
                                            p["IsFutureKey"],
                                        ]
                                        for p in t["Partitions"]
                                    )
                                ),
                            ]
                            for t in d["Topics"]
                        ],
                    ]
                    for d in response["Results"]
                ],
            ],
        )
    response = ctx.call("DescribeLogDirs", 4, node=1, Topics=None)
    ctx.check(
        "log dirs, all topics", [t["Name"] for d in response["Results"] for t in d["Topics"] if t["Name"] == "qd"]
    )
    response = ctx.call("DescribeLogDirs", 4, node=3, Topics=[{"Topic": "qd", "Partitions": [0, 1]}])
    ctx.check(
        "log dirs of another node",
        [
            [t["Name"], sorted((p["PartitionIndex"] for p in t["Partitions"]))]
            for d in response["Results"]
            for t in d["Topics"]
        ],
    )
    response = ctx.call(
        "AlterReplicaLogDirs", 2, node=1, Dirs=[{"Path": "/no/such/dir", "Topics": [{"Name": "qd", "Partitions": [0]}]}]
    )
    ctx.check(
        "move to an unknown dir",
        [[t["TopicName"], [x["ErrorCode"] for x in t["Partitions"]]] for t in response["Results"]],
    )
