"""The history is in order and complete, or an error; and it decodes, and applies ACLs."""

import csv
import json
import re
import subprocess
import time
from http.client import IncompleteRead
from pathlib import Path

import pytest

from clients.cases.security import scram
from harness.checks import equal, in_threads, same
from harness.process import run

from .tools import Node, avro, install, produce, protoc, start

START_MS = int(time.time() - 6 * 3600) * 1000
MQTT = "mqtt.messages"


def load(node, topic, count, size):
    """Every seventh record is hours late. Returns the numbers of the records in the order of their times."""
    times = [START_MS + 10 * number - (number % 7 == 3) * 7_200_005 for number in range(count)]
    produce(node.bootstrap, topic, ({"key": f"plant/{number % 50}/temp", "value": json.dumps({"n": number, "padding": "x" * size}),
                                     "timestamp": moment} for number, moment in enumerate(times)))
    return sorted(range(count), key=times.__getitem__)


def payloads(rows):
    return [row["payload" if "topic" in row else "value"] for row in rows]


@pytest.mark.parametrize("topic, query, arguments", [(MQTT, "filter=plant/%2B/temp", ["plant/+/temp"]), ("rows", "topic=rows", ["--topic", "rows"])])
def test_a_large_result_with_late_records_is_complete_and_sorted(launcher, topic, query, arguments):
    (node,) = start(launcher, 1, {"num.partitions": 3})
    # More than the command sorts in memory.
    expected = load(node, topic, 20_000, 4000)
    same([payload["n"] for payload in payloads(node.history(query))], expected, "the rows of HTTP")
    same([payload["n"] for payload in payloads(node.rows("history", *arguments))], expected, "the rows of the command")
    part = csv.DictReader(node.cli("history", *arguments, "--since", START_MS - 7_100_000, "--until", START_MS + 50, "-fn", "-ocsv").splitlines())
    same([int(row["n"]) for row in part], [number for number in expected if number % 7 == 3 and number > 10_000] + [0, 1, 2, 4], "a range")


def test_keys_select_the_records_of_a_topic(launcher):
    (node,) = start(launcher, 1, {"num.partitions": 3})
    expected = load(node, "rows", 1000, 1)
    rows = node.rows("history", "--topic", "rows", "--key", "plant/3/temp", "--key", "plant/30/temp", "--key", "plant/4")
    same([payload["n"] for payload in payloads(rows)], [number for number in expected if number % 50 in (3, 30)], "the rows of the command")
    rows = node.history("topic=rows&key=plant/3/temp")
    same([payload["n"] for payload in payloads(rows)], [number for number in expected if number % 50 == 3], "the rows of HTTP")


def test_the_user_properties_are_those_that_a_subscriber_gets(launcher):
    (node,) = start(launcher)
    node.cli("pub", "plant/1", "x", "-q", 1, "-H", "mqtt.own=1")
    produce(node.bootstrap, MQTT, [{"key": "plant/1", "value": "y", "headers": {"mqtt.response-topic": "back", "unit": "K"}}])
    equal([row["user_properties"] for row in node.rows("history", "plant/1")],
          [[{"key": "mqtt.own", "value": "1"}], [{"key": "unit", "value": "K"}]], "the properties")


def test_a_lost_partition_or_broker_is_an_error_and_never_a_short_file(launcher):
    node, *_ = start(launcher, 3, faults=True)
    node.cli("topic", "create", "rows", "-p", 3, "-r", 1)
    load(node, "rows", 4000, 40_000)
    path, command = "/api/history/messages?topic=rows", [launcher.binary, "history", "--topic", "rows", "-b", node.bootstrap]

    def assert_marked(output):
        *rows, last = output.splitlines()
        assert 0 < len([*map(json.loads, rows)]) < 4000
        pytest.raises(ValueError, json.loads, last)

    def rest_of(response):
        with pytest.raises(IncompleteRead) as broken:
            response.read()
        return broken.value.partial

    def command_breaks():
        assert_marked(process.stdout.read())
        assert process.wait() > 0

    # Both wait for us to read, with most of the topic still to fetch.
    download, process = node.open(path), subprocess.Popen(command, stdout=subprocess.PIPE)
    assert download.status == 200 and download.peek(1) and process.stdout.peek(1)
    node.cluster.kill(2)
    in_threads([lambda: assert_marked(rest_of(download)), command_breaks,
                lambda: equal(node.open(path).status, 503, "the status of a new request"),
                lambda: equal((failed := subprocess.run(command, capture_output=True)).returncode > 0 and failed.stdout, b"", "a new command")], 300)
    node.cluster.start(2).await_whole(120)
    download = node.open(path)
    assert download.status == 200 and download.peek(1)
    node.cluster.kill(1)
    rest_of(download)


