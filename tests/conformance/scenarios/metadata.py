"""Metadata, DescribeCluster and DescribeTopicPartitions."""

from harness.kafka import protocol

from ..context import UNKNOWN_ID
from ..errors import Error
from . import scenario


@scenario("single", is_pristine=True)
def metadata_empty(ctx):
    def without_initial_topics(response):
        initial = getattr(ctx.cluster, "initial_topics", ())
        return response | {"Topics": [topic for topic in response["Topics"] if topic["Name"] not in initial]}

    for version in (0, 1, 9, 12, 13):
        ctx.check_call(f"v{version} empty list", "Metadata", version, without_initial_topics, Topics=[])
    for version in (1, 4, 12):
        ctx.check_call(f"v{version} null list on an empty broker", "Metadata", version, without_initial_topics, Topics=None)


@scenario("single")
def metadata(ctx):
    a, b = (ctx.create_topic("md-a", 3), ctx.create_topic("md-b", 1))
    ctx.placeholder("topic", a)
    ctx.placeholder("topic", b)
    ctx.check_call("two topics in the requested order", "Metadata", 12, Topics=[{"Name": "md-b"}, {"Name": "md-a"}])
    ctx.check_call("the same topic twice", "Metadata", 12, Topics=[{"Name": "md-b"}, {"Name": "md-b"}])
    ctx.check_call(
        "partition order",
        "Metadata",
        12,
        Topics=[{"Name": "md-a"}],
        select=lambda response: sorted((p["PartitionIndex"] for p in response["Topics"][0]["Partitions"])),
    )
    ctx.check_call("by id", "Metadata", 12, Topics=[{"Name": None, "TopicId": a}])
    ctx.check_call(
        "by unknown id",
        "Metadata",
        12,
        Topics=[{"Name": None, "TopicId": UNKNOWN_ID}],
        select=lambda response: [{k: v for k, v in t.items() if k != "TopicId"} for t in response["Topics"]],
    )
    ctx.check_call(
        "by known and unknown id",
        "Metadata",
        12,
        Topics=[{"Name": None, "TopicId": a}, {"Name": None, "TopicId": UNKNOWN_ID}],
        select=lambda response: sorted(([t["ErrorCode"], t["Name"], len(t["Partitions"])] for t in response["Topics"])),
    )
    ctx.check_call(
        "null name and zero id is an error",
        "Metadata",
        12,
        Topics=[{"Name": None, "TopicId": protocol.ZERO_UUID}],
        select=lambda response: response["Topics"][0]["ErrorCode"] != Error.NONE,
    )
    ctx.check_call("name and id together", "Metadata", 12, Topics=[{"Name": "md-a", "TopicId": a}])
    ctx.check_call(
        "name and id in v10",
        "Metadata",
        10,
        Topics=[{"Name": "md-a", "TopicId": a}],
        select=lambda response: [response["Topics"][0]["ErrorCode"], response["Topics"][0]["Name"]],
    )
    ctx.check_call(
        "null name in v11",
        "Metadata",
        11,
        Topics=[{"Name": None, "TopicId": a}],
        select=lambda response: response["Topics"][0]["ErrorCode"],
    )
    for label, n in (
        ("empty", ""),
        ("a dot", "."),
        ("two dots", ".."),
        ("250 long", "x" * 250),
        ("a space", "a b"),
        ("a slash", "a/b"),
        ("unicode", "té"),
    ):
        ctx.check_call(f"invalid name: {label}", "Metadata", 12, Topics=[{"Name": n}], AllowAutoTopicCreation=True)
        ctx.check_call(
            f"invalid name without auto-create: {label}",
            "Metadata",
            12,
            Topics=[{"Name": n}],
            AllowAutoTopicCreation=False,
        )
    ctx.check_call(
        "valid and invalid together",
        "Metadata",
        12,
        Topics=[{"Name": "md-b"}, {"Name": "a b"}, {"Name": "md-none"}],
        AllowAutoTopicCreation=False,
        select=lambda response: [[t["Name"], t["ErrorCode"]] for t in response["Topics"]],
    )
    ctx.check_call(
        "absent without auto-create", "Metadata", 12, Topics=[{"Name": "md-none"}], AllowAutoTopicCreation=False
    )
    ctx.check_call(
        "auto-create first response", "Metadata", 12, Topics=[{"Name": "md-auto"}], AllowAutoTopicCreation=True
    )
    ctx.until(
        lambda: (
            ctx.call("Metadata", 12, Topics=[{"Name": "md-auto"}], AllowAutoTopicCreation=False)["Topics"][0][
                "ErrorCode"
            ]
            == Error.NONE
        )
    )
    ctx.check_call("auto-create later", "Metadata", 12, Topics=[{"Name": "md-auto"}], AllowAutoTopicCreation=False)
    ctx.check_call("auto-create v3 has no flag", "Metadata", 3, Topics=[{"Name": "md-auto3"}])
    ctx.check(
        "auto-create v3 happened",
        bool(
            ctx.until(
                lambda: (
                    ctx.call("Metadata", 12, Topics=[{"Name": "md-auto3"}], AllowAutoTopicCreation=False)["Topics"][0][
                        "ErrorCode"
                    ]
                    == Error.NONE
                )
            )
        ),
    )
    ctx.check_call("249 long is fine", "Metadata", 12, Topics=[{"Name": "y" * 249}], AllowAutoTopicCreation=False)
    ctx.check_call(
        "operations requested v8",
        "Metadata",
        8,
        Topics=[{"Name": "md-b"}],
        IncludeClusterAuthorizedOperations=True,
        IncludeTopicAuthorizedOperations=True,
    )
    ctx.check_call(
        "operations requested v12", "Metadata", 12, Topics=[{"Name": "md-b"}], IncludeTopicAuthorizedOperations=True
    )
    ctx.check_call(
        "all topics contain mine",
        "Metadata",
        12,
        Topics=None,
        select=lambda response: sorted(
            (t["Name"] for t in response["Topics"] if t["Name"].startswith("md-") and t["Name"] in ("md-a", "md-b"))
        ),
    )
    ctx.check_call(
        "v0 empty means all",
        "Metadata",
        0,
        Topics=[],
        select=lambda response: sorted((t["Name"] for t in response["Topics"] if t["Name"] in ("md-a", "md-b"))),
    )
    ctx.check_call(
        "offsets topic requested with auto-create",
        "Metadata",
        12,
        Topics=[{"Name": "__consumer_offsets"}],
        AllowAutoTopicCreation=True,
        select=lambda response: response["Topics"][0]["Name"],
    )


