"""A broker with as many topics, groups, transactional ids, quotas, ACLs and MQTT sessions as the size says."""

import time
from collections.abc import Iterable, Iterator
from typing import Any

from harness.checks import eventually
from harness.kafka.connection import Connection
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from sides import LIMIT_S, Fixture, Side, file_of, log_lines, run

SIZES = 200, 2_000
# It has ten records for each item of the size.
RECORDS = "records"
Body = dict[str, Any]


def error_codes(value: object) -> Iterator[int]:
    if isinstance(value, dict):
        yield from (code for name, code in value.items() if name.endswith("ErrorCode") and code)
    for part in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from error_codes(part)


def call_all(side: Side, api: str, version: int, bodies: Iterable[Body]) -> None:
    """Retries the first request until its coordinator is loaded."""
    with Connection(side.bootstrap, LIMIT_S) as connection:
        for body in bodies:
            eventually(lambda body=body: not any(error_codes(connection.call(api, version, body))), f"{api} succeeds", 60)


def names(prefix: str, start: int, end: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(start, end)]


def commit_body(group: str, topics: list[str]) -> Body:
    return {"GroupId": group, "Topics": [{"Name": topic, "Partitions": [{"CommittedOffset": 0}]} for topic in topics]}


def acl(name: str) -> Body:
    return {"ResourceType": 2, "ResourceName": name, "ResourcePatternType": 3, "Principal": f"User:{name}", "Host": "*",
            "Operation": 3, "PermissionType": 3}


def quota(name: str) -> Body:
    return {"Entity": [{"EntityType": "user", "EntityName": name}], "Ops": [{"Key": "producer_byte_rate", "Value": 1e6}]}


def credential(name: str) -> Body:
    return {"Name": name, "Mechanism": 1, "Iterations": 4096, "Salt": bytes(16), "SaltedPassword": bytes(32)}


def fill(side: Side, size: int) -> None:
    def new(prefix: str) -> list[str]:
        return names(prefix, side.filled, size)

    side.create(new("topic") + [RECORDS] * (side.filled == 0))
    side.await_partitions([*new("topic"), RECORDS])
    run("kcat", "-q", "-b", side.bootstrap, "-t", RECORDS, "-P", stdin=file_of(side, log_lines(10 * (size - side.filled))))
    call_all(side, "FindCoordinator", 3, [{"Key": "a", "KeyType": kind} for kind in range(2)])
    call_all(side, "OffsetCommit", 8, [commit_body(group, [RECORDS]) for group in new("group")] + [commit_body("wide", new("topic"))])
    call_all(side, "InitProducerId", 2, [{"TransactionalId": name, "TransactionTimeoutMs": 60_000} for name in new("txn")])
    call_all(side, "CreateAcls", 3, [{"Creations": [acl(name) for name in new("user")]}])
    call_all(side, "AlterClientQuotas", 1, [{"Entries": [quota(name) for name in new("user")]}])
    call_all(side, "AlterUserScramCredentials", 0, [{"Upsertions": [credential(name) for name in new("user")]}])
    for name in () if side.is_kafka else new("device"):
        device = Raw(side.mqtt)
        device.connect(name, clean=False, session_expiry=3600)
        device.subscribe(f"commands/{name}/#")
        device.publish(Message(f"state/{name}", b"on", retain=True), Message(f"commands/{name}/a", b"go"))
        device.drop()
    time.sleep(1)


POPULATED = Fixture(fill, {"authorizer.enable": "true", "super.users": "User:ANONYMOUS"},
                    {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"})
