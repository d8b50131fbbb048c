"""Share groups (KIP-932)."""

import uuid

from harness.kafka.record_batch import parse, record

from ..errors import Error
from . import scenario


class ShareMember:
    def __init__(self, ctx, group, topics, member_id=None):
        self.ctx, self.group, self.topics = (ctx, group, topics)
        self.id = member_id or str(uuid.uuid5(uuid.NAMESPACE_DNS, f"{group}-{ctx.name}-{len(ctx.connections)}"))
        self.epoch, self.session_epoch, self.connection, self.assignment = (0, 0, ctx.connect(), [])

    def heartbeat(self, epoch=None, **options):
        sent_epoch = self.epoch if epoch is None else epoch
        response = self.connection.call(
            "ShareGroupHeartbeat",
            1,
            dict(
                GroupId=self.group,
                MemberId=self.id,
                MemberEpoch=sent_epoch,
                RackId=None,
                SubscribedTopicNames=self.topics if sent_epoch == 0 else None,
            )
            | options,
        )
        if not response["ErrorCode"] and sent_epoch >= 0:
            self.epoch = response["MemberEpoch"]
            if response["Assignment"] is not None:
                self.assignment = response["Assignment"]["TopicPartitions"]
        return response

    def fetch(
        self,
        topic,
        partition=0,
        acks=(),
        version=1,
        session_epoch=None,
        wait=500,
        max_records=100,
        topics=True,
        forget=(),
    ):
        """acks: (first, last, type). Returns the top-level error and a summary of each partition."""
        topic_id = self.ctx.topic_ids[topic]
        sent_epoch = self.session_epoch if session_epoch is None else session_epoch
        ack_batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [t]} for first, last, t in acks]
        response = self.connection.call(
            "ShareFetch",
            version,
            dict(
                GroupId=self.group,
                MemberId=self.id,
                ShareSessionEpoch=sent_epoch,
                MaxWaitMs=wait,
                MinBytes=1,
                MaxBytes=1 << 20,
                MaxRecords=max_records,
                BatchSize=max_records,
                Topics=[
                    {
                        "TopicId": topic_id,
                        "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": ack_batches}],
                    }
                ]
                if topics
                else [],
                ForgottenTopicsData=[{"TopicId": self.ctx.topic_ids[t], "Partitions": [p]} for t, p in forget],
            ),
            20,
        )
        if not response["ErrorCode"] and session_epoch is None:
            self.session_epoch += 1
        out = []
        for t in response["Responses"]:
            for p in t["Partitions"]:
                out.append(
                    {
                        "ErrorCode": p["ErrorCode"],
                        "AckErrorCode": p["AcknowledgeErrorCode"],
                        "Values": [
                            x["Value"] for b in parse(p["Records"] or b"") if "Records" in b for x in b["Records"]
                        ],
                        "Acquired": [
                            [a["FirstOffset"], a["LastOffset"], a["DeliveryCount"]] for a in p["AcquiredRecords"]
                        ],
                    }
                )
        return [response["ErrorCode"], out]

    def take(self, topic, **options):
        """Fetches until something is acquired."""
        got = [None]

        def once():
            got[0] = self.fetch(topic, **options)
            return got[0][0] or any(
                (
                    p["Acquired"]
                    or p["ErrorCode"]
                    not in (
                        Error.NONE,
                        Error.UNKNOWN_TOPIC_OR_PARTITION,
                        Error.LEADER_NOT_AVAILABLE,
                        Error.NOT_LEADER_OR_FOLLOWER,
                        Error.COORDINATOR_LOAD_IN_PROGRESS,
                        Error.COORDINATOR_NOT_AVAILABLE,
                        Error.NOT_COORDINATOR,
                    )
                    for p in got[0][1]
                )
            )

        self.ctx.until(once, 12)
        return got[0]

    def ack(self, topic, acks, version=1, session_epoch=None, partition=0):
        sent_epoch = self.session_epoch if session_epoch is None else session_epoch
        response = self.connection.call(
            "ShareAcknowledge",
            version,
            dict(
                GroupId=self.group,
                MemberId=self.id,
                ShareSessionEpoch=sent_epoch,
                Topics=[
                    {
                        "TopicId": self.ctx.topic_ids[topic],
                        "Partitions": [
                            {
                                "PartitionIndex": partition,
                                "AcknowledgementBatches": [
                                    {
                                        "FirstOffset": first,
                                        "LastOffset": last,
                                        "AcknowledgeTypes": t if isinstance(t, list) else [t],
                                    }
                                    for first, last, t in acks
                                ],
                            }
                        ],
                    }
                ],
            ),
        )
        if not response["ErrorCode"] and session_epoch is None:
            self.session_epoch += 1
        return [response["ErrorCode"], [p["ErrorCode"] for t in response["Responses"] for p in t["Partitions"]]]


def reset_to_earliest(ctx, group):
    ctx.call(
        "IncrementalAlterConfigs",
        1,
        Resources=[
            {
                "ResourceType": 32,
                "ResourceName": group,
                "Configs": [{"Name": "share.auto.offset.reset", "ConfigOperation": 0, "Value": "earliest"}],
            }
        ],
    )


@scenario("unsupported")
def share_group(ctx):
    topic_id = ctx.create_topic("sg", 1)
    ctx.placeholder("topic", topic_id)
    for i in range(6):
        ctx.produce("sg", [record(b"%d" % i)])
    ctx.coordinator("sg-g")
    reset_to_earliest(ctx, "sg-g")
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
    ctx.until(lambda: a.heartbeat() and a.assignment, 10)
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
    ctx.check("group offsets", d())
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


@scenario("unsupported")
def share_sessions(ctx):
    ctx.create_topic("ss", 1)
    ctx.produce("ss", [record(b"0"), record(b"1")])
    ctx.coordinator("ss-g")
    reset_to_earliest(ctx, "ss-g")
    a, b = (ShareMember(ctx, "ss-g", ["ss"]), ShareMember(ctx, "ss-g", ["ss"]))
    (a.heartbeat(), b.heartbeat())
    ctx.until(lambda: a.heartbeat() and a.assignment, 10)
    ctx.until(lambda: b.heartbeat() and b.assignment, 10)
    ctx.check("acknowledge before a session", a.ack("ss", [(0, 0, 1)], session_epoch=1))
    ctx.check("fetch before a session", a.fetch("ss", session_epoch=3)[0])
    ctx.check("acks in the first fetch", a.fetch("ss", acks=[(0, 0, 1)], session_epoch=0)[0] != 0)
    response = a.take("ss")
    ctx.check("the first member gets both", response)
    ctx.check("the second gets none of them", b.fetch("ss", wait=300))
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
