"""Creates many consumer groups and MQTT sessions, faster than one command for each would."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

from harness.browser import TIMEOUT
from harness.checks import eventually
from harness.kafka.connection import Connection
from harness.mqtt.raw import Closed, Raw

CONNECTION_COUNT = 32


def call_coordinator(addresses, api, version, body, error_of, client="test"):
    """Sends a request until a broker accepts it. All but one respond with NOT_COORDINATOR."""

    def is_accepted(address):
        with Connection(address, TIMEOUT) as connection:
            connection.send(api, version, body, client)
            return not error_of(connection.recv())

    eventually(lambda: any(map(is_accepted, addresses)), f"{api} {body}", TIMEOUT)


def commit_offsets(addresses, commits):
    """Commits each `(group, topic, offset)` for partition 0."""

    def commit(group, topic, offset):
        body = {"GroupId": group, "Topics": [{"Name": topic, "Partitions": [{"CommittedOffset": offset}]}]}
        call_coordinator(addresses, "OffsetCommit", 2, body, lambda response: response["Topics"][0]["Partitions"][0]["ErrorCode"])

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(commit, *zip(*commits)))


def join_consumer_group(addresses, group, member, topic):
    """The member never revokes a partition, and its session lasts 45 s."""
    body = {"GroupId": group, "MemberId": member, "RebalanceTimeoutMs": 60_000, "SubscribedTopicNames": [topic],
            "TopicPartitions": []}
    call_coordinator(addresses, "ConsumerGroupHeartbeat", 1, body, lambda response: response["ErrorCode"], client=member)


def store_sessions(address, sessions):
    """Leaves a stored MQTT 3.1.1 session for each `(client id, topic filter)`."""

    def subscribe(client_id, topic_filter):
        client = Raw(address, 4)
        with client.socket, contextlib.suppress(Closed):
            client.socket.settimeout(TIMEOUT)
            return client.connect(client_id, clean=False) == 0 and client.subscribe(topic_filter) == [1]

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(lambda one: eventually(lambda: subscribe(*one), f"the session {one}", TIMEOUT), sessions))
