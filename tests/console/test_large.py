"""1,000 topics, groups, MQTT sessions and retained messages, and a topic with 1,000 partitions."""

import json
import statistics

import pytest

from harness.browser import TIMEOUT
from harness.checks import eventually

from . import wire
from .console import IS_LOADED, address

COUNT = 1000
TOPICS = [f"fleet.{n:04}" for n in range(COUNT)]
MEASUREMENT_COUNT = 3
PAGES = [
    ("overview", "/", {}, ["The cluster is healthy", "Busiest topics"]),
    ("brokers", "/brokers", {}, ["Broker 3"]),
    ("topics", "/topics", {}, ["fleet.0000", "1–50 of 1,0"]),
    ("topic", "/topic", {"name": "wide"}, ["1–20 of 1,000"]),
    ("messages", "/topic", {"name": "wide", "tab": "messages"}, ["in the last partition"]),
    ("groups", "/groups", {}, ["1–50 of 1,0"]),
    ("group", "/group", {"name": "wide-reader"}, ["1–50 of 1,000"]),
    ("sessions", "/mqtt/sessions", {}, ["device-0000", "50 sessions on this page"]),
    ("session", "/mqtt/session", {"client_id": "device-0999"}, ["devices/0999/commands"]),
    ("tree", "/mqtt/tree", {"path": "devices/0000/state"}, ["0099", "Show more", "online"]),
]


def prepare(brokers):
    for start in range(0, len(TOPICS), 250):
        brokers.run("topic", "create", *TOPICS[start : start + 250], "-r", 3)
    # With one replica, these partitions go offline when a broker is killed.
    brokers.run("topic", "create", "wide", "-p", COUNT, "-r", 1)
    brokers.produce("wide", [{"value": "in the last partition"}], COUNT - 1)
    eventually(lambda: brokers.api("cluster")[1]["health"]["status"] == "warning", "all replicas", TIMEOUT)
    brokers.run("group", "reset", "wide-reader", "--topic", "wide", "--to", "start")
    wire.commit_offsets(brokers.ready["brokers"], [(f"reader-{n:04}", topic, 0) for n, topic in enumerate(TOPICS)])
    retain = [{"key": "mqtt.retain", "value": "1"}]
    brokers.produce(
        "mqtt.messages", [{"key": f"devices/{n:04}/state", "value": "online", "headers": retain} for n in range(COUNT)]
    )
    wire.store_sessions(brokers.ready["mqtt"], [(f"device-{n:04}", f"devices/{n:04}/commands") for n in range(COUNT)])


def test_every_page_opens_in_a_large_cluster(tab, brokers):
    for name, path, params, texts in PAGES:
        tab.go(path, **params)
        tab.sees(*texts)
        tab.save(f"large-{name}")
        tab.check_clean()


def test_long_lists_are_paged(tab, brokers):
    tab.go("/topics", q="fleet.")
    tab.activate("a[rel=next]")
    tab.rows(lambda rows: [row[0] for row in rows] == TOPICS[50:100])
    tab.fill("q", "fleet.099")
    tab.rows(lambda rows: [row[0] for row in rows] == TOPICS[990:])
    tab.go("/topic", name="wide", page=50)
    tab.sees("981–1,000 of 1,000", "wide-reader", "lag 1")
    tab.go("/mqtt/sessions", q="device-")
    tab.sees("device-0049")
    tab.activate("a[rel=next]")
    tab.rows(lambda rows: [row[0] for row in rows] == [f"device-{n:04}stored" for n in range(50, 100)])
    tab.fill("q", "device-0777")
    tab.rows(lambda rows: [row[0] for row in rows] == ["device-0777stored"])
    tab.go("/mqtt/tree", open="devices")
    tab.activate(".tree a[href*=more]")
    tab.sees("0000", "0199")


def test_every_broker_shows_the_whole_cluster(tab, brokers):
    for broker in (2, 3, 1):
        tab.connect(brokers.url(broker))
        tab.sees(f"via broker {broker}", within=".sidebar")
        tab.go("/groups", q="reader-")
        tab.sees("1,000 groups")
        tab.check_clean()


@pytest.mark.slow
def test_the_time_to_open_each_page_is_measured(tab):
    """Prints the time from the start of a navigation until the frame that has the page's data."""
    source = f"""window.loaded = () => new Promise(done => new MutationObserver((_, observer) => {{
        if (!({IS_LOADED})) return;
        observer.disconnect();
        requestAnimationFrame(() => setTimeout(() => done(performance.now())));
    }}).observe(document, {{ childList: true, subtree: true }}));
    window.opened = loaded();"""
    script = tab.call("Page.addScriptToEvaluateOnNewDocument", source=source)

    def as_new_document(fragment):
        tab.call("Network.clearBrowserCache")
        tab.open(tab.base + fragment)
        return tab.evaluate("opened")

    def from_another_page(fragment):
        tab.go("/missing")
        return tab.evaluate(f"""import('./js/store.js').then(async store => {{
            store.clearCache();
            const [start, end] = [performance.now(), loaded()];
            location.hash = {json.dumps(fragment)};
            return await end - start;
        }})""")

    print(f"      median of {MEASUREMENT_COUNT}, with nothing cached: as a new document, from another page")
    for name, path, params, _ in PAGES:
        medians = [
            statistics.median(method(address(path, **params)) for _ in range(MEASUREMENT_COUNT))
            for method in (as_new_document, from_another_page)
        ]
        print(f"      {name:10}{medians[0]:6.0f} ms{medians[1]:6.0f} ms", flush=True)
    tab.call("Page.removeScriptToEvaluateOnNewDocument", identifier=script["identifier"])
