"""An id keeps its schema through a migration, kills and compaction, and two registries never write at once."""

import json
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

from harness import apache_kafka
from harness.checks import equal, eventually
from harness.kafka.connection import Connection

from .tools import avro, produce, start


def stored(node):
    """The keys and values of `_schemas`."""
    rows = node.rows("consume", "_schemas", "--offset", "start", "--exit")
    return [(json.loads(row["key"]), json.loads(row["value"] or "null")) for row in rows]


def assert_only_reads(node, reason):
    for change in ("/subjects/new/versions", avro("new")), ("/config", {"compatibility": "NONE"}, "PUT"), ("/subjects/rows-value", None, "DELETE"):
        status, error = node.call(*change)
        assert (status, error.get("error_code")) == (422, 42205) and reason in error["message"], (change, error)
    assert "rows-value" in node.ok("/subjects")


def test_a_pull_link_moves_the_registry_of_a_real_kafka(launcher):
    def version(number, schema_id, name, deleted=False, subject="rows-value"):
        place = {"subject": subject, "version": number}
        return {"keytype": "SCHEMA", **place, "magic": 1}, name and {**place, "id": schema_id, **avro(name), "deleted": deleted}

    kafka = launcher.add(apache_kafka.Node(launcher.directory / "kafka", {"log.cleanup.policy": "compact"} | apache_kafka.SMALL_INTERNAL_TOPICS))
    kafka.spawn()
    (node,) = start(launcher)
    kafka.await_start()
    records = [({"keytype": "NOOP", "magic": 0}, None), version(1, 7, "a"), version(2, 21, "b"), version(1, 7, "a", deleted=True),
               ({"keytype": "CONFIG", "subject": "rows-value", "magic": 0}, {"compatibilityLevel": "FULL"}),
               ({"keytype": "UNHEARD_OF", "magic": 9}, {"id": 21}), version(1, 300, "c", subject="gone"), version(1, 300, None, subject="gone")]
    produce(kafka.bootstrap, "_schemas", [{"key": json.dumps(key), "value": value and json.dumps(value)} for key, value in records])
    produce(kafka.bootstrap, "rows", [{"key": str(number), "value": struct.pack(">bI", 0, number) + b"\x06old"} for number in (7, 21)])
    node.cli("link", "add", "old", "--from", kafka.bootstrap, "--topics", "*")
    eventually(lambda: {"_schemas", "rows"} <= {*node.cli("topic", "list").split()}, "the mirrored topics", 120)
    eventually(lambda: stored(node) == records and len(node.rows("history", "--topic", "rows")) == 2, "the mirrored records", 120)

    def assert_moved():
        latest = node.ok("/subjects/rows-value/versions/latest")
        equal((latest["id"], node.ok("/subjects/rows-value/versions"), node.ok("/subjects/rows-value/versions?deleted=true")),
              (21, [2], [1, 2]), "the versions")
        equal((node.call("/schemas/ids/300")[0], node.ok("/config/rows-value")), (404, {"compatibilityLevel": "FULL"}), "the tombstone and the level")
        rows = node.rows("consume", "rows", "--offset", "start", "--exit", "--decode")
        equal([(row["value_schema_id"], row["value"]) for row in rows], [(7, {"a": "old"}), (21, {"b": "old"})], "the old records")

    assert_moved()
    assert_only_reads(node, "link")
    node.cli("link", "promote", "old")
    assert_moved()
    equal(node.register("other", avro("b")), 21, "the id of a known schema")
    assert node.register("rows-value", avro("d")) > 300
    equal(stored(node)[:len(records)], records, "the other registry's records")


def test_concurrent_registrations_under_kills_never_share_an_id(launcher):
    nodes, acknowledged, done = start(launcher, 3, faults=True), [], threading.Event()
    cluster = nodes[0].cluster

    def attempt(node, *request):
        try:
            status, result = node.call(*request)
        except OSError, HTTPException:
            return None
        assert status == 200 or status >= 500, (node.url, request, status, result)
        return result if status == 200 else None

    def register(writer):
        for number in range(20_000):
            # The writers also race for the versions of a subject, and for the id of one schema.
            subject, schema = f"s{number % 20}", avro(f"f{number}_{writer if number % 3 else 'all'}")
            if result := attempt(nodes[writer % 3], f"/subjects/{subject}/versions", schema):
                acknowledged.append((result["id"], subject, schema))
                for node in nodes:
                    if found := attempt(node, f"/schemas/ids/{result['id']}"):
                        equal(json.loads(found["schema"]), json.loads(schema["schema"]), f"the schema {result}")
            if done.wait(0.03):
                return

    def await_progress():
        goal = len(acknowledged) + 30
        eventually(lambda: len(acknowledged) > goal or any(writer.done() for writer in writers), "more registrations", 120)

    with ThreadPoolExecutor(6) as pool:
        writers = [pool.submit(register, writer) for writer in range(6)]
        try:
            for after_leader in 0, 1, 0, 0:
                await_progress()
                cluster.await_whole(120)
                leader = cluster.command("topic", "describe", "_schemas", "-b", cluster.bootstrap)[0]["partitions"][0]["leader"]
                cluster.kill(victim := (leader - 1 + after_leader) % 3 + 1)
                await_progress()
                cluster.start(victim)
            await_progress()
        finally:
            done.set()
    assert [writer.result() for writer in writers] and len(acknowledged) > 270
    cluster.await_whole(120)
    for node in nodes:
        listed = {(one["id"], one["subject"]): json.loads(one["schema"]) for one in eventually(lambda node=node: attempt(node, "/schemas"), "a list")}
        for schema_id, subject, schema in acknowledged:
            equal(listed.get((schema_id, subject)), json.loads(schema["schema"]), f"the id {schema_id} of {subject} on {node.url}")
    # Another registry would also read the records that were not acknowledged.
    pairs = {(value["id"], value["schema"]) for key, value in stored(nodes[0]) if key["keytype"] == "SCHEMA"}
    assert len(pairs) == len({schema_id for schema_id, _ in pairs}) == len({text for _, text in pairs})


