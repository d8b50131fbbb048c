"""FindCoordinator and the classic group protocol."""

import time

from ..comparison import duration_class
from ..errors import Error
from . import scenario


class ClassicMember:
    """One classic group member on its own connection."""

    def __init__(
        self,
        ctx,
        group,
        metadata=b"m",
        instance=None,
        protocols=(("range", None),),
        session=10000,
        rebalance=10000,
        kind="consumer",
    ):
        self.ctx, self.group, self.metadata, self.instance, self.session, self.rebalance, self.kind = (
            ctx,
            group,
            metadata,
            instance,
            session,
            rebalance,
            kind,
        )
        self.protocols = [{"Name": n, "Metadata": m if m is not None else metadata} for n, m in protocols]
        self.connection, self.id, self.generation = (ctx.connect(), "", -1)

    def body(self, member=None):
        return dict(
            GroupId=self.group,
            SessionTimeoutMs=self.session,
            RebalanceTimeoutMs=self.rebalance,
            MemberId=self.id if member is None else member,
            GroupInstanceId=self.instance,
            ProtocolType=self.kind,
            Protocols=self.protocols,
        )

    def join(self, version=5, timeout=20):
        response = self.connection.call("JoinGroup", version, self.body(), timeout)
        if response["ErrorCode"] == Error.MEMBER_ID_REQUIRED:
            self.id = response["MemberId"]
            response = self.connection.call("JoinGroup", version, self.body(), timeout)
        if not response["ErrorCode"]:
            self.id, self.generation = (response["MemberId"], response["GenerationId"])
        return response

    def start_join(self, version=5):
        if not self.id and (not self.instance):
            response = self.connection.call("JoinGroup", version, self.body())
            if response["ErrorCode"] == Error.MEMBER_ID_REQUIRED:
                self.id = response["MemberId"]
        self.connection.send("JoinGroup", version, self.body())

    def end_join(self, timeout=20):
        response = self.connection.recv(timeout)
        if not response["ErrorCode"]:
            self.id, self.generation = (response["MemberId"], response["GenerationId"])
        return response

    def sync(
        self, assignment=(), version=5, generation=None, member=None, protocol_type="consumer", protocol_name="range"
    ):
        return self.connection.call(
            "SyncGroup",
            version,
            dict(
                GroupId=self.group,
                GenerationId=self.generation if generation is None else generation,
                MemberId=self.id if member is None else member,
                GroupInstanceId=self.instance,
                ProtocolType=protocol_type,
                ProtocolName=protocol_name,
                Assignments=[{"MemberId": m, "Assignment": a} for m, a in assignment],
            ),
            20,
        )

    def heartbeat(self, generation=None, member=None, version=4, instance=0):
        return self.connection.call(
            "Heartbeat",
            version,
            dict(
                GroupId=self.group,
                GenerationId=self.generation if generation is None else generation,
                MemberId=self.id if member is None else member,
                GroupInstanceId=self.instance if instance == 0 else instance,
            ),
        )["ErrorCode"]

    def leave(self, version=1):
        return self.connection.call(
            "LeaveGroup",
            version,
            dict(
                GroupId=self.group,
                MemberId=self.id,
                Members=[{"MemberId": self.id, "GroupInstanceId": self.instance}] if version >= 3 else [],
            ),
        )

    def commit(self, topic, offset, partition=0, generation=None, member=None, version=7, metadata="", epoch=-1):
        return self.connection.call(
            "OffsetCommit",
            version,
            dict(
                GroupId=self.group,
                GenerationIdOrMemberEpoch=self.generation if generation is None else generation,
                MemberId=self.id if member is None else member,
                GroupInstanceId=self.instance,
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
            ),
        )


def members(response):
    return [[m["MemberId"], m.get("GroupInstanceId"), m["Metadata"]] for m in response["Members"]]


@scenario("single")
def find_coordinator(ctx):
    ctx.check_call("group v0", "FindCoordinator", 0, Key="fc")
    ctx.check_call("empty key v3", "FindCoordinator", 3, Key="", KeyType=0)
    ctx.check_call(
        "key type 2", "FindCoordinator", 3, Key="fc", KeyType=2, select=lambda response: response["ErrorCode"]
    )
    ctx.check_call(
        "key type 7 is rejected",
        "FindCoordinator",
        3,
        Key="fc",
        KeyType=7,
        select=lambda response: response["ErrorCode"] != Error.NONE,
    )
    ctx.check_call("transaction v2", "FindCoordinator", 2, Key="fc", KeyType=1)
    ctx.check_call("several keys v4", "FindCoordinator", 4, CoordinatorKeys=["fc-b", "fc-a", "fc-b"], KeyType=0)
    ctx.check_call("no keys v4", "FindCoordinator", 4, CoordinatorKeys=[], KeyType=0)
    ctx.check_call(
        "empty key v4",
        "FindCoordinator",
        4,
        CoordinatorKeys=[""],
        KeyType=0,
        select=lambda response: [x["ErrorCode"] for x in response["Coordinators"]],
    )


