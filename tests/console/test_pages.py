"""Topics, groups and MQTT with a little data, and how a page behaves while it refreshes."""

import time

from harness.browser import TIMEOUT
from harness.kafka.connection import Connection

from . import wire
from .console import address, element

HOUR_MS = 3_600_000


def prepare(brokers):
    brokers.run("topic", "create", "orders", "-p", 2, "-r", 3, "-c", "retention.ms=86400000")
    brokers.run("topic", "create", "payments", "shipments", "-r", 3)
    two_hours_ago = int(time.time() * 1000) - 2 * HOUR_MS
    brokers.produce(
        "orders", [{"key": f"order-{n}", "value": f'{{"n":{n}}}', "timestamp": two_hours_ago} for n in range(100)]
    )
    brokers.run("group", "reset", "billing", "--topic", "orders", "-p", 0, "--to", 25)
    brokers.run("topic", "delete-records", "orders", "-p", 0, "--before", 20, "--yes")
    brokers.spawn("consume", "payments", "--group", "ledger")
    brokers.run("pub", "plant/line-1/temperature", "21.5", "--retain")
    brokers.run("pub", "/rooted", "leading slash", "--retain")
    brokers.spawn("sub", "plant/+/temperature", "--client-id", "dashboard", "--mqtt", brokers.ready["mqtt_brokers"][1])
    wire.store_sessions(brokers.ready["mqtt"], [("valve-1", "plant/line-1/valve")])


def test_a_topic_shows_replicas_and_groups_on_one_scale(tab, brokers):
    tab.go("/topics")
    tab.activate("a[title=orders]")
    rows = tab.rows(
        lambda rows: [row[2:5] for row in rows[:3]] == [["20", "100", "100"]] * 3 and rows[3][3:] == ["lag 75"]
    )
    assert rows[3][0] == "billing"
    tab.sees("ISR", "leader")
    # The scale runs from 20 to 100, and the group is at 25.
    tab.until(
        """(() => {
        const [log, marker] = ['.bar .committed', '.bar .position'].map(name => document.querySelector(name)?.getBoundingClientRect());
        return log && marker ? (marker.x + marker.width / 2 - log.x) / log.width : -1;
    })()""",
        lambda fraction: abs(fraction - 5 / 80) < 0.005,
    )
    tab.save("topic")
    tab.activate(".tabs a[href*=settings]")
    tab.switch("changed")
    tab.rows(lambda rows: ["864000001 d", "Topic", ""] in [row[1:] for row in rows] and all(row[2] != "Default" for row in rows))
    tab.save("topic-settings")


def test_each_setting_has_the_description_that_kafka_clients_get(tab, brokers):
    request = {"Resources": [{"ResourceType": 2, "ResourceName": "orders", "ConfigurationKeys": None}], "IncludeDocumentation": True}
    with Connection(brokers.ready["kafka"], TIMEOUT) as connection:
        connection.send("DescribeConfigs", 3, request, "test")
        expected = {one["Name"]: one["Documentation"].replace("`", "") for one in connection.recv()["Results"][0]["Configs"]}
    assert len(expected) > 30 and all(expected.values())
    tab.go("/topic", name="orders", tab="settings")
    tab.rows(lambda rows: sorted(row[0] for row in rows) == sorted(name + text for name, text in expected.items()))
    tab.activate("[title='Change retention.ms']")
    tab.sees(expected["retention.ms"], within="dialog")
    tab.press("Escape")
    tab.fill("q", "tombstone")
    tab.rows(lambda rows: len(rows) < 10 and any(row[0].startswith("delete.retention.ms") for row in rows))


def test_groups_show_lag_in_records_and_time_and_their_members(tab, brokers):
    tab.go("/groups")
    tab.rows(lambda rows: any(row[0] == "billing" and row[-2] == "≥ 75" and row[-1].startswith("≥ 2 h") for row in rows))
    tab.rows(lambda rows: ["ledger", "Stable"] in [row[:2] for row in rows])
    tab.save("groups")
    tab.go("/group", name="ledger", tab="members")
    tab.rows(lambda rows: [row[-1] for row in rows] == ["payments 0"])
    tab.save("group-members")
    tab.go("/group", name="billing")
    tab.rows(lambda rows: [row[4:7] for row in rows] == [["25", "100", "75"]])
    tab.save("group")
    tab.activate("td.number a")
    tab.sees("order-25", within=".panel")


def test_a_consumer_group_shows_current_and_target_assignments(tab, brokers):
    for member in ("first", "second"):
        wire.join_consumer_group(brokers.ready["brokers"], "modern", member, "orders")
    tab.go("/groups")
    tab.rows(lambda rows: ["modern", "Reconciling", "consumer"] in [row[:3] for row in rows])
    tab.go("/group", name="modern", tab="members")
    first, second = tab.rows(lambda rows: [row[0] for row in rows] == ["first", "second"])
    assert (first[3][:8], second[3]) == ("orders 0", "none"), (first, second)
    assert sorted([first[4], second[4]]) == ["orders 0", "orders 1"], (first, second)
    assert (first[5], second[5]) == ("2", "3"), (first, second)
    tab.sees("Group epoch", "Assignor: uniform")
    tab.save("consumer-group-members")