def test_an_id_is_not_reused_after_a_permanent_delete_compaction_and_a_restart(launcher):
    (node,) = start(launcher, 1, {"log.cleaner.backoff.ms": 100}, faults=True)
    node.cli("topic", "create", "_schemas", "-p", 1, "--compact", "-csegment.ms=100", "-cmin.cleanable.dirty.ratio=0", "-cdelete.retention.ms=0")
    kept, deleted = node.register("kept", avro("a")), node.register("deleted", avro("b"))
    node.cli("schema", "delete", "deleted")
    node.cli("schema", "delete", "deleted", "--permanent", "--yes")

    def is_compacted():
        produce(node.bootstrap, "_schemas", [{"key": '{"keytype":"NOOP","magic":0}', "value": "{}"}])
        return [key["subject"] for key, _ in stored(node) if key["keytype"] == "SCHEMA"] == ["kept"]

    eventually(is_compacted, "no record of the deleted version", 120, 0.5)
    node.cluster.kill()
    node.cluster.start()
    equal([node.call(f"/schemas/ids/{number}")[0] for number in (kept, deleted)], [200, 404], "the statuses")
    assert node.register("deleted", avro("c")) > deleted


def test_the_registry_only_reads_while_another_one_has_a_member(launcher):
    (node,) = start(launcher, 1, {"group.initial.rebalance.delay.ms": 0})
    first = node.register("rows-value", avro("a"))
    with Connection(node.bootstrap, 60) as connection:
        def join():
            connection.call("FindCoordinator", 1, {"Key": "any-name"})
            response = connection.call("JoinGroup", 3, {"GroupId": "any-name", "SessionTimeoutMs": 300_000, "RebalanceTimeoutMs": 300_000,
                                                        "ProtocolType": "sr", "Protocols": [{"Name": "v0"}]})
            return not response["ErrorCode"] and {"GroupId": "any-name", "MemberId": response["MemberId"], "GenerationId": response["GenerationId"]}

        member = eventually(join, "a member", 60)
        equal(connection.call("SyncGroup", 2, member)["ErrorCode"], 0, "SyncGroup")
        assert_only_reads(node, "any-name")
        equal(json.loads(node.ok(f"/schemas/ids/{first}")["schema"]), json.loads(avro("a")["schema"]), "the schema")
        equal(connection.call("LeaveGroup", 2, {key: member[key] for key in ("GroupId", "MemberId")})["ErrorCode"], 0, "LeaveGroup")
    assert node.register("new", avro("new")) > first


def test_a_mirrored_record_is_not_decoded_by_the_id_of_another_registry(launcher):
    (source,), (node,) = start(launcher), start(launcher)
    equal((source.register("rows-value", avro("theirs")), node.register("own-value", avro("ours"))), (1, 1), "the ids")
    for one, topic in (source, "rows"), (node, "own"):
        one.cli("topic", "create", topic, "-p", 1)
    node.cli("map", "set", "plant/#", "rows")
    record = [{"key": "plant/a", "value": b"\0\0\0\0\1\x02x"}]
    produce(source.bootstrap, "rows", record)
    produce(node.bootstrap, "own", record)
    node.cli("link", "add", "far", "--from", source.bootstrap, "--topics", "rows", "--yes")
    eventually(lambda: "rows" in node.cli("topic", "list").split() and node.rows("history", "--topic", "rows"), "the mirror", 120)

    def decoded(topic):
        (row,) = node.rows("consume", topic, "--offset", "start", "--exit", "--decode")
        with node.open(f"/api/records?topic={topic}&filter=ours") as response:
            return row.get("value_error") or row["value"], len(json.load(response)["records"]), node.rows("history", "--topic", topic)[0]

    equal(decoded("own")[:2], ({"ours": "x"}, 1), "a local record")
    for shown in decoded("rows"), node.rows("history", "plant/#"), node.rows("sub", "plant/#", "--since", "1h", "--until", "0s", "--decode"):
        assert "mirrors this topic" in str(shown) and "ours" not in str(shown), shown
    equal(decoded("rows")[1], 0, "the records that a search finds")
    node.register("rows-value", avro("ours"))
    equal(decoded("rows")[:2], ({"ours": "x"}, 1), "a record whose subject has its id")


def test_the_topic_is_deleted_only_after_its_policy_is_changed(launcher):
    (node,) = start(launcher)
    first = node.register("rows-value", avro("a"))
    with Connection(node.bootstrap, 60) as connection:
        (refused,) = connection.call("DeleteTopics", 5, {"TopicNames": ["_schemas"], "TimeoutMs": 10_000})["Responses"]
    assert refused["ErrorCode"] and "cleanup.policy" in refused["ErrorMessage"], refused
    assert node.register("other", avro("b")) > first
    node.cli("topic", "alter", "_schemas", "-c", "cleanup.policy=delete", "--yes")
    node.cli("topic", "delete", "_schemas", "--yes")
    equal(node.ok("/subjects"), [], "the subjects")