@scenario("single")
def group_single(ctx):
    ctx.coordinator("gs")
    member = ClassicMember(ctx, "gs")
    response = member.connection.call("JoinGroup", 5, member.body())
    ctx.check(
        "first join gives an id",
        [
            response["ErrorCode"],
            response["GenerationId"],
            response["MemberId"] != "",
            response["Leader"],
            len(response["Members"]),
            response["ProtocolName"],
        ],
    )
    ctx.check("the id begins with the client id", response["MemberId"].startswith("conformance-"))
    member.id = response["MemberId"]
    response = member.join()
    ctx.check("second join", response)
    ctx.check("heartbeat before sync", member.heartbeat())
    ctx.check("sync of the leader", member.sync([(member.id, b"mine")]))
    ctx.check("heartbeat", member.heartbeat())
    ctx.check("sync again", member.sync([]))
    ctx.check("sync with another assignment changes nothing", member.sync([(member.id, b"other")]))
    ctx.check("heartbeat with a higher generation", member.heartbeat(member.generation + 1))
    ctx.check("heartbeat with a lower generation", member.heartbeat(member.generation - 1))
    ctx.check("heartbeat of an unknown member", member.heartbeat(member="nobody"))
    ctx.check("heartbeat of an empty member", member.heartbeat(member=""))
    ctx.check("sync with a wrong generation", member.sync([], generation=member.generation + 1)["ErrorCode"])
    ctx.check("sync of an unknown member", member.sync([], member="nobody")["ErrorCode"])
    ctx.check("sync with another protocol", member.sync([], protocol_name="other")["ErrorCode"])
    ctx.check("sync with another protocol type", member.sync([], protocol_type="connect")["ErrorCode"])
    ctx.check("join of an unknown member", member.connection.call("JoinGroup", 5, member.body("nobody"))["ErrorCode"])
    ctx.check_call("describe", "DescribeGroups", 5, Groups=["gs"])
    ctx.check_call(
        "list", "ListGroups", 5, select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "gs"]
    )
    ctx.check_call("delete a live group", "DeleteGroups", 2, GroupsNames=["gs"])
    g = member.generation
    response = member.join()
    ctx.check(
        "leader rejoins: generation grows",
        [response["ErrorCode"], response["GenerationId"] - g, len(response["Members"])],
    )
    member.sync([(member.id, b"2")])
    ctx.check("leave", member.leave())
    ctx.check("leave again", member.leave())
    ctx.check("heartbeat after leave", member.heartbeat())
    ctx.check_call("describe empty", "DescribeGroups", 5, Groups=["gs"])
    ctx.check_call(
        "list empty",
        "ListGroups",
        5,
        StatesFilter=["Empty"],
        select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "gs"],
    )
    ctx.check_call(
        "list by another state",
        "ListGroups",
        5,
        StatesFilter=["Stable"],
        select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "gs"],
    )
    ctx.check_call(
        "list by type classic",
        "ListGroups",
        5,
        TypesFilter=["classic"],
        select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "gs"],
    )
    ctx.check_call(
        "list by type consumer",
        "ListGroups",
        5,
        TypesFilter=["consumer"],
        select=lambda response: [g for g in response["Groups"] if g["GroupId"] == "gs"],
    )
    ctx.check_call("list by unknown state", "ListGroups", 4, StatesFilter=["Nonsense"])
    ctx.check_call(
        "delete",
        "DeleteGroups",
        2,
        GroupsNames=["gs", "gs-none"],
        select=lambda response: sorted(([x["GroupId"], x["ErrorCode"]] for x in response["Results"])),
    )
    ctx.check_call("describe after delete v5", "DescribeGroups", 5, Groups=["gs"])
    ctx.check_call("describe after delete v6", "DescribeGroups", 6, Groups=["gs"])
    ctx.check_call("describe after delete v0", "DescribeGroups", 0, Groups=["gs"])


@scenario("single")
def group_rejected(ctx):
    ctx.coordinator("gr")
    for label, options, version in (
        ("session below the minimum", dict(session=5999), 5),
        ("session above the maximum", dict(session=1800001), 5),
        ("no protocols", dict(protocols=()), 5),
        ("empty protocol type", dict(kind=""), 5),
        ("empty protocol name", dict(protocols=[("", None)]), 5),
    ):
        member = ClassicMember(ctx, "gr", **options)
        response = member.connection.call("JoinGroup", version, member.body())
        if response["ErrorCode"] == Error.MEMBER_ID_REQUIRED:
            member.id = response["MemberId"]
            response = member.connection.call("JoinGroup", version, member.body())
        ctx.check(label, [response["ErrorCode"], response["GenerationId"]])
    member = ClassicMember(ctx, "")
    ctx.check("empty group: join", member.connection.call("JoinGroup", 5, member.body())["ErrorCode"])
    ctx.check("empty group: heartbeat", member.heartbeat(1, "x"))
    ctx.check("empty group: sync", member.sync([], generation=1, member="x")["ErrorCode"])
    ctx.check("empty group: leave", member.leave()["ErrorCode"])
    member = ClassicMember(ctx, "gr-none")
    ctx.check("unknown group: heartbeat", member.heartbeat(1, "x"))
    ctx.check("unknown group: sync", member.sync([], generation=1, member="x")["ErrorCode"])
    member.id = "x"
    ctx.check("unknown group: leave", member.leave()["ErrorCode"])
    ctx.check("unknown group: leave v3", member.leave(3))
    ctx.check(
        "unknown group: join with a member id", member.connection.call("JoinGroup", 5, member.body())["ErrorCode"]
    )
    ctx.check_call("unknown group: delete", "DeleteGroups", 2, GroupsNames=["gr-none"])
    a = ClassicMember(ctx, "gr2", protocols=[("range", b"r"), ("rr", b"q")])
    a.join()
    a.sync([(a.id, b"")])
    b = ClassicMember(ctx, "gr2", protocols=[("sticky", b"s")])
    ctx.check("no common protocol", b.join()["ErrorCode"])
    b = ClassicMember(ctx, "gr2", kind="connect")
    ctx.check("other protocol type", b.join()["ErrorCode"])
    connection = ctx.connect()
    for version in (0, 3):
        response = connection.call("JoinGroup", version, ClassicMember(ctx, f"gr-v{version}").body())
        ctx.check(
            f"v{version} joins without an id at once",
            [
                response["ErrorCode"],
                response["GenerationId"],
                response["MemberId"] == response["Leader"],
                members(response)[0][2],
            ],
        )