@scenario("single")
def describe_cluster(ctx):
    ctx.check_call("brokers", "DescribeCluster", 0)
    ctx.check_call("v1 endpoint brokers", "DescribeCluster", 1, EndpointType=1)
    ctx.check_call("v1 endpoint controllers on a broker", "DescribeCluster", 1, EndpointType=2)
    ctx.check_call("v1 endpoint 3", "DescribeCluster", 1, EndpointType=3)
    ctx.check_call("v2 with fenced", "DescribeCluster", 2, EndpointType=1, IncludeFencedBrokers=True)
    ctx.check_call("operations", "DescribeCluster", 0, IncludeClusterAuthorizedOperations=True)
    ctx.check(
        "cluster id agrees with metadata",
        ctx.call("DescribeCluster", 0)["ClusterId"] == ctx.call("Metadata", 12, Topics=[])["ClusterId"],
    )


@scenario("single")
def describe_topic_partitions(ctx):
    a = ctx.create_topic("dtp-a", 5)
    b = ctx.create_topic("dtp-b", 2)
    ctx.placeholder("topic", a)
    ctx.placeholder("topic", b)
    ctx.check_call("sorted by name", "DescribeTopicPartitions", 0, Topics=[{"Name": "dtp-b"}, {"Name": "dtp-a"}])
    ctx.check_call(
        "limit 3", "DescribeTopicPartitions", 0, Topics=[{"Name": "dtp-a"}, {"Name": "dtp-b"}], ResponsePartitionLimit=3
    )
    ctx.check_call(
        "cursor",
        "DescribeTopicPartitions",
        0,
        Topics=[{"Name": "dtp-a"}, {"Name": "dtp-b"}],
        ResponsePartitionLimit=3,
        Cursor={"TopicName": "dtp-a", "PartitionIndex": 3},
    )
    ctx.check_call(
        "limit at a topic's end",
        "DescribeTopicPartitions",
        0,
        Topics=[{"Name": "dtp-a"}, {"Name": "dtp-b"}],
        ResponsePartitionLimit=5,
    )
    ctx.check_call(
        "cursor past the partitions",
        "DescribeTopicPartitions",
        0,
        Topics=[{"Name": "dtp-a"}, {"Name": "dtp-b"}],
        Cursor={"TopicName": "dtp-a", "PartitionIndex": 9},
    )
    ctx.check_call(
        "cursor of a skipped topic",
        "DescribeTopicPartitions",
        0,
        Topics=[{"Name": "dtp-a"}, {"Name": "dtp-b"}],
        Cursor={"TopicName": "dtp-b", "PartitionIndex": 0},
    )
    ctx.check_call(
        "negative cursor partition",
        "DescribeTopicPartitions",
        0,
        Topics=[{"Name": "dtp-a"}],
        Cursor={"TopicName": "dtp-a", "PartitionIndex": -1},
    )
    ctx.check_call("unknown topic", "DescribeTopicPartitions", 0, Topics=[{"Name": "dtp-none"}])
    ctx.check_call("duplicate names", "DescribeTopicPartitions", 0, Topics=[{"Name": "dtp-b"}, {"Name": "dtp-b"}])
    ctx.check_call("limit 0", "DescribeTopicPartitions", 0, Topics=[{"Name": "dtp-b"}], ResponsePartitionLimit=0)
    ctx.check_call("invalid name", "DescribeTopicPartitions", 0, Topics=[{"Name": "a b"}])