def test_mqtt_pages_show_the_sessions_and_the_tree_of_all_brokers(tab, brokers):
    tab.go("/mqtt/sessions")
    tab.rows(
        lambda rows: (
            [row[:2] for row in rows] == [["dashboard", "Connected"], ["valve-1stored", "Offline"]]
            and rows[0][4] == "2"
        )
    )
    tab.activate("a[title=dashboard]")
    tab.rows(lambda rows: rows == [["plant/+/temperature", "1"]])
    tab.save("session")
    tab.activate("td a")
    tab.sees("dashboard", within=".subscribers")
    tab.activate("a[title='plant/line-1']")
    tab.activate("a[title='plant/line-1/temperature']")
    tab.sees("21.5", within=".payload")
    tab.rows(lambda rows: ["plant", "", "1", "2"] in [row[:2] + row[4:] for row in rows])
    tab.save("tree")
    tab.activate(".tree a[title='']")
    tab.reload()
    expected = {("rooted", "leading slash", "1", "0"), ("temperature", "21.5", "1", "0")}
    tab.rows(lambda rows: expected <= {(*row[:2], *row[4:]) for row in rows})


def test_a_name_that_is_entered_shows_its_history(tab, brokers):
    for name, payload in [("door/1", "open"), ("door/2", "other"), ("door/1", "closed")]:
        brokers.run("pub", name, payload, "-q", 1)
    tab.go("/mqtt/tree")
    tab.fill("path", "door/1")
    tab.press("Enter")
    tab.rows(lambda rows: [row[1:] for row in rows] == [["closed", "1"], ["open", "1"]], within=".history")
    tab.save("history")
    tab.activate(".history td a")
    tab.sees("closed", within=".payload")


def test_search_and_sort_survive_reload_back_and_forward(tab, brokers):
    def names(expected):
        tab.rows(lambda rows: [row[0] for row in rows] == expected)

    tab.go("/topics")
    assert "__consumer_offsets" not in tab.sees("orders")
    tab.press("/")
    tab.type("MENTS")
    names(["payments", "shipments"])
    tab.activate("[data-sort=name]")
    names(["shipments", "payments"])
    tab.evaluate("history.back()")
    names(["payments", "shipments"])
    tab.evaluate("history.forward()")
    names(["shipments", "payments"])
    tab.reload()
    names(["shipments", "payments"])
    assert tab.evaluate(f"{element('[name=q]')}.value") == "MENTS"
    tab.fill("q", "__")
    tab.switch("internal")
    tab.sees("__consumer_offsets")


def test_a_refresh_keeps_focus_typed_text_selection_and_scroll_position(tab, brokers):
    tab.resize(1440, 400)
    tab.go("/topic", name="orders", tab="messages")
    tab.sees("order-99")
    tab.fill("filter", "half typed")
    tab.evaluate("scrollTo(0, 150)")
    brokers.run("group", "reset", "audit", "--topic", "orders", "--to", "end")
    tab.sees("Consumer groups2")
    assert tab.evaluate("[document.activeElement.value, document.activeElement.selectionStart, scrollY]") == [
        "half typed",
        10,
        150,
    ]
    tab.resize(1440, 900)

    # The row with the selection moves to the top.
    tab.go("/topics", q="ments", sort="records")
    tab.rows(lambda rows: [row[0] for row in rows] == ["payments", "shipments"] and rows[0][4] == "0")
    tab.evaluate(f"getSelection().selectAllChildren({element('a[title=shipments]')})")
    brokers.produce("payments", [{"value": "paid"}])
    tab.rows(lambda rows: [row[0] for row in rows] == ["shipments", "payments"] and rows[1][4] == "1")
    assert tab.evaluate("String(getSelection())") == "shipments"
    tab.evaluate("getSelection().removeAllRanges()")


def test_the_brokers_page_shows_the_cluster_level(tab, brokers):
    tab.load(address("/brokers"))
    tab.sees("Cluster level ", within=".page-header")


def test_a_paused_or_hidden_page_makes_no_requests_and_shows_its_age(tab, brokers):
    count_requests = "window.calls = 0, window.fetch = (...all) => (calls++, original(...all))"
    tab.load(address("/brokers"))
    tab.evaluate(f"window.original = fetch.bind(window), {element('#pause')}.click(), {count_requests}")
    tab.sees("Paused", " ago", within=".age")
    tab.evaluate(
        f"Object.defineProperty(document, 'hidden', {{ value: true, configurable: true }}), {element('#pause')}.click()"
    )
    # A refresh is overdue, so a few ticks of the timer would start it.
    tab.evaluate("new Promise(done => setTimeout(done, 600))")
    assert tab.evaluate("calls") == 0
    tab.evaluate("delete document.hidden")
    tab.wait("calls > 0")


def test_throughput_counts_both_protocols_and_keeps_its_history(tab, brokers):
    def peak(protocol):
        return f"import('./js/cluster.js').then(({{ throughput }}) => throughput.samples.some(one => one.{protocol}?.records_in > 0))"

    tab.go("/topics")
    for protocol, command in [("kafka", ["produce", "shipments"]), ("mqtt", ["pub", "plant/counter"])]:
        # Records that arrive while a busy broker misses a response are in no rate, so keep writing.
        tab.until(peak(protocol), lambda is_seen: is_seen or brokers.run(*command, text="x\n" * 20) is None)
    tab.go("/", unit="records", span="15m")
    for protocol in ("kafka", "mqtt"):
        tab.wait(f"{element(f'.line.{protocol}')}?.getBBox().y < 100")


def test_the_charts_open_with_the_traffic_from_before_the_page_was_loaded(tab, brokers):
    brokers.run("produce", "shipments", text="x\n" * 20)
    tab.wait("fetch('api/history').then(it => it.json()).then(it => it.samples.some(one => one.kafka.records_in > 0))")
    tab.load("#/?unit=records")
    tab.wait(f"{element('.line.kafka')}?.getBBox().y < 100")
