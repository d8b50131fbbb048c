"""The cluster as the script sees it: one broker that serves every request, its resources and the results."""

import itertools
import os

from harness.checks import eventually
from harness.kafka import record_batch
from harness.kafka.connection import Closed

from ..security import scram
from ..security.brokers import ADMIN
from ..security.session import MECHANISM, LoginFailed, Session
from .summary import OPERATIONS, summary

TYPES = {"unknown": 0, "any": 1, "topic": 2, "group": 3, "cluster": 4, "txn": 5, "token": 6, "user": 7}
PATTERNS = {"unknown": 0, "any": 1, "match": 2, "literal": 3, "prefixed": 4}
PERMISSIONS = {"unknown": 0, "any": 1, "deny": 2, "allow": 3}
CLUSTER = "kafka-cluster"
GROUP_KEY, TXN_KEY = 0, 1


def typed(principal):
    """A principal without a type is a user."""
    return principal if ":" in principal else f"User:{principal}"


def acl(principal, operation, kind, name=CLUSTER, pattern="literal", permission="allow", host="*"):
    """An element of CreateAcls."""
    return {"ResourceType": TYPES[kind], "ResourceName": name, "ResourcePatternType": PATTERNS[pattern],
            "Principal": typed(principal), "Host": host,
            "Operation": OPERATIONS.index(operation), "PermissionType": PERMISSIONS[permission]}


def acl_filter(principal=None, operation="ANY", kind="any", name=None, pattern="any", permission="any", host=None):
    """The body of DescribeAcls, or an element of DeleteAcls."""
    return {"ResourceTypeFilter": TYPES[kind], "ResourceNameFilter": name, "PatternTypeFilter": PATTERNS[pattern],
            "PrincipalFilter": principal and typed(principal), "HostFilter": host,
            "Operation": OPERATIONS.index(operation), "PermissionType": PERMISSIONS[permission]}


def upsertion(user, iterations=scram.ITERATIONS):
    salt = os.urandom(16)
    return {"Name": user, "Mechanism": 1, "Iterations": iterations, "Salt": salt,
            "SaltedPassword": scram.salted(MECHANISM, scram.password_of(user), salt, iterations)}


class World:
    """The broker `node` leads every partition and coordinates every group and transaction of the script.

    In a cluster it is not the controller, so that administrative requests are forwarded.
    """

    def __init__(self, addresses):
        self.labels, self.ids, self.blocks = {}, {}, {}
        first = Session(addresses[1], ADMIN)
        eventually(lambda: len(first.call("Metadata", 12, Topics=[])["Brokers"]) == len(addresses), "all brokers", 60)
        quorum = first.call("DescribeQuorum", 0, Topics=[
            {"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}])
        controller = quorum["Topics"][0]["Partitions"][0]["LeaderId"]
        self.node = max(addresses, key=lambda node: node != controller)
        self.address = addresses[self.node]
        self.admin = Session(self.address, ADMIN)

    # Results

    def record(self, title, line):
        self.blocks.setdefault(title, []).append(line)

    def outcome(self, session, api, version, **body):
        """Sends a request and returns the summary of its response."""
        try:
            return summary(session.call(api, version, **body), self.labels)
        except Closed:
            return "connection closed"

    def require(self, api, version, **body):
        """Sends a request as the super user until it succeeds; returns the response."""
        last = []

        def succeeded():
            last[:] = [self.admin.call(api, version, **body)]
            return not has_error(last[0])

        try:
            eventually(succeeded, api, 30, 0.02)
        except AssertionError as error:
            raise AssertionError(f"{api} failed for the super user: {last[0]}") from error
        return last[0]

    # Users and ACLs

    def create_users(self, *users):
        self.require("AlterUserScramCredentials", 0, Upsertions=[upsertion(user) for user in users])

    def session(self, user, source="127.0.0.1"):
        """Logs in. A new user may take a moment to reach the broker."""

        def attempt():
            try:
                return Session(self.address, user, source)
            except LoginFailed:
                return None

        return eventually(attempt, f"{user} logs in")

    def acl_count(self):
        return sum(len(one["Acls"]) for one in self.require("DescribeAcls", 3, **acl_filter())["Resources"])

    def grant(self, *acls):
        """Creates new ACLs and waits until the broker has them."""
        count = self.acl_count() + len(acls)
        self.require("CreateAcls", 3, Creations=list(acls))
        self.await_acls(count)

    def revoke(self, **fields):
        """Deletes the ACLs that match a filter and waits until the broker has dropped them."""
        count = self.acl_count()
        response = self.require("DeleteAcls", 3, Filters=[acl_filter(**fields)])
        self.await_acls(count - len(response["FilterResults"][0]["MatchingAcls"]))

    def await_acls(self, count):
        eventually(lambda: self.acl_count() == count, f"{count} ACLs", pause_s=0.005)

    # Resources

    def topics(self):
        return {topic["Name"] for topic in self.admin.call("Metadata", 12, Topics=None)["Topics"]}

    def create_topic(self, name, label=None):
        """Creates a topic with one partition and one record."""
        response = self.require("CreateTopics", 7, timeoutMs=30_000, Topics=[
            {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1,
             "Assignments": [{"PartitionIndex": 0, "BrokerIds": [self.node]}]}])
        self.ids[name] = response["Topics"][0]["TopicId"]
        self.labels[name] = self.labels[self.ids[name]] = label or name
        self.require("Produce", 12, **self.produce([name]))

    def topic(self, name, by_id, key="Name"):
        """The field that identifies a topic in a request."""
        return {"TopicId": self.ids[name]} if by_id else {key: name}

    def produce(self, names, by_id=False, batch=None, **fields):
        return {"Acks": -1, "TimeoutMs": 30_000, **fields, "TopicData": [
            {**self.topic(name, by_id), "PartitionData": [{"Index": 0, "Records": batch or record_batch.batch()}]}
            for name in names]}

    def fetch(self, names, by_id=False, offset=0, **fields):
        return {"MaxBytes": 1 << 20, **fields, "Topics": [
            {**self.topic(name, by_id, "Topic"),
             "Partitions": [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1024}]} for name in names]}

    def commit(self, group, names, by_id=False):
        return {"GroupId": group, "Topics": [
            {**self.topic(name, by_id), "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]} for name in names]}

    def coordinated(self, label, key_type):
        """Returns a group or transactional id that starts with `label` and that `node` coordinates."""
        for number in itertools.count():
            name = f"{label}-{number}"
            if self.require("FindCoordinator", 3, Key=name, KeyType=key_type)["NodeId"] == self.node:
                self.labels[name] = label
                return name
            assert number < 1000, f"broker {self.node} coordinates nothing"


def has_error(node):
    if isinstance(node, list):
        return any(map(has_error, node))
    return isinstance(node, dict) and any(key.endswith("ErrorCode") and value or has_error(value)
                                          for key, value in node.items())
