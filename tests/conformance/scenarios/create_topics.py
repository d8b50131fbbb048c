"""CreateTopics."""

from harness.kafka import protocol

from ..errors import Error
from . import scenario


def create(ctx, topics, version=7, **options):
    return ctx.call("CreateTopics", version, Topics=topics, timeoutMs=options.pop("timeout", 10000), **options)


def new_topic(name, partitions=1, replication_factor=1, configs=(), assignment=()):
    return {
        "Name": name,
        "NumPartitions": partitions,
        "ReplicationFactor": replication_factor,
        "Configs": [{"Name": k, "Value": v} for k, v in configs],
        "Assignments": [{"PartitionIndex": i, "BrokerIds": b} for i, b in assignment],
    }


def without_configs(response):
    """Removes the long list of configs from a CreateTopics response."""
    return {**response, "Topics": [{k: v for k, v in t.items() if k != "Configs"} for t in response["Topics"]]}


def topic_exists(ctx, name):
    return (
        ctx.call("Metadata", 12, Topics=[{"Name": name}], AllowAutoTopicCreation=False)["Topics"][0]["ErrorCode"]
        == Error.NONE
    )


@scenario("single")
def create_topics(ctx):
    ctx.check("plain", without_configs(create(ctx, [new_topic("ct-a", 2)])))
    ctx.check("visible at once", ctx.until(lambda: topic_exists(ctx, "ct-a"), 5) is not None)
    ctx.check("again", without_configs(create(ctx, [new_topic("ct-a", 2)])))
    ctx.check("again, validate only", without_configs(create(ctx, [new_topic("ct-a", 2)], validateOnly=True)))
    ctx.check("validate only", without_configs(create(ctx, [new_topic("ct-v", 3)], validateOnly=True)))
    ctx.check("validate only creates nothing", topic_exists(ctx, "ct-v"))
    ctx.check("defaults -1 -1", without_configs(create(ctx, [new_topic("ct-d", -1, -1)])))
    ctx.check("defaults in v3", without_configs(create(ctx, [new_topic("ct-d3", -1, -1)], version=3)))
    for label, t in (
        ("partitions 0", new_topic("ct-x", 0)),
        ("partitions -2", new_topic("ct-x", -2)),
        ("replication 0", new_topic("ct-x", 1, 0)),
        ("replication -2", new_topic("ct-x", 1, -2)),
        ("replication above the brokers", new_topic("ct-x", 1, 5)),
        ("assignment and partitions", new_topic("ct-x", 1, -1, assignment=[(0, [1])])),
        ("assignment and replication", new_topic("ct-x", -1, 1, assignment=[(0, [1])])),
        ("assignment to an unknown broker", new_topic("ct-x", -1, -1, assignment=[(0, [9])])),
        ("assignment with a gap", new_topic("ct-x", -1, -1, assignment=[(0, [1]), (2, [1])])),
        ("assignment not from 0", new_topic("ct-x", -1, -1, assignment=[(1, [1])])),
        ("assignment with a duplicate replica", new_topic("ct-x", -1, -1, assignment=[(0, [1, 1])])),
        ("assignment with no replicas", new_topic("ct-x", -1, -1, assignment=[(0, [])])),
        ("assignment of one partition twice", new_topic("ct-x", -1, -1, assignment=[(0, [1]), (0, [1])])),
        ("unknown config", new_topic("ct-x", configs=[("no.such.key", "1")])),
        ("bad config value", new_topic("ct-x", configs=[("retention.ms", "abc")])),
        ("config out of range", new_topic("ct-x", configs=[("retention.ms", "-5")])),
        ("bad cleanup policy", new_topic("ct-x", configs=[("cleanup.policy", "shred")])),
        ("bad compression type", new_topic("ct-x", configs=[("compression.type", "rar")])),
        ("null config value", new_topic("ct-x", configs=[("retention.ms", None)])),
        ("empty config value", new_topic("ct-x", configs=[("retention.ms", "")])),
        ("segment.bytes below 1 MiB", new_topic("ct-x", configs=[("segment.bytes", "1048575")])),
        ("min.insync.replicas 0", new_topic("ct-x", configs=[("min.insync.replicas", "0")])),
        (
            "min compaction lag above max",
            new_topic("ct-x", configs=[("min.compaction.lag.ms", "100"), ("max.compaction.lag.ms", "10")]),
        ),
        ("message.format.version", new_topic("ct-x3", configs=[("message.format.version", "2.0")])),
        ("bad timestamp type", new_topic("ct-x", configs=[("message.timestamp.type", "Never")])),
        ("name empty", new_topic("")),
        ("name .", new_topic(".")),
        ("name ..", new_topic("..")),
        ("name with a space", new_topic("a b")),
        ("name of 250", new_topic("n" * 250)),
        ("name with unicode", new_topic("ü")),
        ("internal name", new_topic("__consumer_offsets", 4)),
        ("dot", new_topic("ct.dot")),
        ("underscore collides with dot", new_topic("ct_dot")),
    ):
        ctx.check(label, without_configs(create(ctx, [t])))
    ctx.check("name of 249", without_configs(create(ctx, [new_topic("m" * 249)]))["Topics"][0]["ErrorCode"])
    ctx.check(
        "valid assignment", without_configs(create(ctx, [new_topic("ct-as", -1, -1, assignment=[(1, [1]), (0, [1])])]))
    )
    ctx.check(
        "two topics, one bad",
        sorted(
            ([t["Name"], t["ErrorCode"]] for t in create(ctx, [new_topic("ct-ok"), new_topic("ct-bad", 0)])["Topics"])
        ),
    )
    ctx.check(
        "the same name twice",
        [[t["Name"], t["ErrorCode"]] for t in create(ctx, [new_topic("ct-dup"), new_topic("ct-dup", 2)])["Topics"]],
    )
    ctx.check("the same name twice creates nothing", topic_exists(ctx, "ct-dup"))
    ctx.check("no topics", create(ctx, []))
    ctx.check("v2 error", create(ctx, [new_topic("ct-a")], version=2))
    ctx.check("v5 error", without_configs(create(ctx, [new_topic("ct-a")], version=5)))
    response = create(ctx, [new_topic("ct-cfg", configs=[("retention.ms", "12345"), ("cleanup.policy", "compact")])])
    got = {
        x["Name"]: [x["Value"], x["ReadOnly"], x["ConfigSource"], x["IsSensitive"]]
        for x in response["Topics"][0]["Configs"]
    }
    for k in (
        "retention.ms",
        "cleanup.policy",
        "segment.bytes",
        "max.message.bytes",
        "min.insync.replicas",
        "compression.type",
        "message.timestamp.type",
        "retention.bytes",
        "delete.retention.ms",
    ):
        ctx.check(f"response lists {k}", got.get(k))
    response = create(ctx, [new_topic("ct-val", 4, configs=[("retention.ms", "777")])], validateOnly=True)
    ctx.check(
        "validate only response",
        [
            response["Topics"][0]["NumPartitions"],
            response["Topics"][0]["ReplicationFactor"],
            response["Topics"][0]["TopicId"] != protocol.ZERO_UUID,
            {x["Name"]: x["Value"] for x in response["Topics"][0]["Configs"]}.get("retention.ms"),
        ],
    )
    ctx.check("timeout 0", without_configs(create(ctx, [new_topic("ct-t0")], timeout=0))["Topics"][0]["Name"])
