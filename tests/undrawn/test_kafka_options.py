"""Fields of Kafka's requests that neither the simulator nor the conformance suite sends."""

import pytest

from conformance.context import Context
from conformance.errors import Error
from conformance.scenarios import share_member
from conformance.scenarios.transactional_producer import TransactionalProducer
from harness.checks import equal, eventually
from harness.kafka.record_batch import record

SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


def start(launcher, settings=None):
    ctx = Context("undrawn", launcher.cluster(1, SETTINGS | (settings or {})).start(), {})
    ctx.create_topic("t", 2)
    ctx.await_coordinators()
    return ctx


def committed(ctx, field):
    topics = ctx.call("OffsetFetch", 7, GroupId="g", Topics=None)["Topics"]
    return {partition["PartitionIndex"]: partition[field] for topic in topics for partition in topic["Partitions"]}


def test_an_offset_expires_after_the_retention_time_of_its_commit(launcher):
    # The coordinator looks for expired offsets four times in this period.
    ctx = start(launcher, {"offsets.retention.minutes": 1})
    for index, retention_ms in enumerate((-1, 500)):
        topics = [{"Name": "t", "Partitions": [{"PartitionIndex": index, "CommittedOffset": 5}]}]
        response = ctx.call("OffsetCommit", 4, GroupId="g", RetentionTimeMs=retention_ms, Topics=topics)
        equal(response["Topics"][0]["Partitions"][0]["ErrorCode"], 0, "the commit")
    eventually(lambda: committed(ctx, "CommittedOffset") == {0: 5}, "the expiry of one offset", 50)


def test_a_transactional_offset_keeps_its_leader_epoch(launcher):
    ctx = start(launcher)
    producer = TransactionalProducer(ctx, "p", v2=True)
    topics = [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 5, "CommittedLeaderEpoch": 3}]}]
    ctx.call("TxnOffsetCommit", 5, GroupId="g", TransactionalId="p", ProducerId=producer.producer_id, ProducerEpoch=producer.epoch, Topics=topics)
    assert not producer.end()["ErrorCode"] and producer.settled()
    eventually(lambda: committed(ctx, "CommittedLeaderEpoch") == {0: 3}, "the leader epoch")


def test_transactions_are_listed_by_state_producer_id_and_duration(launcher):
    ctx = start(launcher)
    idle, busy = TransactionalProducer(ctx, "idle"), TransactionalProducer(ctx, "busy")
    busy.add(("t", 0))

    def listed(**filters):
        return [it["TransactionalId"] for it in ctx.call("ListTransactions", 1, **filters)["TransactionStates"]]

    equal(listed(StateFilters=["Ongoing"]), ["busy"], "by state")
    equal(listed(ProducerIdFilters=[idle.producer_id]), ["idle"], "by producer id")
    eventually(lambda: listed(StateFilters=["Ongoing"], DurationFilter=100) == ["busy"], "a transaction older than 100 ms")
    equal(listed(StateFilters=["Ongoing"], DurationFilter=3_600_000), [], "older than an hour")


def test_a_client_that_names_a_replica_in_its_replica_state_gets_no_records(launcher):
    ctx = start(launcher)
    ctx.produce("t", [record(b"a")])
    fetched = ctx.fetch("t", version=15, ReplicaState={"ReplicaId": 1, "ReplicaEpoch": 1})
    assert fetched["ErrorCode"] == Error.NOT_LEADER_OR_FOLLOWER and not fetched["Records"], fetched


@pytest.mark.parametrize("kind", ["Consumer", "Share"])
def test_a_member_is_described_with_its_rack(launcher, kind):
    ctx = start(launcher)
    join = {"GroupId": "g", "MemberId": "m", "MemberEpoch": 0, "RackId": "r1", "SubscribedTopicNames": ["t"]}
    own = {"RebalanceTimeoutMs": 60_000, "TopicPartitions": []} if kind == "Consumer" else {}
    equal(ctx.call(f"{kind}GroupHeartbeat", 1, **join, **own)["ErrorCode"], 0, "the heartbeat")
    [group] = ctx.call(f"{kind}GroupDescribe", 1, GroupIds=["g"])["Groups"]
    equal([member["RackId"] for member in group["Members"]], ["r1"], "the racks")


def test_an_update_that_allows_a_downgrade_does_not_raise_the_level(launcher):
    ctx = start(launcher, {"initial.cluster.level": 2})

    def level_after(allows_downgrade):
        update = {"Feature": "highwater.version", "MaxVersionLevel": 3, "AllowDowngrade": allows_downgrade}
        ctx.call("UpdateFeatures", 0, FeatureUpdates=[update])
        return ctx.cluster.command("cluster", "upgrade", "status", "-b", ctx.cluster.bootstrap)["level"]

    equal([level_after(True), level_after(False)], [2, 3], "the levels")


@pytest.mark.parametrize("api", ["ShareFetch", "ShareAcknowledge"])
def test_a_record_that_is_acknowledged_as_a_gap_is_not_delivered_again(launcher, api):
    ctx = start(launcher, {"group.share.release.backoff.ms": 0})
    share_member.fill(ctx, "jobs", 2)
    member = share_member.join(ctx, "jobs")
    member.take("jobs")
    acks = [(0, 1, [share_member.GAP, share_member.RELEASE])]
    if api == "ShareAcknowledge":
        equal(member.ack("jobs", acks), [0, [0]], "the errors")
    _, [partition] = member.fetch("jobs", acks=acks if api == "ShareFetch" else ())
    equal(partition["Acquired"] or member.take("jobs")[1][0]["Acquired"], [[1, 1, 2]], "the acquired records")


def test_alter_configs_changes_nothing_if_it_only_validates(launcher):
    ctx, topic = start(launcher), {"ResourceType": 2, "ResourceName": "t"}
    for value, error in [("5000", 0), ("soon", Error.INVALID_CONFIG)]:
        resources = [topic | {"Configs": [{"Name": "retention.ms", "Value": value}]}]
        equal(ctx.call("AlterConfigs", 2, Resources=resources, ValidateOnly=True)["Responses"][0]["ErrorCode"], error, value)
    [config] = ctx.call("DescribeConfigs", 4, Resources=[topic | {"ConfigurationKeys": ["retention.ms"]}])["Results"][0]["Configs"]
    equal(config["Value"], "-1", "retention.ms")
