"""OffsetCommit, OffsetFetch and OffsetDelete."""

from ..context import UNKNOWN_ID
from . import scenario
from .classic_groups import ClassicMember


@scenario("single")
def offsets_commit_fetch(ctx):
    topic_id = ctx.create_topic("ocf", 3)
    ctx.coordinator("ocf-g")

    def commit(
        partition, offset, version=7, group="ocf-g", generation=-1, member="", metadata="", epoch=-1, topic="ocf"
    ):
        return ctx.call(
            "OffsetCommit",
            version,
            GroupId=group,
            GenerationIdOrMemberEpoch=generation,
            MemberId=member,
            Topics=[
                {
                    "Name": topic,
                    "Partitions": [
                        {
                            "PartitionIndex": partition,
                            "CommittedOffset": offset,
                            "CommittedLeaderEpoch": epoch,
                            "CommittedMetadata": metadata,
                        }
                    ],
                }
            ],
        )

    def fetch(partitions=(0,), version=7, group="ocf-g", topic="ocf", **options):
        return ctx.call(
            "OffsetFetch",
            version,
            GroupId=group,
            Topics=None if partitions is None else [{"Name": topic, "PartitionIndexes": list(partitions)}],
            **options,
        )

    def error_of(response):
        return response["Topics"][0]["Partitions"][0]["ErrorCode"]

    ctx.check("nothing committed", fetch((0, 1)))
    ctx.check(
        "unknown group, v8",
        ctx.call(
            "OffsetFetch",
            8,
            Groups=[
                {"GroupId": "ocf-no", "Topics": None},
                {"GroupId": "ocf-no2", "Topics": [{"Name": "ocf", "PartitionIndexes": [0]}]},
            ],
        ),
    )
    ctx.check("unknown group, all topics", fetch(None, group="ocf-no"))
    ctx.check("commit", commit(0, 42, metadata="hello", epoch=3))
    ctx.check("fetch", fetch((0, 1)))
    ctx.check("fetch v2", fetch((0,), 2))
    ctx.check("fetch v5", fetch((0,), 5))
    ctx.check("fetch all", fetch(None))
    ctx.check("fetch all v2", fetch(None, 2))
    ctx.check("fetch all v8", ctx.call("OffsetFetch", 8, Groups=[{"GroupId": "ocf-g", "Topics": None}]))
    ctx.check("fetch none", ctx.call("OffsetFetch", 7, GroupId="ocf-g", Topics=[]))
    ctx.check("fetch an unknown topic", fetch((0,), topic="ocf-none"))
    ctx.check("require stable", fetch((0,), RequireStable=True))
    ctx.check("overwrite with a smaller offset", [error_of(commit(0, 7)), fetch((0,))])
    ctx.check("metadata null", [error_of(commit(0, 8, metadata=None)), fetch((0,))])
    ctx.check("metadata of 4096", error_of(commit(1, 1, metadata="m" * 4096)))
    ctx.check("metadata of 4097", error_of(commit(1, 2, metadata="m" * 4097)))
    ctx.check("offset -1", [error_of(commit(1, -1)), fetch((1,))])
    ctx.check("offset -5", [error_of(commit(1, -5)), fetch((1,))])
    ctx.check("unknown topic", error_of(commit(0, 1, topic="ocf-none")))
    ctx.check("unknown partition", error_of(commit(9, 1)))
    ctx.check("empty group id", error_of(commit(0, 1, group="")))
    ctx.check("fetch with an empty group id", fetch((0,), group=""))
    ctx.check("generation without members", error_of(commit(0, 1, generation=3)))
    ctx.check("member in an empty group", error_of(commit(0, 1, generation=3, member="x")))
    ctx.check("v2 with retention", error_of(commit(2, 5, version=2)))
    ctx.check(
        "v10 by id",
        ctx.call(
            "OffsetCommit",
            10,
            GroupId="ocf-g",
            GenerationIdOrMemberEpoch=-1,
            MemberId="",
            Topics=[
                {
                    "TopicId": topic_id,
                    "Partitions": [{"PartitionIndex": 2, "CommittedOffset": 77, "CommittedMetadata": ""}],
                }
            ],
        ),
    )
    ctx.check(
        "v10 fetch by id",
        ctx.call(
            "OffsetFetch",
            10,
            Groups=[{"GroupId": "ocf-g", "Topics": [{"TopicId": topic_id, "PartitionIndexes": [2, 5]}]}],
        ),
    )
    ctx.check(
        "v10 unknown id",
        error_of(
            ctx.call(
                "OffsetCommit",
                10,
                GroupId="ocf-g",
                GenerationIdOrMemberEpoch=-1,
                MemberId="",
                Topics=[
                    {
                        "TopicId": UNKNOWN_ID,
                        "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1, "CommittedMetadata": ""}],
                    }
                ],
            )
        ),
    )
    ctx.check(
        "v10 fetch unknown id",
        [
            x["ErrorCode"]
            for x in ctx.call(
                "OffsetFetch",
                10,
                Groups=[{"GroupId": "ocf-g", "Topics": [{"TopicId": UNKNOWN_ID, "PartitionIndexes": [0]}]}],
            )["Groups"][0]["Topics"][0]["Partitions"]
        ],
    )
    ctx.check(
        "v9 epoch of a consumer group member on a classic group",
        ctx.call("OffsetFetch", 9, Groups=[{"GroupId": "ocf-g", "MemberId": "x", "MemberEpoch": 3, "Topics": None}])[
            "Groups"
        ][0]["ErrorCode"],
    )
    ctx.check_call("describe a group that only has offsets", "DescribeGroups", 5, Groups=["ocf-g"])
    consumer = ClassicMember(ctx, "ocf-m")
    consumer.join()
    ctx.check("before sync: commit", error_of(consumer.commit("ocf", 1)))
    consumer.sync([(consumer.id, b"x")])
    ctx.check("member commits", error_of(consumer.commit("ocf", 10)))
    ctx.check("wrong generation", error_of(consumer.commit("ocf", 11, generation=consumer.generation + 1)))
    ctx.check("unknown member", error_of(consumer.commit("ocf", 11, member="nobody")))
    ctx.check(
        "no generation while the group has members", error_of(consumer.commit("ocf", 11, generation=-1, member=""))
    )
    ctx.check("no generation, with member id", error_of(consumer.commit("ocf", 11, generation=-1)))
    ctx.check("fetched", fetch((0,), group="ocf-m"))
    ctx.check_call(
        "delete offsets of a live group",
        "OffsetDelete",
        0,
        GroupId="ocf-m",
        Topics=[{"Name": "ocf", "Partitions": [{"PartitionIndex": 0}]}],
    )
    consumer.leave()
    ctx.check("offsets survive the members", fetch((0,), group="ocf-m"))
    ctx.check_call(
        "offset delete",
        "OffsetDelete",
        0,
        GroupId="ocf-g",
        Topics=[{"Name": "ocf", "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 9}]}],
        select=lambda response: [
            response["ErrorCode"],
            sorted(([p["PartitionIndex"], p["ErrorCode"]] for p in response["Topics"][0]["Partitions"])),
        ],
    )
    ctx.check("deleted", fetch((0, 2)))
    ctx.check_call("offset delete, unknown group", "OffsetDelete", 0, GroupId="ocf-nobody", Topics=[])
    ctx.call("DeleteTopics", 5, TopicNames=["ocf"], TimeoutMs=5000)
    ctx.check(
        "topic deletion removes committed offsets",
        ctx.until(lambda: fetch((2,))["Topics"][0]["Partitions"][0]["CommittedOffset"] == -1, 10) is not None,
    )
    ctx.check_call("group delete", "DeleteGroups", 2, GroupsNames=["ocf-m"])
    ctx.check("offsets of a deleted group", fetch((0,), group="ocf-m"))
    ctx.check_call("delete a group with an empty name", "DeleteGroups", 2, GroupsNames=[""])
