"""Share groups (KIP-932): membership, share sessions and offsets."""

from harness.kafka.record_batch import record

from ..context import UNKNOWN_ID
from . import scenario
from .share_member import ACCEPT, REJECT, RELEASE, ShareMember, configure, fill, join, offsets


@scenario("share")
def share_group(ctx):
    topic_id = ctx.create_topic("sg", 1)
    ctx.placeholder("topic", topic_id)
    for i in range(6):
        ctx.produce("sg", [record(b"%d" % i)])
    ctx.coordinator("sg-g")
    configure(ctx, "sg-g")
    a = ShareMember(ctx, "sg-g", ["sg"])
    response = a.heartbeat()
    ctx.check(
        "join",
        [
            response["ErrorCode"],
            response["MemberId"] == a.id,
            response["MemberEpoch"] > 0,
            response["HeartbeatIntervalMs"],
        ],
    )
    ctx.until(lambda: a.heartbeat() and a.assignment, 60)
    ctx.check("assignment", a.assignment)
    ctx.check_call("describe", "ShareGroupDescribe", 1, GroupIds=["sg-g"])
    ctx.check_call(
        "list",
        "ListGroups",
        5,
        TypesFilter=["share"],
        select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "sg-g"],
    )
    ctx.check("first fetch", a.take("sg"))
    ctx.check("accept two, release one, reject one", a.ack("sg", [(0, 1, 1), (2, 2, 2), (3, 3, 3)]))
    ctx.check("released record comes again with count 2", a.take("sg"))
    ctx.check("acknowledge twice", a.ack("sg", [(0, 0, 1)]))
    ctx.check("acknowledge what was never acquired", a.ack("sg", [(50, 50, 1)]))
    ctx.check("bad acknowledge type", a.ack("sg", [(4, 4, 9)]))
    ctx.check("acks ride on a fetch", a.fetch("sg", acks=[(2, 2, 1), (4, 5, 1)], wait=50))
    ctx.produce("sg", [record(b"6"), record(b"7")])
    ctx.check("new data", a.take("sg"))
    ctx.check("gap inside a batch", a.ack("sg", [(6, 7, [1, 2])]))
    for n in range(2, 7):
        response = a.take("sg", wait=300) if n <= 5 else a.fetch("sg", wait=300)
        ctx.check(f"delivery {n}", response)
        if n <= 5:
            ctx.check(f"release {n}", a.ack("sg", [(7, 7, 2)]))

    def d():
        return ctx.call(
            "DescribeShareGroupOffsets",
            0,
            Groups=[{"GroupId": "sg-g", "Topics": [{"TopicName": "sg", "Partitions": [0]}]}],
        )["Groups"][0]

    ctx.until(lambda: d()["Topics"][0]["Partitions"][0]["StartOffset"] == 8, 8)
    described = d()
    ctx.check("start offset after the delivery limit", described["Topics"][0]["Partitions"][0].pop("StartOffset"))
    ctx.check("group offsets", described)
    ctx.check_call(
        "alter offsets of a live group",
        "AlterShareGroupOffsets",
        0,
        GroupId="sg-g",
        Topics=[{"TopicName": "sg", "Partitions": [{"PartitionIndex": 0, "StartOffset": 3}]}],
    )
    ctx.check("delete a live group", ctx.call("DeleteGroups", 2, GroupsNames=["sg-g"])["Results"])
    ctx.check("leave", {k: v for k, v in a.heartbeat(-1).items() if k not in ("MemberId", "HeartbeatIntervalMs")})
    ctx.check_call(
        "alter offsets",
        "AlterShareGroupOffsets",
        0,
        GroupId="sg-g",
        Topics=[{"TopicName": "sg", "Partitions": [{"PartitionIndex": 0, "StartOffset": 3}]}],
    )
    ctx.check("altered", d())
    ctx.check_call("delete offsets", "DeleteShareGroupOffsets", 0, GroupId="sg-g", Topics=[{"TopicName": "sg"}])
    ctx.check("delete the group", ctx.call("DeleteGroups", 2, GroupsNames=["sg-g"])["Results"])
    ctx.check_call("describe unknown", "ShareGroupDescribe", 1, GroupIds=["sg-g"])


