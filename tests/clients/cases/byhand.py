"""Well-formed requests that no installed client sends: offsets by topic id, and requests with many duplicate
entries, for which neither the response size nor the work may grow with the duplicates."""

import struct
import time

from . import wire
from .hostile import claim, serves, topic_of
from .model import equal, fresh
from .wire import Connection, Memory, array, data, string

OFFSET_COMMIT, OFFSET_FETCH, SYNC, DESCRIBE_GROUPS = 8, 9, 14, 15
UNKNOWN_TOPIC_ID = 100
MANY = 400_000


def compact(items):
    """Encodes a compact array, or a compact string if `items` is bytes."""
    count, out = len(items) + 1, bytearray()
    while count > 0x7F:
        out.append((count & 0x7F) | 0x80)
        count >>= 7
    return bytes(out) + bytes([count]) + (items if isinstance(items, bytes) else b"".join(items))


def topic_id(bootstrap, topic):
    name = topic.encode()
    with Connection(bootstrap) as connection:
        asked = compact([bytes(16) + compact(name) + b"\0"])
        answer = connection.ask(wire.METADATA, 12, b"\0" + asked + b"\0\0\0")
    at = answer.index(name) + len(name)
    return answer[at:at + 16]


@claim()
def offsets_are_committed_and_fetched_by_topic_id(bootstrap):
    topic, group = topic_of(bootstrap, "by-id"), fresh("by-id").encode()
    known, unknown = topic_id(bootstrap, topic), b"\7" * 16

    def commit(of, offset):
        partition = struct.pack(">iqi", 0, offset, -1) + compact(b"note") + b"\0"
        topics = compact([of + compact([partition]) + b"\0"])
        body = b"\0" + compact(group) + struct.pack(">i", -1) + compact(b"") + b"\0" + topics + b"\0"
        with Connection(bootstrap) as connection:
            answer = connection.ask(OFFSET_COMMIT, 10, body)
        equal(answer[6:22], of, "the id in the response")
        return struct.unpack_from(">h", answer, 27)[0]

    def fetch(of):
        asked = compact([of + compact([struct.pack(">i", 0)]) + b"\0"])
        body = b"\0" + compact([compact(group) + b"\0" + struct.pack(">i", -1) + asked + b"\0"]) + b"\0\0"
        with Connection(bootstrap) as connection:
            answer = connection.ask(OFFSET_FETCH, 10, body)
        at = answer.index(of) + 16 + 1 + 4
        offset, _epoch, note = struct.unpack_from(">qib", answer, at)
        return offset, struct.unpack_from(">h", answer, at + 13 + note - 1)[0]

    equal(commit(known, 42), 0, "error of a commit by id")
    equal(commit(unknown, 1), UNKNOWN_TOPIC_ID, "error of a commit for an unknown id")
    equal(fetch(known), (42, 0), "offset and error")
    equal(fetch(unknown), (-1, UNKNOWN_TOPIC_ID), "offset and error of an unknown id")


@claim()
def a_member_whose_client_id_is_no_text_joins_a_group(bootstrap):
    group = fresh("no-text")
    client = struct.pack(">h", 32767) + b"\xff" * 32767

    def ask(connection, key, version, body):
        connection.send(struct.pack(">hhi", key, version, 1) + client + body)
        return connection.receive()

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
        connection.send(wire.header(key, version) + body)
        serves(bootstrap)
        answer = connection.receive()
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
        connection.ask(OFFSET_COMMIT, 2, commit)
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
        connection.send(wire.header(wire.JOIN, 0) + string(group) + struct.pack(">i", 10_000) + string("")
                        + string("consumer") + array(protocols))

    with Connection(bootstrap) as first, Connection(bootstrap) as second:
        join(first, [f"a{number}" for number in range(60_000)])
        join(second, [f"b{number}" for number in range(60_000)])
        serves(bootstrap)
        equal(struct.unpack_from(">h", first.receive())[0], 23, "error of a join with 60,000 assignors")
