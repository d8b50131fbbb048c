"""Creates many consumer groups and MQTT sessions, faster than one command for each would."""

import socket
import struct
from concurrent.futures import ThreadPoolExecutor

from brokers import TIMEOUT, eventually

CONNECTION_COUNT = 32
OFFSET_COMMIT = 8
CONSUMER_GROUP_HEARTBEAT = 68


def string(text):
    return struct.pack(">H", len(text.encode())) + text.encode()


def connect(address):
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), TIMEOUT) as connection:
        return connection.makefile("rwb")


def exchange(stream, request, response_len):
    stream.write(request)
    stream.flush()
    return stream.read(response_len)


def commit_offsets(addresses, commits):
    """Commits each `(group, topic, offset)` for partition 0, with OffsetCommit v2."""

    def commit_at(address, group, topic, offset):
        request = (
            struct.pack(">hhi", OFFSET_COMMIT, 2, 0)
            + string("test")
            + string(group)
            + struct.pack(">i", -1)
            + string("")
            + struct.pack(">qi", -1, 1)
            + string(topic)
            + struct.pack(">iiq", 1, 0, offset)
            + string("")
        )
        with connect(address) as stream:
            (response_len,) = struct.unpack(">i", exchange(stream, struct.pack(">i", len(request)) + request, 4))
            # The error code is last. All brokers but one respond with NOT_COORDINATOR.
            return stream.read(response_len).endswith(b"\0\0")

    def commit(one):
        eventually(f"the commit {one}", lambda: any(commit_at(address, *one) for address in addresses))

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(commit, commits))


def join_consumer_group(addresses, group, member, topic):
    """Joins with ConsumerGroupHeartbeat v1. The member never revokes a partition, and its session lasts 45 s."""

    def compact(text):
        return bytes([len(text) + 1]) + text.encode()

    def join_at(address):
        header = struct.pack(">hhi", CONSUMER_GROUP_HEARTBEAT, 1, 0) + string(member) + b"\0"
        # Epoch 0, no instance id, no rack, the rebalance timeout, and an array of one topic.
        body = compact(group) + compact(member) + struct.pack(">ibbib", 0, 0, 0, 60_000, 2) + compact(topic)
        # No regular expression, no assignor, no owned partitions, no tagged fields.
        request = header + body + bytes([0, 0, 1, 0])
        with connect(address) as stream:
            (response_len,) = struct.unpack(">i", exchange(stream, struct.pack(">i", len(request)) + request, 4))
            # The error code follows the header and the throttle time.
            return stream.read(response_len)[9:11] == b"\0\0"

    eventually(f"{member} joins {group}", lambda: any(map(join_at, addresses)))


def store_sessions(address, sessions):
    """Leaves a stored MQTT 3.1.1 session for each `(client id, topic filter)`."""

    def packet(first_byte, body):
        assert len(body) < 128, "the remaining length must fit in one byte"
        return bytes([first_byte, len(body)]) + body

    def subscribe(client_id, topic_filter):
        with connect(address) as stream:
            connack = exchange(stream, packet(0x10, string("MQTT") + b"\x04\x00\x00\x00" + string(client_id)), 4)
            return (
                connack[3:] == b"\0"
                and exchange(stream, packet(0x82, b"\0\1" + string(topic_filter) + b"\1"), 5)[4:] == b"\1"
            )

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(lambda one: eventually(f"the session {one}", lambda: subscribe(*one)), sessions))