@scenario("share")
def share_sessions(ctx):
    ctx.create_topic("ss", 1)
    ctx.produce("ss", [record(b"0"), record(b"1")])
    ctx.coordinator("ss-g")
    configure(ctx, "ss-g")
    a, b = (ShareMember(ctx, "ss-g", ["ss"]), ShareMember(ctx, "ss-g", ["ss"]))
    (a.heartbeat(), b.heartbeat())
    ctx.until(lambda: a.heartbeat() and a.assignment, 60)
    ctx.until(lambda: b.heartbeat() and b.assignment, 60)
    ctx.check("acknowledge before a session", a.ack("ss", [(0, 0, 1)], session_epoch=1))
    ctx.check("fetch before a session", a.fetch("ss", session_epoch=3)[0])
    ctx.check("acks in the first fetch", a.fetch("ss", acks=[(0, 0, 1)], session_epoch=0)[0] != 0)
    response = a.take("ss")
    ctx.check("the first member gets both", response)
    ctx.check("the second gets none of them", b.take("ss", may_be_empty=True, wait=300))
    ctx.check("wrong session epoch", a.fetch("ss", session_epoch=77)[0])
    ctx.check("release one", a.ack("ss", [(0, 0, 2), (1, 1, 1)]))
    ctx.check("the second gets the released one", b.take("ss"))
    ctx.check("the second's records acknowledged by the first", a.ack("ss", [(0, 0, 1)]))
    ctx.check("close the session", b.fetch("ss", session_epoch=-1, topics=False)[0])
    ctx.check("what a closed session held is free", a.take("ss"))
    m = ShareMember(ctx, "ss-g", ["ss"])
    ctx.check("fetch by one who is no member", m.fetch("ss", wait=50)[0])
    for label, options in (
        ("empty group", dict(GroupId="")),
        ("empty member", dict(MemberId="")),
        ("no subscription", dict(SubscribedTopicNames=None)),
        ("empty subscription", dict(SubscribedTopicNames=[])),
    ):
        ctx.check(f"rejected: {label}", ShareMember(ctx, "ss-h", ["ss"]).heartbeat(**options)["ErrorCode"])
    ctx.check("unknown member", ShareMember(ctx, "ss-g", ["ss"]).heartbeat(5)["ErrorCode"])
    ctx.check("leave of an unknown member", ShareMember(ctx, "ss-g", ["ss"]).heartbeat(-1)["ErrorCode"])
    ctx.check(
        "heartbeat of a consumer group's name",
        ctx.call(
            "ConsumerGroupHeartbeat",
            1,
            GroupId="ss-g",
            MemberId="x",
            MemberEpoch=0,
            RebalanceTimeoutMs=1000,
            SubscribedTopicNames=["ss"],
            TopicPartitions=[],
        )["ErrorCode"],
    )


