"""The state that Kafka clients make the broker keep: groups, offsets, producers and partitions."""

import pytest

from clients.cases.security.brokers import ADMIN
from harness.checks import equal
from harness.kafka import record_batch
from harness.mqtt.raw import Closed
from harness.mqtt.wire import Message

from .world import GREEDY, OTHER, World, produce, state_limit

INVALID_COMMIT_OFFSET_SIZE, POLICY_VIOLATION, INVALID_PRODUCER_ID_MAPPING, GROUP_MAX_SIZE_REACHED = 28, 44, 49, 81
MESSAGES = "mqtt.messages"


def join(session, group, size):
    return session.call("JoinGroup", 3, GroupId=group, SessionTimeoutMs=1_800_000, RebalanceTimeoutMs=1_800_000,
                        ProtocolType="test", Protocols=[{"Name": "range", "Metadata": bytes(size)}])["ErrorCode"]


def new_producer(session):
    return session.call("InitProducerId", 1, TransactionalId=None)["ProducerId"]


def produce_as(session, topic, producer, sequence=0):
    batch = record_batch.batch([record_batch.record()], producer_id=producer, epoch=0, sequence=sequence)
    return produce(session, topic, batch)["ErrorCode"]


def end_offset(session, topic):
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]
    return session.call("ListOffsets", 1, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"][0]["Offset"]


def test_members_of_a_deleted_user_fill_the_group_coordinators(launcher):
    world = World(launcher, state_limit(32 << 10))
    world.acls.allow(GREEDY, "READ", f"group:{GREEDY}*")
    with world.others_succeed(80), world.kafka() as session, world.kafka(ADMIN) as admin:
        for size in (4_000_000, 250_000, 15_000, 0):
            # The last digit makes the groups rotate over the four coordinators.
            codes = [join(session, f"{GREEDY}-{size}-{turn}-{digit}", size) for turn in range(6) for digit in range(4)]
            equal(codes[-4:], [GROUP_MAX_SIZE_REACHED] * 4, f"error codes of the last joins with {size} bytes")
        deleted = admin.call("AlterUserScramCredentials", 0, Deletions=[{"Name": GREEDY, "Mechanism": 1}])
        equal(deleted["Results"][0]["ErrorCode"], 0, "error code of the deletion")
    world.expect_named("group_member_bytes")


@pytest.mark.parametrize("kind", ["group_offset_bytes", "transactional_id_bytes"])
def test_offsets_and_transactional_ids(launcher, kind):
    world = World(launcher, state_limit(2_000))
    world.acls.allow(GREEDY, "ALL", f"group:{GREEDY}*", f"topic:{OTHER}", f"transaction:{GREEDY}*")
    offsets = [{"Name": OTHER, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]

    def commit(session, group):
        return session.call("OffsetCommit", 5, GroupId=group, Topics=offsets)["Topics"][0]["Partitions"][0]["ErrorCode"]

    def init(session, name):
        return session.call("InitProducerId", 1, TransactionalId=name, TransactionTimeoutMs=1_000)["ErrorCode"]

    with world.others_succeed(50), world.kafka() as session, world.kafka(ADMIN) as admin:
        request, error = (commit, INVALID_COMMIT_OFFSET_SIZE) if kind == "group_offset_bytes" else (init, POLICY_VIOLATION)
        codes = [request(session, f"{GREEDY}-{number}") for number in range(2_000)]
        equal(codes[-4:], [error] * 4, "error codes for new entries")
        equal([request(session, f"{GREEDY}-0"), request(admin, "new")], [0, 0], "an update, and the entry of another user")
    world.expect_named(kind)


def test_a_flood_of_producer_ids_still_counts_after_a_restart(launcher):
    world = World(launcher, state_limit(1_000), faults=True)
    world.acls.allow(GREEDY, "WRITE", f"topic:{OTHER}", "mqtt:#")
    world.mqtt(GREEDY, clean=False, session_expiry=600)[0].disconnect()
    with world.others_succeed(50), world.kafka() as session:
        first = new_producer(session)
        equal({produce_as(session, OTHER, first + number) for number in range(2_000)}, {0, POLICY_VIOLATION}, "error codes")
    world.cluster.stop()
    world.cluster.start()
    with world.kafka() as session, world.kafka(OTHER) as other:
        equal(produce_as(other, OTHER, new_producer(other)), 0, "a new producer of the other user")
        device, _ = world.mqtt(GREEDY, clean=False, session_expiry=600)
        # The connections that have ended have left a little room.
        codes = [produce_as(session, OTHER, new_producer(session)) for _ in range(100)]
        equal(codes[-1], POLICY_VIOLATION, "a new producer")
        equal(produce_as(session, OTHER, first, 1), 0, "an existing producer")
    with world.kafka(ADMIN) as admin, world.kafka():
        before = end_offset(admin, MESSAGES)
        world.mqtt(OTHER, OTHER, clean=False, session_expiry=60)[0].publish(Message(f"{OTHER}/a", b"", 2))
        with pytest.raises(Closed, match="0x97"):
            device.publish(Message("a", b"", 2))
        equal(end_offset(admin, MESSAGES), before + 1, "the log end after the QoS 2 publishes of two new sessions")
    world.expect_named("producer_state_bytes")


def test_five_batches_under_the_producer_id_of_the_broker_hide_no_publish(launcher):
    world = World(launcher)
    client, _ = world.mqtt(OTHER, OTHER)
    client.publish(Message(f"{OTHER}/a", b"first", 1))
    with world.kafka(ADMIN) as admin:
        topics = [{"Name": MESSAGES, "PartitionIndexes": [0]}]
        [writer] = admin.call("DescribeProducers", 0, Topics=topics)["Topics"][0]["Partitions"][0]["ActiveProducers"]
        codes = [produce_as(admin, MESSAGES, writer["ProducerId"], sequence) for sequence in range(1, 6)]
        marked = admin.call("WriteTxnMarkers", 1, Markers=[{"ProducerId": writer["ProducerId"], "ProducerEpoch": 9, "Topics": topics}])
        codes.append(marked["Markers"][0]["Topics"][0]["Partitions"][0]["ErrorCode"])
        equal(codes, [INVALID_PRODUCER_ID_MAPPING] * 6, "error codes of the batches and the marker")
        for _ in range(5):
            client.publish(Message(f"{OTHER}/a", b"next", 1))
        equal(end_offset(admin, MESSAGES), 6, "the number of stored publishes")


def test_a_user_cannot_write_with_the_producer_id_of_another(launcher):
    world = World(launcher)
    world.acls.allow(GREEDY, "WRITE", f"topic:{OTHER}")
    with world.kafka() as session, world.kafka(OTHER) as other:
        producer = new_producer(other)
        equal(produce_as(session, OTHER, producer), INVALID_PRODUCER_ID_MAPPING, "error code for the other user's id")
        equal((produce_as(other, OTHER, producer), end_offset(other, OTHER)), (0, 1), "error code and log end for the owner")


def test_partitions_are_left_for_internal_topics_and_other_users(launcher):
    world = World(launcher, faults=True)
    world.cluster.stop()
    world.broker.variables["HIGHWATER_MAX_MAP_COUNT"] = "500"
    world.cluster.start()
    world.acls.allow(GREEDY, "ALL", f"topic:{GREEDY}*")
    for power in reversed(range(9)):
        world.create_topic(f"{GREEDY}-{power}", GREEDY, partitions=1 << power)
    equal(world.create_topic(GREEDY, GREEDY), POLICY_VIOLATION, "error code for one more partition")
    world.other_succeeds()
    equal(world.create_topic(f"{OTHER}-new", OTHER), 0, "error code for the other user")
    world.expect_named("broker_replicas")
