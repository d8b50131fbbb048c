"""The message browser and its publish form."""

import json
import time

# A whole second in the recent past, so that retention keeps the records.
BASE_MS = (int(time.time()) - 3600) * 1000
LARGE_VALUE = "x" * 40_000 + "the end"


def prepare(brokers):
    brokers.run("topic", "create", "events", "inbox", "stream", "formats", "-p", 2, "-r", 3)
    for partition in (0, 1):
        records = [
            {"key": f"key-{n}", "value": f"event {n}.", "timestamp": BASE_MS + 1000 * n}
            for n in range(partition, 240, 2)
        ]
        brokers.produce("events", records, partition)
    brokers.produce(
        "formats",
        [
            {"value": '{"id":12345678901234567890}'},
            {"value_base64": "3q2+7w=="},
            {"value": LARGE_VALUE},
            {"key": "gone", "value": None},
        ],
    )


def shows_events(tab, numbers):
    tab.rows(lambda rows: [row[4] for row in rows] == [f"key-{n}" for n in numbers], within=".records")


def test_the_browser_seeks_by_offset_and_time_and_pages(tab, brokers):
    tab.go("/topic", name="events", tab="messages")
    shows_events(tab, range(239, 189, -1))
    tab.choose("position", "start")
    shows_events(tab, range(50))
    tab.activate("#more")
    shows_events(tab, range(100))
    tab.choose("position", "time")
    tab.choose("time", time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(BASE_MS // 1000 + 230)))
    tab.activate(".seek [type=submit]")
    shows_events(tab, range(230, 240))
    tab.choose("partition", "1")
    tab.choose("position", "offset")
    tab.fill("offset", "117")
    tab.press("Enter")
    shows_events(tab, [235, 237, 239])
    tab.activate("[data-record='1:118'] a")
    tab.reload()
    shows_events(tab, [235, 237, 239])
    tab.sees("event 237.", within=".payload")
    tab.press("Escape")
    tab.wait("!document.querySelector('.panel')")


def test_the_browser_pages_backwards_from_the_newest_record_and_from_an_offset(tab, brokers):
    tab.go("/topic", name="events", tab="messages")
    for count in (50, 100, 150, 200):
        shows_events(tab, range(239, 239 - count, -1))
        tab.sees("Load older records", within="#older")
        tab.activate("#older")
    shows_events(tab, range(239, -1, -1))
    tab.wait("!document.querySelector('#older')")
    tab.go("/topic", name="events", tab="messages", partition=0, **{"from": 117})
    shows_events(tab, [234, 236, 238])
    tab.activate("#older")
    shows_events(tab, range(134, 240, 2))


def test_a_long_list_drops_its_newest_rows_and_an_offset_is_accepted_as_it_is_shown(tab, brokers):
    brokers.run("topic", "create", "long", "-p", 1)
    brokers.produce("long", [{"key": f"key-{n}", "value": ""} for n in range(1100)])
    tab.go("/topic", name="long", tab="messages", limit=500)
    for newest, oldest in ((1099, 600), (1099, 100)):
        shows_events(tab, range(newest, oldest - 1, -1))
        tab.sees("Load older records", within="#older")
        tab.activate("#older")
    shows_events(tab, range(599, -1, -1))
    # The list holds whole responses, so the newest 500 rows are dropped and return.
    tab.sees("Load newer records", within="#more")
    tab.activate("#more")
    shows_events(tab, range(1099, 99, -1))
    tab.sees("Load older records", within="#older")
    tab.choose("position", "offset")
    tab.fill("offset", "1,097")
    tab.press("Enter")
    shows_events(tab, [1097, 1098, 1099])


def test_the_filter_finds_records_beyond_the_first_page(tab, brokers):
    tab.go("/topic", name="events", tab="messages")
    tab.fill("filter", "event 7.")
    tab.press("Enter")
    shows_events(tab, [7])
    tab.fill("filter", "no such text")
    tab.press("Enter")
    tab.sees("No records match", "case-sensitive")


def test_a_value_is_shown_as_json_text_or_hex_and_in_full_on_demand(tab, brokers):
    tab.go("/topic", name="formats", tab="messages", record="0:0")
    tab.sees('{\n  "id": 12345678901234567890\n}', within=".payload")
    tab.activate("[data-value=text]")
    tab.sees('{"id":12345678901234567890}', within=".payload")
    tab.activate("[data-value=hex]")
    tab.sees("0000  7b 22 69 64", within=".payload")
    tab.go("/topic", name="formats", tab="messages", record="0:1")
    tab.sees("de ad be ef", within=".payload")
    tab.activate("[data-record='0:3'] a")
    tab.sees("tombstone", within=".payload")
    tab.activate("[data-record='0:2'] a")
    assert "the end" not in tab.sees("xxxx", within=".payload")
    tab.activate("#full")
    assert tab.sees("the end", within=".payload") == LARGE_VALUE
    tab.go("/topic", name="formats", tab="messages", record="0:99")
    tab.sees("No record at this offset")


def test_the_tail_shows_new_records_and_accounts_for_those_it_skips(tab, brokers):
    tab.go("/topic", name="stream", tab="messages")
    tab.activate("#tail")
    tab.sees("Waiting for records")
    brokers.produce("stream", [{"value": "first"}])
    tab.sees("first", within=".records")
    # While the tab is hidden, a burst accumulates.
    tab.evaluate("Object.defineProperty(document, 'hidden', { value: true, configurable: true }), 0")
    brokers.produce("stream", [{"value": f"burst {n}."} for n in range(2000)])
    tab.evaluate("delete document.hidden")
    tab.sees("burst 1999.", within=".records")
    rows = tab.rows(bool, within=".records")
    skipped = sum(int(row[0].split()[1].replace(",", "")) for row in rows if len(row) == 1)
    assert skipped > 0 and skipped + sum(len(row) > 1 for row in rows) == 2001, rows
    tab.sees(f"skipped {skipped:,}", within=".progress")
    tab.save("tail")
    tab.activate("#tail")
    tab.sees("Load newer records", "burst 1999.")


def test_the_form_publishes_as_a_kafka_producer(tab, brokers):
    tab.go("/topic", name="inbox")
    tab.activate("#publish")
    tab.fill("key", "schlüssel")
    tab.choose("toPartition", "1")
    tab.choose("encoding", "hex")
    tab.fill("value", "ff 0")
    tab.activate("#add-pair")
    tab.fill("pairKey", "trace")
    tab.fill("pairValue", "abc")
    tab.activate(".publish [type=submit]")
    tab.sees("Hex needs pairs", within=".publish")
    tab.fill("value", "ff 00")
    tab.activate(".publish [type=submit]")
    tab.sees("Partition 1, offset 0", "ff 00", "schlüssel", "trace", within=".panel")
    tab.sees("do not get this record", within=".as-mqtt")
    (record,) = brokers.consume("inbox")
    assert (record["partition"], record["key"], record["value_base64"]) == (1, "schlüssel", "/wA="), record
    assert record["headers"] == [{"key": "trace", "value": "abc"}], record


def test_the_form_publishes_as_an_mqtt_client(tab, brokers):
    tab.go("/topic", name="mqtt.messages", tab="messages", publish="mqtt")
    tab.fill("mqttTopic", "lamps/hall")
    tab.fill("value", '{"on":true}')
    tab.fill("contentType", "application/json")
    tab.choose("qos", "2")
    tab.switch("retain")
    tab.save("publish")
    tab.activate(".publish [type=submit]")
    tab.sees("lamps/hall", "QoS 2, retained", "application/json", within=".as-mqtt")
    tab.sees("lamps/hall", "mqtt.qos", within=".as-kafka")
    tab.save("record")
    message = json.loads(brokers.run("sub", "lamps/#", "-n", 1, "-q", 2, "-o", "jsonl"))
    assert (message["topic"], message["payload"], message["qos"]) == ("lamps/hall", '{"on":true}', 2), message