@scenario("share")
def share_session_partitions(ctx):
    fill(ctx, "sp", 2)
    a = join(ctx, "sp")
    ctx.check("first fetch", a.take("sp"))
    ctx.check("ShareAcknowledge cannot open a session", a.ack("sp", [(0, 0, ACCEPT)], session_epoch=0))
    ctx.check("ShareAcknowledge with a wrong epoch", a.ack("sp", [(0, 0, ACCEPT)], session_epoch=77))
    ctx.check("ShareAcknowledge closes the session", a.ack("sp", [(1, 1, ACCEPT)], session_epoch=-1))
    ctx.check("the session is closed", a.fetch("sp"))
    ctx.check("close it again", a.fetch("sp", session_epoch=-1, topics=False))
    a.session_epoch = 0
    ctx.check("only the last acknowledgement took effect", a.take("sp"))
    a.connection.close()
    b = join(ctx, "sp")
    ctx.check("a closed connection releases its records", b.take("sp"))
    ctx.produce("sp", [record(b"2")])
    ctx.check("the session remembers its partitions", b.take("sp", topics=False))
    ctx.check("forget the partition", b.fetch("sp", topics=False, forget=[("sp", 0)], wait=50))
    ctx.produce("sp", [record(b"3")])
    ctx.check("a forgotten partition is not fetched", b.fetch("sp", topics=False, wait=50))
    ctx.check("its records can still be acknowledged", b.ack("sp", [(2, 2, ACCEPT)]))
    ctx.topic_ids["unknown"] = UNKNOWN_ID
    for label, topic, partition in (("partition", "sp", 9), ("topic", "unknown", 0)):
        ctx.check(f"fetch an unknown {label}", ShareMember(ctx, "sp", ["sp"]).fetch(topic, partition, wait=50))
        ctx.check(f"acknowledge an unknown {label}", b.ack(topic, [(0, 0, ACCEPT)], partition=partition))
    for field in ("GroupId", "MemberId"):
        for label, value in (("a null", None), ("an empty", "")):
            ctx.check(f"fetch with {label} {field}", ShareMember(ctx, "sp", ["sp"]).fetch("sp", wait=50, topics=False, **{field: value}))


@scenario("share")
def share_offsets(ctx):
    fill(ctx, "so", 10)
    fill(ctx, "so-unread", 1)
    a = join(ctx, "so")

    def describe(label, group, topics):
        topics = topics and [{"TopicName": name, "Partitions": [index]} for name, index in topics]
        ctx.check_call(f"describe {label}", "DescribeShareGroupOffsets", 1, Groups=[{"GroupId": group, "Topics": topics}])

    def alter(label, group, topic, index=0):
        ctx.check_call(f"alter {label}", "AlterShareGroupOffsets", 0, GroupId=group,
                       Topics=[{"TopicName": topic, "Partitions": [{"PartitionIndex": index, "StartOffset": 4}]}])

    def delete(label, group, topic):
        ctx.check_call(f"delete {label}", "DeleteShareGroupOffsets", 0, GroupId=group, Topics=[{"TopicName": topic}])

    a.take("so")
    a.ack("so", [(0, 1, ACCEPT), (2, 2, RELEASE), (4, 4, REJECT), (6, 7, ACCEPT)])
    ctx.check("the lag leaves out accepted and rejected records", offsets(ctx, "so")["Lag"])
    ctx.produce("so", [record()] * 3)
    ctx.check("the lag includes new records", offsets(ctx, "so")["Lag"])
    delete("in a live group", "so", "so")
    a.leave()
    # No fetch follows, because Kafka's leader may still deliver from its state before the reset.
    alter("an empty group", "so", "so")
    alter("a new group", "so-new", "so")
    describe("all topics", "so-new", None)
    describe("a topic without offsets", "so-new", [("so-unread", 0)])
    describe("an unknown topic", "so-new", [("unknown", 0)])
    describe("an unknown group", "so-unknown", [("so", 0)])
    describe("all topics of an unknown group", "so-unknown", None)
    alter("an unknown topic", "so-new", "unknown")
    alter("an unknown partition", "so-new", "so", 9)
    delete("an unknown topic", "so-new", "unknown")
    delete("a topic without offsets", "so-new", "so-unread")
    delete("in an unknown group", "so-unknown", "so")
    delete("a topic", "so-new", "so")
    describe("after the deletion", "so-new", None)

    commit = {"Topics": [{"Name": "so", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]}
    ctx.check_call("OffsetCommit to a share group", "OffsetCommit", 9, GroupId="so", **commit)
    ctx.check_call("DescribeGroups of a share group", "DescribeGroups", 6, Groups=["so"])
    ctx.call("OffsetCommit", 9, GroupId="so-classic", **commit)
    ctx.check("join a classic group", ShareMember(ctx, "so-classic", ["so"]).heartbeat()["ErrorCode"])
    alter("a classic group", "so-classic", "so")
    delete("in a classic group", "so-classic", "so")