def test_acls_apply_to_subjects_and_to_the_history(launcher):
    cluster = start(launcher, 1, {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,MQTT:SASL_PLAINTEXT,HTTP:SASL_PLAINTEXT", "authorizer.enable": "true",
        "super.users": "User:admin", "sasl.initial.users": scram.initial_users(["admin", "ann", "bob"])})[0].cluster
    admin, ann, bob, nobody = (Node(cluster, user=user) for user in ("admin", "ann", "bob", None))
    for rule in ("allow ann write subject:rows-*", "allow ann read topic:rows", "allow bob read topic:rows",
                 "allow ann subscribe mqtt:plant/#", "deny ann subscribe mqtt:plant/secret"):
        admin.cli("acl", *rule.split())
    own, other = ann.register("rows-value", avro("a")), admin.register("private", avro("b"))
    admin.cli("produce", "rows", "--schema", "rows-value", input='{"a": "text"}')
    for name in "plant/open", "plant/secret", "office/open":
        admin.cli("pub", name, "1")
    equal((ann.ok("/subjects"), bob.ok("/subjects"), ann.ok("/schemas?subjectPrefix=private")), (["rows-value"], [], []), "the lists")
    for user, status, *request in [
            (nobody, 401, "/registry/subjects"), (nobody, 401, "/api/history/messages?topic=rows"), (ann, 200, f"/registry/schemas/ids/{own}"),
            (ann, 403, f"/registry/schemas/ids/{other}"), (ann, 403, "/subjects/private/versions/1"),
            (ann, 403, "/registry/subjects/private/versions", avro("c")), (ann, 403, "/registry/subjects/rows-value", None, "DELETE"),
            (ann, 403, "/registry/config", {"compatibility": "NONE"}, "PUT"), (ann, 403, f"/api/history/messages?topic={MQTT}"),
            (bob, 403, "/api/history/messages?filter=plant/%23")]:
        equal(user.open(*request).status, status, f"{user.login} {request}")
    assert "private" in ann.cli("schema", "show", "private", code=4)
    assert "plant/#" in bob.cli("history", "plant/#", code=4)
    for rows in ann.history("filter=plant/%23"), ann.rows("history", "plant/#"):
        equal([row["topic"] for row in rows], ["plant/open"], "the names")
    for rows in ann.history("topic=rows"), ann.rows("history", "--topic", "rows"):
        equal(payloads(rows), [{"a": "text"}], "the payloads")
    for (row,) in bob.history("topic=rows"), bob.rows("history", "--topic", "rows"):
        assert row["error"] and not isinstance(row.get("value"), dict), row
    for rule in "allow bob read subject:*", "deny bob read subject:private":
        admin.cli("acl", *rule.split())
    equal(bob.ok("/subjects"), ["rows-value"], "the list with a deny")
    paths = f"/schemas/ids/{own}", f"/schemas/ids/{other}", "/subjects/private/versions/1"
    equal([bob.open(path).status for path in paths], [200, 403, 403], "the statuses")


def test_sparkplug_metrics_have_the_names_of_the_last_birth(launcher):
    (node,), file = start(launcher), launcher.directory / "sparkplug.proto"
    file.write_text("""syntax = "proto2"; message Payload { repeated Metric metrics = 2; }
        message Metric { optional string name = 1; optional uint64 alias = 2; optional uint32 datatype = 4; optional uint32 int_value = 10; }""")
    payload, int32, uint32 = protoc(file)[1]["Payload"], 3, 7
    messages = [("NBIRTH", {"name": "Old", "datatype": int32}), ("NDATA", {}), ("NBIRTH", {"name": "New", "datatype": uint32}), *[("NDATA", {})] * 2]
    produce(node.bootstrap, MQTT, [{"key": f"spBv1.0/plant/{kind}/edge", "timestamp": START_MS + 1000 * number,
                                    "value": payload(metrics=[{"alias": 7, "int_value": 2**32 - 4, **metric}]).SerializeToString()}
                                   for number, (kind, metric) in enumerate(messages)])
    since, until, old, new = START_MS + 1000, START_MS + 4000, ("Old", -4), ("New", 2**32 - 4)
    # The second filter does not match the births.
    for kind, expected in ("+", [old, new, new]), ("NDATA", [old, new]):
        arguments = [name := f"spBv1.0/plant/{kind}/edge", "--since", since, "--until", until]
        for reader, rows in {"HTTP": node.history(f"filter={name.replace('+', '%2B')}&since={since}&until={until}"),
                             "history": node.rows("history", *arguments), "sub": node.rows("sub", *arguments, "--decode")}.items():
            equal([(metric.get("name"), metric.get("value")) for one in payloads(rows) for metric in one["metrics"]], expected, f"{reader} of {name}")


def test_consume_and_sub_end_at_until(launcher):
    (node,) = start(launcher)
    produce(node.bootstrap, MQTT, [{"key": "a", "value": str(number), "timestamp": START_MS + number} for number in range(5)])
    for command in ["consume", MQTT], ["sub", "a", "-o", "payload"]:
        for since, until, expected in (1, 3, "12"), (3, 100, "34"), (50, 100, ""):
            equal(node.cli(*command, "--since", START_MS + since, "--until", START_MS + until).split(), [*expected], f"{command} until {until}")


def test_the_sql_of_the_guide_runs_in_duckdb(launcher):
    (node,), duckdb = start(launcher), install("duckdb") / "duckdb/bin/duckdb"
    for name, value in ("a/temp", '{"value": 21.5, "unit": "C"}'), ("a/temp", "22.5"), ("b/temp", '{"value": 7}'), ("b/speed", "900"):
        node.cli("pub", f"plant/{name}", value)
    (sql,) = re.findall(r"```sql\n(.*?)```", (Path(__file__).parents[2] / "docs/users/history.md").read_text(), re.DOTALL)
    assert "http://127.0.0.1:9640" in sql
    sql = sql.replace("http://127.0.0.1:9640", node.url) + "SELECT count(time) FROM 'readings.parquet';"
    # Unlike DuckDB's own builds, conda-forge's has unsigned extensions and does not load them on demand. Nothing may be downloaded.
    sql = f"SET autoload_known_extensions = true; SET autoinstall_known_extensions = false; {sql}"
    output = run("env", "-C", launcher.directory, duckdb, "-unsigned", "-bail", "-csv", "-noheader", input=sql, HOME=str(launcher.directory))
    equal(sorted(output.split()), ["3", "plant/a/temp,22.0", "plant/b/temp,7.0"], "the results")
