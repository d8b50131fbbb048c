"""Well-formed requests that no installed client sends: offsets by topic id, and requests with many duplicate
entries, for which neither the response size nor the work may grow with the duplicates."""

import struct
import time

from harness.checks import equal
from harness.kafka.connection import Connection
from harness.kafka.protocol import array, data, header, string

from . import wire
from .hostile import claim, serves, topic_of
from .model import fresh
from .wire import Memory

OFFSET_COMMIT, OFFSET_FETCH, SYNC, DESCRIBE_GROUPS = 8, 9, 14, 15
UNKNOWN_TOPIC_ID = 100
MANY = 400_000


@claim()
def offsets_are_committed_and_fetched_by_topic_id(bootstrap):
    topic, group = topic_of(bootstrap, "by-id"), fresh("by-id")
    metadata = wire.call(bootstrap, "Metadata", 12, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})
    known, unknown = metadata["Topics"][0]["TopicId"], "07070707-0707-0707-0707-070707070707"

    def only_partition(topics, of):
        equal(topics[0]["TopicId"], of, "the id in the response")
        return topics[0]["Partitions"][0]

    def commit(of, offset):
        topics = [{"TopicId": of, "Partitions": [{"CommittedOffset": offset, "CommittedMetadata": "note"}]}]
        response = wire.call(bootstrap, "OffsetCommit", 10, {"GroupId": group, "Topics": topics})
        return only_partition(response["Topics"], of)["ErrorCode"]

    def fetch(of):
        groups = [{"GroupId": group, "Topics": [{"TopicId": of, "PartitionIndexes": [0]}]}]
        partition = only_partition(wire.call(bootstrap, "OffsetFetch", 10, {"Groups": groups})["Groups"][0]["Topics"], of)
        return partition["CommittedOffset"], partition["ErrorCode"]

    equal(commit(known, 42), 0, "error of a commit by id")
    equal(commit(unknown, 1), UNKNOWN_TOPIC_ID, "error of a commit for an unknown id")
    equal(fetch(known), (42, 0), "offset and error")
    equal(fetch(unknown), (-1, UNKNOWN_TOPIC_ID), "offset and error of an unknown id")


@claim()
def a_member_whose_client_id_is_no_text_joins_a_group(bootstrap):
    group = fresh("no-text")
    client = struct.pack(">h", 32767) + b"\xff" * 32767

    def ask(connection, key, version, body):
        connection.send_frame(struct.pack(">hhi", key, version, 1) + client + body)
        return connection.read_frame()[4:]

    with Connection(bootstrap) as connection:
        join = (string(group) + struct.pack(">ii", 10_000, 10_000) + string("") + string("instance")
                + string("consumer") + array([string("range") + data(b"x")]))
        answer = ask(connection, wire.JOIN, 5, join)
        error, generation, name_len = struct.unpack_from(">hih", answer, 4)
        equal((error, generation), (0, 1), "error and generation of the join")
        at = 12 + name_len
        id_len, = struct.unpack_from(">h", answer, at)
        member = answer[at + 2:at + 2 + id_len].decode()
        sync = (string(group) + struct.pack(">i", generation) + string(member) + string("instance")
                + array([string(member) + data(b"all")]))
        equal(struct.unpack_from(">h", ask(connection, SYNC, 3, sync), 4)[0], 0, "error of the sync")
    serves(bootstrap)


def cheaply(bootstrap, what, key, version, body, answer_bytes_max, within_s=10):
    """Sends a request and checks that the response is small and prompt, and that other clients are still served."""
    memory = Memory(bootstrap, 256)
    begun = time.monotonic()
    with Connection(bootstrap, 50) as connection:
        connection.send_frame(header(key, version) + body)
        serves(bootstrap)
        answer = connection.read_frame()[4:]
    took = time.monotonic() - begun
    equal(len(answer) <= answer_bytes_max, True, f"{what}: {len(answer)} bytes are at most {answer_bytes_max}")
    equal(took < within_s, True, f"{what}: {took:.1f} s are less than {within_s}")
    memory.check()


@claim(120)
def what_is_asked_for_again_and_again_costs_little(bootstrap):
    topic, group = topic_of(bootstrap, "again"), fresh("again")
    partition = struct.pack(">iq", 0, 7) + string("m" * 4096)
    commit = (string(group) + struct.pack(">i", -1) + string("") + struct.pack(">q", -1)
              + array([string(topic) + array([partition])]))
    with Connection(bootstrap) as connection:
        connection.call_raw(OFFSET_COMMIT, 2, commit)
    zeros = struct.pack(">i", MANY) + bytes(4 * MANY)
    cheaply(bootstrap, "one committed offset", OFFSET_FETCH, 1, string(group) + array([string(topic) + zeros]), 8_192)
    cheaply(bootstrap, "one group", DESCRIBE_GROUPS, 0, array([string(group)] * MANY), 8_192)
    asked = struct.pack(">i", MANY) + struct.pack(">iqi", 0, 0, 1 << 20) * MANY
    fetch = struct.pack(">iiiib", -1, 500, 1, 1 << 20, 0) + array([string(topic) + asked])
    cheaply(bootstrap, "one partition to fetch", wire.FETCH, 4, fetch, 8_192)
    twice = [struct.pack(">iq", index, -1) for index in range(MANY // 2)] * 2
    offsets = struct.pack(">i", -1) + array([string(topic) + array(twice)])
    cheaply(bootstrap, "partitions that stand twice", wire.LIST_OFFSETS, 1, offsets, 32 * MANY)


@claim()
def assignors_without_number_hold_nobody_up(bootstrap):
    group = fresh("assignors")

    def join(connection, names):
        protocols = [string(name) + data(b"") for name in names]
        connection.send_frame(header(wire.JOIN, 0) + string(group) + struct.pack(">i", 10_000) + string("")
                        + string("consumer") + array(protocols))

    with Connection(bootstrap) as first, Connection(bootstrap) as second:
        join(first, [f"a{number}" for number in range(60_000)])
        join(second, [f"b{number}" for number in range(60_000)])
        serves(bootstrap)
        equal(struct.unpack_from(">h", first.read_frame()[4:])[0], 23, "error of a join with 60,000 assignors")
