"""The topic tree of devices that only publish, with their decoded messages and their charts."""

import json
import time

import pytest

from harness.browser import TIMEOUT
from harness.checks import eventually

from .accounts import become
from .test_admin import admin_password, basic

NAME_COUNT = 1_000_000
SCHEMA = {"type": "record", "name": "Meter", "fields": [{"name": "z", "type": "long"}, {"name": "a", "type": "int"}]}
BREAK_NEXT_DOWNLOAD = """(original => fetch = (url, options) => url.includes('history/messages')
    ? (fetch = original, new Response(new ReadableStream({ start: body => body.enqueue(Uint8Array.of(10)), pull: body => body.error() })))
    : original(url, options))(fetch.bind(window)), 0"""


def prepare(brokers):
    brokers.run("user", "set", "alice", "--new-password-file", "/dev/stdin", text="alice")
    brokers.run("acl", "allow", "alice", "subscribe", "mqtt:home/#")
    brokers.run("acl", "deny", "alice", "subscribe", "mqtt:home/safe/#")
    brokers.run("pub", "home/lamp", "on", "--retain", "-q", 1)
    for name, payload in [("home/door", "open"), ("home/door", "closed"), ("home/safe/code", "1234"), ("office/door", "x")]:
        brokers.run("pub", name, payload, "-q", 1)


@pytest.fixture(autouse=True)
def logged_in(tab, brokers):
    become(tab, brokers, "admin")


def messages(rows):
    """The level, the latest message, and the numbers of names and retained messages."""
    return [(row[0], row[1], row[3], row[4]) for row in rows]


def test_a_user_sees_only_the_names_that_it_may_subscribe_to(tab, brokers):
    # The broker then remembers names that alice must not see.
    admin = basic("admin", admin_password(brokers))
    eventually(lambda: len(brokers.api("mqtt/tree", headers=admin)[1]["children"]) == 2, "all names", TIMEOUT)
    become(tab, brokers, "alice")
    tab.go("/mqtt/tree", open="home")
    tab.rows(lambda rows: len(rows) > 2 and messages(rows) == [("home", "", "2", "1"), ("door", "closed", "1", "0"), ("lamp", "on", "1", "1")])
    # She lacks DESCRIBE on the cluster, so the subscriptions are hidden.
    tab.rows(lambda rows: [row[5] for row in rows] == ["–"] * 3)
    for path in ("home/safe", "office"):
        assert brokers.api(f"mqtt/tree?path={path}", headers=basic("alice", "alice"))[1]["children"] == []


def test_a_denied_name_offers_no_download_and_does_not_deny_its_messages(tab, brokers):
    become(tab, brokers, "alice")
    tab.go("/mqtt/tree", path="home/safe/code")
    tab.sees("Not authorized", "No stored message that you may see", within=".panel")
    assert tab.count_of("#csv, #jsonl") == 0


def test_a_device_that_only_publishes_appears_with_its_latest_message(tab, brokers):
    tab.go("/mqtt/tree", open=["home", "garden"])
    tab.sees("office", "safe", "closed")
    for payload in ("dry", "wet"):
        brokers.run("pub", "garden/soil", payload)
        tab.rows(lambda rows: any(row[:2] == ["soil", payload] and row[2].endswith(("just now", " ago")) for row in rows))
    tab.save("tree-published")
    _, topic = brokers.api("topic?name=mqtt.messages", headers=basic("admin", admin_password(brokers)))
    for one in topic["partitions"]:
        brokers.run("topic", "delete-records", "mqtt.messages", "-p", one["partition"], "--before", "end", "--yes")
    tab.rows(lambda rows: messages(rows) == [("home", "", "0", "1"), ("lamp", "on", "0", "1")])


def test_json_is_published_with_a_schema_and_shown_decoded(tab, brokers):
    (path := brokers.directory / "meter.avsc").write_text(json.dumps(SCHEMA))
    brokers.run("topic", "create", "meters", "-p", 1)
    for subject in ("meters-key", "meters-value"):
        brokers.run("schema", "register", subject, path)
    tab.go("/topic", name="meters", tab="messages", publish="kafka")
    tab.sees("as JSON", within=".publish")
    tab.fill("key", '{"z": 1, "a": 2}')
    for value, shown in [("{", "the value must be JSON"), (f'{{"a": 3, "z": {2**63 - 1}}}', f'"z": {2**63 - 1},\n  "a": 3')]:
        tab.fill("value", value)
        tab.activate(".publish [type=submit]")
        tab.sees(shown, within=".panel")
    tab.sees('Avro #1 {"z":1,"a":2}', "00 00 00 00 01 02 04", within=".as-kafka")
    tab.activate("[data-value=hex]")
    tab.sees("00 00 00 00 01 fe ff", within=".payload")

    tab.go("/topic", name="mqtt.messages", tab="messages", publish="mqtt")
    tab.enter(mqttTopic="meter", valueSubject="meters-value", value='{"z": 7, "a": 8}')
    tab.activate(".publish [type=submit]")
    tab.sees('"z": 7', within=".payload")
    brokers.run("pub", "meter", "-q", 1, text="\0\0\0\0\1\2")
    tab.go("/mqtt/tree", path="meter")
    tab.sees('Avro #1 {"z":7,"a":8}', "not decoded 00 00 00 00 01 02", "Shown as bytes: ", within=".history")
    tab.sees("2 of 2 series", "1 without a number", "At least one message is not decoded", within=".numbers")


