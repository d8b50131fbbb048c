"""The members of a share group on `mqtt.messages`.

They use the raw codec, because a client library hides when a record was fetched, and from which leader.
"""

import contextlib
import random
import time
import uuid

from conformance.errors import Error
from harness.kafka import record_batch
from harness.kafka.connection import Closed, Connection

from .book import Broken
from .mqtt import TIMEOUT_S
from .mqtt_book import TOPIC
from .share_book import Delivery

GROUP = "workers"
ACCEPT, RELEASE = 1, 2
# No worker accepts the records at multiples of this offset, so they reach the delivery limit.
POISON_INTERVAL = 50
# Short, so that the locks of a stalled worker expire during the run.
LOCK_S = 2
RETRY_S = 0.1
# After these errors an acknowledgement has certainly not taken effect.
REJECTED = {Error.INVALID_RECORD_STATE, Error.SHARE_SESSION_NOT_FOUND}
RETRIABLE = REJECTED | {Error.NOT_LEADER_OR_FOLLOWER, Error.LEADER_NOT_AVAILABLE, Error.FENCED_LEADER_EPOCH, Error.REQUEST_TIMED_OUT,
                        Error.UNKNOWN_TOPIC_OR_PARTITION, Error.UNKNOWN_TOPIC_ID, Error.NOT_COORDINATOR,
                        Error.COORDINATOR_NOT_AVAILABLE, Error.COORDINATOR_LOAD_IN_PROGRESS}


class Retry(Exception):
    """A response has an error that a fault can cause."""


def check_errors(*codes):
    for code in filter(None, codes):
        raise Retry if code in RETRIABLE else Broken(f"unexpected error {Error(code).name}")


class Brokers:
    """Sends single requests to a cluster. Each method may raise `Closed` or `Retry`."""

    def __init__(self, nodes):
        self.addresses = {node: broker.bootstrap for node, broker in nodes.brokers.items()}

    def connect(self, node=None):
        return Connection(self.addresses[node or random.choice(list(self.addresses))], TIMEOUT_S)

    def call(self, api, version, node=None, **body):
        with self.connect(node) as connection:
            return connection.call(api, version, body)

    def coordinator(self):
        response = self.call("FindCoordinator", 3, Key=GROUP)
        check_errors(response["ErrorCode"])
        return response["NodeId"]

    def leader(self):
        """Returns the leader and its epoch."""
        (topic,) = self.call("Metadata", 12, Topics=[{"Name": TOPIC}], AllowAutoTopicCreation=False)["Topics"]
        check_errors(topic["ErrorCode"], *(one["ErrorCode"] for one in topic["Partitions"]))
        return topic["Partitions"][0]["LeaderId"], topic["Partitions"][0]["LeaderEpoch"]

    def progress(self):
        """Returns the group's start offset and lag."""
        groups = [{"GroupId": GROUP, "Topics": [{"TopicName": TOPIC, "Partitions": [0]}]}]
        (group,) = self.call("DescribeShareGroupOffsets", 1, self.coordinator(), Groups=groups)["Groups"]
        check_errors(group["ErrorCode"])
        (partition,) = group["Topics"][0]["Partitions"]
        check_errors(partition["ErrorCode"])
        return partition["StartOffset"], partition["Lag"]


def attempt(action):
    """Returns the result of `action()`, or None if it should be repeated."""
    with contextlib.suppress(Closed, Retry):
        return action()
    return None


class Worker:
    """Accepts most records and releases some. Occasionally it stalls beyond its locks, or drops its connection."""

    def __init__(self, brokers, load, chance):
        self.brokers, self.load, self.chance = brokers, load, chance
        self.identity = {"GroupId": GROUP, "MemberId": str(uuid.uuid4())}
        self.member_epoch, self.next_heartbeat, self.topic_id = 0, 0, None
        self.deliveries = []

    def run(self):
        while not self.load.end.wait(RETRY_S):
            attempt(self.heartbeat)
            if self.topic_id:
                attempt(self.run_session)

    def heartbeat(self):
        if time.monotonic() < self.next_heartbeat:
            return
        self.next_heartbeat = time.monotonic() + 1
        response = self.brokers.call("ShareGroupHeartbeat", 1, self.brokers.coordinator(), **self.identity,
                                     MemberEpoch=self.member_epoch, SubscribedTopicNames=[TOPIC])
        if response["ErrorCode"] in (Error.UNKNOWN_MEMBER_ID, Error.FENCED_MEMBER_EPOCH):
            self.member_epoch = 0
            return
        check_errors(response["ErrorCode"])
        self.member_epoch = response["MemberEpoch"]
        if response["Assignment"] is not None:
            self.topic_id = next((topic["TopicId"] for topic in response["Assignment"]["TopicPartitions"]), None)

    def run_session(self):
        leader, leader_epoch = self.brokers.leader()
        with self.brokers.connect(leader) as connection:
            session = Session(connection, self.identity, self.topic_id)
            while not self.load.end.is_set():
                attempt(self.heartbeat)
                deliveries = self.fetch(session, leader_epoch)
                self.deliveries += deliveries
                if deliveries:
                    if self.chance.random() < 0.01:
                        return
                    time.sleep(1.5 * LOCK_S if self.chance.random() < 0.01 else self.chance.uniform(0, 0.05))
                    self.acknowledge(session, deliveries)

    def fetch(self, session, leader_epoch):
        requested, deliveries = time.monotonic(), []
        errors, partitions = session.call("ShareFetch", MaxWaitMs=500, MinBytes=1, MaxBytes=1 << 20, MaxRecords=10, BatchSize=10,
                                          ShareAcquireMode=self.chance.randrange(2))
        check_errors(*errors)
        for partition in partitions:
            payloads = {one["Offset"]: one["Value"] for batch in record_batch.parse(partition["Records"]) for one in batch["Records"]}
            deliveries += [Delivery(offset, payloads[offset], one["DeliveryCount"], leader_epoch, requested)
                           for one in partition["AcquiredRecords"] for offset in range(one["FirstOffset"], one["LastOffset"] + 1)]
        return deliveries

    def acknowledge(self, session, deliveries):
        for one in deliveries:
            one.may_be_accepted = one.offset % POISON_INTERVAL > 0 and self.chance.random() < 0.9
        errors, _ = session.call("ShareAcknowledge", [
            {"FirstOffset": one.offset, "LastOffset": one.offset, "AcknowledgeTypes": [ACCEPT if one.may_be_accepted else RELEASE]}
            for one in deliveries])
        for one in deliveries:
            one.may_be_accepted &= REJECTED.isdisjoint(errors)
            if one.may_be_accepted and not any(errors):
                one.accepted = time.monotonic()
        check_errors(*errors)
        self.load.pauses.acked(TOPIC, 0)


class Session:
    """A share session with one partition."""

    def __init__(self, connection, identity, topic_id):
        self.connection, self.identity, self.topic_id, self.epoch = connection, identity, topic_id, 0

    def call(self, api, acknowledgements=(), **fields):
        """Returns the error codes and the partitions of the response."""
        topics = [{"TopicId": self.topic_id, "Partitions": [{"AcknowledgementBatches": acknowledgements}]}]
        response = self.connection.call(api, 2, self.identity | fields | {"ShareSessionEpoch": self.epoch, "Topics": topics})
        self.epoch += 1
        partitions = [partition for topic in response["Responses"] for partition in topic["Partitions"]]
        return [one["ErrorCode"] for one in (response, *partitions)], partitions