@scenario("single", has_deadline=True)
def group_two_members(ctx):
    ctx.create_topic("g2-x")
    ctx.coordinator("g2")
    a, b = (
        ClassicMember(ctx, "g2", b"A", protocols=[("range", b"A"), ("rr", b"A2")]),
        ClassicMember(ctx, "g2", b"B", protocols=[("rr", b"B2"), ("range", b"B")]),
    )
    a.join()
    a.sync([(a.id, b"all")])
    b.start_join()
    ctx.check(
        "heartbeat during the rebalance", ctx.until(lambda: a.heartbeat() == Error.REBALANCE_IN_PROGRESS, 5) is not None
    )
    ctx.check("commit during the rebalance", a.commit("g2-x", 1)["Topics"][0]["Partitions"][0]["ErrorCode"])
    ctx.check("sync during the rebalance", a.sync([])["ErrorCode"])
    a.start_join()
    joined_a, joined_b = (a.end_join(), b.end_join())
    ctx.check("generation", [joined_a["GenerationId"], joined_b["GenerationId"]])
    ctx.check("the old leader stays", [joined_a["Leader"] == a.id, joined_b["Leader"] == a.id])
    ctx.check("only the leader sees members", [sorted((x[2] for x in members(joined_a))), members(joined_b)])
    ctx.check("common protocol", [joined_a["ProtocolName"], joined_b["ProtocolName"]])
    ctx.check("commit between join and sync", a.commit("g2-x", 1)["Topics"][0]["Partitions"][0]["ErrorCode"])
    ctx.check_call(
        "describe between join and sync",
        "DescribeGroups",
        5,
        Groups=["g2"],
        select=lambda response: [
            response["Groups"][0]["GroupState"],
            response["Groups"][0]["ProtocolType"],
            response["Groups"][0]["ProtocolData"],
            len(response["Groups"][0]["Members"]),
        ],
    )
    b.connection.send(
        "SyncGroup",
        5,
        dict(
            GroupId="g2",
            GenerationId=b.generation,
            MemberId=b.id,
            ProtocolType="consumer",
            ProtocolName=joined_b["ProtocolName"],
            Assignments=[],
        ),
    )
    time.sleep(0.2)
    synced_a = a.sync([(a.id, b"for a"), (b.id, b"for b")], protocol_name=joined_a["ProtocolName"])
    synced_b = b.connection.recv()
    ctx.check("assignments", [synced_a, synced_b])
    ctx.check("both are alive", [a.heartbeat(), b.heartbeat()])
    ctx.check_call(
        "describe stable",
        "DescribeGroups",
        5,
        Groups=["g2"],
        select=lambda response: [
            response["Groups"][0]["GroupState"],
            response["Groups"][0]["ProtocolData"],
            sorted(
                ([m["ClientId"], m["MemberMetadata"], m["MemberAssignment"]] for m in response["Groups"][0]["Members"])
            ),
        ],
    )
    g = a.generation
    b.leave()
    ctx.check(
        "after one leaves the other must rejoin",
        ctx.until(lambda: a.heartbeat() == Error.REBALANCE_IN_PROGRESS, 5) is not None,
    )
    response = a.join()
    ctx.check("alone again", [response["ErrorCode"], response["GenerationId"] - g, len(response["Members"])])
    ctx.check("old generation of the left member", b.heartbeat())
    a.sync([(a.id, b"x")])
    b2 = ClassicMember(ctx, "g2", b"B")
    b2.start_join()
    ctx.until(lambda: a.heartbeat() == Error.REBALANCE_IN_PROGRESS, 5)
    started = time.time()
    a.leave()
    response = b2.end_join()
    ctx.check(
        "leader leaves during a rebalance",
        [
            response["ErrorCode"],
            response["Leader"] == b2.id,
            len(response["Members"]),
            duration_class(time.time() - started, 6),
        ],
    )