def test_a_denied_schema_and_an_unavailable_registry_are_named(tab, brokers):
    (path := brokers.directory / "gauge.avsc").write_text('"int"')
    brokers.run("topic", "create", "gauges", "-p", 1)
    brokers.run("schema", "register", "gauges-value", path)
    record = {"topic": "gauges", "value": {"schema": {"subject": "gauges-value", "json": 1}}}
    assert brokers.api("records", record, basic("admin", admin_password(brokers)))[0] == 200
    brokers.run("acl", "allow", "alice", "read,write", "topic:gauges")
    become(tab, brokers, "alice")
    tab.go("/topic", name="gauges", tab="messages", record="0:0")
    tab.sees("not decoded", "The ACLs allow this user no subject", within=".panel")
    tab.go("/topic", name="gauges", tab="messages", filter="1")
    tab.sees("searched only as bytes", "The ACLs allow this user no subject", "No match so far")
    tab.evaluate("""(original => fetch = async (url, options) => url.includes('registry/subjects')
        ? new Promise(resolve => window.respond = resolve) : original(url, options))(fetch.bind(window)), 0""")
    tab.go("/topic", name="gauges", tab="messages", publish="kafka")
    tab.sees("Still looking for schemas", within=".publish")
    tab.evaluate("respond(Response.json({ message: 'no leader' }, { status: 503 }))")
    tab.sees("Schemas cannot be listed. No leader.", within=".publish")


def test_a_filter_has_a_chart_with_gaps_and_a_download_that_is_whole_or_fails(tab, brokers):
    start_ms = int(time.time() - 3000) * 1000
    readings = [(minute, value) for minute in [*range(5), *range(20, 25)] for value in (-minute, minute)]
    records = [{"key": "plant/a", "value": str(value), "timestamp": start_ms + 60_000 * minute} for minute, value in readings]
    brokers.produce("mqtt.messages", [*records, {"key": "plant/b", "value": '{"rpm": 900}'}, {"key": "plant/c", "value": "on"}])
    tab.go("/mqtt/tree", path="plant/+")
    tab.sees("22 messages", "plant/a value-24 to 24", "plant/b rpm900", within=".numbers")
    assert "No retained message" not in tab.text(".panel")
    tab.click(".numbers li:last-child input")
    (line,) = tab.until("[...document.querySelectorAll('.mean')].map(path => path.getAttribute('d'))", lambda lines: len(lines) == 1)
    assert (line.count("M"), line.count("L")) == (2, 8), line

    saved = brokers.directory / "downloads"
    tab.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(saved))
    tab.evaluate(BREAK_NEXT_DOWNLOAD)
    tab.activate("#jsonl")
    tab.sees("no file was saved. The transfer broke off")
    tab.activate("#csv")
    eventually((saved / "history.csv").exists, "the download", TIMEOUT)
    assert [(file.name, len(file.read_text().splitlines())) for file in saved.iterdir()] == [("history.csv", 23)]

    tab.choose("range", "15m")
    tab.sees("2 messages", "0 of 1 series", within=".numbers")
    tab.choose("range", "custom")
    tab.choose("until", "2020-01-01T00:00")
    tab.sees("must be after its start")
    tab.go("/mqtt/tree", path="plant/c")
    tab.sees("No numbers were found")


@pytest.mark.parametrize("age_s, fitting", [(10, ("1m", "5m")), (400, ("15m",)), (2000, ("1h",))])
def test_a_chart_opens_on_the_range_that_fits_its_numbers(tab, brokers, age_s, fitting):
    name, start_ms = f"new/{age_s}", int(time.time() - age_s) * 1000
    brokers.produce("mqtt.messages", [{"key": name, "value": str(n), "timestamp": start_ms + 1000 * n} for n in range(10)])
    tab.go("/mqtt/tree", path=name)
    tab.sees("10 messages", within=".numbers")
    # On a loaded machine, the first minute may be over.
    assert tab.evaluate("document.querySelector('[name=range]').value") in fitting
    tab.save(f"chart-{age_s}")
    tab.choose("range", "1h")
    tab.sees("10 messages", "of each 7.2 s", within=".numbers")


def test_of_a_million_names_the_most_recent_are_shown(tab, brokers):
    records = (json.dumps({"key": f"fleet/{n // 1000:03}/{n % 1000:03}", "value": "1"}) for n in range(NAME_COUNT))
    brokers.run("produce", "mqtt.messages", "-i", "jsonl", "-p", 0, text="\n".join(records))
    tab.go("/mqtt/tree", open="fleet")
    tab.sees("the tree has the most recent ones")
    tab.rows(lambda rows: ["999", "≥ 1,000"] in [row[0:4:3] for row in rows])
    tab.save("tree-million")
    _, root = brokers.api("mqtt/tree", headers=basic("admin", admin_password(brokers)))
    # The cache has at most 16 MiB, which hold about 86,000 of these.
    assert 60_000 < root["children"][0]["published"] < 90_000, root
    tab.fill("path", "fleet/000/000")
    tab.press("Enter")
    tab.rows(lambda rows: [row[1] for row in rows] == ["1"], within=".history")
