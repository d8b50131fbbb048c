"""Kafka's APIs, each for all items of a populated broker. Those of producers, consumers and topics have tasks of their own."""

from collections.abc import Callable

from harness.kafka import protocol
from harness.kafka.connection import Connection
from populated import POPULATED, RECORDS, SIZES, Body, acl, call_all, commit_body, credential, error_codes, names, quota
from sides import LIMIT_S, Peer, Side, Task, cost_of

READ_COUNT = 10
# ElectLeaders finds every preferred leader in place.
ELECTION_NOT_NEEDED = 84


def time_requests(side: Side, api: str, version: int, bodies: list[Body]) -> float:
    """Encodes before, and decodes after, the time that it returns."""
    frames, responses = [protocol.request(api, version, 1, "bench", body) for body in bodies], []
    with Connection(side.bootstrap, LIMIT_S) as connection:
        def call() -> None:
            for frame in frames:
                connection.send_frame(frame)
                responses.append(connection.read_frame())

        seconds = cost_of(call).seconds
    errors = set(error_codes(protocol.response(api, version, responses[-1])[1])) - {ELECTION_NOT_NEEDED}
    assert not errors, f"{api}: {errors}"
    return seconds


def read(api: str, version: int, body: Callable[[int], Body] = lambda size: {}) -> Task:
    return Task(f"api_{api}", lambda side, size: time_requests(side, api, version, [body(size)] * READ_COUNT), SIZES, "items",
                f"s for {READ_COUNT}", "Kafka", Peer.KAFKA, fixture=POPULATED)


def write(api: str, version: int, body: Callable[[Side, int], Body]) -> Task:
    """`body` also creates what the request changes."""
    return Task(f"api_{api}", lambda side, size: time_requests(side, api, version, [body(side, size)]), SIZES, "items", "s",
                "Kafka", Peer.KAFKA, fixture=POPULATED)


def topics(size: int) -> list[str]:
    return names("topic", 0, size)


def delete_groups(side: Side, size: int) -> Body:
    groups = side.new_names(size)
    call_all(side, "OffsetCommit", 8, [commit_body(group, [RECORDS]) for group in groups])
    return {"GroupsNames": groups}


def delete_offsets(side: Side, size: int) -> Body:
    group, = side.new_names()
    call_all(side, "OffsetCommit", 8, [commit_body(group, topics(size))])
    return {"GroupId": group, "Topics": [{"Name": topic, "Partitions": [{}]} for topic in topics(size)]}


def delete_acls(side: Side, size: int) -> Body:
    acls = [acl(name) for name in side.new_names(size // 2)]
    call_all(side, "CreateAcls", 3, [{"Creations": acls}])
    return {"Filters": [{"ResourceTypeFilter": 2, "ResourceNameFilter": one["ResourceName"], "PatternTypeFilter": 3,
                         "PrincipalFilter": None, "HostFilter": None, "Operation": 1, "PermissionType": 1} for one in acls]}


def add_partitions(side: Side, size: int) -> Body:
    return {"Topics": [{"Name": side.new_topic(), "Count": size // 20, "Assignments": None}], "TimeoutMs": 60_000}


def alter_configs(side: Side, size: int) -> Body:
    configs = [{"Name": "retention.ms", "Value": f"999999{side.new_names()[0][1:]:0>6}"}]
    return {"Resources": [{"ResourceType": 2, "ResourceName": topic, "Configs": configs} for topic in topics(size)]}


ANY_ACL = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None,
           "Operation": 1, "PermissionType": 1}

TASKS = [
    read("ApiVersions", 2),
    read("Metadata", 12, lambda size: {"Topics": None}),
    read("DescribeCluster", 1),
    read("DescribeQuorum", 1, lambda size: {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}),
    read("DescribeTopicPartitions", 0),
    read("DescribeLogDirs", 4, lambda size: {"Topics": None}),
    read("DescribeConfigs", 4, lambda size: {"Resources": [{"ResourceType": 2, "ResourceName": topic, "ConfigurationKeys": None}
                                                           for topic in topics(size)]}),
    read("ListConfigResources", 1),
    read("ListOffsets", 7, lambda size: {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [{"Timestamp": -1}]} for topic in topics(size)]}),
    read("OffsetForLeaderEpoch", 4, lambda size: {"Topics": [{"Topic": topic, "Partitions": [{}]} for topic in topics(size)]}),
    read("Fetch", 11, lambda size: {"Topics": [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1 << 20}]} for topic in topics(size)]}),
    read("DescribeProducers", 0, lambda size: {"Topics": [{"Name": topic, "PartitionIndexes": [0]} for topic in topics(size)]}),
    read("FindCoordinator", 4, lambda size: {"CoordinatorKeys": names("group", 0, size)}),
    read("ListGroups", 5),
    read("DescribeGroups", 5, lambda size: {"Groups": names("group", 0, size)}),
    read("OffsetFetch", 8, lambda size: {"Groups": [{"GroupId": group, "Topics": None} for group in names("group", 0, size)]}),
    read("ListTransactions", 0),
    read("DescribeTransactions", 0, lambda size: {"TransactionalIds": names("txn", 0, size)}),
    read("DescribeAcls", 3, lambda size: ANY_ACL),
    read("DescribeClientQuotas", 1),
    read("DescribeUserScramCredentials", 0, lambda size: {"Users": None}),
    read("ListPartitionReassignments", 0),
    read("ElectLeaders", 2, lambda size: {"TopicPartitions": [{"Topic": topic, "Partitions": [0]} for topic in topics(size)]}),
    write("OffsetCommit", 8, lambda side, size: commit_body("wide", topics(size))),
    write("OffsetDelete", 0, delete_offsets),
    write("DeleteGroups", 2, delete_groups),
    write("CreatePartitions", 3, add_partitions),
    write("IncrementalAlterConfigs", 1, alter_configs),
    write("AlterConfigs", 2, alter_configs),
    write("AlterPartitionReassignments", 0, lambda side, size: {"Topics": [{"Name": topic, "Partitions": [{"Replicas": [1]}]}
                                                                           for topic in topics(size)]}),
    write("CreateAcls", 3, lambda side, size: {"Creations": [acl(name) for name in side.new_names(size // 2)]}),
    write("DeleteAcls", 3, delete_acls),
    write("AlterClientQuotas", 1, lambda side, size: {"Entries": [quota(name) for name in side.new_names(size // 2)]}),
    write("AlterUserScramCredentials", 0, lambda side, size: {"Upsertions": [credential(name) for name in side.new_names(size // 2)]}),
]
